//! Repairs corrupt unpersisted blocks from replicas on other workers.
//!
//! A background task walks [`BlockStore::next_lost`] and rewrites corrupt pieces, or the whole block if it cannot be
//! opened. A replacement piece must match the original. The local copy is kept until another worker supplies the data.

use crate::block_store::{BlockStore, Lease};
use crate::cluster::peers::{Arriving, Peers, read_within};
use crate::cluster::resolve::{ResolvedFile, Resolver};
use crate::error::WorkerError;
use crate::metrics::Metrics;
use crate::write::class_of;
use bytes::{Bytes, BytesMut};
use futures::stream::TryStreamExt;
use proto::internal::FindCopiesResponse;
use rpc::Sums;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tier::Class;
use tokio::time::sleep;
use tracing::{debug, info};
use types::BlockId;

/// Between two walks.
const REST: Duration = Duration::from_secs(1);
/// After a block that nobody else has: a whole disk may have rotted, and masters are asked about each of its blocks.
const PAUSE: Duration = Duration::from_millis(10);

/// Mends blocks, one at a time.
pub struct Repairer {
    pub store: BlockStore,
    pub resolver: Arc<Resolver>,
    pub peers: Arc<dyn Peers>,
    pub metrics: Arc<Metrics>,
}

impl Repairer {
    /// Mends what can be mended for as long as it is polled. Cancel-safe.
    pub async fn run(&self) {
        let mut last = None;
        loop {
            let Some((block, pieces)) = self.store.next_lost(last) else {
                last = None;
                sleep(REST).await;
                continue;
            };
            last = Some(block);
            match self.heal(block, &pieces).await {
                Ok(true) => {
                    self.metrics.healed_pieces.inc_by(u64::try_from(pieces.len()).expect("64 bits"));
                    info!(%block, pieces = pieces.len(), "repaired corrupt pieces from another worker");
                    continue;
                }
                Ok(false) => {}
                Err(error) => debug!(%block, error = %error.sentence(), "cannot repair the block yet"),
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns whether these pieces are sound now. Error: why the last worker that has the block was of no use.
    async fn heal(&self, block: BlockId, pieces: &[u32]) -> Result<bool, WorkerError> {
        let FindCopiesResponse { addresses: others, unneeded } = self.resolver.link().find_copies(block).await?;
        if unneeded {
            // What is damaged of it is fetched again by who reads it.
            let _ = self.store.reclass(block.container(), Class::Evictable).await;
            self.store.drop_remains(block).await;
        }
        if unneeded || others.is_empty() {
            return Ok(false);
        }
        let facts = self.resolver.for_itself(block.container()).await?;
        if !facts.complete || facts.key.is_some() {
            return Ok(false); // its length is not known yet, or it may leave shortly
        }
        let mut outcome = Ok(false);
        for other in &others {
            outcome = self.heal_from(other, &facts, block, pieces).await.map(|()| true);
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }

    async fn heal_from(
        &self,
        other: &str,
        facts: &ResolvedFile,
        block: BlockId,
        pieces: &[u32],
    ) -> Result<(), WorkerError> {
        let lease = match self.store.lease(block).await {
            Err(WorkerError::Damaged { .. } | WorkerError::Disk { .. }) => None,
            lease => lease?,
        };
        // In the owner's name, who may read the file.
        let read = |range: Range<u64>| {
            read_within(self.store.budget(), self.peers.as_ref(), other, &facts.owner, block, range)
        };
        match lease {
            Some(lease) => {
                for piece in pieces {
                    let arriving = read(lease.range_of(*piece)).await?;
                    mend(&lease, *piece, arriving).await?;
                }
                Ok(())
            }
            None => {
                let place = facts.range_of(block);
                let length = place.end - place.start;
                receive_block(&self.store, facts, block, length, read(0..length).await?).await
            }
        }
    }
}

/// Stores a block from another worker that is absent here or cannot be opened.
pub async fn receive_block(
    store: &BlockStore,
    facts: &ResolvedFile,
    block: BlockId,
    length: u64,
    mut arriving: Arriving,
) -> Result<(), WorkerError> {
    store.set_aside(block).await?;
    let mut stream = store.create(block, facts.mount, class_of(facts.write_type), length).await?;
    while let Some(data) = arriving.try_next().await? {
        stream.append(data, Sums::default()).await?;
    }
    if stream.written_bytes() < length {
        return Err(WorkerError::Damaged { block, offset: stream.written_bytes() });
    }
    // Once begun it is finished.
    tokio::spawn(stream.commit()).await.map_err(|_| WorkerError::Stopping)??;
    store.drop_remains(block).await;
    Ok(())
}

async fn mend(lease: &Lease, piece: u32, arriving: Arriving) -> Result<(), WorkerError> {
    let gather = async |mut all: BytesMut, data: Bytes| {
        all.extend_from_slice(&data);
        Ok(all)
    };
    let data = arriving.try_fold(BytesMut::new(), gather).await?;
    lease.mend(piece, data.freeze()).await
}
