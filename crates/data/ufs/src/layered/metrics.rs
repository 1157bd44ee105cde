//! Atomic counters of under-store requests.

use crate::error::Verb;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use types::{Usage, UsageMeter};

/// Upper bounds of the latency buckets in microseconds. One extra bucket counts slower requests.
pub const LATENCY_BOUNDS_US: [u64; 15] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 5_000_000,
    30_000_000,
];
/// Number of buckets in a latency histogram.
pub const BUCKET_COUNT: usize = LATENCY_BOUNDS_US.len() + 1;

/// Counters of one store, by verb.
#[derive(Default)]
pub struct Metrics {
    verbs: [Counters; Verb::ALL.len()],
    /// Set for a store that does not count its own requests.
    meter: OnceLock<Arc<UsageMeter>>,
    read_load: parking_lot::Mutex<ReadLoad>,
}

/// The read requests of some period, including retries.
#[derive(Clone, Copy, Default, Debug)]
pub struct ReadLoad {
    pub reads: u64,
    /// The store refused these because it was busy.
    pub throttled_reads: u64,
}

#[derive(Default)]
struct Counters {
    attempts: AtomicU64,
    errors: AtomicU64,
    retries: AtomicU64,
    bytes: AtomicU64,
    latency_us_sum: AtomicU64,
    buckets: [AtomicU64; BUCKET_COUNT],
}

/// A snapshot of the counters of one verb.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VerbCounts {
    /// Requests sent, including retries. A local write counts once when it is opened and once when it is finished.
    pub attempts: u64,
    /// Attempts that failed, even if a later attempt succeeded.
    pub errors: u64,
    /// Attempts after the first, including resumed reads.
    pub retries: u64,
    /// Content bytes transferred by reads and writes.
    pub bytes: u64,
    pub latency_us_sum: u64,
    /// Attempts by latency, with the bounds in [`LATENCY_BOUNDS_US`]. The counts are not cumulative.
    pub buckets: [u64; BUCKET_COUNT],
}

impl Metrics {
    /// Returns a snapshot of the counters of one verb.
    pub fn of(&self, verb: Verb) -> VerbCounts {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = self.counters(verb);
        VerbCounts {
            attempts: read(&counters.attempts),
            errors: read(&counters.errors),
            retries: read(&counters.retries),
            bytes: read(&counters.bytes),
            latency_us_sum: read(&counters.latency_us_sum),
            buckets: std::array::from_fn(|index| read(&counters.buckets[index])),
        }
    }

    /// Returns the read requests since the last call.
    pub fn take_read_load(&self) -> ReadLoad {
        std::mem::take(&mut self.read_load.lock())
    }

    pub(super) fn attach_meter(&self, meter: Arc<UsageMeter>) {
        self.meter.get_or_init(|| meter);
    }

    pub(super) fn record(&self, verb: Verb, latency: Duration, is_ok: bool) {
        let latency_us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let bucket = LATENCY_BOUNDS_US.partition_point(|bound| *bound < latency_us);
        let counters = self.counters(verb);
        add(&counters.attempts, 1);
        add(&counters.errors, u64::from(!is_ok));
        add(&counters.latency_us_sum, latency_us);
        add(&counters.buckets[bucket], 1);
        if let Some(meter) = self.meter.get() {
            meter.add(billed_request(verb));
        }
    }

    pub(super) fn record_read(&self, is_throttled: bool) {
        let mut load = self.read_load.lock();
        load.reads += 1;
        load.throttled_reads += u64::from(is_throttled);
    }

    pub(super) fn record_retry(&self, verb: Verb) {
        add(&self.counters(verb).retries, 1);
    }

    /// Records an error that occurred after the request was opened successfully.
    pub(super) fn record_error(&self, verb: Verb) {
        add(&self.counters(verb).errors, 1);
    }

    pub(super) fn record_bytes(&self, verb: Verb, bytes: usize) {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        add(&self.counters(verb).bytes, bytes);
        if let Some(meter) = self.meter.get() {
            let (store_read_bytes, store_write_bytes) = if verb == Verb::Read { (bytes, 0) } else { (0, bytes) };
            meter.add(Usage { store_read_bytes, store_write_bytes, ..Usage::default() });
        }
    }

    fn counters(&self, verb: Verb) -> &Counters {
        let index = Verb::ALL.iter().position(|candidate| *candidate == verb).expect("ALL holds every verb");
        &self.verbs[index]
    }
}

/// Returns one request of the class that an object store would bill for the operation.
fn billed_request(verb: Verb) -> Usage {
    let mut usage = Usage::default();
    match verb {
        Verb::Read => usage.store_get_requests = 1,
        Verb::Open | Verb::Check | Verb::Stat => usage.store_head_requests = 1,
        Verb::List | Verb::Sweep => usage.store_list_requests = 1,
        Verb::Write | Verb::MakeDir | Verb::Rename | Verb::Copy | Verb::SetAttributes => usage.store_write_requests = 1,
        Verb::Delete => usage.store_delete_requests = 1,
    }
    usage
}

fn add(counter: &AtomicU64, amount: u64) {
    counter.fetch_add(amount, Ordering::Relaxed);
}
