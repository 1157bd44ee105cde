//! Sends messages to one peer, and reconnects in the background.
//!
//! Native protocol messages are written on the calling thread. Older releases get a gRPC stream behind a bounded queue.

use super::{Identity, Inbox, MAX_PEER_MESSAGE_BYTES, PROTOCOL_VERSION, SESSION_HEADER};
use bytes::Bytes;
use journal::MemberId;
use master_core::{Event, PeerStatus};
use parking_lot::Mutex;
use proto::internal::peers_client::PeersClient;
use proto::internal::{
    PeerHelloRequest, PeerHelloResponse, PeerMessage, PeerNote, PeerProveRequest, PeerProveResponse,
};
use rpc::{Keepalive, NativeConnection, Side, Transcript};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};
use types::{Backoff, LogIndex};

/// Maximum number and size of the messages queued for a connection. They roughly match Raft's in-flight limit for one
/// member.
const MAX_QUEUED_MESSAGES: usize = 1024;
const MAX_QUEUED_BYTES: usize = 32 << 20;
/// Timeout for connecting and completing the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A peer that disappears silently is detected after about the sum of both durations.
const KEEPALIVE: Keepalive =
    Keepalive { ask_after: Duration::from_secs(1), silence: Duration::from_secs(2), always: true };
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// The kind of traffic on a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Traffic {
    /// Log entries, which are large.
    Log,
    /// All other messages: heartbeats, votes and responses, which are small and urgent.
    Control,
    /// The files of a checkpoint, without any Raft messages.
    Snapshot,
}

/// The two ends of a connection, and the traffic that it carries.
pub struct Route {
    pub identity: Arc<Identity>,
    pub inbox: Arc<Inbox>,
    pub to: MemberId,
    pub address: String,
    pub traffic: Traffic,
}

/// The transport of an established connection.
enum Transport {
    /// One-way native protocol messages, each of which carries the session id.
    Native(Arc<NativeConnection>, Bytes),
    /// A gRPC stream to a master that lacks the native protocol, with the number of queued bytes.
    Grpc(mpsc::Sender<PeerMessage>, Arc<AtomicUsize>),
}

/// The current transport, or None while disconnected.
type SharedTransport = Arc<Mutex<Option<Transport>>>;

