//! Accepts connections, and ends them on a timeout or at shutdown.

mod body;
mod chunked;
mod cors;
mod error_document;
mod handler;
mod health;
mod options;
mod tls;
mod verified;

use crate::call::Shared;
use crate::{Error, GatewayConfig, heartbeat};
use futures::future::BoxFuture;
use handler::{Admission, Handler};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// Connections above the limit that are accepted only to answer `SlowDown`. More wait in the listen queue.
const EXCESS_CONNECTIONS_MAX: usize = 256;
const SOCKET_BUFFER_BYTES: usize = 128 << 10;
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
            let token = Arc::new(rpc::WorkerToken::load(&config.key_file)?);
            let tls = config.tls.as_ref().map(tls::acceptor).transpose()?;
            let failed = |source| Error::Listen { address: config.listen, source };
            let listener = TcpListener::bind(config.listen).await.map_err(failed)?;
            let address: SocketAddr = listener.local_addr().map_err(failed)?;
            let url = format!("{}://{address}", if tls.is_some() { "https" } else { "http" });
            let (shared, stopping) = (Arc::new(Shared::new(config, token.clone())), CancellationToken::new());
            let server =
                Arc::new(Server { handler: Handler::new(shared.clone()), shared, tls, stopping: stopping.clone() });
            let serve = async move {
                let heartbeats = heartbeat::run(&server.shared.config, address, &token, &server.stopping);
                futures::future::join(server.clone().accept(listener), heartbeats).await;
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
    tls: Option<TlsAcceptor>,
    stopping: CancellationToken,
}

impl Server {
    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let limit = self.shared.config.connections_max;
        let mut connections = JoinSet::new();
        loop {
            let open = connections.len();
            self.shared.metrics.connections.set(open.try_into().unwrap_or(i64::MAX));
            tokio::select! {
                biased;
                () = self.stopping.cancelled() => break,
                Some(_) = connections.join_next() => {}
                accepted = listener.accept(), if open < limit + EXCESS_CONNECTIONS_MAX => match accepted {
                    Ok((socket, _)) => {
                        let admission = if open < limit { Admission::Served } else { Admission::Excess };
                        connections.spawn(self.clone().connection(socket, admission));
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

    async fn connection(self: Arc<Self>, socket: TcpStream, admission: Admission) {
        if let Err(error) = self.serve_socket(socket, admission).await {
            tracing::debug!(%error, "an S3 connection failed");
        }
    }

    async fn serve_socket(&self, socket: TcpStream, admission: Admission) -> Result<(), s3s::StdError> {
        let idle = self.shared.config.idle_timeout;
        socket.set_nodelay(true)?;
        // The kernel ends the connection of a client that stops reading.
        let idle_ms = i32::try_from(idle.as_millis()).unwrap_or(i32::MAX);
        rustix::net::sockopt::set_tcp_user_timeout(&socket, idle_ms.unsigned_abs())?;
        match &self.tls {
            Some(tls) => self.serve_http(timeout(idle, tls.accept(socket)).await??, admission).await?,
            None => self.serve_http(socket, admission).await?,
        }
        Ok(())
    }

    async fn serve_http<S>(&self, stream: S, admission: Admission) -> hyper::Result<()>
    where
        S: AsyncRead + AsyncWrite + Unpin + 'static,
    {
        let handler = self.handler.clone();
        let service = service_fn(move |request| {
            let handler = handler.clone();
            async move { Ok::<_, Infallible>(handler.respond(request, admission).await) }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.shared.config.idle_timeout)
            .max_buf_size(SOCKET_BUFFER_BYTES)
            .keep_alive(admission == Admission::Served)
            .serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        // A child token has its own lock, which keeps connections from contending on every poll.
        if let Some(result) = self.stopping.child_token().run_until_cancelled(connection.as_mut()).await {
            return result;
        }
        connection.as_mut().graceful_shutdown();
        connection.await
    }
}
