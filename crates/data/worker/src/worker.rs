//! Starts and stops a worker: its components, listeners and background tasks.

pub(crate) mod assembly;
pub(crate) mod ramdisk;
pub(crate) mod reload;
mod shutdown;

use crate::block_store::BlockStore;
use crate::block_store::io::BlockIo;
use crate::config::WorkerConfig;
use crate::error::WorkerError;
use crate::heartbeat::readiness::Readiness;
use crate::master_client::MasterLink;
use crate::master_client::dial::{Dial, TcpDialer};
use crate::master_client::discovery::Discovery;
use crate::master_client::verifier::ClientVerifier;
use crate::metrics::Metrics;
use crate::peers::TcpPeers;
use crate::service::grpc::{Admin, READ_BLOCK, Service, WRITE_BLOCK};
use crate::service::short_circuit::ShortCircuit;
use crate::service::web::{Web, router};
use crate::under_store::fetch::Fetcher;
use crate::under_store::mounts::open_described;
use crate::worker::assembly::{Assembly, Transports, open_store};
use crate::worker::reload::SettingsLoader;
use futures::future::BoxFuture;
use proto::admin::worker_admin_server::WorkerAdminServer;
use proto::grpc::block::block_worker_server::BlockWorkerServer;
use rpc::security::web::WebPort;
use rpc::security::{Admits, Gate};
use rpc::{
    AuthType, Channels, GroupCheck, Identify, IdentityRules, LeaseSocket, NativeService, Routes, Running, Sasl, Server,
    ServerConfig, WorkerToken,
};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tower::Layer;
use tracing::{info, warn};
use types::{Clock, Entropy, UnixMs, WorkerId};

/// Maximum number of blocking threads per serving thread. A hung disk occupies 64 of them.
const DISK_THREADS: usize = 512;

/// The external dependencies of a worker.
#[derive(Clone)]
pub struct Env {
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub io: Arc<dyn BlockIo>,
    pub settings: Arc<SettingsLoader>,
}

impl Env {
    /// Returns the host's clock, entropy source and file systems.
    pub fn system() -> Env {
        Env {
            clock: Arc::new(rpc::SystemClock),
            entropy: Arc::new(rpc::SystemEntropy),
            io: Arc::new(crate::block_store::io::real::RealIo),
            settings: Arc::new(|| Err("this worker was started without a site file to reload".to_owned())),
        }
    }
}

/// A running worker. Dropping it aborts all work, whereas [`Worker::stop`] drains it.
pub struct Worker {
    server: Running,
    web_addr: SocketAddr,
    link: Arc<MasterLink>,
    store: BlockStore,
    metrics: Arc<Metrics>,
    readiness: Arc<Readiness>,
    started: UnixMs,
    tasks: TaskTracker,
    fetcher: Fetcher,
    stop: watch::Sender<bool>,
    driver: JoinHandle<()>,
    web: AbortOnDropHandle<()>,
    _cleanup: AbortOnDropHandle<()>,
    _addresses: AbortOnDropHandle<()>,
}

