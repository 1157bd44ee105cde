//! Follows the passes of a reader over one tree, and knows which files an epoch has read and has yet to read.
//!
//! A long run of repeated reads starts the next pass. A pass was an epoch if it read mostly the files of the pass before
//! it. This module does no IO and reads no clock.

use master_shared::yielding::ENTRIES_PER_STEP;
use roaring::RoaringTreemap as Files;
use std::collections::BTreeMap;
use std::task::Poll;
use std::time::Duration;
use types::{ContainerId, Monotonic, WorkerId};

/// Reads of a file within one or two of these periods count as one, as when ranks read in step.
const SAME_READ_PERIOD: Duration = Duration::from_millis(250);
/// A run lasts while all but 1/N of its files are repeats. An epoch may read a few files that the last one dropped.
const RUN_TOLERANCE_DIVISOR: u64 = 8;
/// A run starts the next pass once it has this many files, and 1/N of the files of the current pass.
const RUN_FILES_MIN: u64 = 16;
const RUN_FILES_DIVISOR: u64 = 16;
/// An epoch shares this percentage of its files with the previous pass.
const SHARED_PERCENT_MIN: u64 = 75;
/// At most 1/N of its files recur within it.
const FREQUENT_DIVISOR: u64 = 8;
/// A pass stops rolling once workers have kept this many spent files in a row, as they do if all were loaded.
const REFUSALS_MAX: u32 = 256;

#[derive(Default)]
pub struct Passes {
    previous: Files,
    current: Counted,
    /// The latest reads, for as long as nearly all of them are repeats.
    run: Counted,
    /// The files of `run` that the current pass had read before.
    repeats: Counted,
    /// The files that recur within the current pass, such as a validation set.
    frequent: Files,
    /// Those of the previous pass. They are left to the eviction policy.
    frequent_before: Files,
    recent: Recent,
    /// The reads of this pass that followed another read of their file too closely to count.
    uncounted_reads: u64,
    /// Whether the previous pass had many of them.
    has_followers: bool,
    /// The hits of this pass whose place has not been offered to another file.
    spent: Files,
    /// The files of the previous epoch that have not been considered for a fetch. It is empty after any other pass.
    due: Files,
    /// Files that were taken from `due`, by the worker that would cache them.
    due_by_worker: BTreeMap<WorkerId, Files>,
    /// The files that this pass has fetched ahead of its reader.
    rolled: Files,
    missed_bytes: u64,
    rolled_bytes: u64,
    /// The bytes that the last pass without rolling missed.
    allowance_bytes: u64,
    refusals: u32,
    /// Whether the last whole pass was an epoch.
    follows_epoch: bool,
    /// Whether it needed nothing from the store.
    fits: bool,
}

/// A set with its size, which a bitmap would have to add up.
#[derive(Default)]
struct Counted {
    files: Files,
    count: u64,
}

impl Counted {
    fn insert(&mut self, file: u64) -> bool {
        let is_new = self.files.insert(file);
        self.count += u64::from(is_new);
        is_new
    }
}

/// The reads of this [`SAME_READ_PERIOD`] and of the one before it.
#[derive(Default)]
struct Recent {
    period: u128,
    newer: Period,
    older: Period,
}

#[derive(Default)]
struct Period {
    counted: Files,
    /// The hits that a follower may still read. They are not spent yet.
    held: Files,
}

impl Recent {
    /// Moves on to the period of `now`, and returns the hits that need to be held no longer.
    fn advance(&mut self, now: Monotonic) -> Files {
        let period = now.0.as_nanos() / SAME_READ_PERIOD.as_nanos();
        let mut released = Files::new();
        for _ in (self.period..period).take(2) {
            released |= std::mem::replace(&mut self.older, std::mem::take(&mut self.newer)).held;
        }
        self.period = self.period.max(period);
        released
    }
}

impl Passes {
    pub fn record_hit(&mut self, file: ContainerId, now: Monotonic) {
        if self.record(file.0, now) && !self.frequent_before.contains(file.0) {
            let hits = if self.has_followers { &mut self.recent.newer.held } else { &mut self.spent };
            hits.insert(file.0);
        }
    }

    pub fn record_miss(&mut self, file: ContainerId, bytes: u64, now: Monotonic) {
        if self.record(file.0, now) {
            self.missed_bytes += bytes;
        }
    }

    /// Returns whether the read counts.
    fn record(&mut self, file: u64, now: Monotonic) -> bool {
        // A union with an owned set would first count both.
        self.spent |= &self.recent.advance(now);
        if self.recent.older.counted.contains(file) || !self.recent.newer.counted.insert(file) {
            self.uncounted_reads += 1;
            return false;
        }
        self.run.insert(file);
        if !self.current.insert(file) {
            self.repeats.insert(file);
        }
        if (self.run.count - self.repeats.count) * RUN_TOLERANCE_DIVISOR > self.run.count {
            self.frequent |= &std::mem::take(&mut self.repeats).files;
            self.run = Counted::default();
        } else if self.run.count >= RUN_FILES_MIN + self.current.count / RUN_FILES_DIVISOR {
            self.end_pass();
        }
        true
    }

