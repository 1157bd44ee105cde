//! Runs a complete worker inside the simulator, without sockets or threads.
//!
//! The worker runs on a single-threaded runtime whose clock the simulator advances. Dropping the harness simulates a
//! crash. Requires the `test-support` feature.

use crate::block_store::BlockStore;
use crate::error::WorkerError;
use crate::metrics::Metrics;
use crate::service::grpc::{READ_BLOCK, WRITE_BLOCK, read_block, write_block};
use crate::worker::Env;
use crate::worker::assembly::{Assembly, open_store};
use bytes::Bytes;
use http_body_util::{BodyExt, Collected};
use proto::grpc::block::block_worker_server::BlockWorkerServer;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};
use tonic::Status;
use tower::Service as _;
use types::WorkerId;

pub use crate::block_store::Report;
pub use crate::config::WorkerConfig;
pub use crate::master_client::dial::{Dial, MasterChannel};
pub use crate::mount_info::MountInfo;
pub use crate::peers::{ChunkStream, Peers};
pub use crate::under_store::mounts::OpenStore;
pub use crate::worker::assembly::Transports;

#[doc(hidden)]
pub use crate::compat::harness_names::*;

/// Number of times to yield to all tasks before the clock stops again. It exceeds the longest chain of tasks that wake
/// each other.
const YIELDS: usize = 32;

/// A complete response, including its trailers.
pub type CollectedResponse = http::Response<Collected<Bytes>>;

/// A request in progress. Dropping it simulates a client that disconnects.
pub struct PendingResponse {
    response: oneshot::Receiver<Result<CollectedResponse, Status>>,
    task: AbortHandle,
}

/// One run of one worker.
pub struct Harness {
    // Dropped first, so that tasks end before the state that they use.
    runtime: Runtime,
    started: Instant,
    assembly: Assembly,
    store: BlockStore,
    _stop: watch::Sender<bool>,
}

impl Harness {
    /// Opens the directories and starts connecting to the masters. Fails in the same cases as a real start.
    ///
    /// The disk of `env` must not block ([`crate::BlockIo::pace`]). `rpc_port` is the port that the worker advertises.
    pub fn open(
        config: WorkerConfig,
        env: &Env,
        transports: Transports,
        rpc_port: u16,
    ) -> Result<Harness, WorkerError> {
        assert!(env.io.pace().is_some(), "the harness needs a simulated disk that needs no blocking threads");
        let metrics = Arc::new(Metrics::default());
        let fresh = env.entropy.next_u128();
        let (store, identity) = open_store(&config, Arc::clone(&env.io), Arc::clone(&metrics), fresh)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without IO needs no system resources");
        let (stop, stopped) = watch::channel(false);
        let (assembly, started) = {
            let _entered = runtime.enter();
            let assembly = Assembly::new(config, transports, store.clone(), identity, metrics);
            tokio::spawn(assembly.driver(rpc_port, 0).run(stopped));
            (assembly, Instant::now())
        };
        Ok(Harness { runtime, started, assembly, store, _stop: stop })
    }

    /// Runs the worker until `since_start` has passed since it started.
    pub fn run_until(&self, since_start: Duration) {
        let until = self.started + since_start;
        self.runtime.block_on(async {
            sleep_until(until).await;
            for _ in 0..YIELDS {
                tokio::task::yield_now().await;
            }
        });
    }

    /// Starts serving a request of the block service, which makes progress in [`Harness::run_until`]. As on a real
    /// connection, the caller's principal must be among the request's extensions.
    pub fn serve(&self, request: http::Request<rpc::Body>) -> PendingResponse {
        let service = Arc::clone(&self.assembly.service);
        let (sender, response) = oneshot::channel();
        let task = self.runtime.spawn(async move {
            let response = match request.uri().path() {
                READ_BLOCK => read_block::serve(service, request).await,
                WRITE_BLOCK => write_block::serve(service, request).await,
                _ => match BlockWorkerServer::from_arc(service).call(request).await {
                    Ok(response) => response,
                    Err(never) => match never {},
                },
            };
            let (head, body) = response.into_parts();
            let collected = body.collect().await.map(|body| http::Response::from_parts(head, body));
            // The caller may have dropped the request.
            let _ = sender.send(collected);
        });
        PendingResponse { response, task: task.abort_handle() }
    }

    /// Returns all committed blocks.
    pub fn blocks(&self) -> Vec<Report> {
        self.store.reports()
    }

    /// Returns the number of blocks that this process has dropped or set aside as those of another history.
    pub fn distrusted_blocks(&self) -> usize {
        self.store.distrusted_blocks()
    }

    /// Returns the worker's id, or `None` until a master assigns one.
    pub fn id(&self) -> Option<WorkerId> {
        self.assembly.leader.identity().worker
    }

    /// Returns whether a master currently accepts this worker.
    pub fn is_registered(&self) -> bool {
        self.assembly.readiness.is_accepted()
    }

    /// Panics if the block store's accounting is inconsistent.
    pub fn check_invariants(&self) {
        self.store.check_invariants();
    }
}

impl PendingResponse {
    /// Takes the response if it is ready. Returns `Some(Err)` if the request was aborted.
    pub fn take(&mut self) -> Option<Result<CollectedResponse, Status>> {
        match self.response.try_recv() {
            Ok(response) => Some(response),
            Err(oneshot::error::TryRecvError::Empty) => None,
            Err(oneshot::error::TryRecvError::Closed) => Some(Err(Status::unavailable("the request was aborted"))),
        }
    }
}

impl Drop for PendingResponse {
    fn drop(&mut self) {
        self.task.abort();
    }
}
