//! The state of an edit, and its transitions. Nothing here does I/O or reads a clock.
#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod plan;
mod record;

pub(super) use plan::{Basis, DraftPlan, Settlement, Step};

use super::header;
use crate::budget::length_of;
use std::ops::Range;
use types::FileId;

/// A file with more uncommitted data than this is not committed while it stays open.
const EARLY_COMMIT_BYTES_MAX: u64 = 64 << 20;
const WRITTEN_RANGES_MAX: usize = 4096;
/// With more processes than this, the latest ones count.
const PROCESSES_MAX: usize = 256;

/// The content of a file that is open for writing: its base up to `data`, then the spooled or streamed data, then zeros
/// up to the file's length.
///
/// Invariants:
/// - `data` starts within the base and ends within the file.
/// - An edit without changes is an empty append without an attempt.
/// - The data of an append ends at the end of the file, and never leaves the spool.
/// - An append or an extension starts within the data.
/// - A patch is at least as long as its base, expects it, is not in order, and never leaves the spool.
/// - Only a patch that has kept the length, and is in the spool as a whole, has an attempt to merge.
/// - The written ranges lie within the data.
#[derive(Clone, Debug)]
pub(crate) struct Edit {
    base: Generation,
    /// The generation that a commit expects to replace. It differs from `base` after an attempt has turned out to have
    /// committed the first part of the changes.
    expected: FileId,
    kind: Kind,
    data: Range<u64>,
    pattern: Pattern,
    /// A writer has emptied the file, so a commit may replace the work of other writers.
    overwrites: bool,
    /// This mount has created the file, which is only a name until its first commit.
    is_placeholder: bool,
    /// The ranges that were written, unless there are too many, or the file was truncated or appended to.
    written: Option<Vec<Range<u64>>>,
    /// The processes whose `close` commits the changes.
    processes: Vec<u32>,
    last_append: Option<LastAppend>,
    attempt: Option<Attempt>,
}

/// The fields of a [`client::files::Entry`] that relate its content to other generations.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Generation {
    pub id: FileId,
    pub origin: FileId,
    pub patch_origin: FileId,
    pub length: u64,
}

/// How the content relates to the committed one. Writes and truncations only move down this list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// The data after `from` was written with `O_APPEND`, so it belongs at the end of whichever generation is current.
    Append { from: u64 },
    /// The committed content ends at `from`, and is unchanged.
    Extension { from: u64 },
    /// Committed bytes were overwritten, but none were cut off.
    Patch,
    /// Anything else.
    Replacement,
}

/// The order of the writes, which decides whether they can stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pattern {
    InOrder,
    /// In order, but the file's first bytes suggest that its writer will go back and change them.
    HeaderPending,
    /// In order, and the data exists only in a stream.
    Unspooled,
    Random,
}

/// Lets a restarted daemon recognise the repetition of an append.
#[derive(Clone, Copy, Debug)]
struct LastAppend {
    request: u64,
    offset: u64,
}

/// A commit that has started, and whose outcome is not known.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub draft: FileId,
    /// The origin of the generation that the draft was to replace.
    pub origin: FileId,
    /// The draft has the edit's content from `from` to `end` at the offset `at`.
    pub from: u64,
    pub end: u64,
    pub at: u64,
    /// The draft also has the changes of other hosts.
    pub is_merge: bool,
}

/// Queries.
impl Edit {
    pub fn is_based_on(&self, generation: FileId) -> bool {
        self.base.id == generation
    }

    /// Returns whether part of `range` exists only in the stream, which cannot be read.
    pub fn is_unreadable(&self, range: &Range<u64>) -> bool {
        self.is_unspooled() && range.start < self.data.end && range.end > self.data.start
    }

    /// Returns whether part of `range` moves if another client appends before the next commit.
    pub fn may_move(&self, range: &Range<u64>) -> bool {
        matches!(self.kind, Kind::Append { from } if range.start.max(from) < range.end.min(self.data.end))
    }

    /// Returns whether `close` in this process commits the changes. A child that only inherited a descriptor does not.
    pub fn was_changed_by(&self, process: u32) -> bool {
        process == 0 || self.processes.contains(&process)
    }

