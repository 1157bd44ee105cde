//! The worker-wide memory limit for block data in flight.
//!
//! A semaphore counts bytes. Each pooled buffer holds its permits until the last reference to its data is dropped.

mod permits;

use bytes::Bytes;
use parking_lot::Mutex;
use permits::{Permit, Permits};
use std::sync::Arc;
use tier::PIECE_BYTES;

/// Size of a full buffer, which holds one disk read or one message.
pub const BUFFER_BYTES: u64 = 1024 * 1024;
/// The smallest budget with which every kind of stream makes progress, a few pieces at a time.
pub const BUDGET_BYTES_MIN: u64 = 8 * BUFFER_BYTES;
/// Maximum number of idle buffers kept per size class. Further ones are freed.
const IDLE_BUFFERS_MAX: usize = 8;
/// Bytes per semaphore permit. It lets 32-bit permit counts cover large budgets.
const UNIT_BYTES: u64 = 1024;
/// When less than 1/N of the budget is free, streams use smaller chunks, so that slow readers, which hold on to their
/// chunks, leave memory for the others.
const PRESSURE_DIVISOR: u64 = 2;
/// Under pressure, a chunk is at most 1/N of the free memory.
const CHUNK_DIVISOR: u64 = 16;

/// Number of pooled buffer sizes: one piece, two, four, and so on up to a full buffer.
const SIZE_CLASSES: usize = (BUFFER_BYTES / PIECE_BYTES).ilog2() as usize + 1;

const _: () = assert!((BUFFER_BYTES / PIECE_BYTES).is_power_of_two());
const _: () = assert!(BUFFER_BYTES.is_multiple_of(PIECE_BYTES) && PIECE_BYTES.is_multiple_of(UNIT_BYTES));

/// Limits the bytes of block data in flight.
pub struct Budget {
    free: Arc<Permits>,
    total_bytes: u64,
    /// Idle buffers by size class. They are not cleared, because clearing costs as much as reading into them.
    idle: [[IdleSlot; IDLE_BUFFERS_MAX]; SIZE_CLASSES],
}

/// A place for one idle buffer. Callers skip a locked one instead of waiting.
type IdleSlot = Mutex<Option<Vec<u8>>>;

/// A part of the budget, released on drop.
pub struct MemoryPermit {
    _permit: Permit,
}

impl Budget {
    /// Creates a budget of at least [`BUDGET_BYTES_MIN`].
    pub fn new(total_bytes: u64) -> Arc<Budget> {
        let total_bytes = total_bytes.clamp(BUDGET_BYTES_MIN, 1 << 40);
        let permits = usize::try_from(total_bytes / UNIT_BYTES).expect("at most 2^30 units");
        Arc::new(Budget { free: Arc::new(Permits::new(permits)), total_bytes, idle: Default::default() })
    }

    pub fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// Returns the bytes currently in use.
    pub fn held_bytes(&self) -> u64 {
        self.total_bytes - self.free_bytes()
    }

    fn free_bytes(&self) -> u64 {
        u64::try_from(self.free.available()).unwrap_or(u64::MAX).saturating_mul(UNIT_BYTES).min(self.total_bytes)
    }

    /// Returns how much of `wanted_bytes` to transfer at once: all of it while memory is plentiful, and otherwise a
    /// smaller number of whole pieces, at least one.
    pub fn chunk_bytes(&self, wanted_bytes: u64) -> u64 {
        let free = self.free_bytes();
        if free >= self.total_bytes / PRESSURE_DIVISOR {
            return wanted_bytes;
        }
        let pieces = (free / CHUNK_DIVISOR / PIECE_BYTES).max(1);
        wanted_bytes.min(pieces * PIECE_BYTES)
    }

    /// Waits for `bytes`, capped at the whole budget. Cancel-safe.
    pub async fn acquire(&self, bytes: u64) -> MemoryPermit {
        let units = u32::try_from(bytes.min(self.total_bytes).div_ceil(UNIT_BYTES)).expect("at most 2^30 units");
        MemoryPermit { _permit: self.free.acquire(units).await }
    }

