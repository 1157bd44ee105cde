//! The savings report: the bytes that clients read, the requests sent to the under stores, and their estimated cost.
//!
//! Workers, clients and the leader's own store requests add to the [`Ledger`]. The leader saves it to the replicated
//! history at an interval. A report is that history plus the part of the ledger that is not saved yet. See
//! `design/observability.md`.

pub use types::Usage;

use master_driver::Handle;
use master_shared::config::prices::{Estimate, Prices};
use master_shared::error::Error;
use master_ufs::ledger::{Advice, Ledger};
use meta::{Op, Resolution, UsageBucket};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use types::{Principal, UnixMs};

/// The longest period that a report covers. A longer period is shortened to this one.
pub const PERIOD_MAX: Duration = Duration::from_secs(366 * 86_400);
/// The longest periods that are reported by the minute and by the hour.
const MINUTES_UP_TO: Duration = Duration::from_secs(2 * 3_600);
const HOURS_UP_TO: Duration = Duration::from_secs(7 * 86_400);
/// How often the leader assigns new counts to the current minute.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);
/// The longest that a leader delays a shutdown or a transfer of leadership to save its counts.
const LAST_SAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum attempts of a report, which restarts if the ledger is saved while it reads the history.
const READ_ATTEMPTS: usize = 3;

#[derive(Clone, Debug)]
pub struct Report {
    /// The start of the period, rounded down to the resolution of the history.
    pub from: UnixMs,
    pub to: UnixMs,
    pub prices: Prices,
    pub total: Row,
    /// Sorted by path, with [`Usage::OTHERS`] last.
    pub namespaces: Vec<Row>,
    /// Their cost is part of the total, but of no namespace.
    pub cross_zone_bytes: u64,
    /// Estimated hit ratios. They describe the workers' recent reads, regardless of the period.
    pub advice: Option<Advice>,
}

#[derive(Clone, Debug)]
pub struct Row {
    /// Empty for the total.
    pub path: String,
    pub usage: Usage,
    pub estimate: Estimate,
}

/// The usage of the whole cluster during one step of a time series.
#[derive(Clone, Debug)]
pub struct Point {
    pub from: UnixMs,
    pub to: UnixMs,
    pub usage: Usage,
    pub estimate: Estimate,
}

impl Point {
    /// Converts one of this point's counts to a rate.
    pub fn per_second(&self, count: u64) -> f64 {
        // Counts arrive once a second, so a shorter step would exaggerate the rate.
        count as f64 * 1000.0 / (self.to.0 - self.from.0).max(1000) as f64
    }
}

pub struct Savings {
    handle: Handle,
    pub ledger: Arc<Ledger>,
}

impl Savings {
    pub fn new(handle: Handle, ledger: Arc<Ledger>) -> Savings {
        Savings { handle, ledger }
    }

    /// Returns the totals of the period that ends now. Cost: a scan of at most 400 records.
    pub fn report(&self, period: Duration) -> Result<Report, Error> {
        let shared = &self.handle.shared;
        let History { from, to, buckets, .. } = History::read(self, period)?;
        let mut all = UsageBucket::default();
        buckets.values().for_each(|bucket| all.merge(bucket));
        let prices = shared.config.prices.clone();
        let row = |path, usage| Row { path, usage, estimate: prices.estimate(&usage) };
        let cross_zone_bytes = all.cross_zone_bytes();
        let usage = all.total();
        let total = Row { path: String::new(), usage, estimate: prices.estimate_with_zones(&usage, cross_zone_bytes) };
        let namespaces = all.namespaces().map(|(path, usage)| row(path.clone(), *usage)).collect();
        Ok(Report { from, to, total, namespaces, cross_zone_bytes, prices, advice: self.ledger.advice(shared) })
    }

    /// Returns the period that ends now in equal steps, oldest first and without gaps. The last step ends now.
    pub fn series(&self, period: Duration) -> Result<Vec<Point>, Error> {
        let History { from, to, resolution, buckets } = History::read(self, period)?;
        let step_ms = resolution.step_ms();
        let point = |start: i64| {
            let usage = buckets.get(&UnixMs(start)).map(UsageBucket::total).unwrap_or_default();
            let cross_zone_bytes = buckets.get(&UnixMs(start)).map_or(0, UsageBucket::cross_zone_bytes);
            let estimate = self.handle.shared.config.prices.estimate_with_zones(&usage, cross_zone_bytes);
            Point { from: UnixMs(start), to: to.min(UnixMs(start + step_ms)), usage, estimate }
        };
        Ok((0..=(to.0 - from.0) / step_ms).map(|step| point(from.0 + step * step_ms)).collect())
    }

    /// Saves the ledger at the configured interval. The caller must poll this future only while this master leads.
    pub async fn run(&self) {
        let shared = &self.handle.shared;
        let Some(interval) = shared.config.savings_save_interval else { return };
        let mut due = shared.clock.monotonic() + interval;
        loop {
            shared.sleep(COLLECT_INTERVAL).await;
            self.ledger.collect(shared.clock.unix());
            if shared.clock.monotonic() >= due {
                if let Err(error) = self.save().await {
                    tracing::warn!(%error, "cannot save the usage history; the counts are kept for the next attempt");
                }
                due = shared.clock.monotonic() + interval;
            }
        }
    }

    /// Saves the ledger before this master gives up leadership, if that is possible within a second.
    pub async fn save_before_stepping_down(&self) {
        if self.handle.shared.leads() && self.handle.shared.config.savings_save_interval.is_some() {
            let outcome = tokio::time::timeout(LAST_SAVE_TIMEOUT, Box::pin(self.save())).await;
            if !matches!(outcome, Ok(Ok(()))) {
                tracing::info!("the latest counts of the savings report were not saved");
            }
        }
    }

    /// Journals the next batch of the ledger. Does nothing until the feature level supports usage records.
    async fn save(&self) -> Result<(), Error> {
        if self.handle.shared.check_feature(meta::Feature::USAGE).is_ok()
            && let Some(batch) = self.ledger.next_batch(&self.handle.shared)?
        {
            self.handle.submit(&Principal::system(), None, Op::RecordUsage(batch)).await?;
        }
        Ok(())
    }
}

/// The saved and unsaved usage of a period.
struct History {
    from: UnixMs,
    to: UnixMs,
    resolution: Resolution,
    buckets: BTreeMap<UnixMs, UsageBucket>,
}

impl History {
    fn read(savings: &Savings, period: Duration) -> Result<History, Error> {
        let shared = &savings.handle.shared;
        let resolution = match period {
            _ if period <= MINUTES_UP_TO => Resolution::Minute,
            _ if period <= HOURS_UP_TO => Resolution::Hour,
            _ => Resolution::Day,
        };
        let period_ms = i64::try_from(period.min(PERIOD_MAX).as_millis()).unwrap_or(i64::MAX);
        for _ in 0..READ_ATTEMPTS {
            let to = shared.clock.unix().max(UnixMs(0));
            let from = resolution.start_of(UnixMs(to.0 - period_ms));
            let (saved, unsaved) = savings.ledger.unsaved(shared, to)?;
            let (sequence, mut buckets) = shared
                .read_any(|read| Ok((meta::usage_sequence(read)?, meta::usage_history(read, resolution, from)?)))?;
            if sequence != saved {
                continue;
            }
            for (minute, usage) in unsaved {
                buckets.entry(resolution.start_of(minute)).or_default().merge(&usage);
            }
            buckets.retain(|start, _| (from..=to).contains(start));
            return Ok(History { from, to, resolution, buckets });
        }
        Err(Error::Starting("it is catching up with the usage history"))
    }
}
