//! Passes loads to the core while some master of the group is older than [`meta::LEVEL_FRESHNESS`].
//!
//! Those masters support only load sessions, which list a whole directory and journal every page.

use super::bound::Bound;
use super::cover::Covered;
use super::ranges::Listed;
use crate::{FileSystem, MAX_LIST_ATTEMPTS, POLL_INTERVAL, changes_too_fast};
use master_core::LoadRequest;
use master_shared::error::Error;
use meta::{Reject, Resolved, ResolvedInode, Status};

impl FileSystem {
    pub(super) async fn recheck_in_core(&self, known: &ResolvedInode) -> Result<(), Error> {
        let key = known.key.to_string();
        self.handle.load(LoadRequest::Inode { inode: known.inode.id, mount: known.mount, key }).await
    }

    pub(super) async fn find_in_core(&self, path: &types::GfsPath, resolved: &Resolved) -> Result<(), Error> {
        match LoadRequest::path(path, resolved) {
            Some(request) => self.handle.load(request).await,
            None => Ok(()),
        }
    }

    pub(super) async fn load_whole(&self, directory: &Status, bound: Bound) -> Result<Covered, Error> {
        let (clock, path) = (&self.shared().clock, &directory.spot.path);
        let (deadline, mut attempts) = (clock.monotonic() + self.shared().config.intent_wait, 0);
        while attempts < MAX_LIST_ATTEMPTS {
            let (requested_at, seen) = (self.checks.now(self.shared()), self.shared().applied());
            match self.run_session(path, bound).await {
                // The directory changed while the store was listing it, so the listing is incomplete.
                Err(Error::Rejected(Reject::Busy(_) | Reject::Stale(_))) => attempts += 1,
                Err(Error::Rejected(Reject::Covered { intent, .. })) if clock.monotonic() < deadline => {
                    let key = meta::intent_key(intent);
                    while clock.monotonic() < deadline
                        && self.handle.read(|read| read.get(meta::Family::Intents, &key)).await?.is_some()
                    {
                        self.handle.pause(POLL_INTERVAL).await?;
                    }
                }
                loaded => {
                    self.checks.record_range(loaded?, "", Listed::new(None, requested_at, None));
                    return Ok(Covered { until: None, seen, is_new: true });
                }
            }
        }
        Err(changes_too_fast(path))
    }

    async fn run_session(&self, path: &types::GfsPath, bound: Bound) -> Result<types::InodeId, Error> {
        let resolved = self.handle.read(|read| meta::status(read, &meta::Caller::system(), path)).await??.spot;
        let (inode, compare) = (resolved.inode.id, bound.since.is_some());
        let request = LoadRequest::Directory { inode, mount: resolved.mount, key: resolved.key.to_string(), compare };
        // A large directory can take longer than the timeout of one request.
        while resolved.inode.is_directory() && !self.handle.load_listing(request.clone()).await? {}
        Ok(inode)
    }
}