    /// Acquires `bytes` if they are free now.
    pub fn try_acquire(&self, bytes: u64) -> Option<MemoryPermit> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).ok()?;
        Some(MemoryPermit { _permit: self.free.try_acquire(units)? })
    }

    /// Waits for the budget and returns a buffer of `bytes`, at most [`BUFFER_BYTES`], with arbitrary contents.
    /// Cancel-safe.
    pub async fn buffer(self: &Arc<Budget>, bytes: u64) -> Buffer {
        assert!(bytes <= BUFFER_BYTES, "a buffer holds at most {BUFFER_BYTES} bytes, not {bytes}");
        let size = |bytes: u64| usize::try_from(bytes).expect("at most a MiB");
        // Small buffers are allocated exactly, because pooled ones would hold far more memory than data.
        let allocated_bytes = if bytes > PIECE_BYTES / 2 { bytes.next_power_of_two().max(PIECE_BYTES) } else { bytes };
        let permit = self.acquire(allocated_bytes).await;
        let idle = size_class(size(allocated_bytes))
            .and_then(|class| self.idle[class].iter().find_map(|slot| slot.try_lock()?.take()));
        let data = idle.unwrap_or_else(|| vec![0; size(allocated_bytes)]);
        Buffer { data, length: size(bytes), budget: Arc::clone(self), _permit: permit }
    }

    fn recycle(&self, data: Vec<u8>) {
        let Some(class) = size_class(data.len()) else { return };
        if let Some(mut slot) = self.idle[class].iter().find_map(|slot| slot.try_lock().filter(|slot| slot.is_none())) {
            *slot = Some(data);
        }
    }
}

/// Returns the size class of a buffer of `bytes`, or `None` if that size is not pooled.
fn size_class(bytes: usize) -> Option<usize> {
    (0..SIZE_CLASSES).find(|class| u64::try_from(bytes).is_ok_and(|bytes| bytes == PIECE_BYTES << class))
}

/// A buffer that holds its part of the budget.
pub struct Buffer {
    /// May be longer than `length`. The rest is unused.
    data: Vec<u8>,
    length: usize,
    budget: Arc<Budget>,
    _permit: MemoryPermit,
}

impl Buffer {
    /// Returns the contents for filling.
    pub fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.data[..self.length]
    }
    /// Converts the first `length` bytes without copying. The budget is released when the last clone is dropped.
    pub fn freeze(mut self, length: usize) -> Bytes {
        self.length = length;
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.data[..self.length]
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.budget.recycle(std::mem::take(&mut self.data));
    }
}

/// Externally allocated bytes with a permit attached.
struct Accounted {
    data: Bytes,
    _permit: MemoryPermit,
}

impl AsRef<[u8]> for Accounted {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl MemoryPermit {
    /// Ties this permit to `data` until its last clone is dropped.
    pub fn attach(self, data: Bytes) -> Bytes {
        Bytes::from_owner(Accounted { data, _permit: self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frozen_buffer_holds_its_budget_until_the_last_clone_is_dropped() {
        let budget = Budget::new(BUDGET_BYTES_MIN);
        let buffer = budget.buffer(BUFFER_BYTES).await;
        let bytes = buffer.freeze(10);
        let part = bytes.slice(3..5);
        drop(bytes);
        assert_eq!(budget.held_bytes(), BUFFER_BYTES);
        drop(part);
        assert_eq!(budget.held_bytes(), 0);
        let attached = budget.acquire(5).await.attach(Bytes::from_static(b"hello"));
        assert_eq!((budget.held_bytes(), attached.len()), (UNIT_BYTES, 5));
    }

    #[tokio::test]
    async fn chunks_shrink_as_the_budget_is_used_up() {
        let budget = Budget::new(64 * BUFFER_BYTES);
        assert_eq!(budget.chunk_bytes(BUFFER_BYTES), BUFFER_BYTES);
        let most = budget.acquire(60 * BUFFER_BYTES).await;
        assert_eq!(budget.chunk_bytes(BUFFER_BYTES), 4 * PIECE_BYTES);
        let rest = budget.acquire(4 * BUFFER_BYTES).await;
        assert_eq!(budget.chunk_bytes(BUFFER_BYTES), PIECE_BYTES);
        drop((most, rest));
        assert_eq!(budget.held_bytes(), 0);
    }
}
