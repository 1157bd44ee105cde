//! The work around a rename: waiting for pending uploads before it, and scheduling persists after it.

use super::walk::Walk;
use super::{FileSystem, Freshness, MAX_LOOKUP_ATTEMPTS, MutationKind, POLL_INTERVAL, check_changeable, persist_delay};
use master_shared::conventions::{is_commit_marker, is_staged};
use master_shared::error::Error;
use master_shared::expiry_guards::ExpiryGuard;
use master_ufs::rename_lookups::RenameLookups;
use meta::{Caller, Done, Headers, NativeOp, Op, Reject, Rename, ResolvedInode, SchedulePersist};
use std::sync::Arc;
use types::{ContainerId, ErrorKind, GfsPath, OperationId, PersistenceState, Principal, Reason, WriteType};

/// The rename of a job's output also waits for uploads that start this soon, which covers the master's default delay.
const JOB_OUTPUT_DUE_MS: u64 = 2_000;

/// The state that a rename holds until its outcome is known.
struct PreparedRename {
    _guards: [ExpiryGuard; 2],
    _lookups: Option<WatchedRename>,
}

struct WatchedRename {
    lookups: Arc<RenameLookups>,
    /// Whether the namespace lacks the target, which is therefore looked up before the rename is submitted.
    is_new_name: bool,
}

/// The failed uploads that make a rename fail.
#[derive(Clone, Copy)]
enum FatalFailures {
    None,
    /// A parked file may be renamed, because that resolves its conflict with another writer's object.
    ExceptParked,
    All,
}

impl FileSystem {
    /// Renames a path. With `persist`, also uploads the renamed files that exist only in the cache.
    pub async fn rename_path(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: Rename,
        persist: bool,
    ) -> Result<(), Error> {
        for _ in 0..MAX_LOOKUP_ATTEMPTS {
            let prepared = self.prepare_rename(principal, operation, &op, MutationKind::CREATE).await;
            match self.submit_after(prepared, principal, operation, Op::Rename(op.clone())).await {
                Err(Error::Moved) => {}
                Ok(_) if persist => return Box::pin(self.schedule_persists(principal, &op.to)).await,
                other => return other.map(drop),
            }
        }
        Err(Error::Moved)
    }

    /// Renames over an existing target. A cache-only file that replaces a stored one is uploaded first.
    pub async fn replace_path(
        &self,
        principal: &Principal,
        mut operation: Option<OperationId>,
        op: Rename,
    ) -> Result<(), Error> {
        for _ in 0..MAX_LOOKUP_ATTEMPTS {
            let prepared = self.prepare_rename(principal, operation, &op, MutationKind::REMOVE).await;
            match self.submit_after(prepared, principal, operation, Op::Native(NativeOp::Replace(op.clone()))).await {
                Err(Error::Moved) => {}
                Err(Error::Rejected(Reject::NotPersisted(path))) => self.persist_now(path).await?,
                // This operation id has removed the target. A retry derives the same id for the rename itself.
                Ok(Done::Nothing) => operation = operation.map(|operation| operation.of_item(1)),
                other => return other.map(drop),
            }
        }
        Err(Error::Moved)
    }

    /// Gives a content type to a file that is about to be renamed, if it was written without headers and the caller may
    /// write it. The rename's copy, or else the file's upload, takes the type to the store.
    pub async fn add_content_type(&self, principal: &Principal, path: &GfsPath, value: String) -> Result<(), Error> {
        let headers = Headers::from([("content-type".to_owned(), value)]);
        ufs::check_headers(&headers).map_err(Error::Invalid)?;
        let caller = self.caller(principal);
        let Ok(status) = self.handle.read(|read| meta::status(read, &caller, path)).await? else { return Ok(()) };
        let inode = &status.spot.inode;
        let is_untyped = !inode.is_directory() && inode.extension().headers.as_ref().is_some_and(Headers::is_empty);
        if is_untyped && status.check_writer(&caller).is_ok() {
            self.record_headers(inode.container, headers).await?;
        }
        Ok(())
    }

    async fn expedite_persist(&self, path: &GfsPath) -> Result<Done, Error> {
        let op = SchedulePersist { path: path.clone(), after_ms: 0 };
        self.submit(&Principal::system(), None, Op::SchedulePersist(op)).await
    }

