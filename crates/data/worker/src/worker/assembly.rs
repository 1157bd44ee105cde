//! Builds a worker's components on an open block store, without network listeners.

use crate::activity::ActivityRecorder;
use crate::block_store::io::BlockIo;
use crate::block_store::{BlockStore, Identity};
use crate::budget::Budget;
use crate::config::WorkerConfig;
use crate::error::WorkerError;
use crate::heartbeat::driver;
use crate::heartbeat::readiness::Readiness;
use crate::hot::extra::IncomingCopies;
use crate::jobs::TaskRunner;
use crate::master_client::MasterLink;
use crate::master_client::dial::Dial;
use crate::master_client::resolve::Resolver;
use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::read::Reads;
use crate::read::first_reads::FirstReadLog;
use crate::repair::Repairer;
use crate::service::cross_zone::CrossZone;
use crate::service::grpc::{ASYNC_CACHES_MAX, Operators, Service};
use crate::under_store::fetch::{AccessHistory, Fetcher, Windows};
use crate::under_store::mounts::{Mounts, OpenStore};
use crate::under_store::persist::Persister;
use crate::under_store::probes::StoreProber;
use crate::under_store::uploads::Uploads;
use crate::write::Writes;
use crate::write::completing::CompletingStreams;
use crate::write::incomplete::IncompleteFiles;
use parking_lot::Mutex;
use rpc::WorkerToken;
use std::sync::Arc;
use tier::Admission;
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;
use types::{Clock, Entropy, UnixMs};
use ufs::LayerOptions;

#[cfg(test)]
pub mod tests;

/// Block data in flight may use 1/N of the memory budget. The rest is for connections, tables and the runtime.
const DATA_BUDGET_DIVISOR: u64 = 2;

/// Opens the storage directories; see [`BlockStore::open`]. `fresh` identifies the worker if all of them are new.
/// Blocking.
pub fn open_store(
    config: &WorkerConfig,
    io: Arc<dyn BlockIo>,
    metrics: Arc<Metrics>,
    fresh: u128,
) -> Result<(BlockStore, Identity), WorkerError> {
    let budget = Budget::new(config.memory_budget_bytes / DATA_BUDGET_DIVISOR);
    let (store, identity) = BlockStore::open(&config.directories, config.tier_settings(), io, budget, metrics, fresh)?;
    store.set_disk_calls_max(config.disk_calls_max);
    store.set_reserve_bytes_min(config.reserve_bytes_min);
    store.set_migration_rate(config.carry_pace);
    Ok((store, identity))
}

/// The interfaces through which the worker reaches masters, peers and under stores.
pub struct Transports {
    pub token: Arc<WorkerToken>,
    pub dial: Arc<dyn Dial>,
    pub opens: Arc<OpenStore>,
    pub peers: Arc<dyn Peers>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
}

/// A worker's components, wired together.
pub struct Assembly {
    config: WorkerConfig,
    transports: Transports,
    store: BlockStore,
    metrics: Arc<Metrics>,
    mounts: Arc<Mounts>,
    /// The link that follows the current leader.
    pub leader: Arc<MasterLink>,
    pub fetcher: Fetcher,
    pub tasks: TaskTracker,
    pub service: Arc<Service>,
    pub readiness: Arc<Readiness>,
    pub started: UnixMs,
}

