//! Retains the last bytes of an upload in a ring, so that they can be sent again.
//!
//! Bytes are copied, because retaining the caller's buffer could hold memory budget that the caller needs for its next
//! write. Each slot of the ring is in reserved memory if the budget allows, and otherwise in a spill file.

use crate::upload::{Reservation, UploadBuffers};
use bytes::Bytes;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use tokio::task::spawn_blocking;

const SLOT_BYTES: u64 = 256 << 10;

pub(super) struct Tail {
    buffers: Option<Arc<dyn UploadBuffers>>,
    capacity_bytes: u64,
    /// Allocated as they are first used.
    slots: Vec<Slot>,
    spill: Option<Arc<File>>,
    /// The retained range of the upload.
    start: u64,
    end: u64,
}

enum Slot {
    Memory { data: Vec<u8>, _reservation: Option<Reservation> },
    Spilled,
}

impl Tail {
    pub fn new(retained_bytes: u64, buffers: Option<Arc<dyn UploadBuffers>>) -> Tail {
        let capacity_bytes = retained_bytes.next_multiple_of(SLOT_BYTES);
        Tail { buffers, capacity_bytes, slots: Vec::new(), spill: None, start: 0, end: 0 }
    }

    pub fn end(&self) -> u64 {
        self.end
    }

    /// Returns whether all bytes from `offset` to the end are retained.
    pub fn covers(&self, offset: u64) -> bool {
        (self.start..=self.end).contains(&offset)
    }

    /// Appends bytes. A failed spill only shortens the tail, because most uploads never need it.
    pub async fn push(&mut self, mut bytes: Bytes) {
        while !bytes.is_empty() {
            let position = self.end % self.capacity_bytes;
            let (index, within) = (to_usize(position / SLOT_BYTES), to_usize(position % SLOT_BYTES));
            let piece = bytes.split_to(bytes.len().min(to_usize(SLOT_BYTES) - within));
            self.end += u64::try_from(piece.len()).expect("a usize fits in u64");
            self.start = self.start.max(self.end.saturating_sub(self.capacity_bytes));
            if index == self.slots.len() {
                self.slots.push(match self.buffers.as_ref().map(|buffers| buffers.try_reserve(SLOT_BYTES)) {
                    Some(None) => Slot::Spilled,
                    granted => Slot::Memory { data: vec![0; to_usize(SLOT_BYTES)], _reservation: granted.flatten() },
                });
            }
            if let Slot::Memory { data, .. } = &mut self.slots[index] {
                data[within..][..piece.len()].copy_from_slice(&piece);
            } else if let Err(error) = self.spill(piece, position).await {
                tracing::debug!(%error, "cannot spill the tail of an HDFS write");
                self.start = self.end;
            }
        }
    }

    /// Returns the next bytes from `offset`, which the tail must cover.
    pub async fn read(&self, offset: u64) -> io::Result<Bytes> {
        let position = offset % self.capacity_bytes;
        let (index, within) = (to_usize(position / SLOT_BYTES), position % SLOT_BYTES);
        let length = to_usize((self.end - offset).min(SLOT_BYTES - within));
        if let Slot::Memory { data, .. } = &self.slots[index] {
            return Ok(Bytes::copy_from_slice(&data[to_usize(within)..][..length]));
        }
        let (file, mut data) = (self.spill.clone().expect("retained bytes were spilled"), vec![0; length]);
        spawn_blocking(move || file.read_exact_at(&mut data, position).map(|()| data.into())).await?
    }

    async fn spill(&mut self, piece: Bytes, position: u64) -> io::Result<()> {
        let (buffers, spill) = (self.buffers.clone().expect("only a budget refuses memory"), self.spill.clone());
        let write = move || {
            let file = spill.map_or_else(|| buffers.spill_file().map(Arc::new), Ok)?;
            let growth = u64::try_from(piece.len()).expect("a usize fits in u64");
            if !buffers.can_spare(&file, growth) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            file.write_all_at(&piece, position).map(|()| file)
        };
        self.spill = Some(spawn_blocking(write).await??);
        Ok(())
    }
}

fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).expect("the ring fits in memory")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::Semaphore;

    const RING_BYTES: u64 = 3 * SLOT_BYTES;

    struct Budget {
        slots: Arc<Semaphore>,
        has_disk: bool,
    }

    impl UploadBuffers for Budget {
        fn try_reserve(&self, _: u64) -> Option<Reservation> {
            Some(Box::new(self.slots.clone().try_acquire_owned().ok()?))
        }

        fn spill_file(&self) -> io::Result<File> {
            if self.has_disk { tempfile::tempfile() } else { Err(io::ErrorKind::StorageFull.into()) }
        }

        fn spill_dir(&self) -> &std::path::Path {
            "spills".as_ref()
        }
    }

    /// Returns a tail that has wrapped around into its second slot, and all the bytes that it was given.
    async fn filled(memory_slots: usize, has_disk: bool) -> (Tail, Vec<u8>) {
        let budget = Budget { slots: Arc::new(Semaphore::new(memory_slots)), has_disk };
        let mut tail = Tail::new(RING_BYTES, Some(Arc::new(budget)));
        let data: Vec<u8> = (0..251).cycle().take(to_usize(RING_BYTES + SLOT_BYTES + 1000)).collect();
        for chunk in data.chunks(100_003) {
            tail.push(Bytes::copy_from_slice(chunk)).await;
        }
        (tail, data)
    }

    async fn replay(tail: &Tail, mut offset: u64) -> Vec<u8> {
        assert!(tail.covers(offset));
        let mut replayed = Vec::new();
        while offset < tail.end() {
            let bytes = tail.read(offset).await.expect("a retained range");
            offset += u64::try_from(bytes.len()).expect("a length");
            replayed.extend(bytes);
        }
        replayed
    }

    #[tokio::test]
    async fn the_last_bytes_are_replayed_from_memory_and_disk() {
        for memory_slots in [0, 1, 3] {
            let (tail, data) = filled(memory_slots, true).await;
            let (start, end) = (tail.end() - RING_BYTES, tail.end());
            assert!(!tail.covers(start - 1) && !tail.covers(end + 1));
            for offset in [start, RING_BYTES, end - 1, end] {
                assert!(replay(&tail, offset).await == data[to_usize(offset)..], "{memory_slots} slots, at {offset}");
            }
        }
    }

    #[tokio::test]
    async fn a_failed_spill_shortens_the_tail() {
        let (tail, data) = filled(2, false).await;
        assert!(!tail.covers(RING_BYTES - 1));
        assert!(replay(&tail, RING_BYTES).await == data[to_usize(RING_BYTES)..]);
    }
}
