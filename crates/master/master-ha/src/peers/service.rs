//! goosefs.internal.v1.Peers: authenticates other masters and serves their requests.

use super::checkpoints::CheckpointServer;
use super::{Founders, Identity, Inbox, Network, PROTOCOL_VERSION, SESSION_HEADER, new_session_id};
use crate::sessions::Sessions;
use journal::MemberId;
use master_core::Event;
use master_shared::disk_space::LowDisks;
use master_shared::error::Error;
use parking_lot::Mutex;
use proto::internal::peers_server::Peers;
use proto::internal::*;
use rpc::{Side, Transcript};
use std::sync::Arc;
use tokio::sync::watch;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use types::{Entropy, LogIndex};

/// Maximum number of sessions. Each member needs only a few, and the oldest is dropped beyond the limit.
const MAX_SESSIONS: usize = 256;
/// The error message for a peer whose proof is wrong.
pub const WRONG_KEY_MESSAGE: &str = "the other master does not hold this cluster's key: goosefs.security.secret.key.file must be \
                             the same file on all masters";

type RpcResult<T> = Result<Response<T>, Status>;

struct Handshake {
    transcript: Transcript,
    from: MemberId,
    /// The member id under which the caller addresses this master.
    to: MemberId,
    disk: u128,
    address: String,
    founders: Vec<String>,
}

pub struct PeerService {
    identity: Arc<Identity>,
    inbox: Arc<Inbox>,
    entropy: Arc<dyn Entropy>,
    sessions: Mutex<Sessions<Handshake, MemberId>>,
    /// None while this master waits for an id.
    network: Option<Arc<Network>>,
    checkpoints: Option<Arc<CheckpointServer>>,
    admitted: watch::Sender<bool>,
}

impl PeerService {
    pub fn new(identity: Arc<Identity>, inbox: Arc<Inbox>, entropy: Arc<dyn Entropy>) -> PeerService {
        let (sessions, admitted) = (Mutex::new(Sessions::new(MAX_SESSIONS)), watch::Sender::new(false));
        PeerService { identity, inbox, entropy, sessions, network: None, checkpoints: None, admitted }
    }

    /// Lets the service connect back to a peer that calls before the log has made it a member.
    pub fn with_network(self, network: Arc<Network>) -> PeerService {
        PeerService { network: Some(network), ..self }
    }

    pub fn with_checkpoints(self, checkpoints: Arc<CheckpointServer>) -> PeerService {
        PeerService { checkpoints: Some(checkpoints), ..self }
    }

    /// Returns a receiver that turns true once a leader has assigned an id to this master.
    pub fn admitted(&self) -> watch::Receiver<bool> {
        self.admitted.subscribe()
    }

    /// Returns the authenticated member of the session that the request's metadata names.
    fn caller<T>(&self, request: &Request<T>) -> Result<MemberId, Error> {
        let session_id =
            request.metadata().get_bin(SESSION_HEADER).and_then(|value| value.to_bytes().ok()).unwrap_or_default();
        self.authenticated_member(&session_id)
    }

    /// Returns the member that has authenticated this session.
    fn authenticated_member(&self, session_id: &[u8]) -> Result<MemberId, Error> {
        let from = self.sessions.lock().authenticated(session_id).copied();
        from.ok_or_else(|| {
            Error::Unauthenticated(
                "the calling master has not authenticated with the cluster key; repeat the handshake".to_owned(),
            )
        })
    }

    /// Queues a peer's message, and drives the core on this thread if it is idle.
    async fn receive(&self, from: MemberId, peer_message: PeerMessage) -> Result<(), Error> {
        let PeerMessage { message, everywhere: replicated_index, short_of_room: low_disks } = peer_message;
        self.identity.disk_space.record_peer(from, LowDisks::from_wire(low_disks));
        if self.identity.was_removed(from) {
            return Err(Error::Refused(removed_message(from)));
        }
        if !self.inbox.push(Event::PeerMessage { from, message, everywhere: LogIndex(replicated_index) }).await {
            tracing::debug!(%from, "dropped a peer message: the state thread's inbox is full");
        }
        Ok(())
    }

