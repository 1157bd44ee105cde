//! Estimates how much of a stream's data was cached already. The protocol does not mark hits.

use crate::error::Result;
use crate::runtime;
use client::{BlockStatus, FileSystem};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::timeout;
use types::BlockId;

/// How long a worker may take to report how much of a block it holds.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// A block's cached bytes before the stream first fetched from it, minus those read since.
type UnreadBytes = OnceCell<Mutex<u64>>;

pub struct Hits {
    fs: FileSystem,
    file: Arc<client::Reader>,
    by_block: Mutex<HashMap<BlockId, Arc<UnreadBytes>>>,
}

impl Hits {
    pub fn new(fs: &FileSystem, file: &Arc<client::Reader>) -> Hits {
        Hits { fs: fs.clone(), file: file.clone(), by_block: Mutex::default() }
    }

    /// Measures the blocks of `range`, so that the stream's own read-ahead does not count as hits. Cancel-safe.
    pub async fn before_fetch(&self, range: &Range<u64>) -> Result<()> {
        for block in self.blocks_of(range) {
            self.take(block, 0).await?;
        }
        Ok(())
    }

    /// Records a read of `range`, and returns how many of its bytes were cached. Cancel-safe.
    pub async fn count(&self, range: &Range<u64>) -> Result<u64> {
        let mut total = 0;
        for block in self.blocks_of(range) {
            let wanted_bytes = range.end.min(block.offset + block.length) - range.start.max(block.offset);
            total += self.take(block, wanted_bytes).await?;
        }
        Ok(total)
    }

    fn blocks_of(&self, range: &Range<u64>) -> &[BlockStatus] {
        let blocks = &self.file.status().blocks;
        let rest = &blocks[blocks.partition_point(|block| block.offset + block.length <= range.start)..];
        &rest[..rest.partition_point(|block| block.offset < range.end)]
    }

    /// Takes up to `wanted_bytes` from the unread cached bytes of `block`.
    async fn take(&self, block: &BlockStatus, wanted_bytes: u64) -> Result<u64> {
        if self.file.status().cached_percent == 100 {
            return Ok(wanted_bytes);
        }
        let cell = self.by_block.lock().entry(block.block).or_default().clone();
        let mut unread_bytes = cell.get_or_try_init(|| self.measure(block.clone())).await?.lock();
        let taken_bytes = wanted_bytes.min(*unread_bytes);
        *unread_bytes -= taken_bytes;
        Ok(taken_bytes)
    }

    async fn measure(&self, block: BlockStatus) -> Result<Mutex<u64>> {
        let fs = self.fs.clone();
        let length = block.length;
        let query = move || async move { Ok(timeout(QUERY_TIMEOUT, fs.cached_bytes(&block)).await.unwrap_or(0)) };
        let cached_bytes = runtime::spawn(query).await?;
        // A fully cached block stays cached however often it is read.
        Ok(Mutex::new(if cached_bytes >= length { u64::MAX } else { cached_bytes }))
    }
}
