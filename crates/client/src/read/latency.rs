//! Compares the recent read latency of each worker with that of the under store.
//!
//! Only reads of the same mount and similar size are compared, so a slow under store does not count against a worker.
//! `Workers` avoids a worker that is slower than the under store.

use crate::{FileSystem, WorkerStatus};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::time::Duration;
use tokio::time::Instant;
use types::WorkerId;

/// Longer reads are compared by their throughput while they run; see `throughput`.
const READ_BYTES_MAX: u64 = 4 << 20;
/// Samples are halved at twice this number of reads, so that recent reads dominate.
const WINDOW_READS: f64 = 16.0;
/// Minimum number of reads for a verdict, unless the worker was slow before.
const READS_MIN: f64 = 3.0;
/// The latency that a worker may add to a cache miss. Bypassing it to save less would leave the cache empty.
const MISS_OVERHEAD_SECONDS: f64 = 0.005;
/// A worker is slow if its latency exceeds the store's times this factor, plus [`MISS_OVERHEAD_SECONDS`].
const SLOWDOWN_MAX: f64 = 1.25;
/// How long the samples of an under store stay valid. After that, new trials measure it again.
const SAMPLE_LIFETIME: Duration = Duration::from_secs(60);
/// Maximum number of trials per worker and class in one [`SAMPLE_LIFETIME`]. A trial reads from both sources.
const TRIALS_MAX: u32 = 8;

/// A class of reads whose latencies are comparable.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct ReadClass {
    mount: i64,
    /// The base-4 logarithm of the length.
    magnitude: u32,
}

impl ReadClass {
    /// Returns the class of a read, or `None` if it is empty or longer than [`READ_BYTES_MAX`].
    pub(crate) fn of(mount: i64, bytes: u64) -> Option<ReadClass> {
        (1..=READ_BYTES_MAX).contains(&bytes).then(|| ReadClass { mount, magnitude: bytes.ilog2() / 2 })
    }
}

/// The result of comparing a worker with the under store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// There are too few samples.
    Undecided,
    /// The under store is not faster.
    Healthy,
    /// The under store is faster than this worker. `in_a_row` counts the slow workers since the last healthy verdict.
    Slow { in_a_row: usize },
}

/// The totals of recent reads. Times are in seconds.
#[derive(Clone, Copy, Default, Debug)]
struct Samples {
    reads: f64,
    bytes: f64,
    waited: f64,
    /// The longest wait, which is excluded as a possible outlier.
    longest: f64,
}

impl Samples {
    #[allow(clippy::cast_precision_loss)] // An estimate need not be exact.
    fn record(&mut self, bytes: u64, waited: Duration) {
        if self.reads >= 2.0 * WINDOW_READS {
            let Samples { reads, bytes, waited, longest } = *self;
            *self = Samples { reads: reads / 2.0, bytes: bytes / 2.0, waited: waited / 2.0, longest: longest / 2.0 };
        }
        let waited = waited.as_secs_f64();
        self.reads += 1.0;
        self.bytes += bytes as f64;
        self.waited += waited;
        self.longest = self.longest.max(waited);
    }

    /// Returns the mean latency without the longest read, or `None` if there are too few samples.
    fn mean_seconds(&self) -> Option<f64> {
        (self.reads >= READS_MIN).then(|| (self.waited - self.longest) / (self.reads - 1.0))
    }

    fn mean_bytes(&self) -> f64 {
        self.bytes / self.reads
    }
}

#[derive(Clone, Copy, Default)]
struct WorkerLatency {
    samples: Samples,
    /// Whether the last verdict was slow. One more slow read then repeats it.
    was_slow: bool,
    /// The number of trials since `trials_since`.
    trials: u32,
    trials_since: Option<Instant>,
}

impl WorkerLatency {
    /// Returns the mean latency in seconds, if it is high enough that the under store may be faster.
    fn suspicious_latency(&self) -> Option<f64> {
        let mean =
            if self.was_slow { Some(self.samples.waited / self.samples.reads) } else { self.samples.mean_seconds() };
        mean.filter(|seconds| *seconds > MISS_OVERHEAD_SECONDS)
    }

    fn has_trials_left(&self, now: Instant) -> bool {
        self.trials < TRIALS_MAX || self.trials_since.is_none_or(|time| now.duration_since(time) >= SAMPLE_LIFETIME)
    }
}

