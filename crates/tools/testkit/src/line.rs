//! A TCP proxy that adds a configurable delay in each direction.
//!
//! It never changes, drops or reorders bytes. While held, it silently delivers nothing. It refuses connections when its
//! target does.

use crate::background::Background;
use bytes::{Bytes, BytesMut};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

#[doc(hidden)]
pub use crate::compat::line_names::*;

/// Maximum size of one read.
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum chunks in flight per connection and direction. Beyond that, the sender blocks.
const IN_FLIGHT_CHUNKS_MAX: usize = 256;
/// Interval between checks of whether the target is listening again.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A running proxy. Dropping it closes its port and all connections.
pub struct DelayProxy {
    addr: SocketAddr,
    state: Arc<State>,
    _background: Background,
}

struct State {
    delay_us: AtomicU64,
    held: watch::Sender<bool>,
    /// Notified when the target refuses a connection.
    refused: Notify,
}

impl State {
    fn arrival(&self) -> Instant {
        Instant::now() + Duration::from_micros(self.delay_us.load(Ordering::Relaxed))
    }

    async fn released(&self) {
        // This cannot fail, because `self` owns the channel's sender.
        let _ = self.held.subscribe().wait_for(|held| !held).await;
    }
}

impl DelayProxy {
    /// Starts a proxy that listens at `addr` and forwards to `target`, initially without delay. Both addresses are in
    /// the calling thread's network namespace, and the target may stop and restart. Fails if `addr` is in use or is not
    /// local.
    pub fn start_at(addr: SocketAddr, target: SocketAddr) -> io::Result<DelayProxy> {
        let background = Background::start("line")?;
        let listener = background.listen(addr)?;
        let addr = listener.local_addr()?;
        let state =
            Arc::new(State { delay_us: AtomicU64::new(0), held: watch::Sender::new(false), refused: Notify::new() });
        background.spawn(accept(listener, target, state.clone()));
        Ok(DelayProxy { addr, state, _background: background })
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Sets the delay in each direction, including on open connections. Data that is already in flight keeps its
    /// arrival time.
    pub fn set_delay(&self, delay: Duration) {
        self.state.delay_us.store(u64::try_from(delay.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Stops delivery in both directions without breaking connections, as a network partition does. New connections are
    /// accepted, but are equally silent.
    pub fn hold(&self) {
        self.state.held.send_replace(true);
    }

    /// Resumes delivery, including that of all held data, however late it is.
    pub fn release(&self) {
        self.state.held.send_replace(false);
    }
}

async fn accept(mut listener: TcpListener, target: SocketAddr, state: Arc<State>) {
    let Ok(local) = listener.local_addr() else { return };
    loop {
        tokio::select! {
            biased;
            () = state.refused.notified() => {
                drop(listener);
                listener = listen_again(local, target).await;
            }
            accepted = listener.accept() => match accepted {
                Ok((local, _)) => drop(tokio::spawn(connection(local, target, state.clone()))),
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }
}

/// Waits until the target accepts connections, then binds `local` again.
async fn listen_again(local: SocketAddr, target: SocketAddr) -> TcpListener {
    loop {
        tokio::time::sleep(RETRY_INTERVAL).await;
        if TcpStream::connect(target).await.is_ok()
            && let Ok(listener) = TcpListener::bind(local).await
        {
            return listener;
        }
    }
}

async fn connection(mut client: TcpStream, target: SocketAddr, state: Arc<State>) -> io::Result<()> {
    state.released().await;
    let mut target = match TcpStream::connect(target).await {
        Ok(target) => target,
        Err(error) => {
            if error.kind() == io::ErrorKind::ConnectionRefused {
                state.refused.notify_one();
            }
            return Err(error);
        }
    };
    client.set_nodelay(true)?;
    target.set_nodelay(true)?;
    let (client_in, client_out) = client.split();
    let (target_in, target_out) = target.split();
    // An error in one direction ends both.
    tokio::try_join!(forward(client_in, target_out, &state), forward(target_in, client_out, &state)).map(drop)
}

async fn forward(from: impl AsyncRead + Unpin, to: impl AsyncWrite + Unpin, state: &State) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel(IN_FLIGHT_CHUNKS_MAX);
    tokio::try_join!(read_chunks(from, sender, state), write_chunks(receiver, to, state)).map(drop)
}

/// Reads chunks and queues each with its arrival time, which is never earlier than that of the previous chunk.
async fn read_chunks(
    mut from: impl AsyncRead + Unpin,
    sender: mpsc::Sender<(Instant, Bytes)>,
    state: &State,
) -> io::Result<()> {
    let mut last = Instant::now();
    loop {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        if from.read_buf(&mut chunk).await? == 0 {
            return Ok(());
        }
        last = last.max(state.arrival());
        // The receiver is gone only if the writing half has failed, which cancels this half too.
        let _ = sender.send((last, chunk.freeze())).await;
    }
}

async fn write_chunks(
    mut receiver: mpsc::Receiver<(Instant, Bytes)>,
    mut to: impl AsyncWrite + Unpin,
    state: &State,
) -> io::Result<()> {
    while let Some((arrival, chunk)) = receiver.recv().await {
        tokio::time::sleep_until(arrival).await;
        state.released().await;
        to.write_all(&chunk).await?;
    }
    to.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};

    #[test]
    fn refuses_connections_while_the_target_does() {
        let loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let ports = crate::ports::free_ports(2).unwrap();
        let server = std::net::TcpListener::bind(loopback(ports[1])).unwrap();
        let proxy = DelayProxy::start_at(loopback(ports[0]), server.local_addr().unwrap()).unwrap();
        let connect = || std::net::TcpStream::connect(proxy.addr());
        connect().unwrap();
        drop(server);
        let timeout = Duration::from_secs(20);
        crate::eventually(timeout, || connect().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused));
        let _server = std::net::TcpListener::bind(loopback(ports[1])).unwrap();
        crate::eventually(timeout, connect);
    }

    #[test]
    fn bytes_arrive_intact_after_the_delay_or_release() {
        let loopback = SocketAddr::from(([127, 0, 0, 1], 0));
        let server = std::net::TcpListener::bind(loopback).unwrap();
        let proxy = DelayProxy::start_at(loopback, server.local_addr().unwrap()).unwrap();
        let echo = std::thread::spawn(move || {
            let (mut stream, _) = server.accept().unwrap();
            std::io::copy(&mut stream.try_clone().unwrap(), &mut stream).unwrap();
        });
        let mut client = std::net::TcpStream::connect(proxy.addr()).unwrap();
        let mut round_trip = |data: &[u8]| {
            let start = std::time::Instant::now();
            client.write_all(data).unwrap();
            let mut echoed = vec![0; data.len()];
            client.read_exact(&mut echoed).unwrap();
            assert!(echoed == data);
            start.elapsed()
        };
        round_trip(b"at once");
        let delay = Duration::from_millis(30);
        proxy.set_delay(delay);
        let data: Vec<u8> = (0..3 * CHUNK_BYTES).map(|n| u8::try_from(n % 251).unwrap()).collect();
        // This is only a lower bound, which holds however busy the machine is.
        assert!(round_trip(&data) >= 2 * delay);
        proxy.set_delay(Duration::ZERO);
        round_trip(&data);
        proxy.hold();
        client.write_all(b"later").unwrap();
        client.set_read_timeout(Some(delay)).unwrap();
        let mut echoed = [0; 5];
        client.read_exact(&mut echoed).expect_err("a held proxy delivers nothing");
        client.set_read_timeout(None).unwrap();
        proxy.release();
        client.read_exact(&mut echoed).unwrap();
        assert_eq!(&echoed, b"later");
        drop(client);
        echo.join().unwrap();
    }
}
