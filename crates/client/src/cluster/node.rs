//! Finds the workers on this client's node by the node's name. Containers on one node share no address.

use super::master::Master;
use proto::admin::{ListWorkersRequest, WorkerDetails, WorkerPhase};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use types::ErrorKind;

/// A worker gets a new address when its pod is replaced.
const RESULT_LIFETIME: Duration = Duration::from_secs(30);
const FIRST_TIMEOUT: Duration = Duration::from_secs(5);
/// Short, because reads of open files must continue without a master.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);

pub(crate) struct Node {
    pub(crate) name: String,
    /// Held during a lookup, so that concurrent reads share it.
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    workers: Vec<WorkerDetails>,
    checked_at: Option<Instant>,
}

impl Node {
    pub(crate) fn new(name: String) -> Node {
        Node { name, known: Mutex::default() }
    }

    /// Returns whether the worker at this address runs on the node. A failed lookup keeps the last result. Cancel-safe.
    pub(crate) async fn has_worker(&self, master: &Master, host: &str, port: u16) -> bool {
        let mut known = self.known.lock().await;
        if known.checked_at.is_none_or(|time| time.elapsed() >= RESULT_LIFETIME) {
            let limit = if known.checked_at.is_none() { FIRST_TIMEOUT } else { REFRESH_TIMEOUT };
            let request = ListWorkersRequest { worker: self.name.clone() };
            match timeout(limit, master.call("list the workers of", &self.name, request)).await {
                Ok(Ok(response)) => known.workers = response.workers,
                Ok(Err(error)) if error.kind() == ErrorKind::NotFound => known.workers.clear(),
                Ok(Err(_)) | Err(_) => tracing::debug!(node = self.name, "cannot list the workers of this node"),
            }
            // A pod on another node may have the address of a lost worker.
            known.workers.retain(|worker| worker.phase() != WorkerPhase::Lost);
            known.checked_at = Some(Instant::now());
        }
        known.workers.iter().any(|worker| worker.host == host && worker.rpc_port == u32::from(port))
    }
}
