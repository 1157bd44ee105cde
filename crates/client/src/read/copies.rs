//! Chooses among the copies of an open file's blocks. See `design/workers.md`.
//!
//! The master rotates the locations in each status, which spreads readers over the copies. This module moves a local
//! copy to the front, finds copies that were made after the file was opened, and requests passive copies.

use super::Generation;
use super::plan::BlockRange;
use crate::cluster::link;
use crate::cluster::node::Node;
use crate::{BlockStatus, FileSystem, Freshness, Location, WorkerStatus, transport};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use types::PersistenceState;

/// Minimum age of the locations before they are refreshed. A large status costs the master more, and lasts longer.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const REFRESH_INTERVAL_PER_BLOCK: Duration = Duration::from_millis(20);
/// A reader must request this much between two refreshes, so that only busy files load the master.
const REFRESH_BYTES: u64 = 8 << 20;
/// How long a read waits for the local worker to accept a request for a passive copy.
const PASSIVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The known copies of one generation's blocks. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Copies(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The blocks of the last refresh. Empty before the first.
    blocks: Vec<BlockStatus>,
    /// The time of the first read or of the last refresh, and the bytes requested since.
    checked_at: Option<Instant>,
    requested_bytes: u64,
    /// The refresh in progress. It ends when the file is closed.
    refresh: Option<JoinSet<Option<Vec<BlockStatus>>>>,
    /// The indexes of the blocks that were considered for a passive copy.
    offered: BTreeSet<usize>,
}

impl Copies {
    /// Returns whether the last refresh listed `worker` for the block of `part`.
    pub(super) fn has_found(&self, worker: &WorkerStatus, part: BlockRange) -> bool {
        let state = self.0.lock();
        let block = state.blocks.get(part.index).filter(|block| block.block == part.block);
        block.is_some_and(|block| block.locations.iter().any(|location| location.worker == worker.worker))
    }
}

impl FileSystem {
    /// Sets whether a worker on this host keeps a copy of each persisted block that is read from another host. The
    /// default is false. The setting applies to all clones of this client.
    pub fn set_passive_cache(&self, is_enabled: bool) {
        self.shared.workers.passive_cache.store(is_enabled, Ordering::Relaxed);
    }

    pub(crate) fn caches_passively(&self) -> bool {
        self.shared.workers.passive_cache.load(Ordering::Relaxed)
    }

    /// Sets the node of a new client.
    pub(crate) fn set_node(&self, name: Option<String>) {
        if let Some(name) = name.filter(|name| !name.is_empty()) {
            self.shared.workers.node.get_or_init(|| Node::new(name));
        }
    }

    /// Returns whether each of `locations` is on this host.
    fn are_local<'a>(&'a self, locations: &'a [Location]) -> BoxFuture<'a, Vec<bool>> {
        Box::pin(join_all(locations.iter().map(|location| self.is_local(&location.host, location.port))))
    }

    /// A worker in another container of this host has a foreign address, and is recognised by its node or socket.
    async fn is_local(&self, host: &str, port: u16) -> bool {
        let workers = &self.shared.workers;
        if let Some(node) = workers.node.get()
            && node.has_worker(&self.shared.master, host, port).await
        {
            return true;
        }
        workers.native_pool.has_reached_locally(&link::address(host, port))
            || workers.local_hosts.contains(host, port).await
    }
}

impl Generation {
    /// Returns the block of `part` with its latest known locations, a local one first.
    pub(super) async fn locate(&self, part: BlockRange) -> Cow<'_, BlockStatus> {
        let mut block = self.refreshed(part).map_or(Cow::Borrowed(&self.status.blocks[part.index]), Cow::Owned);
        if block.locations.len() > 1 {
            let are_local = self.fs.are_local(&block.locations).await;
            if let Some(index @ 1..) = are_local.iter().position(|is_local| *is_local) {
                block.to_mut().locations[..=index].rotate_right(1);
            }
        }
        block
    }

    /// Returns the block of `part` as of the last refresh, and starts another in the background if one is due.
    fn refreshed(&self, part: BlockRange) -> Option<BlockStatus> {
        if self.status.persistence != PersistenceState::Persisted {
            return None;
        }
        let mut state = self.copies.0.lock();
        if let Some(outcome) = state.refresh.as_mut().and_then(JoinSet::try_join_next) {
            state.refresh = None;
            if let Ok(Some(blocks)) = outcome {
                state.blocks = blocks;
            }
        }
        state.requested_bytes = state.requested_bytes.saturating_add(part.length);
        let checked_at = *state.checked_at.get_or_insert_with(Instant::now);
        let block_count = u32::try_from(self.status.blocks.len()).unwrap_or(u32::MAX);
        if state.requested_bytes >= REFRESH_BYTES
            && state.refresh.is_none()
            && checked_at.elapsed() >= REFRESH_INTERVAL + REFRESH_INTERVAL_PER_BLOCK * block_count
            && self.fs.shared.workers.has_several()
        {
            state.checked_at = Some(Instant::now());
            state.requested_bytes = 0;
            let fs = self.fs.clone();
            let opened = Arc::clone(&self.status);
            state.refresh.insert(JoinSet::new()).spawn(async move {
                let current = fs.status_with(&opened.path, Freshness::KNOWN).await.ok()?;
                (current.file == opened.file).then_some(current.blocks)
            });
        }
        // A master that has just started lists no locations yet.
        state.blocks.get(part.index).filter(|block| block.block == part.block && !block.locations.is_empty()).cloned()
    }

    /// Returns whether passive caching applies to the block of `part`. That is true at most once for each block.
    pub(super) fn claim_passive_copy(&self, part: BlockRange) -> bool {
        self.fs.caches_passively()
            && self.populates_cache()
            && self.status.persistence == PersistenceState::Persisted
            && self.copies.0.lock().offered.insert(part.index)
    }

    /// Asks a worker on this host to copy the block of `part` from `source`, unless that is local itself. It does not
    /// wait for the copy, and a failure does not affect the read.
    pub(super) fn request_passive_copy<'a>(&'a self, part: BlockRange, source: &'a WorkerStatus) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let workers = &self.fs.shared.workers;
            let master = &self.fs.shared.master;
            if self.fs.is_local(&source.host, source.port).await {
                return;
            }
            let Ok(live) = workers.live(master, "read", self.status.path.as_str()).await else { return };
            let locations: Vec<Location> = live.members.iter().map(WorkerStatus::location).collect();
            let are_local = self.fs.are_local(&locations).await;
            let local = live.members.iter().zip(are_local).find_map(|(worker, is_local)| {
                (is_local && worker.virtual_nodes > 0 && !workers.is_avoided(worker.worker)).then_some(worker)
            });
            let Some(local) = local else { return };
            let request = workers.call(local, |service| transport::cache_from(service, part.block, source));
            match timeout(PASSIVE_TIMEOUT, request).await {
                Ok(Ok(())) => {}
                Ok(Err(status)) => tracing::debug!(block = %part.block, why = status.message(), "no passive copy"),
                Err(_) => workers.record_late(local),
            }
        })
    }
}
