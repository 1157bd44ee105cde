//! Listings and deletes for remote stores with real directories, which can list only one directory per request.

use crate::error::{Failure, UfsError, Verb};
use crate::key::{Key, RESERVED_PREFIX};
use crate::store::{LIST_LIMIT_MAX, ObjectInfo, Page, PageToken, Removal};
use crate::version::{ObjectVersion, VERSION_BATCH_MAX, VersionPage};
use async_trait::async_trait;
use futures::future::try_join_all;
use futures::{StreamExt, stream};
use std::collections::{HashMap, VecDeque};
use types::Fingerprint;

/// Sibling directories that a recursive listing reads concurrently.
const LISTINGS_IN_FLIGHT: usize = 8;
/// Round trips after which a recursive listing ends its page early, so that a page never exceeds its deadline.
const PAGE_ROUND_TRIPS_MAX: usize = 32;
const DELETES_IN_FLIGHT: usize = 16;

/// The primitive operations of a store with real directories. Keys are not validated, and may contain names that
/// GooseFS cannot represent.
#[async_trait]
pub(crate) trait Hierarchy: Sync {
    fn base_uri(&self) -> &str;

    /// Returns the file or directory of this name, whether or not `key` ends in a slash.
    async fn entry(&self, verb: Verb, key: &Key) -> Result<Option<ObjectInfo>, UfsError>;

    /// Returns the first `limit` children whose keys sort after `after`. A missing directory has none.
    async fn children(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<Batch, UfsError>;

    /// Removes a file or an empty directory.
    async fn remove(&self, key: &Key) -> Result<Removal, UfsError>;
}

/// Entries in key order.
#[derive(Default)]
pub(crate) struct Batch {
    pub entries: Vec<ObjectInfo>,
    /// More entries may follow. Never set on an empty batch.
    pub more: bool,
}

impl dyn Hierarchy + '_ {
    pub async fn stat(&self, verb: Verb, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
        Ok(self.entry(verb, key).await?.filter(|found| found.key.is_dir() || !key.is_dir()))
    }

    pub async fn stat_version(&self, verb: Verb, key: &str) -> Result<Option<ObjectVersion>, UfsError> {
        let found = self.entry(verb, &Key::unchecked(key)).await?;
        Ok(found.filter(|found| found.key.as_str() == key).map(version_of))
    }

    pub async fn list(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        let dir = dir.to_dir();
        let after = after.map(|token| token.0.as_str());
        let batch = self.children(&dir, after, limit.clamp(1, LIST_LIMIT_MAX)).await?;
        if batch.entries.is_empty() && after.is_none() && self.stat(Verb::List, &dir).await?.is_none() {
            return Err(self.fail(Verb::List, &dir, Failure::NotFound));
        }
        Ok(page_of(batch))
    }

    pub async fn list_recursive(&self, dir: &Key, after: Option<&PageToken>, limit: usize) -> Result<Page, UfsError> {
        let dir = dir.to_dir();
        let after = after.map(|token| token.0.as_str());
        if after.is_none() && self.stat(Verb::List, &dir).await?.is_none() {
            return Err(self.fail(Verb::List, &dir, Failure::NotFound));
        }
        self.walk(&dir, after, Vec::new(), limit.clamp(1, LIST_LIMIT_MAX)).await.map(page_of)
    }

