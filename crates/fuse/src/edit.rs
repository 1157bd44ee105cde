//! The uncommitted changes of a file.
//!
//! Changed data goes to the spool, a local directory. Data that is written in order also streams to the workers, and
//! may give up its copy in the spool when it grows large. `change` applies writes and truncations, `commit` turns them
//! into a new generation, which is an immutable version of the content, and `upload` sends the data through a
//! `pipeline`.

mod change;
mod commit;
mod header;
mod pipeline;
mod upload;

use crate::budget::to_usize;
use crate::error::Result;
use crate::handle::Handle;
use crate::node::{Content, Dirty, Node};
use crate::recovery::record::EditRecord;
use crate::recovery::{Change, Kind};
use crate::spool::{SpoolFile, Unspooled};
use crate::vfs::{Actor, Vfs};
use bytes::Bytes;
use client::FileSystem;
use client::files::Entry;
use commit::Attempt;
use fuser::Errno;
use std::borrow::Cow;
use std::ops::Range;
use std::time::Instant;
use types::{ContainerId, FileId, UnixMs};
use upload::Upload;

/// A file with more uncommitted data than this is not committed while it stays open.
const EARLY_COMMIT_BYTES_MAX: u64 = 64 << 20;

/// The content of a file that is open for writing: generation `base` up to `start`, then the data of `copy` or `stream`
/// up to `end`, then zeros up to the file's length.
pub(crate) struct Edit {
    base: FileId,
    pub start: u64,
    end: u64,
    /// Present if there is data, unless `unspooled` is set.
    copy: Option<SpoolFile>,
    /// A draft that has all content up to `end`.
    stream: Option<Box<Upload>>,
    unspooled: Option<Unspooled>,
    stream_failed: Option<Instant>,
    /// The generation that a commit expects to replace. It differs from `base` after an earlier attempt to commit has
    /// turned out to be successful.
    expected: FileId,
    /// The length of the committed content, while no byte of it has changed. A commit then only appends.
    extends: Option<u64>,
    /// Every change was made with `O_APPEND`, so the data belongs at the end of whichever generation is current.
    only_appends: bool,
    /// A writer has emptied the file, so a commit need not check for other writers.
    overwrites: bool,
    /// Every write has started at `end`.
    is_sequential: bool,
    /// The file's first bytes suggest that its writer will go back and change them.
    expects_patch: bool,
    /// This mount has created the file, which is only a name until its first commit.
    is_placeholder: bool,
    /// The ranges that were written, unless there are too many or the file was truncated.
    written: Option<Vec<Range<u64>>>,
    /// The processes whose `close` commits the changes.
    processes: Vec<u32>,
    /// The request id and offset of the last append, by which a restarted daemon recognises its repetition.
    last_append: Option<[u64; 2]>,
    attempt: Option<Attempt>,
}

impl Edit {
    fn new(committed: &Entry) -> Edit {
        let (base, length) = (committed.status.file, committed.status.length);
        Edit {
            base,
            start: length,
            end: length,
            copy: None,
            stream: None,
            unspooled: None,
            stream_failed: None,
            expected: base,
            extends: Some(length),
            only_appends: true,
            overwrites: false,
            is_sequential: true,
            expects_patch: false,
            is_placeholder: false,
            written: Some(Vec::new()),
            processes: Vec::new(),
            last_append: None,
            attempt: None,
        }
    }

    /// Rebuilds an edit of the previous daemon. Returns `None` if its data is lost or its base has been replaced.
    pub fn restore(committed: &Entry, record: &EditRecord, copy: Option<SpoolFile>) -> Option<(Edit, Option<Dirty>)> {
        if record.is_unspooled || record.spool_file.is_some() != copy.is_some() {
            return None;
        }
        let written: Vec<_> = record.written.chunks_exact(2).map(|bounds| bounds[0]..bounds[1]).collect();
        let edit = Edit {
            start: record.start,
            end: copy.as_ref().map_or(record.start, SpoolFile::end),
            copy,
            expected: ContainerId(record.expected).file(),
            extends: record.extends,
            only_appends: record.only_appends,
            overwrites: record.overwrites,
            is_placeholder: record.is_placeholder,
            written: Some(written).filter(|written| !written.is_empty() || record.dirty_length.is_none()),
            processes: record.processes.clone(),
            last_append: record.last_append[..].try_into().ok(),
            attempt: record.attempt[..].try_into().ok().map(Attempt::from_numbers),
            ..Edit::new(committed)
        };
        let dirty = record.dirty_length.map(|length| {
            let dirty = Dirty::new(length.max(edit.end));
            record.modified.map_or(dirty, |time| dirty.with_time(UnixMs(time)))
        });
        (record.base == edit.base.container().0).then_some((edit, dirty))
    }