    async fn persist_now(&self, path: GfsPath) -> Result<(), Error> {
        self.expedite_persist(&path).await?;
        let container = self.status(&Principal::system(), &path, Freshness::Never).await?.spot.inode.container;
        self.wait_for_persist(&path, container, FatalFailures::All, 0).await
    }

    async fn prepare_rename(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: &Rename,
        target: MutationKind,
    ) -> Result<PreparedRename, Error> {
        let source = self.prepare_for(MutationKind::REMOVE, principal, operation, &op.path).await?;
        let caller = self.caller(principal);
        let resolved = self.handle.read(|read| meta::resolve(read, &caller, &op.path)).await?;
        if let Err(denied @ Reject::Denied { .. }) = resolved {
            return Err(denied.into());
        }
        let mut lookups = None;
        if let Ok(resolved) = resolved
            && resolved.missing.is_empty()
            && op.path != resolved.mount.path
        {
            check_changeable(&caller, resolved.parent())?;
            if meta::is_backup_name(op.path.file_name()) && !meta::is_backup_name(op.to.file_name()) {
                Box::pin(self.make_backup_private(principal, &resolved)).await?;
            }
            if resolved.last().inode.file().is_none_or(|file| file.persistence == PersistenceState::ToBePersisted) {
                Box::pin(self.wait_for_persists(operation, resolved.last().inode.id, &op.to)).await?;
            }
            if resolved.last().inode.is_in_store() {
                // The rename's steps reuse the responses to the lookups below, which saves round trips.
                lookups = Box::pin(self.watch_lookups(&caller, operation, resolved.last(), &op.to)).await?;
            }
        }
        let look_up_source = async {
            // The listing step looks up a known target, and the source beside it.
            if let Some(WatchedRename { lookups, is_new_name: true }) = &lookups {
                self.stores.look_up_source(lookups).await;
            }
            Ok::<(), Error>(())
        };
        // This lookup precedes the intent. An unknown object would otherwise be hidden behind the reserved name, and a
        // waiting create could overwrite it.
        let look_up_target = Box::pin(self.prepare_for(target, principal, operation, &op.to));
        let (target, ()) = futures::future::try_join(look_up_target, look_up_source).await?;
        // A rename can move an entry past a listing, which must then read its page again.
        self.yield_to_listings(op).await?;
        Ok(PreparedRename { _guards: [source, target], _lookups: lookups })
    }

    /// Starts to record the lookups for the rename of a stored file or directory.
    async fn watch_lookups(
        &self,
        caller: &Caller,
        operation: Option<OperationId>,
        source: &ResolvedInode,
        to: &GfsPath,
    ) -> Result<Option<WatchedRename>, Error> {
        let Ok(target) = self.handle.read(|read| meta::resolve(read, caller, to)).await? else { return Ok(None) };
        let is_new_name = target.missing.len() == 1 && check_changeable(caller, target.last()).is_ok();
        let may_replace = target.missing.is_empty() && !source.inode.is_directory();
        if !(is_new_name || may_replace) || target.mount.id != source.mount || self.has_run(operation).await? {
            return Ok(None);
        }
        let lookups = to.below(&target.mount.path).and_then(|key| self.stores.watch_rename(source, key));
        Ok(lookups.map(|lookups| WatchedRename { lookups, is_new_name }))
    }

    /// Waits for the pending persists at and below `root`, if the write policy requires it.
    ///
    /// Compute jobs publish their output by rename, so under a write-through policy the output must be in the store
    /// when the rename returns. Clients that specify no write type rely on the cluster to upload it.
    async fn wait_for_persists(
        &self,
        operation: Option<OperationId>,
        root: types::InodeId,
        to: &GfsPath,
    ) -> Result<(), Error> {
        let Some(status) = self.handle.read(|read| meta::by_inode(read, root)).await? else { return Ok(()) };
        let is_directory = status.spot.inode.is_directory();
        // The manifest committer renames no directory, and publishes each file by itself.
        let may_be_output = is_directory || (is_staged(&status.spot.path) && !is_staged(to));
        let may_wait = |policy: WriteType| policy.is_through() || (may_be_output && policy == WriteType::AsyncThrough);
        if !status.write_type.is_some_and(may_wait)
            || self.handle.read(|read| meta::persists(read, None, 1)).await?.is_empty()
            || self.has_run(operation).await?
        {
            return Ok(());
        }
        // Under an asynchronous policy, the wait only serves to upload a job's commit marker after its data.
        let writes_through = status.write_type.is_some_and(WriteType::is_through);
        if !writes_through && !self.is_job_output(&status.spot).await? {
            return Ok(());
        }
        let fatal = match (writes_through, is_directory) {
            (false, _) => FatalFailures::None,
            (true, false) => FatalFailures::ExceptParked,
            (true, true) => FatalFailures::All,
        };
        let due_within_ms = if writes_through { 0 } else { JOB_OUTPUT_DUE_MS };
        let mut walk = Walk::new(&self.handle, status.spot);
        while let Some((path, inode)) = walk.next().await? {
            walk.enter(&path, &inode);
            if inode.file().is_some_and(|file| file.persistence == PersistenceState::ToBePersisted) {
                self.wait_for_persist(&path, inode.container, fatal, due_within_ms).await?;
            }
        }
        Ok(())
    }

