//! Latency histograms.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The number of buckets per power of two.
const BUCKETS_PER_POWER: u64 = 8;
/// The number of powers of two that the buckets cover beyond the first eight microseconds, which is enough for an hour.
const POWERS: u64 = 30;
const BUCKETS: usize = (BUCKETS_PER_POWER * (POWERS + 1)) as usize;

/// A concurrent histogram of durations in microseconds. Each bucket is an eighth of a power of two wide. The counts
/// never decrease, and recording a duration costs three atomic additions.
#[derive(Debug)]
pub struct Timings {
    buckets: [AtomicU64; BUCKETS],
    count: AtomicU64,
    sum_us: AtomicU64,
}

/// The bounds of a [`Histogram`] are these powers of two of a microsecond: 16 µs to 67 s.
const HISTOGRAM_POWERS: std::ops::RangeInclusive<u32> = 4..=26;

/// A snapshot of [`Timings`] with the buckets that are exported to Prometheus.
#[derive(Clone, PartialEq, Debug)]
pub struct Histogram {
    pub sum_seconds: f64,
    pub count: u64,
    /// Upper bounds in seconds, the last one infinite, with counts that are not cumulative.
    pub buckets: Vec<(f64, u64)>,
}

impl Default for Timings {
    fn default() -> Timings {
        Timings { buckets: [const { AtomicU64::new(0) }; BUCKETS], count: AtomicU64::new(0), sum_us: AtomicU64::new(0) }
    }
}

impl Timings {
    pub fn record(&self, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.buckets[bucket(micros)].fetch_add(1, Relaxed);
        self.count.fetch_add(1, Relaxed);
        self.sum_us.fetch_add(micros, Relaxed);
    }

    pub fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// Returns the sum of all recorded durations.
    pub fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us.load(Relaxed))
    }

    pub fn histogram(&self) -> Histogram {
        let bounds = HISTOGRAM_POWERS.map(|power| (f64::from(1_u32 << power) / 1e6, bucket(1 << power)));
        let (mut buckets, mut start) = (Vec::new(), 0);
        for (bound, end) in bounds.chain([(f64::INFINITY, BUCKETS)]) {
            buckets.push((bound, self.buckets[start..end].iter().map(|count| count.load(Relaxed)).sum::<u64>()));
            start = end;
        }
        let count = buckets.iter().map(|(_, count)| count).sum();
        Histogram { sum_seconds: self.sum().as_secs_f64(), count, buckets }
    }

    /// Returns the duration that `per_mille` thousandths of the recorded durations do not exceed, rounded up by at most
    /// an eighth. Returns zero if nothing was recorded.
    pub fn quantile(&self, per_mille: u64) -> Duration {
        let counts: Vec<u64> = self.buckets.iter().map(|bucket| bucket.load(Relaxed)).collect();
        let rank = (counts.iter().sum::<u64>() * per_mille).div_ceil(1000).max(1);
        let mut seen = 0;
        let index = counts.iter().position(|count| {
            seen += count;
            seen >= rank
        });
        index.map_or(Duration::ZERO, |index| Duration::from_micros(upper_bound(index)))
    }
}

/// Returns the index of the bucket for a duration. The last bucket also holds all longer durations.
fn bucket(micros: u64) -> usize {
    let power = (u64::BITS - (micros / BUCKETS_PER_POWER).leading_zeros()).saturating_sub(1);
    let index = u64::from(power) * BUCKETS_PER_POWER + (micros >> power);
    usize::try_from(index).unwrap_or(BUCKETS).min(BUCKETS - 1)
}

/// Returns the longest duration in a bucket, in microseconds.
fn upper_bound(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    let power = (bucket / BUCKETS_PER_POWER).saturating_sub(1);
    let step = bucket - power * BUCKETS_PER_POWER;
    ((step + 1) << power) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_bounds_are_within_an_eighth_of_the_duration() {
        for micros in (0..5_000).chain([1 << 20, (1 << 20) + 1, 3_599_999_999]) {
            let index = bucket(micros);
            assert!(
                upper_bound(index) >= micros && upper_bound(index) - micros <= micros / 8,
                "{micros} {index} {}",
                upper_bound(index)
            );
            assert!(index == 0 || upper_bound(index - 1) < micros, "{micros} is in the first bucket that can hold it");
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn a_histogram_counts_each_duration_below_its_bound() {
        let timings = Timings::default();
        [0, 15, 16, 1_023, 100_000_000].into_iter().for_each(|micros| timings.record(Duration::from_micros(micros)));
        let Histogram { count, mut buckets, .. } = timings.histogram();
        buckets.retain(|(_, count)| *count > 0);
        assert_eq!((count, buckets), (5, vec![(16e-6, 2), (32e-6, 1), (1024e-6, 1), (f64::INFINITY, 1)]));
    }

    #[test]
    fn quantiles_match_the_recorded_durations() {
        let timings = Timings::default();
        assert_eq!(timings.quantile(500), Duration::ZERO);
        (1..=100).for_each(|ms| timings.record(Duration::from_millis(ms)));
        assert_eq!((timings.count(), timings.sum()), (100, Duration::from_millis(5050)));
        for (per_mille, ms) in [(10, 1), (500, 50), (990, 99), (1000, 100)] {
            let (actual, expected) = (timings.quantile(per_mille), Duration::from_millis(ms));
            assert!(actual >= expected && actual <= expected * 9 / 8, "{per_mille}: {actual:?}");
        }
    }
}
