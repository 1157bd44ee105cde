//! Copies and moves files through workers.
//!
//! Each copy is a new generation that appears atomically. A destination that already has the source's content counts as
//! copied, which makes the work repeatable. A move reads the copy back before it removes the source.

use super::failure::{Cause, Failure};
use super::runner::{Context, Outcome, Pass, length};
use super::{Jobs, current_principal, load};
use master_fs::{FileSystem, Freshness};
use master_shared::conventions::is_commit_marker;
use master_shared::error::Error;
use meta::{
    BeginGeneration, Checksum, Completion, Condition, CopyWork, CreateDirectory, CreateFile, JobOp, JobPhase, JobWork,
    NativeOp, Op, Reject, Remove, Status,
};
use proto::internal::{CopyTarget, ReadFileTask, SealCopyRequest, job_task::Action};
use types::{ChecksumKind, ContainerId, Fingerprint, GfsPath, Mode, Principal, Right, WorkerId, WriteType};

/// Refuses a copy that cannot succeed for any file.
pub async fn check_request(
    fs: &FileSystem,
    principal: &Principal,
    source: &Status,
    target: &GfsPath,
    work: &JobWork,
) -> Result<(), Error> {
    let path = &source.spot.path;
    if target.is_within(path) || path.is_within(target) {
        return Err(Error::Invalid(format!("{path} and {target} overlap; neither may contain the other")));
    }
    if matches!(work, JobWork::Move(_)) && source.mount.read_only {
        return Err(Reject::ReadOnly(source.mount.path.clone()).into());
    }
    // A mistyped namespace must not send the data to the root store.
    let parent = target.parent().unwrap_or_else(GfsPath::root);
    match fs.status(principal, &parent, Freshness::Once).await {
        Err(Error::Rejected(Reject::NotFound(_))) => {
            return Err(Error::NotFound(format!(
                "the parent of {target} does not exist; create it with `goosefs fs mkdir`"
            )));
        }
        result => drop(result?),
    }
    let mount = fs.mount_at(target).await?;
    if mount.read_only { Err(Reject::ReadOnly(mount.path).into()) } else { Ok(()) }
}

impl Jobs {
    /// Reserves the destination's key just before a worker completes its upload. Refused once the task is withdrawn.
    pub async fn seal_copy(&self, request: SealCopyRequest) -> Result<(), Error> {
        let handle = &self.fs.handle;
        handle.shared.must_lead()?;
        let withdrawn = || Error::NotFound("the copy was canceled or reassigned".to_owned());
        let (job, task) = self.dispatcher.running_task(WorkerId(request.worker), request.task).ok_or_else(withdrawn)?;
        let Some(Action::ReadFile(ReadFileTask { target: Some(target), length, .. })) = task.action else {
            return Err(withdrawn());
        };
        let job = handle.read(|read| meta::job(read, job)).await?.ok_or_else(withdrawn)?;
        let container = ContainerId(target.container);
        let submitter = current_principal(&self.fs, &job.submitter).await;
        self.fs.seal_draft(&submitter, container, completion(target, length, request.crc32c), None).await
    }
}

/// Copies or moves one entry of the walk, if the entry has work in the current phase.
pub async fn entry(context: &Context<'_>, pass: Pass, source: &Status, work: &CopyWork) -> Result<Outcome, Failure> {
    let (fs, submitter, resolved) = (context.fs, &context.principal, &source.spot);
    let copier =
        Copier { context, fs, principal: submitter, work, moves: matches!(context.spec.work, JobWork::Move(_)) };
    let file_phase = if is_commit_marker(resolved.path.as_str()) { JobPhase::CommitMarkers } else { JobPhase::Main };
    match (resolved.inode.is_directory(), pass.phase) {
        (true, JobPhase::Main) => copier.make_directories(&resolved.path).await?,
        (true, JobPhase::Cleanup) if !pass.follows_failures => copier.remove_directory(source).await?,
        (false, phase) if phase == file_phase => {
            // A commit marker must not declare an incomplete copy complete.
            let is_withheld = phase == JobPhase::CommitMarkers && pass.follows_failures;
            return if is_withheld { Ok(Outcome::Skipped) } else { copier.file(source).await };
        }
        _ => {}
    }
    Ok(Outcome::Uncounted)
}

struct Copier<'a> {
    context: &'a Context<'a>,
    fs: &'a FileSystem,
    principal: &'a Principal,
    work: &'a CopyWork,
    moves: bool,
}

