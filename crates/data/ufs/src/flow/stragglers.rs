//! Estimates a store's response time, and bounds the requests that are repeated because they are late.

use std::time::Duration;
use tokio::time::Instant;

/// The assumed upper bound of response times until the first response.
const UNKNOWN_LATENCY: Duration = Duration::from_millis(500);
/// A request is late after this multiple of the usual upper bound.
const LATE_FACTOR: u32 = 2;
/// A request gets this many times as long unless a later one has been answered, because the whole store or this host
/// may have paused.
const ALONE_FACTOR: u32 = 4;
/// Each response earns one token, and a repeated request costs this many.
const REPEAT_COST: u32 = 20;
const TOKENS_MAX: u32 = 10 * REPEAT_COST;
/// No request is repeated early for this long after the store has throttled one.
const THROTTLE_MEMORY: Duration = Duration::from_secs(10);

pub(super) struct Stragglers {
    estimate: Option<Estimate>,
    /// The start of the newest request that has been answered.
    newest_answered: Option<Instant>,
    throttled_at: Option<Instant>,
    tokens: u32,
}

/// Smoothed like TCP's round-trip time (RFC 6298).
struct Estimate {
    mean: Duration,
    deviation: Duration,
}

impl Default for Stragglers {
    fn default() -> Stragglers {
        Stragglers { estimate: None, newest_answered: None, throttled_at: None, tokens: TOKENS_MAX }
    }
}

impl Stragglers {
    /// Returns the mean response time, or zero if it is unknown.
    pub fn latency(&self) -> Duration {
        self.estimate.as_ref().map_or(Duration::ZERO, |estimate| estimate.mean)
    }

    /// Records the response to a request that began at `started`, and that the store took `latency` to answer.
    pub fn record_response(&mut self, started: Instant, latency: Duration) {
        let estimate = self.estimate.get_or_insert(Estimate { mean: latency, deviation: latency / 2 });
        estimate.deviation = (estimate.deviation * 3 + estimate.mean.abs_diff(latency)) / 4;
        estimate.mean = (estimate.mean * 7 + latency) / 8;
        self.newest_answered = self.newest_answered.max(Some(started));
        self.tokens = (self.tokens + 1).min(TOKENS_MAX);
    }

    pub fn record_throttle(&mut self, now: Instant) {
        self.throttled_at = Some(now);
    }

    /// Returns whether to repeat a request that began at `started` and has been silent for `silence`, and pays for it
    /// if so. No request is repeated before `floor`.
    pub fn try_repeat(&mut self, started: Instant, silence: Duration, floor: Duration, now: Instant) -> bool {
        let usual_max = self.estimate.as_ref().map_or(UNKNOWN_LATENCY, |usual| usual.mean + usual.deviation * 4);
        let factor = if self.newest_answered > Some(started) { 1 } else { ALONE_FACTOR };
        let is_late = silence >= (usual_max * LATE_FACTOR).max(floor) * factor;
        let is_throttled = self.throttled_at.is_some_and(|time| now < time + THROTTLE_MEMORY);
        let may_repeat = is_late && !is_throttled && self.tokens >= REPEAT_COST;
        if may_repeat {
            self.tokens -= REPEAT_COST;
        }
        may_repeat
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_burst_only_one_request_in_twenty_is_repeated() {
        let mut stragglers = Stragglers::default();
        let now = Instant::now();
        let mut repeated = 0;
        for _ in 0..1000 {
            repeated += u32::from(stragglers.try_repeat(now, Duration::from_secs(10), Duration::ZERO, now));
            stragglers.record_response(now, Duration::from_millis(20));
        }
        assert_eq!(repeated, 10 + 999 / 20);
    }
}
