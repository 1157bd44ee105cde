//! A proxy that injects latency, bandwidth limits, errors and corruption.
//!
//! Faults can change while connections are open. Requests and body bytes are counted, and bodies are not buffered.
//! HTTP/1 is parsed into requests; for other protocols, such as gRPC, each connection counts as one request.

mod copy;
mod fault;
mod frame;
mod http1;
mod limit;
mod log;
mod network;
mod tcp;

pub use fault::{Fault, Rule, RuleId, Side};
pub use log::LoggedRequest;
pub use network::{Network, REMOTE_CONNECTION_BYTES_PER_S, REMOTE_LATENCY, Stragglers};

use crate::background::Background;
use crate::{eventually, try_eventually};
use copy::ObjectSizes;
use fault::{Faults, Rules};
use limit::{CONNECTION_CHUNKS, LINK_CHUNKS, Limit};
use network::RequestLimit;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// Maximum time for the port to close, or to become available again.
const REBIND_TIME: Duration = Duration::from_secs(5);
/// Delay before a failed accept is retried.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);
/// How long a client may continue to send after an early response.
const LINGER: Duration = Duration::from_secs(1);
/// Length of the accept queue. A connection that does not fit is delayed by a second.
const BACKLOG: i32 = 4096;

/// The protocol that the proxy parses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    Http1,
    Tcp,
}

/// Traffic counts since the start or the last [`FaultProxy::reset_stats`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Stats {
    pub connections: u64,
    /// The largest number of connections that were open at once, including idle ones.
    pub max_connections: u64,
    /// Requests by HTTP method. With [`Protocol::Tcp`], the method is `TCP`.
    pub requests: BTreeMap<String, u64>,
    /// The requests among them that exceeded [`Network::requests_per_s`].
    pub refused: u64,
    /// The largest number of requests that were in flight at once.
    pub max_in_flight: u64,
    /// Body bytes sent to the server.
    pub up_bytes: u64,
    /// Body bytes sent to clients.
    pub down_bytes: u64,
    /// Faults that were injected.
    pub faults: u64,
    /// Requests that [`Fault::Late`] has buffered completely.
    pub kept: u64,
    /// Buffered requests to which the server has since responded.
    pub late: u64,
}

impl Stats {
    pub fn total_requests(&self) -> u64 {
        self.requests.values().sum()
    }

    /// Returns the number of requests with this method.
    pub fn of(&self, method: &str) -> u64 {
        self.requests.get(method).copied().unwrap_or(0)
    }
}

/// A running proxy. Dropping it closes its port and all connections.
pub struct FaultProxy {
    addr: SocketAddr,
    shared: Arc<Shared>,
    acceptor: Mutex<Option<JoinHandle<()>>>,
    background: Background,
}

/// State that all connections share.
struct Shared {
    upstream: SocketAddr,
    protocol: Protocol,
    /// The network at the start. The latency and the bandwidth limits can change later.
    network: Network,
    /// Number of requests since the start.
    arrivals: AtomicU64,
    request_limit: Option<Mutex<RequestLimit>>,
    object_sizes: Mutex<ObjectSizes>,
    latency_us: AtomicU64,
    limit: Limit,
    connection_bytes_per_s: Mutex<Option<u64>>,
    rules: Mutex<Rules>,
    counters: Counters,
    /// `None` until the first [`FaultProxy::take_log`].
    log: Mutex<Option<Vec<LoggedRequest>>>,
    /// Incremented to reset every open connection.
    cut: watch::Sender<u64>,
}

#[derive(Default)]
struct Counters {
    connections: AtomicU64,
    open_connections: Gauge,
    requests: Mutex<BTreeMap<String, u64>>,
    refused: AtomicU64,
    in_flight: Gauge,
    up_bytes: AtomicU64,
    down_bytes: AtomicU64,
    faults: AtomicU64,
    late_buffered: AtomicU64,
    late_completed: AtomicU64,
}

impl FaultProxy {
    /// Starts a proxy on a free loopback port, in front of the server at `upstream`. The server may stop and restart.
    pub fn start(upstream: SocketAddr, protocol: Protocol) -> io::Result<FaultProxy> {
        let port = crate::ports::free_port()?;
        FaultProxy::start_at((Ipv4Addr::LOCALHOST, port).into(), upstream, protocol)
    }

