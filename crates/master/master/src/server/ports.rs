//! Binds the master's ports, and registers the services on them.

use super::start_error;
use master_ha::peers::{MAX_FETCHES, MAX_PEER_MESSAGE_BYTES};
use master_service::access_keys::AccessKeyService;
use master_service::admin::AdminService;
use master_service::audit_log::{Auditor, Interface};
use master_service::authentication::gate;
use master_service::background::Services;
use master_service::batches::Batches;
use master_service::credentials::CredentialService;
use master_service::files::Files;
use master_service::health::HealthService;
use master_service::identity::IdentityService;
use master_service::jobs::JobService;
use master_service::limits::LimitService;
use master_service::members::MembersService;
use master_service::metrics::ClientMetrics;
use master_service::quarantine::QuarantineService;
use master_service::rates::Throttle;
use master_service::savings::SavingsService;
use master_service::sessions::SessionService;
use master_service::tables::TableService;
use master_service::trees::Trees;
use master_service::upgrades::UpgradeService;
use master_service::users::UserService;
use master_service::version::Version;
use master_service::worker_manager::WorkerManager;
use master_service::worker_master::WorkerService;
use master_service::workers::WorkersService;
use master_shared::config::{GroupConfig, MasterConfig};
use master_shared::error::Error;
use proto::admin::access_keys_server::AccessKeysServer;
use proto::admin::admin_server::AdminServer;
use proto::admin::batches_server::BatchesServer;
use proto::admin::credentials_server::CredentialsServer;
use proto::admin::data_freshness_server::DataFreshnessServer;
use proto::admin::file_system_server::FileSystemServer;
use proto::admin::generations_server::GenerationsServer;
use proto::admin::health_server::HealthServer;
use proto::admin::identity_server::IdentityServer;
use proto::admin::jobs_server::JobsServer;
use proto::admin::limits_server::LimitsServer;
use proto::admin::members_server::MembersServer;
use proto::admin::quarantine_server::QuarantineServer;
use proto::admin::savings_server::SavingsServer;
use proto::admin::sessions_server::SessionsServer;
use proto::admin::tables_server::TablesServer;
use proto::admin::tree_operations_server::TreeOperationsServer;
use proto::admin::upgrades_server::UpgradesServer;
use proto::admin::users_server::UsersServer;
use proto::admin::workers_server::WorkersServer;
use proto::grpc::block::worker_manager_master_client_service_server::WorkerManagerMasterClientServiceServer;
use proto::grpc::file::file_system_master_client_service_server::FileSystemMasterClientServiceServer;
use proto::grpc::metric::metrics_master_client_service_server::MetricsMasterClientServiceServer;
use proto::grpc::version::service_version_client_service_server::ServiceVersionClientServiceServer;
use proto::internal::worker_master_server::WorkerMasterServer;
use proto::{admin, grpc};
use rpc::security::{Admits, ClientRules, Gate, Role};
use rpc::{
    AuthType, Channels, GroupCheck, Groups, Identify, IdentityRules, MAX_MESSAGE_BYTES, MAX_RESPONSE_BYTES,
    NativeService, Overload, Routes, Running, Sasl, Server, ServerConfig,
};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::net::TcpListener;
use tower::Layer;

/// The file in the work directory that stores the clients' channel registrations.
const CHANNELS_FILE: &str = "channels";

/// The ports are bound before the state is opened, so that a port conflict is reported at once.
pub(super) struct Ports {
    pub rpc: Server,
    pub internal: Server,
    /// The port for other masters. `None` outside a Raft group.
    pub journal: Option<Server>,
    pub web: TcpListener,
    pub web_addr: SocketAddr,
}

impl Ports {
    pub async fn bind(config: &MasterConfig) -> Result<Ports, Error> {
        let clients = ServerConfig {
            max_connections: config.connections_max,
            own_host_connections: rpc::OPERATOR_CONNECTIONS,
            limit_setting: "goosefs.master.rpc.connections.max",
            ..server_config(config, "GooseFS master RPC")
        };
        let rpc = bind(config.rpc_addr, clients, "goosefs.master.rpc.port")?;
        let internal = server_config(config, "GooseFS internal RPC, for workers");
        let internal = bind(config.internal_addr, internal, "goosefs.master.internal.rpc.port")?;
        let journal = config.group.as_ref().map(|group| bind_journal(group, config)).transpose()?;
        let web = TcpListener::bind(config.web_addr).await.map_err(|err| {
            Error::Start(format!(
                "cannot listen on {} for web pages: {err}; set goosefs.master.web.bind.host to an address of this host \
                 and goosefs.master.web.port to a free port",
                config.web_addr
            ))
        })?;
        let web_addr =
            web.local_addr().map_err(|err| Error::Start(format!("cannot read the address of the web port: {err}")))?;
        Ok(Ports { rpc, internal, journal, web, web_addr })
    }
}

