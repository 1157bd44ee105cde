//! An edit with the resources that hold its data, and exclusive access to both.

use super::host::{Guard, Host, LocalCopy, Transition};
use super::state::{Edit, Generation};
use super::upload::Upload;
use crate::budget::to_usize;
use crate::error::Result;
use crate::recovery::record::EditRecord;
use bytes::Bytes;
use fuser::Errno;
use std::ops::Range;
use std::time::Instant;

/// An edit and its data.
///
/// Invariants:
/// - An unspooled edit has a stream and a guard, and no copy. Any other has all of its data in the copy.
/// - Only an edit that is written in order has a stream, and not while it has an attempt.
pub(crate) struct Changes<C, S> {
    pub edit: Edit,
    pub(super) copy: Option<C>,
    /// The content before the changes. A merge needs it even after the cache has evicted the base.
    pub(super) base_copy: Option<C>,
    /// The base copy has committed changes that the node's generation lacks, so it cannot be given up.
    pub(super) is_diverged: bool,
    /// A draft that has all content up to the end of the data.
    pub(super) stream: Option<Box<Upload<S>>>,
    pub(super) unspooled: Option<Guard>,
    pub(super) stream_failed: Option<Instant>,
}

/// Exclusive access to a file's content on behalf of one user. The node keeps its generation meanwhile.
pub(crate) struct Editor<'a, H: Host> {
    pub(super) host: H,
    pub(super) changes: &'a mut Changes<H::Copy, H::Stream>,
    /// The commit was not asked for by a writer.
    pub(super) is_early: bool,
}

impl<C: LocalCopy, S> Changes<C, S> {
    pub(super) fn new(edit: Edit) -> Self {
        Changes {
            edit,
            copy: None,
            base_copy: None,
            is_diverged: false,
            stream: None,
            unspooled: None,
            stream_failed: None,
        }
    }

    /// Rebuilds the changes of the previous daemon. Returns `None` if their data is lost or their base was replaced.
    pub fn restore(base: Generation, record: &EditRecord, copy: Option<C>, base_copy: Option<C>) -> Option<Self> {
        if record.spool_file.is_some() != copy.is_some() || record.base_file.is_some() != base_copy.is_some() {
            return None;
        }
        let edit = Edit::from_record(base, record, copy.as_ref().map_or(record.start, C::end))?;
        let is_diverged = base_copy.is_some() && !record.is_base_exact;
        Some(Changes { copy, base_copy, is_diverged, ..Changes::new(edit) })
    }

    /// Returns the length of a file whose changes were just restored from `record`, unless they are all committed.
    pub fn restored_length(&self, record: &EditRecord) -> Option<u64> {
        record.dirty_length.map(|length| length.max(self.edit.data().end))
    }

    /// Returns whether the node's generation lacks committed changes that the node shows.
    pub fn is_diverged(&self) -> bool {
        self.is_diverged
    }

    /// Returns the offset up to which the content must be read from the node's generation.
    pub fn local_start(&self) -> u64 {
        if self.base_copy.is_some() { 0 } else { self.edit.data().start }
    }

    /// Reads a readable range that lies at or after [`Changes::local_start`].
    pub fn read(&self, range: Range<u64>) -> Result<Vec<Bytes>> {
        let data_start = self.edit.data().start.clamp(range.start, range.end);
        let data_end = self.edit.data().end.clamp(range.start, range.end);
        let mut parts = Vec::new();
        if range.start < data_start {
            parts.push(self.base_copy.as_ref().ok_or(Errno::EIO)?.read(range.start..data_start)?);
        }
        if data_start < data_end {
            parts.push(self.copy.as_ref().ok_or(Errno::EIO)?.read(data_start..data_end)?);
        }
        if data_end < range.end {
            parts.push(vec![0; to_usize(range.end - data_end)].into());
        }
        Ok(parts)
    }

    /// Checks the invariants, which hold between requests.
    #[cfg(test)]
    pub(super) fn check_invariants(&self, dirty_length: Option<u64>) {
        let edit = &self.edit;
        edit.check_invariants(dirty_length);
        assert_eq!(edit.is_unspooled(), self.unspooled.is_some(), "{edit:?}");
        if edit.is_unspooled() {
            assert!(self.stream.is_some() && self.copy.is_none(), "{edit:?}");
        } else {
            assert_eq!(self.copy.as_ref().map_or(edit.data().start, C::end), edit.data().end, "{edit:?}");
        }
        assert!(self.stream.is_none() || (edit.is_in_order() && edit.attempt().is_none()), "{edit:?}");
    }
}

impl<H: Host> Editor<'_, H> {
    /// Records the edit for the next daemon.
    pub fn save(&self) {
        self.host.save(EditRecord {
            spool_file: self.changes.copy.as_ref().map(LocalCopy::name),
            base_file: self.changes.base_copy.as_ref().map(LocalCopy::name),
            is_base_exact: self.changes.base_copy.is_some() && !self.changes.is_diverged,
            ..self.edit().to_record(self.host.dirty_length(), self.host.has_range_locks())
        });
    }

    /// Replaces the changes. The old copies go only after the record has stopped naming them.
    pub(super) fn replace(&mut self, changes: Changes<H::Copy, H::Stream>) {
        let _old = std::mem::replace(self.changes, changes);
        self.save();
    }

    /// Drops the data, and continues with another edit of the same base.
    pub(super) fn restart_with(&mut self, edit: Edit) {
        let base_copy = self.changes.base_copy.take();
        self.replace(Changes { base_copy, is_diverged: self.changes.is_diverged, ..Changes::new(edit) });
    }

    /// Drops the uncommitted changes.
    pub(super) fn revert(&mut self) {
        self.host.advance(Transition::Reverted);
        self.restart_with(Edit::new(self.base()));
    }

    pub(super) fn edit(&self) -> &Edit {
        &self.changes.edit
    }

    pub(super) fn base(&self) -> Generation {
        H::generation(&self.host.entry())
    }

    pub(super) fn is_dirty(&self) -> bool {
        self.host.dirty_length().is_some()
    }

    pub(super) fn length(&self) -> u64 {
        self.host.dirty_length().unwrap_or_else(|| self.base().length)
    }
}
