//! The kinds of rate limits, and the arithmetic that spaces work out to a rate.

use crate::Monotonic;
use std::time::Duration;

/// The traffic that a rate limit counts.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum RateKind {
    /// Bytes between clients and workers, in both directions.
    Bandwidth,
    /// Clients' metadata operations, reads and write streams.
    Requests,
    /// Object bytes between workers and the under store, in both directions.
    StoreBandwidth,
    /// Operations that masters and workers send to the under store.
    StoreRequests,
}

impl RateKind {
    pub const CLIENT: [RateKind; 2] = [RateKind::Bandwidth, RateKind::Requests];
    pub const STORE: [RateKind; 2] = [RateKind::StoreBandwidth, RateKind::StoreRequests];
    pub const ALL: [RateKind; 4] =
        [RateKind::Bandwidth, RateKind::Requests, RateKind::StoreBandwidth, RateKind::StoreRequests];

    /// The synthetic attribute that tells clients that workers may delay the reads of a file on purpose.
    pub const XATTR: &'static str = "rateLimited";

    /// Returns the name in flags, metric labels and messages between servers.
    pub fn name(self) -> &'static str {
        match self {
            RateKind::Bandwidth => "bandwidth",
            RateKind::Requests => "requests",
            RateKind::StoreBandwidth => "store-bandwidth",
            RateKind::StoreRequests => "store-requests",
        }
    }

    pub fn from_name(name: &str) -> Option<RateKind> {
        RateKind::ALL.into_iter().find(|kind| kind.name() == name)
    }

    pub fn counts_bytes(self) -> bool {
        matches!(self, RateKind::Bandwidth | RateKind::StoreBandwidth)
    }
}

/// A leaky bucket. Each piece of work occupies the time that it takes at the rate, and idle time is not saved up.
#[derive(Clone, Copy, Default, Debug)]
pub struct Pacer {
    spent_until: Monotonic,
}

impl Pacer {
    /// Accounts for `amount` bytes or requests.
    pub fn spend(&mut self, amount: u64, per_second: u64, now: Monotonic) {
        let nanos = u128::from(amount) * 1_000_000_000 / u128::from(per_second.max(1));
        self.spent_until = self.spent_until.max(now) + Duration::from_nanos(nanos.try_into().unwrap_or(u64::MAX));
    }

    /// Returns the time until the work so far is within the rate.
    pub fn backlog(&self, now: Monotonic) -> Duration {
        self.spent_until - now
    }
}