    fn record(&self, dirty: Option<Dirty>, has_range_locks: bool) -> EditRecord {
        let written = self.written.iter().filter(|_| has_range_locks).flatten();
        EditRecord {
            base: self.base.container().0,
            expected: self.expected.container().0,
            start: self.start,
            spool_file: self.copy.as_ref().map(|copy| copy.name.clone()),
            // A length that the data implies is left out, so that most writes do not change the record.
            dirty_length: dirty.map(|dirty| if dirty.length > self.end { dirty.length } else { 0 }),
            modified: dirty.filter(|dirty| dirty.is_time_set).map(|dirty| dirty.modified.0),
            extends: self.extends,
            only_appends: self.only_appends,
            overwrites: self.overwrites,
            is_unspooled: self.unspooled.is_some(),
            is_placeholder: self.is_placeholder,
            processes: self.processes.clone(),
            last_append: self.last_append.into_iter().flatten().collect(),
            written: written.flat_map(|range| [range.start, range.end]).collect(),
            attempt: self.attempt.into_iter().flat_map(Attempt::numbers).collect(),
        }
    }

    pub fn is_based_on(&self, entry: &Entry) -> bool {
        self.base == entry.status.file
    }

    /// Returns whether part of `range` exists only in the stream, which cannot be read.
    pub fn is_unreadable(&self, range: &Range<u64>) -> bool {
        self.unspooled.is_some() && range.start < self.end && range.end > self.start
    }

    /// Reads a readable range that lies at or after `start`.
    pub fn read(&self, range: Range<u64>) -> Result<Vec<Bytes>> {
        let data_end = self.end.clamp(range.start, range.end);
        let mut parts = Vec::new();
        if range.start < data_end {
            parts.push(self.copy.as_ref().ok_or(Errno::EIO)?.read(range.start..data_end)?);
        }
        if data_end < range.end {
            parts.push(vec![0; to_usize(range.end - data_end)].into());
        }
        Ok(parts)
    }

    /// Returns whether `close` in this process commits the changes. A child that only inherited a descriptor does not.
    pub fn was_changed_by(&self, process: u32) -> bool {
        process == 0 || self.processes.contains(&process)
    }

    /// Returns whether the committed content is being replaced or changed, rather than extended.
    pub fn is_rewrite(&self) -> bool {
        self.extends.is_none()
    }

    /// Returns whether this mount has created the file, and has neither written nor committed it.
    pub fn is_only_a_name(&self) -> bool {
        self.is_placeholder && self.end == 0
    }

    pub fn is_unspooled(&self) -> bool {
        self.unspooled.is_some()
    }

    /// Returns whether the changes are a small append or new file, which may be committed before `close`.
    pub fn may_commit_early(&self, length: u64) -> bool {
        !self.is_rewrite() && !self.is_unspooled() && self.end == length && self.new_bytes() <= EARLY_COMMIT_BYTES_MAX
    }

    fn new_bytes(&self) -> u64 {
        self.end - self.extends.unwrap_or(self.start)
    }
}

/// Exclusive access to a file's content on behalf of one user. The node keeps its generation meanwhile.
pub(crate) struct Editor<'a> {
    vfs: &'a Vfs,
    fs: Cow<'a, FileSystem>,
    actor: Actor,
    node: &'a Node,
    edit: &'a mut Edit,
    /// The commit was not asked for by a writer.
    is_early: bool,
    /// `fs` is [`Vfs::substitute_writer`].
    is_substitute: bool,
}

impl<'a> Editor<'a> {
    pub fn new(vfs: &'a Vfs, fs: &'a FileSystem, actor: Actor, node: &'a Node, content: &'a mut Content) -> Editor<'a> {
        let entry = {
            let mut state = node.state.lock();
            state.is_editing = true;
            state.entry.clone()
        };
        // A node without changes follows appends by other clients.
        content.edit.take_if(|edit| !edit.is_based_on(&entry));
        let edit = content.edit.get_or_insert_with(|| Box::new(Edit::new(&entry)));
        Editor { vfs, fs: Cow::Borrowed(fs), actor, node, edit, is_early: false, is_substitute: false }
    }

    pub fn of(vfs: &'a Vfs, handle: &'a Handle, content: &'a mut Content) -> Editor<'a> {
        Editor::new(vfs, &handle.fs, handle.actor(), &handle.node, content)
    }

    /// Records the edit for the next daemon.
    pub fn save(&self) {
        let has_range_locks = self.vfs.locks.has_range_locks(self.node.inode);
        let mut state = self.node.state.lock();
        // A change without a handle ends with its request, which the kernel would resend.
        if state.handles > 0 {
            let record = Change::put(Kind::Edit, self.node.id.0, &self.edit.record(state.dirty, has_range_locks));
            self.vfs.records.save_node(self.node, &mut state, [record]);
        }
    }

    /// Continues as a substitute user, if the writer's access is denied. An open file keeps the access that `open`
    /// has checked, and its writer need not be able to read it. Returns whether to try again.
    fn overcomes(&mut self, errno: Errno) -> bool {
        let is_other_user = self.fs.config().user != self.vfs.fs.config().user;
        if errno != Errno::EACCES || self.is_substitute || !is_other_user || self.actor.handle.is_none() {
            return false;
        }
        (self.fs, self.is_substitute) = (Cow::Owned(self.vfs.substitute_writer(&self.node.entry())), true);
        true
    }

    /// Replaces the edit. The old copy goes only after the record has stopped naming it.
    fn replace(&mut self, edit: Edit) {
        let _old = std::mem::replace(self.edit, edit);
        self.save();
    }

    fn length(&self) -> u64 {
        self.node.state.lock().length()
    }
}

impl Drop for Editor<'_> {
    fn drop(&mut self) {
        self.node.state.lock().is_editing = false;
    }
}
