//! `/healthz` and `/readyz`, for the kubelet's probes.

use crate::Error;
use http::StatusCode;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::body::Body;

/// Answers probes until it is dropped. Run it on the thread that does the work, so that a stall fails the probes.
pub async fn serve_health(
    address: SocketAddr,
    is_ready: impl Fn() -> bool + Clone + Send + Sync + 'static,
) -> Result<(), Error> {
    let listener = TcpListener::bind(address).await.map_err(|source| Error::Health { address, source })?;
    let routes = tower::service_fn(move |request: http::Request<Body>| {
        let mut response = http::Response::new(Body::empty());
        *response.status_mut() = match request.uri().path() {
            "/readyz" if !is_ready() => StatusCode::SERVICE_UNAVAILABLE,
            "/readyz" | "/healthz" => StatusCode::OK,
            _ => StatusCode::NOT_FOUND,
        };
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let server = tonic::transport::Server::builder().accept_http1(true);
    let served = server.serve_with_incoming(routes, TcpListenerStream::new(listener)).await;
    served.map_err(|error| Error::Health { address, source: io::Error::other(error) })
}
