//! Repairs corrupt unpersisted blocks from replicas on other workers.
//!
//! A background task walks [`BlockStore::next_corrupt_block`] and rewrites corrupt pieces, or the whole block if it
//! cannot be opened. A replacement piece must match the original. The local copy is kept until another worker supplies
//! the data.

use crate::block_store::{BlockStore, Lease};
use crate::error::WorkerError;
use crate::master_client::resolve::{ResolvedFile, Resolver};
use crate::metrics::Metrics;
use crate::peers::{ChunkStream, Peers, read_with_budget};
use crate::write::class_of;
use bytes::{Bytes, BytesMut};
use futures::stream::TryStreamExt;
use proto::internal::FindCopiesResponse;
use rpc::Checksums;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tier::Class;
use tokio::time::sleep;
use tracing::{debug, info};
use types::BlockId;

/// Delay between two passes over the corrupt blocks.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after a block that cannot be repaired. It limits the requests to the master when a whole disk is corrupt.
const FAILURE_DELAY: Duration = Duration::from_millis(10);

/// Repairs blocks, one at a time.
pub struct Repairer {
    pub store: BlockStore,
    pub resolver: Arc<Resolver>,
    pub peers: Arc<dyn Peers>,
    pub metrics: Arc<Metrics>,
}

impl Repairer {
    /// Repairs blocks until the future is dropped. Cancel-safe.
    pub async fn run(&self) {
        let mut last = None;
        loop {
            let Some((block, pieces)) = self.store.next_corrupt_block(last) else {
                last = None;
                sleep(SCAN_INTERVAL).await;
                continue;
            };
            last = Some(block);
            match self.repair(block, &pieces).await {
                Ok(true) => {
                    self.metrics.healed_pieces.inc_by(u64::try_from(pieces.len()).expect("a count fits 64 bits"));
                    info!(%block, pieces = pieces.len(), "repaired corrupt pieces from another worker");
                    continue;
                }
                Ok(false) => {}
                Err(error) => debug!(%block, error = %error.sentence(), "cannot repair the block yet"),
            }
            sleep(FAILURE_DELAY).await;
        }
    }

    /// Returns whether the pieces were repaired. If every peer fails, returns the error of the last one.
    async fn repair(&self, block: BlockId, pieces: &[u32]) -> Result<bool, WorkerError> {
        let FindCopiesResponse { addresses: peers, unneeded } = self.resolver.link().find_copies(block).await?;
        if unneeded {
            // The file is persisted or deleted, so a reader can fetch the corrupt pieces again if it needs them.
            let _ = self.store.set_class(block.container(), Class::Evictable).await;
            self.store.remove_quarantined(block).await;
        }
        if unneeded || peers.is_empty() {
            return Ok(false);
        }
        let file = self.resolver.for_worker(block.container()).await?;
        if !file.complete || file.key.is_some() {
            // An incomplete file has no final length, and a persisted file's blocks will soon be evictable.
            return Ok(false);
        }
        let mut outcome = Ok(false);
        for peer in &peers {
            outcome = self.repair_from(peer, &file, block, pieces).await.map(|()| true);
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    async fn repair_from(
        &self,
        peer: &str,
        file: &ResolvedFile,
        block: BlockId,
        pieces: &[u32],
    ) -> Result<(), WorkerError> {
        let lease = match self.store.lease(block).await {
            Err(WorkerError::Damaged { .. } | WorkerError::Disk { .. }) => None,
            lease => lease?,
        };
        // The read runs as the file's owner, which has permission to read it.
        let read = |range: Range<u64>| {
            read_with_budget(self.store.budget(), self.peers.as_ref(), peer, &file.owner, block, range)
        };
        match lease {
            Some(lease) => {
                for piece in pieces {
                    let chunks = read(lease.range_of(*piece)).await?;
                    repair_piece(&lease, *piece, chunks).await?;
                }
                Ok(())
            }
            None => {
                let block_range = file.range_of(block);
                let length = block_range.end - block_range.start;
                receive_block(&self.store, file, block, length, read(0..length).await?).await
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CopyKind {
    Ordinary,
    /// The copy only serves readers, and counts towards no replication bound.
    Extra,
}

/// Stores a block from another worker that is absent here or cannot be opened.
pub async fn receive_block(
    store: &BlockStore,
    file: &ResolvedFile,
    block: BlockId,
    length: u64,
    chunks: ChunkStream,
) -> Result<(), WorkerError> {
    receive_copy(store, file, block, length, chunks, CopyKind::Ordinary).await
}

/// Works like [`receive_block`] for either kind of copy.
pub async fn receive_copy(
    store: &BlockStore,
    file: &ResolvedFile,
    block: BlockId,
    length: u64,
    mut chunks: ChunkStream,
    kind: CopyKind,
) -> Result<(), WorkerError> {
    store.quarantine(block).await?;
    let class = if file.is_persisted { Class::Evictable } else { class_of(file.write_type) };
    let mut stream = store.create(block, file.mount, class, length).await?;
    while let Some(data) = chunks.try_next().await? {
        stream.append(data, Checksums::default()).await?;
    }
    if stream.written_bytes() < length {
        return Err(WorkerError::Damaged { block, offset: stream.written_bytes() });
    }
    let commit = async move {
        if let Some(lease) = stream.commit().await? {
            lease.set_extra(kind == CopyKind::Extra);
        }
        Ok::<(), WorkerError>(())
    };
    // A separate task finishes the commit even if this future is dropped.
    tokio::spawn(commit).await.map_err(|_| WorkerError::Stopping)??;
    store.remove_quarantined(block).await;
    Ok(())
}

async fn repair_piece(lease: &Lease, piece: u32, chunks: ChunkStream) -> Result<(), WorkerError> {
    let append = async |mut buffer: BytesMut, data: Bytes| {
        buffer.extend_from_slice(&data);
        Ok(buffer)
    };
    let data = chunks.try_fold(BytesMut::new(), append).await?;
    lease.repair(piece, data.freeze()).await
}
