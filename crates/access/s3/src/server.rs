//! Accepts connections, and ends them on a timeout or at shutdown.

mod body;
mod chunked;
mod cors;
mod error_document;
mod forms;
mod handler;
mod health;
mod options;
mod verified;

use crate::call::Shared;
use crate::credentials::Credentials;
use crate::socket::ClientSocket;
use crate::{Error, GatewayConfig, heartbeat};
use futures::future::BoxFuture;
use handler::{Admission, Handler};
use rpc::security::web::{ConnectionOptions, WebPort};
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Connections above the limit that are accepted only to answer `SlowDown`. More wait in the listen queue.
const EXCESS_CONNECTIONS_MAX: usize = 256;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A running S3 gateway. Dropping it closes all connections.
pub struct Gateway {
    url: String,
    stopping: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl Gateway {
    /// Starts listening. The cluster need not be up: the gateway connects when it can.
    pub fn start(config: GatewayConfig) -> BoxFuture<'static, Result<Gateway, Error>> {
        Box::pin(async move {
            let credentials = Arc::new(Credentials::load(&config)?);
            let failed = |source| Error::Listen { address: config.listen, source };
            let listener = TcpListener::bind(config.listen).await.map_err(failed)?;
            let address: SocketAddr = listener.local_addr().map_err(failed)?;
            let scheme = if config.tls.is_some() || config.security.dials_tls() { "https" } else { "http" };
            let (url, https) = (format!("{scheme}://{address}"), credentials.https.clone());
            credentials.status().warn_if_exposed(config.http_address().as_slice());
            let port = WebPort::new(&config.security, None).with_certificate(https.clone());
            let (shared, stopping) = (Arc::new(Shared::new(config, credentials)), CancellationToken::new());
            let server = Server { handler: Handler::new(shared.clone()), shared, port, stopping: stopping.clone() };
            let serve = async move {
                let _reloader = https.map(|certificate| AbortOnDropHandle::new(tokio::spawn(certificate.watch())));
                let heartbeats = heartbeat::run(&server.shared, address, &server.stopping);
                futures::future::join(server.accept(listener), heartbeats).await;
            };
            Ok(Gateway { url, stopping, task: AbortOnDropHandle::new(tokio::spawn(serve)) })
        })
    }

    /// Returns the scheme and the bound address.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Stops accepting requests, and gives running ones `drain` to finish.
    pub async fn stop(self, drain: Duration) {
        self.stopping.cancel();
        if timeout(drain, self.task).await.is_err() {
            tracing::warn!("aborting the S3 requests that are still running");
        }
    }
}

struct Server {
    shared: Arc<Shared>,
    handler: Arc<Handler>,
    port: WebPort,
    stopping: CancellationToken,
}

impl Server {
    async fn accept(&self, listener: TcpListener) {
        let limit = self.shared.config.connections_max;
        let mut connections = JoinSet::new();
        loop {
            self.shared.metrics.connections.set(connections.len().try_into().unwrap_or(i64::MAX));
            let has_capacity = self.admitted(&connections) < limit + EXCESS_CONNECTIONS_MAX;
            tokio::select! {
                biased;
                () = self.stopping.cancelled() => break,
                Some(_) = connections.join_next() => {}
                accepted = listener.accept(), if has_capacity => match accepted {
                    Ok((socket, address)) => {
                        let admission = if self.admitted(&connections) < limit { Admission::Served } else { Admission::Excess };
                        connections.spawn(self.connection(socket, address, admission));
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept an S3 connection");
                        sleep(ACCEPT_RETRY_DELAY).await;
                    }
                },
            }
        }
        drop(listener);
        while connections.join_next().await.is_some() {}
    }

    /// Counts the connections that the limit applies to. The port limits unauthenticated ones separately, so that they
    /// cannot lock out real clients.
    fn admitted(&self, connections: &JoinSet<()>) -> usize {
        connections.len().saturating_sub(self.port.pending_count())
    }

    fn connection(&self, socket: TcpStream, address: SocketAddr, admission: Admission) -> BoxFuture<'static, ()> {
        let idle_timeout = self.shared.config.idle_timeout;
        // The kernel ends the connection of a client that stops reading.
        let idle_ms = i32::try_from(idle_timeout.as_millis()).unwrap_or(i32::MAX);
        if let Err(error) = rustix::net::sockopt::set_tcp_user_timeout(&socket, idle_ms.unsigned_abs()) {
            tracing::debug!(%error, "cannot set the timeout of an S3 connection");
        }
        // A child token has its own lock, which keeps connections from contending on every poll.
        let (handler, stopping) = (self.handler.clone(), self.stopping.child_token());
        let options = ConnectionOptions { idle_timeout, keep_alive: admission == Admission::Served, stopping };
        let descriptor = socket.as_raw_fd();
        self.port.connection((socket, address), options, move |mut request| {
            // SAFETY: The connection calls this closure, and owns the open socket while it does.
            let socket = unsafe { BorrowedFd::borrow_raw(descriptor) };
            if let Some(socket) = ClientSocket::for_request(request.headers(), socket) {
                request.extensions_mut().insert(socket);
            }
            Box::pin(handler.clone().respond(request, admission))
        })
    }
}
