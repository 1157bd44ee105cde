//! Admits connections to a port: the server's side of TLS and of the login.

mod admits;
mod refusals;

pub use admits::{Admits, ClientRules};
pub use refusals::Refusal;

use super::login::{self, BOOT_ID, ChannelBinding, LoginProof};
use super::tls::{SEND_BUFFER_BYTES, explain};
use super::{Authenticated, Credential, Handshakes, Security, TlsMode, unauthenticated};
use crate::auth::sasl::parse_plain;
use crate::clock::SystemClock;
use crate::stream::{Buffered, Stream};
use bytes::BytesMut;
use parking_lot::Mutex;
use proto::internal::LoginRequest;
use refusals::RefusalBudget;
use rustls::pki_types::CertificateDer;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::{fmt, io};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tonic::Status;
use types::Clock;

/// The part of authentication that needs the cluster's state.
///
/// UNAUTHENTICATED refuses a client. Any other error means that no decision is possible now.
#[tonic::async_trait]
pub trait Verifier: Send + Sync + 'static {
    /// Verifies a credential other than a certificate. The gate then checks its expiry and calls [`Verifier::check`].
    async fn verify(&self, proof: LoginProof, binding: ChannelBinding) -> Result<Verified, Status>;

    /// Fails if a credential has been revoked. It is called every few seconds for each connection, so it must be cheap.
    async fn check(&self, credential: &Credential) -> Result<(), Status>;

    /// Records a refusal in the audit log, without blocking.
    fn audit(&self, refusal: Refusal);
}

/// The result of verifying a proof.
#[derive(Clone, Debug)]
pub enum Verified {
    Credential(Credential),
    /// A ticket, by which a master has allowed the holder of `credential` to act as `user`.
    Ticket {
        credential: Credential,
        user: String,
        asserts_groups: bool,
    },
}

/// The rules and the pending handshakes of one port. The default admits every plaintext connection.
pub struct Gate {
    pub(super) security: Security,
    pub(super) admits: Admits,
    /// `None` on a server without state, which accepts only certificates and knows no revocations.
    verifier: Option<Arc<dyn Verifier>>,
    handshakes: Handshakes,
    budget: Mutex<RefusalBudget>,
}

impl Gate {
    pub fn new(security: &Security, admits: Admits, verifier: Option<Arc<dyn Verifier>>) -> Gate {
        if let Some(verifier) = &verifier {
            security.check_peers_with(verifier);
        }
        Gate {
            security: security.clone(),
            admits,
            verifier,
            handshakes: Handshakes::default(),
            budget: Mutex::default(),
        }
    }

    pub(crate) fn accepts_tls(&self) -> bool {
        self.security.mode() != TlsMode::Off
    }

    /// Runs the opening of a connection within the limits for unauthenticated connections.
    pub(crate) async fn limit<T>(&self, peer: Option<SocketAddr>, opening: impl Future<Output = T>) -> Option<T> {
        if !self.accepts_tls() {
            return Some(opening.await);
        }
        self.handshakes.begin(peer.map(|peer| peer.ip())).limit(opening).await
    }

    /// Completes a TLS handshake whose first bytes are `received`, offering these ALPN `protocols`.
    pub(crate) async fn handshake(&self, socket: TcpStream, received: &[u8], protocols: &[&str]) -> Option<Stream> {
        let (peer, config) = (socket.peer_addr().ok(), self.security.tls()?.server(protocols)?);
        let error = match TlsAcceptor::from(config).accept(Buffered::new(socket, received)).await {
            Ok(mut tls) => {
                tls.get_mut().1.set_buffer_limit(Some(SEND_BUFFER_BYTES));
                return Some(Stream::Tls(Box::new(tls.into())));
            }
            Err(error) => error,
        };
        let why = match error.get_ref()?.downcast_ref()? {
            rustls::Error::AlertReceived(alert) => self.security.shared.expiry_problem().unwrap_or_else(|| {
                format!("the client does not trust this server ({alert:?}); it may belong to another cluster")
            }),
            other => format!("the TLS handshake failed: {}", explain(other)),
        };
        self.record(peer, "", &unauthenticated(why));
        None
    }

