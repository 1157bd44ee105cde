//! Resolves files for workers: returns the location of a file's content, checks a user's access, and admits the
//! completion of uploads.

use super::WorkerService;
use master_shared::Shared;
use master_shared::error::Error;
use master_shared::streams::StreamKind;
use meta::{
    AnnounceStream, Condition, Draft, Family, File, Inode, Intent, IntentKind, Op, Record, Reject, ResolvedInode,
    Status as FileStatus,
};
use proto::convert;
use proto::internal::{
    Access, AppendBase, AssertedGroups, ResolveRequest, ResolveResponse, ResolveUploadRequest, ResolveUploadResponse,
    UploadOptions, UploadedObject,
};
use std::time::Duration;
use types::history::Issuer;
use types::{Attempt, ContainerId, MountId, PersistenceState, Principal, Proof, ReadPolicy, Right};

/// Number and interval of the checks with which a reader's report waits for a sealed draft to be committed.
const COMMIT_POLLS: usize = 100;
const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl WorkerService {
    async fn resolve_status(&self, request: &ResolveRequest) -> Result<FileStatus, Error> {
        if request.container != 0 {
            let container = ContainerId(request.container);
            let status = self.handle.read(|read| meta::placed_generation(read, container)).await?;
            return status.ok_or_else(|| Error::Replaced(format!("no file owns {container}: it")));
        }
        let mount = MountId(request.mount);
        let status = self.handle.read(|read| meta::by_key(read, mount, &request.key)).await?;
        status.filter(has_own_key).ok_or_else(|| no_file_at(mount, &request.key))
    }

    /// Journals that the store may contain the file from now on, even if the worker fails. This is needed only if the
    /// parent directory is not yet known to be in the store.
    async fn announce_stream(&self, file: &ResolvedInode) -> Result<(), Error> {
        let parent = self.handle.read(|read| meta::by_inode(read, file.parent)).await?;
        let is_persisted =
            |parent: FileStatus| parent.spot.inode.directory().is_some_and(|directory| directory.persisted);
        if parent.is_some_and(is_persisted) {
            return Ok(());
        }
        let op = AnnounceStream { container: file.inode.container };
        self.submit(Op::AnnounceStream(op)).await.map(drop)
    }

    /// Resolves the file that owns a store key, for a worker that is about to complete an upload to that key.
    ///
    /// The file is resolved twice. The second lookup sees a rename or delete that began before the upload was recorded,
    /// and a later rename or delete sees the upload.
    async fn resolve_to_complete(&self, request: &ResolveRequest) -> Result<FileStatus, Error> {
        let resolved = self.settled_at(request).await?.spot;
        let shared = &self.handle.shared;
        if !shared.uploads.lock().admit(
            resolved.inode.container,
            resolved.mount,
            &resolved.key,
            shared.clock.monotonic(),
        ) {
            return Err(Error::NotFound(format!("{} is being renamed or deleted", resolved.path)));
        }
        self.settled_at(request).await
    }

    async fn settled_at(&self, request: &ResolveRequest) -> Result<FileStatus, Error> {
        if request.container != 0 {
            return self.sealed_draft(request).await;
        }
        let mount = MountId(request.mount);
        let status = self.handle.read(|read| meta::settled_at(read, mount, &request.key)).await?;
        status.filter(has_own_key).ok_or_else(|| no_file_at(mount, &request.key))
    }

    /// Finds a draft whose key is reserved and whose upload is not fenced.
    async fn sealed_draft(&self, request: &ResolveRequest) -> Result<FileStatus, Error> {
        let status = self.resolve_status(request).await?;
        // The leader begins a new attempt when it takes the draft over. The upload must not complete after that.
        if let Some((id, _)) = status.spot.inode.extension().draft.as_ref().and_then(|draft| draft.sealed.as_ref())
            && let Some(intent) = self.handle.read(|read| read.get(Family::Intents, &meta::intent_key(*id))).await?
            && Intent::decode(&intent)?.attempt == Attempt(0)
        {
            return Ok(status);
        }
        Err(Reject::write_expired(&status.spot.path).into())
    }

    /// Waits briefly while an upload by GooseFS replaces the file, so that its reader then finds the new generation.
    pub(super) async fn wait_for_commit(&self, file: &ResolvedInode) -> Result<(), Error> {
        let publishes_file =
            |intent: &Intent| matches!(&intent.kind, IntentKind::Publish { path, .. } if *path == file.path);
        let Some(intent) = self.handle.read(meta::intents).await?.into_iter().find(publishes_file) else {
            return Ok(());
        };
        for _ in 0..COMMIT_POLLS {
            self.handle.pause(COMMIT_POLL_INTERVAL).await?;
            if self.handle.read(|read| read.get(Family::Intents, &meta::intent_key(intent.id))).await?.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Returns the user on whose behalf a worker asks.
    pub(super) async fn principal_of(&self, user: &str, asserted: Option<&AssertedGroups>) -> Result<Principal, Error> {
        let mapped = self.groups.lookup(user).await;
        let table = self.handle.shared.groups.table();
        table.check_enabled(user).map_err(Reject::UserDisabled)?;
        let groups = match asserted {
            Some(asserted) => rpc::effective_groups(&asserted.names, &mapped, &self.handle.shared.config.supergroup),
            None => mapped.to_vec(),
        };
        Ok(Principal { user: user.to_owned(), groups: table.unite(user, groups), proof: Proof::Claimed })
    }

    /// Returns the multipart upload of a staging directory, if the requesting user owns that.
    pub(super) async fn resolve_store_upload(
        &self,
        request: &ResolveUploadRequest,
    ) -> Result<ResolveUploadResponse, Error> {
        let principal = self.principal_of(&request.user, request.groups.as_ref()).await?;
        let upload = self.fs.store_upload(&principal, &crate::path(Some(&request.directory))?).await?;
        let mount = self.mount_of(MountId(upload.mount)).await?;
        if mount.read_only {
            return Err(Reject::ReadOnly(mount.path.clone()).into());
        }
        let cacheable = upload.is_cached && mount.allows_caching(&upload.path);
        Ok(ResolveUploadResponse { mount: upload.mount, key: upload.key, id: upload.id, cacheable })
    }

    async fn check_access(&self, request: &ResolveRequest, status: &FileStatus) -> Result<(), Error> {
        if request.user.is_empty() {
            return Ok(());
        }
        let caller = self.fs.caller(&self.principal_of(&request.user, request.groups.as_ref()).await?);
        let resolved = &status.spot;
        self.fs.check_unprotected(&caller, &status.mount, &resolved.path)?;
        // The writer of an incomplete file may write it regardless of its mode, as with an open descriptor.
        if request.access() == Access::Write || resolved.inode.extension().draft.is_some() {
            return caller.check_owner("content", &resolved.inode, &resolved.path).map_err(Error::from);
        }
        let path = &resolved.path;
        let current = self.handle.read(|read| meta::status(read, &caller, path)).await?;
        if let Some(retention) = &resolved.inode.extension().retention {
            let denied = || Reject::Denied { user: request.user.clone(), right: Right::READ, path: path.clone() };
            retention.was_reachable_by(&caller).then_some(()).ok_or_else(denied)?;
            // A generation with a grace period also needs access to the file that replaced it, as without sessions.
            if !retention.has_grace || matches!(current, Err(Reject::NotFound(_) | Reject::ParentIsFile(_))) {
                return Ok(caller.check(Right::READ, &resolved.inode, path)?);
            }
        }
        match current {
            // The directory that protected a retired generation may have moved.
            Err(Reject::NotFound(_)) if resolved.inode.extension().retired.is_some() => {
                Err(Error::Replaced(path.to_string()))
            }
            Ok(current) if self.is_owners_open_file(&caller, &current.spot, resolved) => Ok(()),
            Ok(current) => Ok(caller.check(Right::READ, &current.spot.inode, path).and(caller.check(
                Right::READ,
                &resolved.inode,
                path,
            ))?),
            Err(reject) => Err(reject.into()),
        }
    }

    /// Returns whether `generation` is the caller's own write-only file, and open on a mount. Appending to it means
    /// reading it. As in NFS, the exemption gives the owner nothing that `chmod` would not.
    fn is_owners_open_file(&self, caller: &meta::Caller, current: &ResolvedInode, generation: &ResolvedInode) -> bool {
        let inode = &current.inode;
        caller.user == inode.owner
            && inode.container == generation.inode.container
            && !inode.allows(caller, Right::READ)
            && inode.allows(caller, Right::WRITE)
            && self.handle.shared.sessions.lock().may_hold(inode.container)
    }

    /// Returns the metadata that a worker needs for a file, if the requesting user may access it.
    pub(super) async fn resolve_file(&self, request: &ResolveRequest) -> Result<ResolveResponse, Error> {
        let status = match request.completing {
            true => self.resolve_to_complete(request).await?,
            false => self.resolve_status(request).await?,
        };
        self.check_access(request, &status).await?;
        let resolved = &status.spot;
        let file = resolved
            .inode
            .file()
            .ok_or_else(|| meta::Reject::IsDirectory(resolved.path.clone()))
            .map_err(Error::from)?;
        let shared = &self.handle.shared;
        let may_stream = meta::may_stream(file.write_type, shared.counters().map_or(0, |counters| counters.rules));
        let extension = resolved.inode.extension();
        let draft = resolved.inode.extension().draft.as_deref();
        shared.access_tracker.record(resolved.inode.container);
        if extension.retired.is_some() {
            shared.streams.lock().record_report(resolved.inode.container, shared.clock.monotonic());
        }
        if request.access() == Access::Write {
            if file.complete {
                return Err(meta::Reject::Complete { path: resolved.path.clone() }.into());
            }
            // A request by store key, or to complete an upload, means that the worker will write the file to the store.
            if (request.container == 0 || request.completing) && !may_stream {
                meta::check_reaches_store(&resolved.path, file.write_type).map_err(Error::from)?;
            }
            if !file.write_type.is_through() {
                self.check_accepts_only_copies(types::WorkerId(request.block_writer))?;
            }
            if status.mount.read_only && file.write_type.is_through() {
                return Err(meta::Reject::ReadOnly(status.mount.path.clone()).into());
            }
            shared.streams.lock().record_report(resolved.inode.container, shared.clock.monotonic());
            self.record_new_stream(request, resolved.inode.container);
            if request.completing && draft.is_none() {
                self.announce_stream(resolved).await?;
            }
        }
        let mut response = describe(shared, &status, file, request.access());
        if request.access() == Access::Read && request.container != 0 {
            let content = self.fs.checks.previews.take(resolved.inode.container, shared.clock.monotonic());
            response.preview = content.unwrap_or_default().into();
        }
        if request.block_writer != 0 && !file.write_type.is_through() {
            response.has_quota = Box::pin(self.admit_block(&status)).await?;
        }
        self.add_append_details(&resolved.inode, &mut response).await?;
        if request.completing
            && let (Some(draft), Some(upload)) = (draft, response.upload.as_mut())
        {
            self.add_deferred_condition(draft, upload).await?;
        }
        Ok(response)
    }

    /// Records the stream that a request for write access opens, if it opens one.
    fn record_new_stream(&self, request: &ResolveRequest, container: ContainerId) {
        let shared = &self.handle.shared;
        let kind = if request.container == 0 { StreamKind::Upload } else { StreamKind::Block };
        let mut streams = shared.streams.lock();
        if request.stream_worker != 0 {
            streams.official.record_stream(
                container,
                types::WorkerId(request.stream_worker),
                kind,
                shared.clock.monotonic(),
            );
        } else if request.block_writer != 0 || (kind == StreamKind::Upload && !request.completing) {
            // A worker of an earlier release does not list its streams, so the write would seem to have none.
            streams.official.forget(container);
        }
    }

    /// Adds the store's condition for a sealed draft that began while the generation it replaces awaited its upload.
    ///
    /// That upload may finish at any time before the seal, so the condition cannot be chosen earlier.
    async fn add_deferred_condition(&self, draft: &Draft, upload: &mut UploadOptions) -> Result<(), Error> {
        let Condition::Generation(container) = draft.condition else { return Ok(()) };
        if draft.if_absent || draft.replaces.is_some() {
            return Ok(());
        }
        let replaced = self.handle.read(|read| meta::by_container(read, container)).await?;
        let file = replaced.as_ref().and_then(|status| status.spot.inode.file());
        match file.filter(|file| file.persistence == PersistenceState::Persisted) {
            Some(file) => upload.if_fingerprint = convert::fingerprint::to_wire(file.fingerprint.as_ref()),
            None => upload.if_absent = true,
        }
        Ok(())
    }

    /// Adds the base of an append's draft, or the successor of a generation that appends have extended.
    async fn add_append_details(&self, inode: &Inode, response: &mut ResolveResponse) -> Result<(), Error> {
        if let Some(upload) = response.upload.as_mut().filter(|_| inode.extension().origin.is_some())
            && let Some(base) = self.handle.read(|read| meta::base_of(read, inode)).await?
            && let Some(file) = base.spot.inode.file().filter(|file| file.persistence == PersistenceState::Persisted)
        {
            upload.base = Some(AppendBase { container: base.spot.inode.container.0, length: file.length });
        }
        if inode.extension().extended_in.is_some()
            && let Some(successor) = self.handle.read(|read| meta::successor(read, inode)).await?
            && let Some(file) = successor.spot.inode.file()
        {
            if successor.spot.inode.extension().retired.is_some() {
                let shared = &self.handle.shared;
                shared.streams.lock().record_report(successor.spot.inode.container, shared.clock.monotonic());
            }
            let successor = describe(&self.handle.shared, &successor, file, Access::Read);
            response.leadership = successor.leadership;
            response.successor = Some(Box::new(successor));
        }
        Ok(())
    }
}

/// Returns the metadata that a worker needs for a file. The caller must check permissions.
pub(crate) fn describe(shared: &Shared, status: &FileStatus, file: &File, access: Access) -> ResolveResponse {
    let resolved = &status.spot;
    let extension = resolved.inode.extension();
    let draft = resolved.inode.extension().draft.as_deref();
    let may_be_stored = match file.complete {
        true => meta::reaches_store(file.write_type),
        false => meta::may_stream(file.write_type, shared.feature_level()),
    };
    let persisted = file.persistence == PersistenceState::Persisted;
    // Only a fingerprint can tell the object of a retained generation from its successor at the same key.
    let is_only_cached = extension.retention.is_some() && file.fingerprint.is_none();
    let in_store = !is_only_cached && (persisted || file.write_type.is_through() || access == Access::Write);
    ResolveResponse {
        container: resolved.inode.container.0,
        mount: resolved.mount.0,
        key: if in_store { resolved.key.to_string() } else { String::new() },
        fingerprint: convert::fingerprint::to_wire(file.fingerprint.as_ref()),
        length: file.length,
        block_bytes: file.block_bytes,
        complete: file.complete,
        write_type: file.write_type.number(),
        persisted,
        has_cached_blocks: shared.locations.has(resolved.inode.container),
        cacheable: status.mount.allows_caching(&resolved.path)
            && (access == Access::Write || status.mount.read_policy != Some(ReadPolicy::NoCache)),
        right_valid_ms: u32::try_from(shared.config.right_valid.as_millis()).unwrap_or(u32::MAX),
        owner: draft.map_or(&resolved.inode.owner, |draft| &draft.owner).to_string(),
        upload: draft.map(|draft| UploadOptions {
            if_absent: draft.if_absent,
            if_fingerprint: convert::fingerprint::to_wire(draft.replaces.as_ref()),
            // Headers that were loaded from the replaced object may not be writable.
            headers: extension
                .headers
                .clone()
                .into_iter()
                .filter(|it| ufs::check_headers(it).is_ok())
                .flatten()
                .collect(),
            base: None,
            is_edit: resolved.inode.is_edit(),
            uploaded: file.closed.as_ref().map(|(fingerprint, length)| UploadedObject {
                fingerprint: convert::fingerprint::to_wire(fingerprint.as_ref()),
                length: *length,
            }),
        }),
        group: resolved.inode.group.to_string(),
        mode: u32::from(resolved.inode.store_mode().bits()),
        stays_in_cache: file.persistence == PersistenceState::NotPersisted && !may_be_stored,
        promotes: status.mount.read_policy.is_some_and(ReadPolicy::promotes),
        sole_worker: shared.addresses.live_count() == 1,
        successor: None,
        has_quota: false,
        directory: resolved.path.parent().map(|parent| parent.as_str().to_owned()).unwrap_or_default(),
        preview: Default::default(),
        leadership: Some(shared.leadership_id()),
        issuer: Issuer::to_wire(shared.issuer_of(resolved.inode.container)),
    }
}

fn no_file_at(mount: MountId, key: &str) -> Error {
    Error::NotFound(format!("no file exists at key {key:?} of {mount}"))
}

/// Returns whether the file may be written at its current key. The key that a draft has in its system directory must
/// never be written.
fn has_own_key(status: &FileStatus) -> bool {
    status.spot.inode.extension().placement().is_none()
}
