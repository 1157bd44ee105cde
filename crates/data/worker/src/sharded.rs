//! Splits a table among several locks, so that reads of different files or blocks seldom wait for each other.

use parking_lot::{Mutex, MutexGuard};
use types::BlockId;

pub const SHARDS: usize = 64;
/// Keeps the blocks of neighbouring files apart. Its hash is √2 − 1 of the range, so its multiples spread evenly.
const INDEX_STRIDE: u64 = 15_893;

pub struct Sharded<T> {
    shards: Vec<Shard<T>>,
}

/// Aligned so that no two locks share a cache line.
#[repr(align(64))]
struct Shard<T>(Mutex<T>);

impl<T> Sharded<T> {
    pub fn new(create: impl Fn() -> T) -> Sharded<T> {
        Sharded { shards: (0..SHARDS).map(|_| Shard(Mutex::new(create()))).collect() }
    }

    /// Locks the shard that holds `key`.
    pub fn lock(&self, key: u64) -> MutexGuard<'_, T> {
        self.shards[bucket_of(key, SHARDS)].0.lock()
    }

    /// Returns the shards in the order of [`bucket_of`].
    pub fn shards(&self) -> impl Iterator<Item = &Mutex<T>> {
        self.shards.iter().map(|shard| &shard.0)
    }
}

impl<T: Default> Default for Sharded<T> {
    fn default() -> Sharded<T> {
        Sharded::new(T::default)
    }
}

/// Returns a key that differs among the blocks of a file, and among the first blocks of files.
pub fn block_key(block: BlockId) -> u64 {
    block.container().0.wrapping_add(block.index() * INDEX_STRIDE)
}

/// Spreads keys over a power of two of buckets by Fibonacci hashing, which is the same in every run.
pub fn bucket_of(key: u64, buckets: usize) -> usize {
    let bucket = key.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - buckets.ilog2());
    usize::try_from(bucket).expect("less than the number of buckets")
}