    fn check_ready(&self) -> Result<(), Error> {
        match self.identity.own_id {
            MemberId(0) => Err(Error::Starting("it has just joined the group")),
            _ => Ok(()),
        }
    }

    /// Adopts the id under which an authenticated member addresses this master, which has no id yet.
    fn admit(&self, to: MemberId, founders: &[String]) -> Result<(), Error> {
        let members = Founders::new(founders).map_err(Error::Invalid)?;
        if members.address(to).is_some() || to == MemberId(0) {
            return Err(Error::Refused(format!(
                "this master has a blank disk and cannot act as founding member {to}; a blank disk joins under a new \
                 id"
            )));
        }
        let mut group = self.identity.group.lock();
        if group.is_waiting() {
            group.admit(to, members).map_err(|err| Error::Refused(err.to_string()))?;
        } else if group.own_id != to {
            return Err(Error::Refused(format!("this master has already joined as {}", group.own_id)));
        }
        drop(group);
        self.admitted.send_replace(true);
        Ok(())
    }

    /// Returns the reason why the caller cannot belong to this group, or None if its hello is consistent.
    fn rejection_reason(&self, hello: &PeerHelloRequest) -> Option<String> {
        let identity = &self.identity;
        if hello.version != PROTOCOL_VERSION {
            return Some(format!(
                "release {} uses version {} of the protocol between masters, but this master uses {PROTOCOL_VERSION}; upgrade \
                 the older one",
                hello.release, hello.version
            ));
        }
        if hello.cluster != identity.cluster.0.to_be_bytes().as_slice() {
            return Some("the other master was formatted with another key, so it belongs to another cluster; format it with this cluster's goosefs.security.secret.key.file, or correct goosefs.master.embedded.journal.addresses".to_owned());
        }
        let is_waiting = identity.own_id == MemberId(0);
        let from = MemberId(hello.from);
        if identity.was_removed(from) {
            return Some(removed_message(from));
        }
        if is_waiting && !hello.admits {
            return Some("this master is waiting for the leader to add it to the group".to_owned());
        }
        if hello.members != identity.founder_addresses && !is_waiting {
            return Some(format!(
                "the other master was formatted for the group {}, this one for {}; goosefs.master.embedded.journal.addresses must be the same on all masters when they are formatted",
                hello.members.join(","),
                identity.founder_addresses.join(",")
            ));
        }
        if (MemberId(hello.to) != identity.own_id && !is_waiting) || from == identity.own_id {
            return Some(format!(
                "{from} expected {}, but reached {}; two masters have the same address in \
                 goosefs.master.embedded.journal.addresses, or a name resolves to the wrong host",
                MemberId(hello.to),
                identity.own_id
            ));
        }
        None
    }
}

/// Returns the error message for a master that is no longer a member.
fn removed_message(from: MemberId) -> String {
    format!(
        "{from} was removed from the group; stop it, and to rejoin, format it with `goosefs formatMaster --force \
         --join`"
    )
}

/// Decodes a disk id.
pub fn parse_disk_id(bytes: &[u8]) -> Result<u128, String> {
    let bytes =
        <[u8; 16]>::try_from(bytes).map_err(|_| format!("a disk id must have 16 bytes, not {}", bytes.len()))?;
    Ok(u128::from_be_bytes(bytes))
}

