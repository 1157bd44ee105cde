//! The usage that this master has counted, and the part of it that is not in the replicated history yet.
//!
//! A count moves from a namespace's meter to the minute in which it is collected, then into a numbered batch, then into
//! the history. A batch is kept until the history's sequence number reaches its own, so a report sees each count once.

use master_shared::Shared;
use master_shared::error::Error;
use meta::{RecordUsage, Resolution, USAGE_NAMESPACES_MAX, UsageBucket};
use parking_lot::Mutex;
use proto::admin::{CapacityEstimate, MountUsage};
use proto::convert::usage;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use types::{Activity, MountId, OperationId, UnixMs, Usage, UsageMeter, WorkerId};

/// Maximum unsaved minutes that are stored separately, which bounds the size of a log entry. Older ones are merged.
const MINUTES_MAX: usize = 30;
/// Mount ids whose path is remembered, so that late reports about a deleted namespace keep its name.
const MOUNTS_MAX: usize = 4_096;
/// Client reports that are remembered in order to recognise a retry.
const REPORTS_MAX: usize = 4_096;

#[derive(Default)]
pub struct Ledger {
    state: Mutex<State>,
    estimates: Mutex<BTreeMap<WorkerId, CapacityEstimate>>,
    reports: Mutex<VecDeque<OperationId>>,
}

#[derive(Default)]
struct State {
    /// By namespace path: the meter, and its total at the last collection.
    accounts: BTreeMap<String, (Arc<UsageMeter>, Usage)>,
    mounts: BTreeMap<MountId, Arc<UsageMeter>>,
    minutes: BTreeMap<UnixMs, UsageBucket>,
    batch: Option<RecordUsage>,
}

/// The expected share of block reads that hit, from 0 to 1, at half, once, twice and four times the capacity.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Advice {
    pub half: f64,
    pub current: f64,
    pub double: f64,
    pub quadruple: f64,
    /// The current capacity. Workers before 0.5.0 are missing from it.
    pub capacity_bytes: u64,
    /// Whether most reads were on workers that have sampled enough of them.
    pub is_reliable: bool,
}

impl Ledger {
    /// Returns the meter of a mount's namespace, or that of [`Usage::OTHERS`] for an unknown mount.
    pub fn meter(&self, shared: &Shared, mount: MountId) -> Arc<UsageMeter> {
        let mut state = self.state.lock();
        if let Some(meter) = state.mounts.get(&mount) {
            return meter.clone();
        }
        let Ok(Some(mounted)) = shared.read_any(|read| meta::mount(read, mount)) else {
            return state.meter(Usage::OTHERS);
        };
        if state.mounts.len() >= MOUNTS_MAX {
            state.mounts.pop_first();
        }
        let meter = state.meter(mounted.path.as_str());
        state.mounts.insert(mount, meter.clone());
        meter
    }

    pub fn add(&self, shared: &Shared, mounts: &[MountUsage]) {
        for MountUsage { mount, usage } in mounts {
            self.meter(shared, MountId(*mount)).add(usage::from_wire(*usage));
        }
    }

    /// Adds a client's fallback reads, unless the report is a retry. Counts that no fallback produces are ignored.
    pub fn add_fallback(&self, shared: &Shared, user: &str, report: Option<OperationId>, mounts: &[MountUsage]) {
        if let Some(report) = report {
            let mut reports = self.reports.lock();
            if reports.contains(&report) {
                return;
            }
            if reports.len() >= REPORTS_MAX {
                reports.pop_front();
            }
            reports.push_back(report);
        }
        for MountUsage { mount, usage } in mounts {
            let reported = usage::from_wire(*usage);
            if let Ok(Some(mounted)) = shared.read_any(|read| meta::mount(read, MountId(*mount))) {
                let reads = reported.direct_requests;
                let direct_bytes = reported.fallback_bytes;
                let activity = Activity { reads, waited_reads: reads, direct_bytes, ..Activity::default() };
                shared.record_activity(user, &mounted.path, activity);
            }
            self.meter(shared, MountId(*mount)).add(Usage {
                direct_requests: reported.direct_requests,
                store_get_requests: reported.store_get_requests,
                store_head_requests: reported.store_head_requests,
                store_list_requests: reported.store_list_requests,
                store_read_bytes: reported.store_read_bytes,
                ..Usage::fallback(reported.fallback_bytes)
            });
        }
    }

    /// Adds bytes that a Hadoop connector read from a store. Their namespace and their requests are unknown.
    pub fn add_connector_fallback(&self, bytes: u64) {
        self.state.lock().meter(Usage::OTHERS).add(Usage { store_read_bytes: bytes, ..Usage::fallback(bytes) });
    }

    /// Adds bytes that crossed zones. They are dropped while an earlier release could take their row for a namespace.
    pub fn add_cross_zone(&self, shared: &Shared, bytes: u64) {
        if bytes > 0 && shared.feature_level() >= meta::LEVEL_ZONES {
            let mut state = self.state.lock();
            let (meter, _) = state.accounts.entry(Usage::CROSS_ZONE.to_owned()).or_default();
            meter.add(Usage { read_bytes: bytes, ..Usage::default() });
        }
    }