    /// Returns whether the committed content is being replaced or changed, rather than extended.
    pub fn is_rewrite(&self) -> bool {
        self.extends_from().is_none()
    }

    /// Returns whether this mount has created the file, and has neither written nor committed it.
    pub fn is_only_a_name(&self) -> bool {
        self.is_placeholder && self.data.end == 0
    }

    pub fn is_unspooled(&self) -> bool {
        self.pattern == Pattern::Unspooled
    }

    /// Returns whether the changes are a small append or new file, which may be committed before `close`.
    pub fn may_commit_early(&self, length: u64) -> bool {
        let is_small = self.new_bytes() <= EARLY_COMMIT_BYTES_MAX;
        !self.is_rewrite() && !self.is_unspooled() && self.data.end == length && is_small
    }

    pub(super) fn data(&self) -> Range<u64> {
        self.data.clone()
    }

    pub(super) fn new_bytes(&self) -> u64 {
        self.data.end - self.extends_from().unwrap_or(self.data.start)
    }

    pub(super) fn is_append(&self) -> bool {
        matches!(self.kind, Kind::Append { .. })
    }

    /// A stream could not move to a new end, so large appends are committed in parts of growing size.
    pub(super) fn is_full_part(&self) -> bool {
        self.new_bytes() >= EARLY_COMMIT_BYTES_MAX.max(self.data.start)
    }

    pub(super) fn is_in_order(&self) -> bool {
        self.pattern != Pattern::Random
    }

    /// Returns whether the writer is likely to read or patch data that only a copy in the spool could provide.
    pub(super) fn needs_copy(&self) -> bool {
        self.is_rewrite() || self.pattern == Pattern::HeaderPending
    }

    /// Returns whether a file of this length still has exactly the content of the base.
    pub(super) fn has_base_content(&self, length: u64) -> bool {
        length == self.base.length && self.extends_from() == Some(length) && self.expected == self.base.id
    }

    pub(super) fn is_placeholder(&self) -> bool {
        self.is_placeholder
    }

    pub(super) fn overwrites(&self) -> bool {
        self.overwrites
    }

    pub(super) fn attempt(&self) -> Option<Attempt> {
        self.attempt
    }

    /// Returns the offset of the last append, if it was made by `request`.
    pub(super) fn offset_of_append(&self, request: u64) -> Option<u64> {
        self.last_append.filter(|last| last.request == request).map(|last| last.offset)
    }

    fn extends_from(&self) -> Option<u64> {
        match self.kind {
            Kind::Append { from } | Kind::Extension { from } => Some(from),
            Kind::Patch | Kind::Replacement => None,
        }
    }
}

/// Transitions.
impl Edit {
    pub(super) fn new(base: Generation) -> Edit {
        Edit {
            base,
            expected: base.id,
            kind: Kind::Append { from: base.length },
            data: base.length..base.length,
            pattern: Pattern::InOrder,
            overwrites: false,
            is_placeholder: false,
            written: Some(Vec::new()),
            processes: Vec::new(),
            last_append: None,
            attempt: None,
        }
    }

    /// Returns the edit that follows a commit.
    pub(super) fn committed(&self, base: Generation) -> Edit {
        Edit { last_append: self.last_append, ..Edit::new(base) }
    }

    /// Returns the edit that follows a truncation to length 0.
    pub(super) fn emptied(&self) -> Edit {
        let was_empty = self.base.length == 0 && self.attempt.is_none();
        Edit {
            kind: if was_empty { Kind::Extension { from: 0 } } else { Kind::Replacement },
            data: 0..0,
            overwrites: true,
            is_placeholder: self.is_placeholder,
            written: None,
            processes: self.processes.clone(),
            ..Edit::new(self.base)
        }
    }

    /// Returns the edit whose copy, of `length` bytes, is `base` with the written ranges applied.
    pub(super) fn rebased(&self, base: Generation, length: u64) -> Edit {
        Edit {
            kind: Kind::Patch,
            data: 0..length,
            pattern: Pattern::Random,
            written: self.written.clone(),
            processes: self.processes.clone(),
            ..Edit::new(base)
        }
    }

    pub(super) fn add_process(&mut self, process: u32) {
        if !self.processes.contains(&process) {
            self.processes.drain(..self.processes.len().saturating_sub(PROCESSES_MAX - 1));
            self.processes.push(process);
        }
    }

