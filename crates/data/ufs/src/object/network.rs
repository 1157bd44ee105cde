//! The HTTP client of one store.
//!
//! Each store has its own connection pools, so a slow store does not delay another. The client follows no redirects,
//! because a signed request must not go to another host.

mod addresses;
mod proxies;
mod sending;
mod socket;
mod trust;

pub(super) use super::body::buffer;
pub(super) use trust::{Bundle, read_bundle};

use super::fail::{unreachable, with_causes};
use super::options::Proxy;
use super::part::Part;
use super::relay::LiveBody;
use super::transport::content_length;
use crate::error::Failure;
use crate::flow::Watch;
use addresses::Addresses;
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use http::{Request, Response, Uri};
use proxies::Proxies;
use reqwest::Url;
use sending::Sending;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tower::util::MapFutureLayer;

/// Limit for establishing a TCP or TLS connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Idle connections kept per host.
const IDLE_CONNECTIONS_MAX: usize = 128;
/// Idle connections are closed before servers close them, which most do after a minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the kernel retransmits a change that the store's host has not acknowledged. Without this limit, the
/// change of a deposed leader could outlast a partition and undo a later write. `socket` covers a process that has died.
///
/// It applies only after the handshake, which changes nothing and may take longer on a slow line. A sender whose
/// authority ends meanwhile must stop polling its request.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(2);
/// A body of this size fits the receive window of a store that is too busy to read it.
pub(super) const SMALL_BODY_BYTES_MAX: u64 = 32 << 10;

/// The body of a request, unless a [`Part`] or a [`LiveBody`] among its extensions replaces it.
pub type Chunks = Vec<Bytes>;
/// The body of a response.
pub type Body = BoxStream<'static, Result<Bytes, Failure>>;

/// The network, or a layer above it.
#[async_trait]
pub trait Transport: Send + Sync {
    /// Sends a request, and returns its response whatever the status.
    async fn fetch(&self, request: Request<Chunks>) -> Result<Response<Body>, Failure>;
}

pub(super) fn body_of(bytes: Bytes) -> Body {
    stream::iter([Ok(bytes)]).boxed()
}

/// Creates the client for the bucket at `url`. Fails if `url` needs TLS and the host has no CA certificates.
pub(super) fn client(url: &str, proxy: Option<&Proxy>) -> Result<Arc<dyn Transport>, String> {
    client_trusting(url, proxy, &Bundle::new())
}

/// Creates a client that trusts the certificates of `bundle` besides the host's.
pub(super) fn client_trusting(url: &str, proxy: Option<&Proxy>, bundle: &Bundle) -> Result<Arc<dyn Transport>, String> {
    pki::crypto::install_provider();
    let tls = (!bundle.is_empty()).then(|| trust::client_config(bundle)).transpose();
    let tls = tls.map_err(|error| format!("cannot use the CA bundle: {error}"))?;
    let addresses = Addresses::default();
    let proxies = Arc::new(Proxies::new(url, proxy));
    let builder = |delivery_timeout: Option<Duration>| {
        let learner = addresses.clone();
        let connect = move |connecting| {
            learner.clone().learn_from(socket::configure(connecting, delivery_timeout), socket::peer_of)
        };
        let proxies = proxies.clone();
        let builder = reqwest::Client::builder()
            .redirect(reqwest::redirect::Policy::none())
            .proxy(reqwest::Proxy::custom(move |url| proxies.choose(url).map(str::to_owned)))
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .dns_resolver(addresses.clone())
            .connector_layer(MapFutureLayer::new(connect))
            .tcp_nodelay(true);
        if let Some(tls) = &tls { builder.tls_backend_preconfigured(tls.clone()) } else { builder }
    };
    let build = |delivery_timeout| match builder(delivery_timeout).build() {
        Err(_) if url.starts_with("http://") => builder(delivery_timeout).tls_certs_only([]).build(),
        built => built,
    };
    let network = build(None).and_then(|transfers| {
        Ok(Network { transfers, changes: build(Some(DELIVERY_TIMEOUT))?, proxies: proxies.clone() })
    });
    let network = network.map_err(|error| {
        let cause = with_causes("cannot set up TLS", error.source());
        format!("{cause}; install the ca-certificates package or set SSL_CERT_FILE")
    })?;
    Ok(Arc::new(network))
}

