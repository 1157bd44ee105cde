//! A pool with a few connections per server.

use crate::auth::login::Login;
use crate::error::Error;
use crate::grpc::connect::Connection;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::time::{Instant, timeout_at};
use types::ErrorKind;

/// Maximum number of servers in a pool. Beyond it, the least recently used server is evicted.
pub const MAX_ADDRESSES: usize = 4096;

/// A pool of connections by address, which are opened on first use. It is bound to the runtime on which it is used.
#[derive(Debug)]
pub struct Pool {
    login: Login,
    per_address: usize,
    servers: Mutex<HashMap<String, Arc<ServerSlots>>>,
    /// A logical clock for finding the least recently used server.
    use_counter: AtomicUsize,
}

/// The connections to one server, which are used round-robin.
#[derive(Debug)]
struct ServerSlots {
    slots: Vec<tokio::sync::Mutex<Option<Arc<Connection>>>>,
    next_slot: AtomicUsize,
    last_use: AtomicUsize,
    /// The generation of the login with which the connections are opened.
    generation: u64,
}

impl Pool {
    /// Creates a pool with `per_address` connections to each server. Official clients keep up to 4 per worker and 1 per
    /// master.
    pub fn new(login: impl Into<Login>, per_address: usize) -> Pool {
        Pool {
            login: login.into(),
            per_address: per_address.max(1),
            servers: Mutex::default(),
            use_counter: AtomicUsize::new(0),
        }
    }

    /// Returns a connection to `address`, opening one if necessary. Concurrent callers wait for the one that opens it.
    /// Cancel-safe.
    ///
    /// Errors: as for [`Connection::open`]. Failures are not cached.
    pub async fn get(&self, address: &str, deadline: Instant) -> Result<Arc<Connection>, Error> {
        let server = self.server(address)?;
        let slot_index = server.next_slot.fetch_add(1, Ordering::Relaxed) % server.slots.len();
        let timed_out = |_| Error::Timeout { what: format!("connect to {address} as {:?}", self.login.identity.user) };
        let mut slot = timeout_at(deadline, server.slots[slot_index].lock()).await.map_err(timed_out)?;
        if let Some(connection) = &*slot {
            return Ok(connection.clone());
        }
        let connection = Arc::new(Connection::open(address, &self.login, deadline).await?);
        *slot = Some(connection.clone());
        Ok(connection)
    }

    /// Reports that a call on `connection` failed with `kind`. After a transport or authentication failure, the next
    /// [`Pool::get`] opens a new connection. Calls in progress are unaffected.
    pub fn observe(&self, connection: &Arc<Connection>, kind: ErrorKind) {
        if !matches!(kind, ErrorKind::Unauthenticated | ErrorKind::Unavailable) {
            return;
        }
        let Some(server) = self.servers.lock().get(connection.address()).cloned() else { return };
        for slot in &server.slots {
            // A locked slot is already being reopened.
            if let Ok(mut slot) = slot.try_lock()
                && slot.as_ref().is_some_and(|pooled| Arc::ptr_eq(pooled, connection))
            {
                *slot = None;
            }
        }
    }

    fn server(&self, address: &str) -> Result<Arc<ServerSlots>, Error> {
        let use_number = self.use_counter.fetch_add(1, Ordering::Relaxed);
        let mut servers = self.servers.lock();
        let generation = self.login.generation();
        if let Some(server) = servers.get(address).filter(|server| server.generation == generation) {
            server.last_use.store(use_number, Ordering::Relaxed);
            return Ok(server.clone());
        }
        if servers.len() >= MAX_ADDRESSES {
            // Evict only a server for which no `get` is in progress.
            let idle = servers.iter().filter(|(_, server)| Arc::strong_count(server) == 1);
            let oldest = idle.min_by_key(|(_, server)| server.last_use.load(Ordering::Relaxed));
            let oldest = oldest.map(|(address, _)| address.clone()).ok_or(Error::TooManyAddresses)?;
            servers.remove(&oldest);
        }
        let server = Arc::new(ServerSlots {
            slots: (0..self.per_address).map(|_| tokio::sync::Mutex::new(None)).collect(),
            next_slot: AtomicUsize::new(0),
            last_use: AtomicUsize::new(use_number),
            generation,
        });
        servers.insert(address.to_owned(), server.clone());
        Ok(server)
    }
}
