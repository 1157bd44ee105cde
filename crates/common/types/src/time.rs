//! Wall-clock timestamps, ages for expiry, and monotonic time.

use serde::{Deserialize, Serialize};
use std::ops::{Add, Sub};
use std::time::Duration;

/// Wall-clock milliseconds since 1970, as shown to users. TTL rules compare it with modification times, but it does not
/// order events or drive internal timeouts.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct UnixMs(pub i64);

/// The number of milliseconds for which a cluster has had a leader. Each new leader continues from the last applied
/// value. All expiry other than TTL rules uses this clock, because it never runs backwards and excludes time without a
/// leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct AgeMs(pub u64);

impl Add<Duration> for AgeMs {
    type Output = AgeMs;
    fn add(self, duration: Duration) -> AgeMs {
        AgeMs(self.0.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
    }
}

/// The time elapsed on this machine since a fixed instant. Production uses CLOCK_BOOTTIME, which includes time in
/// suspend.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Default)]
pub struct Monotonic(pub Duration);

impl Add<Duration> for Monotonic {
    type Output = Monotonic;
    fn add(self, duration: Duration) -> Monotonic {
        Monotonic(self.0.saturating_add(duration))
    }
}
impl Sub for Monotonic {
    type Output = Duration;
    /// Returns zero if `earlier` is actually later than `self`.
    fn sub(self, earlier: Monotonic) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}
