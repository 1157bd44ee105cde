//! Buckets that keep their keys in real directories, as SeaweedFS does. GooseFS presents them like any other bucket.
//!
//! Every directory of such a store answers HEAD, with or without a marker. It cannot be copied, and it outlives its
//! last key.

use super::request::Head;
use super::scan::{Depth, Listing};
use super::{Bucket, ObjectStore, copy, gcs, headers};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::layered::RequestCost;
use crate::store::Condition;
use crate::version::ObjectVersion;
use futures::future::{BoxFuture, try_join_all};
use types::{Quirk, Reason};

const REQUESTS_IN_FLIGHT: usize = 16;
/// A tree with more empty directories is left to the store's own cleanup.
pub(super) const REMOVED_DIRECTORIES_MAX: usize = 10_000;

impl Bucket {
    pub(super) fn is_real_directory(&self, key: &str) -> bool {
        key.ends_with('/') && self.has(Quirk::RealDirectories)
    }

    /// Returns the object at exactly this key. A missing bucket, and a directory without a marker, also give `None`.
    pub(super) async fn head_exactly(&self, verb: Verb, key: &Key) -> Result<Option<Head>, UfsError> {
        let head = self.send_head(verb, key).await?;
        if head.is_none() || !(self.is_real_directory(key.as_str()) || self.may_drop_dots(key)) {
            return Ok(head);
        }
        let listing = Listing { bucket: self, verb, prefix: key, depth: Depth::Level };
        let first = Box::pin(listing.first_entries()).await?;
        Ok(head.filter(|_| first.iter().any(|entry| entry.key == key.as_str())))
    }

    /// Returns whether `key` names a real directory that does not exist. Deleting it would delete a file of that name.
    pub(super) async fn is_missing_directory(&self, key: &Key) -> Result<bool, UfsError> {
        Ok(self.is_real_directory(key.as_str()) && Box::pin(self.send_head(Verb::Delete, key)).await?.is_none())
    }

    /// Fails if a file has the name of a parent of `key`. A write would turn that file into a directory.
    ///
    /// Cost: with real directories, one HEAD request, and two more for each missing parent.
    pub(super) async fn check_parents(&self, verb: Verb, key: &Key) -> Result<(), UfsError> {
        // For a marker, the first name is its own.
        let mut rest = key.as_str();
        while self.has(Quirk::RealDirectories)
            && let Some((name, _)) = rest.rsplit_once('/')
            && !name.is_empty()
        {
            let dir = Key::unchecked(&format!("{name}/"));
            if Box::pin(self.send_head(verb, &dir)).await?.is_some() {
                break;
            }
            let file = Key::unchecked(name);
            if Box::pin(self.send_head(verb, &file)).await?.is_some() {
                return Err(self.error(verb, key, Failure::NotDirectory));
            }
            rest = name;
        }
        Ok(())
    }
}

impl ObjectStore {
    /// Copies an empty marker, or writes a new one if the store cannot copy it.
    pub(super) async fn copy_marker(&self, source: &ObjectVersion, to: &Key) -> Result<ObjectVersion, UfsError> {
        let ObjectStore { bucket, policy } = self;
        let from = Key::unchecked(&source.key);
        bucket.check_key_length(Verb::Copy, to)?;
        bucket.check_dots(Verb::Copy, to)?;
        if !bucket.has(Quirk::RealDirectories) {
            match Box::pin(copy::copy(self, &from, |found| source.check(found), to, &Condition::Absent, None)).await {
                Err(error) if may_be_about_a_directory(&error) => {}
                outcome => return outcome,
            }
        }
        let missing = |key: &Key| bucket.error(Verb::Copy, key, Failure::NotFound);
        let found =
            policy.run(Verb::Copy, &from, RequestCost::Metadata, || bucket.send_head(Verb::Copy, &from)).await?;
        let kept = headers::from_response(&found.ok_or_else(|| missing(&from))?.headers, bucket.provider);
        let kept = headers::to_request(&kept, bucket.provider)
            .map_err(|words| bucket.error(Verb::Copy, to, Failure::BadRequest { words }))?;
        policy.publish(Verb::Copy, to, RequestCost::Metadata, || bucket.put_marker_with(to, &kept)).await?;
        bucket.learn(Quirk::RealDirectories);
        let copy = policy.run(Verb::Copy, to, RequestCost::Metadata, || bucket.send_head(Verb::Copy, to)).await?;
        Ok(copy.ok_or_else(|| missing(to))?.version)
    }

    /// Removes the real directories at and below `top`, unless one of them holds an object or a marker. They would
    /// appear in listings, and keep a file from taking their name. Stops as soon as `may_delete` returns false.
    ///
    /// The caller must keep writers out of the tree, because the store's own check for entries need not be atomic.
    pub fn remove_empty_directories<'a>(
        &'a self,
        top: &'a Key,
        may_delete: &'a (dyn Fn() -> bool + Sync),
    ) -> BoxFuture<'a, Result<(), UfsError>> {
        Box::pin(async move {
            let mut levels = self.empty_directories(top).await?;
            while let Some(level) = levels.pop() {
                for dirs in level.chunks(REQUESTS_IN_FLIGHT) {
                    if !may_delete() {
                        return Ok(());
                    }
                    let removals: Vec<_> = dirs.iter().map(|dir| self.remove_directory(dir)).collect();
                    try_join_all(removals).await?;
                }
            }
            Ok(())
        })
    }

    /// Returns the directories of a tree by depth, or none if it has a key.
    async fn empty_directories(&self, top: &Key) -> Result<Vec<Vec<Key>>, UfsError> {
        if self.bucket.provider.has_folders {
            return gcs::folders::empty_tree(self, top).await;
        }
        let mut levels = Vec::new();
        let mut level = Vec::from_iter(self.bucket.is_real_directory(top.as_str()).then(|| top.clone()));
        let mut count = 0;
        while !level.is_empty() {
            let mut below = Vec::new();
            for dirs in level.chunks(REQUESTS_IN_FLIGHT) {
                let listings: Vec<_> = dirs.iter().map(|dir| self.entries(dir)).collect();
                for entry in try_join_all(listings).await?.into_iter().flatten() {
                    count += 1;
                    if entry.fingerprint.is_some() || !entry.key.ends_with('/') || count >= REMOVED_DIRECTORIES_MAX {
                        return Ok(Vec::new());
                    }
                    below.push(Key::unchecked(&entry.key));
                }
            }
            levels.push(std::mem::replace(&mut level, below));
        }
        Ok(levels)
    }

    async fn entries(&self, dir: &Key) -> Result<Vec<ObjectVersion>, UfsError> {
        let list = || self.bucket.scan(Verb::List, dir, Depth::Level, None, REMOVED_DIRECTORIES_MAX);
        Ok(self.policy.run(Verb::List, dir, RequestCost::Metadata, list).await?.objects)
    }

    async fn remove_directory(&self, dir: &Key) -> Result<(), UfsError> {
        if self.bucket.provider.has_folders {
            return gcs::folders::delete(self, dir).await;
        }
        self.policy.publish(Verb::Delete, dir, RequestCost::Metadata, || self.bucket.delete(dir, None)).await
    }
}

/// Returns whether a copy may have failed because its source is a real directory, and not an archived or locked marker.
fn may_be_about_a_directory(error: &UfsError) -> bool {
    matches!(error.failure(), Failure::BadRequest { .. } | Failure::NotFound) && error.reason() == Reason::Other
}
