//! HTTP and HTTPS on one port, for web pages, metrics and the S3 gateway.
//!
//! HTTP credentials arrive with each request, so the port cannot authenticate a connection as a [`Gate`] does. Each
//! request carries a [`Visitor`] instead, which its handler admits. Until then, the connection counts as a pending
//! handshake: it gets one response, and is closed after a short time or when others need its slot.

mod certificate;
mod client;
mod routes;
mod status;
mod visitor;

pub use certificate::HttpsCertificate;
pub use client::MasterClient;
pub use routes::require_certificate;
pub use visitor::Visitor;

use super::{Admits, Gate, Handshakes, Role, Security, Verifier};
use crate::error::Cause;
use crate::stream::Stream;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const ALPN_PROTOCOLS: &[&str] = &["http/1.1"];
/// The first byte of a TLS handshake. No HTTP method starts with it.
const TLS_HANDSHAKE_RECORD: u8 = 0x16;
/// The buffer of a connection, which also limits a request's headers.
const BUFFER_BYTES: usize = 128 << 10;

/// The rules and the unauthenticated connections of one HTTP port. Cheap to clone.
#[derive(Clone)]
pub struct WebPort {
    gate: Arc<Gate>,
    certificate: Option<Arc<HttpsCertificate>>,
    handshakes: Handshakes,
    pending: TaskTracker,
}

/// The conditions that end a connection.
pub struct ConnectionOptions {
    /// The time allowed for the headers of the next request.
    pub idle_timeout: Duration,
    pub keep_alive: bool,
    /// Closes the connection after its current request.
    pub stopping: CancellationToken,
}

impl WebPort {
    /// Without a `verifier`, the port knows no revocations, and only logs and counts its refusals.
    pub fn new(security: &Security, verifier: Option<Arc<dyn Verifier>>) -> WebPort {
        // No connection logs in at this gate, so its rule for roles is unused.
        let gate = Arc::new(Gate::new(security, Admits::Servers(Role::Master), verifier));
        WebPort { gate, certificate: None, handshakes: Handshakes::default(), pending: TaskTracker::new() }
    }

    /// Presents `certificate` instead of the server's own. The port then requires HTTPS in every mode.
    pub fn with_certificate(self, certificate: Option<Arc<HttpsCertificate>>) -> WebPort {
        WebPort { certificate, ..self }
    }

    /// Returns the number of connections that still count as pending handshakes.
    pub fn pending_count(&self) -> usize {
        self.pending.len()
    }

    /// Serves one connection. `respond` must check each request with its [`Visitor`].
    pub fn connection<B>(
        &self,
        (socket, address): (TcpStream, SocketAddr),
        options: ConnectionOptions,
        respond: impl Fn(Request<Incoming>) -> BoxFuture<'static, Response<B>> + Send + 'static,
    ) -> BoxFuture<'static, ()>
    where
        B: http_body::Body<Data: Send, Error: Into<Cause>> + Send + 'static,
    {
        let (port, admitted) = (self.clone(), CancellationToken::new());
        let admission = admitted.clone();
        let serving = async move {
            let opening = options.stopping.run_until_cancelled(timeout(options.idle_timeout, port.open(socket)));
            let Some(Ok(Some(stream))) = opening.await else { return };
            let visitor = Arc::new(Visitor::new(port, &stream, address, admission));
            if let Err(error) = serve_http(stream, visitor, options, respond).await {
                tracing::debug!(peer = %address, %error, "an HTTP connection failed");
            }
        };
        self.limit(address, admitted, Box::pin(serving))
    }

    /// Applies the limits for handshakes to a connection until it is `admitted`.
    fn limit(
        &self,
        address: SocketAddr,
        admitted: CancellationToken,
        mut serving: BoxFuture<'static, ()>,
    ) -> BoxFuture<'static, ()> {
        if !self.gate.accepts_tls() {
            return serving;
        }
        let (handshake, counted) = (self.handshakes.begin(Some(address.ip())), self.pending.token());
        Box::pin(async move {
            let has_ended = handshake.limit(admitted.run_until_cancelled(&mut serving)).await.flatten().is_some();
            drop((handshake, counted));
            if !has_ended && admitted.is_cancelled() {
                serving.await;
            }
        })
    }

    /// Completes the TLS handshake, if the client starts one.
    fn open(&self, socket: TcpStream) -> BoxFuture<'_, Option<Stream>> {
        Box::pin(async move {
            let mut first = [0];
            socket.set_nodelay(true).ok()?;
            socket.peek(&mut first).await.ok()?;
            match (first, &self.certificate) {
                ([TLS_HANDSHAKE_RECORD], Some(certificate)) => certificate.handshake(socket, &self.gate.security).await,
                ([TLS_HANDSHAKE_RECORD], None) if self.gate.accepts_tls() => {
                    self.gate.handshake(socket, &[], ALPN_PROTOCOLS).await
                }
                _ => Some(Stream::Plain(socket)),
            }
        })
    }
}

async fn serve_http<B>(
    stream: Stream,
    visitor: Arc<Visitor>,
    options: ConnectionOptions,
    respond: impl Fn(Request<Incoming>) -> BoxFuture<'static, Response<B>>,
) -> hyper::Result<()>
where
    B: http_body::Body<Error: Into<Cause>> + 'static,
{
    let service = service_fn(move |mut request: Request<Incoming>| {
        if !visitor.must_authenticate() {
            visitor.admit();
        }
        request.extensions_mut().insert(visitor.clone());
        let (visitor, response) = (visitor.clone(), respond(request));
        async move {
            let mut response = response.await;
            // A client can present another certificate only on a new connection.
            if visitor.must_authenticate() && (!visitor.is_admitted() || response.status() == StatusCode::UNAUTHORIZED)
            {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, Infallible>(response)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(options.idle_timeout)
        .max_buf_size(BUFFER_BYTES)
        .keep_alive(options.keep_alive)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    if let Some(result) = options.stopping.run_until_cancelled(connection.as_mut()).await {
        return result;
    }
    connection.as_mut().graceful_shutdown();
    connection.await
}
