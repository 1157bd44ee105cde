//! Detects a leader whose disk is stalled, or far slower than those of its followers.
//!
//! An entry that is committed before it is durable here proves that a majority has faster disks. The verdict compares
//! the two times, so a group whose disks are equally slow keeps its leader.

use std::collections::VecDeque;
use std::time::Duration;
use types::Monotonic;

/// How many times longer than the majority this disk must take. An equal disk can take twice as long, because an entry
/// may have to wait for the previous batch.
const SLOWDOWN: u32 = 4;
/// One entry that waits this long is enough for the verdict.
const STALL_TIME: Duration = Duration::from_secs(2);
/// So are `SLOW_WRITES` consecutive writes whose entries wait this long. A quicker write lifts the verdict.
const SLOW_TIME: Duration = Duration::from_millis(200);
const SLOW_WRITES: u32 = 10;
/// The verdict also ends after this time without a write.
const IDLE_TIME: Duration = Duration::from_secs(60);
const MAX_SAMPLES: usize = 1024;

#[derive(Default)]
pub(super) struct DiskWatch {
    /// Entries of this leader that are not durable here yet, oldest first.
    samples: VecDeque<Sample>,
    writing_since: Option<Monotonic>,
    written_at: Monotonic,
    slow_writes: u32,
    is_outpaced: bool,
}

struct Sample {
    index: u64,
    appended_at: Monotonic,
    commit_time: Option<Duration>,
}

impl DiskWatch {
    /// Records that this member has appended entries up to `index` as the leader.
    pub(super) fn appended(&mut self, now: Monotonic, index: u64) {
        if self.samples.len() < MAX_SAMPLES {
            self.samples.push_back(Sample { index, appended_at: now, commit_time: None });
        }
    }

    /// Updates the verdict. `committed` is the commit index, or `None` unless this member leads.
    pub(super) fn observe(&mut self, now: Monotonic, committed: Option<u64>) {
        if self.writing_since.is_none() && now - self.written_at >= IDLE_TIME {
            self.is_outpaced = false;
        }
        let Some(committed) = committed else { return self.samples.clear() };
        for sample in self.samples.iter_mut().take_while(|sample| sample.index <= committed) {
            sample.commit_time.get_or_insert(now - sample.appended_at);
        }
        self.is_outpaced |= self.lags(now, STALL_TIME);
    }

    pub(super) fn write_started(&mut self, now: Monotonic) {
        self.writing_since = Some(now);
    }

    /// Records that the log is durable up to `index`, and returns the duration of the write.
    pub(super) fn write_finished(&mut self, now: Monotonic, index: u64) -> Duration {
        let elapsed = now - self.writing_since.take().unwrap_or(now);
        let is_slow = elapsed >= SLOW_TIME;
        self.written_at = now;
        self.slow_writes = if is_slow && self.lags(now, SLOW_TIME) { self.slow_writes.saturating_add(1) } else { 0 };
        self.is_outpaced = is_slow && (self.is_outpaced || self.slow_writes >= SLOW_WRITES);
        self.samples.retain(|sample| sample.index > index);
        elapsed
    }

    pub(super) fn writing_since(&self) -> Option<Monotonic> {
        self.writing_since
    }

    pub(super) fn is_outpaced(&self) -> bool {
        self.is_outpaced
    }

    /// Returns whether the oldest entry has waited for at least `minimum`, and far longer than the majority took.
    fn lags(&self, now: Monotonic, minimum: Duration) -> bool {
        self.samples.front().is_some_and(|sample| {
            sample.commit_time.is_some_and(|time| now - sample.appended_at >= minimum.max(time * SLOWDOWN))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    struct Writes {
        count: u64,
        own_ms: u64,
        majority_ms: u64,
    }

    fn after(writes: Writes) -> DiskWatch {
        let mut watch = DiskWatch::default();
        for index in 1..=writes.count {
            let start_ms = (index - 1) * writes.own_ms;
            watch.appended(at(start_ms), index);
            watch.write_started(at(start_ms));
            watch.observe(at(start_ms + writes.majority_ms), Some(index));
            watch.observe(at(start_ms + writes.own_ms), Some(index));
            watch.write_finished(at(start_ms + writes.own_ms), index);
        }
        watch
    }

    #[test]
    fn a_disk_is_judged_against_the_majority() {
        assert!(after(Writes { count: 1, own_ms: 2_000, majority_ms: 5 }).is_outpaced());
        assert!(after(Writes { count: 10, own_ms: 300, majority_ms: 5 }).is_outpaced());
        assert!(!after(Writes { count: 9, own_ms: 1_900, majority_ms: 5 }).is_outpaced());
        assert!(!after(Writes { count: 99, own_ms: 100, majority_ms: 1 }).is_outpaced());
        assert!(!after(Writes { count: 99, own_ms: 6_000, majority_ms: 3_000 }).is_outpaced());
    }

    #[test]
    fn a_quick_write_or_an_idle_minute_lifts_the_verdict() {
        let stalled = || after(Writes { count: 1, own_ms: 2_000, majority_ms: 5 });
        let mut watch = stalled();
        watch.observe(at(62_000), None);
        assert!(!watch.is_outpaced());

        let mut watch = stalled();
        watch.write_started(at(2_000));
        watch.observe(at(99_000), None);
        watch.write_finished(at(99_000), 2);
        assert!(watch.is_outpaced(), "a stalled disk is not idle");
        watch.write_started(at(99_000));
        assert_eq!(watch.writing_since(), Some(at(99_000)));
        watch.write_finished(at(99_005), 3);
        assert!(!watch.is_outpaced());
    }
}