    pub(super) fn allow_overwrite(&mut self) {
        self.overwrites = true;
    }

    pub(super) fn mark_placeholder(&mut self) {
        self.is_placeholder = true;
    }

    /// Notes a write at a fixed offset, before its data is stored.
    pub(super) fn begin_write(&mut self, offset: u64, data: &[u8], is_in_order: bool) {
        self.kind = match self.extends_from() {
            Some(from) if offset >= from => Kind::Extension { from },
            Some(from) if from == self.base.length && self.expected == self.base.id => Kind::Patch,
            Some(_) => Kind::Replacement,
            None => self.kind,
        };
        if !is_in_order {
            self.pattern = Pattern::Random;
        } else if offset == 0 && header::is_provisional(data) {
            self.pattern = Pattern::HeaderPending;
        }
        self.written = self.written.take().and_then(|written| with_range(written, offset..offset + length_of(data)));
    }

    /// Notes a write with `O_APPEND`, before its data is stored.
    pub(super) fn begin_append(&mut self, request: u64, offset: u64) {
        self.last_append = Some(LastAppend { request, offset });
    }

    /// Notes a truncation, before the data is cut.
    pub(super) fn begin_truncation(&mut self, length: u64) {
        self.kind = match self.extends_from() {
            Some(from) if length >= from => Kind::Extension { from },
            None if length >= self.base.length => self.kind,
            Some(_) | None => Kind::Replacement,
        };
        self.forget_ranges();
    }

    /// Notes that the written ranges no longer describe all changes.
    pub(super) fn forget_ranges(&mut self) {
        self.written = None;
    }

    /// Notes the range that the spool or the stream has now.
    pub(super) fn set_data(&mut self, data: Range<u64>) {
        self.data = data;
    }

    pub(super) fn mark_unspooled(&mut self) {
        self.pattern = Pattern::Unspooled;
    }

    pub(super) fn begin_attempt(&mut self, attempt: Attempt) {
        self.attempt = Some(attempt);
    }

    /// Notes that the attempt has committed nothing.
    pub(super) fn reject_attempt(&mut self) {
        self.attempt = None;
    }

    /// Notes that the attempt has committed the content up to `from`, and that the rest must follow `expected`.
    pub(super) fn accept_attempt(&mut self, from: u64, expected: FileId) {
        self.kind = if self.is_append() { Kind::Append { from } } else { Kind::Extension { from } };
        self.expected = expected;
        self.is_placeholder = false;
        self.attempt = None;
    }
}

#[cfg(test)]
impl Edit {
    /// Checks the invariants, which hold between requests.
    pub fn check_invariants(&self, dirty_length: Option<u64>) {
        let length = dirty_length.unwrap_or(self.base.length);
        let Range { start, end } = self.data;
        assert!(start <= self.base.length && start <= end && end <= length, "{self:?}");
        if dirty_length.is_none() {
            assert!(self.kind == Kind::Append { from: length } && self.attempt.is_none(), "{self:?}");
        }
        let fits_kind = match self.kind {
            Kind::Append { from } => (start..=end).contains(&from) && end == length && !self.is_unspooled(),
            Kind::Extension { from } => (start..=end).contains(&from),
            Kind::Patch => end >= self.base.length && self.expected == self.base.id && !self.is_in_order(),
            Kind::Replacement => true,
        };
        assert!(fits_kind, "{self:?}");
        if self.attempt.is_some_and(|attempt| attempt.is_merge) {
            assert!(self.is_in_place(length) && start == 0, "{self:?}");
        }
        assert!(self.written.iter().flatten().all(|range| start <= range.start && range.end <= end), "{self:?}");
    }
}

/// Adds a range to a list of possibly overlapping ranges. Returns `None` if the list gets too long.
fn with_range(mut ranges: Vec<Range<u64>>, new: Range<u64>) -> Option<Vec<Range<u64>>> {
    match ranges.last_mut().filter(|last| last.start <= new.end && new.start <= last.end) {
        Some(last) => *last = last.start.min(new.start)..last.end.max(new.end),
        None => ranges.push(new),
    }
    (ranges.len() <= WRITTEN_RANGES_MAX).then_some(ranges)
}
