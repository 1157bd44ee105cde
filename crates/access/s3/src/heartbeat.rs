//! Tells the leader about this gateway, for `fsadmin report`. Serving requests does not depend on it.

use crate::call::Shared;
use client::FileSystem;
use futures::future::BoxFuture;
use proto::admin::Server;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const INTERVAL: Duration = Duration::from_secs(5);
/// The time for which the last heartbeat may delay a shutdown.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

/// Sends heartbeats until `stopping` is cancelled, and then removes the gateway from the list.
pub(crate) async fn run(shared: &Shared, bound: SocketAddr, stopping: &CancellationToken) {
    let config = &shared.config;
    // A client of its own, so that no S3 request waits for a heartbeat's search for the leader.
    let fs = config.cluster.clone().lazy(&config.security);
    let address = match bound.ip().is_unspecified() {
        true => format!("{}:{}", config.hostname, bound.port()),
        false => bound.to_string(),
    };
    let send = |is_stopping| send(shared, &fs, &address, is_stopping);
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

fn send<'a>(
    shared: &'a Shared,
    fs: &'a FileSystem,
    address: &str,
    is_stopping: bool,
) -> BoxFuture<'a, client::Result<()>> {
    let server = Server {
        address: address.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        settings: shared.config.shown_settings.iter().cloned().collect(),
        security: Some(shared.credentials.status().to_wire(shared.config.http_address().as_slice())),
        ..Server::default()
    };
    Box::pin(shared.credentials.with_token(move |token| {
        let server = server.clone();
        Box::pin(async move { fs.gateway_heartbeat(&server, is_stopping, token).await })
    }))
}