    /// Returns whether a tree has a commit marker, or is staged by a job that writes one after the rename.
    async fn is_job_output(&self, root: &ResolvedInode) -> Result<bool, Error> {
        if is_staged(&root.path) {
            return Ok(true);
        }
        let mut walk = Walk::new(&self.handle, root.clone());
        while let Some((path, inode)) = walk.next().await? {
            if is_commit_marker(path.as_str()) {
                return Ok(true);
            }
            walk.enter(&path, &inode);
        }
        Ok(false)
    }

    /// Starts one persist, and waits for it. Returns immediately unless it is due within `due_within_ms`.
    async fn wait_for_persist(
        &self,
        path: &GfsPath,
        container: ContainerId,
        fatal: FatalFailures,
        due_within_ms: u64,
    ) -> Result<(), Error> {
        let shared = self.shared();
        let deadline = shared.clock.monotonic() + shared.config.intent_wait;
        let mut may_expedite = true;
        while let Some(persist) = self.handle.read(|read| meta::persist(read, container)).await? {
            let due_in_ms = shared.counters().map_or(0, |counters| persist.due.0.saturating_sub(counters.age.0));
            let is_delayed = due_in_ms > due_within_ms;
            let is_failing = persist.failures > 0;
            let must_persist = match fatal {
                FatalFailures::None => false,
                FatalFailures::ExceptParked => !persist.is_parked(),
                FatalFailures::All => true,
            };
            if (is_delayed && !is_failing) || (is_failing && !must_persist) {
                break;
            }
            if persist.is_parked() || (is_failing && shared.clock.monotonic() >= deadline) {
                let kind = if persist.is_parked() { ErrorKind::Precondition } else { ErrorKind::Unavailable };
                let message = format!("nothing was renamed, because {path} cannot be uploaded: {}", persist.last_error);
                return Err(Error::UnderStore { kind, reason: Reason::Other, message });
            }
            if due_in_ms > 0 && !is_failing && std::mem::take(&mut may_expedite) {
                // If this fails, the upload still starts when it is due.
                let _ = self.expedite_persist(path).await;
            }
            self.handle.pause(POLL_INTERVAL).await?;
        }
        Ok(())
    }

    /// Schedules the upload of the files at and below `root` that exist only in the cache.
    pub async fn schedule_persists(&self, principal: &Principal, root: &GfsPath) -> Result<(), Error> {
        let caller = self.caller(principal);
        let Ok(status) = self.handle.read(|read| meta::status(read, &caller, root)).await? else { return Ok(()) };
        let after_ms = persist_delay(0, self.shared().config.persist_delay).unwrap_or_default();
        let mut walk = Walk::new(&self.handle, status.spot);
        while let Some((path, inode)) = walk.next().await? {
            walk.enter(&path, &inode);
            let is_only_cached = |file: &meta::File| {
                file.complete
                    && matches!(file.persistence, PersistenceState::NotPersisted | PersistenceState::ToBePersisted)
            };
            if inode.file().is_some_and(is_only_cached)
                && inode.extension().symlink.is_none()
                && let Err(error) =
                    self.submit(principal, None, Op::SchedulePersist(SchedulePersist { path, after_ms })).await
                && error.kind() != ErrorKind::NotFound
            {
                let message = format!("the rename took effect, but a file was not scheduled for upload: {error}");
                return Err(Error::UnderStore { kind: error.kind(), reason: error.reason(), message });
            }
        }
        Ok(())
    }
}
