//! Binds the master's ports and registers the client services for both protocols.

use super::start;
use crate::audit_log::{Auditor, Interface};
use crate::config::{GroupConfig, MasterConfig};
use crate::error::Error;
use crate::fs::FileSystem;
use crate::ha::peers::{MAX_FETCHES, MESSAGE_BYTES};
use crate::service::access_keys::AccessKeyService;
use crate::service::admin::AdminService;
use crate::service::batches::Batches;
use crate::service::files::Files;
use crate::service::jobs::JobService;
use crate::service::metrics::ClientMetrics;
use crate::service::savings::SavingsService;
use crate::service::trees::Trees;
use crate::service::version::Version;
use crate::service::worker_manager::WorkerManager;
use crate::shared::Shared;
use proto::admin::access_keys_calls;
use proto::admin::access_keys_server::AccessKeysServer;
use proto::admin::admin_server::AdminServer;
use proto::admin::batches_server::BatchesServer;
use proto::admin::data_freshness_server::DataFreshnessServer;
use proto::admin::file_system_server::FileSystemServer;
use proto::admin::generations_server::GenerationsServer;
use proto::admin::jobs_calls;
use proto::admin::jobs_server::JobsServer;
use proto::admin::savings_calls;
use proto::admin::savings_server::SavingsServer;
use proto::admin::tree_operations_server::TreeOperationsServer;
use proto::admin::{
    admin_calls, batches_calls, data_freshness_calls, file_system_calls, generations_calls, tree_operations_calls,
};
use proto::grpc::block::worker_manager_master_client_service_calls;
use proto::grpc::block::worker_manager_master_client_service_server::WorkerManagerMasterClientServiceServer;
use proto::grpc::file::file_system_master_client_service_calls;
use proto::grpc::file::file_system_master_client_service_server::FileSystemMasterClientServiceServer;
use proto::grpc::metric::metrics_master_client_service_calls;
use proto::grpc::metric::metrics_master_client_service_server::MetricsMasterClientServiceServer;
use proto::grpc::version::service_version_client_service_calls;
use proto::grpc::version::service_version_client_service_server::ServiceVersionClientServiceServer;
use rpc::{
    AuthType, Channels, Groups, Identify, IdentityRules, MAX_MESSAGE_BYTES, NativeService, Overload, Routes, Running,
    Sasl, Server, ServerConfig,
};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tower::Layer;

/// Longest `Bytes` of a listing message and its like.
const ANSWER_BYTES: usize = rpc::MAX_ANSWER_BYTES;
/// File with the channel registrations, below the work directory.
const CHANNELS: &str = "channels";

pub(super) fn serving(name: &str, threads: usize) -> ServerConfig {
    ServerConfig { name: name.to_owned(), threads, ..ServerConfig::default() }
}

/// - `key`: the setting that names the port.
pub(super) fn bind(
    address: SocketAddr,
    config: &MasterConfig,
    server: ServerConfig,
    key: &str,
) -> Result<Server, Error> {
    let hint = format!("The web pages are on port {}.", config.web_addr.port());
    let server = ServerConfig { hint, ..server };
    let bound = Server::bind(&address.to_string(), server);
    bound.map_err(|err| Error::Start(format!("{}; see goosefs.master.bind.host and {key}", types::sentence(&err))))
}

pub(super) fn bind_journal(group: &GroupConfig, config: &MasterConfig) -> Result<Server, Error> {
    // One: what is sent to others goes out by the thread that hears them.
    // A checkpoint on its way to a member delays no message.
    let server = serving("GooseFS journal, for other masters", 1);
    let server = ServerConfig { apart: MAX_FETCHES, max_message_bytes: MESSAGE_BYTES, ..server };
    bind(group.listen, config, server, "goosefs.master.embedded.journal.port")
}

