//! The HTTP client of one store.
//!
//! Each store has its own connection pools, so a slow store does not delay another. The client follows no redirects,
//! because a signed request must not go to another host.

use super::fail::with_causes;
use super::options::Proxy;
use super::part::Part;
use super::relay::LiveBody;
use super::s3::host_of;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use http::{Method, Request, Response};
use opendal::{Buffer, Error, ErrorKind, HttpBody, HttpTransport, HttpTransporter, Result};
use opendal_http_transport_reqwest::ReqwestTransport;
use reqwest::{Certificate, ClientBuilder};
use std::convert::identity;
use std::time::Duration;

/// Limit for establishing a TCP or TLS connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Idle connections kept per host.
const IDLE_CONNECTIONS_MAX: usize = 128;
/// Idle connections are closed before servers close them, which most do after a minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the kernel retransmits a change that the store's host has not acknowledged. It does so even after the
/// process has died, so without this limit a change could outlast a partition and undo a later write.
#[cfg(target_os = "linux")]
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(2);
/// A body of this size fits the receive window of a store that is too busy to read it.
const SMALL_BODY_BYTES_MAX: usize = 32 << 10;

/// Creates the client for the bucket at `url`. Fails if `url` needs TLS and the host has no CA certificates.
pub(super) fn client(url: &str, proxy: Option<&Proxy>) -> std::result::Result<HttpTransporter, String> {
    client_trusting(url, proxy, &[])
}

/// Reads the CA certificates in a PEM file.
pub(super) fn read_ca_bundle(path: &str) -> std::result::Result<Vec<Certificate>, String> {
    let pem = std::fs::read(path).map_err(|error| format!("cannot read the CA bundle {path}: {error}"))?;
    let certificates = Certificate::from_pem_bundle(&pem).ok().filter(|certificates| !certificates.is_empty());
    certificates.ok_or_else(|| format!("the CA bundle {path} has no valid PEM certificates"))
}

/// Creates a client that trusts `authorities` besides the host's.
pub(super) fn client_trusting(
    url: &str,
    proxy: Option<&Proxy>,
    authorities: &[Certificate],
) -> std::result::Result<HttpTransporter, String> {
    // This fails only if the same provider is already installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let builder = || {
        let builder = reqwest::Client::builder()
            .redirect(reqwest::redirect::Policy::none())
            .tls_certs_merge(authorities.iter().cloned())
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .tcp_nodelay(true);
        let Some(Proxy(proxy)) = proxy.cloned() else { return builder };
        // Requests to an instance's metadata service must not go through the proxy.
        let host = host_of(url);
        builder.proxy(reqwest::Proxy::custom(move |url| {
            (url.scheme() == "https" || url.host_str() == host.as_deref()).then(|| proxy.clone())
        }))
    };
    let build = |configure: fn(ClientBuilder) -> ClientBuilder| match configure(builder()).build() {
        Err(_) if url.starts_with("http://") => configure(builder()).tls_certs_only([]).build(),
        built => built,
    };
    let network = build(identity).and_then(|transfers| Ok(Network { transfers, changes: build(limit_delivery)? }));
    network.map(HttpTransporter::new).map_err(|error| {
        let cause = with_causes("cannot set up TLS", std::error::Error::source(&error));
        format!("{cause}; install the ca-certificates package or set SSL_CERT_FILE")
    })
}

fn limit_delivery(builder: ClientBuilder) -> ClientBuilder {
    #[cfg(target_os = "linux")]
    let builder = builder.tcp_user_timeout(DELIVERY_TIMEOUT);
    builder
}

struct Network {
    /// Sends reads and large uploads. The delivery timeout would end an upload whenever a slow store pauses it.
    transfers: reqwest::Client,
    /// Sends all other requests, with the delivery timeout.
    changes: reqwest::Client,
}

impl Network {
    fn client_for(&self, request: &Request<Buffer>) -> &reqwest::Client {
        let is_large_upload = request.method() == Method::PUT && request.body().len() > SMALL_BODY_BYTES_MAX;
        if request.method().is_safe() || is_large_upload { &self.transfers } else { &self.changes }
    }

    /// Streams a part that is spilled or still arriving. OpenDAL's transport sends only bodies that are in memory.
    async fn upload(
        &self,
        request: Request<Buffer>,
        part: BoxStream<'static, std::io::Result<Bytes>>,
    ) -> reqwest::Result<Response<HttpBody>> {
        let request = request.map(|_| reqwest::Body::wrap_stream(part));
        let received = self.transfers.execute(request.try_into()?).await?;
        let (status, headers) = (received.status(), received.headers().clone());
        let body = Buffer::from(received.bytes().await?);
        let mut response = Response::new(HttpBody::new(stream::iter([Ok(body)]), None));
        (*response.status_mut(), *response.headers_mut()) = (status, headers);
        Ok(response)
    }
}

impl HttpTransport for Network {
    async fn fetch(&self, mut request: Request<Buffer>) -> Result<Response<HttpBody>> {
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let spilled = request.extensions_mut().remove().map(Part::into_stream);
        let response = match spilled.or_else(|| request.extensions_mut().remove().map(LiveBody::into_stream)) {
            None => ReqwestTransport::new(self.client_for(&request).clone()).fetch(request).await,
            Some(part) => self.upload(request, part).await.map_err(|error| {
                Error::new(ErrorKind::Unexpected, "send a part").set_temporary().set_source(error.without_url())
            }),
        };
        // The host is named so that a wrong endpoint is visible.
        response.map_err(|error| {
            let cause = with_causes(error.message(), std::error::Error::source(&error));
            Error::new(error.kind(), format!("no answer from {host}: {cause}")).with_temporary(error.is_temporary())
        })
    }
}