struct Network {
    /// Sends reads and large bodies. The delivery timeout would end such a request whenever a slow store pauses it.
    transfers: reqwest::Client,
    /// Sends all other requests, with the delivery timeout.
    changes: reqwest::Client,
    proxies: Arc<Proxies>,
}

#[async_trait]
impl Transport for Network {
    async fn fetch(&self, request: Request<Chunks>) -> Result<Response<Body>, Failure> {
        let (mut parts, chunks) = request.into_parts();
        let is_large = content_length(&parts.headers) > Some(SMALL_BODY_BYTES_MAX);
        let client = if parts.method.is_safe() || is_large { &self.transfers } else { &self.changes };
        let spilled = parts.extensions.remove().map(Part::into_stream);
        let streamed = spilled.or_else(|| parts.extensions.remove().map(LiveBody::into_stream));
        let sending = Watch::current().filter(|_| is_large).map(Sending::new);
        let body = match streamed {
            None if !is_large => chunks.concat().into(),
            streamed => {
                let body = streamed.unwrap_or_else(|| stream::iter(chunks).map(Ok).boxed());
                reqwest::Body::wrap_stream(if let Some(sending) = &sending { sending.track(body) } else { body })
            }
        };
        let sent = client.request(parts.method, parts.uri.to_string()).headers(parts.headers).body(body).send().await;
        let mut received = sent.map_err(|error| self.no_answer(&parts.uri, &error.without_url()))?;
        let mut response = Response::new(());
        *response.status_mut() = received.status();
        *response.headers_mut() = std::mem::take(received.headers_mut());
        let body = received.bytes_stream().map_err(|error| unreachable("incomplete response", &error.without_url()));
        Ok(response.map(|()| body.boxed()))
    }
}

impl Network {
    /// Describes a request without a response, and explains the errors of TLS, DNS and proxies.
    fn no_answer(&self, uri: &Uri, error: &reqwest::Error) -> Failure {
        let proxy = Url::parse(&uri.to_string()).ok().and_then(|url| self.proxies.choose(&url));
        let remedy = match tls_error(error) {
            Some(rustls::Error::InvalidMessage(_)) => {
                "; this port does not use TLS, so start the endpoint with http://"
            }
            Some(error) if trust::is_ca_as_server(error) => {
                "; the server's certificate is a CA's own, so name it in AWS_CA_BUNDLE for S3, or issue one with CA:FALSE"
            }
            Some(rustls::Error::InvalidCertificate(_)) => {
                "; use the host name in the certificate, and name its CA in SSL_CERT_FILE or, for S3, AWS_CA_BUNDLE"
            }
            None if proxy.is_some() && error.is_connect() => "; check the proxy and its setting",
            None if error.is_dns() => "; this host name is unknown",
            Some(_) | None => "",
        };
        // The host is named so that a wrong endpoint is visible. The rest of the URL may contain a token.
        let host = uri.authority().map_or("", |host| host.as_str());
        let peer = match proxy.map(proxies::address_of) {
            Some(proxy) => format!("the proxy {proxy} on the way to {host}"),
            None => host.to_owned(),
        };
        Failure::Unreachable { words: with_causes(&format!("no answer from {peer}"), Some(error)) + remedy }
    }
}

fn tls_error<'a>(mut error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    while !error.is::<rustls::Error>() {
        // The source of an I/O error skips the error that it wraps.
        match error.downcast_ref::<std::io::Error>() {
            Some(wrapper) => error = wrapper.get_ref()?,
            None => error = error.source()?,
        }
    }
    error.downcast_ref()
}
