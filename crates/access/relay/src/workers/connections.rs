//! Connections to workers, each of which carries one call at a time.
//!
//! On a shared connection, two readers that pause would fill the flow-control window and block every other client.

use crate::error::relay_status;
use parking_lot::Mutex;
use rpc::{Connection, Login};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tonic::Status;
use types::ErrorKind;

/// Maximum concurrent calls. Flow control limits each to about 10 MiB of buffers.
const CALLS_MAX: usize = 2048;
const IDLE_MAX: usize = 512;
/// Older connections are not reused, because a worker may be about to close them.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Shorter than the clients' own timeout, so that they report the cause.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Connections {
    login: Login,
    calls: Arc<Semaphore>,
    /// Oldest first.
    idle: Arc<Mutex<VecDeque<Idle>>>,
}

struct Idle {
    connection: Arc<Connection>,
    /// The generation of the login with which the connection was opened.
    generation: u64,
    since: Instant,
}

/// The exclusive use of a connection. Even a broken one returns to the pool, because it reconnects by itself.
pub(crate) struct Lease {
    pub connection: Arc<Connection>,
    generation: u64,
    pool: Arc<Mutex<VecDeque<Idle>>>,
    _permit: OwnedSemaphorePermit,
}

impl Connections {
    pub fn new(login: Login) -> Connections {
        Connections { login, calls: Arc::new(Semaphore::new(CALLS_MAX)), idle: Arc::default() }
    }

    pub async fn lease(&self, address: &str) -> Result<Lease, Status> {
        let busy = |_| relay_status(ErrorKind::Busy, format!("{CALLS_MAX} block streams are open; close unused files"));
        let permit = self.calls.clone().try_acquire_owned().map_err(busy)?;
        let generation = self.login.generation();
        let connection = match self.take_idle(address, generation) {
            Some(connection) => connection,
            None => self.open(address).await?,
        };
        Ok(Lease { connection, generation, pool: self.idle.clone(), _permit: permit })
    }

    /// Opens a connection, which replaces an idle one.
    pub async fn renew(&self, address: &str) -> Result<(), Status> {
        let generation = self.login.generation();
        let connection = self.open(address).await?;
        self.take_idle(address, generation);
        put_idle(&self.idle, connection, generation);
        Ok(())
    }

    async fn open(&self, address: &str) -> Result<Arc<Connection>, Status> {
        let opened = Connection::open(address, self.login.clone(), Instant::now() + CONNECT_TIMEOUT).await;
        opened.map(Arc::new).map_err(|error| relay_status(error.kind(), types::sentence(&error)))
    }

    fn take_idle(&self, address: &str, generation: u64) -> Option<Arc<Connection>> {
        let (mut pool, now) = (self.idle.lock(), Instant::now());
        pool.retain(|idle| idle.generation == generation && now < idle.since + IDLE_TIMEOUT);
        let newest = pool.iter().rposition(|idle| idle.connection.address() == address)?;
        Some(pool.remove(newest)?.connection)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        put_idle(&self.pool, self.connection.clone(), self.generation);
    }
}

fn put_idle(pool: &Mutex<VecDeque<Idle>>, connection: Arc<Connection>, generation: u64) {
    let mut pool = pool.lock();
    if pool.len() == IDLE_MAX {
        pool.pop_front();
    }
    pool.push_back(Idle { connection, generation, since: Instant::now() });
}
