//! The seeded random number generator.

use types::{Entropy, SeededRng};

/// A seeded SplitMix64 generator. Each purpose has its own, so that an extra draw for one purpose does not change the
/// numbers of another.
pub struct Rng(SeededRng);

impl Rng {
    /// Returns the generator for `purpose`. The streams of different purposes are independent.
    pub fn new(seed: u64, purpose: &str) -> Rng {
        let mut state = seed ^ 0x51_7C_C1_B7_27_22_0A_95;
        for byte in purpose.bytes() {
            state = (state ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3).rotate_left(17);
        }
        Rng(SeededRng::new(state))
    }

    /// Returns a number below `bound`, which must be positive.
    pub fn below(&self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    /// Returns a number in `[from, to)`.
    pub fn between(&self, from: u64, to: u64) -> u64 {
        from + self.below(to - from)
    }

    /// Returns `true` with a probability of 1 in `times`.
    pub fn one_in(&self, times: u64) -> bool {
        self.0.once_in(times)
    }

    /// Returns `true` with a probability of `rate` in 1000.
    pub fn per_mille(&self, rate: u64) -> bool {
        self.below(1000) < rate
    }

    /// Returns an index below `len`, which must be positive.
    pub fn index(&self, len: usize) -> usize {
        self.0.index(len)
    }

    pub fn pick<'a, T>(&self, items: &'a [T]) -> &'a T {
        &items[self.index(items.len())]
    }
}

impl Entropy for Rng {
    fn next_u64(&self) -> u64 {
        self.0.next_u64()
    }
}
