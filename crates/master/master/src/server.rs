//! Starts and stops a master: opens its state, runs the core and serves the ports.

mod leadership;
mod log;
pub mod membership;
mod ports;
pub mod state;
pub mod unfinished;

use futures::future::BoxFuture;
use journal::{Boot, Node};
use leadership::wait_for_leadership;
use master_admin::audits::Audits;
use master_admin::backup::Backups;
use master_admin::compaction::Compactions;
use master_core::{Core, CoreConfig};
use master_driver::{Driver, Handle, Progress, channel};
use master_fs::root_settings;
use master_ha::install::Snapshot;
use master_ha::peers::{Peers, PeersConfig};
use master_ha::shared_journal::{self, Supervisor};
use master_ha::{Ended, REDIRECT_PERIOD};
use master_service::admin::AdminService;
use master_service::audit_log;
use master_service::authentication::{Authenticator, gate};
use master_service::background::Services;
use master_shared::config::MasterConfig;
use master_shared::disk_space::DiskSpace;
use master_shared::error::Error;
use master_shared::storage::{journal_error, open_namespace};
use master_ufs::opener::Opener;
use master_ui::Ui;
use membership::{join_group, load_membership, node_config, reduce_to};
use ports::{Ports, open_channels, serve_clients, serve_workers};
use rpc::security::web::WebPort;
use rpc::security::{Admits, Role};
use rpc::{ClusterKey, Running};
use state::{core_config, installer, root_mount};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use types::{Clock, ClusterId, Entropy};

/// How long after the end of a deposed leader's lease an under store may still be executing that leader's requests.
pub(crate) const STORE_GRACE: Duration = Duration::from_secs(2);
const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a single master delays serving while it applies changed settings of the root store.
const ROOT_UPDATE_WAIT: Duration = Duration::from_secs(5);

/// A running master.
pub struct Master {
    handle: Handle,
    services: Services,
    rpc: Running,
    internal: Running,
    web: tokio::task::JoinHandle<()>,
    disk_monitor: tokio::task::JoinHandle<()>,
    background: JoinSet<()>,
    web_addr: SocketAddr,
    core: JoinHandle<()>,
    fatal: watch::Receiver<Option<String>>,
    fetched: watch::Receiver<Option<Snapshot>>,
    supervisor: Option<Supervisor>,
    _audit_writer: Option<audit_log::Writer>,
}