/// Sends one kind of traffic to one peer.
pub struct PeerSender {
    identity: Arc<Identity>,
    transport: SharedTransport,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for PeerSender {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl PeerSender {
    pub fn start(route: Route, runtime: &tokio::runtime::Handle) -> PeerSender {
        let (identity, transport) = (Arc::clone(&route.identity), SharedTransport::default());
        let task = runtime.spawn(ConnectionTask { route, transport: Arc::clone(&transport) }.run());
        PeerSender { identity, transport, task }
    }

    /// Sends or queues a message without blocking. Returns false if there is no connection or the queue is full.
    pub fn send(&self, message: Bytes, replicated_index: LogIndex) -> bool {
        let bytes = message.len();
        let low_disks = self.identity.disk_space.local().to_wire();
        let message = PeerMessage { message, everywhere: replicated_index.0, short_of_room: low_disks };
        match self.transport.lock().as_ref() {
            None => false,
            Some(Transport::Native(connection, session)) => {
                let note = PeerNote { session: session.clone(), message: Some(message) };
                connection.send_one_way(&note, MAX_QUEUED_BYTES).unwrap_or(false)
            }
            Some(Transport::Grpc(queue, queued_bytes)) => {
                if queued_bytes.load(Ordering::Relaxed) + bytes > MAX_QUEUED_BYTES {
                    return false;
                }
                queued_bytes.fetch_add(bytes, Ordering::Relaxed);
                let is_queued = queue.try_send(message).is_ok();
                if !is_queued {
                    queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
                }
                is_queued
            }
        }
    }
}

struct ConnectionTask {
    route: Route,
    transport: SharedTransport,
}

impl ConnectionTask {
    async fn run(self) {
        let (mut failures, mut logged_error) = (0_u32, String::new());
        loop {
            let opened = tokio::time::timeout(CONNECT_TIMEOUT, connect_any(&self.route)).await;
            let why = match opened.unwrap_or_else(|_| Err(format!("no response within {CONNECT_TIMEOUT:?}"))) {
                Ok(peer) => {
                    failures = 0;
                    logged_error.clear();
                    let native = matches!(peer, AnyConnection::Native(_));
                    tracing::info!(to = %self.route.to, address = %self.route.address, traffic = ?self.route.traffic, native, "connected to another master");
                    if self.route.traffic == Traffic::Control {
                        self.route.inbox.push(Event::Met(self.route.to, peer.status())).await;
                    }
                    let why = match peer {
                        AnyConnection::Native(peer) => self.run_native(peer).await,
                        AnyConnection::Grpc(peer) => self.run_grpc(peer).await,
                    };
                    *self.transport.lock() = None;
                    why
                }
                Err(why) => why,
            };
            if why != logged_error {
                tracing::warn!(to = %self.route.to, address = %self.route.address, what = ?self.route.traffic, %why, "no connection to another master; retrying");
                logged_error = why;
            }
            self.route.inbox.push(Event::Unreachable(self.route.to)).await;
            tokio::time::sleep(RETRY_BACKOFF.delay(failures)).await;
            failures += 1;
        }
    }

    /// Enables sending over the native protocol until the connection ends, and returns the reason why it ended.
    async fn run_native(&self, peer: PeerConnection<NativeConnection>) -> String {
        let connection = Arc::new(peer.client);
        *self.transport.lock() = Some(Transport::Native(connection.clone(), peer.session));
        connection.closed().await.message().to_owned()
    }

    /// Streams queued messages over gRPC until the connection ends, and returns the reason why it ended.
    async fn run_grpc(&self, peer: PeerConnection) -> String {
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_MESSAGES);
        let queued_bytes = Arc::new(AtomicUsize::new(0));
        *self.transport.lock() = Some(Transport::Grpc(sender, Arc::clone(&queued_bytes)));
        let messages = ReceiverStream::new(receiver).map(move |message: PeerMessage| {
            queued_bytes.fetch_sub(message.message.len(), Ordering::Relaxed);
            message
        });
        let mut request = Request::new(messages);
        request.metadata_mut().insert_bin(SESSION_HEADER, MetadataValue::from_bytes(&peer.session));
        let mut client = peer.client;
        match client.deliver(request).await {
            Ok(_) => "the peer closed the connection".to_owned(),
            Err(status) => status.message().to_owned(),
        }
    }
}

/// A connection whose two ends have authenticated each other.
pub struct PeerConnection<C = PeersClient<Channel>> {
    pub client: C,
    pub session: Bytes,
    /// The status that the peer reported in the handshake.
    pub status: PeerStatus,
}

/// The two calls of the handshake, in which both ends present their identity and prove it.
trait HandshakeClient {
    async fn hello(&mut self, hello: PeerHelloRequest) -> Result<PeerHelloResponse, Status>;
    async fn prove(&mut self, prove: PeerProveRequest) -> Result<PeerProveResponse, Status>;
}

impl HandshakeClient for NativeConnection {
    async fn hello(&mut self, hello: PeerHelloRequest) -> Result<PeerHelloResponse, Status> {
        self.call(&hello, Instant::now() + CONNECT_TIMEOUT).await
    }
    async fn prove(&mut self, prove: PeerProveRequest) -> Result<PeerProveResponse, Status> {
        self.call(&prove, Instant::now() + CONNECT_TIMEOUT).await
    }
}

impl HandshakeClient for PeersClient<Channel> {
    async fn hello(&mut self, hello: PeerHelloRequest) -> Result<PeerHelloResponse, Status> {
        Ok(PeersClient::hello(self, hello).await?.into_inner())
    }
    async fn prove(&mut self, prove: PeerProveRequest) -> Result<PeerProveResponse, Status> {
        Ok(PeersClient::prove(self, prove).await?.into_inner())
    }
}

enum AnyConnection {
    Native(PeerConnection<NativeConnection>),
    Grpc(PeerConnection),
}

impl AnyConnection {
    fn status(&self) -> PeerStatus {
        match self {
            AnyConnection::Native(peer) => peer.status,
            AnyConnection::Grpc(peer) => peer.status,
        }
    }
}

/// Connects over the native protocol if the peer supports it, and over gRPC otherwise.
async fn connect_any(route: &Route) -> Result<AnyConnection, String> {
    let opened = NativeConnection::open_as_server(
        &route.address,
        &route.identity.dialer,
        KEEPALIVE,
        Instant::now() + CONNECT_TIMEOUT,
    )
    .await;
    match opened.map_err(|err| types::sentence(&err))?.filter(NativeConnection::has::<PeerNote>) {
        Some(connection) => Ok(AnyConnection::Native(handshake(route, connection).await?)),
        None => Ok(AnyConnection::Grpc(connect_grpc(route).await?)),
    }
}

pub async fn connect_grpc(route: &Route) -> Result<PeerConnection, String> {
    let endpoint = endpoint(route)?;
    handshake(route, client(route.identity.dialer.channel(&endpoint).await)?).await
}

/// Opens a connection that the peer serves on a dedicated thread. Falls back to an ordinary connection for an older
/// release.
pub async fn connect_dedicated(route: &Route) -> Result<PeerConnection, String> {
    let endpoint = endpoint(route)?;
    let dedicated =
        async { handshake(route, client(route.identity.dialer.clone().dedicated().channel(&endpoint).await)?).await };
    match dedicated.await {
        Ok(peer) => Ok(peer),
        Err(_) => connect_grpc(route).await,
    }
}

fn client(connected: Result<Channel, rpc::Error>) -> Result<PeersClient<Channel>, String> {
    let channel = connected.map_err(|err| types::sentence(&err))?;
    Ok(PeersClient::new(channel).max_encoding_message_size(MAX_PEER_MESSAGE_BYTES))
}

fn endpoint(route: &Route) -> Result<Endpoint, String> {
    let endpoint = Endpoint::from_shared(format!("http://{}", route.address))
        .map_err(|err| format!("{} is not a valid address: {err}", route.address))?
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEPALIVE.ask_after)
        .keep_alive_timeout(KEEPALIVE.silence)
        .keep_alive_while_idle(true);
    Ok(endpoint)
}