impl Worker {
    /// Opens the directories, binds both ports, starts serving and starts connecting to a master. Returns before a
    /// master has responded; see [`Worker::is_registered`] and `/readyz`.
    ///
    /// Runs on the current Tokio runtime, and connections have their own threads. Fails with an explanation if the
    /// directories, key file or addresses are unusable.
    pub fn start(config: WorkerConfig, env: Env) -> BoxFuture<'static, Result<Worker, WorkerError>> {
        Worker::start_as(config, env, None)
    }

    /// Like [`Worker::start`]. If all directories are new, the worker takes `identity` instead of a random one, so that
    /// the masters recognise it after the loss of its cache.
    pub fn start_as(
        config: WorkerConfig,
        env: Env,
        identity: Option<u128>,
    ) -> BoxFuture<'static, Result<Worker, WorkerError>> {
        Box::pin(async move {
            let setup = |error: rpc::Error| WorkerError::Layout { why: types::sentence(&error) };
            let token = WorkerToken::for_plaintext(&config.key_file, &config.security).map_err(setup)?;
            let metrics = Arc::new(Metrics::default());
            let (store, identity) = {
                let (config, io, metrics) = (config.clone(), Arc::clone(&env.io), Arc::clone(&metrics));
                let fresh = identity.unwrap_or_else(|| env.entropy.next_u128());
                let open = move || {
                    let opened = open_store(&config, io, metrics, fresh)?;
                    ramdisk::advise(&config.directories);
                    Ok(opened)
                };
                tokio::task::spawn_blocking(open).await.map_err(|_| WorkerError::Stopping)?.map_err(with_remedy)?
            };
            std::fs::create_dir_all(&config.work_dir)
                .map_err(|error| with_remedy(WorkerError::disk("make", &config.work_dir, error)))?;
            // Other accounts must reach a socket. The files in this directory that hold names are private themselves.
            if config.domain_socket.as_ref().is_none_or(|socket| !socket.starts_with(&config.work_dir)) {
                durable::make_private(&config.work_dir);
            }
            let channels = Channels::open(&config.work_dir.join("channels")).map_err(setup)?;
            let server_config = ServerConfig {
                name: "GooseFS worker RPC".to_owned(),
                hint: format!("The web pages are on port {}.", config.web_addr.port()),
                threads: config.rpc_threads.max(1),
                blocking_threads: DISK_THREADS,
                max_connections: config.connections_max,
                own_host_connections: rpc::OPERATOR_CONNECTIONS,
                limit_setting: "goosefs.worker.rpc.connections.max",
                ..ServerConfig::default()
            };
            let server = Server::bind(&config.rpc_addr.to_string(), server_config).map_err(|error| {
                let why = types::sentence(&error);
                WorkerError::Layout { why: format!("{why}; see goosefs.worker.bind.host and goosefs.worker.rpc.port") }
            })?;
            let web_listener = tokio::net::TcpListener::bind(config.web_addr).await.map_err(|error| {
                let address = config.web_addr;
                WorkerError::Layout {
                    why: format!(
                        "cannot listen on {address} for web pages: {error}; set goosefs.worker.web.bind.host to an address \
                         of this host and goosefs.worker.web.port to a free port"
                    ),
                }
            })?;
            let unknown = |error| WorkerError::Disk {
                verb: "look up the address of",
                path: "the web listener".into(),
                source: Arc::new(error),
            };
            let web_addr = web_listener.local_addr().map_err(unknown)?;

            let lease_listener = LeaseSocket::bind(config.domain_socket.as_deref()).map_err(|error| WorkerError::Layout {
                why: format!(
                    "cannot listen for clients of this host: {error}; set goosefs.worker.data.server.domain.socket.address to a \
                     path of at most 100 bytes in a directory that this worker may write, or leave it out"
                ),
            })?;

            let tcp = TcpDialer::new(config.master_timeout).with_security(&config.security);
            let (dial, config): (Arc<dyn Dial>, _) = match config.zookeeper.clone() {
                Some(zookeeper) => {
                    (Arc::new(Discovery::new(zookeeper, tcp)), WorkerConfig { masters: Discovery::slots(), ..config })
                }
                None => (Arc::new(tcp), config),
            };
            let transports = Transports {
                token: Arc::new(token),
                dial,
                opens: Arc::new(open_described),
                peers: Arc::new(
                    TcpPeers::new(config.nosasl)
                        .in_zone(&config.zone)
                        .with_superuser(&config.superuser)
                        .with_security(&config.security),
                ),
                clock: Arc::clone(&env.clock),
                entropy: Arc::clone(&env.entropy),
            };
            let assembly = Assembly::new(config.clone(), transports, store.clone(), identity, Arc::clone(&metrics));
            let verifier = Arc::new(ClientVerifier::new(Arc::clone(&assembly.leader)));
            let web_port = WebPort::new(&config.security, Some(verifier.clone()));
            let server = server.with_refusal_record(Arc::clone(&metrics.refused_connections));
            let server = server.with_gate(Gate::new(&config.security, Admits::Tickets, Some(verifier)));
            let server =
                serve(server, lease_listener, &config, Arc::clone(&assembly.service), channels, &env).map_err(setup)?;
            info!(rpc = %server.local_addr(), web = %web_addr, blocks = store.block_count(), "worker started");
            config.security.status().warn_if_exposed(&[server.local_addr(), web_addr]);

            let (stop, stopped) = watch::channel(false);
            let driver = assembly.driver(server.local_addr().port(), web_addr.port());
            let driver = tokio::spawn(driver.run(stopped));
            let writes = &assembly.service.writes;
            let cleanup = Arc::clone(&writes.uploads).run_cleanup(Arc::clone(&writes.mounts), Arc::clone(&env.clock));
            let _cleanup = AbortOnDropHandle::new(tokio::spawn(cleanup));
            let groups = Arc::clone(assembly.service.reads.resolver.groups());
            let Assembly { leader: link, fetcher, tasks, readiness, started, .. } = assembly;
            let addresses = Arc::clone(&link).store_addresses(config.work_dir.join("masters"), config.masters.clone());
            let pages = router(Web {
                store: store.clone(),
                metrics: Arc::clone(&metrics),
                readiness: Arc::clone(&readiness),
                superusers: config.superusers(),
                groups,
            });
            let web = AbortOnDropHandle::new(tokio::spawn(web_port.serve(web_listener, pages)));
            Ok(Worker {
                server,
                web_addr,
                link,
                store,
                metrics,
                readiness,
                started,
                tasks,
                fetcher,
                stop,
                driver,
                web,
                _cleanup,
                _addresses: AbortOnDropHandle::new(tokio::spawn(addresses)),
            })
        })
    }

    /// Returns the address that clients connect to.
    pub fn rpc_addr(&self) -> SocketAddr {
        self.server.local_addr()
    }
    /// Returns the address of the health and metrics pages.
    pub fn web_addr(&self) -> SocketAddr {
        self.web_addr
    }
    /// Returns whether a master currently accepts this worker.
    pub fn is_registered(&self) -> bool {
        self.readiness.is_accepted()
    }
    /// Returns the reason why a reachable master rejects this worker. Registration is still retried.
    pub async fn refusal(&self) -> Option<String> {
        self.link.rejection_reason().await
    }
    /// Returns the worker's id, or `None` until a master assigns one.
    pub fn id(&self) -> Option<WorkerId> {
        self.link.identity().worker
    }
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }
    /// Returns the number of cached blocks.
    pub fn block_count(&self) -> usize {
        self.store.block_count()
    }
    /// Returns the memory that block data in flight currently uses, in bytes.
    pub fn held_bytes(&self) -> u64 {
        self.store.budget().held_bytes()
    }
    /// Returns the number of current readers and writers of `block`.
    #[doc(hidden)]
    pub fn opens(&self, block: types::BlockId) -> u32 {
        self.store.opens(block)
    }
    /// Panics if the block store's accounting is inconsistent.
    #[doc(hidden)]
    pub fn check_invariants(&self) {
        self.store.check_invariants();
    }

    /// Stops accepting connections, gives streams up to `drain` to finish, and writes pending changes to disk. The
    /// directories are unlocked when it returns.
    pub async fn stop(self, drain: Duration) {
        let closed = self.server.stop(drain).await;
        if closed > 0 {
            warn!(connections = closed, "closed the remaining connections after the drain timeout");
        }
        self.stop.send_replace(true);
        self.fetcher.windows().close();
        self.tasks.close();
        if timeout(drain, self.tasks.wait()).await.is_err() {
            warn!(tasks = self.tasks.len(), "tasks did not stop in time");
        }
        let _ = self.driver.await;
        self.web.abort();
        let _ = self.web.await;
        self.store.release_locks();
        info!("worker stopped");
    }
}