/// The latency samples of workers and under stores. Their size is bounded by the number of workers and classes.
#[derive(Default)]
struct Latencies {
    workers: HashMap<(WorkerId, ReadClass), WorkerLatency>,
    /// The samples of fallback reads, with the time of the latest one.
    stores: HashMap<ReadClass, (Samples, Instant)>,
    /// The workers that were found slow since the last healthy verdict.
    slow_in_a_row: BTreeSet<WorkerId>,
}

impl Latencies {
    /// Returns the store's samples and mean latency in seconds, if there are enough recent ones.
    fn store(&self, class: ReadClass, now: Instant) -> Option<(Samples, f64)> {
        let (samples, time) = self.stores.get(&class)?;
        let is_fresh = now.duration_since(*time) < SAMPLE_LIFETIME;
        Some((*samples, samples.mean_seconds().filter(|_| is_fresh)?))
    }
}

/// The latencies that all reads of one client share.
#[derive(Default)]
pub(crate) struct LatencyTracker(Mutex<Latencies>);

impl FileSystem {
    /// Records that `worker` completed a read from `mount`, and avoids the worker if the under store is faster.
    pub(super) fn record_latency(&self, mount: i64, worker: &WorkerStatus, bytes: u64, waited: Duration) {
        let fallbacks = &self.shared.fallbacks;
        if fallbacks.delay().is_some()
            && let Some(class) = ReadClass::of(mount, bytes)
            && let Verdict::Slow { in_a_row } = fallbacks.latency.record_worker(worker.worker, class, bytes, waited)
        {
            self.shared.workers.record_slow(worker, in_a_row);
        }
    }
}

impl LatencyTracker {
    /// Records a completed read from `worker`. A slow verdict resets the worker's samples.
    fn record_worker(&self, worker: WorkerId, class: ReadClass, bytes: u64, waited: Duration) -> Verdict {
        let mut state = self.0.lock();
        let now = Instant::now();
        let stats = state.workers.entry((worker, class)).or_default();
        stats.samples.record(bytes, waited);
        let stats = *stats;
        if let Some(mean_seconds) = stats.suspicious_latency() {
            let Some((store, store_seconds)) = state.store(class, now) else { return Verdict::Undecided };
            // Scale the store's latency up for longer reads, but never down for shorter ones.
            let store_seconds = store_seconds * (stats.samples.mean_bytes() / store.mean_bytes()).max(1.0);
            if mean_seconds > store_seconds * SLOWDOWN_MAX + MISS_OVERHEAD_SECONDS {
                let reset = WorkerLatency { samples: Samples::default(), was_slow: true, ..stats };
                state.workers.insert((worker, class), reset);
                state.slow_in_a_row.insert(worker);
                return Verdict::Slow { in_a_row: state.slow_in_a_row.len() };
            }
        }
        if stats.samples.reads < READS_MIN {
            return Verdict::Undecided;
        }
        if stats.was_slow {
            state.workers.insert((worker, class), WorkerLatency { was_slow: false, ..stats });
        }
        state.slow_in_a_row.clear();
        Verdict::Healthy
    }

    /// Records a completed read from the under store.
    pub(crate) fn record_store(&self, class: ReadClass, bytes: u64, waited: Duration) {
        let mut state = self.0.lock();
        let now = Instant::now();
        let (samples, time) = state.stores.entry(class).or_insert_with(|| (Samples::default(), now));
        if now.duration_since(*time) >= SAMPLE_LIFETIME {
            *samples = Samples::default();
        }
        samples.record(bytes, waited);
        *time = now;
    }

    /// Returns whether a read should also try the under store, because `worker` seems slow and the store is unmeasured.
    pub(crate) fn needs_trial(&self, worker: WorkerId, class: ReadClass) -> bool {
        let state = self.0.lock();
        let stats = state.workers.get(&(worker, class)).filter(|stats| stats.suspicious_latency().is_some());
        stats.is_some_and(|stats| {
            let now = Instant::now();
            stats.has_trials_left(now) && state.store(class, now).is_none()
        })
    }

