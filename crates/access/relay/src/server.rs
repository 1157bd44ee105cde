//! Opens the relay's state, and accepts connections on all of its addresses.

mod connection;

use crate::admission::Admission;
use crate::error::Error;
use crate::workers::Workers;
use client::FileSystem;
use connection::Services;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use std::fs::{DirBuilder, File, TryLockError};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::TcpListenerStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

/// The host that stands for the leader.
const LEADER_HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// Further connections wait in the backlog.
const CONNECTIONS_MAX: usize = 65_536;
const BACKLOG: u32 = 1024;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The configuration of a relay. It has no host, because a relay listens only on loopback.
#[derive(Clone, Debug)]
pub struct RelayConfig {
    pub port: u16,
    /// Holds the state with which connected clients survive a restart.
    pub directory: PathBuf,
    /// Holds the user name that clients must present. Without it, only the relay's own account is served.
    pub secret_file: Option<PathBuf>,
}

/// A running relay. Dropping it aborts all connections.
pub struct Relay {
    address: SocketAddr,
    stopping: CancellationToken,
    acceptor: AbortOnDropHandle<()>,
    _lock: File,
}

impl Relay {
    /// Starts to forward calls with the identity of `fs`. Must be called inside a runtime.
    pub fn start(config: &RelayConfig, fs: FileSystem) -> Result<Relay, Error> {
        let listener = listen(LEADER_HOST, config.port)?;
        let address = listener.local_addr().expect("the socket is bound");
        let lock = lock_directory(&config.directory)?;
        let stopping = CancellationToken::new();
        let channel_file = config.directory.join("channels");
        let admission = Arc::new(Admission::open(config.secret_file.as_deref(), &channel_file, stopping.clone())?);
        let (_, worker_login) = fs.logins();
        let (workers, added) = Workers::open(config.directory.join("workers.json"), address.port(), worker_login)?;
        let services = Arc::new(Services { fs, admission, workers: Arc::new(workers), stopping: stopping.clone() });
        let acceptor = AbortOnDropHandle::new(tokio::spawn(accept(listener, added, services)));
        Ok(Relay { address, stopping, acceptor, _lock: lock })
    }

    /// Returns the address that clients use as their master's.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops listening, and waits up to `drain` for calls in progress.
    pub fn stop(mut self, drain: Duration) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.stopping.cancel();
            if tokio::time::timeout(drain, &mut self.acceptor).await.is_err() {
                tracing::warn!("aborting the calls that are still in progress");
            }
            drop(self);
        })
    }
}

pub(crate) fn listen(host: Ipv4Addr, port: u16) -> Result<TcpListener, Error> {
    assert!(host.is_loopback(), "the relay must not listen on {host}");
    let address = SocketAddr::from((host, port));
    let listener = TcpSocket::new_v4().and_then(|socket| {
        socket.set_reuseaddr(true)?;
        socket.set_nodelay(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    });
    listener.map_err(|source| Error::Listen { address, source })
}

fn lock_directory(directory: &Path) -> Result<File, Error> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(Error::file("create", directory))?;
    let path = directory.join("lock");
    let lock = File::create(&path).map_err(Error::file("create", &path))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(Error::DirectoryInUse(directory.to_owned())),
        Err(TryLockError::Error(source)) => Err(Error::file("lock", &path)(source)),
    }
}

/// Accepts connections until the relay stops, and then waits for them to close.
async fn accept(first: TcpListener, mut added: mpsc::Receiver<TcpListener>, services: Arc<Services>) {
    let mut listeners = stream::select_all([TcpListenerStream::new(first)]);
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            Some(accepted) = listeners.next(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok(socket) => drop(connections.spawn(connection::serve(socket, services.clone()))),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
            Some(listener) = added.recv() => listeners.push(TcpListenerStream::new(listener)),
            Some(_) = connections.join_next() => {}
            () = services.stopping.cancelled() => break,
        }
    }
    drop((listeners, added));
    while connections.join_next().await.is_some() {}
}
