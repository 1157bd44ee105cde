//! A server thread, which drives the connections assigned to it. The first thread also accepts for all.

use super::connection;
use super::dedicated;
use super::limit;
use super::preface;
use super::{Accepted, ConnectionCounts, Core};
use crate::{liveness, native};
use http::{Request, Response};
use hyper::body::Incoming;
use std::convert::Infallible;
use std::io;
use std::os::fd::AsRawFd;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tower::Service;

/// Maximum connections over the limit that are being sent an error. Further ones are closed silently.
const MAX_PENDING_REJECTIONS: usize = 64;
/// The delay after `accept` fails, for example for lack of file descriptors. Retrying immediately would spin.
pub(crate) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

type Acceptor = (std::net::TcpListener, Vec<mpsc::Sender<Accepted>>);

/// Distributes connections to the server threads.
#[derive(Clone)]
pub(crate) struct Dispatcher {
    senders: Vec<mpsc::Sender<Accepted>>,
    counts: Arc<ConnectionCounts>,
    limit: usize,
}

impl Dispatcher {
    /// Returns whether the server is at its connection limit.
    pub(crate) fn is_full(&self) -> bool {
        self.counts.open() >= self.limit
    }

    /// Sends a connection to the thread with the fewest connections.
    pub(crate) async fn dispatch(&self, accepted: Accepted) {
        let by_core = &self.counts.by_core;
        let least_loaded = (0..self.senders.len())
            .min_by_key(|index| by_core[*index].load(Ordering::Relaxed))
            .expect("a server has at least one thread");
        by_core[least_loaded].fetch_add(1, Ordering::Relaxed);
        if self.senders[least_loaded].send(accepted).await.is_err() {
            by_core[least_loaded].fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Runs a server thread until the drain is complete.
pub(super) async fn run<S, B>(
    core: Core,
    mut receiver: mpsc::Receiver<Accepted>,
    accepting: Option<Acceptor>,
    factory: &(impl Fn(&Core) -> S + Send + Sync),
    counts: Arc<ConnectionCounts>,
    threads: Option<dedicated::DedicatedThreads>,
) where
    S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible> + Clone + Send + Sync + 'static,
    S::Future: Send + 'static,
    B: http_body::Body + Send + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let service = factory(&core);
    let mut tasks = JoinSet::new();
    if let Some((listener, senders)) = accepting {
        let dispatcher = Dispatcher { senders, counts: counts.clone(), limit: core.config.max_connections };
        if let Some(native_service) = &core.native {
            tasks.spawn(native::serve_leases(native_service.clone(), core.clone(), dispatcher.clone()));
        }
        tasks.spawn(accept(listener, dispatcher, core.clone()));
    }
    let deadline = loop {
        tokio::select! {
            biased;
            deadline = core.stopping.begun() => break deadline,
            Some(result) = tasks.join_next() => log_panic(result),
            Some(accepted) = receiver.recv() => {
                let guard = ConnectionGuard { counts: counts.clone(), index: core.index };
                let (core, service, threads) = (core.clone(), service.clone(), threads.clone());
                tasks.spawn(async move {
                    let _guard = guard;
                    let vanished = liveness::peer_vanished(accepted.socket.as_raw_fd());
                    let served = pin!(connection::serve(accepted, service, &core, threads.as_ref()));
                    tokio::select! {
                        biased;
                        () = core.overload_monitor.track(served) => {}
                        () = vanished => tracing::debug!("closed the connection of a client whose host does not respond"),
                    }
                });
            }
        }
    };
    // Close the connections that were dispatched but not started, and remove them from the count.
    receiver.close();
    while receiver.try_recv().is_ok() {
        counts.by_core[core.index].fetch_sub(1, Ordering::Relaxed);
    }
    let drained = async {
        while let Some(result) = tasks.join_next().await {
            log_panic(result);
        }
    };
    if tokio::time::timeout_at(deadline, drained).await.is_err() {
        counts.aborted.fetch_add(tasks.len(), Ordering::Relaxed);
        tasks.shutdown().await;
    }
}

fn log_panic(result: Result<(), tokio::task::JoinError>) {
    if let Err(error) = result
        && error.is_panic()
    {
        tracing::error!(%error, "a connection task panicked; other connections are unaffected");
    }
}

/// A guard that removes a connection from its thread's count. The dispatcher adds it to the count.
struct ConnectionGuard {
    counts: Arc<ConnectionCounts>,
    index: usize,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.counts.by_core[self.index].fetch_sub(1, Ordering::Relaxed);
    }
}

async fn accept(listener: std::net::TcpListener, dispatcher: Dispatcher, core: Core) {
    let listener = tokio::net::TcpListener::from_std(listener)
        .expect("the listener is non-blocking and the runtime has IO enabled");
    let mut rejections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            biased;
            _ = core.stopping.begun() => return,
            Some(_) = rejections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        let stream = match accepted {
            Ok((stream, _)) => stream,
            Err(error) => {
                if !is_transient_accept_error(&error) {
                    tracing::warn!(%error, "cannot accept connections; retrying");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
                continue;
            }
        };
        let has_reserve = || dispatcher.counts.open() < dispatcher.limit + core.config.own_host_connections;
        if dispatcher.is_full() && !(has_reserve() && limit::is_from_own_host(&stream)) {
            dispatcher.counts.refused.record(&core.config);
            if rejections.len() < MAX_PENDING_REJECTIONS {
                rejections.spawn(preface::reject_over_limit(stream, limit::explanation(&core.config)));
            }
            continue;
        }
        let Ok(stream) = stream.into_std() else { continue };
        dispatcher.dispatch(Accepted { socket: stream, buffered: Vec::new(), identity: None }).await;
    }
}

/// Returns whether an `accept` error affects only one connection, so that the next `accept` can follow immediately.
fn is_transient_accept_error(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::Interrupted
    )
}
