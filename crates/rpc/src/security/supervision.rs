//! Ends an admitted connection when its credential ends, or when the cluster moves on from plaintext.
//!
//! The connection is drained as in a shutdown, so calls in progress finish and the client reconnects.

use super::{Admits, Authenticated, Gate, Shared, TlsMode};
use crate::clock::SystemClock;
use crate::liveness::idle_time;
use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;
use tonic::{Code, Status};
use types::Clock;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long calls in progress may continue.
const GRACE: Duration = Duration::from_secs(10);
/// The same after a client's credential has expired. That is routine, and must not fail a long upload.
const EXPIRY_GRACE: Duration = Duration::from_secs(24 * 3600);
/// In `connect` mode, a client's plaintext connection is closed after this idle time. Clients discard a pooled
/// connection sooner, so no request can race with the close.
const PLAINTEXT_IDLE_TIME: Duration = Duration::from_secs(65);

impl Gate {
    /// Waits until a connection must end, and returns how long its calls in progress may continue.
    pub(crate) async fn supervise(
        &self,
        identity: Option<&Authenticated>,
        peer: Option<SocketAddr>,
        socket: RawFd,
    ) -> Duration {
        let Some(identity) = identity else {
            self.supervise_plaintext(peer, socket).await;
            return GRACE;
        };
        let (why, grace) = Box::pin(self.supervise_identity(identity, peer)).await;
        identity.ended.get_or_init(|| why.message().to_owned());
        grace
    }

    async fn supervise_plaintext(&self, peer: Option<SocketAddr>, socket: RawFd) {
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
            if !self.admits.has_clients() || idle_time(socket) >= PLAINTEXT_IDLE_TIME {
                return;
            }
        }
    }

    async fn supervise_identity(&self, identity: &Authenticated, peer: Option<SocketAddr>) -> (Status, Duration) {
        let (at_login, mut verified_version) = (self.security.tls(), None);
        loop {
            sleep(CHECK_INTERVAL).await;
            if let Err(why) = identity.credential.check_expiry(SystemClock.unix()) {
                return (why, if self.admits.has_clients() { EXPIRY_GRACE } else { GRACE });
            }
            let version = self.security.shared.state.load().version;
            let has_new_settings = verified_version.replace(version) != Some(version);
            // A worker cannot tell which CA is behind a ticket, so the client must log in again.
            if has_new_settings
                && identity.has_ticket
                && at_login.as_ref().zip(self.security.tls()).is_some_and(|(old, new)| !new.trusts_all_of(old))
            {
                return (Status::unavailable("a CA has been removed; connect again"), EXPIRY_GRACE);
            }
            if let Err(why) = self.recheck(identity, has_new_settings).await
                && why.code() == Code::Unauthenticated
            {
                self.record(peer, &identity.credential.name, &why);
                return (why, GRACE);
            }
        }
    }

    async fn recheck(&self, identity: &Authenticated, has_new_settings: bool) -> Result<(), Status> {
        if has_new_settings && !identity.chain.is_empty() {
            self.verify_chain(&identity.chain)?;
        }
        if let Admits::Clients(rules) = &self.admits {
            rules.check(&identity.credential, &identity.subject).await?;
        }
        self.check_revocation(&identity.credential).await
    }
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
