//! Looks up a path or an inode, and loads its metadata from the under store when the requested freshness requires it.

use super::{FileSystem, LOOK_TRIES};
use crate::core::LoadRequest;
use crate::error::Error;
use meta::{Caller, Reject, Status};
use std::time::Duration;
use types::{FileId, Fingerprint, GfsPath, InodeId, Principal, Right};

/// How fresh metadata must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Freshness {
    /// The namespace as it is.
    Never,
    /// Ask the store for what is unknown.
    Once,
    /// Ask the store for everything.
    Always,
    /// Ask for what was not checked for this long.
    Within(Duration),
}

impl FileSystem {
    /// The status of a path as fresh as asked for, or why not.
    pub async fn status(&self, principal: &Principal, path: &GfsPath, fresh: Freshness) -> Result<Status, Error> {
        for _ in 0..LOOK_TRIES {
            let expiries = self.shared().holds.expiries();
            match self.status_once(principal, path, fresh).await {
                Err(Error::Rejected(Reject::NotFound(_))) if self.shared().holds.expiries() != expiries => {}
                other => return other,
            }
        }
        let why = format!("Busy: the metadata of {path} expires faster than it can be loaded; try again");
        Err(Error::Rejected(Reject::Busy(why)))
    }

    async fn status_once(&self, principal: &Principal, path: &GfsPath, fresh: Freshness) -> Result<Status, Error> {
        let who = self.who(principal);
        let known = self.handle.read(|read| meta::status(read, &who, path)).await?;
        let fresh = match &known {
            Ok(status) if fresh != Freshness::Never && may_still_grow(status) => Freshness::Always,
            Ok(status) => self.effective(status.mount.read_policy, fresh),
            Err(_) => fresh,
        };
        let now = self.shared().clock.monotonic();
        let want = match (&known, fresh) {
            (_, Freshness::Never) | (Ok(_), Freshness::Once) => None,
            (Err(Reject::NotFound(_)), _) => self.want_path(&who, path).await?,
            (Err(_), _) => None,
            (Ok(status), Freshness::Always) => want_inode(status),
            (Ok(status), Freshness::Within(age)) => {
                let young = self.checks.is_younger(status.spot.inode.id, now, age);
                if young { None } else { want_inode(status) }
            }
        };
        let Some(want) = want else { return known.map_err(Error::from) };
        if fresh != Freshness::Always && self.checks.is_missing(path, now, self.shared().config.negative_cache) {
            return known.map_err(Error::from);
        }
        self.handle.want(want).await?;
        let found = self.handle.read(|read| meta::status(read, &who, path)).await?;
        match &found {
            Ok(status) => self.checks.note(status.spot.inode.id, now),
            Err(_) => self.checks.note_missing(path, now),
        }
        // Gone and perhaps replaced by a new object: look once for the name itself.
        if let (Ok(_), Err(Reject::NotFound(_))) = (&known, &found)
            && let Some(want) = self.want_path(&who, path).await?
        {
            self.handle.want(want).await?;
            return self.handle.read(|read| meta::status(read, &who, path)).await?.map_err(Error::from);
        }
        found.map_err(Error::from)
    }

    /// A consistent namespace checks whatever the call leaves to it.
    pub(super) fn effective(&self, policy: Option<types::ReadPolicy>, fresh: Freshness) -> Freshness {
        match (fresh, policy) {
            (Freshness::Once, Some(policy)) if policy.is_consistent() => Freshness::Always,
            (fresh, _) => fresh,
        }
    }

    /// The store's key of a path that is not in the namespace; None when it can be in no store.
    pub(super) async fn want_path(&self, who: &Caller, path: &GfsPath) -> Result<Option<LoadRequest>, Error> {
        let resolved = self.handle.read(|read| meta::resolve(read, who, path)).await?;
        Ok(resolved.ok().and_then(|resolved| LoadRequest::path(path, &resolved)))
    }

    /// Returns the status of an inode that an operation created or found at `path`.
    pub async fn status_of(&self, principal: &Principal, path: &GfsPath, inode: InodeId) -> Result<Status, Error> {
        let who = self.who(principal);
        let look = |read: &dyn meta::Read| {
            match meta::status(read, &who, path)? {
                // One look-up a level, of what was just looked up; from its id there are two.
                Ok(status) if status.spot.inode.id == inode => Ok(Some(status)),
                Ok(_) | Err(_) => meta::by_inode(read, inode),
            }
        };
        let status = self.handle.read(look).await?;
        status.ok_or_else(|| Error::NotFound("the file was removed meanwhile".to_owned()))
    }

    /// Returns the path of a file, or `None` if the caller may not list its directory.
    pub async fn visible_path(&self, who: &Caller, id: FileId) -> Result<Option<GfsPath>, Error> {
        let status = self.handle.read(|read| meta::by_container(read, id.container())).await?;
        let status = status.ok_or_else(|| Error::NotFound(format!("{id} does not exist")))?;
        let parent = status.spot.path.parent().unwrap_or_else(GfsPath::root);
        let may_see = |read: &dyn meta::Read| {
            let needed = Right::READ.and(Right::EXECUTE);
            Ok(meta::status(read, who, &parent)?.and_then(|it| who.check(needed, &it.spot.inode, &parent)).is_ok())
        };
        Ok(self.handle.read(may_see).await?.then_some(status.spot.path))
    }

    /// Fails unless the caller has the `needed` permissions on `path`.
    pub async fn check_permission(&self, principal: &Principal, path: &GfsPath, needed: Right) -> Result<(), Error> {
        let status = self.status(principal, path, Freshness::Once).await?;
        Ok(self.who(principal).check(needed, &status.spot.inode, path)?)
    }
}

/// Whether another program may have had the file open for writing when its length was loaded.
fn may_still_grow(status: &Status) -> bool {
    status.spot.inode.file().and_then(|file| file.fingerprint.as_ref()).is_some_and(Fingerprint::is_provisional)
}

fn want_inode(status: &Status) -> Option<LoadRequest> {
    let spot = &status.spot;
    // The root of a mount is what it is; what the store never had cannot have changed there.
    let in_store = match &spot.inode.node {
        meta::Node::Directory(directory) => directory.persisted && directory.mount.is_none() && !spot.path.is_root(),
        meta::Node::File(file) => file.complete && file.persistence == types::PersistenceState::Persisted,
    };
    in_store.then(|| LoadRequest::Inode { inode: spot.inode.id, mount: spot.mount, key: spot.key.to_string() })
}
