//! Mutations that only the native service offers: generations, symbolic links, times and extended attributes.

use super::{FileSystem, Freshness, MutationKind};
use master_shared::error::Error;
use meta::{
    BeginGeneration, Caller, Completion, CreateDirectory, Creation, Done, Headers, NativeOp, NewTime, Op, SessionId,
    SessionOp, SetAttribute, SetXattr, Status, SystemDirectory, XattrMode,
};
use types::{ContainerId, GfsPath, InodeId, Mode, OperationId, Principal};

/// Maximum number of drafts that the repetitions of one operation create.
const DRAFTS_PER_OPERATION_MAX: u32 = 4;

/// The part that a session has in a commit.
#[derive(Clone, Copy)]
pub enum CommitSession {
    None,
    /// An unsealed draft is refused if the session has ended.
    Fence(SessionId),
    /// The file is the session's placeholder.
    Claim(SessionId),
}

impl FileSystem {
    /// Creates a draft. Returns its status at the target path, and the inode id that the file will have.
    ///
    /// A repetition returns the first draft, or the file that it has become. If that draft was aborted or has expired,
    /// the repetition gets a new one. The client commits with the id that follows `operation`.
    pub async fn begin_draft(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: BeginGeneration,
    ) -> Result<(Status, InodeId), Error> {
        self.begin_draft_with(principal, operation, op, Creation::default()).await
    }

    /// Like [`FileSystem::begin_draft`], with options for the rights of a new file.
    pub async fn begin_draft_with(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        mut op: BeginGeneration,
        creation: Creation,
    ) -> Result<(Status, InodeId), Error> {
        Box::pin(self.keep_tags(principal, &mut op, false)).await?;
        let is_journaled = self.journals(creation);
        let entry = move |op| if is_journaled { NativeOp::BeginWith(op, creation) } else { NativeOp::Begin(op) };
        self.begin_as(entry, principal, operation, op).await
    }

    /// Chooses the log entry that creates a directory.
    pub fn directory_creation(&self, op: CreateDirectory, creation: Creation) -> Op {
        if self.journals(creation) {
            Op::Native(NativeOp::CreateDirectoryWith(op, creation))
        } else {
            Op::CreateDirectory(op)
        }
    }

    /// Returns whether creating the directory at `path` with `mode`, before the umask, restores its remembered rights.
    pub async fn restores_directory(&self, principal: &Principal, path: &GfsPath, mode: Mode) -> Result<bool, Error> {
        if self.shared().feature_level() < meta::LEVEL_PRIVATE_DIRECTORIES {
            return Ok(false);
        }
        let caller = self.caller(principal);
        let restores = |read: &dyn meta::Read| {
            meta::resolve(read, &caller, path)?.map_or(Ok(false), |it| it.restores_directory(read, &caller, mode))
        };
        self.handle.read(restores).await
    }

    fn journals(&self, creation: Creation) -> bool {
        creation != Creation::default() && self.shared().feature_level() >= meta::LEVEL_TEAMS
    }

    /// Like [`FileSystem::begin_draft`], for a draft that extends the generation in its condition. Below the feature
    /// level of appends, it is an ordinary draft.
    pub async fn begin_append(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        mut op: BeginGeneration,
    ) -> Result<(Status, InodeId), Error> {
        Box::pin(self.keep_tags(principal, &mut op, true)).await?;
        let has_appends = self.shared().feature_level() >= meta::LEVEL_SESSIONS;
        self.begin_as(if has_appends { NativeOp::BeginAppend } else { NativeOp::Begin }, principal, operation, op).await
    }

    /// Like [`FileSystem::begin_draft`], for a draft that changes the generation in its condition in place. Below the
    /// feature level of patches, it is an ordinary draft.
    pub async fn begin_patch(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        mut op: BeginGeneration,
    ) -> Result<(Status, InodeId), Error> {
        Box::pin(self.keep_tags(principal, &mut op, false)).await?;
        let has_patches = self.shared().feature_level() >= meta::LEVEL_OPEN_FILES;
        self.begin_as(if has_patches { NativeOp::BeginPatch } else { NativeOp::Begin }, principal, operation, op).await
    }

    /// Like [`FileSystem::begin_patch`], for a change that mounts cannot merge with others.
    pub async fn begin_edit(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        mut op: BeginGeneration,
    ) -> Result<(Status, InodeId), Error> {
        Box::pin(self.keep_tags(principal, &mut op, false)).await?;
        let has_edits = self.shared().feature_level() >= meta::LEVEL_EDITS;
        self.begin_as(if has_edits { NativeOp::BeginEdit } else { NativeOp::Begin }, principal, operation, op).await
    }

