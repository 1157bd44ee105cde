//! The time of a store whose clock disagrees with this host's. Stores refuse signatures that are 15 minutes off.

use http::HeaderMap;
use http::header::DATE;
use parking_lot::Mutex;
use reqsign_core::time::Timestamp;
use std::sync::{Arc, Weak};
use std::time::Instant;

/// A smaller difference is ignored, because it may be the delay of a response.
const SKEW_SECONDS_MIN: u64 = 60;
/// A larger difference, a century, means an invalid date.
const SKEW_SECONDS_MAX: u64 = 100 * 365 * 24 * 3600;

/// The clocks of this process that have differed from the host's, each with its store's host.
static SKEWED: Mutex<Vec<(Weak<StoreClock>, String)>> = Mutex::new(Vec::new());

/// Describes how far this host's clock is from that of an open store, if a signature has been refused for it.
pub fn clock_problem() -> Option<String> {
    SKEWED.lock().iter().find_map(|(clock, host)| {
        let reading = clock.upgrade()?.skewed_reading()?;
        let effect = if reading.is_accepted {
            "requests are signed with the store's time, but"
        } else {
            "the store has refused requests, so"
        };
        Some(format!("its clock is {} the under store {host}; {effect} synchronise the clocks", reading.time.skew()))
    })
}

/// A server's time. It advances with the monotonic clock, so it stays right when the host's clock is set.
#[derive(Clone, Copy)]
pub struct ServerTime {
    date: Timestamp,
    received: Instant,
}

impl ServerTime {
    /// Returns the date of a response if it differs from `expected`.
    pub fn if_skewed(headers: &HeaderMap, expected: Timestamp) -> Option<ServerTime> {
        let date = Timestamp::parse_rfc2822(headers.get(DATE)?.to_str().ok()?).ok()?;
        is_skewed(date, expected).then(|| ServerTime { date, received: Instant::now() })
    }

    pub fn now(self) -> Timestamp {
        self.date + self.received.elapsed()
    }

    /// Describes the host's clock relative to this one, as in "20 min behind".
    pub fn skew(self) -> String {
        let seconds = self.now().as_second() - Timestamp::now().as_second();
        let direction = if seconds > 0 { "behind" } else { "ahead of" };
        format!("{} min {direction}", (seconds.unsigned_abs() + 30) / 60)
    }
}

#[derive(Default)]
pub struct StoreClock(Mutex<Option<Reading>>);

#[derive(Clone, Copy)]
struct Reading {
    time: ServerTime,
    /// The store has accepted a signature for this time. Any other date may come from a proxy, and is only reported.
    is_accepted: bool,
}

impl StoreClock {
    /// Returns the store's time if it is known to differ from the host's.
    pub fn corrected_time(&self) -> Option<Timestamp> {
        self.skewed_reading().filter(|reading| reading.is_accepted).map(|reading| reading.time.now())
    }

    pub fn correct(self: &Arc<Self>, time: ServerTime, host: &str) {
        self.record(Reading { time, is_accepted: true }, host);
    }

    /// Reports the date of a refusal as a problem, until [`Self::forget_refusal`].
    pub fn record_refusal(self: &Arc<Self>, time: ServerTime, host: &str) {
        self.record(Reading { time, is_accepted: false }, host);
    }

    pub fn forget_refusal(&self) {
        let mut reading = self.0.lock();
        *reading = (*reading).filter(|reading| reading.is_accepted);
    }

    fn skewed_reading(&self) -> Option<Reading> {
        let reading = *self.0.lock();
        reading.filter(|reading| is_skewed(reading.time.now(), Timestamp::now()))
    }

    fn record(self: &Arc<Self>, reading: Reading, host: &str) {
        let previous = self.0.lock().replace(reading);
        if previous.is_none() {
            tracing::warn!(host, store_time = %reading.time.now(), "this host's clock differs from an under store's");
            let own = Arc::downgrade(self);
            let mut skewed = SKEWED.lock();
            skewed.retain(|(clock, _)| clock.strong_count() > 0 && !clock.ptr_eq(&own));
            skewed.push((own, host.to_owned()));
        }
    }
}

fn is_skewed(left: Timestamp, right: Timestamp) -> bool {
    (SKEW_SECONDS_MIN..SKEW_SECONDS_MAX).contains(&left.as_second().abs_diff(right.as_second()))
}
