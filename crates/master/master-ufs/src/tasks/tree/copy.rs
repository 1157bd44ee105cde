//! Copies the objects of a manifest page in parallel. Replaces only a recorded version of the target.

use super::{Side, Step, at_key, is_unchanged, recorded};
use crate::tasks::store_error;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use master_shared::ufs_task::{TaskError, TaskOutput, TreeTask};
use meta::{RecordedCopy, TreeKind, TreeStep};
use ring::digest::{Context, Digest, SHA256};
use std::time::Duration;
use types::ErrorKind;
use ufs::{Key, ObjectStore, ObjectVersion, UfsError};

/// A step starts new copies for this long, which bounds the work that a failover leaves unjournaled.
const STEP_TIME: Duration = Duration::from_secs(3);

impl Step<'_> {
    pub(super) async fn copy(&self, task: &TreeTask) -> Result<TaskOutput, TaskError> {
        let is_guarded = self.store.as_object_store().is_some_and(ObjectStore::enforces_copy_conditions);
        // A first attempt needs no listing of the target if each copy checks its own key.
        let targets = match self.is_first_on_file || (self.is_first && is_guarded) {
            true => vec![self.recorded_target(); self.page.objects.len()],
            false => self.observe(Side::Target).await?,
        };
        let shared = &self.stores.shared;
        let until = shared.clock.monotonic() + STEP_TIME;
        let mut pending = self.page.objects.iter().zip(targets).zip(0..);
        let mut running = FuturesUnordered::new();
        let mut copies = Vec::new();
        let mut error: Option<TaskError> = None;
        loop {
            while running.len() < shared.config.rename_parallelism
                && error.is_none()
                && shared.clock.monotonic() < until
                && let Some(((object, target), number)) = pending.next()
            {
                // A rename that no caller wants only records the copies of an earlier attempt.
                let is_wanted = task.has_caller && !self.is_stopped();
                if object.copy.is_none() && (is_wanted || self.may_be_copy(target.as_ref())) {
                    let source = at_key(&object.key, &object.version);
                    running.push(async move { (number, self.copy_object(&source, target).await) });
                }
            }
            // Running copies finish even after an error, so that they are recorded for a rollback.
            match running.next().await {
                Some((number, Ok(copy))) => copies.push((number, copy)),
                // A refusal takes precedence over a transient error, after which the step would be repeated.
                Some((_, Err(next))) => error = error.filter(|first| !first.is_transient()).or(Some(next)),
                None => break,
            }
        }
        match error {
            Some(error) if copies.is_empty() => Err(error),
            error => Ok(TaskOutput::Tree(TreeStep::Copied { copies }, error)),
        }
    }

    /// Returns whether an earlier attempt may have written `target`.
    fn may_be_copy(&self, target: Option<&ObjectVersion>) -> bool {
        target.is_some_and(|target| self.recorded_target().is_none_or(|old| !old.is_same_version(target)))
    }

    /// Returns the version that the listing found at the target of a file. The copy itself checks it.
    fn recorded_target(&self) -> Option<ObjectVersion> {
        let TreeKind::Replace { target, replaced: Some(replaced) } = &self.tree.kind else { return None };
        Some(at_key(&target.key, replaced))
    }

    /// Copies one object. An existing target is accepted if it has the source's content, because the response to an
    /// earlier copy may have been lost.
    async fn copy_object(
        &self,
        source: &ObjectVersion,
        mut existing: Option<ObjectVersion>,
    ) -> Result<RecordedCopy, TaskError> {
        let target = self.key(Side::Target, &source.key);
        let content_type = self.content_type(source);
        let content_type = content_type.as_deref();
        if let Some(copy) = self.copy_without_lookups(source, &target, content_type).await? {
            return Ok(RecordedCopy { version: recorded(copy), adopted: false });
        }
        if let TreeKind::Replace { replaced: Some(replaced), .. } = &self.tree.kind
            && is_unchanged(existing.as_ref(), replaced)
        {
            self.check_lease()?;
            match self.send_copy(source, &target, Some(&at_key(&target, replaced)), content_type).await {
                Ok(copy) => return Ok(RecordedCopy { version: recorded(copy), adopted: false }),
                Err(error) if error.is_changed() => {
                    existing = self.store.stat_version(&target).await.map_err(store_error)?;
                }
                Err(error) => return Err(store_error(error)),
            }
        }
        if existing.is_none() {
            self.check_lease()?;
            match self.send_copy(source, &target, None, content_type).await {
                Ok(copy) => return Ok(RecordedCopy { version: recorded(copy), adopted: false }),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    existing = self.store.stat_version(&target).await.map_err(store_error)?;
                }
                Err(error) => return Err(store_error(error)),
            }
        }
        if let Some(existing) = existing
            && self.have_same_content(source, &existing).await.map_err(store_error)?
        {
            return Ok(RecordedCopy { version: recorded(existing), adopted: true });
        }
        Err(self.target_exists(&target))
    }

    /// Returns the content type of a renamed file whose only header that is. Its object may still lack it, because a file
    /// that was written under a temporary name gets its type just before the rename.
    fn content_type(&self, source: &ObjectVersion) -> Option<String> {
        if self.tree.source.key.ends_with('/') {
            return None;
        }
        let inode = self.stores.shared.read_any(|read| meta::by_inode(read, self.tree.inode)).ok()??.spot.inode;
        let is_known_version = inode.file()?.fingerprint == source.fingerprint;
        let headers = inode.extension().headers.as_ref().filter(|headers| is_known_version && headers.len() == 1)?;
        headers.get("content-type").cloned()
    }

    /// Copies `source` if `target` holds `replaced`, where `None` means no object.
    async fn send_copy(
        &self,
        source: &ObjectVersion,
        target: &str,
        replaced: Option<&ObjectVersion>,
        content_type: Option<&str>,
    ) -> Result<ObjectVersion, UfsError> {
        if let Some(content_type) = content_type
            && let Some(bucket) = self.store.as_object_store()
        {
            return bucket.copy_with_type(source, target, replaced, content_type).await;
        }
        match replaced {
            Some(replaced) => self.store.replace_version(source, target, replaced).await,
            None if self.is_first_on_file => self.store.copy_if_absent(source, target).await,
            None => self.store.copy_version(source, target).await,
        }
    }

    /// Copies a file that the call has just looked up, and leaves both checks to the store. Returns `None` if the store
    /// cannot make them, or if one has failed.
    async fn copy_without_lookups(
        &self,
        source: &ObjectVersion,
        target: &str,
        content_type: Option<&str>,
    ) -> Result<Option<ObjectVersion>, TaskError> {
        let Some(bucket) = self.store.as_object_store().filter(|_| self.is_first_on_file) else { return Ok(None) };
        let file = self.stores.known_responses(self.mount, self.tree).file.filter(|file| file.version == *source);
        let file = file.map(|file| file.with_content_type(content_type));
        let copy = file.and_then(|file| bucket.copy_looked_up(file, target, self.recorded_target().as_ref()));
        let Some(copy) = copy else { return Ok(None) };
        self.check_lease()?;
        match copy.await {
            Ok(copy) => Ok(Some(copy)),
            Err(error) if error.is_changed() || error.is_not_found() || error.kind() == ErrorKind::AlreadyExists => {
                Ok(None)
            }
            Err(error) => Err(store_error(error)),
        }
    }

    /// Compares the content of two objects. Reads both if their ETags differ, as they do for copies of encrypted and
    /// multipart objects.
    pub(super) async fn have_same_content(&self, a: &ObjectVersion, b: &ObjectVersion) -> Result<bool, UfsError> {
        if a.length != b.length {
            return Ok(false);
        }
        if a.length == 0
            || (self.store.capabilities().etags && a.fingerprint.is_some() && a.fingerprint == b.fingerprint)
        {
            return Ok(true);
        }
        let (Ok(a_key), Ok(b_key)) = (Key::parse(&a.key), Key::parse(&b.key)) else { return Ok(false) };
        Ok(self.digest(&a_key, a).await?.as_ref() == self.digest(&b_key, b).await?.as_ref())
    }

    async fn digest(&self, key: &Key, object: &ObjectVersion) -> Result<Digest, UfsError> {
        let mut body = self.store.read(key, 0..object.length, object.fingerprint.as_ref()).await?.body;
        let mut digest = Context::new(&SHA256);
        while let Some(chunk) = body.next().await {
            digest.update(&chunk?);
        }
        Ok(digest.finish())
    }
}