    async fn begin_as(
        &self,
        entry: impl FnOnce(BeginGeneration) -> NativeOp,
        principal: &Principal,
        operation: Option<OperationId>,
        op: BeginGeneration,
    ) -> Result<(Status, InodeId), Error> {
        let path = op.file.path.clone();
        let kind = MutationKind::of_draft(&op);
        let op = Op::Native(entry(op));
        // Each draft has an even step, and the commit has step 1.
        let step = |number| operation.map(|id| id.of_item(number));
        for attempt in 0..DRAFTS_PER_OPERATION_MAX {
            let draft = inode_of(self.submit_for(kind, principal, step(2 * attempt), &path, op.clone()).await?)?;
            if let Some(found) = self.handle.read(|read| find_draft(read, draft, &path)).await? {
                return Ok(found);
            }
            // The draft is gone. If it was committed, a new draft would write the file a second time.
            if self.has_run(step(1)).await? && !self.has_run(step(2 * attempt + 2)).await? {
                return Err(Error::NotFound(format!("{path} was written, and has been removed since")));
            }
        }
        Err(Error::NotFound(format!("the write of {path} was aborted")))
    }

    /// Extends the lease of the caller's draft.
    pub async fn renew_draft(&self, principal: &Principal, container: ContainerId) -> Result<(), Error> {
        let status = self.handle.read(|read| meta::by_container(read, container)).await?;
        let draft = status.map(|status| status.spot).filter(|resolved| resolved.inode.extension().draft.is_some());
        let draft = draft.ok_or_else(|| Error::NotFound(format!("{} is not being written", container.file())))?;
        self.caller(principal).check_owner("content", &draft.inode, &draft.path)?;
        self.shared().streams.lock().record_report(container, self.shared().clock.monotonic());
        Ok(())
    }

    /// Checks a draft's condition and reserves its key.
    pub async fn seal_draft(
        &self,
        principal: &Principal,
        container: ContainerId,
        completion: Completion,
        fence: Option<SessionId>,
    ) -> Result<(), Error> {
        let _guard = self.reload_target(principal, container).await?;
        self.submit(principal, None, fenced(fence, NativeOp::Seal(container, completion))).await.map(drop)
    }

    /// Publishes a draft. Returns its status, unless another writer has already replaced or moved it.
    pub async fn commit_draft(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        path: &GfsPath,
        container: ContainerId,
        completion: Completion,
    ) -> Result<Option<Status>, Error> {
        self.commit_fenced_draft(principal, operation, path, container, completion, None).await
    }

    /// Like [`FileSystem::commit_draft`], but an unsealed draft is refused if the session `fence` has ended.
    pub async fn commit_fenced_draft(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        path: &GfsPath,
        container: ContainerId,
        completion: Completion,
        fence: Option<SessionId>,
    ) -> Result<Option<Status>, Error> {
        let session = fence.map_or(CommitSession::None, CommitSession::Fence);
        self.commit_draft_in(principal, operation, path, container, completion, session).await
    }

    /// Like [`FileSystem::commit_draft`], on behalf of a session.
    pub async fn commit_draft_in(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        path: &GfsPath,
        container: ContainerId,
        completion: Completion,
        session: CommitSession,
    ) -> Result<Option<Status>, Error> {
        let op = match session {
            CommitSession::Fence(session) => {
                // The writer still has the file open.
                self.shared().sessions.lock().hold(session, container);
                fenced(Some(session), NativeOp::Commit(container, completion))
            }
            CommitSession::Claim(session) if self.shared().feature_level() >= meta::LEVEL_CLAIMS => {
                Op::Session(session, SessionOp::Claim(container, completion))
            }
            CommitSession::Claim(_) | CommitSession::None => Op::Native(NativeOp::Commit(container, completion)),
        };
        let _guard = self.reload_target(principal, container).await?;
        if let Done::Inode(_) = self.submit(principal, operation, op).await? {
            self.shared().uploads.lock().finish(container);
            self.shared().streams.lock().forget(container);
        }
        let caller = self.caller(principal);
        let status = self.handle.read(|read| meta::status(read, &caller, path)).await?;
        let status = status.ok().filter(|status| status.spot.inode.container == container);
        // GooseFS has just written the object, so the next read needs no recheck.
        if let Some(stored) = status.as_ref().filter(|status| status.spot.inode.is_in_store()) {
            self.checks.record_check(stored.spot.inode.id, self.checks.now(self.shared()));
        }
        Ok(status)
    }