    /// Starts a remote store, which is the S3 server at `upstream` behind `network`.
    pub fn remote_store(upstream: SocketAddr, network: Network) -> io::Result<FaultProxy> {
        let port = crate::ports::free_port()?;
        FaultProxy::listen((Ipv4Addr::LOCALHOST, port).into(), Shared::new(upstream, Protocol::Http1, network))
    }

    /// Starts a remote store behind [`Network::STANDARD`].
    pub fn standard_remote_store(upstream: SocketAddr) -> io::Result<FaultProxy> {
        FaultProxy::remote_store(upstream, Network::STANDARD)
    }

    /// Like [`FaultProxy::start`], but listens at `addr`.
    pub fn start_at(addr: SocketAddr, upstream: SocketAddr, protocol: Protocol) -> io::Result<FaultProxy> {
        FaultProxy::listen(addr, Shared::new(upstream, protocol, Network::LOOPBACK))
    }

    fn listen(addr: SocketAddr, shared: Shared) -> io::Result<FaultProxy> {
        let background = Background::start("proxy")?;
        let listener = background.listen(addr)?;
        let addr = listener.local_addr()?;
        let proxy = FaultProxy { addr, shared: Arc::new(shared), acceptor: Mutex::new(None), background };
        proxy.accept_on(listener)?;
        Ok(proxy)
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns the URL `http://host:port`.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.addr)
    }

    /// Delays each request by `latency`. With [`Protocol::Tcp`], only the first byte of each connection is delayed.
    pub fn set_latency(&self, latency: Duration) {
        self.shared.latency_us.store(microseconds(latency), Ordering::Relaxed);
    }

    /// Limits the total bandwidth of all connections, counting both directions and including headers. `None` removes
    /// the limit. Socket buffers keep their size: they are small only with [`Network::link_bytes_per_s`].
    pub fn set_bandwidth(&self, bytes_per_s: Option<u64>) {
        self.shared.limit.set(bytes_per_s);
    }

    /// Like [`FaultProxy::set_bandwidth`], for each connection opened from now on.
    pub fn set_connection_bandwidth(&self, bytes_per_s: Option<u64>) {
        *self.shared.connection_bytes_per_s.lock() = bytes_per_s;
    }

    /// Returns the number of requests that have arrived and whose response is not complete.
    pub fn in_flight(&self) -> u64 {
        self.shared.counters.in_flight.current.load(Ordering::Relaxed)
    }

    /// Adds a rule. Each request is matched against all rules, oldest first, and gets the faults of all that match.
    pub fn inject(&self, rule: Rule) -> RuleId {
        self.shared.rules.lock().add(rule)
    }

    /// Removes a rule. Faults that it has already started, such as a hang, continue.
    pub fn remove(&self, rule: RuleId) {
        self.shared.rules.lock().remove(rule);
    }

    /// Removes all rules, and resets the connections of hanging requests.
    pub fn clear(&self) {
        self.shared.rules.lock().clear();
    }

    /// Returns how many times a rule has injected its fault, or 0 if the rule was removed.
    pub fn hits(&self, rule: RuleId) -> u64 {
        self.shared.rules.lock().hits(rule)
    }

    /// Resets every open connection.
    pub fn cut_all(&self) {
        self.shared.cut.send_modify(|count| *count += 1);
    }

    /// Closes the listener, so that the kernel refuses new connections. Open connections are unaffected: see
    /// [`FaultProxy::cut_all`].
    pub fn refuse(&self) {
        if let Some(acceptor) = self.acceptor.lock().take() {
            acceptor.abort();
            // Aborting is asynchronous. The port closes only when the task has finished.
            eventually(REBIND_TIME, || acceptor.is_finished());
        }
    }

    /// Listens again at the same address. Fails if another socket has taken the port in the meantime.
    pub fn accept(&self) -> io::Result<()> {
        if self.acceptor.lock().is_some() {
            return Ok(());
        }
        let listener = try_eventually(REBIND_TIME, || self.background.listen(self.addr));
        self.accept_on(listener.map_err(|error| io::Error::new(io::ErrorKind::AddrInUse, error))?)
    }

    pub fn stats(&self) -> Stats {
        let counters = &self.shared.counters;
        Stats {
            connections: counters.connections.load(Ordering::Relaxed),
            max_connections: counters.open_connections.max.load(Ordering::Relaxed),
            requests: counters.requests.lock().clone(),
            refused: counters.refused.load(Ordering::Relaxed),
            max_in_flight: counters.in_flight.max.load(Ordering::Relaxed),
            up_bytes: counters.up_bytes.load(Ordering::Relaxed),
            down_bytes: counters.down_bytes.load(Ordering::Relaxed),
            faults: counters.faults.load(Ordering::Relaxed),
            kept: counters.late_buffered.load(Ordering::Relaxed),
            late: counters.late_completed.load(Ordering::Relaxed),
        }
    }

    /// Resets the counters, and returns their previous values.
    pub fn reset_stats(&self) -> Stats {
        let counters = &self.shared.counters;
        Stats {
            connections: counters.connections.swap(0, Ordering::Relaxed),
            max_connections: counters.open_connections.take_max(),
            requests: std::mem::take(&mut *counters.requests.lock()),
            refused: counters.refused.swap(0, Ordering::Relaxed),
            max_in_flight: counters.in_flight.take_max(),
            up_bytes: counters.up_bytes.swap(0, Ordering::Relaxed),
            down_bytes: counters.down_bytes.swap(0, Ordering::Relaxed),
            faults: counters.faults.swap(0, Ordering::Relaxed),
            kept: counters.late_buffered.swap(0, Ordering::Relaxed),
            late: counters.late_completed.swap(0, Ordering::Relaxed),
        }
    }

    /// Returns the HTTP requests that have ended since the previous call. The first call starts the log.
    pub fn take_log(&self) -> Vec<LoggedRequest> {
        self.shared.log.lock().replace(Vec::new()).unwrap_or_default()
    }

    fn accept_on(&self, listener: TcpListener) -> io::Result<()> {
        rustix::net::listen(&listener, BACKLOG)?;
        self.shared.network.limit_buffers(&listener)?;
        let acceptor = self.background.spawn(serve(listener, self.shared.clone()));
        *self.acceptor.lock() = Some(acceptor);
        Ok(())
    }
}

