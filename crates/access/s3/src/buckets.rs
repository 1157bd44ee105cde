//! Maps bucket names and keys to paths.
//!
//! A name means a namespace, else a mounted store's bucket, else a top-level directory. In that order, a user who
//! can create directories cannot capture the requests for a store.

use crate::call::Call;
use crate::error::{if_present, to_s3};
use client::files::{Entry, ObjectKey};
use client::{FileSystem, Namespace};
use parking_lot::Mutex;
use s3s::{S3Error, S3Result, s3_error};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use types::{GfsPath, Name, PathError, UnixMs};

/// How long the mount table is cached.
const LIFETIME: Duration = Duration::from_secs(1);
/// The parent of the staging directory.
const SYSTEM_DIRECTORY: &str = ".goosefs.system";

/// Accepts more than S3 does, so that existing directories are reachable. Hidden directories are not.
pub(crate) fn is_valid_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        && Name::new(name).is_ok()
}

/// Caches the mount table. A bucket name that it lacks is looked up again, because it may have been mounted since.
pub(crate) struct Buckets {
    fs: FileSystem,
    cached: Mutex<Option<CachedTable>>,
}

struct CachedTable {
    table: Arc<MountTable>,
    requested: Instant,
    /// The bucket names that have caused a fetch, with its time. Top-level directories thus cause one per lifetime.
    checked: HashMap<String, Instant>,
}

impl CachedTable {
    fn serves(&self, bucket: &str, key: &str, now: Instant) -> bool {
        let is_mounted = self.table.is_namespace(bucket) || self.table.is_store(bucket);
        let checked = if is_mounted { Some(&self.requested) } else { self.checked.get(bucket) };
        checked.is_some_and(|time| now < *time + LIFETIME) && self.table.knows(bucket, key)
    }
}

impl Buckets {
    pub fn new(fs: FileSystem) -> Buckets {
        Buckets { fs, cached: Mutex::default() }
    }

    /// Returns a table for a request about `key`. A key is refused only by a table that is newer than the request.
    pub async fn table(&self, bucket: &str, key: &str) -> S3Result<Arc<MountTable>> {
        let now = Instant::now();
        if let Some(cached) = self.cached.lock().as_ref().filter(|it| it.serves(bucket, key, now)) {
            return Ok(cached.table.clone());
        }
        let table = MountTable::fetch(&self.fs).await?;
        let mut cached = self.cached.lock();
        let cached =
            cached.get_or_insert_with(|| CachedTable { table: table.clone(), requested: now, checked: HashMap::new() });
        // Concurrent fetches can finish in any order.
        if cached.requested < now {
            cached.table = table.clone();
            cached.requested = now;
        }
        cached.checked.retain(|_, time| now < *time + LIFETIME);
        cached.checked.insert(bucket.to_owned(), now);
        Ok(table)
    }

    fn forget(&self, bucket: &str) {
        if let Some(cached) = self.cached.lock().as_mut() {
            cached.checked.remove(bucket);
        }
    }
}

pub(crate) struct MountTable {
    namespaces: Vec<String>,
    pub stores: Vec<MountedStore>,
}

pub(crate) struct MountedStore {
    pub bucket: String,
    pub created: UnixMs,
    /// The mounted key prefix, which is empty or ends in `/`.
    prefix: String,
    root: GfsPath,
}

impl MountTable {
    async fn fetch(fs: &FileSystem) -> S3Result<Arc<MountTable>> {
        Ok(Arc::new(MountTable::new(&Box::pin(fs.namespaces()).await.map_err(to_s3)?)))
    }

    fn new(namespaces: &[Namespace]) -> MountTable {
        let store = |namespace: &Namespace| {
            let (_, location) = namespace.ufs_uri.split_once("://").filter(|(scheme, _)| *scheme != "file")?;
            let location = format!("{}/", location.trim_end_matches('/'));
            let (bucket, prefix) = location.split_once('/')?;
            Some(MountedStore {
                // An Azure container may be followed by its account.
                bucket: bucket.split('@').next()?.to_owned(),
                created: UnixMs(namespace.created_unix_ms),
                prefix: prefix.to_owned(),
                root: GfsPath::parse(&namespace.path).ok()?,
            })
        };
        MountTable {
            namespaces: namespaces.iter().map(|it| it.name.clone()).filter(|name| !name.is_empty()).collect(),
            stores: namespaces.iter().filter_map(store).collect(),
        }
    }

    /// Returns whether `bucket` means a mounted store's own bucket.
    pub fn is_store(&self, bucket: &str) -> bool {
        !self.is_namespace(bucket) && self.stores.iter().any(|store| store.bucket == bucket)
    }

    /// Returns false for a key of a store that is neither within nor above a mounted prefix.
    fn knows(&self, bucket: &str, key: &str) -> bool {
        let mut stores = self.stores.iter().filter(|store| store.bucket == bucket);
        !self.is_store(bucket) || stores.any(|store| key.starts_with(&store.prefix) || store.prefix.starts_with(key))
    }