    /// Aborts the caller's draft if it is still open, waits until it is settled, and returns whether it was committed.
    pub async fn settle_draft(&self, principal: &Principal, container: ContainerId) -> Result<bool, Error> {
        self.submit(principal, None, Op::Native(NativeOp::Abort(container))).await?;
        let status = self.handle.read(|read| meta::by_container(read, container)).await?;
        let is_published = status.is_some_and(|status| status.spot.inode.file().is_some_and(|file| file.complete));
        Ok(is_published || self.handle.has_run(meta::commit_operation(container)).await?)
    }

    pub async fn make_symlink(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        path: GfsPath,
        target: String,
    ) -> Result<Status, Error> {
        let op = Op::Native(NativeOp::Symlink { path: path.clone(), target });
        let link = inode_of(self.submit_new(principal, operation, &path, op).await?)?;
        self.status_of(principal, &path, link).await
    }

    /// Changes the mode, owner and group of one entry, and then its modification and access times. Returns the status
    /// of the changed inode, even if a repetition finds another one at the path.
    pub async fn change_attributes(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: SetAttribute,
        (modified, accessed): (Option<NewTime>, Option<NewTime>),
    ) -> Result<Status, Error> {
        let path = op.path.clone();
        let mut done = Done::Nothing;
        let guard = self.prepare(principal, operation, &path).await;
        let prepared = || guard.as_ref().map_err(Error::clone);
        if op.mode.is_some() || op.owner.is_some() || op.group.is_some() {
            done = self.submit_after(prepared(), principal, operation, Op::SetAttribute(op)).await?;
        }
        if modified.is_some() || accessed.is_some() {
            let op = Op::Native(NativeOp::SetTimes { path: path.clone(), modified, accessed });
            done = self.submit_after(prepared(), principal, operation.map(|id| id.of_item(1)), op).await?;
        }
        let Done::Inode(inode) = done else {
            prepared()?;
            return self.status(principal, &path, Freshness::Never).await;
        };
        let status = self.handle.read(|read| meta::by_inode(read, inode)).await?;
        status.ok_or_else(|| meta::Reject::NotFound(path).into())
    }

    pub async fn change_xattr(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: SetXattr,
        mode: XattrMode,
    ) -> Result<(), Error> {
        self.submit_at(principal, operation, &op.path.clone(), NativeOp::SetXattr(op, mode)).await.map(drop)
    }

    /// Returns the path of the staging directory, and creates it if necessary.
    pub async fn staging_directory(&self) -> Result<GfsPath, Error> {
        let path = SystemDirectory::Staging.path();
        let status = self.handle.read(|read| meta::status(read, &Caller::system(), &path)).await?;
        if !status.is_ok_and(|status| status.spot.inode.extension().hidden) {
            self.submit(&Principal::system(), None, Op::Native(NativeOp::CreateStaging)).await?;
        }
        Ok(path)
    }

    pub async fn record_headers(&self, container: ContainerId, headers: Headers) -> Result<(), Error> {
        self.submit(&Principal::system(), None, Op::Native(NativeOp::RecordHeaders(container, headers))).await.map(drop)
    }

    /// Submits an operation on a path that may exist only in the under store.
    async fn submit_at(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        path: &GfsPath,
        op: NativeOp,
    ) -> Result<Done, Error> {
        self.submit_for(MutationKind::FIND, principal, operation, path, Op::Native(op)).await
    }
}

/// Makes an operation depend on a session, if there is one.
fn fenced(session: Option<SessionId>, op: NativeOp) -> Op {
    match session {
        Some(session) => Op::Session(session, SessionOp::Fenced(op)),
        None => Op::Native(op),
    }
}

/// Returns the status of a draft at its target `path`, and the inode id that the file will have.
fn find_draft(
    read: &dyn meta::Read,
    draft: InodeId,
    path: &GfsPath,
) -> Result<Option<(Status, InodeId)>, meta::StoreError> {
    let Some(status) = meta::by_inode(read, draft)? else { return Ok(None) };
    let is_committed = status.spot.inode.extension().placement().is_none();
    let replaced = meta::status(read, &Caller::system(), path)?.ok().filter(|_| !is_committed);
    Ok(status.placed(read)?.map(|status| (status, replaced.map_or(draft, |old| old.spot.inode.id))))
}

fn inode_of(done: Done) -> Result<InodeId, Error> {
    let Done::Inode(inode) = done else {
        return Err(Error::Invalid("this operation id was already used for another request".to_owned()));
    };
    Ok(inode)
}
