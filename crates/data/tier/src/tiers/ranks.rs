//! Applies the adaptive policy to a worker's directories and namespaces.

use super::{Class, NamespaceIndex, Tiers};
use crate::access::{AccessEvent, AccessKind};
use crate::evict::{Ageing, Eviction, Mode, Pool, Rank, Rules, ShareStatus, Status, StatusBytes, Urgency};
use types::{BlockId, DirIndex};

/// A namespace replaces its own blocks once it is within 1/N of its maximum share.
const NEAR_LIMIT_DIVISOR: u64 = 16;
/// A decision about warming visits this many of a directory's victims, and takes them as a sample of the rest.
const WARMING_VICTIMS_MAX: usize = 256;
/// A warming job starts soon after 128 misses, so this many of the latest first reads may belong to its data set.
const TRIGGER_READS: u64 = 160;
/// Their duration is extrapolated from this many, because each worker sees only some of them.
const SAMPLED_READS: usize = 32;
/// The files of such a data set have at most 4 MiB.
const TRIGGER_BYTES_MAX: u64 = TRIGGER_READS * (4 << 20);

/// The blocks that warming may replace.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cold {
    /// Those that have been idle for an hour.
    Idle,
    /// Also those that were never reused, and are older than the data set that is being read.
    IdleOrOneOff,
    /// Also those that were never reused, of any data set.
    IdleOrNeverReused,
}

impl Tiers {
    /// Ranks a block after a client has read, written or loaded it. Prefetches, migrations and scrubs are no events.
    pub fn record(&mut self, event: &AccessEvent) {
        let Some(entry) = self.blocks.get(&event.block).copied() else { return };
        let namespace = entry.info.space;
        if entry.info.class != Class::Evictable || !self.is_adaptive(namespace) {
            return;
        }
        let pool = self.pool(Some(namespace));
        let mut oldest_age = None;
        if entry.rank.status == Status::Unread && event.what.is_read() {
            oldest_age = self.oldest_rival(namespace, self.adaptive.ageing(&pool));
            if self.first_reads.len() == SAMPLED_READS {
                self.first_reads.pop_front();
            }
            self.first_reads.push_back(self.adaptive.now);
        }
        let rank = self.adaptive.record(event, entry.rank, &pool, oldest_age);
        if event.what == AccessKind::Loaded {
            self.mark_loaded(event.block);
        }
        if entry.is_in_order() || rank.status != entry.rank.status {
            self.update_entry(event.block, |entry| entry.rank = rank);
        } else if let Some(entry) = self.blocks.get_mut(&event.block) {
            // A warm read changes no total and no order.
            entry.rank = rank;
        }
    }

    pub(super) fn mark_loaded(&mut self, block: BlockId) {
        if let Some(entry) = self.blocks.get_mut(&block) {
            entry.is_loaded = true;
        }
    }

    /// Makes `block` the next victim, so that another can take its place through [`Tiers::keep`]. Returns its bytes.
    ///
    /// Returns 0 and changes nothing if the block is pinned or loaded, or if it has no lasting place to give up.
    pub fn yield_place(&mut self, block: BlockId) -> u64 {
        let Some(entry) = self.blocks.get(&block).copied() else { return 0 };
        let is_kept_by_user = entry.info.class != Class::Evictable || entry.is_loaded;
        let is_leaving = entry.info.is_extra || matches!(entry.rank.status, Status::Rejected | Status::Passing);
        let evicts_rejected_first = self.is_adaptive(entry.info.space) && self.mode() != Mode::Open;
        if is_kept_by_user || is_leaving || !evicts_rejected_first {
            return 0;
        }
        // The newest rejected block outside the window leaves first.
        let time = self.rules(Some(entry.info.space)).window_start.saturating_sub(1);
        self.update_entry(block, |entry| entry.rank = Rank { status: Status::Rejected, time, repeats: 0 });
        entry.info.resident_bytes
    }

    /// Ranks `block` as reused data that has just been read.
    pub fn keep(&mut self, block: BlockId) {
        self.adaptive.history.forget(block);
        let rank = self.adaptive.next_rank(Status::Reused, 0);
        self.update_entry(block, |entry| entry.rank = rank);
    }

    pub fn mode(&self) -> Mode {
        self.adaptive.mode
    }

    /// Sets the mode of the adaptive policy. [`crate::Advisor::mode`] chooses it.
    pub fn set_mode(&mut self, mode: Mode) {
        self.adaptive.mode = mode;
    }

    /// Returns whether `block` was read and then evicted, as far as the adaptive policy remembers.
    pub fn was_evicted(&self, block: BlockId) -> bool {
        self.adaptive.history.gap(block, self.adaptive.now).is_some()
    }

    /// Returns whether automatic warming may add `bytes` to a namespace: into spare space, or in place of cold blocks.
    pub fn may_warm(&self, namespace: NamespaceIndex, bytes: u64) -> bool {
        self.can_free(namespace, bytes, Cold::IdleOrOneOff)
    }

    /// Like [`Tiers::may_warm`], for a block that [`Tiers::was_evicted`]. Its data set may not fit, and the blocks that
    /// were read once may belong to it.
    pub fn may_warm_again(&self, namespace: NamespaceIndex, bytes: u64) -> bool {
        self.can_free(namespace, bytes, Cold::Idle)
    }

