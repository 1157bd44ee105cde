//! Object tags. A bucket holds the tags of its objects and markers. All other tags are in an extended attribute: those
//! of unpersisted files, of file systems, and those that an earlier release never gave to the store.

use super::{ObjectKey, store_key};
use crate::{FileSystem, Freshness, POLL_INTERVAL};
use master_shared::error::Error;
use master_ufs::stores::store_error;
use meta::{BeginGeneration, Headers, NativeOp, Op, Reject, SetXattr, Status, TAGS_XATTR, XattrMode};
use std::sync::Arc;
use types::{Principal, Right};
use ufs::{Failure, TAGS_HEADER, Tags, UnderStore, set_tags_header};

impl FileSystem {
    /// Returns the current tags of an object. With `if_readable`, a store that refuses the request has none.
    pub async fn get_tags(&self, principal: &Principal, key: &ObjectKey, if_readable: bool) -> Result<Tags, Error> {
        let status = self.tagged_object(principal, key).await?;
        self.caller(principal).check(Right::READ, &status.spot.inode, &key.path)?;
        let stored = self.stored_tags(&status, if_readable).await?;
        if let Some(stored) = &stored {
            self.record_tags(&status, stored).await?;
        }
        Ok(stored.into_iter().flatten().chain(attribute(&status)).collect())
    }

    /// Replaces the tags of an object. Waits for an upload or rename of the file that is in progress.
    pub async fn set_tags(&self, principal: &Principal, key: &ObjectKey, tags: &Tags) -> Result<(), Error> {
        let mut header = Headers::new();
        set_tags_header(&mut header, tags);
        ufs::check_headers(&header).map_err(Error::Invalid)?;
        let deadline = self.shared().clock.monotonic() + self.shared().config.intent_wait;
        loop {
            let status = self.tagged_object(principal, key).await?;
            status.check_writer(&self.caller(principal))?;
            // A rename that has copied the object already would not take the new tags along.
            if !self.is_reserved(&status).await?
                && self.try_set_tags(&status, tags).await?
                && !self.is_reserved(&status).await?
            {
                return Ok(());
            }
            if self.shared().clock.monotonic() >= deadline {
                return Err(Reject::Busy(format!("Busy: {} is being persisted or moved; try again", key.path)).into());
            }
            self.handle.pause(POLL_INTERVAL).await?;
        }
    }

    /// Gives `headers`, which are for a copy of `source`, its current tags. Cost: one request to a bucket.
    pub async fn copy_tags(&self, source: &Status, headers: &mut Headers) -> Result<(), Error> {
        if self.shared().has_objects() {
            // The copy finds out by itself that its source is gone.
            let stored = super::if_present(self.stored_tags(source, true).await)?.flatten();
            set_tags_header(headers, &stored.into_iter().flatten().chain(attribute(source)).collect());
        }
        Ok(())
    }

    /// Makes an append, or a draft that keeps the known headers of its file, keep the file's current tags.
    pub(crate) async fn keep_tags(
        &self,
        principal: &Principal,
        op: &mut BeginGeneration,
        is_append: bool,
    ) -> Result<(), Error> {
        if op.headers.as_ref().is_some_and(|headers| headers.contains_key(TAGS_HEADER)) {
            return self.check_objects().await;
        }
        if !is_append && op.headers.is_some() {
            return Ok(());
        }
        let caller = self.caller(principal);
        let base = self.handle.read(|read| meta::status(read, &caller, &op.file.path)).await?;
        let Some(base) = base.ok().filter(|base| !base.mount.has_modes() && base.check_writer(&caller).is_ok()) else {
            return Ok(());
        };
        let known = base.spot.inode.extension().headers.clone().unwrap_or_default();
        if is_append || known.contains_key(TAGS_HEADER) {
            self.copy_tags(&base, op.headers.get_or_insert(known)).await?;
        }
        Ok(())
    }

    pub(super) async fn set_tags_attribute(&self, status: &Status, tags: &Tags) -> Result<(), Error> {
        if attribute(status) == *tags {
            return Ok(());
        }
        let value = (!tags.is_empty()).then(|| serde_json::to_vec(tags).expect("the keys are strings"));
        let op = SetXattr { path: status.spot.path.clone(), name: TAGS_XATTR.to_owned(), value };
        self.submit(&Principal::system(), None, Op::Native(NativeOp::SetXattr(op, XattrMode::Any))).await.map(drop)
    }

