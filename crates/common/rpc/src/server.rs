//! Accepts connections and serves them on one single-threaded runtime per core.
//!
//! A connection stays on one thread, which avoids cross-core wakeups. A bulk connection can request a dedicated thread
//! where the port allows it. Idle connections stay open, because a client would lose its handshake.

pub mod calls;
mod connection;
mod core;
mod dedicated;
pub mod latencies;
pub mod limit;
pub mod load_shedder;
mod opening;
mod overload;
mod preface;
pub(crate) mod socket;

pub(crate) use self::core::{ACCEPT_RETRY_DELAY, Dispatcher};
use crate::clock::SystemClock;
use crate::error::Error;
use crate::native::NativeService;
use crate::security::Gate;
use http::{Request, Response};
use hyper::body::Incoming;
use limit::RefusedConnections;
pub(crate) use opening::{Accepted, Opened, open_local};
pub use overload::{LoadShedService, Overload};
pub(crate) use overload::{OverloadMonitor, is_never_shed};
pub(crate) use preface::{DEDICATED_PREFACE, send_and_close};
use socket2::{Domain, Protocol, Socket, Type};
use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tower::Service;

/// Maximum size of a message that a server accepts. Official clients send 1 MiB chunks by default, but users can raise
/// that.
pub const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// Maximum size of a message that a server sends. Official clients reject 4 MiB or more, including headers.
pub const MAX_RESPONSE_BYTES: usize = (4 << 20) - 1024;
/// How long a stopping thread waits for its blocking tasks, such as disk IO.
const RUNTIME_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// The length of the kernel's queue of connections that are not accepted yet. All clients connect at once after a
/// failover. The kernel lowers it to `net.core.somaxconn`.
const BACKLOG: i32 = 65_535;
/// The capacity of each thread's queue of accepted connections.
const DISPATCH_QUEUE_CAPACITY: usize = 64;

/// The configuration of a server. The defaults are the production values.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The description of this port for clients that use another protocol, such as "GooseFS master RPC".
    pub name: String,
    /// Advice for such clients, such as "The web pages are on port 9201." May be empty.
    pub hint: String,
    /// The number of threads, each with its own runtime. At least 1.
    pub threads: usize,
    /// Maximum blocking threads per runtime, for disk IO and lookups in the system's user database.
    pub blocking_threads: usize,
    /// Maximum concurrent connections. Further ones receive an error and are closed.
    pub max_connections: usize,
    /// Further connections that are accepted from the server's own host.
    pub own_host_connections: usize,
    /// The name of `max_connections` in messages.
    pub limit_setting: &'static str,
    /// Maximum concurrent calls per connection, including the open handshake stream.
    pub max_streams: u32,
    /// Maximum size of a request's headers.
    pub max_header_bytes: u32,
    /// Maximum size of a message from a client.
    pub max_message_bytes: usize,
    /// The flow-control window of a stream: the bytes that a client may send before the server reads them.
    pub stream_window_bytes: u32,
    /// The flow-control window of a connection, which bounds the memory that its unread data can use.
    pub connection_window_bytes: u32,
    /// Maximum size of an HTTP/2 frame from a client.
    pub max_frame_bytes: u32,
    /// Bytes buffered per stream for a client that does not read, in addition to the current message.
    pub send_buffer_bytes: usize,
    /// Time allowed for a new connection to identify its protocol.
    pub opening_timeout: Duration,
    /// Maximum connections with a dedicated thread, as requested by [`crate::connect_dedicated`]. Further ones share
    /// the ordinary threads. If 0, the port does not recognise such requests.
    pub apart: usize,
}

impl Default for ServerConfig {
    fn default() -> ServerConfig {
        ServerConfig {
            name: "GooseFS RPC".to_owned(),
            hint: String::new(),
            threads: std::thread::available_parallelism().map_or(1, usize::from),
            blocking_threads: 32,
            max_connections: 10_000,
            own_host_connections: 0,
            limit_setting: "the limit",
            max_streams: 1024,
            max_header_bytes: 16 << 10,
            max_message_bytes: MAX_MESSAGE_BYTES,
            stream_window_bytes: 8 << 20,
            connection_window_bytes: 16 << 20,
            max_frame_bytes: 1 << 20,
            send_buffer_bytes: 2 << 20,
            opening_timeout: Duration::from_secs(30),
            apart: 0,
        }
    }
}

