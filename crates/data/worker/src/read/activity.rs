//! Attributes a client's bytes and waits to its user and the file's directory.
//!
//! A wait lasts from the request for a chunk until the chunk is ready, so a slow client adds nothing to it.

use super::BlockRead;
use super::stats::CacheOutcome;
use crate::activity::Requester;
use crate::block_store::Unread;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use types::{Activity, RateKind};

impl BlockRead {
    pub(super) fn begin_wait(&mut self) {
        if self.is_for_client() && self.reads.activity.is_enabled() {
            self.stats.waiting_since.get_or_insert_with(Instant::now);
        }
    }

    /// Charges the wait so far to the rate limits, and starts the wait for the data.
    pub(super) fn record_limit_wait(&mut self) {
        if let Some(since) = self.stats.waiting_since.take() {
            self.record(Activity { limit_wait_us: Activity::micros(since.elapsed()), ..Activity::default() });
            self.begin_wait();
        }
    }

    /// Returns the client to whom a fetch is attributed if this read starts it.
    pub(super) fn requester(&self) -> Option<Requester> {
        self.is_for_client().then(|| Requester {
            recorder: Arc::clone(&self.reads.activity),
            caller: Arc::clone(&self.caller),
            file: Arc::clone(&self.file),
        })
    }

    /// Records a chunk of `bytes`, of which the under store had to send `missed`.
    pub(super) fn record_chunk(&self, bytes: u64, missed: Unread, outcome: CacheOutcome, waited: Duration) {
        let missed_bytes = missed.bytes - missed.attributed_bytes;
        let source = match outcome {
            CacheOutcome::Hit => Activity {
                prefetched_bytes: missed_bytes,
                cache_wait_us: Activity::micros(waited),
                ..Activity::default()
            },
            CacheOutcome::Miss => {
                let uncached_bytes = if self.is_excluded_from_cache() { missed_bytes } else { 0 };
                Activity { store_bytes: missed_bytes, uncached_bytes, ..self.fetch_wait(waited) }
            }
        };
        self.record(Activity {
            reads: u64::from(!self.has_returned_bytes()),
            waited_reads: u64::from(outcome == CacheOutcome::Miss && !self.stats.has_waited()),
            cache_bytes: bytes - missed.bytes,
            ..source
        });
    }

    /// Records the wait of a read that has failed or was abandoned after a miss.
    pub(super) fn record_unfinished_wait(&self) {
        if let Some(since) = self.stats.waiting_since.filter(|_| self.missed_at.is_some()) {
            self.record(self.fetch_wait(since.elapsed()));
        }
    }

    /// Fetches are shared, so the wait is charged to a limit on the store if that delayed any of them meanwhile.
    fn fetch_wait(&self, waited: Duration) -> Activity {
        if self.reads.rates.delaying(self.file.mount, &RateKind::STORE, waited).is_empty() {
            Activity { store_wait_us: Activity::micros(waited), ..Activity::default() }
        } else {
            Activity { limit_wait_us: Activity::micros(waited), ..Activity::default() }
        }
    }

    /// Returns whether a setting keeps the data out of the cache, however often it is read.
    fn is_excluded_from_cache(&self) -> bool {
        let is_too_large = self.admitted == Some(false) && !self.reads.admission.lock().fits(self.file.length);
        is_too_large || !self.file.cacheable || self.spec.no_cache
    }

    fn record(&self, activity: Activity) {
        self.reads.activity.record(&self.caller.user, &self.file.directory, activity);
    }
}