fn microseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

async fn serve(listener: TcpListener, shared: Arc<Shared>) {
    loop {
        let Ok((client, _)) = listener.accept().await else {
            // The process is out of descriptors. The connection waits in the backlog.
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        shared.counters.connections.fetch_add(1, Ordering::Relaxed);
        tokio::spawn(connection(client, shared.clone()));
    }
}

/// How a connection ends.
#[derive(PartialEq, Eq, Debug)]
enum End {
    /// Both sides have finished sending.
    Clean,
    /// The response was sent while the client was still sending. The client must be able to read it.
    Early,
    /// The exchange was interrupted. The client sees a reset instead of an end of stream.
    Reset,
}

async fn connection(mut client: TcpStream, shared: Arc<Shared>) {
    let _open = shared.counters.open_connections.enter();
    drop(client.set_nodelay(true));
    let mut cut = shared.cut.subscribe();
    let link = Link::new(shared.clone(), *shared.connection_bytes_per_s.lock());
    let work = async {
        match shared.protocol {
            Protocol::Http1 => http1::serve(&mut client, &link).await,
            Protocol::Tcp => tcp::serve(&mut client, &link).await,
        }
    };
    let end = tokio::select! {
        biased;
        _ = cut.changed() => End::Reset,
        end = work => end.unwrap_or(End::Reset),
    };
    match end {
        End::Clean => {}
        End::Early => drop(tokio::time::timeout(LINGER, linger(&mut client)).await),
        // With a linger time of zero, closing sends a reset and discards unsent data.
        End::Reset => drop(client.set_zero_linger()),
    }
}

/// Shuts down the sending side, and drains the client's data. Closing with unread data would reset the connection and
/// discard the response.
async fn linger(client: &mut TcpStream) -> io::Result<()> {
    client.shutdown().await?;
    tokio::io::copy(&mut client.take(u64::MAX), &mut tokio::io::sink()).await?;
    Ok(())
}

/// The state of one client connection.
struct Link {
    shared: Arc<Shared>,
    limit: Limit,
    /// The response's status and the body bytes of the current request, for the log.
    status: AtomicU16,
    body_bytes: AtomicU64,
}

impl Link {
    fn new(shared: Arc<Shared>, bytes_per_s: Option<u64>) -> Link {
        Link { shared, limit: Limit::new(bytes_per_s), status: AtomicU16::new(0), body_bytes: AtomicU64::new(0) }
    }

    fn count_body(&self, side: Side, bytes: u64) {
        let counter = match side {
            Side::Request => &self.shared.counters.up_bytes,
            Side::Response => &self.shared.counters.down_bytes,
        };
        counter.fetch_add(bytes, Ordering::Relaxed);
        self.body_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Waits until both this connection's limit and the total limit allow `bytes` to be sent.
    async fn throttle(&self, bytes: usize) {
        tokio::join!(self.limit.throttle(bytes), self.shared.limit.throttle(bytes));
    }

    fn chunk_bytes(&self, largest: usize) -> usize {
        self.limit.chunk_bytes(&CONNECTION_CHUNKS).min(self.shared.limit.chunk_bytes(&LINK_CHUNKS)).min(largest)
    }
}

/// A number of concurrent requests or connections, and its maximum.
#[derive(Default)]
struct Gauge {
    current: AtomicU64,
    max: AtomicU64,
}

/// Counts in a gauge until it is dropped.
struct GaugeGuard<'a>(&'a Gauge);

impl Gauge {
    fn enter(&self) -> GaugeGuard<'_> {
        let count = self.current.fetch_add(1, Ordering::Relaxed) + 1;
        self.max.fetch_max(count, Ordering::Relaxed);
        GaugeGuard(self)
    }

    /// Returns the maximum, and restarts it from the current number.
    fn take_max(&self) -> u64 {
        self.max.swap(self.current.load(Ordering::Relaxed), Ordering::Relaxed)
    }
}