/// A bound port that is not serving yet. Clients that connect wait in the backlog.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
    config: Arc<ServerConfig>,
    native: Option<Arc<NativeService>>,
    refused: Arc<RefusedConnections>,
    overload: Overload,
    gate: Arc<Gate>,
    stop: watch::Sender<Option<Instant>>,
}

/// The context that a server thread passes to the service factory.
#[derive(Clone, Debug)]
pub struct Core {
    /// The thread's index, from 0 to `threads − 1`.
    pub index: usize,
    /// The server's configuration. Each service must apply the message size limit itself.
    pub config: Arc<ServerConfig>,
    /// The shutdown signal, for long-running calls.
    pub stopping: Stopping,
    /// The native protocol service, if the port has one.
    pub(crate) native: Option<Arc<NativeService>>,
    /// Detects whether this thread is overloaded.
    pub(crate) overload_monitor: OverloadMonitor,
    pub(crate) gate: Arc<Gate>,
}

/// Signals to long-running calls, such as handshakes and long polls, that the server is draining.
#[derive(Clone, Debug)]
pub struct Stopping(pub(crate) watch::Receiver<Option<Instant>>);

impl Stopping {
    /// Waits until the drain has started, and returns its deadline. Cancel-safe.
    pub async fn begun(&self) -> Instant {
        let mut receiver = self.0.clone();
        // If the sender is gone without a deadline, the server was dropped.
        match receiver.wait_for(Option::is_some).await {
            Ok(deadline) => deadline.unwrap_or_else(Instant::now),
            Err(_) => Instant::now(),
        }
    }
}

/// Connection counters shared by all threads.
#[derive(Debug)]
struct ConnectionCounts {
    /// The open connections of each thread.
    by_core: Vec<AtomicUsize>,
    /// Connections that were aborted because the drain timed out.
    aborted: AtomicUsize,
    refused: Arc<RefusedConnections>,
}

impl ConnectionCounts {
    fn open(&self) -> usize {
        self.by_core.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }
}

impl Server {
    /// Binds `address`, a `host:port`. Port 0 selects a free port.
    ///
    /// Errors: the address is invalid or belongs to another host, the port is in use, or permission is denied. Blocks
    /// for a DNS lookup if `host` is a name.
    pub fn bind(address: &str, config: ServerConfig) -> Result<Server, Error> {
        let bad_address = |source| Error::BadListenAddress { address: address.to_owned(), source };
        let mut candidates = address.to_socket_addrs().map_err(bad_address)?;
        let requested = candidates.next().ok_or_else(|| bad_address(io::Error::from(io::ErrorKind::NotFound)))?;
        let listener = listen(requested).map_err(|source| match source.kind() {
            io::ErrorKind::AddrInUse => Error::PortInUse { address: requested },
            io::ErrorKind::PermissionDenied => Error::NoPermission { address: requested },
            io::ErrorKind::AddrNotAvailable => Error::NotOurAddress { address: requested },
            _ => Error::Listen { address: requested, source },
        })?;
        let address = listener.local_addr().map_err(|source| Error::Listen { address: requested, source })?;
        let (stop, _) = watch::channel(None);
        let (overload, gate) = Default::default();
        Ok(Server {
            listener,
            address,
            config: Arc::new(config),
            native: None,
            refused: Arc::default(),
            overload,
            gate,
            stop,
        })
    }

    /// Also serves `native` over the native protocol.
    pub fn with_native(mut self, native: NativeService) -> Server {
        self.native = Some(Arc::new(native));
        self
    }

    /// Admits connections by the rules of `gate`.
    pub fn with_gate(mut self, gate: Gate) -> Server {
        self.gate = Arc::new(gate);
        self
    }

    /// Records in `refused` when the port turns a connection away at its limit.
    pub fn with_refusal_record(mut self, refused: Arc<RefusedConnections>) -> Server {
        self.refused = refused;
        self
    }

    /// Enables load shedding. For gRPC it applies only to services wrapped by [`Core::with_load_shedding`].
    pub fn with_overload(mut self, overload: Overload) -> Server {
        self.overload = overload;
        self
    }

    /// Returns the bound address, including the actual port.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Returns the shutdown signal, for services that are created outside the factory.
    pub fn stopping(&self) -> Stopping {
        Stopping(self.stop.subscribe())
    }

