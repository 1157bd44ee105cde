//! Finds the blocks whose readers queue on this worker. See `design/workers.md`.
//!
//! Reads add to a table of demand, which is evaluated once per [`WINDOW`]. Heartbeats carry the result to the leader,
//! which tells other workers to make an [`extra`] copy.

pub(crate) mod backlog;
pub(crate) mod extra;

use crate::sharded::{SHARDS, Sharded, block_key};
use hashbrown::HashMap;
use parking_lot::Mutex;
use proto::internal::HotBlock;
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use types::BlockId;

const WINDOW: Duration = Duration::from_secs(1);
/// A block is hot if this many readers wait for it on average.
const READERS_MIN: u64 = 4;
/// Readers must have requested a block this many times over. One reader with parallel requests needs no copy.
const REREADS_MIN: u64 = 4;
/// A block that serves fewer bytes in a window is quiet.
const WINDOW_BYTES_MIN: u64 = 1 << 20;
/// A block's history is dropped after this many quiet windows in a row.
const QUIET_WINDOWS_MAX: u8 = 3;
/// Limits the wait that one chunk counts for, because its reader may have paused.
const CHUNK_WAIT_MAX: Duration = Duration::from_secs(2);
/// Further blocks are ignored until the window ends. A hot block is likely to be among the first.
const TRACKED_BLOCKS_MAX: usize = 8_192;
const REPORTED_BLOCKS_MAX: usize = 16;

/// A cached chunk that was sent to a reader.
pub struct SentChunk {
    pub block: BlockId,
    pub block_bytes: u64,
    pub bytes: u64,
    /// The length of the read for its first cached chunk, and 0 for later ones.
    pub requested_bytes: u64,
    /// The time since the read's previous chunk.
    pub waited: Duration,
}

#[derive(Default)]
pub struct HotBlocks {
    demand: Sharded<HashMap<BlockId, Demand>>,
    latest: Mutex<Vec<HotBlock>>,
}

#[derive(Clone, Copy, Default)]
struct Demand {
    block_bytes: u64,
    /// Counted over all windows.
    requested_bytes: u64,
    sent_bytes: u64,
    waited: Duration,
    windows_left: u8,
}

/// The demand of one window for the blocks that are read repeatedly.
struct Window {
    blocks: Vec<(BlockId, Demand)>,
    /// The bytes sent of all tracked blocks.
    sent_bytes: u64,
}

impl HotBlocks {
    pub fn record(&self, chunk: &SentChunk) {
        let mut table = self.demand.lock(block_key(chunk.block));
        if table.len() < TRACKED_BLOCKS_MAX / SHARDS || table.contains_key(&chunk.block) {
            let demand = table.entry(chunk.block).or_default();
            demand.block_bytes = chunk.block_bytes;
            demand.requested_bytes = demand.requested_bytes.saturating_add(chunk.requested_bytes);
            demand.sent_bytes += chunk.bytes;
            demand.waited += chunk.waited.min(CHUNK_WAIT_MAX);
        }
    }

    /// Returns the hot blocks of the last window, hottest first.
    pub fn latest(&self) -> Vec<HotBlock> {
        self.latest.lock().clone()
    }

    /// Evaluates windows for as long as it is polled. Clients connect to `rpc_port`.
    pub async fn run(self: Arc<Self>, rpc_port: u16) {
        let mut started = Instant::now();
        loop {
            sleep(WINDOW).await;
            let (window, now) = (self.close_window(), Instant::now());
            let backlog = if window.blocks.is_empty() { 0 } else { backlog::measure(rpc_port).await.connections };
            *self.latest.lock() = window.hot_blocks(now - started, backlog);
            started = now;
        }
    }

    fn close_window(&self) -> Window {
        let mut window = Window { blocks: Vec::new(), sent_bytes: 0 };
        for shard in self.demand.shards() {
            shard.lock().retain(|block, demand| {
                let is_busy = demand.sent_bytes >= WINDOW_BYTES_MIN;
                if is_busy && demand.requested_bytes / REREADS_MIN >= demand.block_bytes {
                    window.blocks.push((*block, *demand));
                }
                window.sent_bytes += demand.sent_bytes;
                let windows_left = if is_busy { QUIET_WINDOWS_MAX } else { demand.windows_left.saturating_sub(1) };
                *demand = Demand { sent_bytes: 0, waited: Duration::ZERO, windows_left, ..*demand };
                windows_left > 0
            });
        }
        window
    }
}

impl Window {
    /// A long read waits in the worker. A short one fits the socket's buffer and waits there, so each block is also
    /// credited with its share of the `backlog` of connections.
    fn hot_blocks(&self, length: Duration, backlog: u64) -> Vec<HotBlock> {
        let mut hot = Vec::new();
        for (block, demand) in &self.blocks {
            let in_worker = u64::try_from(demand.waited.as_micros() / length.as_micros().max(1)).unwrap_or(u64::MAX);
            let readers = in_worker.max(backlog.saturating_mul(demand.sent_bytes) / self.sent_bytes);
            if readers >= READERS_MIN {
                let readers = u32::try_from(readers).unwrap_or(u32::MAX);
                hot.push(HotBlock { block: block.to_wire().cast_unsigned(), readers });
            }
        }
        hot.sort_by_key(|hot| (Reverse(hot.readers), hot.block));
        hot.truncate(REPORTED_BLOCKS_MAX);
        hot
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::ContainerId;

    const MIB: u64 = 1 << 20;

    /// Returns the reported readers after a window in which `reads` reads of a 16 MiB block each got one chunk.
    fn readers(table: &HotBlocks, reads: usize, requested_bytes: u64, waited: Duration, backlog: u64) -> Option<u32> {
        let block = ContainerId(1).block(0).expect("a small index");
        for _ in 0..reads {
            table.record(&SentChunk { block, block_bytes: 16 * MIB, bytes: MIB, requested_bytes, waited });
        }
        table.close_window().hot_blocks(WINDOW, backlog).first().map(|hot| hot.readers)
    }

    #[test]
    fn a_block_is_hot_only_if_several_readers_wait_for_the_same_bytes() {
        let table = HotBlocks::default;
        assert_eq!(readers(&table(), 16, 16 * MIB, WINDOW, 0), Some(16));
        assert_eq!(readers(&table(), 99, MIB, Duration::ZERO, 9), Some(9), "short reads wait in their sockets");
        assert_eq!(readers(&table(), 16, MIB, WINDOW, 16), None, "one reader with parallel requests");
        assert_eq!(readers(&table(), 99, 16 * MIB, WINDOW / 99, 1), None, "the worker keeps up");
    }

    #[test]
    fn a_quiet_block_is_forgotten() {
        let table = HotBlocks::default();
        assert!(readers(&table, 16, 16 * MIB, WINDOW, 0).is_some());
        for _ in 0..QUIET_WINDOWS_MAX {
            assert_eq!(readers(&table, 0, 0, WINDOW, 9), None);
        }
        assert!(table.demand.shards().all(|shard| shard.lock().is_empty()));
    }
}