    pub async fn list_versions(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<VersionPage, UfsError> {
        let dir = dir.to_dir();
        let after = after.filter(|after| *after >= dir.as_str());
        let mut self_entry = Vec::new();
        if after.is_none() {
            let Some(found) = self.stat(Verb::List, &dir).await? else { return Ok(VersionPage::default()) };
            self_entry.push(found);
        }
        let Batch { entries, more } = self.walk(&dir, after, self_entry, limit.clamp(1, VERSION_BATCH_MAX)).await?;
        Ok(VersionPage { objects: entries.into_iter().map(version_of).collect(), more })
    }

    pub async fn delete(&self, key: &Key, expected: Option<&Fingerprint>) -> Result<Removal, UfsError> {
        let Some(found) = self.stat(Verb::Delete, key).await? else { return Ok(Removal::Missing) };
        check_file(&found, expected).map_err(|failure| self.fail(Verb::Delete, key, failure))?;
        self.remove(key).await
    }

    pub async fn delete_dir(&self, dir: &Key) -> Result<Removal, UfsError> {
        match self.entry(Verb::Delete, dir).await? {
            None => Ok(Removal::Missing),
            Some(found) if found.key.is_dir() => self.remove_below_root(&found.key).await,
            Some(_) => Err(self.fail(Verb::Delete, dir, Failure::NotDirectory)),
        }
    }

    /// Deletes consecutive files concurrently, and each directory after everything that precedes it in `objects`.
    pub async fn delete_versions(&self, objects: &[ObjectVersion]) -> Vec<Result<Removal, UfsError>> {
        let runs: Vec<&[ObjectVersion]> =
            objects.chunk_by(|a, b| !a.key.ends_with('/') && !b.key.ends_with('/')).collect();
        let mut results = Vec::with_capacity(objects.len());
        for run in runs {
            let deletes = stream::iter(0..run.len()).map(|index| self.delete_version(&run[index]));
            results.extend(deletes.buffered(DELETES_IN_FLIGHT).collect::<Vec<_>>().await);
        }
        results
    }

    async fn delete_version(&self, object: &ObjectVersion) -> Result<Removal, UfsError> {
        let key = Key::unchecked(&object.key);
        let Some(found) = self.stat_version(Verb::Delete, &object.key).await? else { return Ok(Removal::Missing) };
        object.check(&found).map_err(|failure| self.fail(Verb::Delete, &key, failure))?;
        self.remove_below_root(&key).await
    }

    async fn remove_below_root(&self, key: &Key) -> Result<Removal, UfsError> {
        if key.is_root() {
            let message = "the store's root cannot be deleted".to_owned();
            return Err(self.fail(Verb::Delete, key, Failure::BadRequest { words: message }));
        }
        self.remove(key).await
    }

    /// Appends the tree below `top` to `entries`, depth first, which is key order. Starts after the key `after`.
    async fn walk(
        &self,
        top: &Key,
        after: Option<&str>,
        mut entries: Vec<ObjectInfo>,
        limit: usize,
    ) -> Result<Batch, UfsError> {
        let mut stack = resume(top, after.unwrap_or(top.as_str()));
        let mut prefetched: HashMap<Key, Batch> = HashMap::new();
        let mut round_trips = 0;
        while let Some(level) = stack.last_mut() {
            if level.pending.is_empty() && !level.more {
                stack.pop();
                continue;
            }
            if entries.len() >= limit || (round_trips >= PAGE_ROUND_TRIPS_MAX && !entries.is_empty()) {
                return Ok(Batch { entries, more: true });
            }
            let Some(entry) = level.pending.pop_front() else {
                let batch = self.children(&level.dir, level.after.as_deref(), limit).await?;
                level.fill(batch);
                round_trips += 1;
                continue;
            };
            if entry.key.is_dir() {
                if !prefetched.contains_key(&entry.key) {
                    let dirs = next_directories(&entry, &level.pending);
                    let listings: Vec<_> = dirs.iter().map(|dir| self.children(dir, None, limit)).collect();
                    let batches = try_join_all(listings).await?;
                    prefetched.extend(dirs.into_iter().zip(batches));
                    round_trips += 1;
                }
                let mut below = Level::new(entry.key.as_str(), None);
                below.fill(prefetched.remove(&entry.key).unwrap_or_default());
                stack.push(below);
            }
            entries.push(entry);
        }
        Ok(Batch { entries, more: false })
    }

    pub fn fail(&self, verb: Verb, key: &Key, failure: Failure) -> UfsError {
        UfsError::new(verb, self.base_uri(), Some(key), failure)
    }
}

/// One directory on the path to the current entry of a walk.
struct Level {
    dir: Key,
    /// The key after which the next batch starts.
    after: Option<String>,
    pending: VecDeque<ObjectInfo>,
    more: bool,
}

impl Level {
    fn new(dir: &str, after: Option<&str>) -> Level {
        Level { dir: Key::unchecked(dir), after: after.map(str::to_owned), pending: VecDeque::new(), more: true }
    }