#[tonic::async_trait]
impl Peers for PeerService {
    async fn hello(&self, request: Request<PeerHelloRequest>) -> RpcResult<PeerHelloResponse> {
        let hello = request.into_inner();
        if let Some(reason) = self.rejection_reason(&hello) {
            return Err(Error::Refused(reason).into());
        }
        let (identity, from) = (&self.identity, MemberId(hello.from));
        let disk = parse_disk_id(&hello.disk).map_err(Error::Invalid)?;
        let transcript = Transcript {
            versions: (hello.version, PROTOCOL_VERSION),
            cluster: identity.proof_context((from, disk), (MemberId(hello.to), identity.disk_id)),
            incarnation: 0,
            worker: Transcript::read_challenge(&hello.challenge).map_err(|err| Error::Invalid(err.to_string()))?,
            master: Transcript::challenge(),
        };
        let (session_id, proof) = (new_session_id(&*self.entropy), identity.token.prove(Side::Master, &transcript));
        let challenge = transcript.master.to_vec();
        self.sessions.lock().begin(
            &session_id,
            Handshake {
                transcript,
                from,
                to: MemberId(hello.to),
                disk,
                address: hello.address,
                founders: hello.members,
            },
        );
        Ok(Response::new(PeerHelloResponse {
            version: PROTOCOL_VERSION,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            disk: identity.disk_id.to_be_bytes().to_vec().into(),
            proof: proof.to_vec().into(),
            challenge: challenge.into(),
            session: session_id.into(),
            rules: meta::MAX_FEATURE_LEVEL,
            level_hold: identity.level_hold,
            priority: identity.priority,
            web_port: identity.web_port.into(),
            rpc_port: identity.rpc_port.into(),
            internal_port: identity.internal_port.into(),
        }))
    }

    async fn prove(&self, request: Request<PeerProveRequest>) -> RpcResult<PeerProveResponse> {
        let request = request.into_inner();
        let mut sessions = self.sessions.lock();
        let Some(session) = sessions.pending(&request.session) else {
            return Err(Error::Unauthenticated("this session is unknown; repeat the handshake".to_owned()).into());
        };
        if self.identity.token.verify(Side::Worker, &session.transcript, &request.proof).is_err() {
            return Err(Error::Unauthenticated(WRONG_KEY_MESSAGE.to_owned()).into());
        }
        if self.identity.own_id == MemberId(0) {
            self.admit(session.to, &session.founders)?;
        }
        let known_address = {
            let members = self.identity.members.lock();
            members.member(session.from).map(|member| member.address.clone())
        };
        let address = known_address.as_ref().unwrap_or(&session.address);
        let recorded = self.identity.group.lock().record_peer_disk(session.from, session.disk, address);
        recorded.map_err(|err| Error::Refused(err.to_string()))?;
        if let (Some(network), None) = (&self.network, known_address) {
            network.connect(session.from, &session.address);
        }
        let from = session.from;
        sessions.authenticate(&request.session, from);
        Ok(Response::new(PeerProveResponse {}))
    }

    async fn deliver(&self, request: Request<Streaming<PeerMessage>>) -> RpcResult<PeerDelivered> {
        let from = self.caller(&request)?;
        self.check_ready()?;
        let mut messages = request.into_inner();
        while let Some(message) = messages.message().await? {
            self.receive(from, message).await?;
        }
        Ok(Response::new(PeerDelivered {}))
    }

    async fn note(&self, request: Request<PeerNote>) -> RpcResult<PeerDelivered> {
        let PeerNote { session, message } = request.into_inner();
        let from = self.authenticated_member(&session)?;
        self.check_ready()?;
        self.receive(from, message.unwrap_or_default()).await?;
        Ok(Response::new(PeerDelivered {}))
    }

    async fn checkpoint(&self, request: Request<CheckpointRequest>) -> RpcResult<CheckpointResponse> {
        self.caller(&request)?;
        let checkpoints = self.checkpoints.as_ref().ok_or(Error::Starting("it has no state yet"))?;
        Ok(Response::new(checkpoints.checkpoint(&request.into_inner().have).await?))
    }

    async fn fetch(&self, request: Request<FetchRequest>) -> RpcResult<BoxStream<FetchPiece>> {
        self.caller(&request)?;
        let checkpoints = self.checkpoints.as_ref().ok_or(Error::Starting("it has no state yet"))?;
        Ok(Response::new(Box::pin(ReceiverStream::new(checkpoints.fetch(&request.into_inner())?))))
    }
}
