//! Eviction protection for TRY_CACHE and NONE files that are still being written.
//!
//! Their blocks are evictable although no store has a copy. Without protection, a file larger than the
//! cache would evict its own first blocks and complete unreadable. With it, the write fails as full.

use crate::block_store::{Lease, OpenGuard};
use crate::error::WorkerError;
use crate::master_client::resolve::Resolver;
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use types::{ContainerId, ErrorKind};

/// How often the master is asked whether protected files are complete.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A new block does not wait for the next poll if other files protect more than 1/N of the cache.
const PRESSURE_SHARE: u64 = 16;

pub struct IncompleteFiles {
    resolver: Arc<Resolver>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    files: BTreeMap<ContainerId, Protected>,
    is_polling: bool,
}

#[derive(Default)]
struct Protected {
    bytes: u64,
    guards: Vec<OpenGuard>,
}

impl IncompleteFiles {
    pub fn new(resolver: Arc<Resolver>) -> IncompleteFiles {
        IncompleteFiles { resolver, state: Mutex::default() }
    }

    /// Keeps a committed block until its file is completed or removed. Fails like [`Lease::protect`].
    pub fn protect(self: &Arc<Self>, lease: Lease) -> Result<(), WorkerError> {
        let guard = lease.protect()?;
        let mut state = self.state.lock();
        let file = state.files.entry(lease.id().container()).or_default();
        file.bytes += lease.length();
        file.guards.push(guard);
        if !std::mem::replace(&mut state.is_polling, true) {
            tokio::spawn(Arc::clone(self).poll());
        }
        Ok(())
    }

    /// Releases finished files now if a write to `container` may need their space. Cancel-safe.
    pub async fn make_space_for(&self, container: ContainerId, capacity_bytes: u64) {
        let others_bytes: u64 =
            self.state.lock().files.iter().filter(|(id, _)| **id != container).map(|(_, file)| file.bytes).sum();
        if others_bytes > capacity_bytes / PRESSURE_SHARE {
            self.release_finished().await;
        }
    }

    /// Runs until no file is protected, or the worker is gone.
    async fn poll(self: Arc<Self>) {
        while Arc::strong_count(&self) > 1 {
            tokio::time::sleep(POLL_INTERVAL).await;
            self.release_finished().await;
            let mut state = self.state.lock();
            state.is_polling = !state.files.is_empty();
            if !state.is_polling {
                return;
            }
        }
    }

    async fn release_finished(&self) {
        let containers: Vec<ContainerId> = self.state.lock().files.keys().copied().collect();
        let release = |container| async move {
            let is_finished = match self.resolver.for_worker(container).await {
                Ok(file) => file.complete,
                Err(error) => error.kind() == ErrorKind::NotFound,
            };
            if is_finished {
                let _released = self.state.lock().files.remove(&container);
            }
        };
        join_all(containers.into_iter().map(release)).await;
    }
}
