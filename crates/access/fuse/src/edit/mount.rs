//! The editor's I/O in a mount.

use super::editor::{Changes, Editor};
use super::host::{Failure, Guard, Host, LocalCopy, Source, Transition, Uploaded};
use super::state::{Basis, Edit, Generation};
use crate::budget::CHUNK_BYTES;
use crate::error::{Result, inode_errno, upload_errno};
use crate::handle::Handle;
use crate::node::{Content, Link, Node};
use crate::recovery::record::EditRecord;
use crate::recovery::{Change, Kind, random_id};
use crate::spool::SpoolFile;
use crate::vfs::{Actor, Vfs};
use bytes::Bytes;
use client::files::{Begin, Commit, Condition, Draft, Entry, FileError, Lookup, SessionId};
use client::resumable::{Pipeline, policy};
use client::{FileSystem, Freshness, Reader, WriteOptions};
use fuser::Errno;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};
use types::{FileId, GfsPath};

/// Memory of one stream: the pipeline's next chunk and the client's.
const STREAM_BYTES: u64 = 2 * CHUNK_BYTES;

pub(crate) type OpenEdit = Changes<SpoolFile, Stream>;

pub(crate) struct MountHost<'a> {
    vfs: &'a Vfs,
    fs: Cow<'a, FileSystem>,
    actor: Actor,
    node: &'a Node,
    /// `fs` is [`Vfs::substitute_writer`].
    is_substitute: bool,
    /// All changes belong to one call by path, such as `truncate`, which reports a failure itself.
    is_single_call: bool,
    /// Explains a loss, because an errno lacks the store's own words.
    last_upload_error: Mutex<Option<UploadError>>,
}

struct UploadError {
    errno: Errno,
    message: String,
}

pub(crate) struct Stream {
    pipeline: Pipeline,
    path: GfsPath,
}

impl<'a> Editor<'a, MountHost<'a>> {
    pub fn new(vfs: &'a Vfs, fs: &'a FileSystem, actor: Actor, node: &'a Node, content: &'a mut Content) -> Self {
        let base = {
            let mut state = node.state.lock();
            state.is_editing = true;
            Generation::from(&*state.entry)
        };
        // A node without changes follows appends by other clients.
        content.changes.take_if(|changes| !changes.edit.is_based_on(base.id));
        let changes: &mut OpenEdit = content.changes.get_or_insert_with(|| Box::new(Changes::new(Edit::new(base))));
        let host = MountHost {
            vfs,
            fs: Cow::Borrowed(fs),
            actor,
            node,
            is_substitute: false,
            is_single_call: actor.handle.is_none() && node.dirty().is_none(),
            last_upload_error: Mutex::default(),
        };
        Editor { host, changes, is_early: false }
    }

    pub fn of(vfs: &'a Vfs, handle: &'a Handle, content: &'a mut Content) -> Self {
        Self::new(vfs, &handle.fs, handle.actor(), &handle.node, content)
    }
}

impl MountHost<'_> {
    /// Runs a step of an upload, and remembers its error.
    fn upload_step<'a, T>(
        &'a self,
        step: impl Future<Output = client::files::Result<T>> + Send + 'a,
    ) -> BoxFuture<'a, Uploaded<T>> {
        Box::pin(async move {
            step.await.map_err(|error| {
                let message = error.to_string();
                let failure = Failure::from(error);
                *self.last_upload_error.lock() = Some(UploadError { errno: failure.errno, message });
                failure
            })
        })
    }

    /// Makes the next `open` see a merge. It would otherwise share a newer node that has changes, and lacks the merge.
    fn supersede_newer_node(&self) {
        let Some(newer) = self.vfs.nodes.newest(self.node.inode).filter(|newest| newest.id != self.node.id) else {
            return;
        };
        let mut state = newer.state.lock();
        if state.link == Link::Current {
            state.link = Link::Superseded;
            self.vfs.records.save_node(&newer, &mut state, []);
        }
    }
}

