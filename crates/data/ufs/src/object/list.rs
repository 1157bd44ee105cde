//! Presents the flat keys of a bucket as files and directories.
//!
//! Other tools mark the directory `a/` with an empty object named `a` or `a_$folder$`, so the directory takes
//! precedence over both. A non-empty object `a` hides the directory instead, which keeps the lookup of a file at one
//! request. Listings follow the same rule and report the hidden side as skipped.

use super::scan::Depth;
use super::{Bucket, info};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::store::{LIST_LIMIT_MAX, ObjectInfo, Page, PageToken};
use crate::version::{FOLDER_SUFFIX, ObjectVersion, VERSION_BATCH_MAX, VersionPage};
use futures::{StreamExt, TryStreamExt, stream};

/// Concurrent lookups of names that lie outside the page.
const LOOKUPS_IN_FLIGHT: usize = 16;

pub(super) async fn stat(bucket: &Bucket, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
    let verb = Verb::Stat;
    let dir = key.to_dir();
    let head = if key.is_dir() { Ok(None) } else { bucket.version(verb, key).await };
    let file = match head {
        Err(denial) if is_denial(&denial) => {
            let has_keys = Box::pin(bucket.has_dir(verb, &dir)).await;
            return directory_despite(denial, dir, has_keys);
        }
        head => file_of(key, head?),
    };
    if file.as_ref().is_some_and(|file| file.length > 0) {
        return Ok(file);
    }
    // An empty file and a `_$folder$` marker of the same name are both empty; the file is shown.
    let marker = async { Ok(file.is_none() && has_folder_marker(bucket, verb, &dir).await?) };
    let (has_keys, has_marker) = tokio::join!(bucket.has_dir(verb, &dir), marker);
    let has_keys = match has_keys {
        // A credential that cannot list can still read an empty file.
        Err(error) if file.is_some() && is_denial(&error) => false,
        other => other?,
    };
    Ok(if has_keys || dir.is_root() || has_marker? { Some(ObjectInfo::dir(dir)) } else { file })
}

/// Sends both lookups at once, and leaves a `_$folder$` marker to the next listing of the parent.
pub(super) async fn stat_unlisted(bucket: &Bucket, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
    if key.is_dir() {
        return stat(bucket, key).await;
    }
    let dir = key.to_dir();
    let (head, has_keys) = tokio::join!(bucket.version(Verb::Stat, key), bucket.has_dir(Verb::Stat, &dir));
    let file = match head {
        Err(denial) if is_denial(&denial) => return directory_despite(denial, dir, has_keys),
        head => file_of(key, head?),
    };
    if file.as_ref().is_some_and(|file| file.length > 0) {
        return Ok(file);
    }
    Ok(if has_keys? { Some(ObjectInfo::dir(dir)) } else { file })
}

fn file_of(key: &Key, object: Option<ObjectVersion>) -> Option<ObjectInfo> {
    object.filter(|object| folder_of(object).is_none()).map(|object| info(key.clone(), &object))
}

/// Concludes a lookup whose HEAD request was denied. A policy that allows `home/alice/*` denies the keys `home` and
/// `home/alice`, but both directories can be listed. Without keys the denial stands, because the object may exist.
fn directory_despite(
    denial: UfsError,
    dir: Key,
    has_keys: Result<bool, UfsError>,
) -> Result<Option<ObjectInfo>, UfsError> {
    match has_keys {
        Ok(true) => Ok(Some(ObjectInfo::dir(dir))),
        Err(error) if error.kind().is_transient() => Err(error),
        Ok(false) | Err(_) => Err(denial),
    }
}

fn is_denial(error: &UfsError) -> bool {
    matches!(error.failure(), Failure::Refused { .. })
}

pub(super) async fn page(
    bucket: &Bucket,
    dir: &Key,
    after: Option<&PageToken>,
    limit: usize,
    depth: Depth,
) -> Result<Page, UfsError> {
    bucket.check_key_length(Verb::List, dir)?;
    let after = after.map(|token| token.0.as_str());
    let raw = bucket.scan(Verb::List, dir, depth, after, limit.clamp(1, LIST_LIMIT_MAX)).await?;
    if raw.objects.is_empty()
        && after.is_none()
        && !dir.is_root()
        && !has_folder_marker(bucket, Verb::List, dir).await?
    {
        return Err(bucket.error(Verb::List, dir, Failure::NotFound));
    }
    Window { bucket, after, raw: &raw, depth }.page(dir).await
}

/// Like the first [`page`], but leaves a `_$folder$` marker to the next listing of the parent.
pub(super) async fn page_unlisted(bucket: &Bucket, dir: &Key, limit: usize, depth: Depth) -> Result<Page, UfsError> {
    bucket.check_key_length(Verb::List, dir)?;
    let raw = bucket.scan(Verb::List, dir, depth, None, limit.clamp(1, LIST_LIMIT_MAX)).await?;
    if raw.objects.is_empty() {
        return Err(bucket.error(Verb::List, dir, Failure::NotFound));
    }
    Window { bucket, after: None, raw: &raw, depth }.page(dir).await
}