    fn is_namespace(&self, name: &str) -> bool {
        self.namespaces.iter().any(|namespace| namespace == name)
    }

    /// Finds the directory that holds `key`, which may also be the prefix of a listing.
    fn scope(self: Arc<Self>, bucket: &str, key: &str) -> S3Result<Scope> {
        if !self.is_store(bucket) {
            return Ok(Scope { root: directory(bucket)?, prefix: String::new(), table: self });
        }
        let mut covering = self.stores.iter().filter(|store| store.bucket == bucket && key.starts_with(&store.prefix));
        let (root, prefix) = match (covering.next(), covering.next()) {
            (Some(store), None) => (store.root.clone(), store.prefix.clone()),
            (Some(_), Some(_)) => {
                return Err(s3_error!(InvalidRequest, "several namespaces mount {bucket}; use a namespace's name"));
            }
            (None, _) => return Err(unmapped(bucket, key)),
        };
        let scope = Scope { root, prefix, table: self };
        if scope.is_shadowed(&key[scope.prefix.len()..]) { Err(unmapped(bucket, key)) } else { Ok(scope) }
    }

    /// Returns the directories that hold the keys with this prefix, in key order. There are several if the prefix is
    /// outside the mounted prefixes of a store, but leads to them.
    pub fn scopes(self: Arc<Self>, bucket: &str, prefix: &str) -> S3Result<Vec<Scope>> {
        let mut below: Vec<&MountedStore> = self.mounted_below(bucket, prefix).collect();
        if below.is_empty() {
            return Ok(vec![self.scope(bucket, prefix)?]);
        }
        below.sort_by_key(|store| &store.prefix);
        below.into_iter().map(|store| self.clone().scope(bucket, &store.prefix)).collect()
    }

    /// Returns the root of a namespace below `key`, if `key` is the marker of a directory above mounted prefixes. Such
    /// a directory always exists, and cannot be changed.
    pub fn ancestor_of(&self, bucket: &str, key: &str) -> Option<&GfsPath> {
        self.mounted_below(bucket, key).next().filter(|_| key.ends_with('/')).map(|store| &store.root)
    }

    /// Returns whether `key` is a mounted prefix, or a directory above one, without its final slash. Clients probe it
    /// before they list.
    pub fn leads_to_mount(&self, bucket: &str, key: &str) -> bool {
        self.mounted_below(bucket, key).any(|store| store.prefix[key.len()..].starts_with('/'))
    }

    /// Returns the stores whose mounted prefixes start with `prefix`, unless one of the mounted prefixes covers it.
    fn mounted_below<'a>(&'a self, bucket: &str, prefix: &str) -> impl Iterator<Item = &'a MountedStore> + use<'a> {
        let stores = || self.stores.iter().filter(|store| store.bucket == bucket);
        let is_outside = self.is_store(bucket) && !stores().any(|store| prefix.starts_with(&store.prefix));
        stores().filter(|store| is_outside && store.prefix.starts_with(prefix)).collect::<Vec<_>>().into_iter()
    }
}

/// The keys of a bucket that start with `prefix`, and the directory that holds them.
pub(crate) struct Scope {
    pub root: GfsPath,
    pub prefix: String,
    table: Arc<MountTable>,
}

impl Scope {
    /// Returns whether a key of the root store would lead into a namespace or an internal directory instead.
    pub fn is_shadowed(&self, relative_key: &str) -> bool {
        let top = relative_key.split_once('/').map(|(top, _)| top);
        self.root.is_root() && top.is_some_and(|top| self.table.is_namespace(top) || top == SYSTEM_DIRECTORY)
    }

    fn locate(self, bucket: &str, key: &str) -> S3Result<Location> {
        let mut names = key[self.prefix.len()..].split_terminator('/');
        let path = names.try_fold(self.root.clone(), |path, name| path.join(&Name::new(name)?));
        let path = path.map_err(|error| match error {
            PathError::BadName(_) => {
                s3_error!(InvalidArgument, "the key {key:?} has a NUL, or a component that is empty, `.` or `..`")
            }
            error => to_s3(error),
        })?;
        Ok(Location { bucket: bucket.to_owned(), key: key.to_owned(), root: self.root, path })
    }
}

/// An object's place in the tree. `path` is at or below `root`.
pub(crate) struct Location {
    pub bucket: String,
    pub key: String,
    pub root: GfsPath,
    pub path: GfsPath,
}

impl Location {
    /// Returns whether the key names a directory.
    pub fn is_marker(&self) -> bool {
        self.key.ends_with('/')
    }

    pub fn object_key(&self) -> ObjectKey {
        ObjectKey { path: self.path.clone(), is_marker: self.is_marker() }
    }
}

impl Call {
    /// Returns the stores that the user may know about. A secured cluster hides those that the user may not enter.
    pub async fn visible_table(&self) -> S3Result<Arc<MountTable>> {
        MountTable::fetch(&self.fs).await
    }

