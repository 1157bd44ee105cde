//! Detects patterns in the positioned reads of one file and predicts the next reads.
//!
//! It tracks a few sequential or strided runs, forwards or backwards. Runs are identified by offset, not by reader, so
//! interleaved readers can share one. The prefetch distance grows with the bytes that a run has read.

use std::collections::VecDeque;
use std::ops::Range;
use tier::PIECE_BYTES;
use ufs::PrefetchKind;

/// Number of recent reads outside confirmed runs that are kept. A run is detected across this many unrelated reads.
const RECENT_READS_MAX: usize = 32;
/// Maximum runs that are tracked for one file.
const RUNS_MAX: usize = 16;
/// A read matches a prediction if it starts within this distance of it.
const NEAR_BYTES: u64 = PIECE_BYTES;
/// A read may lag this many bytes or steps behind its run, because some interleaved readers are slower than others.
const LATE_BYTES: u64 = 1 << 20;
const LATE_STEPS: i64 = 3;
/// A read may be this many steps ahead of its run.
const EARLY_STEPS: i64 = 4;
/// A run is confirmed after this many reads. A strided run is not prefetched before that.
const CONFIRMED_READS: u64 = 4;
/// A strided run is prefetched one step ahead for every [`READS_PER_STEP`] reads, up to this many steps.
const STEPS_MAX: u64 = 16;
const READS_PER_STEP: u64 = 8;
/// A sequential run is prefetched as far as it has read, within these bounds. The minimum applies from its third read.
const AHEAD_BYTES_MIN: u64 = 1 << 20;
const AHEAD_BYTES_MAX: u64 = 16 << 20;
/// Until a sequential run has read this much, its reader waits for the prefetch. A store limits each connection, so the
/// run is prefetched in concurrent ranges of [`AHEAD_BYTES_MIN`].
const RAMP_BYTES: u64 = 4 << 20;
/// A run may prefetch 1/N of the bytes that it has read, even if the prefetch budget is empty. If the run then ends, a
/// tenth of its traffic is wasted.
pub(super) const EARNED_SHARE: u64 = 9;
/// Block boundaries that a run must cross on this worker before prefetch leaves the current block. With several
/// workers, one neighbouring block can be here by chance.
const CROSSINGS_MIN: u32 = 2;
/// Default minimum size of a fetch after a miss: 1 MiB.
pub const MISS_PIECES: u32 = 16;
/// A miss outside a run is widened by at most 768 KiB. With a preview and the rounding to pieces, an isolated range then
/// costs less than 1 MiB extra.
pub const ISOLATED_PIECES: u32 = 12;
/// It is also widened to at most 1/N of its file, because a smaller file has a smaller footer and smaller columns.
const ISOLATED_FILE_SHARE: u64 = 32;
/// A read of this many last bytes of a file is meant to hold the whole footer. A shorter one only finds its length.
const FOOTER_BYTES_MIN: u64 = 32 << 10;
/// The unit in which the kernel reads from a mount.
const PAGE_BYTES: u64 = 4 << 10;

/// The size of a file and of its blocks, in bytes.
#[derive(Clone, Copy)]
pub struct FileLayout {
    pub length: u64,
    pub block_bytes: u64,
}

/// The prefetch that a read calls for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prediction {
    /// Minimum size of the fetch if this read misses the cache.
    pub min_fetch_pieces: u32,
    /// Byte ranges of the file to prefetch now, nearest first.
    pub ranges: Vec<Range<u64>>,
}

pub struct Pattern {
    /// Recent reads outside confirmed runs, oldest first.
    recent: VecDeque<Range<u64>>,
    /// The tracked runs, least recently used first.
    runs: Vec<Run>,
    /// Minimum fetch size for reads outside runs. A jump halves it, and a read near a recent one doubles it.
    min_fetch_pieces: u32,
}

struct Run {
    /// The furthest read. In a strided run it covers all reads of the current record.
    last: Range<u64>,
    kind: RunKind,
    read_count: u64,
    /// Bytes read so far, not counting rereads.
    read_bytes: u64,
    /// Number of times that the run has entered another block.
    block_crossings: u32,
}

#[derive(Clone, Copy)]
enum RunKind {
    /// Each read starts where the previous one ended.
    Sequential {
        /// The file has been prefetched up to this offset.
        prefetched_end: u64,
    },
    /// Reads start at a constant distance from each other.
    Strided {
        /// Bytes between the starts of consecutive records. The stride is negative for a backward scan.
        stride: i64,
        /// Recent deviation from the stride, in bytes.
        jitter: u64,
        /// Number of records beyond the last read that have been prefetched.
        prefetched_steps: u64,
        /// Bytes that are read from each record.
        length: u64,
    },
}

