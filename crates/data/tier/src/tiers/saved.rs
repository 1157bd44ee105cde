//! Exports and restores the knowledge of the adaptive policy, so that a restart keeps the eviction order.

use super::Tiers;
use crate::evict::{Mode, Rank, Status};
use serde::{Deserialize, Serialize};
use types::BlockId;

/// No worker reaches this time, and sums of a few such times cannot overflow.
const TIME_MAX: u64 = 1 << 60;
/// A second row with this status marks a block that a user has loaded. Releases that do not know it skip the row.
const LOADED: u8 = u8::MAX;

/// A part of the saved order. Parts are stored on disk: do not add or reorder fields without a new format.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OrderPart {
    now: u64,
    tick_bytes: u64,
    mode: Mode,
    cached: Vec<CachedBlock>,
    evicted: Vec<EvictedBlock>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct CachedBlock {
    block: i64,
    status: u8,
    time: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct EvictedBlock {
    key: u32,
    tick: u32,
}

/// The position of an export that proceeds while the cache is in use.
#[derive(Default)]
pub struct OrderCursor {
    last_block: Option<BlockId>,
    last_key: Option<u32>,
}

impl Tiers {
    /// Returns a number that changes whenever the order does.
    pub fn order_version(&self) -> u64 {
        self.adaptive.now
    }

    /// Returns the next part of the order, with at most `limit` cached and evicted blocks each, or `None` at the end.
    pub fn export_order(&self, cursor: &mut OrderCursor, limit: usize) -> Option<OrderPart> {
        let history = &self.adaptive.history;
        let mut part = OrderPart {
            now: self.adaptive.now,
            tick_bytes: history.tick_bytes,
            mode: self.adaptive.mode,
            cached: Vec::new(),
            evicted: Vec::new(),
        };
        for (block, entry) in self.blocks.after(cursor.last_block).take(limit) {
            let Rank { status, time, .. } = entry.rank;
            part.cached.push(CachedBlock { block: block.to_wire(), status: status as u8, time });
            part.cached.extend(entry.is_loaded.then(|| CachedBlock { block: block.to_wire(), status: LOADED, time }));
            cursor.last_block = Some(*block);
        }
        for (&key, &tick) in history.ticks.after(cursor.last_key).take(limit) {
            part.evicted.push(EvictedBlock { key, tick });
            cursor.last_key = Some(key);
        }
        (!part.cached.is_empty() || !part.evicted.is_empty()).then_some(part)
    }

    /// Restores a saved order after all blocks have been adopted. Blocks that it does not list were cached later, so
    /// they count as the most recent new data.
    pub fn restore_order(&mut self, parts: impl Iterator<Item = OrderPart>) {
        let mut restored = Vec::new();
        let mut saved_at = 0;
        for part in parts.filter(|part| part.now < TIME_MAX && part.tick_bytes > 0) {
            saved_at = saved_at.max(part.now);
            self.adaptive.history.tick_bytes = part.tick_bytes;
            self.adaptive.mode = part.mode;
            for EvictedBlock { key, tick } in part.evicted {
                self.adaptive.history.ticks.insert(key, tick);
            }
            for CachedBlock { block, status, time } in part.cached {
                let Some(block) = BlockId::from_wire(block) else { continue };
                if status == LOADED {
                    self.mark_loaded(block);
                }
                let Some(&status) = Status::ALL.get(usize::from(status)) else { continue };
                self.update_entry(block, |entry| entry.rank = Rank { status, time: time.min(part.now), repeats: 0 });
                restored.push(block);
            }
        }
        if saved_at == 0 {
            return;
        }
        self.adaptive.now = saved_at;
        restored.sort_unstable();
        let mut later: Vec<_> = self.blocks.keys().copied().filter(|it| restored.binary_search(it).is_err()).collect();
        later.sort_by_cached_key(|block| self.last_access(*block));
        for block in later {
            let rank = self.adaptive.next_rank(Status::New, self.blocks[&block].info.resident_bytes);
            self.update_entry(block, |entry| entry.rank = rank);
        }
    }
}
