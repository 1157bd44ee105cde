//! A pool of native-protocol connections to workers.
//!
//! The pool also remembers how each worker can be reached: over TCP, over a UNIX socket and with short-circuit reads
//! if it is on this host, or only over gRPC.

use super::ReadSpec;
use super::short_circuit::{FdLease, FdLeases};
use crate::cluster::link;
use crate::cluster::tickets::probe_login;
use parking_lot::Mutex;
use rpc::{BlockConnection, LocalSocket, Login};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;

/// Maximum number of idle connections to all workers together. The least recently used one is closed first.
const IDLE_MAX: usize = 256;
/// A connection that was idle for longer is closed, because a firewall or NAT may have dropped it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a worker is remembered to lack the native protocol. It may be upgraded meanwhile.
const GRPC_ONLY_LIFETIME: Duration = Duration::from_secs(300);

/// The connections to all workers. They belong to the Tokio runtime that opened them.
pub(crate) struct ConnectionPool {
    login: Login,
    /// Whether to connect to the lease sockets of workers on this host.
    short_circuit: AtomicBool,
    /// The client's zone, which each request states.
    pub(crate) zone: std::sync::OnceLock<String>,
    state: Mutex<PoolState>,
}

/// All maps are keyed by the worker's `host:port`.
#[derive(Default)]
struct PoolState {
    /// The generation of the login with which the connections were opened.
    generation: u64,
    /// Idle connections with the time of their release, least recently used first.
    idle: Vec<(BlockConnection, Instant)>,
    /// When each worker was found to lack the native protocol.
    grpc_only: HashMap<String, Instant>,
    /// The lease socket's address and the leases of each worker on this host.
    leases: HashMap<String, (String, Arc<FdLeases>)>,
    /// The UNIX sockets on which workers on this host accept data connections.
    local_sockets: HashMap<String, LocalSocket>,
}

impl PoolState {
    /// Takes the most recently used connection to `address`, so that surplus connections expire.
    fn take_idle(&mut self, address: &str) -> Option<BlockConnection> {
        self.idle.retain(|(_, since)| since.elapsed() < IDLE_TIMEOUT);
        let index = self.idle.iter().rposition(|(connection, _)| connection.address() == address)?;
        Some(self.idle.remove(index).0)
    }

    fn has_leases_at(&self, address: &str, lease_address: &str) -> bool {
        self.leases.get(address).is_some_and(|(known, leases)| known == lease_address && !leases.is_closed())
    }
}

impl ConnectionPool {
    pub(crate) fn new(login: Login) -> Arc<ConnectionPool> {
        Arc::new(ConnectionPool {
            login,
            short_circuit: AtomicBool::new(true),
            zone: Default::default(),
            state: Mutex::default(),
        })
    }

    pub(crate) fn allows_short_circuit(&self) -> bool {
        self.short_circuit.load(Ordering::Relaxed)
    }

    /// Allows or forbids short-circuit reads from workers that have not been contacted yet.
    pub(crate) fn set_short_circuit(&self, is_allowed: bool) {
        self.short_circuit.store(is_allowed, Ordering::Relaxed);
    }

    /// Returns whether the lease socket of the worker at `address` has been reached.
    pub(crate) fn has_reached_locally(&self, address: &str) -> bool {
        self.state.lock().leases.contains_key(address)
    }

    /// Returns a connection to `address` (`host:port`), or `None` if that worker lacks the native protocol.
    pub(crate) async fn get(
        self: &Arc<ConnectionPool>,
        address: &str,
        connect_timeout: Duration,
    ) -> Result<Option<PooledConnection>, rpc::Error> {
        let generation = self.login.generation();
        let pooled = |connection, was_idle| {
            Some(PooledConnection {
                pool: self.clone(),
                address: address.to_owned(),
                connection,
                was_idle,
                generation,
                connect_timeout,
            })
        };
        {
            let mut state = self.state.lock();
            if state.generation != generation {
                *state = PoolState { generation, ..PoolState::default() };
            }
            if state.grpc_only.get(address).is_some_and(|since| since.elapsed() < GRPC_ONLY_LIFETIME) {
                return Ok(None);
            }
            // Most reads from a local worker are short-circuit reads, which need no connection.
            if state.leases.get(address).is_some_and(|(_, leases)| !leases.is_closed()) {
                return Ok(pooled(None, false));
            }
            if let Some(connection) = state.take_idle(address) {
                return Ok(pooled(Some(connection), true));
            }
        }
        let Some(connection) = Box::pin(self.open(address, connect_timeout)).await? else {
            self.state.lock().grpc_only.insert(address.to_owned(), Instant::now());
            return Ok(None);
        };
        Ok(pooled(Some(connection), false))
    }

    /// Returns whether the worker responds to the handshake of a new connection. A rejection counts as a response.
    pub(crate) async fn probe(&self, address: &str, timeout: Duration) -> bool {
        let opened = BlockConnection::open(address, probe_login(&self.login), Instant::now() + timeout).await;
        !matches!(opened, Err(rpc::Error::Connect { .. } | rpc::Error::Timeout { .. }))
    }

    /// Opens a connection, over a UNIX socket if the worker is or turns out to be on this host.
    async fn open(&self, address: &str, timeout: Duration) -> Result<Option<BlockConnection>, rpc::Error> {
        if let Some(local) = self.open_local(address, timeout).await? {
            self.connect_leases(address, local.lease_address()).await;
            return Ok(Some(local));
        }
        let Some(tcp) = self.open_tcp(address, timeout).await? else { return Ok(None) };
        self.connect_leases(address, tcp.lease_address()).await;
        // A reachable lease socket proves that the worker is on this host.
        let is_local = self.state.lock().has_leases_at(address, tcp.lease_address());
        let Some(socket) = tcp.local_socket().filter(|_| is_local) else { return Ok(Some(tcp)) };
        self.state.lock().local_sockets.insert(address.to_owned(), socket);
        Ok(self.open_local(address, timeout).await.unwrap_or_default().or(Some(tcp)))
    }

