//! The system clock and random number source.

use ring::rand::{SecureRandom, SystemRandom};
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;
use types::{Clock, Entropy, Monotonic, UnixMs};

/// Uses CLOCK_REALTIME for times that users see, and CLOCK_BOOTTIME for durations. CLOCK_BOOTTIME advances while the
/// machine is suspended, so a lease does not outlive a suspend.
#[derive(Clone, Copy, Default, Debug)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn unix(&self) -> UnixMs {
        let now = clock_gettime(ClockId::Realtime);
        UnixMs(now.tv_sec.saturating_mul(1000).saturating_add(now.tv_nsec / 1_000_000))
    }

    fn monotonic(&self) -> Monotonic {
        let now = clock_gettime(ClockId::Boottime);
        let seconds = u64::try_from(now.tv_sec).expect("time since boot is not negative");
        let nanos = u32::try_from(now.tv_nsec).expect("nanoseconds are below a second");
        Monotonic(Duration::new(seconds, nanos))
    }
}

/// The operating system's cryptographically secure random number source.
#[derive(Clone, Copy, Default, Debug)]
pub struct SystemEntropy;

impl Entropy for SystemEntropy {
    fn next_u64(&self) -> u64 {
        let mut bytes = [0; 8];
        SystemRandom::new().fill(&mut bytes).expect("the kernel's random source works after boot");
        u64::from_ne_bytes(bytes)
    }

    fn next_u128(&self) -> u128 {
        let mut bytes = [0; 16];
        SystemRandom::new().fill(&mut bytes).expect("the kernel's random source works after boot");
        u128::from_ne_bytes(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_are_monotonic_and_agree_with_std() {
        let clock = SystemClock;
        let first = clock.monotonic();
        assert!(clock.monotonic() >= first);
        let std_time = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
        let difference_ms = i128::from(clock.unix().0) - i128::try_from(std_time.as_millis()).expect("the value fits");
        assert!(difference_ms.abs() < 10_000, "{difference_ms} ms apart");
    }

    #[test]
    fn random_numbers_do_not_repeat() {
        let entropy = SystemEntropy;
        assert_ne!(entropy.next_u64(), entropy.next_u64());
        assert_ne!(entropy.next_u128(), entropy.next_u128());
    }
}