    async fn tagged_object(&self, principal: &Principal, key: &ObjectKey) -> Result<Status, Error> {
        self.check_objects().await?;
        let missing = || Error::from(Reject::NotFound(key.path.clone()));
        let status = self.object(principal, key, Freshness::Once).await?.ok_or_else(missing)?;
        if key.is_marker {
            self.marker_object(&status, Freshness::Once, false).await?.ok_or_else(missing)?;
        }
        Ok(status)
    }

    /// Returns the store that holds the tags of an entry, if it may keep any.
    async fn tag_store(&self, status: &Status) -> Result<Option<Arc<dyn UnderStore>>, Error> {
        let inode = &status.spot.inode;
        if inode.is_directory() {
            return if inode.extension().headers.is_some() { Ok(None) } else { self.marker_store(status).await };
        }
        Ok((inode.is_in_store() && !status.mount.has_modes())
            .then(|| self.stores.get(status.spot.mount))
            .transpose()?)
    }

    /// Returns `None` if the store has no place for the tags of this entry.
    async fn stored_tags(&self, status: &Status, if_readable: bool) -> Result<Option<Tags>, Error> {
        let Some(store) = self.tag_store(status).await? else { return Ok(None) };
        match store.tags(&store_key(&status.spot.key)?).await {
            Ok(tags) => Ok(Some(tags)),
            Err(error) if if_readable && matches!(error.failure(), Failure::Refused { .. }) => Ok(None),
            Err(error) => check_untaggable(status, error).map(|()| None),
        }
    }

    /// Returns false if an upload may have taken the previous tags.
    async fn try_set_tags(&self, status: &Status, tags: &Tags) -> Result<bool, Error> {
        if let Some(store) = self.tag_store(status).await? {
            self.stores.check_lease()?;
            let key = store_key(&status.spot.key)?;
            match self.shared().while_leading(store.set_tags(&key, tags)).await? {
                Ok(()) => {
                    self.record_tags(status, tags).await?;
                    return self.set_tags_attribute(status, &Tags::new()).await.map(|()| true);
                }
                Err(error) => check_untaggable(status, error)?,
            }
        }
        self.set_tags_attribute(status, tags).await?;
        let inode = &status.spot.inode;
        if inode.is_directory() || inode.is_in_store() || status.mount.has_modes() {
            return Ok(true);
        }
        // The next upload takes its tags from the headers.
        let mut headers = inode.extension().headers.clone().unwrap_or_default();
        set_tags_header(&mut headers, tags);
        if inode.extension().headers.as_ref() != Some(&headers) {
            self.record_headers(inode.container, headers).await?;
        }
        let is_waiting = |read: &dyn meta::Read| {
            let is_stored = meta::by_container(read, inode.container)?.is_some_and(|it| it.spot.inode.is_in_store());
            Ok(!is_stored && meta::persist(read, inode.container)?.is_none_or(|it| it.attempt.0 <= it.failures))
        };
        self.handle.read(is_waiting).await
    }

    /// Updates the known headers of a stored entry, from which lookups take the number of its tags.
    async fn record_tags(&self, status: &Status, tags: &Tags) -> Result<(), Error> {
        let inode = &status.spot.inode;
        if inode.is_directory() {
            self.record_marker(inode.id, true);
        }
        let Some(known) = inode.extension().headers.as_ref().filter(|_| !status.is_stand_in()) else { return Ok(()) };
        let mut headers = known.clone();
        set_tags_header(&mut headers, tags);
        if headers == *known { Ok(()) } else { self.record_headers(inode.container, headers).await }
    }
}

/// Succeeds if the error means that the store keeps no tags, or that a directory has no marker.
fn check_untaggable(status: &Status, error: ufs::UfsError) -> Result<(), Error> {
    match error.failure() {
        Failure::Unsupported { .. } => Ok(()),
        Failure::NotFound if status.spot.inode.is_directory() => Ok(()),
        Failure::NotFound => Err(Reject::NotFound(status.spot.path.clone()).into()),
        _ => Err(store_error(error).into()),
    }
}

fn attribute(status: &Status) -> Tags {
    status.spot.inode.xattrs.get(TAGS_XATTR).and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default()
}
