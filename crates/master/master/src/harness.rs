//! A master without threads, sockets or timers, for the simulator. Requires the `test-support` feature.
//!
//! The simulator supplies an open log and metastore, advances time and executes the core's actions. Dropping the
//! harness simulates a crash.

use journal::{Boot, LogReader, MemberId, Membership, Node, Recovered};
use master_core::{Action, Core, Event, Now, TaskError, TaskOutput, Ticket};
use master_driver::{Inbox, Message, Reply, channel};
use master_service::background::Services;
use master_service::batches::Batches;
use master_service::jobs::JobService;
use master_service::version::Version;
use master_service::worker_master::WorkerService;
use master_shared::Shared;
use master_shared::config::MasterConfig;
use master_shared::error::Error;
use master_shared::workers::locations::Cursor;
use master_ufs::stores::Stores;
use meta::{Family, MountSpec, ROOT_MOUNT, Read, StoreError};
use proto::admin::{batches_calls, batches_server};
use proto::grpc::file::file_system_master_client_service_calls;
use proto::grpc::file::file_system_master_client_service_server::FileSystemMasterClientService;
use proto::grpc::version::service_version_client_service_calls;
use proto::internal::worker_master_server::WorkerMasterServer;
use rpc::ClusterKey;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::Future;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tonic::codegen::http::Request;
use tower::Service as _;
use types::{BlockId, Clock, ContainerId, Entropy, LogIndex, Term, WorkerId};
use ufs::UnderStore;

pub use master_core::{TaskId, UfsTask};
pub use master_ha::install::{Dirs, Files, INCOMING, InstallError, Installer, SENT, Snapshot};
pub use master_ha::peers::{Download, SnapshotSink, Source};
pub use master_service::background::Services as Operations;
pub use master_shared::workers::locations::{Locations, Session};

#[doc(hidden)]
pub use crate::compat::harness_names::*;

/// The dependencies of one run of a master.
pub struct Parts {
    /// The master's configuration. Its `group` supplies the Raft timeouts and the founders.
    pub config: MasterConfig,
    /// This master's member id.
    pub own: MemberId,
    pub recovered: Recovered,
    pub log: Arc<dyn LogReader>,
    pub state: Arc<dyn meta::Store>,
    /// The under store of the root mount.
    pub under: Arc<dyn UnderStore>,
    pub key: Arc<ClusterKey>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
}

/// The future of a response to a worker's request. Its owner must poll it.
pub type ResponseFuture = Pin<Box<dyn Future<Output = rpc::GrpcResponse> + Send>>;

/// The future of an under-store task. Its owner must poll it.
pub type TaskFuture = Pin<Box<dyn Future<Output = Result<TaskOutput, TaskError>> + Send>>;

/// The records that a backup holds.
#[derive(Clone)]
pub struct Backup {
    records: meta::Changes,
    pub term: Term,
}

impl Backup {
    /// Fills an empty metastore as a restore does. Returns the index after which the new log must begin.
    pub fn restore_into(&self, state: &dyn meta::Store, now: types::UnixMs) -> Result<LogIndex, StoreError> {
        state.commit(&self.records)?;
        master_admin::backup::close_pending_operations(state, now, None, &mut master_admin::backup::Restored::default())
    }
}

pub struct Harness {
    core: Core,
    shared: Arc<Shared>,
    stores: Arc<Stores>,
    under_store: Arc<dyn UnderStore>,
    services: Services,
    worker_service: Arc<WorkerService>,
    inbox: Inbox,
    waiting: BTreeMap<Ticket, Reply>,
}

