//! Random test inputs from a seed.

use types::{Entropy, SeededRng};

/// Draws indexes, bytes and elements from a [`SeededRng`]. The same seed always gives the same sequence.
#[derive(Clone, Debug)]
pub struct TestRng(SeededRng);

impl TestRng {
    pub fn new(seed: u64) -> TestRng {
        TestRng(SeededRng::new(seed))
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number in `[0, bound)`. Panics if `bound` is 0.
    pub fn below(&mut self, bound: usize) -> usize {
        self.0.index(bound)
    }

    pub fn byte(&mut self) -> u8 {
        self.next_u64().to_le_bytes()[0]
    }

    /// Returns true with a probability of `1 / times`.
    pub fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    /// Returns a random element. Panics if `items` is empty.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }
}
