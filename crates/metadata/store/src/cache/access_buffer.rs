//! Buffers accesses from concurrent readers for a policy that needs exclusive access.

use super::Policy;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

/// Number of accesses that fit in the buffer (two cache lines). Further accesses are lost until it is drained.
const CAPACITY: usize = 32;

/// Recently accessed slots. Readers record under the segment's read lock, and the buffer is drained under its write
/// lock. The lock orders the two, so all atomics are relaxed.
pub(super) struct AccessBuffer {
    next: AtomicUsize,
    slots: [AtomicU32; CAPACITY],
}

impl AccessBuffer {
    pub(super) fn new() -> AccessBuffer {
        AccessBuffer { next: AtomicUsize::new(0), slots: std::array::from_fn(|_| AtomicU32::new(0)) }
    }

    /// Records an access to `slot`. Returns true after every [`CAPACITY`] accesses, when the caller should drain the
    /// buffer.
    pub(super) fn record(&self, slot: u32) -> bool {
        let index = self.next.fetch_add(1, Ordering::Relaxed);
        if let Some(cell) = self.slots.get(index) {
            cell.store(slot, Ordering::Relaxed);
        }
        (index + 1).is_multiple_of(CAPACITY)
    }

    /// Reports the buffered accesses to `policy`, in order. Every buffered slot is still occupied, because the buffer
    /// is drained before any slot is released.
    pub(super) fn drain_into(&self, policy: &mut dyn Policy) {
        let recorded = self.next.load(Ordering::Relaxed);
        if recorded == 0 {
            return;
        }
        for slot in &self.slots[..recorded.min(CAPACITY)] {
            policy.touched(slot.load(Ordering::Relaxed));
        }
        self.next.store(0, Ordering::Relaxed);
    }
}