impl Master {
    /// Opens the state and starts serving. A single master returns once it leads. A member of a group returns once it
    /// participates, whether or not it leads; if it was formatted to join, it first waits until the group admits it.
    pub fn start(
        config: MasterConfig,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> BoxFuture<'static, Result<Master, Error>> {
        Box::pin(async move {
            let key = Arc::new(ClusterKey::load(&config.key_file).map_err(start_error)?);
            let joined = Box::pin(shared_journal::join(&config, &key, &clock, &entropy)).await?;
            let group = join_group(&config, &key, &entropy).await?;
            let started = clock.monotonic();
            let Ports { rpc, internal, journal, web, web_addr } = Ports::bind(&config).await?;
            let channels = open_channels(&config.work_dir)?;
            let snapshot_installer = installer(&config, &key);
            if group.is_some()
                && let Some(snapshot) = snapshot_installer.finish().map_err(start_error)?
            {
                tracing::info!(index = %snapshot.index, term = %snapshot.term, "snapshot installed");
            }
            let (log, recovered, state) = log::open(&config, &key, joined)?;
            master_shared::storage::make_directories_private(&config);
            snapshot_installer.sweep().map_err(start_error)?;
            let opener = Opener { clock: clock.clone(), entropy: entropy.clone() };
            let root = root_mount(&config, &*state, recovered.last(), &key, &opener).await?;
            let applied = state.applied();
            // In a group, each founder picks a cluster id, and the first leader's first entry makes its own id final.
            let cluster = if config.has_peers() { ClusterId(entropy.next_u128()) } else { recovered.cluster };
            let tail = recovered.last().0.saturating_sub(applied.0);
            let (shared, namespace) = open_namespace(&config, state.clone(), clock.clone(), entropy.clone())?;
            let (handle, inbox) = channel(shared.clone());
            let mut services = Services::new(handle.clone(), key.clone());
            let audit_writer =
                config.audit_log.clone().map(|log| audit_log::Writer::start(services.audit_log.clone(), log));
            let audit_writer = audit_writer.transpose()?;
            let boot = Boot { applied, now: clock.monotonic(), seed: entropy.next_u64() };
            let mut members = load_membership(&config, &*state, group.as_ref())?;
            let recover = config.group.as_ref().is_some_and(|group| group.recover);
            if let Some(group) = group.as_ref().filter(|_| recover) {
                reduce_to(group.own_id, &mut members, &*state)?;
            }
            let node_config = node_config(&config, group.as_ref(), members.clone());
            let store_grace = node_config.lease + STORE_GRACE;
            let node = Node::new(node_config, recovered, log.reader(), boot).map_err(journal_error)?;
            let is_single = !config.has_peers();
            let (snapshots, fetched) = watch::channel(None);
            let peers = match (journal, group, &config.group) {
                (Some(server), Some(group), Some(group_config)) => {
                    let config = PeersConfig {
                        server: server.with_gate(gate(&services, Admits::Servers(Role::Master))),
                        group,
                        own_address: group_config.own.clone(),
                        priority: group_config.priority,
                        web_port: web_addr.port(),
                        members: Arc::new(members),
                        disk_space: services.disk_space.clone(),
                        metastore_dir: config.metastore_dir.clone(),
                        store: config.metastore.name(),
                        snapshot_bandwidth: group_config.snapshot_bandwidth,
                    };
                    Peers::start(config, &key, &handle, snapshots).map_err(start_error)?
                }
                _ => Peers::none(),
            };
            let (writer, supervisor) = log.start(&handle, rpc.local_addr().port(), internal.local_addr().port())?;
            shared.metrics.journal.get_or_init(|| writer.stats());
            if let Some(supervisor) = &supervisor {
                services.shared_journal = supervisor.status();
            }
            let (fatal, fatal_receiver) = watch::channel(None);
            let driver = Driver {
                core: Core::new(
                    CoreConfig { recover, ..core_config(&config, cluster, root, store_grace) },
                    node,
                    namespace,
                    shared.clone(),
                ),
                writer: Arc::new(writer),
                stores: services.stores.clone(),
                disk_space: services.disk_space.clone(),
                handle: handle.clone(),
                peers: Box::new(peers),
                runtime: tokio::runtime::Handle::current(),
                fatal,
                progress: Progress::default(),
            };
            let core = std::thread::Builder::new()
                .name("state".to_owned())
                .spawn(move || driver.run(inbox))
                .map_err(|err| Error::Start(format!("cannot start the state thread: {err}")))?;
            if is_single && let Err(why) = wait_for_leadership(&shared, fatal_receiver.clone()).await {
                // The caller may reuse the directories as soon as it sees the error.
                stop_state_thread(&handle, core).await?;
                return Err(why);
            }
            let leads = shared.leads();
            tracing::info!(tail, took = ?(clock.monotonic() - started), applied = shared.applied().0, leads, "state opened");

            let groups = shared.groups.clone();
            let mut background = JoinSet::new();
            background.spawn(root_settings::reconcile(services.fs.clone(), services.stores.clone()));
            if is_single && tokio::time::timeout(ROOT_UPDATE_WAIT, background.join_next()).await.is_err() {
                tracing::warn!("serving with the previous settings of the root store until the new ones are verified");
            }
            for task in services.tasks() {
                background.spawn(task);
            }
            let admin = Arc::new(AdminService {
                services: services.clone(),
                backups: Arc::new(Backups::new(shared.clone(), services.stores.clone(), key.clone())),
                audits: Arc::new(Audits::new(handle.clone())),
                compactions: Compactions::default(),
                web_addr,
            });
            let ui = Arc::new(Ui::new(admin.clone(), groups.clone()));
            background.spawn(ui.health().run(rpc.local_addr()));
            let serve = || {
                Ok((serve_clients(rpc, admin, channels, groups.clone())?, serve_workers(internal, &services, groups)?))
            };
            let (rpc, internal) = match serve() {
                Ok(serving) => serving,
                Err(why) => {
                    background.shutdown().await;
                    stop_state_thread(&handle, core).await?;
                    return Err(why);
                }
            };
            let disk_monitor =
                monitor_disks(services.disk_space.clone(), config.journal_dir.clone(), config.metastore_dir.clone());
            let disk_monitor = tokio::spawn(disk_monitor);
            let pages = master_ui::endpoints::routes(services.clone(), ui.clone()).merge(master_ui::routes(ui));
            let web_port = WebPort::new(&config.security, Some(Arc::new(Authenticator::new(&services))));
            let web = tokio::spawn(web_port.serve(web, pages));
            config.security.status().warn_if_exposed(&master_service::monitoring::security::listen_addresses(&config));
            Ok(Master {
                handle,
                services,
                rpc,
                internal,
                web,
                web_addr,
                disk_monitor,
                background,
                core,
                fatal: fatal_receiver,
                fetched,
                supervisor,
                _audit_writer: audit_writer,
            })
        })
    }

