//! Relays a block from the worker that holds it to a client that asked this worker instead.
//!
//! That happens when the client's worker list or block locations are out of date: the holder has just joined, or is
//! about to leave. The data is not cached here.

use crate::budget::BUFFER_BYTES;
use crate::error::WorkerError;
use crate::peers::{ChunkStream, read_with_budget};
use crate::read::{ReadSpec, Reads};
use bytes::Bytes;
use futures::TryStreamExt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tracing::debug;
use types::{Activity, BlockId, GfsPath, MountId, Principal, RateKind};

/// How long a read of a persisted block waits for the master or the holder, before it turns to the store.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Relay {
    reads: Arc<Reads>,
    user: String,
    mount: MountId,
    directory: GfsPath,
    /// Offset up to which bandwidth has been acquired.
    allowed_end: u64,
    pub block: BlockId,
    /// The bytes that have not been returned yet.
    pub remaining: Range<u64>,
    /// The holder with the most bytes is last, and is tried first.
    holders: Vec<String>,
    stream: Option<ChunkStream>,
    patience: Duration,
}

impl Relay {
    /// Checks the caller's permission. Returns `None` if this worker has the block, or no other is known to.
    pub async fn open(reads: &Arc<Reads>, caller: &Principal, spec: &ReadSpec) -> Result<Option<Relay>, WorkerError> {
        let block = spec.block;
        if reads.store.resident_bytes(block).is_some() {
            return Ok(None);
        }
        let file = reads.resolver.for_issued_read(caller, block.container(), spec.issuer).await?;
        let is_stored = file.is_persisted && file.key.is_some();
        let range = file.range_of(block);
        let length = range.end - range.start;
        let remaining =
            spec.offset..spec.length.map_or(length, |wanted| spec.offset.saturating_add(wanted).min(length));
        if !file.complete || remaining.is_empty() || (is_stored && (file.sole_worker || !file.has_cached_blocks)) {
            return Ok(None);
        }
        let (holders, patience) = match is_stored {
            true => (reads.resolver.cached_holders(block, OPTIONAL_TIMEOUT).await, OPTIONAL_TIMEOUT),
            false => {
                let copies = reads.resolver.link().find_copies(block).await;
                (copies.map(|copies| copies.addresses).unwrap_or_default(), Duration::MAX)
            }
        };
        let (reads, user) = (Arc::clone(reads), caller.user.clone());
        if holders.is_empty() {
            return Ok(None);
        }
        let mount = file.mount;
        reads.rates.acquire(mount, RateKind::Requests, 1).await;
        let allowed_end = remaining.start;
        let directory = file.directory.clone();
        reads.activity.record(&user, &directory, Activity { reads: 1, ..Activity::default() });
        Ok(Some(Relay {
            reads,
            user,
            mount,
            directory,
            allowed_end,
            block,
            remaining,
            holders,
            stream: None,
            patience,
        }))
    }

    /// Returns the next chunk. Returns `None` at the end, and when all holders have failed.
    pub async fn next(&mut self) -> Option<Bytes> {
        while !self.remaining.is_empty() {
            let holder = self.holders.last()?.clone();
            let chunk_end = (self.remaining.start + BUFFER_BYTES).min(self.remaining.end);
            self.reads.rates.acquire(self.mount, RateKind::Bandwidth, chunk_end - self.allowed_end).await;
            self.allowed_end = chunk_end;
            match timeout(self.patience, self.next_from(&holder)).await {
                Ok(Ok(Some(data))) => {
                    self.remaining.start += data.len() as u64;
                    // The holder does not count the reads of other workers.
                    let activity = Activity { cache_bytes: data.len() as u64, ..Activity::default() };
                    self.reads.activity.record(&self.user, &self.directory, activity);
                    return Some(data);
                }
                Ok(Err(error)) => debug!(block = %self.block, error = %error.sentence(), "cannot relay the block"),
                Ok(Ok(None)) | Err(_) => debug!(block = %self.block, holder, "the holder did not send the block"),
            }
            self.stream = None;
            self.holders.pop();
        }
        None
    }

    async fn next_from(&mut self, holder: &str) -> Result<Option<Bytes>, WorkerError> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => {
                let (budget, peers) = (self.reads.store.budget(), &*self.reads.peers);
                let opened = read_with_budget(budget, peers, holder, &self.user, self.block, self.remaining.clone());
                self.stream.insert(opened.await?)
            }
        };
        stream.try_next().await
    }
}
