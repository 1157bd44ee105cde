//! Divides the memory budget into fixed shares, so that no kind of work can starve another.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Size of the largest read or write request, and of the chunks exchanged with workers.
pub(crate) const REQUEST_BYTES: u32 = 1 << 20;
pub(crate) const CHUNK_BYTES: u64 = REQUEST_BYTES as u64;

/// The shares add up to about three quarters. The rest covers threads, connections, handles and allocator overhead.
pub(crate) struct Budget {
    pub node_bytes: usize,
    /// For the pages of earlier listings. They share most of their entries with the nodes.
    pub page_bytes: usize,
    /// Without a reservation, a reader does not prefetch.
    pub prefetch: Pool,
    /// Without a reservation, a writer spools instead of streaming.
    pub streams: Pool,
    /// Without a reservation, a writer waits while its chunk is sent.
    pub write_behind: Pool,
    /// Copies to and from the spool wait for a reservation, as do read and write requests.
    pub copies: Pool,
    pub reads: Pool,
    pub writes: Pool,
}

impl Budget {
    pub fn new(total_bytes: u64) -> Budget {
        let share = |parts_of_32| to_usize(total_bytes / 32 * parts_of_32);
        let pool = |parts_of_32| Pool(Arc::new(Semaphore::new(share(parts_of_32).min(Semaphore::MAX_PERMITS))));
        Budget {
            node_bytes: share(8),
            page_bytes: share(2),
            prefetch: pool(8),
            streams: pool(4),
            write_behind: pool(1),
            copies: pool(2),
            reads: pool(1),
            writes: pool(1),
        }
    }
}

/// One share of the budget.
pub(crate) struct Pool(Arc<Semaphore>);

/// Bytes taken from a [`Pool`] until this is dropped.
pub(crate) type Reservation = OwnedSemaphorePermit;

impl Pool {
    /// Returns the semaphore, which has one permit per byte.
    pub fn semaphore(&self) -> Arc<Semaphore> {
        self.0.clone()
    }

    pub async fn reserve(&self, bytes: u64) -> Reservation {
        self.0.clone().acquire_many_owned(to_u32(bytes)).await.expect("the semaphore is never closed")
    }

    pub fn try_reserve(&self, bytes: u64) -> Option<Reservation> {
        self.0.clone().try_acquire_many_owned(to_u32(bytes)).ok()
    }
}

pub(crate) fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).expect("usize has 64 bits")
}

pub(crate) fn to_u32(buffer_bytes: u64) -> u32 {
    u32::try_from(buffer_bytes).expect("a buffer is smaller than 4 GiB")
}

pub(crate) fn length_of(data: &[u8]) -> u64 {
    u64::try_from(data.len()).expect("usize has 64 bits")
}
