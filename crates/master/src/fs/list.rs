//! Loads a directory from the under store, and reads its entries page by page.

use super::{FileSystem, Freshness, POLL_INTERVAL};
use crate::core::LoadRequest;
use crate::error::Error;
use crate::fs::yielding::STEP;
use meta::{Caller, Reject, Status};
use std::sync::Arc;
use types::{GfsPath, Name, Principal};

/// Times a directory is listed anew because it changed meanwhile.
const LIST_TRIES: usize = 8;

impl FileSystem {
    /// Makes sure that the entries of a directory are known, as fresh as asked for.
    pub async fn list(&self, principal: &Principal, path: &GfsPath, fresh: Freshness) -> Result<(), Error> {
        let clock = &self.shared().clock;
        let (give_up, mut tries) = (clock.monotonic() + self.shared().config.intent_wait, 0);
        while tries < LIST_TRIES {
            match self.list_once(principal, path, fresh).await {
                // The directory changed while the store was listing it, so the listing is incomplete.
                Err(Error::Rejected(Reject::Busy(_) | Reject::Stale(_))) => tries += 1,
                Err(Error::Rejected(Reject::Covered { intent, .. })) if clock.monotonic() < give_up => {
                    let key = meta::intent_key(intent);
                    while clock.monotonic() < give_up
                        && self.handle.read(|read| read.get(meta::Family::Intents, &key)).await?.is_some()
                    {
                        self.handle.pause(POLL_INTERVAL).await?;
                    }
                }
                other => return other,
            }
        }
        let why = format!("Busy: {path} changes faster than its store can be listed; try again");
        Err(Error::Rejected(Reject::Busy(why)))
    }

    /// Returns whether entries of a directory that was listed from its store may have expired since.
    pub(super) fn has_expired(&self, directory: &Status, fresh: Freshness) -> bool {
        let is_partly_known = directory.spot.inode.directory().is_some_and(|d| d.persisted && !d.loaded);
        is_partly_known && fresh != Freshness::Never && self.shared().holds.is_on()
    }

    async fn list_once(&self, principal: &Principal, path: &GfsPath, fresh: Freshness) -> Result<(), Error> {
        let who = self.who(principal);
        let status = self.status(principal, path, fresh).await?;
        let Some(directory) = status.spot.inode.directory() else { return Ok(()) };
        let inode = status.spot.inode.id;
        let now = self.shared().clock.monotonic();
        let compare = match self.effective(status.mount.read_policy, fresh) {
            Freshness::Never => return Ok(()),
            Freshness::Once if directory.loaded => return Ok(()),
            Freshness::Once => false,
            Freshness::Always => true,
            Freshness::Within(age) if directory.loaded && self.checks.is_listing_younger(inode, now, age) => {
                return Ok(());
            }
            Freshness::Within(_) => true,
        };
        who.check(types::Right::READ, &status.spot.inode, path).map_err(Error::from)?;
        let want =
            LoadRequest::Directory { inode, mount: status.spot.mount, key: status.spot.key.to_string(), compare };
        // A large directory takes longer than one request may: for as long as the caller waits, its pages come.
        while !self.handle.want_listing(want.clone()).await? {}
        self.checks.note_listed(inode, now);
        Ok(())
    }
}

/// A cursor over a directory that [`FileSystem::list`] has loaded.
pub struct Listing {
    fs: FileSystem,
    principal: Arc<Principal>,
    who: Caller,
    path: GfsPath,
    fresh: Freshness,
    /// The name after which the next page starts.
    after: Option<Name>,
    is_over: bool,
}

impl Listing {
    pub fn new(fs: FileSystem, principal: Arc<Principal>, path: GfsPath, fresh: Freshness) -> Listing {
        let who = fs.who(&principal);
        Listing { fs, principal, who, path, fresh, after: None, is_over: false }
    }

    /// Returns whether the last page has been read.
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// Reads the next page. Reloads the directory first if some of its entries have expired.
    pub async fn next_page(&mut self) -> Result<meta::Page, Error> {
        for _ in 0..LIST_TRIES {
            let list = |read: &dyn meta::Read| meta::list(read, &self.who, &self.path, self.after.as_ref(), STEP);
            let page = self.fs.handle.read(list).await?.map_err(Error::from)?;
            if self.fs.has_expired(&page.parent, self.fresh) {
                self.fs.list(&self.principal, &self.path, self.fresh).await?;
                continue;
            }
            (self.after, self.is_over) = (page.next.clone(), page.next.is_none());
            return Ok(page);
        }
        let why = format!("Busy: entries of {} expire faster than they can be listed; try again", self.path);
        Err(Error::Rejected(Reject::Busy(why)))
    }
}
