//! Opens connections, with TLS and a login if the mode asks for them. It never falls back to plaintext.

use super::gate::peer_certificates;
use super::login::{self, BOOT_ID, ChannelBinding, LoginProof};
use super::tls::{SEND_BUFFER_BYTES, explain};
use super::{Security, TlsMode};
use crate::error::Error;
use crate::liveness::enable_keepalive;
use crate::native::as_tcp;
use crate::server::DEDICATED_PREFACE;
use crate::status::{kind_of, status};
use crate::stream::{Buffered, Stream};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use pki::Role;
use proto::internal::LoginRequest;
use rustls::AlertDescription;
use rustls::pki_types::ServerName;
use std::sync::Arc;
use std::{fmt, io};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};
use types::ErrorKind;

/// Produces the credential of each new connection.
#[tonic::async_trait]
pub trait Prover: Send + Sync + 'static {
    /// Returns the proof for the server at `address` (`host:port`), whose certificate has been verified.
    async fn prove(&self, address: &str, binding: ChannelBinding) -> Result<LoginProof, Status>;

    /// Reports that a server has refused a proof, which should therefore not be reused.
    fn refused(&self) {}

    /// Returns a number that increases when the connections opened so far should be replaced.
    fn generation(&self) -> u64 {
        0
    }
}

/// Connects to the servers of one role. Cheap to clone. The default uses plaintext.
#[derive(Clone)]
pub struct Dialer {
    security: Security,
    server: Role,
    prover: Option<Arc<dyn Prover>>,
    /// The PLAIN message that names the user to act as.
    plain: Option<Bytes>,
    is_dedicated: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Transport {
    Tcp,
    Unix,
}

impl Dialer {
    pub fn to_masters(security: &Security) -> Dialer {
        let prover = security.prover.clone();
        Dialer { security: security.clone(), server: Role::Master, prover, plain: None, is_dedicated: false }
    }

    /// Returns a dialer that presents `tickets`. Only a worker can do without them, by presenting its certificate.
    pub fn to_workers(security: &Security, tickets: Option<Arc<dyn Prover>>) -> Dialer {
        Dialer { server: Role::Worker, prover: tickets, ..Dialer::to_masters(security) }
    }

    /// Requests a dedicated server thread for each connection; see [`crate::ServerConfig::apart`].
    pub fn dedicated(self) -> Dialer {
        Dialer { is_dedicated: true, ..self }
    }

    pub(crate) fn with_plain(self, plain: Vec<u8>) -> Dialer {
        Dialer { plain: Some(plain.into()), ..self }
    }

    pub fn security(&self) -> &Security {
        &self.security
    }

    pub(crate) fn generation(&self) -> u64 {
        match (self.security.generation(), &self.prover) {
            (generation @ 1.., Some(prover)) => generation + prover.generation(),
            (generation, _) => generation,
        }
    }

    /// Opens a gRPC channel. When it reconnects, it uses the mode and the credentials of that time.
    pub async fn channel(&self, endpoint: &Endpoint) -> Result<Channel, Error> {
        self.tonic_channel(endpoint).await.map_err(|error| {
            let causes = std::iter::successors(std::error::Error::source(&error), |cause| cause.source());
            let address = authority(endpoint.uri());
            match causes.filter_map(|cause| cause.downcast_ref()).next() {
                Some(Error::Answer(refusal)) => Error::Answer(refusal.clone()),
                Some(Error::Connect { source, .. }) => Error::Connect { address, source: source.to_string().into() },
                Some(_) | None => Error::Connect { address, source: error.into() },
            }
        })
    }

