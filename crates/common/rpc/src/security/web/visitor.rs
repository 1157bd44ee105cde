//! The client of an HTTP connection, and its authentication.

use super::WebPort;
use crate::clock::SystemClock;
use crate::security::gate::peer_certificates;
use crate::security::{Credential, unauthenticated};
use crate::stream::Stream;
use http::{Extensions, HeaderValue, Response, StatusCode, header};
use rustls::pki_types::CertificateDer;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};
use types::Clock;

/// The client of a [`WebPort`]. Its checks record their refusals.
pub struct Visitor {
    pub address: SocketAddr,
    pub is_https: bool,
    port: WebPort,
    /// The client holds the key of this chain, which has not been verified.
    chain: Vec<CertificateDer<'static>>,
    admitted: CancellationToken,
    counted_as_plaintext: Once,
}

impl Visitor {
    pub(super) fn new(port: WebPort, stream: &Stream, address: SocketAddr, admitted: CancellationToken) -> Visitor {
        let (is_https, chain) = (stream.is_tls(), peer_certificates(stream));
        Visitor { address, is_https, port, chain, admitted, counted_as_plaintext: Once::new() }
    }

    /// Returns the sender of a request that a [`WebPort`] has received.
    pub fn of(extensions: &Extensions) -> Arc<Visitor> {
        extensions.get().cloned().expect("a web port attaches the visitor to every request")
    }

    /// Returns whether requests other than health probes need a credential.
    pub fn must_authenticate(&self) -> bool {
        let state = self.port.gate.security.shared.state.load();
        // A mount may have no certificate with which to serve HTTPS.
        let is_local_to_client = state.sources.config.role.is_none() && self.address.ip().to_canonical().is_loopback();
        self.port.gate.security.is_required() && !is_local_to_client
    }

    /// Frees the connection from the limits for handshakes, once a request has shown a valid credential.
    pub fn admit(&self) {
        self.admitted.cancel();
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.admitted.is_cancelled()
    }

    /// Adds the connection to the server's plaintext connections, unless it has TLS.
    pub fn count_if_plaintext(&self) {
        if !self.is_https {
            self.counted_as_plaintext.call_once(|| {
                self.port.gate.security.shared.plaintext_connections.fetch_add(1, Ordering::Relaxed);
            });
        }
    }

    /// Fails for a plaintext connection to a port that requires HTTPS.
    pub fn check_https(&self) -> Result<(), Status> {
        if self.is_https || !(self.must_authenticate() || self.port.certificate.is_some()) {
            return Ok(());
        }
        let why = match self.port.gate.security.config().certificate {
            None if self.port.certificate.is_none() => "this port serves only loopback, because it has no certificate",
            _ => "this port requires HTTPS, except for health probes; use https://",
        };
        Err(self.refuse("", unauthenticated(why)))
    }

    /// Admits the holder of a valid client certificate of any role.
    pub async fn authenticate(&self) -> Result<Credential, Status> {
        let missing = "the credential is missing: this page needs a client certificate or, on a master, a bearer token";
        let verified = if self.chain.is_empty() {
            Err(unauthenticated(missing))
        } else {
            self.port.gate.verify_chain(&self.chain)
        };
        let credential = verified.map_err(|why| self.refuse("", why))?;
        self.admit_holder(&credential).await.map(|()| credential)
    }

    /// Admits the holder of an authentic credential, unless it has expired or been revoked.
    pub async fn admit_holder(&self, credential: &Credential) -> Result<(), Status> {
        let refuse = |why| self.refuse(&credential.name, why);
        credential.check_expiry(SystemClock.unix()).map_err(refuse)?;
        self.port.gate.check_revocation(credential).await.map_err(refuse)?;
        self.admit();
        Ok(())
    }

    /// Describes an expired certificate, which makes this server unready. Every TLS client can see that cause anyway.
    pub fn expiry_problem(&self) -> Option<String> {
        let own = self.port.gate.security.shared.expiry_problem();
        own.or_else(|| self.port.certificate.as_ref()?.expiry_problem(SystemClock.unix()))
    }

    /// Returns whether a failed health probe may name its cause, which can include addresses and paths.
    pub async fn may_see_causes(&self) -> bool {
        !self.must_authenticate() || (!self.chain.is_empty() && self.authenticate().await.is_ok())
    }

    /// Counts, logs and audits a refusal, and returns it. `name` is empty unless the credential is authentic.
    pub fn refuse(&self, name: &str, why: Status) -> Status {
        self.port.gate.record(Some(self.address), name, &why);
        why
    }

    /// Returns the response that explains a failed check.
    pub fn refusal<B: From<String>>(&self, why: &Status) -> Response<B> {
        let mut response = Response::new(B::from(format!("{}\n", why.message())));
        *response.status_mut() = match why.code() {
            Code::Unauthenticated if self.is_https => StatusCode::UNAUTHORIZED,
            // A 401 would invite the client to send its secret in plaintext.
            Code::Unauthenticated => StatusCode::FORBIDDEN,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        response
    }
}

impl Drop for Visitor {
    fn drop(&mut self) {
        if self.counted_as_plaintext.is_completed() {
            self.port.gate.security.shared.plaintext_connections.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
