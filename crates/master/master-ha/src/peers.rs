//! Transports Raft messages and snapshots between masters, by default on port 9202.
//!
//! Messages are opaque and may be lost. Queues are bounded and never block the state thread. A peer must prove that it
//! holds the cluster key and present its disk id before its messages are accepted.

mod admission;
mod checkpoints;
mod fetch;
mod group_file;
mod inbox;
mod sender;
mod service;

pub use admission::wait_for_admission;
pub use checkpoints::MAX_FETCHES;
#[cfg(feature = "test-support")]
pub use checkpoints::create_checkpoint;
#[cfg(feature = "test-support")]
pub use fetch::{Download, SnapshotSink, Source};
pub use group_file::{Founders, Group};
pub use inbox::Inbox;

use crate::install::Snapshot;
use checkpoints::CheckpointServer;
use fetch::SnapshotFetcher;
use journal::{MemberId, Membership, Outgoing, SnapshotOffer};
use master_core::Event;
use master_driver::{Handle, PeerTransport};
use master_shared::disk_space::DiskSpace;
use parking_lot::Mutex;
use proto::internal::peers_calls;
use proto::internal::peers_server::PeersServer;
use rpc::security::Dialer;
use rpc::{ClusterKey, NativeService, Routes, Running, Server, WorkerToken};
use sender::{PeerSender, Route};
use service::PeerService;
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use types::{ClusterId, LogIndex};