    pub fn set_estimate(&self, worker: WorkerId, estimate: CapacityEstimate) {
        self.estimates.lock().insert(worker, estimate);
    }

    /// Combines the estimates of the live workers. Returns `None` if they have seen no reads.
    pub fn advice(&self, shared: &Shared) -> Option<Advice> {
        self.advice_in(shared, None)
    }

    /// Like [`Ledger::advice`], for the workers of one zone if it is given.
    pub fn advice_in(&self, shared: &Shared, zone: Option<&str>) -> Option<Advice> {
        let mut estimates = self.estimates.lock();
        let registry = shared.registry.lock();
        estimates.retain(|worker, _| registry.is_live(*worker));
        let is_in_zone = |worker: WorkerId| zone.is_none() || registry.get(worker).is_some_and(|it| it.zone() == zone);
        let sum = |field: fn(&CapacityEstimate) -> u64| {
            let selected = estimates.iter().filter(|(worker, _)| is_in_zone(**worker));
            selected.map(|(_, estimate)| field(estimate) as f64).sum::<f64>()
        };
        let reads = sum(|estimate| estimate.reads);
        (reads > 0.0).then(|| Advice {
            half: sum(|estimate| estimate.half_hits) / reads,
            current: sum(|estimate| estimate.current_hits) / reads,
            double: sum(|estimate| estimate.double_hits) / reads,
            quadruple: sum(|estimate| estimate.quadruple_hits.max(estimate.double_hits)) / reads,
            capacity_bytes: sum(|estimate| estimate.capacity_bytes) as u64,
            is_reliable: sum(|estimate| if estimate.is_reliable { estimate.reads } else { 0 }) > reads / 2.0,
        })
    }

    /// Returns each namespace's usage since this process started.
    pub fn totals(&self) -> Vec<(String, Usage)> {
        self.state.lock().accounts.iter().map(|(path, (meter, _))| (path.clone(), meter.total())).collect()
    }

    /// Assigns the counts since the last collection to the minute of `now`.
    pub fn collect(&self, now: UnixMs) {
        self.state.lock().collect(now);
    }

    /// Returns the history's sequence number, and the minutes that the history lacks at that number.
    pub fn unsaved(&self, shared: &Shared, now: UnixMs) -> Result<(u64, Vec<(UnixMs, UsageBucket)>), Error> {
        let mut state = self.state.lock();
        let saved = state.settle(shared, now)?;
        let batch = state.batch.iter().flat_map(|batch| batch.minutes.clone());
        Ok((saved, batch.chain(state.minutes.clone()).collect()))
    }

    /// Returns the entry to propose: the previous one if it has not taken effect, or else the unsaved minutes.
    pub fn next_batch(&self, shared: &Shared) -> Result<Option<RecordUsage>, Error> {
        let mut state = self.state.lock();
        let saved = state.settle(shared, shared.clock.unix())?;
        if state.batch.is_none() && !state.minutes.is_empty() {
            let minutes = std::mem::take(&mut state.minutes).into_iter().collect();
            state.batch = Some(RecordUsage { sequence: saved + 1, minutes });
        }
        Ok(state.batch.clone())
    }
}

impl State {
    fn meter(&mut self, path: &str) -> Arc<UsageMeter> {
        let fits = self.accounts.len() < USAGE_NAMESPACES_MAX || self.accounts.contains_key(path);
        self.accounts.entry(if fits { path } else { Usage::OTHERS }.to_owned()).or_default().0.clone()
    }

    /// Collects new counts, drops a batch whose sequence number the history has reached, and returns the history's
    /// sequence number.
    fn settle(&mut self, shared: &Shared, now: UnixMs) -> Result<u64, Error> {
        self.collect(now);
        let saved = shared.read_any(meta::usage_sequence)?;
        self.batch.take_if(|batch| batch.sequence <= saved);
        Ok(saved)
    }

    fn collect(&mut self, now: UnixMs) {
        for (path, (meter, collected)) in &mut self.accounts {
            let total = meter.total();
            let new = total - std::mem::replace(collected, total);
            if !new.is_zero() {
                self.minutes.entry(Resolution::Minute.start_of(now)).or_default().add(path, new);
            }
        }
        if self.minutes.len() > MINUTES_MAX
            && let Some((_, oldest)) = self.minutes.pop_first()
            && let Some(mut next) = self.minutes.first_entry()
        {
            next.get_mut().merge(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsaved_usage_is_bounded_and_never_dropped() {
        let mut state = State::default();
        for minute in 0..1_000 {
            state.meter(&format!("/{minute}")).add(Usage { read_bytes: 1, ..Usage::default() });
            state.collect(UnixMs(minute * 60_000));
        }
        assert_eq!((state.minutes.len(), state.accounts.len()), (MINUTES_MAX, USAGE_NAMESPACES_MAX + 1));
        assert_eq!(state.minutes.values().map(|bucket| bucket.total().read_bytes).sum::<u64>(), 1_000);
    }
}