impl Assembly {
    /// Builds the components without sending any request. Fetches run on the current runtime.
    pub fn new(
        config: WorkerConfig,
        transports: Transports,
        store: BlockStore,
        identity: Identity,
        metrics: Arc<Metrics>,
    ) -> Assembly {
        let (token, dial) = (Arc::clone(&transports.token), Arc::clone(&transports.dial));
        let leader = Arc::new(MasterLink::new(config.masters.clone(), token, config.master_timeout, dial, identity));
        let tasks = TaskTracker::new();
        let resolver = Arc::new(Resolver::new(
            Arc::clone(&leader),
            store.clone(),
            Arc::clone(&transports.clock),
            Arc::clone(&metrics),
        ));
        let layer_options = LayerOptions {
            calls_max: config.fetches_per_store.max(LayerOptions::default().calls_max),
            streams_max: config.fetches_per_store,
            limit_setting: Some("goosefs.worker.ufs.read.concurrency"),
            read_timeout: config.fetch_timeout,
            write_timeout: config.fetch_timeout,
            writes_max: config.fetches_per_store.max(LayerOptions::default().writes_max),
            parts_in_flight: config.write_parallelism,
            ranges_in_flight: config.read_parallelism,
            ..LayerOptions::default()
        };
        let mounts = Arc::new(Mounts::new(
            Arc::clone(&leader),
            Arc::clone(&transports.opens),
            Arc::clone(&transports.clock),
            Arc::clone(&transports.entropy),
            layer_options,
            Arc::clone(&metrics),
        ));
        let fetcher = Fetcher::new(
            &store,
            Arc::clone(&metrics),
            Arc::clone(&mounts),
            Arc::clone(&resolver),
            tasks.clone(),
            Windows::new(&config, &store),
        );
        let reads = Arc::new(Reads {
            store: store.clone(),
            resolver: Arc::clone(&resolver),
            fetcher: fetcher.clone(),
            peers: Arc::clone(&transports.peers),
            history: AccessHistory::default(),
            first_reads: FirstReadLog::default(),
            hot_blocks: Arc::default(),
            activity: Arc::new(ActivityRecorder::new(config.counts_activity)),
            incoming_copies: IncomingCopies::default(),
            admission: Mutex::new(Admission::new(config.admission)),
            metrics: Arc::clone(&metrics),
            rates: Arc::clone(&mounts.rates),
            queued_pieces: Reads::queued_pieces_limit(&store),
        });
        let writes = Arc::new(Writes {
            store: store.clone(),
            incomplete: Arc::new(IncompleteFiles::new(Arc::clone(&resolver))),
            completing: Arc::new(CompletingStreams::new(Arc::clone(&transports.clock))),
            open_streams: Arc::default(),
            uploads: Arc::new(Uploads::new(&config.work_dir, Arc::clone(store.budget()))),
            resolver,
            mounts: Arc::clone(&mounts),
            metrics: Arc::clone(&metrics),
            clock: Arc::clone(&transports.clock),
        });
        let loads = Arc::new(Semaphore::new(ASYNC_CACHES_MAX));
        let operators = Operators(config.superusers());
        let report_waiters = Arc::default();
        let cross_zone = CrossZone { zone: config.zone.clone(), bytes: metrics.cross_zone_bytes.clone() };
        let service =
            Arc::new(Service { reads, writes, tasks: tasks.clone(), loads, operators, cross_zone, report_waiters });
        let (readiness, started) = (Arc::default(), transports.clock.unix());
        Assembly { config, transports, store, metrics, mounts, leader, fetcher, tasks, service, readiness, started }
    }

    /// Creates the background driver of a worker that clients reach at these ports.
    pub fn driver(&self, rpc_port: u16, web_port: u16) -> driver::Driver {
        let persister = Persister::new(
            self.store.clone(),
            Arc::clone(&self.mounts),
            Arc::clone(&self.leader),
            Arc::clone(&self.metrics),
            Arc::clone(&self.transports.peers),
            Arc::clone(&self.service.writes.uploads),
            self.config.persist_concurrency,
        );
        let repairer = Repairer {
            store: self.store.clone(),
            resolver: Arc::clone(&self.service.reads.resolver),
            peers: Arc::clone(&self.transports.peers),
            metrics: Arc::clone(&self.metrics),
        };
        let components = driver::Components {
            store: self.store.clone(),
            security: self.config.security.clone(),
            listen_addresses: [self.config.rpc_addr, self.config.web_addr],
            leader: Arc::clone(&self.leader),
            resolver: Arc::clone(&self.service.reads.resolver),
            mounts: Arc::clone(&self.mounts),
            completing: Arc::clone(&self.service.writes.completing),
            open_streams: Arc::clone(&self.service.writes.open_streams),
            prober: Arc::new(StoreProber::new(Arc::clone(&self.mounts), self.store.clone())),
            persister: Arc::new(persister),
            repairer: Arc::new(repairer),
            activity: Arc::clone(&self.service.reads.activity),
            hot_blocks: Arc::clone(&self.service.reads.hot_blocks),
            jobs: Arc::new(TaskRunner::new(
                Arc::clone(&self.service),
                Arc::clone(&self.transports.peers),
                self.config.job_slots,
            )),
            metrics: Arc::clone(&self.metrics),
            clock: Arc::clone(&self.transports.clock),
            scrub_rate: self.config.scrub_pace,
            host: self.config.hostname.clone(),
            rpc_port,
            web_port,
            started: self.started,
            setting_warnings: self.config.setting_warnings.clone(),
            shown_settings: self.config.shown_settings.clone(),
            readiness: Arc::clone(&self.readiness),
            report_waiters: Arc::clone(&self.service.report_waiters),
        };
        driver::Driver::new(components, self.transports.entropy.next_u64())
    }
}
