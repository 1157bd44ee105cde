//! The table of timeouts and retry limits, and the memory that lengthens them for a slow store.

use super::LayerOptions;
use super::retry::RetryLimit;
use crate::error::Verb;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// A request that publishes or copies may be silent for one `transfer_timeout` per this many bytes.
const BYTES_PER_TIMEOUT: u64 = 128 << 20;
/// Multiple of `transfer_timeout` for completing an upload, which S3 and COS say can take several minutes.
const COMPLETE_TIMEOUTS: u32 = 5;

/// The work that a request requires of the store, which determines how long it may be silent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestCost {
    /// A lookup or a listing of one directory.
    Query,
    /// A page of a recursive listing.
    TreePage,
    /// The start of a read.
    Read,
    /// The next bytes of a read.
    ReadBody,
    /// A small change.
    Change,
    /// A change whose size is unknown, such as a copy within a file system.
    LongChange,
    /// A long change that is never repeated.
    Unrepeatable,
    /// A small request of an upload or a copy.
    Metadata,
    /// A read that an upload or a copy has to wait for.
    Download,
    /// A part of this many bytes. It publishes nothing, so a silent one can be sent again early.
    Part(u64),
    /// A whole object of this many bytes.
    Put(u64),
    /// A copy of this many bytes within the store.
    Copy(u64),
    Complete,
}

#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// How long an attempt may be silent at a store that answers quickly.
    pub silence: Duration,
    /// The limit to which timeouts raise `silence`.
    pub silence_max: Duration,
    pub retry: RetryLimit,
    /// How long all attempts at a silent store take. Longer waits mean fewer attempts, and not a later failure.
    pub total: Duration,
}

impl RequestCost {
    /// Returns the usual cost of a call that is not part of an upload or a copy.
    pub(super) fn of(verb: Verb) -> RequestCost {
        match verb {
            Verb::Read => RequestCost::Read,
            Verb::Open | Verb::Check | Verb::Stat | Verb::List => RequestCost::Query,
            Verb::Write | Verb::Delete | Verb::MakeDir | Verb::SetAttributes => RequestCost::Change,
            Verb::Copy | Verb::Sweep => RequestCost::LongChange,
            // A retry may see the result of the first attempt, or of another client's change.
            Verb::Rename => RequestCost::Unrepeatable,
        }
    }

    /// Returns whether the request changes nothing, so that a silent attempt can stay open beside later ones.
    pub(super) fn may_race(self) -> bool {
        matches!(self, Self::Query | Self::TreePage | Self::Read | Self::ReadBody)
    }

    /// Returns whether the request is one of many in an upload or a copy.
    pub(super) fn is_transfer(self) -> bool {
        !self.may_race() && !matches!(self, Self::Change | Self::LongChange | Self::Unrepeatable)
    }

    pub(super) fn limits(self, options: &LayerOptions) -> Limits {
        let short = options.attempt_timeout;
        let long = options.transfer_timeout;
        let adaptive = |retry, attempts| Limits {
            silence: short,
            silence_max: short.saturating_mul(2),
            retry,
            total: short.saturating_mul(attempts),
        };
        let fixed = |silence, retry| Limits { silence, silence_max: silence, retry, total: Duration::MAX };
        let change_retry = RetryLimit::Attempts(options.mutation_attempts);
        let transfer_retry = match options.mutation_attempts {
            1 => change_retry,
            _ => RetryLimit::Within(options.write_timeout),
        };
        match self {
            Self::Query | Self::TreePage => adaptive(RetryLimit::Attempts(options.attempts), options.attempts),
            Self::Read | Self::ReadBody => {
                let attempts = options.read_timeout.div_duration_f64(short).ceil() as u32;
                adaptive(RetryLimit::Within(options.read_timeout), attempts.max(1))
            }
            Self::Change => adaptive(change_retry, options.mutation_attempts),
            Self::LongChange => fixed(long, change_retry),
            Self::Unrepeatable => fixed(long, RetryLimit::Attempts(1)),
            Self::Metadata | Self::Download => adaptive(transfer_retry, u32::MAX),
            Self::Part(_) => Limits { silence_max: long, ..fixed(short, transfer_retry) },
            Self::Put(bytes) | Self::Copy(bytes) => {
                let count = u32::try_from(bytes.div_ceil(BYTES_PER_TIMEOUT).max(1)).unwrap_or(u32::MAX);
                fixed(long.saturating_mul(count), transfer_retry)
            }
            Self::Complete => fixed(long.saturating_mul(COMPLETE_TIMEOUTS), transfer_retry),
        }
    }
}

impl Limits {
    /// Returns how long an attempt may be silent after this many timeouts, if it starts `elapsed` after the first.
    pub fn silence_after(&self, timeouts: u32, elapsed: Duration) -> Duration {
        let doubled = self.silence.saturating_mul(2_u32.saturating_pow(timeouts));
        doubled.min(self.silence_max).min(self.total.saturating_sub(elapsed)).max(self.silence)
    }
}

/// The timeouts of each kind of request since the store last answered one of that kind quickly.
#[derive(Default)]
pub(super) struct RecentTimeouts {
    queries: AtomicU32,
    reads: AtomicU32,
    bodies: AtomicU32,
    changes: AtomicU32,
    metadata: AtomicU32,
    parts: AtomicU32,
}

impl RecentTimeouts {
    pub fn count(&self, cost: RequestCost) -> u32 {
        self.counter(cost).map_or(0, |counter| counter.load(Ordering::Relaxed))
    }

    pub fn record_timeout(&self, cost: RequestCost) {
        if let Some(counter) = self.counter(cost) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub fn record_quick_answer(&self, cost: RequestCost) {
        if let Some(counter) = self.counter(cost) {
            counter.store(0, Ordering::Relaxed);
        }
    }

    /// Returns `None` for a request whose timeout is fixed.
    fn counter(&self, cost: RequestCost) -> Option<&AtomicU32> {
        match cost {
            RequestCost::Query | RequestCost::TreePage => Some(&self.queries),
            RequestCost::Read | RequestCost::Download => Some(&self.reads),
            RequestCost::ReadBody => Some(&self.bodies),
            RequestCost::Change => Some(&self.changes),
            RequestCost::Metadata => Some(&self.metadata),
            RequestCost::Part(_) => Some(&self.parts),
            RequestCost::LongChange
            | RequestCost::Unrepeatable
            | RequestCost::Put(_)
            | RequestCost::Copy(_)
            | RequestCost::Complete => None,
        }
    }
}
