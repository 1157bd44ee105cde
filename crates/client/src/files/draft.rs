//! Writes a new generation of a file, and publishes it atomically.

use super::append::Base;
use super::entry::blocks_without_locations;
use super::operation::Request;
use super::{Entry, FileError, Files, Lookup, Reason, Result, SessionId};
use crate::transport::Destination;
use crate::transport::Flush;
use crate::write::DataWriter;
use crate::{Error, Freshness, WriteOptions};
use futures::future::BoxFuture;
use proto::admin::{
    self as wire, AbortGenerationRequest, BeginGenerationRequest, CommitGenerationRequest, RenewGenerationRequest,
    SealGenerationRequest, begin_generation_request,
};
use proto::convert;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::timeout;
use types::{ErrorKind, FileId, GfsPath, InodeId, OperationId, UnixMs, WriteType};

/// The master discards a draft after ten minutes without a renewal.
const RENEW_INTERVAL: Duration = Duration::from_secs(60);
/// How long a failed commit waits for the master to release the path and refresh its metadata.
const ABORT_WAIT: Duration = Duration::from_secs(2);

/// Options for [`Files::begin`].
#[derive(Clone, Default, Debug)]
pub struct Begin {
    /// The mode applies only to a new file. Replacing a file that is in the under store always writes through. So does
    /// a conditional ASYNC_THROUGH write in the log of a table.
    pub write: WriteOptions,
    /// Checked at the start, and atomically at the commit.
    pub condition: Condition,
    /// Content headers and `x-amz-meta-*`, by lower-case name. `None` keeps the known headers of the replaced file.
    /// `x-amz-tagging` holds the object's tags as a URL query; an append without it keeps the tags of its base.
    pub headers: Option<BTreeMap<String, String>>,
}

/// The state that a path must have for a commit to succeed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Condition {
    /// Create the file or replace it.
    #[default]
    Any,
    /// Fail with `AlreadyExists` if the path exists.
    Absent,
    /// Fail with `ConditionFailed` unless the file is this generation.
    Generation(FileId),
}

/// Attributes that [`Draft::commit`] sets together with the content.
#[derive(Clone, Default, Debug)]
pub struct Commit {
    /// Becomes [`Entry::etag`].
    pub etag: Option<String>,
    /// `None` uses the master's clock.
    pub modified: Option<UnixMs>,
    /// Extended attributes to set, or to remove (`None`).
    pub xattrs: BTreeMap<String, Option<Vec<u8>>>,
}

/// How a draft's content relates to that of the generation that it replaces.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    New,
    Appended,
    Patched,
    Edited,
}

/// An uncommitted generation, invisible to readers. Dropping it aborts the write in the background.
pub struct Draft {
    pub(super) files: Files,
    pub(crate) entry: Entry,
    condition: Condition,
    write_type: WriteType,
    /// The id of the begin. The commit has the next one, by which a master recognises a repeated begin after it.
    operation: OperationId,
    pub(crate) data: DataWriter,
    /// Set for an append whose base may have cached blocks to hand over.
    pub(super) base: Option<Box<Base>>,
    fence: Option<SessionId>,
    claimant: Option<SessionId>,
    /// Whether the feature level permits transfers.
    allows_transfers: bool,
    /// Sending on this channel stops the renewal of the lease. Dropping it without sending also aborts the draft.
    lease: oneshot::Sender<()>,
}

impl Files {
    /// Starts a new generation of `path`, which need not exist. A replaced file keeps its inode id, owner, mode and
    /// extended attributes. The draft does not follow a rename of the path or of its parents.
    ///
    /// Errors: `AlreadyExists`, `ConditionFailed`, `IsDirectory`, `ReadOnly`, and `Incomplete` while a
    /// [`crate::Writer`] has the file open.
    pub async fn begin(&self, path: &GfsPath, options: Begin) -> Result<Draft> {
        self.begin_whole(path, options, Content::New).await
    }

