//! An HTTP client for the web ports of masters.

use crate::error::Cause;
use crate::security::{Role, Security};
use crate::stream::{Buffered, Stream};
use axum::body::Body;
use futures::future::BoxFuture;
use http::uri::Scheme;
use http::{Request, Uri};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::pki_types::ServerName;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends requests to masters. For an `https` URL, it verifies the master's role instead of its host name. It uses no
/// proxy and follows no redirects, so a request's secrets reach no one else.
pub struct MasterClient(Client<Connector, Body>);

impl MasterClient {
    pub fn new(security: &Security) -> MasterClient {
        let mut builder = Client::builder(TokioExecutor::new());
        MasterClient(
            builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_TIMEOUT).build(Connector(security.clone())),
        )
    }

    /// Sends a request whose URL has a port. The caller must apply a timeout.
    pub fn request(&self, request: Request<Body>) -> ResponseFuture {
        self.0.request(request)
    }
}

#[derive(Clone)]
struct Connector(Security);

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = Cause;
    type Future = BoxFuture<'static, Result<TokioIo<Stream>, Cause>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Cause>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(connect(self.0.clone(), url))
    }
}

async fn connect(security: Security, url: Uri) -> Result<TokioIo<Stream>, Cause> {
    let socket = TcpStream::connect(url.authority().ok_or("the URL has no host")?.as_str()).await?;
    socket.set_nodelay(true)?;
    if url.scheme() != Some(&Scheme::HTTPS) {
        return Ok(TokioIo::new(Stream::Plain(socket)));
    }
    let connector = TlsConnector::from(security.tls().ok_or("TLS has been turned off")?.client(Role::Master, false));
    let name = ServerName::try_from(Role::Master.dns_name(&security.config().cluster))?;
    let tls = connector.connect(name, Buffered::new(socket, &[])).await?;
    Ok(TokioIo::new(Stream::Tls(Box::new(tls.into()))))
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}