impl Copier<'_> {
    fn target_of(&self, source: &GfsPath) -> Result<GfsPath, Reject> {
        let relative = source.below(&self.context.roots[0]).unwrap_or_default();
        Ok(GfsPath::parse(&format!("{}/{relative}", self.work.target))?)
    }

    /// Creates the copy of a directory and of its parents. The copies get the modes of their sources, so that private
    /// data stays private.
    async fn make_directories(&self, directory: &GfsPath) -> Result<(), Error> {
        for (_, source) in directory.levels().filter(|(_, path)| path.is_within(&self.context.roots[0])) {
            let path = self.target_of(&source)?;
            if self
                .fs
                .status(self.principal, &path, Freshness::Never)
                .await
                .is_ok_and(|it| it.spot.inode.is_directory())
            {
                continue;
            }
            let mode =
                self.fs.status(self.principal, &source, Freshness::Once).await?.spot.inode.access().mode_of_copy();
            let mode = Mode::new(mode.bits() | 0o700);
            let op = CreateDirectory { path: path.clone(), recursive: true, allow_exists: true, mode };
            self.fs.submit_new(self.principal, None, &path, Op::CreateDirectory(op)).await?;
        }
        Ok(())
    }

    async fn remove_directory(&self, source: &Status) -> Result<(), Error> {
        if source.spot.path == source.mount.path {
            return Ok(());
        }
        self.make_directories(&source.spot.path).await?;
        match self.remove(&source.spot.path).await {
            // Both the state machine and the store report this with the advice to delete recursively, which would lose
            // files.
            Err(Error::Rejected(reject)) if is_not_empty(&reject) => {
                Err(Error::Refused("it has gained files during the move; retry the job to move them".to_owned()))
            }
            removed => removed,
        }
    }

    async fn remove(&self, path: &GfsPath) -> Result<(), Error> {
        let op = Remove { path: path.clone(), recursive: false, goosefs_only: false };
        ignore_not_found(self.fs.remove_path(self.principal, None, op, false).await)
    }

    async fn file(&self, source: &Status) -> Result<Outcome, Failure> {
        // The walk may have listed the source long ago, and a cached copy would not notice that it was replaced.
        let current = self.fs.status(self.principal, &source.spot.path, Freshness::Always).await?;
        let source = &current;
        let (resolved, path) = (&source.spot, self.target_of(&source.spot.path)?);
        self.fs.check_entry(&self.fs.caller(self.principal), Right::READ, source)?;
        let file = resolved
            .inode
            .file()
            .filter(|file| file.complete)
            .ok_or_else(|| Reject::Incomplete(resolved.path.clone()))?;
        self.make_directories(&resolved.path.parent().unwrap_or_else(GfsPath::root)).await?;
        let existing = match self.fs.status(self.principal, &path, Freshness::Always).await {
            Err(Error::Rejected(Reject::NotFound(_))) => None,
            result => Some(result?),
        };
        if let Some(link) = &resolved.inode.extension().symlink {
            return self.symlink(&resolved.path, path, link, existing).await;
        }
        let condition = match existing {
            None => Condition::Absent,
            Some(copy) if self.is_copy(&copy, source).await? => {
                return if self.moves { self.remove_source(source, &copy).await } else { Ok(Outcome::Skipped) };
            }
            Some(other) if self.work.overwrite => Condition::Generation(other.spot.inode.container),
            Some(_) => {
                let reason = format!("{path} has other content or is not persisted; remove it, or pass --overwrite");
                return Err(Failure::new(Cause::Permanent, reason));
            }
        };
        // Set-id bits do not survive a change of owner.
        let shown = meta::Access { mode: resolved.shown_mode(), ..resolved.inode.access() };
        let mode = Mode::new(shown.mode_of_copy().bits() & 0o777);
        let write_type = Some(WriteType::Through);
        let create = CreateFile { path, block_bytes: file.block_bytes, recursive: true, mode, write_type };
        let (copy, crc32c) = self.upload(source, create, condition).await?;
        if !self.moves {
            return Ok(Outcome::Done);
        }
        if self.read(&copy, None).await? != crc32c {
            let reason = format!("{} failed its verification; the source was kept", copy.spot.path);
            return Err(Failure::new(Cause::Permanent, reason));
        }
        self.remove_source(source, &copy).await
    }

    async fn symlink(
        &self,
        from: &GfsPath,
        to: GfsPath,
        link: &str,
        existing: Option<Status>,
    ) -> Result<Outcome, Failure> {
        if existing.is_none_or(|existing| existing.spot.inode.extension().symlink.as_deref() != Some(link)) {
            self.fs.make_symlink(self.principal, None, to, link.to_owned()).await?;
        }
        if self.moves {
            self.remove(from).await?;
        }
        Ok(Outcome::Done)
    }

    async fn is_copy(&self, copy: &Status, source: &Status) -> Result<bool, Failure> {
        if self.moves && may_be_same_object(copy, source) {
            let reason = format!("{} may be the same object under another name; the source was kept", copy.spot.path);
            return Err(Failure::new(Cause::Permanent, reason));
        }
        if !super::runner::is_persisted(copy) || length(copy) != length(source) {
            return Ok(false);
        }
        let (copy_checksum, source_checksum) = futures::try_join!(self.read(copy, None), self.read(source, None))?;
        Ok(copy_checksum == source_checksum)
    }

    /// Writes and commits the copy. Returns it with the checksum of the bytes that were read.
    async fn upload(&self, source: &Status, file: CreateFile, condition: Condition) -> Result<(Status, u32), Failure> {
        if self.context.dispatcher.pool().members.is_empty() {
            return Err(load::no_worker());
        }
        let path = file.path.clone();
        let changed = || Failure::new(Cause::Transient, format!("{path} was changed during the copy"));
        let headers = self.fs.headers(&self.fs.stores, source, Freshness::Once).await?;
        let mut headers = headers.filter(|it| ufs::check_headers(it).is_ok()).unwrap_or_default();
        self.fs.copy_tags(source, &mut headers).await?;
        let begin = BeginGeneration { file, condition, headers: Some(headers) };
        let (draft, _) = match self.fs.begin_draft(self.principal, None, begin).await {
            // An interrupted attempt may have been committed by recovery.
            Err(Error::Rejected(Reject::AlreadyExists(_) | Reject::ConditionFailed(_))) => return Err(changed()),
            begun => begun?,
        };
        let container = draft.spot.inode.container;
        let depth = u32::try_from(path.depth()).expect("paths are bounded");
        let target = CopyTarget { container: container.0, mount: draft.spot.mount.0, depth };
        let written = tokio::select! {
            biased;
            written = self.read(source, Some(target)) => written,
            error = self.keep_alive(container) => Err(Failure::new(Cause::Transient, error.to_string())),
        };
        if written.is_err() {
            // If this fails too, the draft expires.
            self.fs.submit(self.principal, None, Op::Native(NativeOp::Abort(container))).await.ok();
        }
        let crc32c = written?;
        let completed = completion(target, length(source), crc32c);
        Ok((
            self.fs.commit_draft(self.principal, None, &path, container, completed).await?.ok_or_else(changed)?,
            crc32c,
        ))
    }

    /// Renews a draft, whose task may be queued for a long time. Returns only when a renewal fails.
    async fn keep_alive(&self, draft: ContainerId) -> Error {
        loop {
            self.fs.shared().sleep(master_shared::STREAM_LIVE / 4).await;
            if let Err(error) = self.fs.renew_draft(self.principal, draft).await {
                return error;
            }
        }
    }

    /// Reads a file on a worker, and returns its CRC32C. With a `target`, the worker also uploads the data to that
    /// draft.
    async fn read(&self, file: &Status, target: Option<CopyTarget>) -> Result<u32, Failure> {
        let (shared, container) = (self.fs.shared(), file.spot.inode.container);
        let pool = self.context.dispatcher.pool();
        let replicas = pool.replicas(shared, container);
        let first = container.block(0).expect("every container has a first block");
        let worker = pool.place(first, &replicas.of(first, 0).complete, 1).pop().ok_or_else(load::no_worker)?;
        let sources =
            file.blocks().map(|block| load::source(&pool, file, block.id, &replicas.of(block.id, block.length)));
        let task = ReadFileTask { blocks: sources.collect::<Result<_, _>>()?, length: length(file), target };
        self.context.on_worker(worker, Action::ReadFile(task), length(file)).await.map(|result| result.crc32c)
    }

    async fn remove_source(&self, source: &Status, copy: &Status) -> Result<Outcome, Failure> {
        // Another program may have replaced the copy while it was read. The state machine then rejects the delete.
        self.fs.status(self.principal, &copy.spot.path, Freshness::Always).await?;
        let (path, copy) = (source.spot.path.clone(), copy.spot.inode.container);
        ignore_not_found(
            self.context.submit(JobOp::RemoveMoved { path, source: source.spot.inode.container, copy }).await,
        )?;
        Ok(Outcome::Done)
    }
}

