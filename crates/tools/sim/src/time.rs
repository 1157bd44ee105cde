//! Simulated time and per-machine clocks.

use crate::rng::Rng;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;
use types::{Clock, Monotonic, UnixMs};

/// The rates of the masters' clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Clocks {
    /// Each clock drifts by at most 4%. The lease tolerates a difference of 10% between two clocks.
    #[default]
    Bounded,
    /// Each clock runs at 0.3 to 2 times the true rate, so leases guarantee nothing.
    Wild,
    /// Fixed drifts, in parts per thousand, for the first master and for all others.
    Set { first: i64, others: i64 },
}

/// Minimum and maximum drift of [`Clocks::Wild`], in parts per thousand.
const WILD_DRIFT: (i64, i64) = (-700, 1000);

impl Clocks {
    /// Returns the drift of the master at `index`, in parts per thousand above the true rate.
    pub fn drift(self, index: usize, rng: &Rng) -> i64 {
        let random_between =
            |from: i64, to: i64| from + i64::try_from(rng.below(from.abs_diff(to) + 1)).expect("the value fits");
        match self {
            Clocks::Bounded => random_between(-40, 40),
            Clocks::Wild => random_between(WILD_DRIFT.0, WILD_DRIFT.1),
            Clocks::Set { first, .. } if index == 0 => first,
            Clocks::Set { others, .. } => others,
        }
    }

    /// Returns the rate of the slowest possible clock in thousandths of the true rate, for scaling timeouts. Only wild
    /// drift is taken into account.
    pub fn slowest(self) -> u64 {
        match self {
            Clocks::Bounded | Clocks::Set { .. } => 1000,
            Clocks::Wild => 1000 - WILD_DRIFT.0.unsigned_abs(),
        }
    }
}

/// The Unix time at which every simulation starts.
const START_UNIX_MS: i64 = 1_700_000_000_000;

/// The true time, in microseconds since the start of the simulation. Clones share the time.
#[derive(Clone, Default)]
pub struct Timeline(Arc<AtomicU64>);

impl Timeline {
    pub fn now_us(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Advances the time to `at_us`, which must not be in the past.
    pub fn advance(&self, at_us: u64) {
        assert!(at_us >= self.now_us(), "time runs forward");
        self.0.store(at_us, Ordering::Relaxed);
    }
}

/// The clocks of one machine: a monotonic clock with its own origin and rate, and a wall clock that can jump.
pub struct MachineClock {
    timeline: Timeline,
    /// Drift of the monotonic clock, in parts per thousand above the true rate.
    drift: i64,
    booted_us: AtomicU64,
    wall_offset_ms: AtomicI64,
}

impl MachineClock {
    pub fn new(timeline: Timeline, drift: i64) -> MachineClock {
        MachineClock { timeline, drift, booted_us: AtomicU64::new(0), wall_offset_ms: AtomicI64::new(0) }
    }

    /// Restarts the monotonic clock, as a reboot does.
    pub fn reboot(&self) {
        self.booted_us.store(self.timeline.now_us(), Ordering::Relaxed);
    }

    /// Moves the wall clock by `by_ms`.
    pub fn jump(&self, by_ms: i64) {
        self.wall_offset_ms.fetch_add(by_ms, Ordering::Relaxed);
    }
}

impl Clock for MachineClock {
    fn unix(&self) -> UnixMs {
        let elapsed_ms = i64::try_from(self.timeline.now_us() / 1000).expect("the simulated time fits");
        UnixMs(START_UNIX_MS + elapsed_ms + self.wall_offset_ms.load(Ordering::Relaxed))
    }

    fn monotonic(&self) -> Monotonic {
        let uptime_us = self.timeline.now_us() - self.booted_us.load(Ordering::Relaxed);
        let uptime_us = i64::try_from(uptime_us).expect("the simulated time fits");
        let reading_us = uptime_us + uptime_us / 1000 * self.drift + 1_000_000;
        Monotonic(Duration::from_micros(u64::try_from(reading_us).expect("the clock rate is positive")))
    }
}

/// A clock whose monotonic time is refreshed only once per turn. It implements [`crate::Bug::StaleLease`], where a
/// paused leader trusts an expired lease.
pub struct CachedClock {
    inner: Arc<MachineClock>,
    mono_us: AtomicU64,
}

impl CachedClock {
    pub fn new(inner: Arc<MachineClock>) -> CachedClock {
        let clock = CachedClock { inner, mono_us: AtomicU64::new(0) };
        clock.refresh();
        clock
    }

    /// Reads the machine's clock and caches the result.
    pub fn refresh(&self) {
        let micros = u64::try_from(self.inner.monotonic().0.as_micros()).expect("the simulated time fits");
        self.mono_us.store(micros, Ordering::Relaxed);
    }
}

impl Clock for CachedClock {
    fn unix(&self) -> UnixMs {
        self.inner.unix()
    }
    fn monotonic(&self) -> Monotonic {
        Monotonic(Duration::from_micros(self.mono_us.load(Ordering::Relaxed)))
    }
}