    /// Reads a login request, and welcomes the client if it is admitted. The caller must send a refusal.
    pub(crate) async fn log_in(
        &self,
        stream: &mut Stream,
        input: &mut BytesMut,
        is_local: bool,
    ) -> io::Result<Result<Arc<Authenticated>, Status>> {
        let peer = stream.socket().peer_addr().ok();
        let request = login::receive(stream, input).await?.and_then(|request| {
            // A UNIX connection continues without TLS, so it must not have been forwarded from elsewhere.
            let expected = if is_local { BOOT_ID.as_str() } else { "" };
            if request.boot_id == expected {
                Ok(request)
            } else {
                Err(unauthenticated("the client is on another host"))
            }
        });
        let admitted = match request.inspect_err(|why| self.record(peer, "", why)) {
            Ok(request) => self.authenticate(stream, request).await,
            Err(why) => Err(why),
        };
        if admitted.is_ok() {
            login::welcome(stream).await?;
        }
        Ok(admitted)
    }

    /// Decides about a client that has not logged in: by its certificate, or else by the rules for plaintext.
    pub(crate) async fn admit(&self, stream: &Stream) -> Result<Option<Arc<Authenticated>>, Status> {
        if stream.is_tls() {
            return self.authenticate(stream, LoginRequest::default()).await.map(Some);
        }
        let peer = stream.socket().peer_addr().ok();
        self.check_plaintext(peer).map(|()| None).inspect_err(|why| self.record(peer, "", why))
    }

    pub(super) fn check_plaintext(&self, peer: Option<SocketAddr>) -> Result<(), Status> {
        let state = self.security.shared.state.load();
        let config = &state.sources.config;
        let is_exempt =
            |peer: SocketAddr| config.plaintext_networks.iter().any(|net| net.contains(&peer.ip().to_canonical()));
        if config.mode != TlsMode::Require || (self.admits.has_clients() && peer.is_some_and(is_exempt)) {
            return Ok(());
        }
        Err(unauthenticated(self.admits.plaintext_refusal()))
    }

    async fn authenticate(&self, stream: &Stream, request: LoginRequest) -> Result<Arc<Authenticated>, Status> {
        let peer = stream.socket().peer_addr().ok();
        let chain = if request.proof.is_none() { peer_certificates(stream) } else { Vec::new() };
        let verified = match request.proof {
            Some(proof) => self.verify_proof(proof, login::channel_binding(stream)?).await,
            None => self.verify_chain(&chain).map(Verified::Credential),
        };
        let verified = verified.inspect_err(|why| self.record(peer, "", why))?;
        let (Verified::Credential(credential) | Verified::Ticket { credential, .. }) = verified.clone();
        let has_ticket = matches!(verified, Verified::Ticket { .. });
        let subject = async {
            credential.check_expiry(SystemClock.unix())?;
            self.check_revocation(&credential).await?;
            self.admits.subject(verified, request.plain.map(|plain| parse_plain(&plain)).transpose()?).await
        };
        let subject = subject.await.inspect_err(|why| self.record(peer, &credential.name, why))?;
        Ok(Arc::new(Authenticated { credential, subject, chain, has_ticket, ended: OnceLock::new() }))
    }

    async fn verify_proof(&self, proof: LoginProof, binding: ChannelBinding) -> Result<Verified, Status> {
        match self.verifier.as_ref().filter(|_| self.admits.has_clients()) {
            Some(verifier) => verifier.verify(proof, binding).await,
            None => Err(unauthenticated(self.admits.missing_credential())),
        }
    }

    pub(super) fn verify_chain(&self, chain: &[CertificateDer<'_>]) -> Result<Credential, Status> {
        match self.security.tls().filter(|_| !chain.is_empty()) {
            Some(tls) => tls.verify_client(chain).map_err(unauthenticated),
            None => Err(unauthenticated(self.admits.missing_credential())),
        }
    }

    pub(super) async fn check_revocation(&self, credential: &Credential) -> Result<(), Status> {
        match &self.verifier {
            Some(verifier) => verifier.check(credential).await,
            None => Ok(()),
        }
    }
}

pub(super) fn peer_certificates(stream: &Stream) -> Vec<CertificateDer<'static>> {
    match stream {
        Stream::Tls(tls) => tls.get_ref().1.peer_certificates().unwrap_or_default().to_vec(),
        Stream::Plain(_) => Vec::new(),
    }
}

impl Default for Gate {
    fn default() -> Gate {
        Gate::new(&Security::default(), Admits::Servers(pki::Role::Master), None)
    }
}

impl fmt::Debug for Gate {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Gate").field("security", &self.security).finish_non_exhaustive()
    }
}
