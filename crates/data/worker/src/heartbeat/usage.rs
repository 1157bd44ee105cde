//! The part of a heartbeat that feeds the savings report.
//!
//! Every heartbeat carries the usage that no leader has recorded yet. A standby ignores it, so counts that accrue
//! during an election or a restart of the masters reach the next leader.

use crate::block_store::BlockStore;
use crate::metrics::Metrics;
use proto::admin::{CapacityEstimate, MountUsage};
use proto::convert::usage;
use std::collections::BTreeMap;
use std::time::Duration;
use tier::HitRatioEstimates;
use types::{Monotonic, MountId, Usage};

/// Each mount's usage since the worker started.
pub type Totals = BTreeMap<MountId, Usage>;

pub struct UsageReporter {
    /// The newest report that a leader has recorded.
    recorded: Receipt,
    report_count: u64,
    /// Cache space has been charged up to this time.
    charged_until: Monotonic,
}

/// The totals that one heartbeat reported.
#[derive(Clone, Default)]
pub struct Receipt {
    number: u64,
    totals: Totals,
    cross_zone_bytes: u64,
}

impl UsageReporter {
    pub fn new(now: Monotonic) -> UsageReporter {
        UsageReporter { recorded: Receipt::default(), report_count: 0, charged_until: now }
    }

    /// Returns the usage for a new heartbeat.
    pub fn report(&mut self, now: Monotonic, store: &BlockStore, metrics: &Metrics) -> (Vec<MountUsage>, Receipt) {
        let seconds = (now - self.charged_until).as_secs();
        if seconds > 0 {
            store.charge(seconds);
            self.charged_until = self.charged_until + Duration::from_secs(seconds);
        }
        let totals = metrics.spaces.usage();
        let unrecorded = totals.iter().filter_map(|(mount, total)| {
            usage::of_mount(*mount, *total - self.recorded.totals.get(mount).copied().unwrap_or_default())
        });
        let unrecorded = unrecorded.collect();
        self.report_count += 1;
        (unrecorded, Receipt { number: self.report_count, cross_zone_bytes: metrics.cross_zone_bytes.get(), totals })
    }

    /// Returns the bytes that crossed zones between the last recorded report and that of `receipt`.
    pub fn cross_zone_bytes(&self, receipt: &Receipt) -> u64 {
        receipt.cross_zone_bytes.saturating_sub(self.recorded.cross_zone_bytes)
    }

    /// Notes that a leader has recorded a heartbeat.
    pub fn mark_recorded(&mut self, receipt: Receipt) {
        if receipt.number > self.recorded.number {
            self.recorded = receipt;
        }
    }
}

pub fn capacity_estimate(report: HitRatioEstimates) -> CapacityEstimate {
    // The first estimate at each capacity is for the current policy.
    let hits = |percent| {
        let estimate = report.estimates.iter().find(|estimate| estimate.capacity_percent == percent);
        estimate.map_or(0, |estimate| estimate.hit_bytes)
    };
    CapacityEstimate {
        reads: report.read_bytes,
        half_hits: hits(50),
        current_hits: hits(100),
        double_hits: hits(200),
        quadruple_hits: hits(400),
        capacity_bytes: report.capacity_bytes,
        is_reliable: HitRatioEstimates::is_reliable(report.sampled, report.reads),
    }
}