impl Drop for GaugeGuard<'_> {
    fn drop(&mut self) {
        self.0.current.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Shared {
    fn new(upstream: SocketAddr, protocol: Protocol, network: Network) -> Shared {
        Shared {
            upstream,
            protocol,
            network,
            arrivals: AtomicU64::new(0),
            request_limit: network.requests_per_s.map(|rate| Mutex::new(RequestLimit::new(rate, Instant::now()))),
            object_sizes: Mutex::default(),
            latency_us: AtomicU64::new(microseconds(network.latency)),
            limit: network.link_bytes_per_s.map_or_else(|| Limit::new(None), Limit::link),
            connection_bytes_per_s: Mutex::new(network.connection_bytes_per_s),
            rules: Mutex::default(),
            counters: Counters::default(),
            log: Mutex::default(),
            cut: watch::channel(0).0,
        }
    }

    async fn connect(&self) -> io::Result<TcpStream> {
        let server = TcpStream::connect(self.upstream).await?;
        server.set_nodelay(true)?;
        Ok(server)
    }

    /// Counts a request, and returns the faults that the rules and the network inject into it.
    fn admit(&self, method: &str, path: &str) -> Faults {
        {
            let mut requests = self.counters.requests.lock();
            match requests.get_mut(method) {
                Some(count) => *count += 1,
                None => drop(requests.insert(method.to_owned(), 1)),
            }
        }
        let mut faults = self.rules.lock().decide(method, path);
        self.counters.faults.fetch_add(faults.list.len() as u64, Ordering::Relaxed);
        let straggler_delay = self.network.straggler_delay(self.arrivals.fetch_add(1, Ordering::Relaxed) + 1);
        if !straggler_delay.is_zero() {
            faults.list.push(Fault::Delay(straggler_delay));
        }
        if self.request_limit.as_ref().is_some_and(|limit| !limit.lock().try_acquire(Instant::now())) {
            self.counters.refused.fetch_add(1, Ordering::Relaxed);
            faults.list.push(Fault::Status(503));
        }
        faults
    }

    /// Sleeps for the time that the store needs to copy `source`, or a range of it.
    async fn delay_copy(&self, source: &str, range: Option<&str>) {
        let Some(bytes_per_s) = self.network.copy_bytes_per_s else { return };
        let bytes = self.object_sizes.lock().copied_bytes(source, range);
        tokio::time::sleep(limit::transfer_time(bytes, bytes_per_s)).await;
    }

    /// Sleeps for the base latency plus any delays in `faults`.
    async fn delay(&self, faults: &Faults) {
        let mut delay = Duration::from_micros(self.latency_us.load(Ordering::Relaxed));
        for fault in &faults.list {
            if let Fault::Delay(extra) = fault {
                delay = delay.saturating_add(*extra);
            }
        }
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }
}
