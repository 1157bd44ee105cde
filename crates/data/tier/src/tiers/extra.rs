//! Tracks extra copies: blocks that another worker also holds. They are the first victims once they have cooled.

use super::Tiers;
use crate::evict::{Move, Order};
use types::{BlockId, DirIndex};

/// An extra copy has cooled when it has not been open for this many seconds.
const COOLING_SECONDS: u64 = 60;

#[derive(Default)]
pub(super) struct ExtraCopies {
    pub bytes: u64,
    /// The evictable extra copies, by directory and by the second in which they were last closed.
    pub idle: Order<(DirIndex, u64)>,
    pub now_seconds: u64,
}

impl ExtraCopies {
    /// Returns the copies in `dir` that have cooled, the coldest first.
    pub fn cooled(&self, dir: DirIndex) -> impl Iterator<Item = BlockId> {
        self.idle.range((dir, 0), (dir, self.warm_since())).map(|(_, block)| block)
    }

    pub fn has_cooled(&self, block: BlockId) -> bool {
        self.idle.key_of(block).is_some_and(|(_, closed_at)| closed_at < self.warm_since())
    }

    fn warm_since(&self) -> u64 {
        self.now_seconds.saturating_sub(COOLING_SECONDS)
    }
}

impl Tiers {
    /// Marks a cached block as an extra copy, or as an ordinary one.
    pub fn set_extra(&mut self, block: BlockId, is_extra: bool) {
        self.update_info(block, |info| info.is_extra = is_extra);
    }

    /// Returns the eviction of the coldest extra copy, if it has cooled.
    pub fn plan_extra_eviction(&self) -> Option<Move> {
        let coldest = self.directories().filter_map(|dir| self.extra.cooled(dir.spec.index).next());
        let block = coldest.min_by_key(|block| self.last_access(*block))?;
        self.get(block).map(|info| Move::Evict { block, dir: info.dir, bytes: info.resident_bytes })
    }

    pub fn extra_bytes(&self) -> u64 {
        self.extra.bytes
    }
}