    /// Ends the current pass. Its last run is the beginning of the next one.
    fn end_pass(&mut self) {
        let ended = std::mem::replace(&mut self.current, std::mem::take(&mut self.run));
        let shared = ended.files.intersection_len(&self.previous);
        self.follows_epoch = 100 * shared >= SHARED_PERCENT_MIN * ended.count.max(self.previous.len())
            && self.frequent.len() <= shared / FREQUENT_DIVISOR;
        self.due = if self.follows_epoch { &ended.files - &self.frequent } else { Files::new() };
        self.due_by_worker.clear();
        self.has_followers = std::mem::take(&mut self.uncounted_reads) > ended.count / FREQUENT_DIVISOR;
        // A file that was fetched in vain has left the data set. It would never be read, and so never make way.
        let abandoned = std::mem::take(&mut self.rolled) - &ended.files;
        self.previous = ended.files;
        self.repeats = Counted::default();
        self.frequent_before = std::mem::take(&mut self.frequent);
        self.spent &= &self.current.files;
        self.spent -= &self.frequent_before;
        self.spent |= abandoned;
        if self.rolled_bytes == 0 {
            self.allowance_bytes = self.missed_bytes;
        }
        self.fits = self.missed_bytes + self.rolled_bytes == 0;
        self.missed_bytes = 0;
        self.rolled_bytes = 0;
        self.refusals = 0;
    }

    pub fn has_whole_pass(&self) -> bool {
        !self.previous.is_empty()
    }

    pub fn follows_epoch(&self) -> bool {
        self.follows_epoch
    }

    pub fn fits(&self) -> bool {
        self.fits
    }

    /// Returns whether this pass follows an epoch, and has files and allowance left.
    pub fn may_roll(&self) -> bool {
        let has_due = !self.due.is_empty() || self.due_by_worker.values().any(|files| !files.is_empty());
        has_due && self.refusals < REFUSALS_MAX && self.missed_bytes + self.rolled_bytes < self.allowance_bytes
    }

    /// Removes and returns a cached file that this pass has read.
    pub fn take_spent(&mut self) -> Option<ContainerId> {
        pop(&mut self.spent).map(ContainerId)
    }

    /// Removes and returns a file that this pass has yet to read, and that `place` assigns to `worker`. `place` returns
    /// `None` for a file that needs no fetch. `Pending` means that the search has taken a while, and must be repeated.
    pub fn take_due(
        &mut self,
        worker: WorkerId,
        place: impl Fn(ContainerId) -> Option<WorkerId>,
    ) -> Poll<Option<ContainerId>> {
        for _ in 0..ENTRIES_PER_STEP {
            let Some(file) = self.due_by_worker.get_mut(&worker).and_then(pop).or_else(|| pop(&mut self.due)) else {
                return Poll::Ready(None);
            };
            let file = ContainerId(file);
            if self.current.files.contains(file.0) {
                continue;
            }
            match place(file) {
                Some(owner) if owner == worker => return Poll::Ready(Some(file)),
                Some(owner) => self.put_back(owner, file),
                None => {}
            }
        }
        Poll::Pending
    }

    /// Reverses [`Passes::take_due`].
    pub fn put_back(&mut self, worker: WorkerId, file: ContainerId) {
        self.due_by_worker.entry(worker).or_default().insert(file.0);
    }

    /// Counts a fetch against the allowance.
    pub fn charge(&mut self, file: ContainerId, bytes: u64) {
        self.rolled.insert(file.0);
        self.rolled_bytes += bytes;
    }

    /// Reverses [`Passes::charge`] for a fetch that was not sent.
    pub fn refund(&mut self, file: ContainerId, bytes: u64) {
        self.rolled.remove(file.0);
        self.rolled_bytes = self.rolled_bytes.saturating_sub(bytes);
    }

    /// Notes whether a worker has refused to replace the spent file that it was offered.
    pub fn record_offer(&mut self, is_refused: bool) {
        self.refusals = if is_refused { self.refusals + 1 } else { 0 };
    }

    /// Returns an upper estimate of the memory that the sets use.
    pub fn memory_bytes(&self) -> u64 {
        let counted = [&self.current, &self.run, &self.repeats].map(|counted| &counted.files);
        let recent = [&self.recent.newer, &self.recent.older].into_iter().flat_map(|it| [&it.counted, &it.held]);
        let others = [&self.previous, &self.frequent, &self.frequent_before, &self.spent, &self.due, &self.rolled];
        let sets = counted.into_iter().chain(recent).chain(others).chain(self.due_by_worker.values());
        sets.flat_map(Files::bitmaps).map(|(_, bitmap)| memory_bytes(bitmap)).sum()
    }
}

/// Removes the lowest id. Ids mostly follow the order of a listing, as unshuffled readers do.
fn pop(files: &mut Files) -> Option<u64> {
    files.min().filter(|file| files.remove(*file))
}

fn memory_bytes(bitmap: &roaring::RoaringBitmap) -> u64 {
    /// The header and the smallest allocation of a bitmap, or of one of its containers.
    const OVERHEAD_BYTES: u64 = 128;
    const BITSET_BYTES: u64 = 8 << 10;
    let statistics = bitmap.statistics();
    OVERHEAD_BYTES * u64::from(statistics.n_containers + 1)
        + BITSET_BYTES * u64::from(statistics.n_bitset_containers)
        + statistics.n_bytes_array_containers
}

#[cfg(test)]
mod tests;
