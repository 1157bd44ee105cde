//! Writes directory markers, and presents them as objects.

use super::prune::must_stay;
use super::{ObjectKey, store_key};
use crate::{FileSystem, Freshness, MutationKind};
use master_shared::error::Error;
use master_ufs::stores::store_error;
use meta::{Caller, CreateDirectory, Creation, Headers, NativeOp, ObjectChange, Op, Reject, Status, TAGS_XATTR};
use types::{Mode, OperationId, Principal};
use ufs::{TAGS_HEADER, Tags};

impl FileSystem {
    /// Returns the headers of a directory that is an object, and `None` for any other. A directory without a marker is
    /// an object if it is the root of a mount or is kept without entries, because listings show it then.
    pub async fn marker_object(
        &self,
        directory: &Status,
        fresh: Freshness,
        needs_headers: bool,
    ) -> Result<Option<Headers>, Error> {
        let inode = &directory.spot.inode;
        let is_kept = inode.directory().is_some_and(|it| {
            it.mount.is_some() || (it.children == 0 && (it.loaded || !it.persisted) && !inode.extension().implicit)
        });
        let marker = self.marker(directory, self.bound(&directory.mount, self.demand(fresh)), needs_headers).await?;
        Ok(marker.or_else(|| is_kept.then(Headers::new)))
    }

    /// Creates a directory if necessary, and replaces its marker. Parents that it creates are implicit.
    ///
    /// Programs write the markers of all parents of their data. If the caller may not change an existing directory, a
    /// marker without user metadata and tags therefore succeeds and changes nothing.
    pub async fn put_marker(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: CreateDirectory,
        creation: Creation,
        headers: Headers,
    ) -> Result<Status, Error> {
        ufs::check_headers(&headers).map_err(Error::Invalid)?;
        let tags = ufs::decode_tags(headers.get(TAGS_HEADER).map_or("", String::as_str));
        let path = op.path.clone();
        let resolve = async || self.handle.read(|read| meta::resolve(read, &Caller::system(), &path)).await;
        let prepared = self.prepare_for(MutationKind::of_marker(&op), principal, operation, &path).await;
        let missing = resolve().await?.map_or(0, |resolved| resolved.missing.len());
        let entry = if self.has_prefix_rights() {
            Op::Native(NativeOp::CreatePrefix(op, creation))
        } else {
            self.directory_creation(op, creation)
        };
        self.submit_after(prepared, principal, operation, entry).await?;
        let resolved = resolve().await??;
        resolved.found(&path)?;
        let parents = resolved.spots.iter().rev().take(missing).skip(1);
        let implied = parents.map(|parent| ObjectChange::Unmarked { directory: parent.inode.id, is_implicit: true });
        self.change_objects(None, implied.collect()).await?;

        let directory = Status::of(resolved);
        match directory.check_writer(&self.caller(principal)) {
            Ok(()) if missing > 0 && headers.is_empty() && self.marker_store(&directory).await?.is_some() => {
                self.record_marker(directory.spot.inode.id, true);
            }
            Ok(()) => self.replace_marker(&directory, headers, &tags).await?,
            Err(denied) if headers.keys().any(|name| name.starts_with("x-amz-")) => return Err(denied.into()),
            Err(_) => {}
        }
        self.status(principal, &path, Freshness::Never).await
    }

    async fn replace_marker(&self, directory: &Status, mut headers: Headers, tags: &Tags) -> Result<(), Error> {
        let inode = &directory.spot.inode;
        let has_own = inode.extension().headers.is_some();
        let store = self.marker_store(directory).await?;
        if let Some(store) = &store
            && (directory.write_type.is_some_and(meta::reaches_store)
                || (!has_own
                    && self
                        .marker(directory, self.bound(&directory.mount, self.demand(Freshness::Always)), false)
                        .await?
                        .is_some()))
        {
            self.stores.check_lease()?;
            let key = store_key(&directory.spot.key)?;
            self.shared().while_leading(store.put_marker(&key, &headers)).await?.map_err(store_error)?;
            self.record_marker(inode.id, true);
            let is_outdated = has_own || inode.xattrs.contains_key(TAGS_XATTR);
            let change = is_outdated.then_some(ObjectChange::Unmarked { directory: inode.id, is_implicit: false });
            return self.change_objects(None, change.into_iter().collect()).await;
        }
        headers.remove(TAGS_HEADER);
        // In a file system, a directory that is not implicit has a marker anyway.
        if has_own
            || !headers.is_empty()
            || !(directory.mount.has_modes() || directory.spot.path == directory.mount.path)
        {
            self.record_headers(inode.container, headers).await?;
        }
        self.set_tags_attribute(directory, tags).await
    }

    /// Deletes the marker of a directory that is not in a bucket. A directory that stays becomes implicit.
    pub(super) async fn unmark(
        &self,
        principal: &Principal,
        operation: OperationId,
        key: &ObjectKey,
        directory: &Status,
        directory_mode: Mode,
    ) -> Result<(), Error> {
        let change = ObjectChange::Unmarked { directory: directory.spot.inode.id, is_implicit: true };
        let caller = self.caller(principal);
        let resolved = self.handle.read(|read| meta::resolve(read, &caller, &key.path)).await??;
        resolved.found(&key.path)?;
        if self.handle.read(|read| resolved.may_remove_object(read, &caller, false)).await?
            && must_stay(&resolved, directory_mode)
        {
            self.check_unprotected(&caller, &resolved.mount, &key.path)?;
            return self.change_objects(None, vec![change]).await;
        }
        let remove = meta::Remove { path: key.path.clone(), recursive: false, goosefs_only: false };
        match self.remove_path(principal, Some(operation), remove, false).await {
            // The removal has checked the permissions.
            Err(Error::Rejected(reject)) if is_not_empty(&reject) => self.change_objects(None, vec![change]).await,
            removed => removed,
        }
    }
}

fn is_not_empty(reject: &Reject) -> bool {
    matches!(reject, Reject::NotEmpty(_)) || matches!(reject, Reject::UnderStore(failure) if failure.is_not_empty())
}
