//! A sparse index from log index to segment file and offset, with one point per 64 KiB.
//!
//! The writer and readers share it, along with the open files. Its lock is never held during IO.

use super::format::{BatchHeader, SEGMENT_HEADER_BYTES, SegmentHeader, decode_entries, u64_of};
use super::scan::{Cursor, ScanResult};
use crate::disk::DiskFile;
use crate::log::LogReader;
use crate::{Error, LogEntry, TermRuns};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use types::{ClusterId, LogIndex};

/// The distance between index points, which bounds the bytes that a read scans before its first entry.
const POINT_SPACING_BYTES: u64 = 64 << 10;

/// One live segment.
pub(crate) struct Segment<F> {
    pub path: PathBuf,
    pub header: SegmentHeader,
    pub file: F,
}

/// An index point. Scanning the batches from `offset` yields the entries `[first, end)`. No later batch in that range
/// truncates the log.
#[derive(Clone, Copy, Debug)]
struct IndexPoint {
    first: u64,
    end: u64,
    generation: u64,
    offset: u64,
}

/// The in-memory metadata of the log: its segments, terms and index points.
pub(crate) struct Index<F> {
    pub segments: VecDeque<Arc<Segment<F>>>,
    pub terms: TermRuns,
    points: VecDeque<IndexPoint>,
}

impl<F> Index<F> {
    /// Creates an empty index, positioned before the first batch of the oldest segment.
    pub(crate) fn new(oldest: &SegmentHeader) -> Index<F> {
        let terms = TermRuns::after(oldest.first - 1, oldest.base_term);
        Index { segments: VecDeque::new(), terms, points: VecDeque::new() }
    }

    /// Indexes the batch at `offset` in the segment of `header.generation`.
    pub(crate) fn add(&mut self, header: &BatchHeader, entry_terms: impl Iterator<Item = u64>, offset: u64) {
        if header.entry_count == 0 {
            return;
        }
        let truncates = header.first <= self.terms.last;
        if header.first < self.terms.first {
            // The oldest retained segment overwrites entries of a purged segment, so the log starts at this batch.
            self.terms = TermRuns::after(header.first - 1, header.prev_term);
        } else if truncates {
            self.terms.truncate_from(header.first);
        }
        while self.points.back().is_some_and(|point| point.first >= header.first) {
            self.points.pop_back();
        }
        if let Some(point) = self.points.back_mut() {
            point.end = point.end.min(header.first);
        }
        entry_terms.for_each(|term| self.terms.push(term));
        match self.points.back_mut() {
            Some(last)
                if !truncates && last.generation == header.generation && offset - last.offset < POINT_SPACING_BYTES =>
            {
                last.end = header.end();
            }
            Some(_) | None => self.points.push_back(IndexPoint {
                first: header.first,
                end: header.end(),
                generation: header.generation,
                offset,
            }),
        }
    }

    /// Removes the oldest segment and its index points, and returns the segment.
    pub(crate) fn drop_oldest(&mut self) -> Option<Arc<Segment<F>>> {
        let dropped = self.segments.pop_front()?;
        let generation = dropped.header.generation;
        while self.points.front().is_some_and(|point| point.generation <= generation) {
            self.points.pop_front();
        }
        let first = self.points.front().map_or(self.terms.last + 1, |point| point.first);
        self.terms.drop_below(first);
        Some(dropped)
    }

    fn find(&self, index: u64) -> Option<(IndexPoint, Arc<Segment<F>>)> {
        let after = self.points.partition_point(|point| point.first <= index);
        let point = *self.points.get(after.checked_sub(1)?)?;
        let segment = self.segments.iter().find(|segment| segment.header.generation == point.generation)?;
        (index < point.end).then(|| (point, segment.clone()))
    }
}

/// The index behind its lock, shared by the writer and readers.
pub(crate) struct SharedIndex<F> {
    pub cluster: ClusterId,
    index: Mutex<Index<F>>,
}

impl<F: DiskFile> SharedIndex<F> {
    pub(crate) fn new(cluster: ClusterId, index: Index<F>) -> SharedIndex<F> {
        SharedIndex { cluster, index: Mutex::new(index) }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Index<F>> {
        self.index.lock().expect("the index lock is not poisoned")
    }

    /// Reads entries of `[from, to)` into `out`, up to the end of the index point that contains `from`.
    fn read_from_point(
        &self,
        from: u64,
        to: u64,
        budget: &mut ReadBudget,
        out: &mut Vec<LogEntry>,
    ) -> Result<(), Error> {
        let (point, segment) = match self.lock().find(from) {
            Some(found) => found,
            None => return Err(self.purged_error(from)),
        };
        let SegmentHeader { generation, segment_bytes, .. } = segment.header;
        let mut cursor = Cursor::new(&segment.file, self.cluster, generation, point.offset, segment_bytes);
        let end = to.min(point.end);
        let mut next = from;
        while next < end && budget.has_remaining(out) {
            let scan_result = cursor.next().map_err(Error::io("read", &segment.path))?;
            let ScanResult::Batch(header) = scan_result else {
                return Err(self.unreadable_error(next, &segment, cursor.offset));
            };
            if header.end() <= next {
                continue;
            }
            let entries = decode_entries(cursor.bytes(), &header)
                .ok_or_else(|| self.unreadable_error(next, &segment, cursor.offset))?;
            for entry in entries.into_iter().filter(|entry| next <= entry.index.0 && entry.index.0 < end) {
                if !budget.try_push(out, entry) {
                    return Ok(());
                }
            }
            next = header.end();
        }
        Ok(())
    }

    fn purged_error(&self, index: u64) -> Error {
        Error::Purged { index: LogIndex(index), first: LogIndex(self.lock().terms.first) }
    }

    /// Returns the error for an indexed batch that no longer verifies: its segment was recycled, or it is corrupt.
    fn unreadable_error(&self, index: u64, segment: &Segment<F>, offset: u64) -> Error {
        if index < self.lock().terms.first {
            return self.purged_error(index);
        }
        Error::damaged(&segment.path, format!("the entry {index} at or after byte {offset} no longer verifies"))
    }
}

/// The payload limit of one read, and the bytes counted against it.
struct ReadBudget {
    used_bytes: usize,
    max_bytes: usize,
}

impl ReadBudget {
    fn has_remaining(&self, out: &[LogEntry]) -> bool {
        out.is_empty() || self.used_bytes < self.max_bytes
    }
    fn try_push(&mut self, out: &mut Vec<LogEntry>, entry: LogEntry) -> bool {
        let bytes = self.used_bytes + entry.payload.len();
        if !out.is_empty() && bytes > self.max_bytes {
            self.used_bytes = self.max_bytes;
            return false;
        }
        self.used_bytes = bytes;
        out.push(entry);
        true
    }
}

impl<F: DiskFile> LogReader for SharedIndex<F> {
    fn read(&self, from: LogIndex, to: LogIndex, max_bytes: usize) -> Result<Vec<LogEntry>, Error> {
        crate::log::check_range(&self.lock().terms, from, to)?;
        let mut out: Vec<LogEntry> = Vec::new();
        let mut budget = ReadBudget { used_bytes: 0, max_bytes };
        loop {
            let next = out.last().map_or(from.0, |entry| entry.index.0 + 1);
            if next >= to.0 || !budget.has_remaining(&out) {
                return Ok(out);
            }
            self.read_from_point(next, to.0, &mut budget, &mut out)?;
        }
    }
}

/// Returns the byte offset of a segment's first batch.
pub(crate) fn first_batch_offset() -> u64 {
    u64_of(SEGMENT_HEADER_BYTES)
}
