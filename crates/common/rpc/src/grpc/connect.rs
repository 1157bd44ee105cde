//! An authenticated gRPC client connection.

use super::encoded::Encoded;
use crate::auth::identify::AuthType;
use crate::auth::login::Login;
use crate::error::Error;
use crate::security::Dialer;
use crate::status::decode_response;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use http::uri::PathAndQuery;
use parking_lot::Mutex;
use proto::Unary;
use proto::grpc::sasl::sasl_authentication_service_client::SaslAuthenticationServiceClient;
use proto::grpc::sasl::{ChannelAuthenticationScheme, SaslMessage, SaslMessageType};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use tonic::client::Grpc;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

/// The header that carries the id of a call's channel. The server maps the id to the user of the channel's handshake.
pub const CHANNEL_ID: &str = "channel-id";
/// Window and frame sizes for block transfers. They match the server's.
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
const MAX_FRAME_BYTES: u32 = 1 << 20;

/// The identity with which a client connects.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Identity {
    /// The user name sent in the handshake.
    pub user: String,
    /// Whether the client performs a handshake.
    pub auth: AuthType,
    /// The user to impersonate. It is sent in the handshake, so it requires [`AuthType::Simple`].
    pub acting_as: Option<String>,
}

/// A channel that adds its channel id to each call. Pass it to a generated client.
pub type Service = InterceptedService<Channel, ChannelIdHeader>;

/// An interceptor that adds the channel id header to a call.
#[derive(Clone, Debug)]
pub struct ChannelIdHeader(MetadataValue<Ascii>);

impl Interceptor for ChannelIdHeader {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert(CHANNEL_ID, self.0.clone());
        Ok(request)
    }
}

/// An authenticated connection. The transport reconnects automatically, but the handshake is not repeated. After
/// [`types::ErrorKind::Unauthenticated`], open a new connection, as [`crate::Pool`] and [`crate::retry`] do.
///
/// The connection is bound to the runtime on which it was opened.
#[derive(Debug)]
pub struct Connection {
    address: String,
    channel: Channel,
    id: ChannelIdHeader,
    /// The open handshake stream. The server releases the channel id when it ends.
    _handshake: Option<Mutex<Handshake>>,
}

#[derive(Debug)]
struct Handshake {
    /// Dropping this closes the client's half of the stream.
    _close_sender: oneshot::Sender<()>,
    _responses: Streaming<SaslMessage>,
}

impl Connection {
    /// Connects to `address`, a `host:port`, and authenticates, all before `deadline`. Cancel-safe.
    ///
    /// Errors: the address is invalid or unreachable, the server rejects the handshake (its status is the source), or
    /// the deadline passes.
    pub async fn open(address: &str, login: impl Into<Login>, deadline: Instant) -> Result<Connection, Error> {
        let login = login.into();
        let timed_out = |_| Error::Timeout { what: format!("connect to {address} as {:?}", login.identity.user) };
        timeout_at(deadline, login.connect(|login| Connection::dial(address, login, deadline)))
            .await
            .map_err(timed_out)?
    }