impl Drop for MountHost<'_> {
    fn drop(&mut self) {
        self.node.state.lock().is_editing = false;
    }
}

impl Host for MountHost<'_> {
    type Entry = Arc<Entry>;
    type Copy = SpoolFile;
    type Reader = Box<Reader>;
    type Stream = Stream;
    type Draft = Box<Draft>;
    type Fence = Option<SessionId>;

    fn generation(entry: &Arc<Entry>) -> Generation {
        Generation::from(&**entry)
    }

    fn draft_id(draft: &Self::Draft) -> FileId {
        draft.file()
    }

    fn has_same_path(stream: &Stream, entry: &Arc<Entry>) -> bool {
        stream.path == entry.status.path
    }

    fn entry(&self) -> Arc<Entry> {
        self.node.entry()
    }

    fn link(&self) -> Link {
        self.node.link()
    }

    fn dirty_length(&self) -> Option<u64> {
        self.node.dirty().map(|dirty| dirty.length)
    }

    fn mark_dirty(&self, length: u64) {
        self.node.state.lock().mark_dirty(length);
    }

    fn advance(&self, transition: Transition<Arc<Entry>>) {
        if matches!(transition, Transition::Diverged) {
            self.supersede_newer_node();
        }
        let mut state = self.node.state.lock();
        match transition {
            Transition::Committed(entry) => {
                if entry.inode != self.node.inode {
                    state.link = Link::Superseded;
                }
                let was_announced = state.is_announced();
                state.entry = entry;
                if was_announced {
                    state.mark_announced();
                }
                state.fetched = Instant::now();
                state.has_lost_pages = false;
            }
            Transition::Moved(entry) => state.move_to_generation(entry),
            Transition::Rebased { entry, length } => {
                state.move_to_generation(entry);
                state.mark_dirty(length);
                return;
            }
            Transition::Diverged => {
                if let Some(dirty) = state.dirty {
                    let entry = Arc::make_mut(&mut state.entry);
                    entry.status.modified = dirty.modified;
                    entry.changed = dirty.changed;
                }
                if state.link == Link::Current {
                    state.link = Link::Superseded;
                }
                state.has_stale_pages = true;
            }
            Transition::Reverted => {}
        }
        state.dirty = None;
    }

    fn has_range_locks(&self) -> bool {
        self.vfs.locks.has_range_locks(self.node.inode)
    }

    fn save(&self, mut record: EditRecord) {
        let mut state = self.node.state.lock();
        // A change without a handle ends with its request, which the kernel would resend.
        if state.handles > 0 {
            record.modified = state.dirty.filter(|dirty| dirty.is_time_set).map(|dirty| dirty.modified.0);
            self.vfs.records.save_node(self.node, &mut state, [Change::put(Kind::Edit, self.node.id.0, &record)]);
        }
    }

    fn discard_pages(&self) {
        self.vfs.discard_pages(self.node);
    }

    fn report_loss(&self, errno: Errno) {
        let error = self.last_upload_error.lock().take().filter(|error| error.errno == errno);
        let reason = error.map(|error| format!(": {}", error.message)).unwrap_or_default();
        let cause = format!("the upload failed{reason}");
        // The mount has not accepted that change. After a conflict, the kernel even repeats the call.
        if self.is_single_call {
            return self.warn(&cause);
        }
        self.vfs.fail_writers(self.node, errno);
        self.vfs.report_lost_write(self.node, errno, &cause);
    }

    fn warn(&self, message: &str) {
        tracing::warn!(path = %self.node.path(), "{}", message);
    }

    fn create_copy(&self, start: u64) -> Result<SpoolFile> {
        self.vfs.spool.create(start)
    }

    fn has_spool_space(&self, bytes: u64) -> bool {
        self.vfs.spool.has_space_for(bytes)
    }

    fn has_spare_space(&self, bytes: u64) -> bool {
        !self.vfs.spool.is_half_full() && self.has_spool_space(2 * bytes)
    }

    fn prefers_stream(&self, bytes: u64) -> bool {
        bytes >= policy::STREAM_AFTER_BYTES || self.vfs.spool.is_half_full()
    }

    fn gives_up_copy(&self, bytes: u64, is_needed: bool) -> bool {
        let spool = &self.vfs.spool;
        if is_needed || spool.keeps_all_copies() {
            return spool.is_nearly_full();
        }
        spool.is_half_full() || bytes >= self.vfs.config.stream_copy_bytes
    }

    fn mark_unspooled(&self) -> Guard {
        Guard::new(self.vfs.spool.mark_unspooled())
    }

    fn try_reserve_stream(&self) -> Option<Guard> {
        self.vfs.budget.streams.try_reserve(STREAM_BYTES).map(Guard::new)
    }

    fn reserve_memory(&self, bytes: u64) -> BoxFuture<'_, Guard> {
        Box::pin(async move { Guard::new(self.vfs.budget.copies.reserve(bytes).await) })
    }

    fn check_locks(&self) -> BoxFuture<'_, Result<Option<SessionId>>> {
        Box::pin(self.vfs.check_locks(self.actor))
    }

    fn locate(&self) -> BoxFuture<'_, Result<Arc<Entry>>> {
        Box::pin(self.vfs.locate_entry(&self.fs, self.node))
    }

    fn check_store(&self, entry: Arc<Entry>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let lookup = Lookup { freshness: Some(Freshness::NOW), ..Lookup::default() };
            drop(self.fs.files().entry_with(&entry.status.path, lookup).await);
        })
    }

    fn open(&self, entry: Arc<Entry>, offset: u64) -> BoxFuture<'_, Result<Box<Reader>>> {
        Box::pin(async move {
            self.vfs.hold_if_write_only(&self.fs, &entry).await;
            let mut reader = self.fs.open_pinned(entry.status.clone()).map_err(inode_errno)?;
            reader.seek(offset);
            Ok(Box::new(reader))
        })
    }

    fn begin(&self, current: Arc<Entry>, basis: Basis) -> BoxFuture<'_, Uploaded<Stream>> {
        self.upload_step(async move {
            let status = &current.status;
            // The master lets an owner replace a read-only file only if the commit is conditional on the file's
            // generation. A substitute user must not replace a file that has taken the name.
            let is_unconditional = basis == Basis::Overwrite && !self.is_substitute && status.mode.bits() & 0o200 != 0;
            let condition = if is_unconditional { Condition::Any } else { Condition::Generation(status.file) };
            let write = WriteOptions { mode: status.mode, recursive: false, ..WriteOptions::default() };
            let files = self.fs.files();
            let has_tags = self.node.state.lock().headers_read_at_open == Some(status.file);
            let tags = if has_tags { Freshness::KNOWN } else { Freshness::CURRENT };
            let mut headers = match basis {
                Basis::Append => files.headers_for_append(&current).await?,
                Basis::Patch | Basis::Replace => files.headers_for_change(&current, tags).await?,
                Basis::Overwrite => Default::default(),
            };
            let is_new_content = basis == Basis::Overwrite || status.length == 0;
            if is_new_content && let Some(guessed) = mime_guess::from_path(status.path.file_name()).first_raw() {
                headers.entry("content-type".to_owned()).or_insert_with(|| guessed.to_owned());
            }
            let begin = Begin { write, condition, headers: Some(headers) };
            self.vfs.hold_if_write_only(&self.fs, &current).await;
            let draft = match basis {
                Basis::Append => files.begin_append(&status.path, &current, begin).await?,
                Basis::Patch => files.begin_patch(&status.path, status.file, begin).await?,
                Basis::Replace => files.begin_edit(&status.path, status.file, begin).await?,
                Basis::Overwrite => files.begin(&status.path, begin).await?,
            };
            Ok(Stream { pipeline: Pipeline::new(draft), path: status.path.clone() })
        })
    }

    fn send<'a>(&'a self, stream: &'a mut Stream, data: &'a [u8]) -> BoxFuture<'a, Uploaded<()>> {
        let memory = self.vfs.budget.write_behind.semaphore();
        self.upload_step(async move { stream.pipeline.write(data, &memory).await })
    }

    fn make_irreplaceable<'a>(&'a self, stream: &'a mut Stream) -> BoxFuture<'a, Uploaded<()>> {
        self.upload_step(stream.pipeline.make_irreplaceable())
    }

    fn finish(&self, stream: Stream, fence: Option<SessionId>) -> BoxFuture<'_, Uploaded<Box<Draft>>> {
        self.upload_step(async move {
            let mut draft = stream.pipeline.finish().await?;
            if let Some(session) = fence {
                draft.fence(session);
            }
            Ok(draft)
        })
    }

    fn commit(&self, draft: Box<Draft>, is_joint: bool) -> BoxFuture<'_, Uploaded<Arc<Entry>>> {
        // Data that joins another client's gets the master's time, which is not older than that one's.
        let modified = self.node.dirty().filter(|dirty| dirty.is_time_set || !is_joint).map(|dirty| dirty.modified);
        self.upload_step(async move {
            Ok(Arc::new(Box::pin(draft.commit(Commit { modified, ..Commit::default() })).await?))
        })
    }

    fn was_committed(&self, entry: Arc<Entry>, draft: FileId) -> BoxFuture<'_, Uploaded<bool>> {
        self.upload_step(async move { self.fs.files().was_committed(&entry.status.path, draft).await })
    }

    fn remove_placeholder(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.vfs.remove_placeholder(&self.fs, self.node))
    }

    /// An open file keeps the access that `open` has checked, and its writer need not be able to read it.
    fn overcomes(&mut self, errno: Errno) -> bool {
        let is_other_user = self.fs.config().user != self.vfs.fs.config().user;
        if errno != Errno::EACCES || self.is_substitute || !is_other_user || self.actor.handle.is_none() {
            return false;
        }
        self.fs = Cow::Owned(self.vfs.substitute_writer(&self.node.entry()));
        self.is_substitute = true;
        true
    }

    fn now(&self) -> Instant {
        Instant::now()
    }

    fn back_off(&self, delay: Duration) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(delay))
    }

    fn random(&self) -> u64 {
        random_id() as u64
    }

    fn timeout(&self) -> Duration {
        self.vfs.config.retry_time()
    }
}

