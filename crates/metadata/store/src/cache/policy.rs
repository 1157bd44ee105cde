//! The eviction policy trait and its implementations.

use super::{Lru, Random, S3Fifo};

/// Chooses which entry to evict when a segment is full. A policy sees only slots, which are small, reusable numbers.
pub trait Policy: Send + Sync {
    /// Records that `slot` now holds an entry whose key hashes to `hash`.
    fn inserted(&mut self, slot: u32, hash: u64);
    /// Records an access to the entry in `slot`.
    fn touched(&mut self, slot: u32);
    /// Records that the entry in `slot` was removed for a reason other than eviction.
    fn removed(&mut self, slot: u32);
    /// Chooses a victim and stops tracking it. Returns `None` only if there are no entries.
    fn evict(&mut self) -> Option<u32>;
}

/// A named eviction policy, with a constructor that is called once per segment.
#[derive(Clone, Copy, Debug)]
pub struct Eviction {
    /// The value of `goosefs.master.metastore.cache.type` that selects this policy.
    pub name: &'static str,
    /// Number of segments, if the cache is large enough. Must be a power of two.
    pub segments: usize,
    /// Creates a policy instance from a seed.
    pub make: fn(u64) -> Box<dyn Policy>,
}

/// Default number of segments, chosen so that readers on different cores rarely contend.
const SEGMENTS: usize = 64;

impl Eviction {
    pub const LRU: Eviction = Eviction { name: "LRU", segments: SEGMENTS, make: |_| Box::new(Lru::default()) };
    /// Uses 16 segments, like the Java segmented maps that it models.
    pub const RANDOM: Eviction = Eviction { name: "RANDOM", segments: 16, make: |seed| Box::new(Random::new(seed)) };
    pub const S3FIFO: Eviction = Eviction { name: "S3FIFO", segments: SEGMENTS, make: |_| Box::new(S3Fifo::default()) };
    pub const ALL: [Eviction; 3] = [Eviction::LRU, Eviction::RANDOM, Eviction::S3FIFO];

    pub fn named(name: &str) -> Option<Eviction> {
        Eviction::ALL.into_iter().find(|eviction| eviction.name == name)
    }
}