enum Entry<'a> {
    Visible(ObjectInfo),
    Invalid(&'a str),
    Shadowed {
        key: &'a str,
        by: &'static str,
    },
    /// A marker of a directory that is listed anyway.
    Redundant,
}

/// One raw page. Lookups within its key range cost no request.
struct Window<'a> {
    bucket: &'a Bucket,
    after: Option<&'a str>,
    raw: &'a VersionPage,
    depth: Depth,
}

impl<'a> Window<'a> {
    async fn page(&self, dir: &Key) -> Result<Page, UfsError> {
        let Window { raw, depth, .. } = *self;
        let first = usize::from(raw.objects.first().is_some_and(|first| first.key == dir.as_str()));
        // The next key decides whether an empty object is a directory marker. Leaving it to the next page saves a lookup.
        let is_undecided = |last: &ObjectVersion| depth == Depth::Level && last.length == 0 && !last.key.ends_with('/');
        let defers_last =
            raw.more && raw.objects.len() >= VERSION_BATCH_MAX && raw.objects.last().is_some_and(is_undecided);
        let end = raw.objects.len() - usize::from(defers_last);
        let mut entries = stream::iter(first..end).map(|index| self.entry(index)).buffered(LOOKUPS_IN_FLIGHT);
        let mut page = Page { has_marker: Some(first == 1), ..Page::default() };
        let mut objects = raw.objects[first..end].iter();
        while let (Some(entry), Some(object)) = (entries.try_next().await?, objects.next()) {
            if !matches!(&entry, Entry::Visible(info) if info.key.as_str() == object.key) {
                page.omitted.push(object.clone());
            }
            match entry {
                Entry::Visible(info) => page.entries.push(info),
                Entry::Invalid(key) => page.skipped.add_key(key),
                Entry::Shadowed { key, by } => {
                    page.skipped.add(key, &format!("it is shadowed by {by} of the same name"))
                }
                Entry::Redundant => {}
            }
        }
        page.entries.sort_by(|a, b| a.key.cmp(&b.key));
        page.next = raw.objects[..end].last().filter(|_| raw.more).map(|last| PageToken(last.key.clone()));
        Ok(page)
    }

    async fn entry(&self, index: usize) -> Result<Entry<'a>, UfsError> {
        let object = &self.raw.objects[index];
        let shadowed = |by| Entry::Shadowed { key: &object.key, by };
        let Ok(key) = Key::parse(&object.key) else { return Ok(Entry::Invalid(&object.key)) };
        if self.depth == Depth::Tree {
            return Ok(Entry::Visible(info(key, object)));
        }
        Ok(match folder_of(object) {
            Some(dir) if self.has_dir(&dir).await? => Entry::Redundant,
            Some(dir) if self.length_of(&dir.to_file()).await?.is_some() => shadowed("an object"),
            Some(dir) => Entry::Visible(ObjectInfo::dir(dir)),
            None if key.is_dir() && self.length_of(&key.to_file()).await? > Some(0) => shadowed("a non-empty object"),
            None if !key.is_dir() && object.length == 0 && self.has_dir(&key.to_dir()).await? => {
                shadowed("a directory")
            }
            None => Entry::Visible(info(key, object)),
        })
    }

    async fn has_dir(&self, dir: &Key) -> Result<bool, UfsError> {
        if self.covers(dir) { Ok(self.find(dir).is_some()) } else { self.bucket.has_dir(Verb::List, dir).await }
    }

    async fn length_of(&self, key: &Key) -> Result<Option<u64>, UfsError> {
        if self.covers(key) {
            return Ok(self.find(key).map(|object| object.length));
        }
        length_if_readable(self.bucket, Verb::List, key).await
    }

    fn covers(&self, key: &Key) -> bool {
        self.after.is_none_or(|after| key.as_str() > after)
            && (!self.raw.more || self.raw.objects.last().is_some_and(|last| key.as_str() <= last.key.as_str()))
    }

    fn find(&self, key: &Key) -> Option<&ObjectVersion> {
        let objects = &self.raw.objects;
        objects.binary_search_by(|object| object.key.as_str().cmp(key.as_str())).ok().map(|index| &objects[index])
    }
}

/// Returns the directory that `object` stands for, if it is a `_$folder$` marker.
fn folder_of(object: &ObjectVersion) -> Option<Key> {
    let name = object.key.strip_suffix(FOLDER_SUFFIX).filter(|_| object.length == 0)?;
    Key::parse(&format!("{name}/")).ok()
}

async fn has_folder_marker(bucket: &Bucket, verb: Verb, dir: &Key) -> Result<bool, UfsError> {
    let marker = Key::unchecked(&format!("{}{FOLDER_SUFFIX}", dir.to_file()));
    Ok(!dir.is_root() && length_if_readable(bucket, verb, &marker).await? == Some(0))
}

/// Looks up a sibling of a directory. It may be too long for the store, or outside the prefixes that a policy allows.
async fn length_if_readable(bucket: &Bucket, verb: Verb, key: &Key) -> Result<Option<u64>, UfsError> {
    match bucket.version(verb, key).await {
        Err(error) if matches!(error.failure(), Failure::Refused { .. } | Failure::BadRequest { .. }) => Ok(None),
        found => Ok(found?.map(|object| object.length)),
    }
}
