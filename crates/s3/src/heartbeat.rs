//! Tells the leader about this gateway, for `fsadmin report`. Serving requests does not depend on it.

use crate::GatewayConfig;
use client::FileSystem;
use rpc::WorkerToken;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_secs(5);
/// The time for which the last heartbeat may delay a shutdown.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// Sends heartbeats until `stopping` is cancelled, and then removes the gateway from the list.
pub(crate) async fn run(config: &GatewayConfig, bound: SocketAddr, token: &WorkerToken, stopping: &CancellationToken) {
    // A client of its own, so that no S3 request waits for a heartbeat's search for the leader.
    let fs = FileSystem::lazy_with(config.client.clone(), config.zookeeper.clone());
    let address = match bound.ip().is_unspecified() {
        true => format!("{}:{}", config.hostname, bound.port()),
        false => bound.to_string(),
    };
    let send = |is_stopping| Box::pin(fs.gateway_heartbeat(&address, &config.shown_settings, is_stopping, token));
    let repeat = async {
        loop {
            if let Err(error) = send(false).await {
                tracing::debug!(%error, "a heartbeat failed");
            }
            sleep(INTERVAL).await;
        }
    };
    let _: Option<()> = stopping.run_until_cancelled(repeat).await;
    // If this fails, the leader drops the gateway after its timeout.
    let _ = timeout(STOP_TIMEOUT, send(true)).await;
}
