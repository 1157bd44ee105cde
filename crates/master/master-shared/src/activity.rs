//! The leader's history of recent reads, from workers' heartbeats, clients' reports and its own waiting calls.
//!
//! It is a queue of short intervals with one bounded table each. A new leader starts with an empty history.

use crate::Shared;
use parking_lot::Mutex;
use proto::admin::{Saturation, StoreLoad, WorkerActivity};
use proto::convert;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use types::{Activity, ActivityTable, GfsPath, Monotonic, MountId, WorkerId};

/// The time that the history covers.
pub const HISTORY: Duration = Duration::from_secs(300);
const INTERVAL: Duration = Duration::from_secs(5);
/// How long saturation is remembered while reads go on, once a saturated cluster has gained a worker.
const SATURATION_AFTER_RELIEF: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct ActivityHistory {
    /// Oldest first. A report shares the intervals, so that it adds them up without the lock.
    intervals: Mutex<VecDeque<Arc<Interval>>>,
    /// When a worker last started while the history showed a saturated one.
    relieved_at: Mutex<Option<Monotonic>>,
}

/// The activity since `start`.
#[derive(Clone, Default)]
pub struct Interval {
    pub start: Monotonic,
    pub table: ActivityTable,
    pub stores: BTreeMap<MountId, StoreLoad>,
    pub workers: BTreeMap<WorkerId, Saturation>,
}

impl ActivityHistory {
    pub fn record_worker(&self, now: Monotonic, worker: WorkerId, report: &WorkerActivity) {
        self.update(now, |interval| {
            for row in &report.rows {
                let directory = GfsPath::parse(&row.directory).unwrap_or_else(|_| GfsPath::root());
                interval.table.add(&row.user, &directory, convert::activity::from_wire(row.counts, row.waited_reads));
            }
            report.stores.iter().for_each(|load| interval.add_load(load));
            if let Some(saturation) = report.saturation.as_ref().filter(|it| **it != Saturation::default()) {
                interval.add_saturation(worker, saturation);
            }
        });
    }

    /// Shortens the memory of saturation, which the new worker may end. That takes a while, because its copies share
    /// the saturated link or disk.
    pub fn record_new_worker(&self, now: Monotonic) {
        if self.intervals.lock().iter().any(|interval| !interval.workers.is_empty()) {
            *self.relieved_at.lock() = Some(now);
        }
    }

    /// Adds up the intervals that overlap the `period` before `now`. With `only_user`, omits the reads of all others.
    pub fn sum(&self, now: Monotonic, period: Duration, only_user: Option<&str>) -> Interval {
        let intervals = self.intervals.lock().clone();
        let mut sum = Interval { start: now, ..Interval::default() };
        for interval in intervals.iter().filter(|interval| now - interval.start < period + INTERVAL) {
            sum.start = sum.start.min(interval.start);
            sum.table.merge(&interval.table, |user| only_user.is_none_or(|only| only == user));
            interval.stores.values().for_each(|load| sum.add_load(load));
            interval.workers.iter().for_each(|(worker, saturation)| sum.add_saturation(*worker, saturation));
        }
        sum
    }

    fn update(&self, now: Monotonic, change: impl FnOnce(&mut Interval)) {
        let mut intervals = self.intervals.lock();
        if intervals.back().is_none_or(|last| now - last.start >= INTERVAL) {
            intervals.retain(|interval| now - interval.start < HISTORY);
            if self.relieved_at.lock().is_some_and(|at| now - at < HISTORY) {
                let older = intervals.iter_mut().filter(|interval| now - interval.start > SATURATION_AFTER_RELIEF);
                for interval in older.filter(|interval| !interval.workers.is_empty()) {
                    Arc::make_mut(interval).workers.clear();
                }
            }
            if let Some(last) = intervals.back_mut() {
                Arc::make_mut(last).table.summarize(ActivityTable::RESOLUTION);
            }
            intervals.push_back(Arc::new(Interval { start: now, ..Interval::default() }));
        }
        change(Arc::make_mut(intervals.back_mut().expect("the current interval exists")));
    }
}

impl Interval {
    fn add_load(&mut self, load: &StoreLoad) {
        let sum = self.stores.entry(MountId(load.mount)).or_default();
        sum.mount = load.mount;
        sum.reads = sum.reads.saturating_add(load.reads);
        sum.throttled_reads = sum.throttled_reads.saturating_add(load.throttled_reads);
    }

    fn add_saturation(&mut self, worker: WorkerId, saturation: &Saturation) {
        let sum = self.workers.entry(worker).or_default();
        sum.network_ms = sum.network_ms.saturating_add(saturation.network_ms);
        sum.disk_ms = sum.disk_ms.saturating_add(saturation.disk_ms);
        sum.cpu_ms = sum.cpu_ms.saturating_add(saturation.cpu_ms);
    }
}

impl Shared {
    /// Records activity that no worker sees.
    pub fn record_activity(&self, user: &str, directory: &GfsPath, activity: Activity) {
        self.activity.update(self.clock.monotonic(), |interval| interval.table.add(user, directory, activity));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_is_bounded_and_a_sum_covers_the_period_that_it_states() {
        let history = ActivityHistory::default();
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let read = Activity { reads: 1, ..Activity::default() };
        for second in 0..1_002 {
            history.update(at(second), |interval| interval.table.add("ann", &GfsPath::root(), read));
        }
        assert_eq!(history.intervals.lock().len(), 60);
        let sum = history.sum(at(1_002), Duration::from_secs(10), None);
        assert_eq!((sum.start, sum.table.total().reads), (at(990), 12));
        assert_eq!(history.sum(at(1_002), HISTORY, Some("bob")).table.total().reads, 0);
        assert_eq!(history.sum(at(2_000), HISTORY, None).table.total().reads, 0);
    }

    #[test]
    fn only_a_worker_that_starts_after_a_saturation_shortens_its_memory() {
        let history = ActivityHistory::default();
        let at = |seconds| Monotonic(Duration::from_secs(seconds));
        let saturated_ms_after = |seconds: std::ops::Range<u64>, network_ms| {
            let saturation = Some(Saturation { network_ms, ..Saturation::default() });
            let report = WorkerActivity { saturation, ..WorkerActivity::default() };
            seconds.clone().for_each(|second| history.record_worker(at(second), WorkerId(1), &report));
            history.sum(at(seconds.end), HISTORY, None).workers.values().map(|it| it.network_ms).sum::<u64>()
        };
        assert_eq!(saturated_ms_after(0..10, 0), 0);
        history.record_new_worker(at(10));
        saturated_ms_after(10..40, 1_000);
        assert_eq!(saturated_ms_after(40..100, 0), 30_000);
        history.record_new_worker(at(100));
        assert_eq!(saturated_ms_after(100..115, 1_000), 15_000);
        assert_eq!(saturated_ms_after(115..140, 0), 0);
    }
}
