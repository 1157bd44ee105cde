//! Lookups by inode and by under-store URI, and the headers of objects.

use super::{FileSystem, Freshness};
use master_shared::error::Error;
use master_ufs::stores::Stores;
use meta::{Caller, Headers, Mount, Reject, Status};
use types::{GfsPath, InodeId, PersistenceState, Principal, Right};
use ufs::{Key, StoreUri};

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
        if let Some((file, true)) = found.as_ref().filter(|(status, _)| !status.spot.inode.is_directory())
            && self.recheck(file, self.bound(&file.mount, self.demand(Freshness::Once))).await?
        {
            found = self.handle.read(find).await?;
        }
        let (status, is_visible) = found.ok_or_else(|| Error::NotFound(format!("{inode} does not exist")))?;
        Ok(is_visible.then_some(status))
    }

    /// Returns an entry's headers, and reads them from the under store if they are unknown. Returns `None` if the
    /// object was replaced or removed there.
    ///
    /// [`Freshness::Always`] also reads known headers again, because they can change while the ETag stays the same.
    pub async fn headers(&self, stores: &Stores, status: &Status, fresh: Freshness) -> Result<Option<Headers>, Error> {
        let inode = &status.spot.inode;
        let known = inode.extension().headers.as_ref();
        let asks_store = known.is_none() || (fresh == Freshness::Always && !status.is_stand_in());
        let Some(file) = inode.file().filter(|file| asks_store && file.persistence == PersistenceState::Persisted)
        else {
            return Ok(Some(known.cloned().unwrap_or_default()));
        };
        let store = stores.get(status.spot.mount).map_err(|it| Error::UnderStore {
            kind: it.kind,
            reason: it.reason,
            message: it.message,
        })?;
        // A file system keeps no headers.
        if known.is_some() && !store.capabilities().etags {
            return Ok(known.cloned());
        }
        let key =
            Key::parse(&status.spot.key).map_err(|error| Error::invalid_key(error.reason(), error.to_string()))?;
        let mut headers = match store.headers(&key, file.fingerprint.as_ref()).await {
            Ok(headers) => headers,
            Err(error) if error.is_changed() || error.is_not_found() => return Ok(None),
            Err(error) => {
                return Err(Error::UnderStore {
                    kind: error.kind(),
                    reason: error.reason(),
                    message: error.to_string(),
                });
            }
        };
        // Older workers refuse to upload a generation whose headers include tags.
        headers.retain(|name, _| name != ufs::TAGS_HEADER || self.shared().has_objects());
        // Record only the headers of object stores. A file system returns them without IO, which is cheaper than a log
        // entry.
        if store.capabilities().etags
            && known != Some(&headers)
            && let Err(error) = self.record_headers(inode.container, headers.clone()).await
        {
            tracing::debug!(path = %status.spot.path, %error, "cannot record the headers of an object");
        }
        Ok(Some(headers))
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
fn key_in<'a>(store: &StoreUri, uri: &'a StoreUri) -> Option<&'a str> {
    let base = store.base.trim_end_matches('/');
    let rest = uri.base.strip_prefix(base).filter(|_| store.scheme == uri.scheme && store.bucket == uri.bucket)?;
    (base.is_empty() || rest.is_empty() || rest.starts_with('/')).then(|| rest.trim_start_matches('/'))
}