    /// Starts a draft whose writer supplies all of the content.
    fn begin_whole<'a>(
        &'a self,
        path: &'a GfsPath,
        mut options: Begin,
        content: Content,
    ) -> BoxFuture<'a, Result<Draft>> {
        Box::pin(async move {
            let draft = self.begin_draft(path, options.clone(), content).await?;
            let defers_condition = draft.write_type == WriteType::AsyncThrough && draft.condition != Condition::Any;
            if !defers_condition || draft.entry.status.completed {
                return Ok(draft);
            }
            // The first entry of a log shows that by its name. Other names, and older masters, need the directory.
            if !draft.entry.is_in_table_log && !self.is_in_table_log(path).await? {
                return Ok(draft);
            }
            // Only the store can choose between this commit and one that an outside writer makes under the same name.
            draft.abort().await?;
            options.write.write_type = Some(WriteType::CacheThrough);
            self.begin_draft(path, options, content).await
        })
    }

    async fn is_in_table_log(&self, path: &GfsPath) -> Result<bool> {
        let Some(parent) = path.parent() else { return Ok(false) };
        match self.entry_with(&parent, Lookup { freshness: Some(Freshness::KNOWN), ..Lookup::default() }).await {
            Err(error) if error.kind().is_transient() => Err(error),
            found => Ok(found.is_ok_and(|directory| directory.is_in_table_log)),
        }
    }

    /// Starts a generation of `path` that changes `base` in place. The caller writes all of the content. If the length
    /// stays the same, mounts may merge their own changes of `base` into it. The condition in `options` is ignored.
    ///
    /// Errors: as [`Files::begin`], with `ConditionFailed` if `base` is no longer the file's generation.
    pub async fn begin_patch(&self, path: &GfsPath, base: FileId, options: Begin) -> Result<Draft> {
        self.begin_draft(path, Begin { condition: Condition::Generation(base), ..options }, Content::Patched).await
    }

    /// Like [`Files::begin_patch`], for a partial change that mounts must not merge with their own, such as a
    /// truncation. As after an append or a patch, the object keeps its encryption and storage class.
    #[doc(hidden)]
    pub async fn begin_edit(&self, path: &GfsPath, base: FileId, options: Begin) -> Result<Draft> {
        self.begin_whole(path, Begin { condition: Condition::Generation(base), ..options }, Content::Edited).await
    }

    pub(super) async fn begin_draft(&self, path: &GfsPath, options: Begin, content: Content) -> Result<Draft> {
        use begin_generation_request::Condition::{Absent, Generation};
        let Begin { write, condition, headers } = options;
        let config = self.fs.config();
        // Only the creation of a file can be repeated by another process.
        let is_repeatable = condition == Condition::Absent;
        let operation = if is_repeatable { self.operation_id(Request::Begin) } else { self.fs.operation_id() };
        let request = BeginGenerationRequest {
            operation: Some(convert::operation_id::to_admin(operation)),
            path: path.to_string(),
            block_bytes: write.block_bytes.unwrap_or(config.block_bytes),
            recursive: write.recursive,
            mode: self.creation.masked(write.mode),
            creation: self.creation.to_wire(write.mode),
            write_type: write.write_type.or(config.write_type).map(WriteType::number),
            condition: match condition {
                Condition::Any => None,
                Condition::Absent => Some(Absent(true)),
                Condition::Generation(file) => Some(Generation(file.to_wire())),
            },
            headers: headers.map(|headers| wire::Headers { values: headers.into_iter().collect() }),
            append: content == Content::Appended,
            patch: content == Content::Patched,
            edit: content == Content::Edited,
        };
        let response = self.fs.shared.master.call("write", path.as_str(), request).await?;
        FileError::check("write", path.as_str(), response.failure)?;
        let entry = Entry::from_wire(response.entry.unwrap_or_default())?;
        let (lease, ended) = oneshot::channel();
        // From here on, an error drops `lease`, which makes this task abort the draft.
        tokio::spawn(self.clone().hold_lease(path.clone(), entry.status.file, ended));
        let write_type = WriteType::from_number(response.write_type).ok_or_else(|| {
            let what = format!("write type {} is unknown", response.write_type);
            Error::Message { verb: "write", subject: path.to_string(), what }
        })?;
        let destination = Destination::Draft(entry.status.file.container());
        let data = DataWriter::new(self.fs.clone(), entry.status.clone(), write_type, destination);
        let files = self.clone();
        let allows_transfers = response.allows_transfers;
        Ok(Draft {
            files,
            entry,
            condition,
            write_type,
            operation,
            data,
            base: None,
            fence: None,
            claimant: None,
            allows_transfers,
            lease,
        })
    }

    fn hold_lease(self, path: GfsPath, file: FileId, mut ended: oneshot::Receiver<()>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let is_abandoned = loop {
                if let Ok(end) = timeout(RENEW_INTERVAL, &mut ended).await {
                    break end.is_err();
                }
                let request = RenewGenerationRequest { file: file.to_wire() };
                if let Err(error) = self.request_done("renew the write of", path.as_str(), request).await {
                    tracing::debug!(%error, "lease renewal failed");
                }
            };
            if is_abandoned && let Err(error) = self.abort_draft(&path, file).await {
                tracing::warn!(%error, "the master discards the unfinished write when its lease expires");
            }
        })
    }

    pub(super) async fn abort_draft(&self, path: &GfsPath, file: FileId) -> Result<()> {
        self.request_done("abort the write of", path.as_str(), AbortGenerationRequest { file: file.to_wire() }).await
    }
}

impl Draft {
    /// Appends `data`, as [`crate::Writer::write`] does. After an error, the draft can only be aborted.
    pub async fn write(&mut self, data: &[u8]) -> Result<()> {
        Ok(self.data.write(data).await?)
    }

    /// Sends buffered bytes, so that a rejection is reported now. Makes nothing durable or visible.
    pub async fn flush(&mut self) -> Result<()> {
        Ok(self.data.flush().await?)
    }

    /// Returns the number of bytes written, which for an append includes its base.
    pub fn written(&self) -> u64 {
        self.data.accepted_bytes()
    }