pub(super) fn serve_clients(
    server: Server,
    config: &MasterConfig,
    shared: &Arc<Shared>,
    channels: Arc<Channels>,
    fs: FileSystem,
    operators: Arc<AdminService>,
    groups: Arc<Groups>,
) -> Result<Running, Error> {
    let rules = IdentityRules {
        auth: if config.nosasl { AuthType::NoSasl } else { AuthType::Simple },
        nosasl_user: config.nosasl_user.clone(),
        strict_channel: config.strict_channel,
    };
    let version = Arc::new(Version(shared.clone()));
    let managers = Arc::new(WorkerManager(shared.clone()));
    let auditor = Auditor { log: shared.audit_log.clone(), interface: Interface::Rpc };
    let keys = auditor.wrap(Arc::new(AccessKeyService { handle: fs.handle.clone(), key: fs.key.clone() }));
    let metrics = Arc::new(ClientMetrics(shared.clone()));
    let savings = Arc::new(SavingsService(shared.clone()));
    let files = auditor.wrap(Arc::new(Files { fs: fs.clone(), stores: operators.stores.clone() }));
    let batches = auditor.wrap(Arc::new(Batches(fs.clone())));
    let jobs = auditor.wrap(Arc::new(JobService(fs.clone())));
    let trees = auditor.wrap(Arc::new(Trees { handle: fs.handle.clone(), stores: operators.stores.clone() }));
    let fs = auditor.wrap(Arc::new(fs));
    let operators = auditor.wrap(operators);
    let identify = Identify::new(rules.clone(), channels.clone(), groups.clone());
    let impersonation = config.impersonation.clone().for_users(&config.superuser, "*");
    let frames = NativeService::new(identify.clone(), impersonation.clone()).timed(shared.metrics.calls.clone());
    let frames = service_version_client_service_calls(&version, frames);
    let frames = file_system_master_client_service_calls(&fs, frames);
    let frames = worker_manager_master_client_service_calls(&managers, frames);
    let frames = access_keys_calls(&keys, frames);
    let frames = metrics_master_client_service_calls(&metrics, frames);
    let frames = savings_calls(&savings, frames);
    let frames = file_system_calls(&files, frames);
    let frames = generations_calls(&fs, frames);
    let frames = batches_calls(&batches, frames);
    let frames = data_freshness_calls(&fs, frames);
    let frames = jobs_calls(&jobs, frames);
    let frames = tree_operations_calls(&trees, frames);
    let frames = admin_calls(&operators, frames);
    let generations = GenerationsServer::from_arc(fs.clone());
    let freshness = DataFreshnessServer::from_arc(fs.clone());
    let file_system = FileSystemMasterClientServiceServer::from_arc(fs)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(ANSWER_BYTES);
    let metrics = MetricsMasterClientServiceServer::from_arc(metrics).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let batches = BatchesServer::from_arc(batches)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(ANSWER_BYTES);
    let routes = Routes::new()
        .timed(shared.metrics.calls.clone())
        .service(ServiceVersionClientServiceServer::from_arc(version))
        .service(file_system)
        .service(WorkerManagerMasterClientServiceServer::from_arc(managers))
        .service(AccessKeysServer::from_arc(keys))
        .service(metrics)
        .service(SavingsServer::from_arc(savings))
        .service(FileSystemServer::from_arc(files))
        .service(generations)
        .service(batches)
        .service(freshness)
        .service(JobsServer::from_arc(jobs).max_decoding_message_size(MAX_MESSAGE_BYTES))
        .service(TreeOperationsServer::from_arc(trees))
        .service(AdminServer::from_arc(operators));
    server
        .with_frames(frames)
        .with_overload(Overload { late: config.late, refused: shared.metrics.refused.clone() })
        .serve(move |thread| {
            let (rules, stopping) = (rules.clone(), thread.stopping.clone());
            let sasl = Sasl::new(rules, impersonation.clone(), channels.clone(), groups.clone(), stopping);
            thread.paced(identify.layer(routes.clone().service(sasl.server())))
        })
        .map_err(start)
}

pub(super) fn open_channels(work_dir: &Path) -> Result<Arc<Channels>, Error> {
    std::fs::create_dir_all(work_dir)
        .map_err(|err| Error::Start(format!("cannot create {}: {err}; {}", work_dir.display(), types::remedy(&err))))?;
    Channels::open(&work_dir.join(CHANNELS)).map_err(start)
}
