//! Ends an admitted connection when its credential ends, or when the cluster moves on from plaintext.
//!
//! The connection is drained as in a shutdown, so calls in progress finish and the client reconnects.

use super::{Admits, Authenticated, Gate, Shared, TICKET_LIFETIME, TlsMode};
use crate::clock::SystemClock;
use crate::liveness::idle_time;
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};
use types::Clock;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long calls in progress may continue.
const GRACE: Duration = Duration::from_secs(10);
/// The same after a client's credential has expired. That is routine, and must not fail a long upload.
const EXPIRY_GRACE: Duration = Duration::from_secs(24 * 3600);
/// A client stops reusing a connection before its ticket expires. The worker waits this much longer, because a write that
/// races with the close could not be repeated.
const TICKET_MARGIN: Duration = Duration::from_secs(5);
/// In `connect` mode, a client's plaintext connection is drained after this idle time. Clients discard a pooled
/// connection sooner, so no request can race with the close.
const PLAINTEXT_IDLE_TIME: Duration = Duration::from_secs(65);

impl Gate {
    /// Calls `drain` when a connection may start no more calls, and returns when it must be closed.
    pub(crate) async fn supervise(
        &self,
        identity: Option<&Authenticated>,
        peer: Option<SocketAddr>,
        socket: RawFd,
        drain: impl Fn(),
    ) {
        match identity {
            Some(identity) => Box::pin(self.supervise_identity(identity, peer, &drain)).await,
            None => self.supervise_plaintext(peer, socket, &drain).await,
        }
        drain();
        sleep(GRACE).await;
    }

    async fn supervise_plaintext(&self, peer: Option<SocketAddr>, socket: RawFd, drain: &impl Fn()) {
        let _counted = peer.map(|_| PlaintextConnection::new(&self.security.shared));
        let mut changes = self.security.shared.changed.subscribe();
        while self.check_plaintext(peer).is_ok() {
            if self.security.mode() != TlsMode::Connect {
                // The gate keeps the sender alive.
                let _ = changes.changed().await;
                continue;
            }
            sleep(CHECK_INTERVAL).await;
            // A server reconnects at once, with TLS if its own mode has advanced too.
            if !self.admits.has_clients() {
                return;
            }
            // There is no deadline, because an upload may only have paused.
            if idle_time(socket) >= PLAINTEXT_IDLE_TIME {
                drain();
            }
        }
    }

    async fn supervise_identity(&self, identity: &Authenticated, peer: Option<SocketAddr>, drain: &impl Fn()) {
        let end = |why: &Status| _ = identity.ended.set(why.message().to_owned());
        let expiry = async {
            end(&expired(identity).await);
            drain();
            if self.admits.has_clients() {
                sleep(EXPIRY_GRACE).await;
            }
        };
        tokio::select! {
            () = expiry => {}
            why = self.revoked(identity) => {
                self.record(peer, &identity.credential.name, &why);
                end(&why);
            }
        }
    }

    /// Waits until a credential, its CA or its right to act as another user has been withdrawn.
    async fn revoked(&self, identity: &Authenticated) -> Status {
        let mut verified_version = None;
        loop {
            sleep(CHECK_INTERVAL).await;
            let version = self.security.shared.state.load().version;
            let has_new_settings = verified_version.replace(version) != Some(version);
            if let Err(why) = self.recheck(identity, has_new_settings).await
                && why.code() == Code::Unauthenticated
            {
                return why;
            }
        }
    }

    async fn recheck(&self, identity: &Authenticated, has_new_settings: bool) -> Result<(), Status> {
        if has_new_settings && !identity.chain.is_empty() && identity.check_live().is_ok() {
            self.verify_chain(&identity.chain)?;
        }
        if let Admits::Clients(rules) = &self.admits {
            rules.check(&identity.credential, &identity.subject).await?;
        }
        self.check_revocation(&identity.credential).await
    }
}

/// Waits until a connection's credential or ticket has expired.
async fn expired(identity: &Authenticated) -> Status {
    let logged_in = Instant::now();
    let why = loop {
        sleep(CHECK_INTERVAL).await;
        if let Err(why) = identity.credential.check_expiry(SystemClock.unix()) {
            break why;
        }
        if identity.has_ticket && logged_in.elapsed() >= TICKET_LIFETIME {
            break Status::unauthenticated("the ticket has expired; connect again");
        }
    };
    if identity.has_ticket {
        sleep(TICKET_MARGIN).await;
    }
    why
}

/// Counts a plaintext connection until it is dropped.
struct PlaintextConnection<'a>(&'a Shared);

impl PlaintextConnection<'_> {
    fn new(shared: &Shared) -> PlaintextConnection<'_> {
        shared.plaintext_connections.fetch_add(1, Ordering::Relaxed);
        PlaintextConnection(shared)
    }
}

impl Drop for PlaintextConnection<'_> {
    fn drop(&mut self) {
        self.0.plaintext_connections.fetch_sub(1, Ordering::Relaxed);
    }
}
