//! Counts the block data that this process has received, so that a mount can show its own hit ratio.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

static HIT_BYTES: AtomicU64 = AtomicU64::new(0);
static MISSED_BYTES: AtomicU64 = AtomicU64::new(0);

/// Bytes that the clients in this process have read. Workers before 0.5.0 do not mark the hits that they send.
#[derive(Clone, Copy, Debug)]
pub struct ReceivedBytes {
    pub hit_bytes: u64,
    /// The under store sent these, on demand or in advance.
    pub missed_bytes: u64,
}

impl ReceivedBytes {
    pub fn total() -> ReceivedBytes {
        ReceivedBytes { hit_bytes: HIT_BYTES.load(Relaxed), missed_bytes: MISSED_BYTES.load(Relaxed) }
    }

    pub fn count_hit(bytes: u64) {
        HIT_BYTES.fetch_add(bytes, Relaxed);
    }

    pub fn count_miss(bytes: u64) {
        if bytes > 0 {
            MISSED_BYTES.fetch_add(bytes, Relaxed);
        }
    }
}