    /// Returns the draft's entry, which has the owner, group, mode and ACL that a new file will get.
    #[doc(hidden)]
    pub fn entry(&self) -> &Entry {
        &self.entry
    }

    /// Returns the id of the new generation.
    pub fn file(&self) -> FileId {
        self.entry.status.file
    }

    /// Returns the inode id that the file will have, unless another client creates or removes the path meanwhile.
    pub fn inode(&self) -> InodeId {
        self.entry.inode
    }

    /// Makes the commit fail with `SessionEnded` if `session` has ended by then. Use it for writes under a lock. The
    /// session also holds the committed generation, as after [`super::Session::hold_entry`].
    pub fn fence(&mut self, session: SessionId) {
        self.fence = Some(session);
    }

    /// Commits an empty, cache-only draft as the placeholder of `session`. Once that has ended, an object at the file's
    /// key replaces the file.
    #[doc(hidden)]
    pub fn claim_for(&mut self, session: SessionId) {
        self.claimant = Some(session);
    }

    /// Publishes the generation. On success it is as durable as its write type promises.
    ///
    /// Errors: as [`Files::begin`], and the under store's. After a timeout or a lost connection, or if the call is
    /// dropped, the file has either its old content or all of the new.
    pub async fn commit(mut self, options: Commit) -> Result<Entry> {
        match self.publish(options).await {
            Ok(entry) => {
                self.lease.send(()).ok();
                Ok(entry)
            }
            Err(error) => Err(self.fail(error).await),
        }
    }

    /// Returns whether a worker may be asked to have the under store provide the content.
    pub(super) fn may_transfer(&self) -> bool {
        self.allows_transfers && self.data.uploads()
    }

    /// Aborts the draft after `error`, and returns the error.
    pub(super) async fn fail(self, error: FileError) -> FileError {
        // If this fails or takes long, the lease task repeats it.
        timeout(ABORT_WAIT, Box::pin(self.abort())).await.ok();
        error
    }

    /// Discards the generation and frees its blocks.
    pub async fn abort(self) -> Result<()> {
        drop(self.data);
        self.files.abort_draft(&self.entry.status.path, self.entry.status.file).await?;
        self.lease.send(()).ok();
        Ok(())
    }

    fn publish(&mut self, options: Commit) -> BoxFuture<'_, Result<Entry>> {
        Box::pin(async move {
            if self.condition == Condition::Absent && self.entry.status.completed {
                // The begin was a repetition, and its first caller has committed.
                return Ok(self.entry.clone());
            }
            self.data.send_remaining().await?;
            let path = self.entry.status.path.as_str();
            let completion = Some(self.completion(&options));
            if self.data.uploads() {
                // A seal reserves the key only briefly, so the slow part of the upload must come before it.
                self.data.flush_upload(Flush::BeforeCommit).await?;
                let request = SealGenerationRequest { completion: completion.clone() };
                self.files.request_done("commit", path, request).await?;
            }
            let committed = match &self.base {
                Some(base) => base.commit_and_link(&self.files, &mut self.data).await,
                None => self.data.commit_streams().await,
            };
            // A worker reports every failed condition of the store as `AlreadyExists`.
            committed.map_err(|error| match (error.kind(), self.condition) {
                (ErrorKind::AlreadyExists, Condition::Generation(_)) => FileError::new(Reason::ConditionFailed, error),
                _ => error.into(),
            })?;
            let operation = Some(convert::operation_id::to_admin(self.operation.of_item(1)));
            let request = CommitGenerationRequest { operation, completion };
            let response = self.files.fs.shared.master.call("commit", path, request).await?;
            FileError::check("commit", path, response.failure)?;
            response.entry.map_or_else(|| Ok(self.superseded(options)), Entry::from_wire)
        })
    }

    fn completion(&self, options: &Commit) -> wire::Completion {
        let summary = self.data.summary();
        let xattrs = || options.xattrs.clone().into_iter();
        wire::Completion {
            file: self.file().to_wire(),
            path: self.entry.status.path.to_string(),
            session: self.fence.map(SessionId::to_wire).unwrap_or_default(),
            claimant: self.claimant.map(SessionId::to_wire).unwrap_or_default(),
            length: self.written(),
            checksum_type: convert::checksum::to_wire(summary.checksum_kind),
            checksum: summary.checksum,
            locations: summary.locations,
            persist_wait_ms: summary.persist_wait_ms,
            etag: options.etag.clone(),
            modified_unix_ms: options.modified.map(|time| time.0),
            set_xattrs: xattrs().filter_map(|(name, value)| Some((name, value?.into()))).collect(),
            remove_xattrs: xattrs().filter_map(|(name, value)| value.is_none().then_some(name)).collect(),
        }
    }

    /// Describes a generation that another client replaced or moved right after its commit.
    fn superseded(&self, options: Commit) -> Entry {
        let mut entry = Entry { etag: options.etag, ..self.entry.clone() };
        entry.status.completed = true;
        entry.status.length = self.written();
        entry.status.modified = options.modified.unwrap_or(entry.status.modified);
        entry.status.blocks = blocks_without_locations(&entry.status);
        entry
    }
}
