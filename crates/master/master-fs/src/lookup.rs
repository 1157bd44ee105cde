//! Lookups by inode and by under-store URI.

use super::{FileSystem, Freshness};
use crate::waits::Wait;
use master_shared::error::Error;
use meta::{Caller, Mount, Reject, Status};
use types::{GfsPath, InodeId, Principal, Right};
use ufs::StoreUri;

impl FileSystem {
    /// Returns the status of an inode, or `None` unless the caller can reach it and either owns it or may list its
    /// directory. Ids are easy to guess, so they must not reveal names.
    pub async fn visible_inode(&self, caller: &Caller, inode: InodeId) -> Result<Option<Status>, Error> {
        let find = |read: &dyn meta::Read| {
            let status = meta::by_inode(read, inode)?.filter(|it| it.spot.inode.extension().retired.is_none());
            let Some(status) = status else { return Ok(None) };
            let Some(parent) = status.spot.path.parent() else { return Ok(Some((status, true))) };
            let is_owner = caller.user == status.spot.inode.owner;
            let needed = if is_owner { Right::EXECUTE } else { Right::READ.and(Right::EXECUTE) };
            let checked =
                meta::status(read, caller, &parent)?.and_then(|it| caller.check(needed, &it.spot.inode, &parent));
            Ok(Some((status, checked.is_ok())))
        };
        let mut found = self.handle.read(find).await?;
        let started = self.shared().clock.monotonic();
        if let Some((file, true)) = found.as_ref().filter(|(status, _)| !status.spot.inode.is_directory())
            && self.recheck(file, self.entry_bound(file, self.demand(Freshness::Once))).await?
        {
            self.record_wait(&caller.user, &file.spot, Wait::Recheck, started);
            found = self.handle.read(find).await?;
        }
        let (status, is_visible) = found.ok_or_else(|| Error::NotFound(format!("{inode} does not exist")))?;
        Ok(is_visible.then_some(status))
    }

    /// Returns the mount that contains `path`, which need not exist.
    pub async fn mount_at(&self, path: &GfsPath) -> Result<Mount, Error> {
        let containing = self.mounts().await?.into_iter().filter(|mount| path.is_within(&mount.path));
        containing.max_by_key(|mount| mount.path.depth()).ok_or_else(|| Reject::NotFound(path.clone()).into())
    }

    /// Returns the path of an under-store URI, which need not exist. The mount with the longest prefix wins.
    pub async fn path_of_uri(&self, principal: &Principal, uri: &str) -> Result<GfsPath, Error> {
        let uri = StoreUri::parse(uri).map_err(|error| Error::Invalid(error.to_string()))?;
        let mounts = self.shown_mounts(principal).await?;
        let candidates = mounts.iter().filter_map(|mount| {
            let key = key_in(&StoreUri::parse(&mount.uri).ok()?, &uri)?;
            let path = GfsPath::parse(&format!("{}/{key}", mount.path)).ok()?;
            let shadows = |other: &Mount| other.path.depth() > mount.path.depth() && path.is_within(&other.path);
            (!mounts.iter().any(shadows)).then_some((key.len(), path))
        });
        let missing = || Error::NotFound(format!("no namespace contains {uri}; `goosefs ns ls` lists the namespaces"));
        candidates.min().map(|(_, path)| path).ok_or_else(missing)
    }
}

/// Returns the key of `uri` relative to `store`, if it lies there.
pub(super) fn key_in<'a>(store: &StoreUri, uri: &'a StoreUri) -> Option<&'a str> {
    let base = store.base.trim_end_matches('/');
    let rest = uri.base.strip_prefix(base).filter(|_| store.scheme == uri.scheme && store.bucket == uri.bucket)?;
    (base.is_empty() || rest.is_empty() || rest.starts_with('/')).then(|| rest.trim_start_matches('/'))
}
