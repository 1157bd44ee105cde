//! The part of a prefetch account that warm reads use without its lock.

use super::{BLOCKS_MAX, GRANT_DIVISOR};
use crate::sharded::{block_key, bucket_of};
use std::sync::atomic::{AtomicI64, AtomicU32, AtomicUsize, Ordering::Relaxed};
use types::BlockId;

const BUCKETS: usize = 4096;

pub(super) struct Totals {
    /// Negative if readers took their proven amounts beyond the budget.
    balance_bytes: AtomicI64,
    max_bytes: i64,
    /// The number of blocks with unread pieces.
    blocks: AtomicUsize,
    /// The same number by hash bucket.
    buckets: Vec<AtomicU32>,
}

impl Totals {
    pub fn new(start_bytes: u64, max_bytes: u64) -> Totals {
        Totals {
            balance_bytes: AtomicI64::new(start_bytes.min(max_bytes).cast_signed()),
            max_bytes: max_bytes.cast_signed(),
            blocks: AtomicUsize::new(0),
            buckets: (0..BUCKETS).map(|_| AtomicU32::new(0)).collect(),
        }
    }

    pub fn balance_bytes(&self) -> i64 {
        self.balance_bytes.load(Relaxed)
    }

    pub fn grant(&self, want_bytes: u64, proven_bytes: u64) -> u64 {
        if self.blocks.load(Relaxed) >= BLOCKS_MAX {
            return 0;
        }
        want_bytes.min(proven_bytes.max((self.balance_bytes().max(0) / GRANT_DIVISOR).cast_unsigned()))
    }

    pub fn deposit(&self, bytes: u64) {
        if self.balance_bytes() < self.max_bytes {
            self.balance_bytes.fetch_add(bytes.cast_signed(), Relaxed);
            self.balance_bytes.fetch_min(self.max_bytes, Relaxed);
        }
    }

    pub fn withdraw(&self, bytes: u64) {
        self.balance_bytes.fetch_sub(bytes.cast_signed(), Relaxed);
    }

    pub fn add_block(&self, block: BlockId) {
        self.blocks.fetch_add(1, Relaxed);
        self.bucket(block).fetch_add(1, Relaxed);
    }

    pub fn remove_block(&self, block: BlockId) {
        self.blocks.fetch_sub(1, Relaxed);
        self.bucket(block).fetch_sub(1, Relaxed);
    }

    /// Returns false only if `block` has no unread pieces.
    pub fn may_contain(&self, block: BlockId) -> bool {
        self.bucket(block).load(Relaxed) > 0
    }

    fn bucket(&self, block: BlockId) -> &AtomicU32 {
        &self.buckets[bucket_of(block_key(block), BUCKETS)]
    }
}