pub(super) fn bind_journal(group: &GroupConfig, config: &MasterConfig) -> Result<Server, Error> {
    // One thread both receives and sends Raft messages. Snapshots use separate threads, so they delay no message.
    let server = server_config(config, "GooseFS journal, for other masters");
    let server = ServerConfig { threads: 1, apart: MAX_FETCHES, max_message_bytes: MAX_PEER_MESSAGE_BYTES, ..server };
    // Until its state is open, a master knows no revocations.
    let gate = Gate::new(&config.security, Admits::Servers(Role::Master), None);
    Ok(bind(group.listen, server, "goosefs.master.embedded.journal.port")?.with_gate(gate))
}

fn server_config(config: &MasterConfig, name: &str) -> ServerConfig {
    let hint = format!("The web pages are on port {}.", config.web_addr.port());
    ServerConfig { name: name.to_owned(), threads: config.rpc_threads, hint, ..ServerConfig::default() }
}

fn bind(address: SocketAddr, server: ServerConfig, port_setting: &str) -> Result<Server, Error> {
    Server::bind(&address.to_string(), server).map_err(|err| {
        Error::Start(format!("{}; see goosefs.master.bind.host and {port_setting}", types::sentence(&err)))
    })
}

/// Serves every client service over both gRPC and the native protocol.
pub(super) fn serve_clients(
    server: Server,
    admin: Arc<AdminService>,
    channels: Arc<Channels>,
    groups: Arc<Groups>,
) -> Result<Running, Error> {
    let services = admin.services.clone();
    let (fs, shared) = (&services.fs, services.shared());
    let config = &shared.config;
    let rules = IdentityRules {
        auth: if config.nosasl { AuthType::NoSasl } else { AuthType::Simple },
        nosasl_user: config.nosasl_user.clone(),
        strict_channel: config.strict_channel,
    };
    let identify = Identify::new(rules.clone(), channels.clone(), groups.clone())
        .with_asserted_groups(&config.supergroup, GroupCheck::Local)
        .with_superusers(config.superusers());
    let clients = ClientRules {
        superusers: config.superusers(),
        impersonation: config.impersonation.clone(),
        groups: groups.clone(),
    };
    let impersonation = config.impersonation.clone().for_users(&config.superuser, "*");
    let auditor = Auditor { log: services.audit_log.clone(), interface: Interface::Rpc };
    let throttle = Throttle::new(shared.clone());

    let mut native = NativeService::new(identify.clone(), impersonation.clone()).timed(shared.metrics.calls.clone());
    let mut routes = Routes::new().timed(shared.metrics.calls.clone());
    // Registers a handler with its generated native and gRPC adapters, and optional limits for gRPC messages.
    macro_rules! register {
        ($handler:expr, $native:path, $grpc:ident $(, request: $request:expr)? $(, response: $response:expr)?) => {
            let handler = $handler;
            native = $native(&handler, native);
            let grpc = $grpc::from_arc(handler)
                $(.max_decoding_message_size($request))?
                $(.max_encoding_message_size($response))?;
            routes = routes.service(grpc);
        };
    }
    register!(
        Arc::new(Version(shared.clone())),
        grpc::version::service_version_client_service_calls,
        ServiceVersionClientServiceServer
    );
    register!(
        auditor.wrap(throttle.wrap(services.clone())),
        grpc::file::file_system_master_client_service_calls,
        FileSystemMasterClientServiceServer,
        request: MAX_MESSAGE_BYTES,
        response: MAX_RESPONSE_BYTES
    );
    register!(
        Arc::new(WorkerManager::new(&services)),
        grpc::block::worker_manager_master_client_service_calls,
        WorkerManagerMasterClientServiceServer
    );
    register!(
        Arc::new(ClientMetrics(services.clone())),
        grpc::metric::metrics_master_client_service_calls,
        MetricsMasterClientServiceServer,
        request: MAX_MESSAGE_BYTES
    );
    register!(
        auditor.wrap(throttle.wrap(Batches(fs.clone()))),
        admin::batches_calls,
        BatchesServer,
        request: MAX_MESSAGE_BYTES,
        response: MAX_RESPONSE_BYTES
    );
    let jobs = JobService(services.clone());
    register!(auditor.wrap(Arc::new(jobs)), admin::jobs_calls, JobsServer, request: MAX_MESSAGE_BYTES);
    let keys = AccessKeyService { handle: fs.handle.clone(), key: fs.key.clone() };
    register!(auditor.wrap(Arc::new(keys)), admin::access_keys_calls, AccessKeysServer);
    register!(auditor.wrap(Arc::new(CredentialService(services.clone()))), admin::credentials_calls, CredentialsServer);
    register!(auditor.wrap(Arc::new(UserService(services.clone()))), admin::users_calls, UsersServer);
    let trees = Trees { fs: fs.clone() };
    register!(auditor.wrap(Arc::new(trees)), admin::tree_operations_calls, TreeOperationsServer);
    register!(auditor.wrap(Arc::new(LimitService(services.clone()))), admin::limits_calls, LimitsServer);
    register!(auditor.wrap(Arc::new(UpgradeService(services.clone()))), admin::upgrades_calls, UpgradesServer);
    register!(auditor.wrap(Arc::new(TableService(services.clone()))), admin::tables_calls, TablesServer);
    register!(Arc::new(SavingsService(services.clone())), admin::savings_calls, SavingsServer);
    register!(auditor.wrap(throttle.wrap(Files::new(&services))), admin::file_system_calls, FileSystemServer);
    register!(auditor.wrap(throttle.wrap(services.clone())), admin::generations_calls, GenerationsServer);
    register!(auditor.wrap(throttle.wrap(SessionService::new(&services))), admin::sessions_calls, SessionsServer);
    register!(auditor.wrap(Arc::new(WorkersService(services.clone()))), admin::workers_calls, WorkersServer);
    register!(auditor.wrap(Arc::new(QuarantineService(services.clone()))), admin::quarantine_calls, QuarantineServer);
    register!(Arc::new(HealthService(services.clone())), admin::health_calls, HealthServer);
    register!(Arc::new(IdentityService(services.clone())), admin::identity_calls, IdentityServer);
    register!(Arc::new(MembersService(services.clone())), admin::members_calls, MembersServer);
    register!(auditor.wrap(Arc::new(services.clone())), admin::data_freshness_calls, DataFreshnessServer);
    register!(auditor.wrap(admin), admin::admin_calls, AdminServer);

    server
        .with_gate(gate(&services, Admits::Clients(clients)))
        .with_native(native)
        .with_refusal_record(shared.metrics.refused_connections.clone())
        .with_overload(Overload { late: config.late, refused: shared.metrics.refused.clone() })
        .serve(move |thread| {
            let (rules, stopping) = (rules.clone(), thread.stopping.clone());
            let sasl = Sasl::new(rules, impersonation.clone(), channels.clone(), groups.clone(), stopping);
            thread.with_load_shedding(identify.layer(routes.clone().service(sasl.server())))
        })
        .map_err(start_error)
}

pub(super) fn serve_workers(server: Server, services: &Services, groups: Arc<Groups>) -> Result<Running, Error> {
    let handler = Arc::new(WorkerService::new(services, groups));
    let routes =
        Routes::new().service(WorkerMasterServer::from_arc(handler).max_decoding_message_size(MAX_MESSAGE_BYTES));
    server.with_gate(gate(services, Admits::Servers(Role::Worker))).serve(move |_| routes.clone()).map_err(start_error)
}

pub(super) fn open_channels(work_dir: &Path) -> Result<Arc<Channels>, Error> {
    std::fs::create_dir_all(work_dir)
        .map_err(|err| Error::Start(format!("cannot create {}: {err}; {}", work_dir.display(), types::remedy(&err))))?;
    Channels::open(&work_dir.join(CHANNELS_FILE)).map_err(start_error)
}