    /// Starts the threads. `factory` runs once on each thread, inside its runtime, and returns the service for all of
    /// the thread's connections. That service must always be ready.
    ///
    /// Errors: a thread or runtime cannot be created.
    pub fn serve<S, B>(self, factory: impl Fn(&Core) -> S + Send + Sync + 'static) -> Result<Running, Error>
    where
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
        B: http_body::Body + Send + 'static,
        B::Data: Send,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let threads = self.config.threads.max(1);
        let counts = Arc::new(ConnectionCounts {
            by_core: (0..threads).map(|_| AtomicUsize::new(0)).collect(),
            aborted: AtomicUsize::new(0),
            refused: self.refused,
        });
        let factory = Arc::new(factory);
        let (alive, ended) = mpsc::channel(1);
        let dedicated_threads = dedicated::DedicatedThreads::new(&self.config, alive.clone());
        let (senders, mut receivers): (Vec<_>, Vec<_>) =
            (0..threads).map(|_| mpsc::channel(DISPATCH_QUEUE_CAPACITY)).unzip();
        let mut listener = Some((self.listener, senders));
        for (index, receiver) in receivers.drain(..).enumerate() {
            let (config, native) = (self.config.clone(), self.native.clone());
            let overload_monitor = OverloadMonitor::new(&self.overload, Arc::new(SystemClock));
            let idle_monitor = overload_monitor.clone();
            let (stopping, gate) = (Stopping(self.stop.subscribe()), self.gate.clone());
            let core = Core { index, config, stopping, native, overload_monitor, gate };
            let (factory, counts, alive, accepting) = (factory.clone(), counts.clone(), alive.clone(), listener.take());
            let dedicated_threads = dedicated_threads.clone();
            let name = format!("rpc-{index}");
            let start_error = |source| Error::StartThread { name: name.clone(), source };
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .max_blocking_threads(self.config.blocking_threads.max(1))
                // Give tasks woken by other threads the same priority as socket events. By default, a busy runtime
                // checks for them only once in 31 polls.
                .global_queue_interval(2)
                // The thread is idle until it wakes. Otherwise its sleep would count as queueing delay.
                .on_thread_unpark(move || idle_monitor.record_idle())
                .thread_name(format!("rpc-{index}-io"))
                .build()
                .map_err(start_error)?;
            std::thread::Builder::new()
                .name(name.clone())
                .spawn(move || {
                    runtime.block_on(core::run(core, receiver, accepting, &*factory, counts, dedicated_threads));
                    // The drain is over, so wait only briefly for blocking tasks.
                    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
                    // Drop the services before signalling the exit, because `Running::stop` callers may rely on them
                    // being gone.
                    drop(factory);
                    drop(alive);
                })
                .map_err(start_error)?;
        }
        Ok(Running { address: self.address, stop: self.stop, ended, counts })
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Without SO_REUSEADDR, a restart within a minute fails because of the old connections. Unlike SO_REUSEPORT, it
    // does not let two servers silently share the port.
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit both options.
    socket.set_tcp_nodelay(true)?;
    crate::liveness::enable_keepalive(&socket)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// A running server. Dropping it aborts all connections immediately, whereas [`Running::stop`] drains them.
#[derive(Debug)]
pub struct Running {
    address: SocketAddr,
    stop: watch::Sender<Option<Instant>>,
    ended: mpsc::Receiver<Infallible>,
    counts: Arc<ConnectionCounts>,
}

impl Running {
    /// Returns the bound address, including the actual port.
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Returns the number of open connections.
    pub fn open_connections(&self) -> usize {
        self.counts.open()
    }

    /// Stops accepting connections, tells clients to use another server, and waits up to `drain` for calls in progress.
    /// Then aborts the remaining connections and returns their number. Resolves once all threads have exited and the
    /// port is free.
    pub async fn stop(mut self, drain: Duration) -> usize {
        self.stop.send_replace(Some(Instant::now() + drain));
        while self.ended.recv().await.is_some() {}
        self.counts.aborted.load(Ordering::Relaxed)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Keep a deadline that `stop` has set. Otherwise stop immediately.
        self.stop.send_if_modified(|deadline| {
            let was_unset = deadline.is_none();
            deadline.get_or_insert_with(Instant::now);
            was_unset
        });
    }
}