impl Default for Pattern {
    fn default() -> Pattern {
        Pattern { recent: VecDeque::new(), runs: Vec::new(), min_fetch_pieces: MISS_PIECES }
    }
}

impl Pattern {
    /// Records a read of the file and predicts the next ones. Takes under a microsecond if the read belongs to a run.
    ///
    /// `grant(wanted_bytes, earned_bytes)` returns how many of the wanted bytes may be prefetched. See
    /// [`EARNED_SHARE`].
    pub fn record_read(&mut self, read: &Range<u64>, file: FileLayout, grant: impl Fn(u64, u64) -> u64) -> Prediction {
        let max_pieces = if PrefetchKind::Widening.is_enabled() { file.isolated_pieces(read) } else { 1 };
        let read = &self.join_parts(read, file);
        // Repeated reads of a few columns must not add up to a densely read region.
        self.recent.retain(|other| other != read);
        let run = if PrefetchKind::Runs.is_enabled() { self.take_run(read, file) } else { None };
        let min_fetch_pieces = if run.is_none() { self.adapt_fetch_size(read).min(max_pieces) } else { 0 };
        // A read that starts a run is also kept, because it can belong to a second one: record headers and record
        // bodies form separate runs.
        if run.as_ref().is_none_or(|run| run.read_count < CONFIRMED_READS) {
            if self.recent.len() == RECENT_READS_MAX {
                self.recent.pop_front();
            }
            self.recent.push_back(read.clone());
        }
        let Some(mut run) = run else {
            return Prediction {
                min_fetch_pieces: pieces_of(grant(u64::from(min_fetch_pieces) * PIECE_BYTES, 0)),
                ranges: Vec::new(),
            };
        };
        let prediction = run.predict(file, grant);
        if self.runs.len() == RUNS_MAX {
            let weakest = self.runs.iter().position(|run| run.read_count < CONFIRMED_READS).unwrap_or(0);
            self.runs.remove(weakest);
        }
        self.runs.push(run);
        prediction
    }

    /// Joins `read` with a recent read that it meets at a block boundary, and forgets that one. Clients split a range
    /// there, so the two parts do not indicate a run.
    fn join_parts(&mut self, read: &Range<u64>, file: FileLayout) -> Range<u64> {
        let meet = |end: u64, start: u64| end == start && start.is_multiple_of(file.block_bytes);
        let index = self.recent.iter().rposition(|other| meet(other.end, read.start) || meet(read.end, other.start));
        match index.and_then(|index| self.recent.remove(index)) {
            Some(other) => other.start.min(read.start)..other.end.max(read.end),
            None => read.clone(),
        }
    }

    /// Removes and returns the run that a read continues, or returns a new run that it starts.
    fn take_run(&mut self, read: &Range<u64>, file: FileLayout) -> Option<Run> {
        let mut matching = self.runs.iter().rposition(|run| run.is_sequential() && run.matches_read(read));
        if matching.is_none() {
            // Dense reads always contain some accidental stride, so strided runs are checked last.
            if let Some(run) = self.interleaved_run(read, file) {
                return Some(run);
            }
            matching = self.runs.iter().rposition(|run| run.matches_read(read));
        }
        let Some(index) = matching else { return self.start_run(read, file) };
        let mut run = self.runs.remove(index);
        run.extend(read, file);
        Some(run)
    }

    /// Updates and returns the minimum fetch size after a read that belongs to no run.
    fn adapt_fetch_size(&mut self, read: &Range<u64>) -> u32 {
        let miss_bytes = u64::from(MISS_PIECES) * PIECE_BYTES;
        if self.recent.iter().any(|other| other.start.abs_diff(read.start) < miss_bytes) {
            self.min_fetch_pieces = (self.min_fetch_pieces * 2).min(MISS_PIECES);
        } else if !self.recent.is_empty() {
            self.min_fetch_pieces = (self.min_fetch_pieces / 2).max(1);
        }
        self.min_fetch_pieces
    }

    /// Detects interleaved readers whose requests arrive out of order. Returns a sequential run if recent reads cover
    /// most of the region around `read`, unless they move backwards.
    fn interleaved_run(&self, read: &Range<u64>, file: FileLayout) -> Option<Run> {
        let bytes = read.end - read.start;
        let reach = LATE_BYTES.max(4 * bytes);
        let near = || self.recent.iter().filter(|other| other.start.abs_diff(read.start) < reach);
        let first = near().min_by_key(|other| other.start)?;
        let last = near().max_by_key(|other| other.end)?;
        let last = if last.end > read.end { last } else { read };
        let covered: u64 = near().map(|other| other.end - other.start).sum();
        let is_dense = near().count() >= 2 && first.start < read.start && covered * 3 > (last.start - first.start) * 2;
        is_dense.then(|| Run {
            last: last.clone(),
            kind: RunKind::Sequential { prefetched_end: 0 },
            read_count: 3,
            read_bytes: covered + bytes,
            block_crossings: file.crossings(first.start, last.start),
        })
    }