/// Performs the handshake, in which both ends authenticate each other.
async fn handshake<C: HandshakeClient>(route: &Route, mut client: C) -> Result<PeerConnection<C>, String> {
    let (identity, to) = (&route.identity, route.to);
    let challenge = Transcript::challenge();
    let hello = PeerHelloRequest {
        version: PROTOCOL_VERSION,
        release: env!("CARGO_PKG_VERSION").to_owned(),
        cluster: identity.cluster.0.to_be_bytes().to_vec().into(),
        from: identity.own_id.0,
        to: to.0,
        disk: identity.disk_id.to_be_bytes().to_vec().into(),
        members: identity.founder_addresses.clone(),
        challenge: challenge.to_vec().into(),
        address: identity.own_address.clone(),
        admits: identity.may_admit(to),
    };
    let response = client.hello(hello).await.map_err(|status| status.message().to_owned())?;
    if response.version != PROTOCOL_VERSION {
        return Err(format!(
            "release {} uses version {} of the protocol between masters, but this master uses {PROTOCOL_VERSION}; upgrade the \
             older one",
            response.release, response.version
        ));
    }
    let disk = super::service::parse_disk_id(&response.disk)?;
    let transcript = Transcript {
        versions: (PROTOCOL_VERSION, response.version),
        cluster: identity.proof_context((identity.own_id, identity.disk_id), (to, disk)),
        incarnation: 0,
        worker: challenge,
        master: Transcript::read_challenge(&response.challenge).map_err(|err| err.to_string())?,
    };
    identity
        .token
        .verify(Side::Master, &transcript, &response.proof)
        .map_err(|_| super::service::WRONG_KEY_MESSAGE.to_owned())?;
    identity.group.lock().record_peer_disk(to, disk, &route.address).map_err(|err| err.to_string())?;
    let proof = identity.token.prove(Side::Worker, &transcript).to_vec().into();
    let prove = PeerProveRequest { session: response.session.clone(), proof };
    client.prove(prove).await.map_err(|status| status.message().to_owned())?;
    let port = |port: u32| u16::try_from(port).unwrap_or(0);
    let status = PeerStatus {
        rules: response.rules.max(meta::FIRST_FEATURE_LEVEL),
        level_hold: response.level_hold,
        priority: response.priority,
        web_port: port(response.web_port),
        rpc_port: port(response.rpc_port),
        internal_port: port(response.internal_port),
    };
    Ok(PeerConnection { client, session: response.session, status })
}
