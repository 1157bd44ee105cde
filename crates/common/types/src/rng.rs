//! The seeded random number generator for jitter, simulations and tests.

use crate::Entropy;
use std::sync::atomic::{AtomicU64, Ordering};

/// SplitMix64 (Steele et al., 2014). It is not suitable for secrets.
///
/// The sequence for a seed must never change, because stored simulator seeds and golden files depend on it.
#[derive(Debug)]
pub struct SeededRng(AtomicU64);

impl SeededRng {
    pub fn new(seed: u64) -> SeededRng {
        SeededRng(AtomicU64::new(seed))
    }

    /// Returns a number in `[0, bound)`. Panics if `bound` is 0.
    pub fn below(&self, bound: u64) -> u64 {
        self.next_u64() % bound
    }

    /// Returns an index into a collection of `len` elements. Panics if `len` is 0.
    pub fn index(&self, len: usize) -> usize {
        let len = u64::try_from(len).expect("a length fits 64 bits");
        usize::try_from(self.below(len)).expect("an index is less than the length")
    }

    /// Returns true with a probability of `1 / times`.
    pub fn once_in(&self, times: u64) -> bool {
        self.below(times) == 0
    }
}

impl Entropy for SeededRng {
    fn next_u64(&self) -> u64 {
        const STEP: u64 = 0x9E37_79B9_7F4A_7C15;
        let mut z = self.0.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }
}

impl Clone for SeededRng {
    fn clone(&self) -> SeededRng {
        SeededRng::new(self.0.load(Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_matches_the_reference_implementation() {
        let rng = SeededRng::new(0);
        assert_eq!([rng.next_u64(), rng.next_u64()], [0xE220_A839_7B1D_CDAF, 0x6E78_9E6A_A1B9_65F4]);
    }
}
