//! Starts and stops a master: opens its state, runs the core and serves the ports.

mod leadership;
mod log;
pub mod membership;
mod ports;
pub mod state;

use crate::admin::audits::Audits;
use crate::admin::backup::Backups;
use crate::admin::compaction::Compactions;
use crate::audit_log;
use crate::config::MasterConfig;
use crate::core::{Core, CoreConfig};
use crate::driver::{Driver, Handle, Progress, channel};
use crate::error::Error;
use crate::fs::{FileSystem, SyncTimes};
use crate::ha::disk_space::DiskSpace;
use crate::ha::install::Snapshot;
use crate::ha::peers::{Peers, PeersConfig};
use crate::ha::shared_journal::{self, Supervisor};
use crate::service::admin::AdminService;
use crate::service::worker_master::WorkerService;
use crate::ufs::opener::Opener;
use crate::ufs::root_settings;
use crate::ufs::stores::Stores;
use crate::ui::Ui;
use futures::future::BoxFuture;
use journal::{Boot, Node};
use leadership::wait_for_lead;
use membership::{join_group, members_of, node_config, reduce_to};
use ports::{bind, bind_journal, open_channels, serve_clients, serving};
use proto::internal::worker_master_server::WorkerMasterServer;
use rpc::{ClusterKey, Groups, MAX_MESSAGE_BYTES, Routes, Running};
use state::{core_config, place, publish, root_mount};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use types::{Clock, ClusterId, Entropy};

/// What a store may still be carrying out after the master that asked it was deposed, beyond the lease.
pub(crate) const STORE_REST: Duration = Duration::from_secs(2);

/// After it callers are told for this long to ask another master, before their connections end: a call that crosses the end of
/// its connection fails in an official client, and one that is told to go elsewhere does not.
pub(crate) const CALLERS_LEAVE_WITHIN: Duration = Duration::from_millis(300);
/// How often it is looked how full the disks are.
const LOOK_AT_DISKS_EVERY: Duration = Duration::from_secs(1);

/// How long a single master delays serving while it applies changed settings of the root store.
const ROOT_UPDATE_WAIT: Duration = Duration::from_secs(5);

/// Why a master that nobody asked to stop cannot go on as it is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Ended {
    /// A person must look at it.
    Failed(String),
    /// The process must start again: to install a snapshot, or to rejoin as a standby in ZooKeeper mode.
    Reopen,
}

/// A running master.
pub struct Master {
    handle: Handle,
    rpc: Running,
    internal: Running,
    web: tokio::task::JoinHandle<()>,
    rooms: tokio::task::JoinHandle<()>,
    background: JoinSet<()>,
    web_addr: SocketAddr,
    core: JoinHandle<()>,
    fatal: watch::Receiver<Option<String>>,
    fetched: watch::Receiver<Option<Snapshot>>,
    supervisor: Option<Supervisor>,
    _audit_writer: Option<audit_log::Writer>,
}

