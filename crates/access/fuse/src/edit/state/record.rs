//! Converts an edit to and from its record in the recovery log.

use super::{Attempt, Edit, Generation, Kind, LastAppend, Pattern};
use crate::recovery::record::EditRecord;
use types::ContainerId;

impl Edit {
    /// Rebuilds an edit whose data ends at `end`. Returns `None` if the data is lost or the base has been replaced.
    pub fn from_record(base: Generation, record: &EditRecord, end: u64) -> Option<Edit> {
        if record.is_unspooled || record.base != base.id.container().0 {
            return None;
        }
        let kind = match record.extends {
            Some(from) if record.only_appends => Kind::Append { from },
            Some(from) => Kind::Extension { from },
            None if record.is_patch => Kind::Patch,
            None => Kind::Replacement,
        };
        let written: Vec<_> = record.written.as_chunks().0.iter().map(|&[start, end]| start..end).collect();
        let last_append = <[u64; 2]>::try_from(&record.last_append[..]).ok();
        let attempt = <[u64; 5]>::try_from(&record.attempt[..]).ok().map(|[draft, origin, from, end, at]| Attempt {
            draft: ContainerId(draft).file(),
            origin: ContainerId(origin).file(),
            from,
            end,
            at,
            is_merge: record.is_merging,
        });
        Some(Edit {
            base,
            expected: ContainerId(record.expected).file(),
            kind,
            data: record.start..end,
            pattern: if kind == Kind::Patch { Pattern::Random } else { Pattern::InOrder },
            overwrites: record.overwrites,
            is_placeholder: record.is_placeholder,
            written: Some(written).filter(|written| !written.is_empty() || record.dirty_length.is_none()),
            processes: record.processes.clone(),
            last_append: last_append.map(|[request, offset]| LastAppend { request, offset }),
            attempt,
        })
    }

    /// Returns the record, without the names of the spool files and the modification time.
    pub fn to_record(&self, dirty_length: Option<u64>, has_range_locks: bool) -> EditRecord {
        let written = self.written.iter().filter(|_| has_range_locks).flatten();
        let numbers = |it: Attempt| [it.draft.container().0, it.origin.container().0, it.from, it.end, it.at];
        EditRecord {
            base: self.base.id.container().0,
            expected: self.expected.container().0,
            start: self.data.start,
            // A length that the data implies is left out, so that most writes do not change the record.
            dirty_length: dirty_length.map(|length| if length > self.data.end { length } else { 0 }),
            extends: self.extends_from(),
            only_appends: self.is_append(),
            is_patch: self.kind == Kind::Patch,
            overwrites: self.overwrites,
            is_unspooled: self.is_unspooled(),
            is_placeholder: self.is_placeholder,
            processes: self.processes.clone(),
            last_append: self.last_append.into_iter().flat_map(|last| [last.request, last.offset]).collect(),
            written: written.flat_map(|range| [range.start, range.end]).collect(),
            attempt: self.attempt.into_iter().flat_map(numbers).collect(),
            is_merging: self.attempt.is_some_and(|attempt| attempt.is_merge),
            ..EditRecord::default()
        }
    }
}
