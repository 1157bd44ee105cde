//! Waits until the leader adds this master to its group and assigns it an id.

use super::service::PeerService;
use super::{Group, Identity, Inbox, MAX_PEER_MESSAGE_BYTES};
use journal::Membership;
use proto::internal::peers_server::PeersServer;
use rpc::{ClusterKey, Routes, Server};
use std::sync::Arc;
use std::time::Duration;
use types::Entropy;

/// How long the shutdown waits for the call that assigned the id to finish.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves the peer port until this master has an id, which is durable on return. Cancel-safe.
///
/// - `address`: the address at which peers reach this master, for the log message.
pub async fn wait_for_admission(
    server: Server,
    group: Group,
    address: &str,
    key: &ClusterKey,
    entropy: Arc<dyn Entropy>,
) -> Result<(), rpc::Error> {
    let members = Arc::new(Membership::founding([]));
    let identity = Arc::new(Identity::new(group, address.to_owned(), members, key, Arc::default(), || false));
    let service = Arc::new(PeerService::new(identity.clone(), Arc::new(Inbox::default()), entropy));
    let mut admitted = service.admitted();
    let routes =
        Routes::new().service(PeersServer::from_arc(service).max_decoding_message_size(MAX_PEER_MESSAGE_BYTES));
    let running = server.serve(move |_| routes.clone())?;
    tracing::warn!(
        "this master is waiting to join a group: run `goosefs fsadmin journal quorum add -address {address}`, or \
         `replace` if it replaces a master that lost its disk"
    );
    // The service, which holds the sending half, lives as long as the server.
    let _ = admitted.wait_for(|admitted| *admitted).await;
    running.stop(SHUTDOWN_TIMEOUT).await;
    tracing::info!(member = %identity.group.lock().own_id, "this master joined the group");
    Ok(())
}