    /// Returns the bound address of the client port.
    pub fn rpc_addr(&self) -> SocketAddr {
        self.rpc.local_addr()
    }
    /// Returns the bound address of the port for workers.
    pub fn internal_addr(&self) -> SocketAddr {
        self.internal.local_addr()
    }
    pub fn web_addr(&self) -> SocketAddr {
        self.web_addr
    }

    /// Returns the official clients' file-system service, for in-process calls.
    #[cfg(feature = "test-support")]
    pub fn file_system(
        &self,
    ) -> Result<
        Arc<dyn proto::grpc::file::file_system_master_client_service_server::FileSystemMasterClientService>,
        Error,
    > {
        Ok(Arc::new(self.services.clone()))
    }

    /// Returns whether this master leads or follows a leader.
    pub fn is_ready(&self) -> bool {
        self.handle.shared.is_ready()
    }

    /// Returns the number of live workers.
    pub fn live_workers(&self) -> usize {
        self.handle.shared.registry.lock().live_count()
    }

    /// Waits for a fatal error, and returns its description. Cancel-safe.
    pub async fn failed(&self) -> String {
        let mut fatal = self.fatal.clone();
        match fatal.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => "the state thread ended".to_owned(),
        }
    }

    /// Waits until this master has failed or must be restarted. Cancel-safe.
    pub async fn ended(&self) -> Ended {
        let mut fetched = self.fetched.clone();
        let snapshot = async {
            match fetched.wait_for(Option::is_some).await {
                Ok(snapshot) => snapshot.clone().expect("the wait ends only with a snapshot"),
                // A single master never receives a snapshot.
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
                let key = ClusterKey::load(&config.key_file).map_err(start_error);
                match key.and_then(|key| installer(config, &key).begin(&snapshot).map_err(start_error)) {
                    Ok(()) => Ended::Reopen,
                    Err(why) => Ended::Failed(why.to_string()),
                }
            }
        }
    }

    /// Shuts down cleanly: transfers leadership, gives running calls up to `drain` to finish, and flushes the metastore
    /// so that the next start replays nothing.
    pub async fn stop(mut self, drain: Duration) -> Result<(), Error> {
        self.wait_for_intents().await;
        self.background.shutdown().await;
        self.services.jobs.dispatcher.close();
        self.services.savings.save_before_stepping_down().await;
        if self.transfer_leadership().await {
            tokio::time::sleep(REDIRECT_PERIOD).await;
        }
        self.rpc.stop(drain).await;
        self.internal.stop(drain).await;
        self.web.abort();
        self.disk_monitor.abort();
        // The tasks must release the state first, because the caller may reopen it as soon as this returns.
        let _ = (self.web.await, self.disk_monitor.await);
        let drained = self.handle.drain(drain.max(Duration::from_secs(10))).await;
        if let Some(supervisor) = self.supervisor {
            supervisor.stop().await;
        }
        stop_state_thread(&self.handle, self.core).await?;
        drained
    }
}

/// Measures the free space of the master's disks until the task is aborted.
async fn monitor_disks(disk_space: Arc<DiskSpace>, journal: PathBuf, metastore: PathBuf) {
    loop {
        let (disk_space, journal, metastore) = (disk_space.clone(), journal.clone(), metastore.clone());
        // A hung disk blocks only this thread, which holds nothing that a shutdown waits for.
        let measure = move || disk_space.refresh(&journal, &metastore);
        if let Ok(Err(error)) = tokio::task::spawn_blocking(measure).await {
            tracing::debug!(%error, "cannot read free disk space");
        }
        tokio::time::sleep(DISK_CHECK_INTERVAL).await;
    }
}

async fn stop_state_thread(handle: &Handle, thread: JoinHandle<()>) -> Result<(), Error> {
    handle.stop();
    let joined = tokio::task::spawn_blocking(move || thread.join()).await;
    let panicked = || Error::Start("the state thread panicked; the journal holds everything acknowledged".to_owned());
    if matches!(joined, Ok(Ok(()))) { Ok(()) } else { Err(panicked()) }
}

/// Converts an error and its causes to a start-up error.
fn start_error(err: impl std::error::Error) -> Error {
    Error::Start(types::sentence(&err))
}

#[cfg(test)]
mod tests;