impl Harness {
    /// Opens a master on this log and metastore. Fails for the same reasons as a real start.
    pub fn open(parts: Parts) -> Result<Harness, Error> {
        let Parts { config, own: own_id, recovered, log, state, under: under_store, key, clock, entropy } = parts;
        let start_error = |err: journal::Error| Error::Start(types::sentence(&err));
        let group_config =
            config.group.clone().ok_or(Error::Start("the harness requires a group configuration".to_owned()))?;
        let applied = state.applied();
        let founders = || Membership::founding((1..).map(MemberId).zip(group_config.members.iter().cloned()));
        let members = crate::server::membership::load_membership_or(own_id, &*state, founders)?;
        let (shared, namespace) =
            master_shared::storage::open_namespace(&config, state, clock.clone(), entropy.clone())?;
        let boot = Boot { applied, now: clock.monotonic(), seed: entropy.next_u64() };
        let node_config = crate::server::membership::group_node_config(&group_config, own_id, members);
        let intent_rest = node_config.lease + crate::server::STORE_GRACE;
        let node = Node::new(node_config, recovered, log, boot).map_err(start_error)?;
        let root = MountSpec::plain(under_store.uri());
        let cluster = types::ClusterId(entropy.next_u128());
        let core_config = crate::server::state::core_config(&config, cluster, root, intent_rest);
        let (handle, inbox) = channel(shared.clone());
        let services = Services::new(handle, key);
        let stores = services.stores.clone();
        stores.put(ROOT_MOUNT, under_store.clone());
        let worker_service = Arc::new(WorkerService::new(&services, rpc::Groups::none(shared.clock.clone())));
        let core = Core::new(core_config, node, namespace, shared.clone());
        Ok(Harness { core, shared, stores, under_store, services, worker_service, inbox, waiting: BTreeMap::new() })
    }

    /// Returns the service for official clients. The next [`Harness::turn`] processes its requests.
    pub fn file_system(&self) -> Arc<dyn FileSystemMasterClientService> {
        Arc::new(self.services.clone())
    }

    /// Returns the file-system operations behind the native services.
    pub fn operations(&self) -> Operations {
        self.services.clone()
    }

    /// Returns the native file-system service.
    pub fn files(&self) -> Arc<dyn proto::admin::file_system_server::FileSystem> {
        Arc::new(master_service::files::Files::new(&self.services))
    }

    pub fn backup(&self) -> Result<Backup, Error> {
        let copy = |read: &dyn Read| {
            let mut changes = Vec::new();
            for family in Family::ALL {
                let records = read.scan(family, &[], meta::KEYS_END, usize::MAX)?.into_iter();
                let kept = records.filter(|(key, _)| !master_admin::backup::is_excluded(family, key));
                changes.extend(kept.map(|(key, value)| meta::Change { family, key: key.into(), value: Some(value) }));
            }
            Ok(meta::Changes { changes, applied: self.applied() })
        };
        Ok(Backup { records: self.read_local(copy)?, term: self.term() })
    }

    /// Returns the service to which native clients send batches of changes.
    pub fn batches(&self) -> Arc<dyn batches_server::Batches> {
        Arc::new(Batches(self.services.fs.clone()))
    }

    /// Registers the native protocol calls that a simulated cluster supports.
    pub fn calls<C: proto::Calls>(&self, calls: C) -> C {
        let calls = service_version_client_service_calls(&Arc::new(Version(self.shared.clone())), calls);
        let calls = proto::admin::jobs_calls(&Arc::new(JobService(self.services.clone())), calls);
        let calls = file_system_master_client_service_calls(&Arc::new(self.services.clone()), calls);
        batches_calls(&Arc::new(Batches(self.services.fs.clone())), calls)
    }

    /// Serves a worker's request as the internal port would. The next [`Harness::turn`] processes the events that it
    /// causes.
    pub fn serve_worker(&self, request: Request<rpc::Body>) -> ResponseFuture {
        let response = WorkerMasterServer::from_arc(self.worker_service.clone())
            .max_decoding_message_size(rpc::MAX_MESSAGE_BYTES)
            .call(request);
        Box::pin(async move { response.await.unwrap_or_else(|never: Infallible| match never {}) })
    }

    /// Returns the leader's background services. Poll the future after every turn; it never ends.
    pub fn background(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(self.services.clone().run())
    }

    /// Adds a sync point, as a superuser.
    pub fn start_sync(&self, path: types::GfsPath) -> impl Future<Output = Result<(), Error>> + use<> {
        let (active_sync, op) =
            (self.services.active_sync.clone(), meta::ActiveSyncOp::Start { path, prefetch: false });
        async move { active_sync.change_sync_point(&types::Principal::system(), None, op).await }
    }

    /// Receives an event notification, as the webhook does.
    pub fn notify(&self, body: &[u8]) -> Result<usize, String> {
        Ok(self.services.active_sync.notify(&master_background::active_sync::parse_events(body)?.objects))
    }

    pub fn step(&mut self, now: Now, event: Event) {
        self.core.step(now, event);
    }

