//! Hands over a partly cached block: one worker lists its ranges, and another copies them.

use super::task::{block_id, block_length};
use crate::block_store::{BlockStore, Lease};
use crate::error::WorkerError;
use crate::peers::ChunkStream;
use crate::read::Reads;
use bytes::BytesMut;
use futures::stream::TryStreamExt;
use proto::internal::{CopyRangesTask, PieceRange};
use tier::PIECE_BYTES;
use types::{BlockId, Principal};

/// Bounds the size of a task. It covers any pattern in a block of 512 MiB.
const RANGES_MAX: usize = 4096;

/// Returns the cached ranges of a block.
pub async fn list(store: &BlockStore, block: BlockId) -> Result<Vec<PieceRange>, WorkerError> {
    let Some(lease) = store.lease(block).await? else { return Ok(Vec::new()) };
    let pieces = tier::piece_count(lease.length()).unwrap_or(0);
    let mut end = 0;
    let ranges = std::iter::from_fn(|| {
        let start = lease.missing_until(end, pieces);
        end = lease.present_until(start, pieces);
        (start < end).then_some(PieceRange { start, end })
    });
    Ok(ranges.take(RANGES_MAX).collect())
}

/// Adds the ranges of `task` to those that are cached here.
pub async fn copy(reads: &Reads, caller: &Principal, task: &CopyRangesTask) -> Result<(), WorkerError> {
    let block = block_id(task.block)?;
    let file = reads.resolver.for_read(caller, block.container()).await?;
    let length = block_length(&file, block);
    let origin = file.origin().filter(|_| length > 0).ok_or(WorkerError::NotHere { block })?;
    let user = if caller.user.is_empty() { &file.owner } else { &caller.user };
    let lease = reads.store.lease_to_fill(block, length, &origin).await?;
    let offset = |piece: u32| (u64::from(piece) * PIECE_BYTES).min(length);
    for range in &task.ranges {
        let bytes = offset(range.start)..offset(range.end);
        if !bytes.is_empty() && lease.present_until(range.start, range.end) < range.end {
            let chunks = reads.peers.read(&task.peer, user, block, bytes).await?;
            fill(&lease, range.start, chunks).await?;
        }
    }
    Ok(())
}

/// Stores a stream that starts at `piece`. Its chunks need not end at piece boundaries.
async fn fill(lease: &Lease, mut piece: u32, mut chunks: ChunkStream) -> Result<(), WorkerError> {
    let mut buffer = BytesMut::new();
    while let Some(chunk) = chunks.try_next().await? {
        buffer.extend_from_slice(&chunk);
        let buffered_bytes = u64::try_from(buffer.len()).expect("usize fits in u64");
        let is_block_end = u64::from(piece) * PIECE_BYTES + buffered_bytes == lease.length();
        let bytes = if is_block_end { buffered_bytes } else { buffered_bytes / PIECE_BYTES * PIECE_BYTES };
        if bytes > 0 {
            lease.fill(piece, buffer.split_to(usize::try_from(bytes).expect("within the buffer")).freeze()).await?;
            piece += tier::piece_count(bytes).expect("within the block");
        }
    }
    Ok(())
}
