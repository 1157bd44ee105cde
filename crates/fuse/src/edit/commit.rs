//! Commits an edit, and resolves what gets in the way: failed workers, unknown outcomes and other writers.

use super::{Edit, Editor, Upload};
use crate::budget::{CHUNK_BYTES, Reservation};
use crate::error::{Result, upload_errno};
use crate::node::Link;
use crate::recovery::random_id;
use client::Freshness;
use client::files::{Commit, Entry, FileError, Lookup, Reason, SessionId};
use fuser::Errno;
use std::sync::Arc;
use std::time::{Duration, Instant};
use types::{Backoff, ContainerId, FileId};

const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
const CONFLICT_RETRY: Backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(100));
/// A conflict means that another writer has made progress. This many in a row with the same generation do not.
const FUTILE_CONFLICTS_MAX: u32 = 5;

/// Why an upload failed.
#[derive(Clone, Copy)]
pub(super) enum Failure {
    /// The file is not the generation that the draft expected.
    Conflict,
    Transient(Errno),
    Final(Errno),
}

pub(super) type Uploaded<T> = std::result::Result<T, Failure>;

/// A commit that has started, and whose outcome is not known.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    draft: FileId,
    /// The origin of the generation that the draft was to replace.
    origin: FileId,
    /// The draft has the edit's content from `from` to `end` at the offset `at`.
    from: u64,
    end: u64,
    at: u64,
}

