//! Decides when a silent part of an upload is cancelled, and when a part is sent again.
//!
//! The request may be lost. But it may also wait in a proxy that has buffered it, or in a store that writes one part after
//! another, and then sending it again only adds to the queue. The answers to other parts tell these cases apart.

use super::core::Core;
use super::limits::{Limits, RequestCost};
use super::retry::Attempts;
use super::{QUEUED_BYTES_MIN, UPLOAD_WIDTH_MIN};
use crate::flow::Watch;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{RwLock, RwLockReadGuard, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};

/// How often a part is examined once it has been silent for an `attempt_timeout`.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A part may take this many times as long as another one that was answered meanwhile, and its timeout on top.
const PEER_FACTOR: u32 = 2;
/// After this many resets a part is sent alone, so that it gets the whole link and can finish before the next one.
pub(super) const RESETS_UNTIL_ALONE: u32 = 2;
/// A reset counts if the attempt had advanced for 1/N of an `attempt_timeout`. A fast link finishes a part sooner, and
/// would gain nothing from stopping the others.
const RESET_AGE_DIVISOR: u32 = 3;

/// The parts that are being sent to one store.
pub(super) struct OpenParts {
    table: Mutex<Table>,
    /// Narrows the parts that were delivered, but timed out.
    resends: Semaphore,
    /// Every attempt shares this, unless its part is sent alone.
    link: Arc<RwLock<()>>,
    /// Each attempt holds a clone until it begins.
    pub waiting: Arc<()>,
}

/// An attempt's place on the link.
pub(super) struct Turn<'a> {
    _resend: Option<SemaphorePermit<'a>>,
    _link: Option<RwLockReadGuard<'a, ()>>,
}

#[derive(Default)]
struct Table {
    next_number: u64,
    /// The parts by number, which is the order in which they started.
    parts: BTreeMap<u64, Entry>,
}

#[derive(Clone, Copy)]
struct Entry {
    bytes: u64,
    /// The duration of the slowest part that was answered while this one was open.
    peer_duration: Duration,
    /// A later part that is at least as large has been answered.
    is_overtaken: bool,
}

/// One attempt at a part.
pub(super) struct OpenPart<'a> {
    core: &'a Core,
    number: u64,
    bytes: u64,
    started: Instant,
}

impl Default for OpenParts {
    fn default() -> OpenParts {
        OpenParts {
            table: Mutex::default(),
            resends: Semaphore::new(UPLOAD_WIDTH_MIN),
            link: Arc::default(),
            waiting: Arc::default(),
        }
    }
}

impl OpenParts {
    /// Returns whether a part waits for its turn, a permit or a rate limit.
    pub fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.waiting) > 1
    }
}

/// Waits until a part of this size may be sent. Parts that have failed because they shared the link would fail again if
/// they all restarted together. Hold the result during the attempt.
pub(super) async fn wait_for_turn<'a>(core: &'a Core, bytes: u64, attempts: &mut Attempts) -> Option<Turn<'a>> {
    let called_at = Instant::now();
    let parts = &core.parts;
    let has_timed_out_in_proxy = attempts.timeouts > 0 && attempts.sent_bytes >= bytes;
    let is_alone = attempts.resets >= RESETS_UNTIL_ALONE;
    let turn = async {
        if is_alone {
            if attempts.link.is_none() {
                attempts.link = Some(Arc::clone(&parts.link).write_owned().await);
            }
            return Turn { _resend: None, _link: None };
        }
        let resend = if has_timed_out_in_proxy { parts.resends.acquire().await.ok() } else { None };
        let link = Some(parts.link.read().await);
        Turn { _resend: resend, _link: link }
    };
    let turn = tokio::select! {
        biased;
        turn = turn => Some(turn),
        // A dead store must not fail the parts one group after another.
        () = core.uploads.silent_for(core.options.transfer_timeout / 2) => None,
    };
    attempts.started += called_at.elapsed();
    turn
}

/// Returns whether an attempt that has failed without a timeout was cut off because it took too long.
pub(super) fn was_reset(core: &Core, cost: RequestCost, watch: &Watch) -> bool {
    matches!(cost, RequestCost::Part(bytes) if watch.sent_bytes() < bytes)
        && watch.active_time() >= core.options.attempt_timeout / RESET_AGE_DIVISOR
}

impl OpenPart<'_> {
    pub fn begin(core: &Core, bytes: u64) -> OpenPart<'_> {
        let mut table = core.parts.table.lock();
        let number = table.next_number;
        table.next_number += 1;
        table.parts.insert(number, Entry { bytes, peer_duration: Duration::ZERO, is_overtaken: false });
        OpenPart { core, number, bytes, started: Instant::now() }
    }

    pub fn record_answer(&self) {
        let duration = self.started.elapsed();
        for (number, other) in &mut self.core.parts.table.lock().parts {
            other.peer_duration = other.peer_duration.max(duration);
            other.is_overtaken |= *number < self.number && other.bytes <= self.bytes;
        }
    }

    /// Returns the time waited once the part should be cancelled. `timeouts` counts those of its earlier attempts.
    pub async fn expiry(&self, watch: &Watch, timeouts: u32) -> Duration {
        let usual_max = self.core.options.attempt_timeout;
        loop {
            watch.silent_for(usual_max).await;
            while watch.silence() >= usual_max {
                if self.is_overdue(watch, timeouts) {
                    return watch.silence();
                }
                // Clients must outlast this wait, or the part could be neither answered nor sent again.
                if timeouts == 0 && self.is_delivered(watch) {
                    self.core.uploads.limit_silence(usual_max);
                }
                sleep(CHECK_INTERVAL).await;
            }
        }
    }

    /// Returns whether the store's host has acknowledged the body. A small one fits the socket's buffer unobserved.
    fn is_delivered(&self, watch: &Watch) -> bool {
        watch.sent_bytes() >= self.bytes || self.bytes < QUEUED_BYTES_MIN
    }

    fn is_overdue(&self, watch: &Watch, timeouts: u32) -> bool {
        let Core { options, parts, recent_timeouts, .. } = self.core;
        let entry = parts.table.lock().parts[&self.number];
        let cost = RequestCost::Part(self.bytes);
        let mut limits = cost.limits(options);
        if self.is_delivered(watch) && !entry.is_overtaken {
            // By default this is 60 s, for which boto3 waits too.
            let silence = limits.silence.max(options.write_timeout.saturating_mul(3) / 2);
            limits = Limits { silence, ..limits };
        }
        // The count is read for each check, so that of many parts in one queue, only the first is cancelled. A part
        // that was not delivered may have a dead connection, and must be sent again before its client gives up.
        let store_timeouts = if self.is_delivered(watch) { recent_timeouts.count(cost) } else { 0 };
        let limit = limits.silence_after(timeouts.max(store_timeouts), Duration::ZERO);
        // A proxy may still hold much of a body that was slow to send, and will pass it on just as slowly.
        let drain_time = watch.active_time().min(limits.silence_max.saturating_sub(limit));
        watch.silence() >= limit + drain_time
            && self.started.elapsed().saturating_sub(limit) >= entry.peer_duration * PEER_FACTOR
    }
}

impl Drop for OpenPart<'_> {
    fn drop(&mut self) {
        self.core.parts.table.lock().parts.remove(&self.number);
    }
}

#[cfg(test)]
mod tests;