impl LocalCopy for SpoolFile {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn end(&self) -> u64 {
        SpoolFile::end(self)
    }

    fn read(&self, range: Range<u64>) -> Result<Bytes> {
        SpoolFile::read(self, range)
    }

    fn write(&mut self, offset: u64, data: &[u8]) -> Result<()> {
        SpoolFile::write(self, offset, data)
    }

    fn resize(&mut self, range: Range<u64>) -> Result<()> {
        SpoolFile::resize(self, range)
    }
}

impl Source for Box<Reader> {
    fn read_next(&mut self) -> BoxFuture<'_, Uploaded<Bytes>> {
        Box::pin(async move { self.next_chunk().await?.ok_or(Errno::ESTALE.into()) })
    }

    fn read_range(&self, range: Range<u64>) -> BoxFuture<'_, Uploaded<Bytes>> {
        Box::pin(async move { Ok(self.read_at(range.start, range.end - range.start).await?) })
    }
}

impl From<&Entry> for Generation {
    fn from(entry: &Entry) -> Generation {
        let Entry { status, origin, patch_origin, .. } = entry;
        Generation { id: status.file, origin: *origin, patch_origin: *patch_origin, length: status.length }
    }
}

impl From<FileError> for Failure {
    fn from(error: FileError) -> Failure {
        match policy::Cause::of(&error) {
            policy::Cause::Conflict => Failure::CONFLICT,
            cause => Failure { cause, errno: upload_errno(error) },
        }
    }
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Failure {
        FileError::from(error).into()
    }
}