/// Treats a missing path as success, because a delete that an earlier leader began may have finished meanwhile.
fn ignore_not_found(removed: Result<(), Error>) -> Result<(), Error> {
    if matches!(removed, Err(Error::Rejected(Reject::NotFound(_)))) { Ok(()) } else { removed }
}

fn is_not_empty(reject: &Reject) -> bool {
    matches!(reject, Reject::NotEmpty(_)) || matches!(reject, Reject::UnderStore(failure) if failure.is_not_empty())
}

/// Detects one store that is mounted twice, under two URI schemes or through a link.
fn may_be_same_object(a: &Status, b: &Status) -> bool {
    let location = |status: &Status| status.ufs_path().splitn(2, "://").last().map(str::to_owned);
    let version = |status: &Status| status.spot.inode.file().and_then(|file| file.fingerprint.clone());
    // Equal content gives equal ETags, but a copy of a local file has its own modification time.
    let is_local = matches!(version(a), Some(Fingerprint::Stamp { .. } | Fingerprint::Version(_)));
    version(a) == version(b) && (is_local || location(a) == location(b))
}

fn completion(target: CopyTarget, length: u64, crc32c: u32) -> Completion {
    let checksum = Some(Checksum { kind: ChecksumKind::Crc32c.number(), value: crc32c });
    Completion {
        depth: u16::try_from(target.depth).expect("paths are bounded"),
        length,
        checksum,
        ..Completion::default()
    }
}
