//! Serves one client connection.

use super::LEADER_HOST;
use crate::admission::Admission;
use crate::error::relay_status;
use crate::leader;
use crate::methods::{Route, route};
use crate::workers::{self, Workers};
use client::FileSystem;
use futures::FutureExt;
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use proto::grpc::sasl::sasl_authentication_service_server::SaslAuthenticationServiceServer;
use rpc::{GrpcResponse, Http2Socket, ServerConfig};
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tower::Service;
use types::ErrorKind;

/// How long a refused connection stays open, so that the client's first call learns the reason.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(10);
const HANDSHAKE_BYTES_MAX: usize = 4096;

/// The state that all connections share.
pub(super) struct Services {
    pub fs: FileSystem,
    pub admission: Arc<Admission>,
    pub workers: Arc<Workers>,
    pub stopping: CancellationToken,
}

pub(super) async fn serve(socket: TcpStream, services: Arc<Services>) {
    let (Ok(SocketAddr::V4(client)), Ok(SocketAddr::V4(relay))) = (socket.peer_addr(), socket.local_addr()) else {
        return;
    };
    let admitted = services.admission.check_connection(client, relay).await;
    let (is_refused, stopping) = (admitted.is_err(), services.stopping.clone());
    let service = hyper::service::service_fn(move |request| {
        let (admitted, services) = (admitted.clone(), services.clone());
        let response = async move {
            admitted?;
            services.handle(*relay.ip(), request).await
        };
        response.map(|response| Ok::<_, Infallible>(response.unwrap_or_else(Status::into_http))).boxed()
    });
    let socket = Http2Socket::plain(socket);
    let mut connection = Box::pin(builder().serve_connection(TokioIo::new(socket.clone()), service));
    let served = tokio::select! {
        served = socket.serve(connection.as_mut()) => served,
        () = tokio::time::sleep(REFUSAL_TIMEOUT), if is_refused => return,
        () = stopping.cancelled() => {
            connection.as_mut().graceful_shutdown();
            socket.serve(connection).await
        }
    };
    if let Err(error) = served {
        tracing::debug!(%client, %error, "connection ended");
    }
}

/// Returns a builder with the flow-control limits of masters and workers.
fn builder() -> http2::Builder<TokioExecutor> {
    let (mut builder, limits) = (http2::Builder::new(TokioExecutor::new()), ServerConfig::default());
    builder
        .initial_stream_window_size(limits.stream_window_bytes)
        .initial_connection_window_size(limits.connection_window_bytes)
        .max_frame_size(limits.max_frame_bytes)
        .max_concurrent_streams(limits.max_streams)
        // Clients routinely acknowledge data after a read has ended, which counts as an error.
        .max_local_error_reset_streams(None);
    builder
}

impl Services {
    /// Handles a call that arrived at `host`.
    async fn handle(&self, host: Ipv4Addr, request: Request<Incoming>) -> Result<GrpcResponse, Status> {
        let Some(route) = route(request.uri().path()) else {
            let why =
                format!("{} is not forwarded; call the cluster directly, with a credential", request.uri().path());
            return Err(relay_status(ErrorKind::Denied, why));
        };
        if !matches!(route, Route::Handshake | Route::Version) {
            self.admission.check_call(request.headers())?;
        }
        match route {
            Route::Handshake => self.handshake(host, request).await,
            Route::Version | Route::Leader => Ok(leader::forward(self.fs.clone(), self.workers.clone(), request).await),
            Route::Worker => workers::forward(self.workers.connect(host).await?, request).await,
        }
    }

    async fn handshake(&self, host: Ipv4Addr, request: Request<Incoming>) -> Result<GrpcResponse, Status> {
        let sasl = SaslAuthenticationServiceServer::from_arc(self.admission.clone());
        let Ok(response) = sasl.max_decoding_message_size(HANDSHAKE_BYTES_MAX).call(request).await;
        // A client tries another worker if it cannot connect, but not if a later call fails.
        if host != LEADER_HOST && !response.headers().contains_key("grpc-status") {
            self.workers.probe(host).await?;
        }
        Ok(response)
    }
}
