//! Expires unused metadata.
//!
//! The leader logs accesses as one bit per file and period, and proposes idle inodes for expiry at a bounded rate. Each
//! master decides from the replicated records whether to drop them.

use super::{Core, Now, Origin};
use master_shared::config::ExpiryConfig;
use meta::{Done, Expire, Inode, LEVEL_DISTINCT_MTIME, NoteUse, Op, RecentAccesses, Reject};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;
use types::{ContainerId, InodeId, Monotonic};

/// Maximum number of accesses in one log entry.
const ACCESSES_PER_ENTRY: usize = 4_096;
/// Interval between access entries, unless enough accesses are pending to fill one.
const ACCESS_LOG_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of inodes that one entry may expire.
const INODES_PER_ENTRY: usize = 500;
/// Maximum number of expiry entries in flight.
const MAX_ENTRIES_IN_FLIGHT: usize = 2;
/// The scan pauses while this many unused inodes wait to be proposed.
const MAX_CANDIDATES: usize = 2_000;
/// Number of access periods into which [`ExpiryConfig::unused`] is divided.
const ACCESS_PERIODS: u64 = 4;

#[derive(Default)]
pub struct Expiry {
    /// Whether an access entry is in flight.
    is_logging_accesses: bool,
    accesses_logged_at: Option<Monotonic>,
    /// Unused inodes that the scan found and that are not proposed yet.
    candidates: VecDeque<(InodeId, ContainerId)>,
    /// The containers that each expiry entry in flight may drop, in proposal order.
    in_flight: VecDeque<Vec<ContainerId>>,
    /// Rate limiter balance: the number of inodes that may be proposed now, in thousandths.
    allowance: u128,
    last_tick: Monotonic,
}

impl Core {
    fn expiry_config(&self) -> Option<ExpiryConfig> {
        self.config.expiry.filter(|_| self.namespace.counters().rules >= LEVEL_DISTINCT_MTIME)
    }

    pub(super) fn begin_expiry(&mut self) {
        self.reset_expiry(self.config.expiry.is_some());
    }

    pub(super) fn end_expiry(&mut self) {
        self.reset_expiry(false);
    }

    fn reset_expiry(&mut self, is_enabled: bool) {
        self.expiry = Expiry::default();
        self.shared.access_tracker.reset(is_enabled);
        self.shared.expiry_guards.reset(is_enabled);
    }

    pub(super) fn tick_expiry(&mut self, now: Now) {
        let elapsed = now.mono - std::mem::replace(&mut self.expiry.last_tick, now.mono);
        let Some(config) = self.expiry_config().filter(|_| !self.is_behind) else { return };
        self.log_accesses(now, config);
        let max_allowance = u128::from(config.per_second) * 1000;
        let refill = u128::from(config.per_second) * elapsed.as_millis();
        self.expiry.allowance = (self.expiry.allowance + refill).min(max_allowance);
        while self.expiry.in_flight.len() < MAX_ENTRIES_IN_FLIGHT && !self.expiry.candidates.is_empty() {
            let limit = usize::try_from(self.expiry.allowance / 1000).unwrap_or(INODES_PER_ENTRY).min(INODES_PER_ENTRY);
            let count = self.expiry.candidates.len().min(limit);
            if count == 0 {
                break;
            }
            // An inode that a request is about to change counts as in use.
            let guards = &self.shared.expiry_guards;
            let unguarded =
                self.expiry.candidates.drain(..count).filter(|(_, container)| guards.try_begin_expiry(*container));
            let (inodes, containers): (Vec<InodeId>, Vec<ContainerId>) = unguarded.unzip();
            if inodes.is_empty() {
                continue;
            }
            self.expiry.allowance -= u128::try_from(inodes.len()).expect("an entry's inode count fits in u128") * 1000;
            self.expiry.in_flight.push_back(containers);
            self.queue_internal(now, Origin::Expire, Op::Expire(Expire { unused_ms: config.unused_ms(), inodes }));
        }
    }

    fn log_accesses(&mut self, now: Now, config: ExpiryConfig) {
        if self.expiry.is_logging_accesses {
            return;
        }
        let Ok(uses) = meta::tracking_periods(&self.shared.state.latest()) else { return };
        let age = self.stamper.age(now);
        let has_elapsed = |began: types::AgeMs| age.0.saturating_sub(began.0) >= config.unused_ms() / ACCESS_PERIODS;
        let starts_period = uses.times.last().is_none_or(|last| has_elapsed(last.began));
        let is_due = self.expiry.accesses_logged_at.is_none_or(|at| now.mono - at >= ACCESS_LOG_INTERVAL)
            || self.shared.access_tracker.pending_count() >= ACCESSES_PER_ENTRY;
        if !starts_period && !is_due {
            return;
        }
        self.expiry.accesses_logged_at = Some(now.mono);
        // The accesses so far belong to the period that ends. Later ones are recorded again in the new period.
        let containers = self.shared.access_tracker.take_pending(ACCESSES_PER_ENTRY);
        if starts_period {
            self.shared.access_tracker.start_period();
        }
        if starts_period || !containers.is_empty() {
            self.expiry.is_logging_accesses = true;
            self.queue_internal(
                now,
                Origin::RecordAccesses,
                Op::NoteUse(NoteUse { begins: starts_period, containers }),
            );
        }
    }

    /// Called when an access entry was applied or dropped. After a drop, a file may appear to have been unused for
    /// longer than it was.
    pub(super) fn access_entry_done(&mut self) {
        self.expiry.is_logging_accesses = false;
    }

    pub(super) fn expiry_entry_done(&mut self, outcome: &Result<Done, Reject>) {
        // Entries complete in the order in which they were proposed.
        let containers = self.expiry.in_flight.pop_front().unwrap_or_default();
        self.shared.expiry_guards.finish_expiry(&containers);
        if let Ok(Done::Collected { freed, .. }) = outcome {
            self.shared.metrics.metadata_expired.fetch_add(u64::from(*freed), Ordering::Relaxed);
        }
    }

    /// Returns the recent accesses against which the scan checks each inode, or None if nothing can expire now.
    pub(super) fn recent_accesses(&self, now: Now) -> Option<RecentAccesses> {
        let config = self.expiry_config()?;
        let uses = meta::tracking_periods(&self.shared.state.latest()).ok()?;
        RecentAccesses::new(&uses, self.stamper.age(now), config.unused_ms())
    }

    /// Returns whether the scan should pause until its candidates have been proposed.
    pub(super) fn is_expiry_queue_full(&self) -> bool {
        self.expiry.candidates.len() >= MAX_CANDIDATES
    }

    /// Queues a scanned inode for expiry if it is unused and can be reloaded from its under store.
    pub(super) fn queue_if_unused(&mut self, inode: &Inode, accesses: &mut RecentAccesses) {
        if !meta::is_reloadable(inode) || self.shared.access_tracker.was_accessed(inode.container) {
            return;
        }
        if let Ok(false) = accesses.contains(&self.shared.state.latest(), inode)
            && let Ok(false) = meta::is_synced_or_has_ttl(&self.shared.state.latest(), inode.id)
            && (meta::is_unchanged_since_load(inode)
                || meta::has_inherited_rights(&self.shared.state.latest(), inode).unwrap_or(false))
        {
            self.expiry.candidates.push_back((inode.id, inode.container));
        }
    }
}
