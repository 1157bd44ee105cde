//! A worker's traffic with clients, from the counters in its heartbeats.

use std::time::Duration;
use types::Monotonic;

/// The rates are averages over at least this long.
const RATE_WINDOW: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Default, Debug)]
pub struct Traffic {
    /// Totals since the worker started.
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub read_bytes_per_second: u64,
    pub written_bytes_per_second: u64,
    /// The time and the totals at the start of the current window.
    window: Option<(Monotonic, u64, u64)>,
}

impl Traffic {
    pub(super) fn record(&mut self, read_bytes: u64, written_bytes: u64, now: Monotonic) {
        (self.read_bytes, self.written_bytes) = (read_bytes, written_bytes);
        let (started, read_before, written_before) = *self.window.get_or_insert((now, read_bytes, written_bytes));
        if now - started >= RATE_WINDOW {
            let millis = u64::try_from((now - started).as_millis()).unwrap_or(u64::MAX);
            let rate = |total: u64, before: u64| total.saturating_sub(before).saturating_mul(1_000) / millis;
            self.read_bytes_per_second = rate(read_bytes, read_before);
            self.written_bytes_per_second = rate(written_bytes, written_before);
            self.window = Some((now, read_bytes, written_bytes));
        }
    }
}
