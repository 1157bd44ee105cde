//! Periodic work: collecting deleted inodes, dropping old operation outcomes, expiring abandoned incomplete files, and
//! scheduling metastore flushes.

use super::{Core, Now, Origin};
use master_shared::workers::locations::Cursor;
use meta::{Collect, Done, ExpireIncomplete, ForgetOperations, Op, Reject};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use types::{ContainerId, InodeId, LogIndex, Monotonic};

/// Number of inodes that one collection entry frees. It is small so that concurrent requests are barely delayed.
const COLLECT_BATCH: u32 = 200;
/// Maximum number of collection entries in flight. They start at ticks, which limits the rate to 20,000 inodes per
/// second.
const MAX_COLLECTIONS_IN_FLIGHT: usize = 2;
/// Number of operation outcomes that one entry drops. One such entry per tick drops 50,000 per second, which exceeds
/// the rate at which they are created.
const FORGET_BATCH: u32 = 1_000;
/// Number of incomplete files that one round examines.
const EXPIRE_BATCH: usize = 1_000;
/// Maximum number of detached directories that are queued in memory.
const MAX_QUEUED_DIRECTORIES: usize = 100_000;
/// Number of detached directories that one metastore read returns.
const SCAN_PAGE: usize = 1_000;
/// Number of location table pages that one tick compares with the namespace. Each takes some ten microseconds, and ten
/// million blocks take three to six minutes.
const AUDIT_PAGES_PER_TICK: usize = 4;
/// Maximum number of suspect containers in one round.
const MAX_SUSPECTS: usize = 10_000;
/// Interval between rounds. A round drops old outcomes, expires incomplete files and rechecks suspect containers.
const ROUND_INTERVAL: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct Housekeeping {
    /// Detached directories that wait for collection.
    queued: BTreeSet<InodeId>,
    collecting: BTreeSet<InodeId>,
    last_round: Option<Monotonic>,
    pub(super) sweep: super::sweep::Sweep,
    needs_rescan: bool,
    /// Whether there may be operation outcomes that are old enough to drop.
    has_old_outcomes: bool,
    /// Whether an entry that drops outcomes is in flight.
    is_forgetting: bool,
    /// The age of the oldest outcome at the previous check.
    oldest_outcome: Option<types::AgeMs>,
    /// The position of the audit in the location table.
    audit_cursor: Cursor,
    /// Containers that this round found in the location table but not in the namespace.
    suspects: Vec<ContainerId>,
    /// The suspects of the previous round.
    previous_suspects: Vec<ContainerId>,
}

impl Housekeeping {
    pub fn queue_collection(&mut self, inode: InodeId) {
        self.collecting.remove(&inode);
        self.queued.insert(inode);
    }
    /// Records the outcome of a collection entry, and returns the number of inodes that it freed.
    pub fn collection_done(&mut self, inode: InodeId, outcome: &Result<Done, Reject>) -> u64 {
        self.collecting.remove(&inode);
        let Ok(Done::Collected { freed, more }) = outcome else { return 0 };
        if *more {
            self.queued.insert(inode);
        }
        u64::from(*freed)
    }
    pub fn forget_done(&mut self) {
        self.is_forgetting = false;
    }
    /// Discards all state when this master stops leading. The next leader finds the remaining work by itself.
    pub fn reset(&mut self) {
        *self = Housekeeping::default();
    }
    /// Schedules a scan for detached directories when this master becomes the leader.
    pub fn resume(&mut self) {
        self.collecting.clear();
        self.is_forgetting = false;
        self.needs_rescan = true;
    }
}

