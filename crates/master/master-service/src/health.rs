//! goosefs.v1.Health: describes the servers, and receives the gateways' heartbeats.

use super::access_keys::open_from_gateway;
use super::require_principal;
use crate::background::Services;
use crate::monitoring::{problems, security};
use master_shared::error::Error;
use master_shared::workers::registry::Worker;
use prost::Message;
use proto::admin::health_server::Health;
use proto::admin::{
    DescribeMasterRequest, DescribeMasterResponse, GatewayHeartbeatRequest, GatewayHeartbeatResponse,
    ListServersRequest, ListServersResponse, ProblemKind, Server,
};
use std::collections::BTreeMap;
use tonic::{Request, Response, Status};

/// Maximum size of the description in a gateway's heartbeat.
const GATEWAY_BYTES_MAX: usize = 16 << 10;

type RpcResult<T> = Result<Response<T>, Status>;

pub struct HealthService(pub Services);

#[tonic::async_trait]
impl Health for HealthService {
    async fn list_servers(&self, request: Request<ListServersRequest>) -> RpcResult<ListServersResponse> {
        let (shared, is_superuser) = (self.0.shared(), self.is_superuser(&request)?);
        shared.must_lead()?;
        let with_settings = is_superuser && request.get_ref().with_settings;
        let settings = |settings: &BTreeMap<String, String>| {
            settings.iter().filter(|_| with_settings).map(|(key, value)| (key.clone(), value.clone())).collect()
        };
        let describe = |worker: &Worker| Server {
            role: "worker".to_owned(),
            address: worker.address(),
            state: worker.phase().as_str_name().trim_start_matches("WORKER_PHASE_").to_ascii_lowercase(),
            version: worker.release.clone(),
            settings: settings(&worker.settings),
            problems: problems::of_worker(worker, is_superuser),
            security: worker.security.clone(),
        };
        let mut servers = vec![self.describe_self(with_settings)];
        servers.extend(shared.registry.lock().list().map(describe));
        for mut gateway in shared.gateways.lock().list(shared.clock.monotonic()).cloned() {
            gateway.settings.retain(|_, _| with_settings);
            servers.push(gateway);
        }
        if !is_superuser {
            servers.iter_mut().for_each(|server| self.hide_paths(server));
        }
        servers[0].problems.extend(shared.read_any(|read| security::problems(&shared.config, read, is_superuser))?);
        Ok(Response::new(ListServersResponse {
            servers,
            feature_level: shared.counters().map_or(0, |counters| counters.rules),
            supported_feature_level: meta::MAX_FEATURE_LEVEL,
        }))
    }

    async fn describe_master(&self, request: Request<DescribeMasterRequest>) -> RpcResult<DescribeMasterResponse> {
        let is_superuser = self.is_superuser(&request)?;
        let mut server = self.describe_self(is_superuser && request.get_ref().with_settings);
        if !is_superuser {
            self.hide_paths(&mut server);
        }
        Ok(Response::new(DescribeMasterResponse { server: Some(server) }))
    }

    async fn gateway_heartbeat(
        &self,
        request: Request<GatewayHeartbeatRequest>,
    ) -> RpcResult<GatewayHeartbeatResponse> {
        require_principal(&request)?;
        let shared = self.0.shared();
        shared.must_lead()?;
        let GatewayHeartbeatRequest { challenge, sealed_server, is_stopping } = request.get_ref();
        if sealed_server.len() > GATEWAY_BYTES_MAX {
            return Err(Error::Invalid(format!("a gateway's heartbeat has at most {GATEWAY_BYTES_MAX} bytes")).into());
        }
        let (_, opened) = open_from_gateway(
            shared,
            &self.0.key,
            request.extensions(),
            challenge,
            sealed_server,
            b"gateway heartbeat",
        )?;
        let Server { address, version, settings, security, .. } = Server::decode(opened.expose())
            .map_err(|error| Error::Invalid(format!("a gateway's heartbeat is malformed: {error}")))?;
        if *is_stopping {
            shared.gateways.lock().remove(&address);
        } else {
            let (role, state) = ("gateway".to_owned(), "live".to_owned());
            let gateway = Server { role, address, state, version, settings, security, problems: Vec::new() };
            shared.gateways.lock().record(gateway, shared.clock.monotonic())?;
        }
        Ok(Response::new(GatewayHeartbeatResponse {}))
    }
}

impl HealthService {
    fn is_superuser<T>(&self, request: &Request<T>) -> Result<bool, Status> {
        let caller = self.0.shared().authority.caller(&*require_principal(request)?);
        Ok(caller.check_superuser("inspect the servers").is_ok())
    }

    /// Removes the texts that name files on the server's host.
    fn hide_paths(&self, server: &mut Server) {
        let is_required = self.0.shared().config.security.is_required();
        for problem in &mut server.problems {
            if is_required && problem.kind() == ProblemKind::ShrunkenDirectory {
                problem.text = "other files leave a storage directory less than half of its quota".to_owned();
            }
        }
        if let Some(error) = server.security.as_mut().and_then(|security| security.reload_error.as_mut()) {
            *error = "only a superuser may see the cause".to_owned();
        }
    }

    fn describe_self(&self, with_settings: bool) -> Server {
        let (shared, config) = (self.0.shared(), &self.0.shared().config);
        let explicit = config.ui.settings.iter().filter(|setting| with_settings && setting.source.is_some());
        Server {
            role: "master".to_owned(),
            address: format!("{}:{}", config.hostname, config.rpc_addr.port()),
            state: if shared.leads() { "leader" } else { "standby" }.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            settings: explicit.map(|setting| (setting.key.clone(), setting.value.clone())).collect(),
            problems: problems::of_master(&self.0),
            security: Some(config.security.status().to_wire(&security::listen_addresses(config))),
        }
    }
}