    fn dial(address: &str, login: Login, deadline: Instant) -> BoxFuture<'_, Result<Connection, Error>> {
        Box::pin(async move {
            let endpoint = Endpoint::from_shared(format!("http://{address}"))
                .map_err(|source| Error::BadAddress { address: address.to_owned(), source: source.into() })?
                .connect_timeout(deadline.saturating_duration_since(Instant::now()))
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .max_frame_size(MAX_FRAME_BYTES)
                // Frames that arrive for a dropped stream count as peer errors, and by default about a thousand of them
                // close the connection. Readers are routinely dropped mid-stream, so remove the limit.
                .http2_max_local_error_reset_streams(None);
            let channel = login.dialer(address)?.channel(&endpoint).await?;
            let id = uuid::Uuid::new_v4().to_string();
            let handshake = match login.identity.auth {
                AuthType::NoSasl => None,
                AuthType::Simple if login.security().dials_tls() => None,
                AuthType::Simple => Some(Mutex::new(handshake(address, &login, channel.clone(), &id).await?)),
            };
            let id = ChannelIdHeader(id.parse().expect("a UUID is a header value"));
            Ok(Connection { address: address.to_owned(), channel, id, _handshake: handshake })
        })
    }

    /// Returns the service for a generated client, as in `GreeterClient::new(connection.service())`. This is cheap.
    pub fn service(&self) -> Service {
        InterceptedService::new(self.channel.clone(), self.id.clone())
    }

    /// Calls a unary method. Errors: the server's status, or a response longer than `limit` bytes.
    pub async fn call<M: Unary>(&self, request: M, limit: usize) -> Result<M::Answer, Status> {
        let response = self.call_encoded(M::PATH, request.encode_to_vec().into(), limit).await?;
        decode_response::<M>(response)
    }

    /// Like [`Connection::call`], but takes the method's path and encoded messages.
    pub fn call_encoded(
        &self,
        method: &'static str,
        request: Bytes,
        limit: usize,
    ) -> BoxFuture<'_, Result<Bytes, Status>> {
        Box::pin(async move {
            let mut grpc = Grpc::new(self.service()).max_decoding_message_size(limit);
            // Generated clients use the same message.
            grpc.ready().await.map_err(|error| Status::unknown(format!("Service was not ready: {error}")))?;
            Ok(grpc.unary(Request::new(request), PathAndQuery::from_static(method), Encoded).await?.into_inner())
        })
    }

    /// Returns the `host:port` for which the connection was opened.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the value that calls carry in the [`CHANNEL_ID`] header.
    pub fn channel_id(&self) -> &str {
        self.id.0.to_str().expect("a UUID is ASCII")
    }
}

/// Connects and requests a dedicated server thread ([`crate::ServerConfig::apart`]), for traffic that would delay the
/// server's other connections. A server without this feature treats the request as an unknown protocol, and the first
/// call fails.
///
/// Errors: the server cannot be reached within the endpoint's timeout.
pub async fn connect_dedicated(endpoint: &Endpoint) -> Result<Channel, tonic::transport::Error> {
    Dialer::default().dedicated().tonic_channel(endpoint).await
}

async fn handshake(address: &str, login: &Login, channel: Channel, id: &str) -> Result<Handshake, Error> {
    let hello = SaslMessage {
        message_type: Some(i32::from(SaslMessageType::Challenge)),
        message: Some(login.encode_plain(address)?.into()),
        client_id: Some(id.to_owned()),
        authentication_scheme: Some(i32::from(ChannelAuthenticationScheme::Simple)),
        channel_ref: Some(format!("goosefs-{}", &id[..8])),
    };
    // The request stream sends one message, and then stays open until the sender is dropped.
    let (close_sender, closed) = oneshot::channel::<()>();
    let open_end = stream::once(closed).filter_map(|_| std::future::ready(None));
    let outgoing = stream::once(std::future::ready(hello)).chain(open_end);
    let handshake_error = |source: Status| {
        let address = address.to_owned();
        if crate::is_server_response(&source) {
            return Error::Handshake { address, user: login.identity.user.clone(), source: Box::new(source) };
        }
        // The peer does not speak gRPC, as on a web port, or has gone away.
        tracing::debug!(address, %source, "the handshake broke off");
        Error::HandshakeEnded { address }
    };
    let mut client = SaslAuthenticationServiceClient::new(channel);
    let mut responses = client.authenticate(outgoing).await.map_err(handshake_error)?.into_inner();
    let response = responses.message().await.map_err(handshake_error)?;
    match response.map(|message| message.message_type) {
        Some(Some(kind)) if kind == i32::from(SaslMessageType::Success) => {
            Ok(Handshake { _close_sender: close_sender, _responses: responses })
        }
        Some(_) => Err(handshake_error(Status::unauthenticated("the server requires more than SIMPLE authentication"))),
        None => Err(Error::HandshakeEnded { address: address.to_owned() }),
    }
}