    /// Returns the scopes of a listing, without mounted prefixes that the user has not named and may not know about.
    pub async fn listed_scopes(&self, bucket: &str, prefix: &str) -> S3Result<Vec<Scope>> {
        let mut scopes = self.shared.buckets.table(bucket, prefix).await?.scopes(bucket, prefix)?;
        if scopes.iter().any(|scope| scope.prefix.len() > prefix.len()) {
            let visible = self.visible_table().await?;
            scopes.retain(|scope| visible.stores.iter().any(|store| store.root == scope.root));
        }
        if scopes.is_empty() { Err(unmapped(bucket, prefix)) } else { Ok(scopes) }
    }

    pub async fn scope(&self, bucket: &str, prefix: &str) -> S3Result<Scope> {
        self.shared.buckets.table(bucket, prefix).await?.scope(bucket, prefix)
    }

    /// Returns whether `key` is the marker of a directory above mounted prefixes.
    pub async fn is_ancestor(&self, bucket: &str, key: &str) -> S3Result<bool> {
        Ok(self.shared.buckets.table(bucket, key).await?.ancestor_of(bucket, key).is_some())
    }

    /// Maps a key, without checking that it or its bucket exists.
    pub async fn locate(&self, bucket: &str, key: &str) -> S3Result<Location> {
        self.scope(bucket, key).await?.locate(bucket, key)
    }

    /// Maps a key that is about to be written. The write would otherwise create a missing bucket as a parent.
    pub async fn locate_target(&self, bucket: &str, key: &str) -> S3Result<Location> {
        let location = self.locate(bucket, key).await?;
        self.bucket_entry(bucket, &location.root).await?;
        Ok(location)
    }

    /// Fails with `NoSuchBucket` unless the bucket exists.
    pub async fn check_bucket(&self, bucket: &str) -> S3Result<()> {
        if !self.shared.buckets.table(bucket, "").await?.is_store(bucket) {
            self.bucket_entry(bucket, &directory(bucket)?).await?;
        }
        Ok(())
    }

    pub async fn bucket_entry(&self, bucket: &str, root: &GfsPath) -> S3Result<Entry> {
        if_present(self.files.entry(root).await)?.filter(|entry| entry.status.folder).ok_or_else(|| {
            // The user may mount the store and try again at once.
            self.shared.buckets.forget(bucket);
            s3_error!(NoSuchBucket, "{bucket} is not a namespace, a top-level directory or a mounted store's bucket")
        })
    }
}

/// Returns the top-level directory with a bucket's name.
pub(crate) fn directory(bucket: &str) -> S3Result<GfsPath> {
    Ok(GfsPath::root().child(&Name::new(bucket).map_err(to_s3)?))
}

fn unmapped(bucket: &str, key: &str) -> S3Error {
    s3_error!(AccessDenied, "{key:?} is outside the mounted parts of {bucket}; `goosefs ns ls` lists them")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn locate(bucket: &str, key: &str) -> S3Result<Location> {
        let mounts =
            [("", "s3://base"), ("a", "s3://lake/x/y"), ("b", "cosn://a/"), ("c", "s3://two"), ("d", "cosn://two")];
        let namespaces = mounts.map(|(name, uri)| Namespace {
            name: name.into(),
            path: format!("/{name}"),
            ufs_uri: uri.into(),
            ..Namespace::default()
        });
        Arc::new(MountTable::new(&namespaces)).scope(bucket, key)?.locate(bucket, key)
    }

    #[test]
    fn names_resolve_to_namespaces_then_stores_then_directories() {
        for (bucket, key, expected) in [
            ("a", "k", "/a/k"),
            ("plain", "k/", "/plain/k"),
            ("lake", "x/y/k", "/a/k"),
            ("lake", "x/y/", "/a"),
            ("lake", "x/yz", "AccessDenied"),
            ("base", "e/k", "/e/k"),
            ("base", "a/k", "AccessDenied"),
            ("two", "k", "InvalidRequest"),
            ("a", "../b/k", "InvalidArgument"),
            ("a", "/", "InvalidArgument"),
        ] {
            let found = locate(bucket, key).map_or_else(|error| error.code().as_str().into(), |at| at.path.to_string());
            assert_eq!(found, expected, "{bucket} {key}");
        }
    }

    #[test]
    fn fuzz_s3_key() {
        let samples = ["x/y/k", "x/y/../k", "x/y/é//./"].map(|key| key.as_bytes().to_vec());
        testkit::fuzz::fuzz("s3_key", &samples, |bytes| {
            let key = String::from_utf8_lossy(bytes);
            let Ok(location) = locate("lake", &key) else { return };
            assert!(location.path.names().all(|name| name != ".."));
            assert_eq!(location.path.as_str().replacen("/a", "x/y", 1), key.strip_suffix('/').unwrap_or(&key));
        });
    }
}