    pub(crate) fn record_trial(&self, worker: WorkerId, class: ReadClass) {
        let mut state = self.0.lock();
        let now = Instant::now();
        let stats = state.workers.entry((worker, class)).or_default();
        if stats.trials_since.is_none_or(|time| now.duration_since(time) >= SAMPLE_LIFETIME) {
            stats.trials = 0;
            stats.trials_since = Some(now);
        }
        stats.trials += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: u64 = 100_000;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn class() -> ReadClass {
        ReadClass::of(1, FILE).expect("a short read")
    }

    /// Records three reads of equal latency, and returns the last verdict.
    fn record_three_reads(latency: &LatencyTracker, id: u64, bytes: u64, latency_ms: u64) -> Verdict {
        [(); 3].map(|()| latency.record_worker(WorkerId(id), class(), bytes, ms(latency_ms)))[2]
    }

    /// Returns the last verdict after reads from the store and from one worker, with the given latencies in
    /// milliseconds.
    fn verdict(store: &[u64], worker: &[u64]) -> Verdict {
        let latency = LatencyTracker::default();
        store.iter().for_each(|latency_ms| latency.record_store(class(), FILE, ms(*latency_ms)));
        worker
            .iter()
            .map(|latency_ms| latency.record_worker(WorkerId(1), class(), FILE, ms(*latency_ms)))
            .last()
            .expect("there is a read")
    }

    #[test]
    fn a_worker_is_slow_only_if_its_store_is_faster() {
        let slow = Verdict::Slow { in_a_row: 1 };
        assert_eq!(verdict(&[8, 8, 8], &[150, 2, 150]), slow, "the worker stalls on most reads");
        assert_eq!(verdict(&[8, 8, 8], &[150, 2]), Verdict::Undecided);
        assert_eq!(verdict(&[], &[150; 9]), Verdict::Undecided, "the store's latency is unknown");
        assert_eq!(verdict(&[100; 3], &[104; 9]), Verdict::Healthy, "the worker waits for a slow store");
        assert_eq!(verdict(&[20; 3], &[120, 24, 24]), Verdict::Healthy, "its first read opened a connection");
        assert_eq!(verdict(&[1; 3], &[4; 9]), Verdict::Healthy, "a miss costs a little");
    }

    #[test]
    fn longer_reads_may_take_longer() {
        let latency = LatencyTracker::default();
        (0..3).for_each(|_| latency.record_store(class(), FILE, ms(40)));
        assert_eq!(ReadClass::of(1, 2 * FILE), Some(class()));
        assert_eq!(record_three_reads(&latency, 1, 2 * FILE, 90), Verdict::Healthy);
        assert_ne!(ReadClass::of(1, 8 * FILE), Some(class()));
        assert_eq!(ReadClass::of(1, 1 << 30), None);
    }

    fn expire_samples(latency: &LatencyTracker) {
        let mut state = latency.0.lock();
        let before = |time: Instant| time.checked_sub(SAMPLE_LIFETIME).expect("the host has been up for a minute");
        state.workers.values_mut().for_each(|stats| stats.trials_since = stats.trials_since.map(before));
        state.stores.values_mut().for_each(|(_, time)| *time = before(*time));
    }

    #[test]
    fn trials_are_limited_and_stop_once_the_store_is_measured() {
        let (latency, id) = (LatencyTracker::default(), WorkerId(1));
        record_three_reads(&latency, 1, FILE, 1);
        assert!(!latency.needs_trial(id, class()), "the worker is fast");
        record_three_reads(&latency, 1, FILE, 50);
        let trials = || {
            let trials_since = (0..100).take_while(|_| {
                let needs_trial = latency.needs_trial(id, class());
                latency.record_trial(id, class());
                needs_trial
            });
            trials_since.count()
        };
        assert_eq!(trials(), usize::try_from(TRIALS_MAX).expect("a small count"));
        expire_samples(&latency);
        assert!(latency.needs_trial(id, class()));
        (0..3).for_each(|_| latency.record_store(class(), FILE, ms(60)));
        assert!(!latency.needs_trial(id, class()), "the store's latency is known");
        expire_samples(&latency);
        assert!(latency.needs_trial(id, class()), "the samples have expired");
    }

    #[test]
    fn a_slow_verdict_repeats_at_once_and_consecutive_slow_workers_are_counted() {
        let latency = LatencyTracker::default();
        (0..3).for_each(|_| latency.record_store(class(), FILE, ms(8)));
        let record = |id, latency_ms| latency.record_worker(WorkerId(id), class(), FILE, ms(latency_ms));
        let slow = |id| record_three_reads(&latency, id, FILE, 100);
        assert_eq!([slow(1), slow(2)], [1, 2].map(|in_a_row| Verdict::Slow { in_a_row }));
        assert_eq!(record(1, 100), Verdict::Slow { in_a_row: 2 }, "one slow read is enough now");
        assert_eq!(
            [1, 1, 1].map(|latency_ms| record(1, latency_ms)),
            [Verdict::Undecided, Verdict::Undecided, Verdict::Healthy]
        );
        assert_eq!(slow(3), Verdict::Slow { in_a_row: 1 });
    }
}