    /// Like [`Tiers::may_warm`], for a job that has not started, and whose data set is therefore unknown.
    pub fn may_start_warming(&self, namespace: NamespaceIndex, bytes: u64) -> bool {
        self.can_free(namespace, bytes, Cold::IdleOrNeverReused)
    }

    fn can_free(&self, namespace: NamespaceIndex, bytes: u64, cold: Cold) -> bool {
        let mut missing_bytes = bytes.saturating_sub(self.spare_bytes(namespace));
        if missing_bytes > 0 && self.is_adaptive(namespace) {
            for dir in self.active_directories().filter(|dir| dir.is_writable()) {
                missing_bytes -= self.cold_bytes(dir.spec.index, namespace, missing_bytes, cold);
            }
        }
        missing_bytes == 0
    }

    /// Returns how many of the next `wanted_bytes` that `dir` would evict for a warming job are cold.
    fn cold_bytes(&self, dir: DirIndex, namespace: NamespaceIndex, wanted_bytes: u64, cold: Cold) -> u64 {
        let rules = |group| Rules { is_loading: true, ..self.rules(group) };
        let now = self.adaptive.now;
        let read_interval = self.first_reads.front().map_or(0, |time| (now - time) / SAMPLED_READS as u64);
        let triggered_at = now.saturating_sub(read_interval.saturating_mul(TRIGGER_READS).min(TRIGGER_BYTES_MAX));
        let data_set_start = triggered_at.min(rules(Some(namespace)).awaited_since);
        let victims = match self.reached_limit(namespace) {
            Some(_) => self.orders[usize::from(dir.0)].victims_of(namespace, rules(Some(namespace)), self.sizes()),
            None => self.victims_by(dir, rules),
        };
        let mut cold_bytes = 0;
        for (visited, (urgency, block)) in victims.enumerate() {
            if visited == WARMING_VICTIMS_MAX {
                return if cold_bytes > 0 { wanted_bytes } else { 0 };
            }
            let entry = &self.blocks[&block];
            let is_one_off = match cold {
                Cold::Idle => false,
                Cold::IdleOrOneOff => urgency <= Urgency::NeverReused && entry.rank.time < data_set_start,
                Cold::IdleOrNeverReused => urgency == Urgency::NeverReused,
            };
            if cold_bytes >= wanted_bytes || (self.is_guaranteed(block) && entry.info.space != namespace) {
                break;
            } else if is_one_off || self.is_idle_for_an_hour(entry) {
                cold_bytes += entry.info.resident_bytes;
            } else if urgency != Urgency::Rejected {
                break;
            }
        }
        cold_bytes.min(wanted_bytes)
    }

    /// Returns the rules for the victims of a namespace with a share, or for those of all others.
    pub(super) fn rules(&self, namespace: Option<NamespaceIndex>) -> Rules {
        self.adaptive.rules(&self.pool(namespace))
    }

    pub(super) fn is_adaptive(&self, namespace: NamespaceIndex) -> bool {
        self.shares.get(&namespace).map_or(self.settings.eviction, |share| share.eviction) == Eviction::Adaptive
    }

    /// Returns the maximum share of a namespace in bytes, if that rather than the cache's capacity limits it.
    fn reached_limit(&self, namespace: NamespaceIndex) -> Option<u64> {
        let limit_bytes = self.shares.get(&namespace)?.most.of(self.shareable_bytes());
        let is_near = self.evictable_bytes(namespace) >= limit_bytes - limit_bytes / NEAR_LIMIT_DIVISOR;
        (is_near && limit_bytes < self.shareable_bytes()).then_some(limit_bytes)
    }

    /// Returns the namespaces whose blocks compete with those of `namespace`, including itself.
    fn rivals(&self, namespace: Option<NamespaceIndex>) -> impl Iterator<Item = NamespaceIndex> {
        let is_alone = namespace.is_some_and(|namespace| self.reached_limit(namespace).is_some());
        let can_lose = |other| self.is_adaptive(other) && self.share_status(other, 0) != ShareStatus::Guaranteed;
        let all = (0..).map(NamespaceIndex).take(self.namespace_bytes.len());
        all.filter(move |other| Some(*other) == namespace || (!is_alone && can_lose(*other)))
    }

    fn pool(&self, namespace: Option<NamespaceIndex>) -> Pool {
        let mut bytes = StatusBytes::default();
        for rival in self.rivals(namespace) {
            bytes += self.namespace_bytes[usize::from(rival.0)].evictable;
        }
        let limit_bytes = namespace.and_then(|namespace| self.reached_limit(namespace));
        Pool { capacity_bytes: limit_bytes.unwrap_or_else(|| self.shareable_bytes()), bytes }
    }

    /// Returns the greatest age of a block that a block of `namespace` could replace.
    fn oldest_rival(&self, namespace: NamespaceIndex, ageing: Ageing) -> Option<u64> {
        let ages = |rival| self.orders.iter().filter_map(move |groups| groups.oldest_age(rival, ageing));
        self.rivals(Some(namespace)).flat_map(ages).max()
    }
}