impl Master {
    /// Opens the state, takes the lead, and serves. Returns when metadata are served; one of several masters returns when
    /// it takes part, whoever leads; one that was formatted to join a group first waits until that takes it in.
    ///
    /// Errors: one sentence each for a port in use, a directory that is missing, not formatted, damaged, foreign, or of a
    /// newer release, a missing key, a root store that cannot be reached or is another than before. Must be called on a
    /// multi-threaded tokio runtime, which then also runs the jobs at under stores.
    pub fn start(
        config: MasterConfig,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> BoxFuture<'static, Result<Master, Error>> {
        Box::pin(async move {
            let key = Arc::new(ClusterKey::load(&config.key_file).map_err(start)?);
            let joined = Box::pin(shared_journal::join(&config, &key, &clock, &entropy)).await?;
            let group = join_group(&config, &key, &entropy).await?;
            let began = clock.monotonic();
            let threads = config.rpc_threads;
            let rpc =
                bind(config.rpc_addr, &config, serving("GooseFS master RPC", threads), "goosefs.master.rpc.port")?;
            let internal = "GooseFS internal RPC, for workers";
            let internal =
                bind(config.internal_addr, &config, serving(internal, threads), "goosefs.master.internal.rpc.port")?;
            let peers = config.group.as_ref().map(|group| bind_journal(group, &config)).transpose()?;
            let web = tokio::net::TcpListener::bind(config.web_addr).await.map_err(|err| {
                Error::Start(format!(
                    "cannot listen on {} for web pages: {err}; set goosefs.master.web.bind.host to an address of this host \
                     and goosefs.master.web.port to a free port",
                    config.web_addr
                ))
            })?;
            let web_addr = web
                .local_addr()
                .map_err(|err| Error::Start(format!("cannot read the address of the web port: {err}")))?;
            let channels = open_channels(&config.work_dir)?;
            let place = place(&config, &key);
            if group.is_some()
                && let Some(snapshot) = place.finish().map_err(start)?
            {
                tracing::info!(index = %snapshot.index, term = %snapshot.term, "snapshot installed");
            }
            let (log, recovered, state) = log::open(&config, &key, joined)?;
            place.sweep().map_err(start)?;
            let opener = Opener { clock: clock.clone(), entropy: entropy.clone() };
            let root = root_mount(&config, &*state, recovered.last(), &key, &opener).await?;
            let applied = state.applied();
            // The cluster of a group is what the first leader's first entry says.
            let cluster = if config.has_peers() { ClusterId(entropy.next_u128()) } else { recovered.cluster };
            let tail = recovered.last().0.saturating_sub(applied.0);
            let (shared, namespace) = publish(&config, state.clone(), clock.clone(), entropy.clone())?;
            let audit_writer =
                config.audit_log.clone().map(|it| audit_log::Writer::start(shared.audit_log.clone(), it));
            let audit_writer = audit_writer.transpose()?;
            let boot = Boot { applied, now: clock.monotonic(), seed: entropy.next_u64() };
            let mut members = members_of(&config, &*state, group.as_ref())?;
            let recover = config.group.as_ref().is_some_and(|group| group.recover);
            if let Some(group) = group.as_ref().filter(|_| recover) {
                reduce_to(group.own, &mut members, &*state)?;
            }
            let node_config = node_config(&config, group.as_ref(), members.clone());
            let rest = node_config.lease + STORE_REST;
            let node = Node::new(node_config, recovered, log.reader(), boot).map_err(start)?;
            let (handle, inbox) = channel(shared.clone());
            let alone = !config.has_peers();
            let (snapshots, fetched) = watch::channel(None);
            let peers = match (peers, group, &config.group) {
                (Some(server), Some(group), Some(told)) => {
                    let config = PeersConfig {
                        server,
                        group,
                        own_address: told.own.clone(),
                        priority: told.priority,
                        web_port: web_addr.port(),
                        members: Arc::new(members),
                        metastore_dir: config.metastore_dir.clone(),
                        store: config.metastore.name(),
                        snapshot_bandwidth: told.snapshot_bandwidth,
                    };
                    Peers::start(config, &key, &handle, snapshots).map_err(start)?
                }
                _ => Peers::nobody(),
            };
            let (writer, supervisor) = log.start(&handle, rpc.local_addr().port(), internal.local_addr().port())?;
            shared.metrics.watch_journal(writer.stats());
            let stores = Arc::new(Stores::new(shared.clone(), key.clone()));
            let (fatal, fatal_seen) = watch::channel(None);
            let driver = Driver {
                core: Core::new(
                    CoreConfig { recover, ..core_config(&config, cluster, root, rest) },
                    node,
                    namespace,
                    shared.clone(),
                ),
                writer: Arc::new(writer),
                stores: stores.clone(),
                handle: handle.clone(),
                peers,
                runtime: tokio::runtime::Handle::current(),
                fatal,
                progress: Progress::default(),
            };
            let core = std::thread::Builder::new()
                .name("state".to_owned())
                .spawn(move || driver.run(inbox))
                .map_err(|err| Error::Start(format!("cannot start the state thread: {err}")))?;
            if alone && let Err(why) = wait_for_lead(&shared, fatal_seen.clone()).await {
                // Who is told that the start failed may do with the files what he likes.
                end(&handle, core).await?;
                return Err(why);
            }
            let leads = shared.leads();
            tracing::info!(tail, took = ?(clock.monotonic() - began), applied = shared.applied().0, leads, "state opened");

            let groups = Groups::system(clock.clone());
            let fs = FileSystem {
                handle: handle.clone(),
                checks: Arc::new(SyncTimes::default()),
                key: key.clone(),
                stores: stores.clone(),
            };
            let mut background = JoinSet::new();
            background.spawn(root_settings::reconcile(fs.clone(), stores.clone()));
            if alone && tokio::time::timeout(ROOT_UPDATE_WAIT, background.join_next()).await.is_err() {
                tracing::warn!("serving with the previous settings of the root store until the new ones are verified");
            }
            background.spawn(crate::background::run(fs.clone()));
            let backups = Arc::new(Backups::new(shared.clone(), stores.clone(), key.clone()));
            let audits = Arc::new(Audits::new(handle.clone()));
            let operators = Arc::new(AdminService {
                fs: fs.clone(),
                stores: stores.clone(),
                backups,
                audits,
                compactions: Compactions::default(),
                web_addr,
            });
            let ui = Arc::new(Ui::new(operators.clone()));
            background.spawn(ui.health().run(rpc.local_addr()));
            let gate = Arc::new(WorkerService::new(handle.clone(), stores, &key, groups.clone()));
            let workers = WorkerMasterServer::from_arc(gate).max_decoding_message_size(MAX_MESSAGE_BYTES);
            let routes = Routes::new().service(workers);
            let serve = || {
                let rpc = serve_clients(rpc, &config, &shared, channels, fs, operators, groups)?;
                Ok((rpc, internal.serve(move |_| routes.clone()).map_err(start)?))
            };
            let (rpc, internal) = match serve() {
                Ok(serving) => serving,
                Err(why) => {
                    background.shutdown().await;
                    end(&handle, core).await?;
                    return Err(why);
                }
            };
            let rooms = look_at_disks(shared.rooms.clone(), config.journal_dir.clone(), config.metastore_dir.clone());
            let rooms = tokio::spawn(rooms);
            let pages = crate::service::web::routes(shared.clone()).merge(crate::ui::routes(ui));
            let pages = pages.into_make_service_with_connect_info::<SocketAddr>();
            let web = tokio::spawn(async move {
                if let Err(err) = axum::serve(web, pages).await {
                    tracing::error!(%err, "the web server stopped");
                }
            });
            Ok(Master {
                handle,
                rpc,
                internal,
                web,
                web_addr,
                rooms,
                background,
                core,
                fatal: fatal_seen,
                fetched,
                supervisor,
                _audit_writer: audit_writer,
            })
        })
    }