    /// Connects to the lease socket that a worker has advertised, unless it is connected already.
    async fn connect_leases(&self, address: &str, lease_address: &str) {
        if !self.allows_short_circuit()
            || lease_address.is_empty()
            || self.state.lock().has_leases_at(address, lease_address)
        {
            return;
        }
        let leases = FdLeases::open(lease_address, &self.login).await;
        let mut state = self.state.lock();
        match leases {
            Some(leases) => state.leases.insert(address.to_owned(), (lease_address.to_owned(), Arc::new(leases))),
            None => state.leases.remove(address),
        };
    }

    async fn open_tcp(&self, address: &str, timeout: Duration) -> Result<Option<BlockConnection>, rpc::Error> {
        let open = || BlockConnection::open(address, &self.login, Instant::now() + timeout);
        match open().await {
            Ok(Some(opened)) => Ok(Some(opened)),
            Err(error @ (rpc::Error::Connect { .. } | rpc::Error::Timeout { .. })) => Err(error),
            // A rejection must be confirmed: a corrupted handshake must not lead to gRPC reads, which lack checksums.
            Ok(None) | Err(_) => open().await,
        }
    }

    /// Connects over the worker's UNIX socket. Returns `None` if no socket is known or it no longer works.
    async fn open_local(&self, address: &str, timeout: Duration) -> Result<Option<BlockConnection>, rpc::Error> {
        let Some(socket) = self.state.lock().local_sockets.get(address).cloned() else { return Ok(None) };
        match BlockConnection::open_local(&socket, address, &self.login, Instant::now() + timeout).await {
            Ok(Some(opened)) => Ok(Some(opened)),
            // The worker hangs, so TCP would time out too.
            Err(error @ rpc::Error::Timeout { .. }) => Err(error),
            Ok(None) | Err(_) => {
                self.state.lock().local_sockets.remove(address);
                Ok(None)
            }
        }
    }
}

/// A connection for one read or write. Dropping it returns it to the pool, if it is reusable.
pub(crate) struct PooledConnection {
    pool: Arc<ConnectionPool>,
    address: String,
    /// `None` until a connection is needed.
    connection: Option<BlockConnection>,
    /// Whether the connection came from the idle list, where the worker may have closed it.
    pub(super) was_idle: bool,
    generation: u64,
    connect_timeout: Duration,
}

impl PooledConnection {
    /// Returns the client's zone for a request. It is empty if there is none.
    pub(super) fn zone(&self) -> String {
        self.pool.zone.get().cloned().unwrap_or_default()
    }

    /// Prepares for a write. Returns `None` if the worker does not support native writes.
    ///
    /// A write cannot be repeated, so this first replaces a connection that was closed while it was idle.
    pub(crate) async fn for_writes(mut self) -> Result<Option<PooledConnection>, Status> {
        self.acquire().await?;
        Ok(self.connection().supports_writes().then_some(self))
    }

    pub(super) fn connection(&mut self) -> &mut BlockConnection {
        self.connection.as_mut().expect("a connection was acquired")
    }

    /// Returns the connection, and acquires one first if necessary.
    pub(super) async fn connected(&mut self) -> Result<&mut BlockConnection, Status> {
        if self.connection.is_none() {
            self.acquire().await?;
        }
        Ok(self.connection())
    }

    /// Uses the current or an idle connection if the worker has not closed it, and opens a new one otherwise.
    async fn acquire(&mut self) -> Result<(), Status> {
        let existing = self.connection.take().or_else(|| self.pool.state.lock().take_idle(&self.address));
        self.connection = existing.filter(BlockConnection::is_quiet);
        self.was_idle = self.connection.is_some();
        if self.connection.is_none() { self.reconnect().await } else { Ok(()) }
    }

    pub(super) async fn reconnect(&mut self) -> Result<(), Status> {
        let opened = Box::pin(self.pool.open(&self.address, self.connect_timeout)).await;
        let opened = opened.map_err(|error| link::status_of(&error))?;
        let downgraded =
            || Status::unavailable(format!("{} no longer serves blocks over the native protocol", self.address));
        self.connection = Some(opened.ok_or_else(downgraded)?);
        self.was_idle = false;
        Ok(())
    }

    /// Returns the worker's leases, if it is on this host.
    pub(super) fn leases(&self) -> Option<Arc<FdLeases>> {
        self.pool.state.lock().leases.get(&self.address).map(|(_, leases)| leases.clone())
    }

    /// Returns a lease for each of `reads` that can be a short-circuit read.
    pub(super) async fn lease_blocks(&self, reads: &[&ReadSpec]) -> Vec<Option<Arc<FdLease>>> {
        match self.leases() {
            Some(leases) => leases.acquire(reads).await,
            None => vec![None; reads.len()],
        }
    }
}

impl Drop for PooledConnection {
    fn drop(&mut self) {
        let Some(connection) = self.connection.take().filter(BlockConnection::is_idle) else { return };
        let mut state = self.pool.state.lock();
        if state.generation != self.generation {
            return;
        }
        // Only the most recently used connection keeps its buffers, because it is the next to be used.
        if let Some((previous, _)) = state.idle.last_mut() {
            previous.shrink_buffer();
        }
        if state.idle.len() >= IDLE_MAX {
            state.idle.remove(0);
        }
        state.idle.push((connection, Instant::now()));
    }
}