    /// Starts a sequential run from this read and one recent read, or a strided run from this read and two.
    fn start_run(&self, read: &Range<u64>, file: FileLayout) -> Option<Run> {
        let bytes = read.end - read.start;
        let follows = |other: &&Range<u64>| read.start >= other.end && read.start - other.end < NEAR_BYTES;
        if let Some(first) = self.recent.iter().rfind(follows) {
            return Some(Run {
                last: read.clone(),
                kind: RunKind::Sequential { prefetched_end: 0 },
                read_count: 2,
                read_bytes: bytes + first.end - first.start,
                block_crossings: file.crossings(first.start, read.start),
            });
        }
        for (index, second) in self.recent.iter().enumerate().rev() {
            let stride = distance(second.start, read.start);
            let is_step =
                |first: &&Range<u64>| (distance(first.start, second.start) - stride).unsigned_abs() < tolerance(stride);
            if let Some(first) = self.recent.iter().take(index).rfind(is_step) {
                return Some(Run {
                    last: read.clone(),
                    kind: RunKind::Strided {
                        stride,
                        jitter: distance(first.start, second.start).abs_diff(stride),
                        prefetched_steps: 0,
                        length: bytes,
                    },
                    read_count: 3,
                    read_bytes: 3 * bytes,
                    block_crossings: file.crossings(first.start, second.start)
                        + file.crossings(second.start, read.start),
                });
            }
        }
        None
    }
}

impl FileLayout {
    /// Returns the size up to which a miss of `read` may be widened if it belongs to no run.
    fn isolated_pieces(self, read: &Range<u64>) -> u32 {
        // A small object that arrives in one response is verified against the store's checksum.
        if self.length <= u64::from(MISS_PIECES) * PIECE_BYTES {
            return MISS_PIECES;
        }
        // The bytes before a footer arrive first, so its reader would wait for them. On a mount, the kernel chooses the
        // size of a read, which then says nothing about the footer.
        let is_footer = read.end == self.length && read.end - read.start >= FOOTER_BYTES_MIN;
        if is_footer && !read.start.is_multiple_of(PAGE_BYTES) {
            return 1;
        }
        let bytes = read.end - read.start + u64::from(ISOLATED_PIECES) * PIECE_BYTES;
        // A scan usually begins at the start.
        pieces_of(if read.start == 0 { bytes } else { bytes.min(self.length / ISOLATED_FILE_SHARE) })
    }

    /// Returns 1 if two offsets lie in different blocks, and 0 otherwise.
    fn crossings(self, from: u64, to: u64) -> u32 {
        u32::from(from / self.block_bytes != to / self.block_bytes)
    }
}

/// Converts bytes to a fetch size of between one piece and [`MISS_PIECES`].
fn pieces_of(bytes: u64) -> u32 {
    u32::try_from(bytes / PIECE_BYTES).unwrap_or(MISS_PIECES).clamp(1, MISS_PIECES)
}

/// Splits `range` into ranges of `bytes`. The last one includes the remainder.
fn split(range: Range<u64>, bytes: u64) -> Vec<Range<u64>> {
    let count = ((range.end - range.start) / bytes).max(1);
    let boundary = |index: u64| if index == count { range.end } else { range.start + index * bytes };
    (0..count).map(|index| boundary(index)..boundary(index + 1)).collect()
}

fn distance(from: u64, to: u64) -> i64 {
    to.cast_signed() - from.cast_signed()
}

/// Returns how many bytes a step may deviate from the stride. A stride of 0 has no tolerance, so repeated reads of one
/// offset never form a run.
fn tolerance(stride: i64) -> u64 {
    NEAR_BYTES.min(stride.unsigned_abs() / 4)
}

impl Run {
    fn is_sequential(&self) -> bool {
        matches!(self.kind, RunKind::Sequential { .. })
    }

    fn matches_read(&self, read: &Range<u64>) -> bool {
        match self.kind {
            RunKind::Sequential { prefetched_end } => {
                read.start + self.read_bytes.min(LATE_BYTES) >= self.last.end
                    && read.start < prefetched_end.max(self.last.end + NEAR_BYTES)
            }
            RunKind::Strided { stride, .. } => self.steps_to(read, stride).is_some(),
        }
    }