    fn fill(&mut self, Batch { entries, more }: Batch) {
        self.after = entries.last().map(|last| last.key.to_string());
        self.pending = entries.into();
        self.more = more;
    }
}

/// Returns the stack of a walk whose last entry was `last`.
fn resume(top: &Key, last: &str) -> Vec<Level> {
    let Some(rest) = last.strip_prefix(top.as_str()) else { return Vec::new() };
    let mut stack = Vec::new();
    let mut end = top.as_str().len();
    for name in rest.split_inclusive('/') {
        stack.push(Level::new(&last[..end], Some(&last[..end + name.len()])));
        end += name.len();
    }
    if rest.is_empty() || rest.ends_with('/') {
        stack.push(Level::new(last, None));
    }
    stack
}

fn next_directories(first: &ObjectInfo, siblings: &VecDeque<ObjectInfo>) -> Vec<Key> {
    let keys = std::iter::once(first).chain(siblings).map(|entry| &entry.key);
    keys.filter(|key| key.is_dir()).take(LISTINGS_IN_FLIGHT).cloned().collect()
}

fn page_of(batch: Batch) -> Page {
    let next = batch.entries.last().filter(|_| batch.more).map(|last| PageToken(last.key.to_string()));
    let mut page = Page { next, ..Page::default() };
    for entry in batch.entries.into_iter().filter(|entry| !entry.key.name().starts_with(RESERVED_PREFIX)) {
        match Key::parse(entry.key.as_str()) {
            Ok(_) => page.entries.push(entry),
            Err(_) => page.skipped.add_key(entry.key.as_str()),
        }
    }
    page
}

/// Returns the version of an entry. A directory's modification time changes with its contents, so it is omitted.
pub(crate) fn version_of(info: ObjectInfo) -> ObjectVersion {
    ObjectVersion {
        key: info.key.to_string(),
        length: info.length,
        mtime_ns: info.mtime_ns.filter(|_| !info.key.is_dir()),
        fingerprint: info.fingerprint,
        version_id: None,
    }
}

/// Fails unless `found` is a file and, if one is given, the `expected` version.
pub(crate) fn check_file(found: &ObjectInfo, expected: Option<&Fingerprint>) -> Result<(), Failure> {
    match expected {
        _ if found.key.is_dir() => Err(Failure::IsDirectory),
        Some(expected) if found.fingerprint.as_ref() != Some(expected) => {
            let found = found.fingerprint.as_ref().map_or_else(|| "no fingerprint".to_owned(), Fingerprint::to_string);
            Err(Failure::Changed { expected: expected.to_string(), found })
        }
        Some(_) | None => Ok(()),
    }
}

/// Refuses a rename that no file system allows.
pub(crate) fn check_rename(from: &Key, to: &Key) -> Result<(), Failure> {
    if from.is_root() || to.is_root() || to.to_dir().as_str().starts_with(from.to_dir().as_str()) {
        let message = format!(
            "cannot rename {from:?} to {to:?}: the root cannot be renamed, and a directory cannot move into itself"
        );
        return Err(Failure::BadRequest { words: message });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::ObjectKind;
    use futures::executor::block_on;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    /// All keys of a tree, directories included.
    struct Keys(BTreeSet<String>);

    fn info(key: &str) -> ObjectInfo {
        let key = Key::unchecked(key);
        let kind = if key.is_dir() { ObjectKind::Dir } else { ObjectKind::File };
        ObjectInfo { key: key.clone(), kind, ..ObjectInfo::dir(key) }
    }

    #[async_trait]
    impl Hierarchy for Keys {
        fn base_uri(&self) -> &str {
            "test://"
        }
        async fn entry(&self, _: Verb, key: &Key) -> Result<Option<ObjectInfo>, UfsError> {
            Ok(self.0.get(key.as_str()).map(|key| info(key)))
        }
        async fn children(&self, dir: &Key, after: Option<&str>, limit: usize) -> Result<Batch, UfsError> {
            let later = self.0.iter().filter(|key| Some(key.as_str()) > after).map(|key| info(key));
            let mut entries: Vec<_> = later.filter(|entry| entry.key.parent().as_ref() == Some(dir)).collect();
            let more = entries.len() > limit;
            entries.truncate(limit);
            Ok(Batch { entries, more })
        }
        async fn remove(&self, _: &Key) -> Result<Removal, UfsError> {
            unreachable!("the test only lists")
        }
    }

    proptest! {
        #[test]
        fn paged_listing_returns_each_key_once_in_order(
            paths in prop::collection::vec("([ab-]{1,2}/){0,4}[ab-]{0,2}", 0..150),
            limit in 1_usize..200,
        ) {
            let mut keys = BTreeSet::from([String::new()]);
            for path in paths {
                keys.extend(path.match_indices('/').map(|(index, _)| path[..=index].to_owned()));
                keys.insert(path);
            }
            let store: &dyn Hierarchy = &Keys(keys.clone());
            let mut listed: Vec<String> = Vec::new();
            loop {
                let page = block_on(store.list_versions(&Key::root(), listed.last().map(String::as_str), limit))?;
                prop_assert!(page.objects.len() <= limit && !(page.more && page.objects.is_empty()));
                listed.extend(page.objects.into_iter().map(|object| object.key));
                if !page.more {
                    break;
                }
            }
            prop_assert_eq!(listed, Vec::from_iter(keys));
        }
    }
}
