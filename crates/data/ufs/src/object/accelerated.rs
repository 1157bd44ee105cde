//! Metadata-accelerated COS buckets, which keep their metadata in CHDFS, and Azure accounts with a hierarchical namespace.
//!
//! Such a bucket has real directories and an atomic rename, and lists only one directory per request. Reads, uploads
//! and copies of files are the same as in any other bucket.

use super::azure::hierarchy as data_lake;
use super::provider::Protocol;
use super::provider::Provider;
use super::scan::Depth;
use super::transport::text;
use super::{Bucket, ObjectStore, info};
use crate::error::{Failure, UfsError, Verb};
use crate::hierarchy::{Batch, Hierarchy, check_file, check_rename, version_of};
use crate::key::Key;
use crate::store::{Condition, ObjectInfo, Removal, UnderStore};
use crate::version::{ObjectVersion, VersionPage};
use async_trait::async_trait;
use http::Method;

impl Bucket {
    /// Returns the bucket as a directory tree if it is metadata-accelerated. The first call sends one request.
    pub(super) async fn hierarchy(&self, verb: Verb) -> Result<Option<&dyn Hierarchy>, UfsError> {
        let is_accelerated = *self.is_accelerated.get_or_try_init(|| self.detect(verb)).await?;
        Ok(if is_accelerated { Some(self) } else { None })
    }

    async fn detect(&self, verb: Verb) -> Result<bool, UfsError> {
        if self.provider.protocol == Protocol::Blob {
            return Box::pin(data_lake::detect(self, verb)).await;
        }
        let root = Key::root();
        match self.bucket_call(verb, Method::HEAD, &root).send().await {
            Ok(response) => {
                let architecture = text(response.headers(), &Provider::COS.header("bucket-arch"));
                Ok(architecture.is_some_and(|name| name.eq_ignore_ascii_case("OFS")))
            }
            Err(error) if error.kind().is_transient() => Err(error),
            // A response to HEAD gives no reason, but one to a listing does. If the listing succeeds, the credential
            // merely lacks HeadBucket. Recursive listings fail if the assumption of an ordinary bucket is wrong.
            Err(_) => self.scan(verb, &root, Depth::Level, None, 1).await.map(|_| false).or_else(|error| {
                if matches!(error.failure(), Failure::Refused { .. }) { Ok(false) } else { Err(error) }
            }),
        }
    }

    async fn create_directory(&self, dir: &Key) -> Result<(), UfsError> {
        match self.provider.protocol {
            Protocol::S3 => self.put_marker(dir).await,
            Protocol::Blob => data_lake::create_directory(self, dir).await,
        }
    }

    /// Sends one rename request. The service may or may not honour `condition`.
    async fn send_rename(&self, from: &Key, to: &Key, condition: &Condition) -> Result<(), UfsError> {
        // The service decodes the source, so an unencoded `a%20b` would name `a b`.
        let source = format!("/{}", self.encoded_path(&from.to_file()));
        let target = to.to_file();
        let call = self.call(Verb::Rename, Method::PUT, &target);
        let call = match self.provider.protocol {
            Protocol::S3 => call.query("rename", "").vendor_header("rename-source", source),
            Protocol::Blob => data_lake::rename(call, &source),
        };
        match call.send_if(super::condition::Mutation::Copy, condition).await {
            Err(error) if error.is_changed() => Err(self.error(Verb::Rename, to, Failure::AlreadyExists)),
            outcome => outcome.map(drop),
        }
    }
}

#[async_trait]
impl Hierarchy for Bucket {
    fn base_uri(&self) -> &str {
        &self.uri
    }

    async fn entry(&self, verb: Verb, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        let name = key.to_file();
        let head = if key.is_root() { None } else { self.head(verb, &name).await? };
        let Some(head) = head else {
            // Unlike HEAD, a listing fails if the bucket itself is gone. Azure's HEAD does too.
            if key.is_root() || self.provider.protocol == Protocol::S3 {
                self.children(&key.to_dir(), None, 1).await?;
            }
            return Ok(key.is_root().then(|| ObjectInfo::dir(Key::root())));
        };
        let is_dir = text(&head.headers, &Provider::COS.header("file-mode-dir")).is_some_and(|flag| flag != "false")
            || data_lake::is_directory(&head.headers);
        Ok(Some(info(if is_dir { key.to_dir() } else { name }, &head.version)))
    }