    /// Processes the services' queued requests, runs one turn of the core, and delivers the replies. Returns the
    /// remaining actions for the simulator to perform. An error is fatal to this master.
    pub fn turn(&mut self, now: Now) -> Result<Vec<Action>, String> {
        for message in self.inbox.take() {
            match message {
                Message::Event(event) => self.core.step(now, event),
                Message::Request(ticket, event, reply) => {
                    self.waiting.insert(ticket, reply);
                    self.core.step(now, event);
                }
                Message::Batch(waiting, event) => {
                    self.waiting.extend(waiting);
                    self.core.step(now, event);
                }
                Message::Failed(reason) => return Err(reason),
                Message::Stop => {}
            }
        }
        self.core.forget_callers(|ticket| self.waiting.get(&ticket).is_none_or(Reply::is_closed));
        let mut actions = Vec::new();
        for action in self.core.turn(now)? {
            match action {
                Action::Reply(ticket, result) => {
                    if let Some(reply) = self.waiting.remove(&ticket) {
                        // The caller may have gone, but its request has still taken effect.
                        let _ = reply.send(result);
                    }
                }
                Action::MountsChanged => {
                    self.stores.forget();
                    self.stores.put(ROOT_MOUNT, self.under_store.clone());
                }
                other => actions.push(other),
            }
        }
        Ok(actions)
    }

    /// Returns the future that runs an under-store task. Report its outcome as [`Event::JobDone`].
    pub fn execute(&self, task: UfsTask) -> TaskFuture {
        let stores = self.stores.clone();
        Box::pin(async move { stores.execute(task).await })
    }

    /// Flushes the metastore. Report the returned index as [`Event::Flushed`].
    pub fn flush(&self) -> Result<LogIndex, StoreError> {
        self.shared.state.store().flush()
    }

    /// Creates a checkpoint for another master, as the checkpoint server does. Returns the index and term of its last
    /// entry.
    pub fn checkpoint(&self, path: &Path) -> Result<(LogIndex, Term), Error> {
        master_ha::peers::create_checkpoint(&self.shared, path)
    }

    /// Returns the membership as of the applied index.
    pub fn members(&self) -> Option<Arc<Membership>> {
        self.shared.group().members
    }

    /// Returns whether another turn has work to do immediately.
    pub fn has_pending_work(&self) -> bool {
        self.core.has_pending_work()
    }

    pub fn leads(&self) -> bool {
        self.shared.leads()
    }

    /// Returns whether this master may answer reads without contacting the group.
    pub fn has_lease(&self) -> bool {
        self.shared.has_lease()
    }

    pub fn applied(&self) -> LogIndex {
        self.shared.applied()
    }

    pub fn term(&self) -> Term {
        self.shared.group().term
    }

    /// Returns the term of a log entry, whether or not the entry is durable yet. Returns None if the entry is not in
    /// the log or was truncated.
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.core.term_at(index)
    }

    /// Returns the number of inodes that this master has expired as the leader since it started.
    pub fn expired(&self) -> u64 {
        self.shared.metrics.metadata_expired.load(Ordering::Relaxed)
    }

    pub fn open_intents(&self) -> usize {
        self.core.namespace().intents().count()
    }

    /// Returns every block location that this master knows, sorted by block and worker.
    pub fn locations(&self) -> Vec<(BlockId, WorkerId)> {
        let (mut containers, _) = self.shared.locations.containers(Cursor::default(), usize::MAX);
        containers.sort_unstable();
        let replicas_of = |container: ContainerId| {
            let rows = self.shared.locations.of(container).into_iter();
            rows.filter_map(move |(index, worker, _)| Some((container.block(index)?, worker)))
        };
        containers.into_iter().flat_map(replicas_of).collect()
    }

    /// Returns whether a file owns this container.
    pub fn is_owned(&self, container: ContainerId) -> Result<bool, Error> {
        let key = meta::container_key(container);
        self.shared.read_any(|read| Ok(read.get(Family::Containers, &key)?.is_some()))
    }

    /// Recounts all records, and returns the violated invariants.
    pub fn recount(&self) -> Result<Vec<String>, StoreError> {
        let mut violations = self.core.namespace().check_invariants(&self.shared.state.latest())?;
        violations.extend(self.shared.state.live_drift()?);
        Ok(violations)
    }

    /// Reads this master's local state, whether or not it leads.
    pub fn read_local<R>(&self, read_local: impl FnMut(&dyn Read) -> Result<R, StoreError>) -> Result<R, Error> {
        self.shared.read_any(read_local)
    }
}
