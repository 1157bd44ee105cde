//! Injected time and randomness. Production uses the system's; tests and the simulator use deterministic ones.

use crate::{Monotonic, UnixMs};

/// A source of wall-clock and monotonic time.
pub trait Clock: Send + Sync {
    fn unix(&self) -> UnixMs;
    fn monotonic(&self) -> Monotonic;
}

/// A source of random numbers.
pub trait Entropy: Send + Sync {
    fn next_u64(&self) -> u64;
    fn next_u128(&self) -> u128 {
        u128::from(self.next_u64()) << 64 | u128::from(self.next_u64())
    }
}
