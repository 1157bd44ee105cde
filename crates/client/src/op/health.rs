//! Lists the servers of a cluster.

use crate::cluster::link::{self, Link};
use crate::{FileSystem, Result};
use futures::future::join_all;
use prost::Message;
use proto::Unary;
use proto::admin::{
    DescribeMasterRequest, GatewayHeartbeatRequest, ListMastersRequest, ListServersRequest, ListServersResponse,
    MasterAddress, Server,
};
use rpc::{Transcript, WorkerToken};
use std::time::Duration;
use tokio::time::Instant;

const STANDBY_TIMEOUT: Duration = Duration::from_secs(2);

impl FileSystem {
    /// Lists the masters, workers and S3 gateways, with their versions and problems. Superusers also get each server's
    /// settings if `with_settings` is set. A standby that does not respond has the state `unavailable`.
    ///
    /// Errors: Unimplemented by a leader of an earlier release. Cost: one call to each master.
    pub async fn list_servers(&self, with_settings: bool) -> Result<ListServersResponse> {
        let mut response = self.shared.master.call("list", "the servers", ListServersRequest { with_settings }).await?;
        let masters = self.all_masters().await?;
        let described = masters.iter().map(|(host, port)| self.describe_master(host, *port, with_settings));
        response.servers.extend(join_all(described).await.into_iter().filter(|master| master.state != "leader"));
        response.servers.sort_by_cached_key(|server| {
            (["master", "worker"].map(|role| server.role != role), server.address.clone())
        });
        Ok(response)
    }

    /// Returns the known addresses, or the published ones if those cover more masters.
    async fn all_masters(&self) -> Result<Vec<(String, u16)>> {
        let known = self.masters().await?;
        let list =
            self.shared.master.call("list", "the masters", ListMastersRequest {}).await?.list.unwrap_or_default();
        let address = |master: MasterAddress| {
            let port = u16::try_from(master.rpc_port).ok().filter(|port| *port != 0)?;
            Some((master.host.trim_matches(['[', ']']).to_owned(), port))
        };
        let published: Vec<(String, u16)> = list.masters.into_iter().filter_map(address).collect();
        Ok(if published.len() > known.len() { published } else { known })
    }

    async fn describe_master(&self, host: &str, port: u16, with_settings: bool) -> Server {
        let (deadline, login) = (Instant::now() + STANDBY_TIMEOUT, self.shared.master.login().clone());
        let describe = async {
            let link = Link::open(host, port, login, self.config(), None, deadline).await;
            let link = link.map_err(|error| link::status_of(&error))?;
            let request = DescribeMasterRequest { with_settings }.encode_to_vec().into();
            let response = link.call_encoded(DescribeMasterRequest::PATH, request, deadline).await?;
            rpc::decode_response::<DescribeMasterRequest>(response)
        };
        let server = match describe.await {
            Ok(response) => response.server.unwrap_or_default(),
            Err(status) => {
                let is_earlier_release = status.code() == tonic::Code::Unimplemented;
                let state = if is_earlier_release { "standby" } else { "unavailable" };
                Server { role: "master".to_owned(), state: state.to_owned(), ..Server::default() }
            }
        };
        Server { address: link::address(host, port), ..server }
    }

    /// Keeps an S3 gateway in the leader's list of servers, or removes it if `is_stopping` is set.
    /// Its settings must contain no secret.
    ///
    /// Errors: Denied if `token` is not of this cluster; Unimplemented by a master of an earlier release.
    pub async fn gateway_heartbeat(&self, server: &Server, is_stopping: bool, token: &WorkerToken) -> Result<()> {
        let challenge = Transcript::challenge();
        let sealed_server =
            token.gateway_session(&challenge).seal(&server.encode_to_vec(), b"gateway heartbeat").into();
        let request = GatewayHeartbeatRequest { challenge: challenge.to_vec().into(), sealed_server, is_stopping };
        self.shared.master.call("announce the gateway", server.address.as_str(), request).await.map(drop)
    }
}