    /// Returns the number of steps from the last read to `read`. 0 means that both belong to the same record.
    fn steps_to(&self, read: &Range<u64>, stride: i64) -> Option<i64> {
        let steps = if self.read_count < CONFIRMED_READS { 0..=1 } else { -LATE_STEPS..=EARLY_STEPS };
        let offset = distance(self.last.start, read.start);
        let continues_record = read.start == self.last.end && read.end - self.last.start <= stride.unsigned_abs();
        steps
            .into_iter()
            .find(|steps| (offset - steps.saturating_mul(stride)).unsigned_abs() < tolerance(stride))
            .or(continues_record.then_some(0))
    }

    /// Adds a matching read to the run.
    fn extend(&mut self, read: &Range<u64>, file: FileLayout) {
        let new_bytes = read.end.saturating_sub(read.start.max(self.last.end));
        let steps = match self.kind {
            RunKind::Sequential { .. } => i64::from(new_bytes > 0),
            RunKind::Strided { stride, .. } => self.steps_to(read, stride).unwrap_or(0),
        };
        if let RunKind::Strided { stride, jitter, prefetched_steps, length } = self.kind {
            if steps == 0 {
                self.last.end = self.last.end.max(read.end);
                self.read_bytes += new_bytes;
                return;
            }
            if steps > 0 {
                let length =
                    (self.last.end - self.last.start).max(read.end - read.start).min(length.max(stride.unsigned_abs()));
                let new_jitter = distance(self.last.start, read.start).abs_diff(steps.saturating_mul(stride));
                let prefetched_steps = prefetched_steps.saturating_sub(steps.unsigned_abs());
                self.kind = RunKind::Strided { stride, jitter: new_jitter.max(jitter / 2), prefetched_steps, length };
            }
            self.read_bytes += read.end - read.start;
        } else {
            self.read_bytes += new_bytes;
        }
        self.read_count += 1;
        if steps > 0 {
            self.block_crossings += file.crossings(self.last.start, read.start);
            self.last = read.clone();
        }
    }

    /// Predicts the next reads that have not been prefetched yet.
    fn predict(&mut self, file: FileLayout, grant: impl Fn(u64, u64) -> u64) -> Prediction {
        let earned_bytes = self.read_bytes / EARNED_SHARE;
        let block_start = self.last.start / file.block_bytes * file.block_bytes;
        let reach = match self.block_crossings {
            CROSSINGS_MIN.. => 0..file.length,
            _ => block_start..(block_start + file.block_bytes).min(file.length),
        };
        match &mut self.kind {
            RunKind::Sequential { prefetched_end } => {
                let min_bytes = if self.read_count > 2 { AHEAD_BYTES_MIN } else { 0 };
                let from = (*prefetched_end).max(self.last.end);
                let granted = grant(self.read_bytes.max(min_bytes).min(AHEAD_BYTES_MAX), earned_bytes);
                let to = (self.last.end + granted).min(reach.end);
                // Waiting until half of the prefetched data has been read keeps requests large.
                let is_due = from - self.last.end <= granted / 2 && from < to;
                let mut ranges = Vec::new();
                if is_due {
                    *prefetched_end = to;
                    let range_bytes = if self.read_bytes <= RAMP_BYTES { AHEAD_BYTES_MIN } else { AHEAD_BYTES_MAX };
                    ranges = split(from..to, range_bytes);
                }
                Prediction { min_fetch_pieces: pieces_of(granted), ranges }
            }
            RunKind::Strided { stride, jitter, prefetched_steps, length } => {
                let step_bytes = *length + 2 * *jitter;
                let mut ranges = Vec::new();
                let steps = (self.read_count / READS_PER_STEP).clamp(1, STEPS_MAX);
                if self.read_count >= CONFIRMED_READS && *prefetched_steps < steps {
                    let mut granted =
                        grant(((steps - *prefetched_steps) * step_bytes).min(AHEAD_BYTES_MAX), earned_bytes);
                    for step in *prefetched_steps + 1..=steps {
                        let start = self.last.start.checked_add_signed(stride.saturating_mul(step.cast_signed()));
                        let Some(start) = start.filter(|start| reach.contains(start)) else { break };
                        // If the grant does not cover a record, only its beginning is prefetched.
                        let bytes = granted.min(step_bytes);
                        if bytes < NEAR_BYTES.min(step_bytes) {
                            break;
                        }
                        granted -= bytes;
                        let start = start.saturating_sub(*jitter).max(reach.start);
                        ranges.push(start..(start + bytes).min(reach.end));
                        *prefetched_steps = step;
                    }
                }
                Prediction { min_fetch_pieces: 1, ranges }
            }
        }
    }
}

#[cfg(test)]
mod tests;