impl Core {
    pub(super) fn tick_housekeeping(&mut self, now: Now) {
        if std::mem::take(&mut self.housekeeping.needs_rescan) {
            self.find_detached();
        }
        while self.housekeeping.collecting.len() < MAX_COLLECTIONS_IN_FLIGHT && !self.is_behind {
            let Some(directory) = self.housekeeping.queued.pop_first() else { break };
            self.housekeeping.collecting.insert(directory);
            let op = Op::Collect(Collect { directory, limit: COLLECT_BATCH });
            self.queue_internal(now, Origin::Collect(directory), op);
        }
        if self.housekeeping.last_round.is_none_or(|last| now.mono - last >= ROUND_INTERVAL) {
            self.housekeeping.last_round = Some(now.mono);
            self.expire_incomplete(now);
            self.sweep_system_directories(now);
            self.abort_stale_loads(now);
            self.recheck_suspects();
            (self.housekeeping.has_old_outcomes, self.housekeeping.oldest_outcome) = (true, None);
        }
        self.forget_old_outcomes(now);
        self.audit_locations();
        let detached = self.housekeeping.queued.len() + self.housekeeping.collecting.len();
        self.shared.metrics.detached.store(u64::try_from(detached).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Flushes the metastore after enough entries. Followers do so too, because a restart replays all unflushed
    /// entries.
    pub(super) fn flush_if_due(&mut self) {
        let unflushed = self.shared.applied().0.saturating_sub(self.shared.state.store().flushed().0);
        if unflushed >= self.config.checkpoint_entries {
            self.flush();
        }
    }

    /// Queues a bounded number of the directories that were detached under earlier leaders.
    fn find_detached(&mut self) {
        let mut after = None;
        while self.housekeeping.queued.len() < MAX_QUEUED_DIRECTORIES {
            let Ok(page) = meta::detached(&self.shared.state.latest(), after, SCAN_PAGE) else { return };
            after = page.last().copied();
            let is_full = page.len() == SCAN_PAGE;
            self.housekeeping.queued.extend(page);
            if !is_full {
                return;
            }
        }
        self.housekeeping.needs_rescan = true;
    }

    /// Returns the cluster age at `duration` before now.
    pub(super) fn age_before(&self, now: Now, duration: Duration) -> types::AgeMs {
        let duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        types::AgeMs(self.stamper.age(now).0.saturating_sub(duration_ms))
    }

    /// Drops old operation outcomes, one entry after another until none are left, to keep up with new ones.
    fn forget_old_outcomes(&mut self, now: Now) {
        if !self.housekeeping.has_old_outcomes || self.housekeeping.is_forgetting || self.is_behind {
            return;
        }
        let before = self.age_before(now, self.config.operation_retention);
        let oldest = self.namespace.oldest_operation(&self.shared.state.latest()).ok().flatten();
        // An undecided operation stays regardless of its age. The next round checks it again.
        let is_stuck = oldest == std::mem::replace(&mut self.housekeeping.oldest_outcome, oldest);
        self.housekeeping.has_old_outcomes = oldest.is_some_and(|age| age < before) && !is_stuck;
        if self.housekeeping.has_old_outcomes {
            self.housekeeping.is_forgetting = true;
            self.queue_internal(
                now,
                Origin::ForgetOperations,
                Op::ForgetOperations(ForgetOperations { before, limit: FORGET_BATCH }),
            );
        }
    }

    fn expire_incomplete(&mut self, now: Now) {
        let cutoff = self.age_before(now, self.config.incomplete_expiry);
        let Ok(stale) = meta::incomplete_before(&self.shared.state.latest(), cutoff, None, EXPIRE_BATCH) else {
            return;
        };
        for (_, container) in stale {
            // A file with an open stream is kept: workers still report its blocks. Drafts have their own lease.
            if self.shared.streams.lock().is_live(container, now.mono)
                || meta::is_draft(&self.shared.state.latest(), container).unwrap_or(true)
            {
                continue;
            }
            self.queue_internal(now, Origin::Housekeeping, Op::ExpireIncomplete(ExpireIncomplete { container }));
        }
    }

    /// Compares a part of the location table with the namespace. A block report that races with a delete may leave a
    /// stale location until the report's handler checks again. A location that is still there a round later is drift.
    fn audit_locations(&mut self) {
        if self.housekeeping.suspects.len() >= MAX_SUSPECTS {
            return;
        }
        let (containers, next_cursor) =
            self.shared.locations.containers(self.housekeeping.audit_cursor, AUDIT_PAGES_PER_TICK);
        self.housekeeping.audit_cursor = next_cursor.unwrap_or_default();
        if next_cursor.is_none() {
            self.shared.metrics.location_audits.fetch_add(1, Ordering::Relaxed);
        }
        let deleted: Vec<ContainerId> =
            containers.into_iter().filter(|container| self.is_deleted(*container)).collect();
        self.housekeeping.suspects.extend(deleted);
    }

    /// Removes and counts the previous round's suspects that are still missing from the namespace.
    fn recheck_suspects(&mut self) {
        let next = std::mem::take(&mut self.housekeeping.suspects);
        for container in std::mem::replace(&mut self.housekeeping.previous_suspects, next) {
            if self.is_skipped(container) {
                self.quarantine(container);
                continue;
            }
            let workers =
                if self.is_deleted(container) { self.shared.locations.remove_container(container) } else { Vec::new() };
            if !workers.is_empty() {
                tracing::error!(%container, "the location table held a container that is not in the namespace; report this");
                self.shared.metrics.location_drift.fetch_add(1, Ordering::Relaxed);
            }
            for (worker, blocks) in workers {
                self.shared.registry.lock().queue_free(worker, container, blocks);
            }
        }
    }

    /// Quarantines blocks that were recorded before this master learned that their container id was skipped.
    fn quarantine(&self, container: ContainerId) {
        let locations = self.shared.locations.of(container);
        self.shared.locations.remove_container(container);
        let mut registry = self.shared.registry.lock();
        for (block, worker, bytes) in
            locations.into_iter().filter_map(|(index, worker, bytes)| Some((container.block(index)?, worker, bytes)))
        {
            registry.quarantine(worker, block, bytes);
        }
    }

    fn is_skipped(&self, container: ContainerId) -> bool {
        meta::skipped_containers(&self.shared.state.latest()).is_ok_and(|skipped| skipped.contains(container))
    }

    /// Returns whether the container was allocated and no longer belongs to a file.
    fn is_deleted(&self, container: ContainerId) -> bool {
        container < self.namespace.counters().next_container && !self.shared.state.is_live(container)
    }

    /// Returns the number of log entries that a restart would replay.
    pub fn unflushed_entries(&self) -> u64 {
        let LogIndex(applied) = self.shared.applied();
        applied.saturating_sub(self.shared.state.store().flushed().0)
    }
}
