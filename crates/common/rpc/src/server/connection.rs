//! Serves a connection until it closes.

use super::opening::{self, Accepted, Opened, Outcome};
use super::socket::Socket;
use super::{Core, Stopping, dedicated};
use crate::auth::identify::SASL_METHOD;
use crate::native;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::convert::Infallible;
use std::os::fd::AsRawFd;
use std::pin::pin;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::server::Connected;
use tower::Service;

/// Maximum frames for closed streams over a connection's lifetime. Each costs some memory if the client does not read.
/// A client that is still sending when its call fails produces some, so this is far above the default of 1024.
const MAX_LATE_FRAMES: usize = 100_000;

/// Serves a connection until the client disconnects or the server has drained it.
pub(super) async fn serve<S, B>(
    accepted: Accepted,
    service: S,
    core: &Core,
    threads: Option<&dedicated::DedicatedThreads>,
) where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    B: http_body::Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    match opening::open(accepted, core, threads).await {
        Some(Outcome::Dedicated(thread, accepted)) => {
            let core = core.clone();
            thread.run(move || Box::pin(async move { serve(accepted, service, &core, None).await })).await;
        }
        Some(Outcome::Native(opened)) => core.supervised(opened, native::serve).await,
        Some(Outcome::Http2(opened)) => core.supervised(opened, |opened, core| http2(opened, service, core)).await,
        None => {}
    }
}

impl Core {
    /// Runs `serve` with a context whose shutdown signal also fires when the gate ends this connection.
    pub(crate) async fn supervised<F>(&self, opened: Opened, serve: impl FnOnce(Opened, Core) -> F)
    where
        F: Future<Output = ()>,
    {
        let (identity, socket) = (opened.identity.clone(), opened.stream.socket());
        let (peer, socket) = (socket.peer_addr().ok(), socket.as_raw_fd());
        let (stop, stopping) = watch::channel(None);
        let (gate, server_stopping) = (self.gate.clone(), self.stopping.clone());
        // A separate task keeps these futures out of the polls that serve requests.
        let supervisor = AbortOnDropHandle::new(tokio::spawn(async move {
            let drain = || _ = stop.send_replace(Some(Instant::now()));
            tokio::select! {
                deadline = server_stopping.begun() => {
                    stop.send_replace(Some(deadline));
                    // The thread aborts and counts the connections that miss this deadline.
                    std::future::pending().await
                }
                () = gate.supervise(identity.as_deref(), peer, socket, drain) => {}
            }
        }));
        tokio::select! {
            biased;
            () = serve(opened, Core { stopping: Stopping(stopping), ..self.clone() }) => {}
            _ = supervisor => {}
        }
    }
}

async fn http2<S, B>(opened: Opened, service: S, core: Core)
where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    B: http_body::Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let Opened { stream, buffered, identity } = opened;
    let (peer, socket) = (stream.socket().connect_info(), Socket::new(buffered, stream));
    let config = &core.config;
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(config.stream_window_bytes)
        .initial_connection_window_size(config.connection_window_bytes)
        .max_frame_size(config.max_frame_bytes)
        .max_send_buf_size(config.send_buffer_bytes)
        .max_concurrent_streams(config.max_streams)
        .max_header_list_size(config.max_header_bytes)
        .max_local_error_reset_streams(MAX_LATE_FRAMES);
    let (remote, stopping) = (peer.remote_addr, core.stopping.clone());
    let call = service_fn(move |mut request: Request<Incoming>| {
        // Handlers use this to log the caller's address.
        request.extensions_mut().insert(peer.clone());
        if let Some(identity) = &identity {
            request.extensions_mut().insert(identity.clone());
        }
        // The handshake stream must end when this connection is drained.
        if request.uri().path() == SASL_METHOD {
            request.extensions_mut().insert(stopping.clone());
        }
        service.clone().call(request)
    });
    let mut connection = pin!(builder.serve_connection(TokioIo::new(socket.clone()), call));
    let served = async {
        tokio::select! {
            result = connection.as_mut() => result,
            _ = core.stopping.begun() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        }
    };
    if let Err(error) = socket.serve(served).await {
        tracing::debug!(peer = ?remote, %error, "connection ended");
    }
}