/// Adds a remedy to a disk error that prevents the worker from starting or from using a directory.
pub(crate) fn with_remedy(error: WorkerError) -> WorkerError {
    match &error {
        WorkerError::Disk { source, .. } => {
            WorkerError::Layout { why: format!("cannot {}; {}", error.sentence(), types::remedy(source)) }
        }
        _ => error,
    }
}

/// Serves SASL, the block service, its two streams (without tonic's codec), the admin service and the native protocol
/// on one port. Short-circuit leases are granted through `lease_listener`.
fn serve(
    server: Server,
    lease_listener: LeaseSocket,
    config: &WorkerConfig,
    service: Arc<Service>,
    channels: Arc<Channels>,
    env: &Env,
) -> Result<Running, rpc::Error> {
    let rules = IdentityRules {
        auth: if config.nosasl { AuthType::NoSasl } else { AuthType::Simple },
        nosasl_user: config.nosasl_user.clone(),
        strict_channel: config.strict_channel,
    };
    let groups = Arc::clone(service.reads.resolver.groups());
    let impersonation = config.impersonation.clone().for_users(&config.superuser, "*");
    let sasl =
        Sasl::new(rules.clone(), impersonation.clone(), Arc::clone(&channels), Arc::clone(&groups), server.stopping());
    let identify = Identify::new(rules, channels, groups)
        .with_asserted_groups(&config.supergroup, GroupCheck::Forwarded)
        .with_superusers(config.superusers());
    let (reads, writes) = (Arc::clone(&service.reads), Arc::clone(&service));
    let short_circuit = Arc::new(ShortCircuit::new(Arc::clone(&reads)));
    let cross_zone = service.cross_zone.clone();
    let native = NativeService::new(identify.clone(), impersonation)
        .with_reads(move |request, caller, priority| {
            let parts = crate::service::native::read(Arc::clone(&reads), &request, caller, priority);
            cross_zone.meter(&request.zone).count_parts(parts)
        })
        .with_writes(move |request, caller| crate::service::native::write(&writes, request, &caller))
        .with_leases(lease_listener, move |blocks, caller| {
            let short_circuit = Arc::clone(&short_circuit);
            async move { short_circuit.lease_blocks(blocks, &caller).await }
        });
    let settings = Arc::clone(&env.settings);
    server.with_native(native).serve(move |_| {
        let (reads, writes) = (Arc::clone(&service), Arc::clone(&service));
        let blocks = BlockWorkerServer::from_arc(Arc::clone(&service))
            .max_decoding_message_size(rpc::MAX_MESSAGE_BYTES)
            .max_encoding_message_size(rpc::MAX_RESPONSE_BYTES);
        let admin = Admin { service: Arc::clone(&service), settings: Arc::clone(&settings) };
        let admin = WorkerAdminServer::new(admin)
            .max_decoding_message_size(rpc::MAX_MESSAGE_BYTES)
            .max_encoding_message_size(rpc::MAX_RESPONSE_BYTES);
        let routes = Routes::new()
            .service(sasl.server())
            .service(blocks)
            .service(admin)
            .method(READ_BLOCK, move |request| crate::service::grpc::read_block::serve(Arc::clone(&reads), request))
            .method(WRITE_BLOCK, move |request| crate::service::grpc::write_block::serve(Arc::clone(&writes), request));
        identify.layer(routes)
    })
}