    /// Where clients connect, with the real port.
    pub fn rpc_addr(&self) -> SocketAddr {
        self.rpc.local_addr()
    }
    /// Where workers connect.
    pub fn internal_addr(&self) -> SocketAddr {
        self.internal.local_addr()
    }
    pub fn web_addr(&self) -> SocketAddr {
        self.web_addr
    }

    /// The service official clients call, for calls from this process.
    #[cfg(feature = "test-support")]
    pub fn file_system(
        &self,
    ) -> Result<
        Arc<dyn proto::grpc::file::file_system_master_client_service_server::FileSystemMasterClientService>,
        Error,
    > {
        let key = Arc::new(ClusterKey::load(&self.handle.shared.config.key_file).map_err(start)?);
        let stores = Arc::new(Stores::new(self.handle.shared.clone(), key.clone()));
        Ok(Arc::new(FileSystem { handle: self.handle.clone(), checks: Arc::default(), key, stores }))
    }

    /// Whether clients can work: it leads, or follows who does.
    pub fn is_ready(&self) -> bool {
        self.handle.shared.is_ready()
    }

    /// Workers that are registered and alive.
    pub fn live_workers(&self) -> usize {
        self.handle.shared.registry.lock().live()
    }

    /// Resolves with the reason when this master can no longer go on. Cancel-safe.
    pub async fn failed(&self) -> String {
        let mut fatal = self.fatal.clone();
        match fatal.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => "the state thread ended".to_owned(),
        }
    }

    /// Resolves when this master cannot go on as it is: see [`Ended`]. Cancel-safe.
    pub async fn ended(&self) -> Ended {
        let mut fetched = self.fetched.clone();
        let snapshot = async {
            match fetched.wait_for(Option::is_some).await {
                Ok(snapshot) => snapshot.clone().expect("it was waited for"),
                // Of a master alone nobody sends any.
                Err(_) => std::future::pending().await,
            }
        };
        if let Some(supervisor) = &self.supervisor {
            return supervisor.ended(self.failed()).await;
        }
        tokio::select! {
            why = self.failed() => Ended::Failed(why),
            snapshot = snapshot => {
                let config = &self.handle.shared.config;
                let key = ClusterKey::load(&config.key_file).map_err(start);
                match key.and_then(|key| place(config, &key).begin(&snapshot).map_err(start)) {
                    Ok(()) => Ended::Reopen,
                    Err(why) => Ended::Failed(why.to_string()),
                }
            }
        }
    }

    /// Hands the lead over, stops accepting, lets calls end within `drain`, flushes so that the next start replays nothing, and ends.
    pub async fn stop(mut self, drain: Duration) -> Result<(), Error> {
        self.background.shutdown().await;
        crate::savings::save_before_leaving(&self.handle).await;
        if self.hand_over().await {
            tokio::time::sleep(CALLERS_LEAVE_WITHIN).await;
        }
        self.rpc.stop(drain).await;
        self.internal.stop(drain).await;
        self.web.abort();
        self.rooms.abort();
        // They hold the state: who is told that this master ended may open its files again.
        let _ = (self.web.await, self.rooms.await);
        let drained = self.handle.drain(drain.max(Duration::from_secs(10))).await;
        if let Some(supervisor) = self.supervisor {
            supervisor.stop().await;
        }
        end(&self.handle, self.core).await?;
        drained
    }
}

/// Looks again and again how full the disks are. Ends when it is aborted.
async fn look_at_disks(rooms: Arc<DiskSpace>, journal: PathBuf, metastore: PathBuf) {
    loop {
        let (looking, at) = (rooms.clone(), (journal.clone(), metastore.clone()));
        // A disk that hangs holds up this look and no other work; it holds nothing that a stop waits for.
        let look = move || looking.look(&at.0, &at.1);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(look).await {
            tracing::debug!(%error, "cannot read free disk space");
        }
        tokio::time::sleep(LOOK_AT_DISKS_EVERY).await;
    }
}

/// Stops the state thread and waits until it has ended.
async fn end(handle: &Handle, core: JoinHandle<()>) -> Result<(), Error> {
    handle.stop();
    // It ends once it has read the stop; joining it must not block the runtime.
    let joined = tokio::task::spawn_blocking(move || core.join()).await;
    let panicked = || Error::Start("the state thread panicked; the journal holds everything acknowledged".to_owned());
    if matches!(joined, Ok(Ok(()))) { Ok(()) } else { Err(panicked()) }
}

/// Why a start failed, with all causes.
fn start(err: impl std::error::Error) -> Error {
    Error::Start(types::sentence(&err))
}

#[cfg(test)]
mod tests;