/// The version of the protocol between masters.
const PROTOCOL_VERSION: u32 = 1;
/// The gRPC metadata key that carries the session id.
const SESSION_HEADER: &str = "goosefs-session-bin";
/// Maximum size of a message: the largest possible log entry plus headroom.
pub const MAX_PEER_MESSAGE_BYTES: usize = 8 << 20;
/// How long a shutdown waits for tasks that are blocked on disk IO.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// This member's identity and credentials, shared by incoming and outgoing connections.
struct Identity {
    group: Mutex<Group>,
    /// The member id and disk id from the group file, which never change.
    own_id: MemberId,
    disk_id: u128,
    /// The addresses of the group's founders.
    founder_addresses: Vec<String>,
    /// The address at which peers reach this master.
    own_address: String,
    priority: u32,
    web_port: u16,
    rpc_port: u16,
    internal_port: u16,
    level_hold: Option<u32>,
    cluster: ClusterId,
    token: WorkerToken,
    dialer: Dialer,
    /// The membership as of this member's applied index.
    members: Mutex<Arc<Membership>>,
    /// The disk space of this master and its peers.
    disk_space: Arc<DiskSpace>,
    /// Returns whether this master currently leads.
    is_leader: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Identity {
    /// Creates the identity from this member's group file.
    fn new(
        group: Group,
        own_address: String,
        members: Arc<Membership>,
        key: &ClusterKey,
        disk_space: Arc<DiskSpace>,
        is_leader: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Identity {
        Identity {
            disk_space,
            is_leader: Box::new(is_leader),
            own_id: group.own_id,
            disk_id: group.disk_id,
            founder_addresses: group.founders.addresses(),
            own_address,
            priority: 0,
            web_port: 0,
            rpc_port: 0,
            internal_port: 0,
            level_hold: None,
            cluster: key.group_id(),
            token: key.peer_token(),
            dialer: Dialer::default(),
            members: Mutex::new(members),
            group: Mutex::new(group),
        }
    }

    /// Returns the data that a handshake proof covers in addition to the challenges and versions.
    fn proof_context(&self, from: (MemberId, u128), to: (MemberId, u128)) -> Vec<u8> {
        let mut bytes = self.cluster.0.to_be_bytes().to_vec();
        for (member, disk) in [from, to] {
            bytes.extend_from_slice(&member.0.to_be_bytes());
            bytes.extend_from_slice(&disk.to_be_bytes());
        }
        bytes
    }

    /// Returns whether this master may assign the id `member` to a master that waits to join. That is safe only for a
    /// learner, which has never voted or counted towards a commit. Only a leader is sure to know of all promotions
    /// before its term.
    fn may_admit(&self, member: MemberId) -> bool {
        (self.is_leader)() && self.members.lock().member(member).is_some_and(|entry| !entry.voter)
    }

    fn was_removed(&self, member: MemberId) -> bool {
        self.members.lock().was_removed(member)
    }
}

/// The two senders to one peer: one for log entries, and one for all other messages.
struct PeerSenders {
    address: String,
    log: PeerSender,
    control: PeerSender,
}

/// The outgoing connections: to all members, and to peers that connected before the log made them members.
struct Network {
    identity: Arc<Identity>,
    inbox: Arc<Inbox>,
    /// The runtime of the senders, on the thread that serves the peer port. A response to a peer therefore needs no
    /// other thread.
    runtime: OnceLock<tokio::runtime::Handle>,
    senders: Mutex<BTreeMap<MemberId, PeerSenders>>,
}

impl Network {
    fn route(&self, to: MemberId, address: &str, traffic: sender::Traffic) -> Route {
        Route { identity: self.identity.clone(), inbox: self.inbox.clone(), to, address: address.to_owned(), traffic }
    }

    /// Starts the senders to a member, unless they already exist or their runtime is not available yet.
    fn connect(&self, to: MemberId, address: &str) {
        let Some(runtime) = self.runtime.get() else { return };
        let mut senders = self.senders.lock();
        let existing = senders.get(&to).is_some_and(|existing| existing.address == address);
        if existing || to == self.identity.own_id || address.is_empty() {
            return;
        }
        let sender = |traffic| PeerSender::start(self.route(to, address, traffic), runtime);
        let new = PeerSenders {
            address: address.to_owned(),
            log: sender(sender::Traffic::Log),
            control: sender(sender::Traffic::Control),
        };
        senders.insert(to, new);
    }

    /// Sets the senders' runtime and connects to all members. If it is called several times, the first runtime is used.
    fn start(&self, runtime: tokio::runtime::Handle) {
        self.runtime.get_or_init(|| runtime);
        let members = self.identity.members.lock().clone();
        self.connect_all(&members);
    }

    /// Updates the membership, drops the senders to removed members, and connects to new ones.
    fn set_members(&self, members: &Arc<Membership>) {
        *self.identity.members.lock() = members.clone();
        self.senders.lock().retain(|id, _| !members.was_removed(*id));
        self.connect_all(members);
    }

    fn connect_all(&self, members: &Membership) {
        for (id, member) in members.iter() {
            self.connect(id, &member.address);
        }
    }
}

/// Configuration of the peer transport.
pub struct PeersConfig {
    pub server: Server,
    pub group: Group,
    /// The address at which peers reach this master.
    pub own_address: String,
    /// `goosefs.master.embedded.journal.leader.priority`
    pub priority: u32,
    /// Sent to the other masters, whose web UI links to this one.
    pub web_port: u16,
    pub members: Arc<Membership>,
    pub disk_space: Arc<DiskSpace>,
    pub metastore_dir: PathBuf,
    /// The metastore type: `ROCKS` or `HEAP`.
    pub store: &'static str,
    /// Rate limit for sending snapshots to all peers together, in bytes per second. None means unlimited.
    pub snapshot_bandwidth: Option<u64>,
}

/// The transport to and from all other members. Dropping it closes all connections; [`Peers::stop`] also waits for
/// that.
pub struct Peers {
    network: Option<Arc<Network>>,
    inbox: Arc<Inbox>,
    fetch: Option<SnapshotFetcher>,
    server: Option<Running>,
    /// The runtime for snapshot downloads, which block on disk IO.
    runtime: Option<tokio::runtime::Runtime>,
}

impl Peers {
    /// Returns the empty transport of a single master.
    pub fn none() -> Peers {
        Peers { network: None, inbox: Arc::default(), fetch: None, server: None, runtime: None }
    }

    /// Starts serving the peer port and connecting to the other members. A completely downloaded snapshot is sent to
    /// `fetched`. Fails if a thread cannot be started.
    pub fn start(
        config: PeersConfig,
        key: &ClusterKey,
        handle: &Handle,
        fetched: watch::Sender<Option<Snapshot>>,
    ) -> Result<Peers, rpc::Error> {
        let inbox = Arc::new(Inbox::new(handle.clone()));
        let shared = handle.shared.clone();
        let is_leader = move || shared.leads();
        let disk_space = config.disk_space;
        let identity =
            Identity::new(config.group, config.own_address, config.members.clone(), key, disk_space, is_leader);
        let identity = Arc::new(Identity {
            priority: config.priority,
            web_port: config.web_port,
            rpc_port: handle.shared.config.rpc_addr.port(),
            internal_port: handle.shared.config.internal_addr.port(),
            level_hold: handle.shared.config.level_hold,
            dialer: Dialer::to_masters(&handle.shared.config.security),
            ..identity
        });
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("fetch")
            .enable_all()
            .build()
            .map_err(|source| rpc::Error::StartThread { name: "fetch".to_owned(), source })?;
        let network = Arc::new(Network {
            identity: identity.clone(),
            inbox: inbox.clone(),
            runtime: OnceLock::new(),
            senders: Mutex::default(),
        });
        let shared = handle.shared.clone();
        let checkpoints =
            CheckpointServer::new(shared, config.metastore_dir.clone(), config.store, config.snapshot_bandwidth);
        let peer_service = PeerService::new(identity, inbox.clone(), handle.shared.entropy.clone());
        let weak_checkpoints = Arc::downgrade(&checkpoints);
        let peer_service = Arc::new(peer_service.with_network(network.clone()).with_checkpoints(checkpoints));
        let server = config.server.with_native(peers_calls(&peer_service, NativeService::without_identity()));
        let service = PeersServer::from_arc(peer_service).max_decoding_message_size(MAX_PEER_MESSAGE_BYTES);
        let routes = Routes::new().service(service);
        let server_network = network.clone();
        let server = server.serve(move |_| {
            server_network.start(tokio::runtime::Handle::current());
            tokio::spawn(CheckpointServer::expire_idle(weak_checkpoints.clone()));
            routes.clone()
        })?;
        let shared = handle.shared.clone();
        let fetch = SnapshotFetcher::new(config.metastore_dir, config.store, fetched, move || shared.applied());
        Ok(Peers { network: Some(network), inbox, fetch: Some(fetch), server: Some(server), runtime: Some(runtime) })
    }
}

impl PeerTransport for Peers {
    fn send(&self, message: Outgoing, replicated_index: LogIndex) -> bool {
        let Some(network) = &self.network else { return false };
        let senders = network.senders.lock();
        let Some(senders) = senders.get(&message.to) else { return false };
        let sender = if message.carries_log() { &senders.log } else { &senders.control };
        sender.send(message.bytes, replicated_index)
    }

    fn take_events(&self) -> VecDeque<Event> {
        self.inbox.take()
    }

    fn set_members(&self, members: &Arc<Membership>) {
        if let Some(network) = &self.network {
            network.set_members(members);
        }
    }

    fn fetch(&self, offer: SnapshotOffer) {
        let (Some(network), Some(fetch)) = (&self.network, &self.fetch) else { return };
        let address = network.senders.lock().get(&offer.from).map(|senders| senders.address.clone());
        // The offering member is connected or soon will be, and it repeats the offer.
        let Some(address) = address else { return };
        let Some(runtime) = &self.runtime else { return };
        fetch.begin(network.route(offer.from, &address, sender::Traffic::Snapshot), offer, runtime.handle());
    }

    fn stop(mut self: Box<Self>) {
        let (server, runtime) = (self.server.take(), self.runtime.take());
        drop(self);
        let Some(runtime) = runtime else { return };
        if let Some(server) = server {
            runtime.block_on(server.stop(Duration::ZERO));
        }
        runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        drop(self.server.take());
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Returns a random session id that is as long as a challenge.
fn new_session_id(entropy: &dyn types::Entropy) -> Vec<u8> {
    (0..4).flat_map(|_| entropy.next_u64().to_be_bytes()).collect()
}

#[cfg(test)]
mod tests;