impl Editor<'_> {
    /// Makes the changes durable and visible to other clients. A failure discards them: see [`Editor::fail`].
    pub async fn commit(&mut self) -> Result<()> {
        match Box::pin(self.try_commit(self.vfs.config.timeout)).await {
            Ok(()) => Ok(()),
            Err(errno) => Err(Box::pin(self.fail(errno)).await),
        }
    }

    /// Like [`Editor::commit`], but keeps spooled changes after a failure. Retries transient ones until
    /// `patience` has passed since the first.
    async fn try_commit(&mut self, patience: Duration) -> Result<()> {
        let (mut first_failure, mut retries, mut futile_conflicts, mut last_replaced) = (None, 0, 0, None);
        while self.node.dirty().is_some() && self.node.link() != Link::Unlinked {
            let (had_stream, mut replaced) = (self.edit.stream.is_some(), None);
            let Err(failure) = self.attempt(&mut replaced).await else { continue };
            let is_futile =
                matches!(failure, Failure::Conflict) && std::mem::replace(&mut last_replaced, replaced) == replaced;
            futile_conflicts = if is_futile { futile_conflicts + 1 } else { 0 };
            let failing_for = first_failure.get_or_insert_with(Instant::now).elapsed();
            let delay = match failure {
                _ if self.edit.is_unspooled() => None,
                _ if self.overcomes(failure.errno()) => Some(Duration::ZERO),
                Failure::Conflict if futile_conflicts >= FUTILE_CONFLICTS_MAX => None,
                Failure::Conflict => Some(CONFLICT_RETRY.jittered(retries, random_id() as u64)),
                // A stream may have broken long ago.
                _ if had_stream && !failure.is_refusal() => Some(Duration::ZERO),
                Failure::Transient(_) if failing_for < patience => Some(RETRY.delay(retries)),
                Failure::Transient(_) | Failure::Final(_) => None,
            };
            tokio::time::sleep(delay.ok_or(failure.errno())?).await;
            retries += 1;
        }
        Ok(())
    }

    /// Commits a file that is still being written. The part so far never replaces what another client has committed.
    pub async fn commit_early(&mut self) -> Result<()> {
        self.is_early = true;
        Box::pin(self.try_commit(Duration::ZERO)).await
    }

    /// Discards the changes, and makes the file's writers report `errno` until they are closed. Readers continue with
    /// the committed content. A new file loses its name.
    pub async fn fail(&mut self, errno: Errno) -> Errno {
        let (entry, is_placeholder) = (self.node.entry(), self.edit.is_placeholder);
        let error = std::io::Error::from_raw_os_error(errno.code());
        tracing::warn!(path = %entry.status.path, %error, "upload failed; discarding the uncommitted changes");
        self.vfs.fail_writers(self.node, errno);
        self.node.state.lock().dirty = None;
        self.replace(Edit::new(&entry));
        self.vfs.discard_pages(self.node);
        if is_placeholder {
            self.vfs.remove_placeholder(&self.fs, self.node).await;
        }
        errno
    }

    /// Moves the file to the generation that a lock has found. Errors: `ESTALE` if changes are in the way.
    pub async fn move_to(&mut self, current: Arc<Entry>) -> Result<()> {
        if self.node.dirty().is_none() {
            self.adopt(current);
        } else if self.edit.only_appends || self.edit.attempt.is_some() {
            self.commit().await?;
        } else if !self.merge(&current).await? && !self.edit.overwrites {
            return Err(Errno::ESTALE);
        }
        Ok(())
    }

    /// Decides an unknown outcome, before a change to data that the attempt may have committed.
    pub(super) async fn settle(&mut self) -> Result<()> {
        if self.edit.attempt.is_some() { Box::pin(self.try_commit(self.vfs.config.timeout)).await } else { Ok(()) }
    }

    /// Starts a stream, unless an earlier attempt is not settled. The data then waits in the spool.
    pub(super) async fn begin_stream(&self, memory: Reservation) -> Uploaded<Option<Box<Upload>>> {
        if self.edit.attempt.is_some() {
            return Ok(None);
        }
        self.begin(self.vfs.locate_entry(&self.fs, self.node).await?, memory).await.map(Some)
    }

    /// Makes one step towards a commit. `replaced` gets the generation that a draft was to replace.
    async fn attempt(&mut self, replaced: &mut Option<FileId>) -> Uploaded<()> {
        let stream = self.edit.stream.take();
        let fence = self.vfs.check_locks(self.actor).await.map_err(Failure::Final)?;
        let current = match self.vfs.locate_entry(&self.fs, self.node).await {
            // Nothing is lost if another client has removed an empty file, such as a lock file.
            Err(_) if self.node.link() == Link::Removed && self.length() == 0 => {
                self.finish(self.node.entry());
                return Ok(());
            }
            located => located?,
        };
        *replaced = Some(current.status.file);
        if self.edit.attempt.is_some() {
            return self.settle_attempt(&current).await;
        }
        if current.status.file != self.edit.expected {
            if self.edit.only_appends && self.edit.new_bytes() == 0 {
                self.adopt(current);
                return Ok(());
            }
            match self.merge(&current).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                // The generation was replaced during its download.
                Err(Errno::ESTALE) => return Err(Failure::Conflict),
                Err(errno) => return Err(errno.into()),
            }
        }
        // A draft does not follow a rename, and may be unconditional.
        let is_usable = |stream: &Upload| {
            stream.replaces.status.path == current.status.path
                && (!self.is_early || current.status.file == self.edit.expected)
        };
        let mut upload = match stream.filter(|stream| is_usable(stream)) {
            Some(stream) => stream,
            None if self.edit.is_unspooled() => return Err(Errno::ESTALE.into()),
            None => {
                let memory = self.vfs.budget.copies.reserve(2 * self.length().min(CHUNK_BYTES)).await;
                Box::pin(self.begin(current.clone(), memory)).await?
            }
        };
        self.send(&mut upload, self.edit.end..self.length()).await?;
        let committed = self.publish(*upload, fence).await;
        if let Err(Failure::Conflict) = committed {
            // Makes the master notice a change in the store.
            let lookup = Lookup { freshness: Some(Freshness::NOW), ..Lookup::default() };
            drop(self.fs.files().entry_with(&current.status.path, lookup).await);
        }
        committed
    }

    async fn publish(&mut self, upload: Upload, fence: Option<SessionId>) -> Uploaded<()> {
        let Upload { pipeline, replaces, from, at, .. } = upload;
        let mut draft = Box::pin(pipeline.finish()).await?;
        if let Some(session) = fence {
            draft.fence(session);
        }
        self.edit.attempt =
            Some(Attempt { draft: draft.file(), origin: replaces.origin, from, end: self.length(), at });
        self.save();
        let is_moved = self.edit.only_appends && replaces.status.file != self.edit.base;
        // Data that follows another client's append gets the master's time, which is not older than that one's.
        let modified = self.node.dirty().filter(|dirty| dirty.is_time_set || !is_moved).map(|dirty| dirty.modified);
        match Box::pin(draft.commit(Commit { modified, ..Commit::default() })).await.map_err(Failure::from) {
            Ok(entry) if is_moved => self.adopt(Arc::new(entry)),
            Ok(entry) => self.finish(Arc::new(entry)),
            Err(Failure::Conflict) => {
                self.edit.attempt = None;
                return Err(Failure::Conflict);
            }
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Finds out whether the last attempt was committed, so that its data is not applied twice.
    async fn settle_attempt(&mut self, known: &Entry) -> Uploaded<()> {
        let (files, path) = (self.fs.files(), &known.status.path);
        let Some(Attempt { draft, origin, from, end, at }) = self.edit.attempt else { return Ok(()) };
        let was_committed = files.was_committed(path, draft).await?;
        let current = self.vfs.locate_entry(&self.fs, self.node).await?;
        // If a worker died before it reported a finished upload, the master has loaded it as another program's object.
        let is_loaded = current.status.file != draft
            && current.origin != origin
            && (current.status.length == end || self.edit.only_appends)
            && self.is_stored_in(&current, from..end, at).await?;
        self.edit.attempt = None;
        if !was_committed && !is_loaded {
            return Ok(());
        }
        let is_current = is_loaded || current.status.file == draft;
        if end == self.length() && is_current && current.status.length == end && from == at {
            self.finish(current);
        } else if end == self.length() {
            self.adopt(current);
        } else {
            self.edit.expected = if is_current { current.status.file } else { draft };
            (self.edit.extends, self.edit.is_placeholder) = (Some(end), false);
            self.save();
        }
        Ok(())
    }

    /// Applies the written ranges to another client's generation, which is right if both have locked their ranges.
    /// Returns false if the changes cannot be merged.
    async fn merge(&mut self, current: &Arc<Entry>) -> Result<bool> {
        let is_locked = self.vfs.locks.has_range_locks(self.node.inode);
        let Some(written) = self.edit.written.clone().filter(|_| is_locked && !self.edit.is_unspooled()) else {
            return Ok(false);
        };
        let mut copy = self.vfs.spool.create(0)?;
        Box::pin(self.download(current, current.status.length, &mut copy)).await?;
        for range in &written {
            for offset in range.clone().step_by(crate::budget::to_usize(CHUNK_BYTES)) {
                copy.write(offset, &self.edit.read(offset..range.end.min(offset + CHUNK_BYTES))?.concat())?;
            }
        }
        let edit = Edit {
            start: 0,
            end: copy.end(),
            copy: Some(copy),
            extends: None,
            only_appends: false,
            is_sequential: false,
            written: Some(written),
            processes: std::mem::take(&mut self.edit.processes),
            ..Edit::new(current)
        };
        {
            let mut state = self.node.state.lock();
            state.move_to_generation(current.clone());
            state.mark_dirty(edit.end);
        }
        self.replace(edit);
        self.vfs.discard_pages(self.node);
        Ok(true)
    }

    /// Ends the changes, whose content is now that of `entry`.
    fn finish(&mut self, entry: Arc<Entry>) {
        let drops_copy = self.edit.only_appends || (self.edit.is_sequential && self.gives_up_copy());
        let mut state = self.node.state.lock();
        if entry.inode != self.node.inode {
            state.link = Link::Superseded;
        }
        state.announced = Some(entry.status.file);
        (state.entry, state.fetched, state.dirty) = (entry.clone(), Instant::now(), None);
        drop(state);
        let mut edit = Edit { last_append: self.edit.last_append, ..Edit::new(&entry) };
        if !drops_copy && self.edit.copy.as_ref().is_some_and(|copy| copy.end() == edit.end) {
            (edit.start, edit.copy) = (self.edit.start, self.edit.copy.take());
        }
        self.replace(edit);
    }

    /// Ends the changes, and continues with a generation that has other content than the kernel has seen.
    fn adopt(&mut self, entry: Arc<Entry>) {
        let edit = Edit { last_append: self.edit.last_append, ..Edit::new(&entry) };
        {
            let mut state = self.node.state.lock();
            state.move_to_generation(entry);
            state.dirty = None;
        }
        self.replace(edit);
        self.vfs.discard_pages(self.node);
    }
}

impl Attempt {
    pub fn numbers(self) -> [u64; 5] {
        [self.draft.container().0, self.origin.container().0, self.from, self.end, self.at]
    }

    pub fn from_numbers([draft, origin, from, end, at]: [u64; 5]) -> Attempt {
        Attempt { draft: ContainerId(draft).file(), origin: ContainerId(origin).file(), from, end, at }
    }
}

impl Failure {
    pub fn errno(self) -> Errno {
        match self {
            Failure::Conflict => Errno::ESTALE,
            Failure::Transient(errno) | Failure::Final(errno) => errno,
        }
    }

    /// Returns whether a new upload of the same data would be refused too.
    pub fn is_refusal(self) -> bool {
        matches!(self, Failure::Final(errno) if errno != Errno::EIO && errno != Errno::ESTALE)
    }
}

impl From<FileError> for Failure {
    fn from(error: FileError) -> Failure {
        match error.reason() {
            Reason::ConditionFailed => Failure::Conflict,
            reason if reason == Reason::WriteExpired || error.kind().is_transient() => {
                Failure::Transient(upload_errno(error))
            }
            _ => Failure::Final(upload_errno(error)),
        }
    }
}

impl From<client::Error> for Failure {
    fn from(error: client::Error) -> Failure {
        FileError::from(error).into()
    }
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Failure {
        Failure::Final(errno)
    }
}