    async fn children(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<Batch, UfsError> {
        // Starting after the directory leaves out its own entry.
        let page = self.scan(Verb::List, dir, Depth::Level, after.or(Some(dir.as_str())), limit).await;
        let page = page.or_else(|error| if error.is_not_found() { Ok(VersionPage::default()) } else { Err(error) })?;
        let entries = page.objects.iter().map(|object| info(Key::unchecked(&object.key), object)).collect();
        Ok(Batch { entries, more: page.more })
    }

    async fn remove(&self, key: &Key) -> Result<Removal, UfsError> {
        if key.is_dir() && !self.children(key, None, 1).await?.entries.is_empty() {
            return Err(self.error(Verb::Delete, key, Failure::NotEmpty));
        }
        let name = if self.provider.protocol == Protocol::Blob { key.to_file() } else { key.clone() };
        match self.call(Verb::Delete, Method::DELETE, &name).send().await {
            Err(error) if error.is_not_found() => Ok(Removal::Missing),
            outcome => outcome.map(|_| Removal::Deleted),
        }
    }
}

/// Renames a file or directory. Only a file can replace another, and only if `replace` is set.
pub(super) async fn rename(store: &ObjectStore, from: &Key, to: &Key, replace: bool) -> Result<(), UfsError> {
    let bucket = &store.bucket;
    let fail = |key, failure| bucket.error(Verb::Rename, key, failure);
    if bucket.hierarchy(Verb::Rename).await?.is_none() {
        let message = "an object store renames by copy and delete".to_owned();
        return Err(fail(from, Failure::Unsupported { words: message }));
    }
    check_rename(from, to).map_err(|failure| fail(from, failure))?;
    bucket.check_key_length(Verb::Rename, to)?;
    bucket.check_dots(Verb::Rename, to)?;
    let source = bucket.entry(Verb::Rename, from).await?.ok_or_else(|| fail(from, Failure::NotFound))?;
    let Some(target) = bucket.entry(Verb::Rename, to).await? else {
        store.make_dir(&to.parent().unwrap_or_else(Key::root), None).await?;
        return bucket.send_rename(from, to, if replace { &Condition::Any } else { &Condition::Absent }).await;
    };
    if !replace {
        return Err(fail(to, Failure::AlreadyExists));
    }
    check_file(&source, None).and(check_file(&target, None)).map_err(|failure| fail(to, failure))?;
    let Err(error) = bucket.send_rename(from, to, &Condition::Any).await else { return Ok(()) };
    let is_refused = match error.failure() {
        Failure::AlreadyExists | Failure::BadRequest { .. } => true,
        // The service may also refuse an existing target with status 500. The source shows whether it did.
        Failure::Unreachable { .. } => bucket.entry(Verb::Rename, from).await.is_ok_and(|source| source.is_some()),
        _ => false,
    };
    if !is_refused {
        return Err(error);
    }
    // Whether a rename replaces its target is undocumented. A copy does, and also atomically.
    store.copy(from, to, source.fingerprint.as_ref()).await?;
    store.delete(from, source.fingerprint.as_ref()).await.map(drop)
}

/// Creates a directory unless it exists.
pub(super) async fn make_dir(bucket: &Bucket, dir: &Key) -> Result<(), UfsError> {
    match bucket.entry(Verb::MakeDir, dir).await? {
        None => bucket.create_directory(dir).await,
        Some(found) if found.key.is_dir() => Ok(()),
        Some(_) => Err(bucket.error(Verb::MakeDir, dir, Failure::NotDirectory)),
    }
}

/// Copies a directory without its contents.
pub(super) async fn copy_dir(bucket: &Bucket, to: &Key) -> Result<ObjectVersion, UfsError> {
    if bucket.entry(Verb::Copy, to).await?.is_some() {
        return Err(bucket.error(Verb::Copy, to, Failure::AlreadyExists));
    }
    bucket.create_directory(to).await.map(|()| version_of(ObjectInfo::dir(to.clone())))
}
