//! Counts, logs and audits refused connections, at a bounded rate so that a flood cannot fill the logs.

use super::Gate;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tonic::{Code, Status};

const WINDOW: Duration = Duration::from_secs(10);
const AUDITED_PER_WINDOW: u32 = 500;
const LOGGED_PER_WINDOW: u32 = 5;

/// A connection that was refused, or closed because its credential ended.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refusal {
    /// `None` for a client of a UNIX socket.
    pub address: Option<SocketAddr>,
    /// The holder of the credential. It is empty unless the credential is authentic.
    pub name: String,
    pub reason: String,
}

#[derive(Default)]
pub(super) struct RefusalBudget {
    window_start: Option<Instant>,
    count: u32,
}

impl RefusalBudget {
    /// Counts a refusal, and returns its number in the current window.
    fn next(&mut self) -> u32 {
        if self.window_start.is_none_or(|start| start.elapsed() >= WINDOW) {
            *self = RefusalBudget { window_start: Some(Instant::now()), count: 0 };
        }
        self.count = self.count.saturating_add(1);
        self.count
    }
}

impl Gate {
    /// Records `why` if it is a refusal, and not a transient failure.
    pub(in crate::security) fn record(&self, address: Option<SocketAddr>, name: &str, why: &Status) {
        if why.code() != Code::Unauthenticated {
            return;
        }
        self.security.shared.refusals.fetch_add(1, Ordering::Relaxed);
        let (number, reason) = (self.budget.lock().next(), why.message());
        if number <= LOGGED_PER_WINDOW {
            tracing::warn!(peer = address.map(tracing::field::display), name, reason, "refused a connection");
        }
        if let Some(verifier) = self.verifier.as_ref().filter(|_| number <= AUDITED_PER_WINDOW) {
            verifier.audit(Refusal { address, name: name.to_owned(), reason: reason.to_owned() });
        }
    }
}
