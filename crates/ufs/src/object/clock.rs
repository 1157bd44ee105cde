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

/// The clocks of this process that have been corrected, each with its store's host.
static CORRECTED: Mutex<Vec<(Weak<StoreClock>, String)>> = Mutex::new(Vec::new());

/// Describes how far this host's clock is from that of an open store, if a signature has been refused for it.
pub fn clock_problem() -> Option<String> {
    CORRECTED.lock().iter().find_map(|(clock, host)| {
        let seconds = clock.upgrade()?.corrected_time()?.as_second() - Timestamp::now().as_second();
        let direction = if seconds > 0 { "behind" } else { "ahead of" };
        Some(format!(
            "its clock is {} min {direction} the under store {host}; requests are signed with the store's time, but \
             synchronise the clocks",
            (seconds.unsigned_abs() + 30) / 60
        ))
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
}

#[derive(Default)]
pub struct StoreClock(Mutex<Option<ServerTime>>);

impl StoreClock {
    /// Returns the store's time if it is known to differ from the host's.
    pub fn corrected_time(&self) -> Option<Timestamp> {
        self.0.lock().map(ServerTime::now).filter(|time| is_skewed(*time, Timestamp::now()))
    }

    pub fn correct(self: &Arc<Self>, time: ServerTime, host: &str) {
        let previous = self.0.lock().replace(time);
        if previous.is_none() {
            tracing::warn!(host, store_time = %time.now(), "this host's clock differs from an under store's");
            let mut corrected = CORRECTED.lock();
            corrected.retain(|(clock, _)| clock.strong_count() > 0);
            corrected.push((Arc::downgrade(self), host.to_owned()));
        }
    }
}

fn is_skewed(left: Timestamp, right: Timestamp) -> bool {
    (SKEW_SECONDS_MIN..SKEW_SECONDS_MAX).contains(&left.as_second().abs_diff(right.as_second()))
}
