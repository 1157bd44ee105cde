//! The part of a heartbeat that feeds the savings report.
//!
//! Every heartbeat carries the usage that no leader has recorded yet. A standby ignores it, so counts that accrue during
//! an election or a restart of the masters reach the next leader.

use crate::block_store::BlockStore;
use crate::metrics::Metrics;
use proto::admin::{CapacityEstimate, MountUsage};
use proto::convert::usage;
use std::collections::BTreeMap;
use std::time::Duration;
use tier::Outlook;
use types::{Monotonic, MountId, Usage};

/// Each mount's usage since the worker started.
pub type Totals = BTreeMap<MountId, Usage>;

pub struct UsageReporter {
    /// The totals of the newest heartbeat that a leader recorded, and its number.
    recorded: (u64, Totals),
    reports: u64,
    /// Cache space has been charged up to this time.
    charged_until: Monotonic,
}

/// The state that one heartbeat reported.
#[derive(Clone)]
pub struct Receipt(u64, Totals);

impl UsageReporter {
    pub fn new(now: Monotonic) -> UsageReporter {
        UsageReporter { recorded: (0, Totals::new()), reports: 0, charged_until: now }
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
            usage::of_mount(*mount, *total - self.recorded.1.get(mount).copied().unwrap_or_default())
        });
        let unrecorded = unrecorded.collect();
        self.reports += 1;
        (unrecorded, Receipt(self.reports, totals))
    }

    /// Notes that a leader has recorded a heartbeat.
    pub fn recorded(&mut self, Receipt(number, totals): Receipt) {
        if number > self.recorded.0 {
            self.recorded = (number, totals);
        }
    }
}

pub fn capacity_estimate(outlook: Outlook) -> CapacityEstimate {
    // The first estimate at each capacity is for the current policy.
    let hits = |percent| outlook.estimates.iter().find(|one| one.capacity_percent == percent).map_or(0, |one| one.hits);
    CapacityEstimate { reads: outlook.reads, half_hits: hits(50), current_hits: hits(100), double_hits: hits(200) }
}