    pub(crate) fn tonic_channel<'a>(
        &self,
        endpoint: &'a Endpoint,
    ) -> BoxFuture<'a, Result<Channel, tonic::transport::Error>> {
        let dialer = self.clone();
        let connect = move |uri: Uri| {
            let dialer = dialer.clone();
            async move { dialer.connect(&authority(&uri)).await.map(TokioIo::new) }
        };
        Box::pin(endpoint.connect_with_connector(tower::service_fn(connect)))
    }

    /// Connects to `address`, a `host:port`. The caller must apply a timeout.
    pub(crate) async fn connect(&self, address: &str) -> Result<Stream, Error> {
        let mut socket = TcpStream::connect(address).await.map_err(|source| match source.kind() {
            io::ErrorKind::InvalidInput => Error::BadAddress { address: address.to_owned(), source: source.into() },
            _ => Error::Connect { address: address.to_owned(), source: source.into() },
        })?;
        let ended = |_| Error::HandshakeEnded { address: address.to_owned() };
        socket.set_nodelay(true).and_then(|()| enable_keepalive(&socket)).map_err(ended)?;
        if self.is_dedicated {
            socket.write_all(DEDICATED_PREFACE).await.map_err(ended)?;
        }
        self.secure(socket, address, Transport::Tcp).await
    }

    /// Connects to a worker's UNIX socket, a path or "@name". TLS authenticates both ends and is then dropped, because
    /// the kernel protects the socket, and descriptors cannot pass through TLS.
    pub(crate) async fn connect_local(&self, address: &str) -> Result<TcpStream, Error> {
        // The kernel denotes an abstract name with a leading NUL.
        let name = address.strip_prefix('@').map(|name| format!("\0{name}"));
        let socket = UnixStream::connect(name.as_deref().unwrap_or(address)).await.and_then(as_tcp);
        let socket = socket.map_err(|source| Error::Connect { address: address.to_owned(), source: source.into() })?;
        Ok(self.secure(socket, address, Transport::Unix).await?.into_socket())
    }

    fn secure<'a>(
        &'a self,
        socket: TcpStream,
        address: &'a str,
        transport: Transport,
    ) -> BoxFuture<'a, Result<Stream, Error>> {
        Box::pin(async move {
            let state = self.security.shared.state.load_full();
            let config = &state.sources.config;
            let Some(tls) = state.tls.as_ref().filter(|_| config.mode >= TlsMode::Connect) else {
                return Ok(Stream::Plain(socket));
            };
            // A worker must never see a token, which it could reuse.
            let token = state.sources.token.as_ref().filter(|_| self.server == Role::Master);
            let connector = TlsConnector::from(tls.client(self.server, self.prover.is_none() && token.is_none()));
            let name = ServerName::try_from(self.server.dns_name(&config.cluster)).expect("the name was validated");
            let connected = connector.connect(name, Buffered::new(socket, &[])).await;
            let mut tls = connected.map_err(|error| handshake_error(address, &error))?;
            tls.get_mut().1.set_buffer_limit(Some(SEND_BUFFER_BYTES));
            let mut stream = Stream::Tls(Box::new(tls.into()));

            let refused = |why: Status| status(kind_of(&why), format!("cannot log in at {address}: {}", why.message()));
            let proof = match &self.prover {
                Some(prover) => Some(prover.prove(address, login::channel_binding(&stream)?).await.map_err(refused)?),
                None => token.map(|token| LoginProof::Token(token.expose().to_vec().into())),
            };
            // This follows the proof, because a new ticket comes with the latest revocations.
            let chain = peer_certificates(&stream);
            let checked = self.security.check_server(&chain, self.server).await;
            checked.map_err(|why| status(ErrorKind::Unavailable, format!("cannot trust {address}: {why}")))?;
            let boot_id = if transport == Transport::Unix { BOOT_ID.clone() } else { String::new() };
            let response =
                login::request(&mut stream, &LoginRequest { proof, plain: self.plain.clone(), boot_id }).await;
            let Err(why) = response.map_err(|error| handshake_error(address, &error))? else { return Ok(stream) };
            if let Some(prover) = self.prover.as_ref().filter(|_| kind_of(&why) == ErrorKind::Unauthenticated) {
                prover.refused();
            }
            Err(refused(why).into())
        })
    }
}

impl Default for Dialer {
    fn default() -> Dialer {
        Dialer::to_masters(&Security::default())
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Dialer").field("server", &self.server).finish_non_exhaustive()
    }
}

fn authority(uri: &Uri) -> String {
    uri.authority().map(ToString::to_string).unwrap_or_default()
}

/// The error is transient, because another server of the same role may work.
fn handshake_error(address: &str, error: &io::Error) -> Error {
    let why = match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
        None => return Error::HandshakeEnded { address: address.to_owned() },
        Some(rustls::Error::InvalidMessage(_)) => {
            let settings = "goosefs.master.rpc.connections.max or goosefs.worker.rpc.connections.max";
            format!("{address} does not accept TLS, or is at its connection limit ({settings})")
        }
        Some(rustls::Error::AlertReceived(AlertDescription::ProtocolVersion)) => {
            format!("{address} does not accept TLS; check the port, and goosefs.security.tls.mode on that server")
        }
        Some(error @ rustls::Error::InvalidCertificate(_)) => format!("cannot trust {address}: {}", explain(error)),
        Some(error) => format!("the TLS handshake with {address} failed: {error}"),
    };
    status(ErrorKind::Unavailable, why).into()
}
