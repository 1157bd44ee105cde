//! Writes replacement data into corrupt unpersisted blocks.

use super::disk::{DISK_TIMEOUT, FAILOVER_TIMEOUT};
use super::{BlockStore, Lease, Lookup, scan};
use crate::error::WorkerError;
use crate::metrics::namespaces::RemovalCause;
use bytes::Bytes;
use std::sync::Arc;
use types::BlockId;

impl BlockStore {
    /// Returns the next corrupt unpersisted block after `last`, with its known corrupt pieces.
    pub fn next_corrupt_block(&self, last: Option<BlockId>) -> Option<(BlockId, Vec<u32>)> {
        self.inner.state.lock().corrupt.next_after(last)
    }

    /// Moves the files of a block that cannot be opened to `damaged/`, as the next start would. This makes way for a
    /// replacement and keeps the data for manual recovery.
    pub async fn quarantine(&self, block: BlockId) -> Result<(), WorkerError> {
        let inner = &self.inner;
        let Lookup::Closed { copy, dir, guard, .. } = inner.lookup(block) else { return Ok(()) };
        let shared = Arc::clone(inner);
        let move_files = move || scan::quarantine(shared.io.as_ref(), shared.dir(dir), copy, "it cannot be opened");
        inner.on_disk(dir, DISK_TIMEOUT, move_files).await?;
        let mut state = inner.state.lock();
        if state.is_current(copy) {
            inner.remove_block(&mut state, block, RemovalCause::Damaged);
            state.corrupt.add(block, 0);
        }
        drop(state);
        drop(guard);
        Ok(())
    }

    /// Deletes the quarantined files of a block, after it was repaired or persisted, or its file was removed.
    pub async fn remove_quarantined(&self, block: BlockId) {
        for dir in self.inner.working_directories() {
            let shared = Arc::clone(&self.inner);
            let remove = move || {
                for (_, path) in
                    scan::quarantined_files(shared.io.as_ref(), shared.dir(dir)).filter(|(other, _)| *other == block)
                {
                    let _ = shared.io.remove(&path);
                }
            };
            // The next start finds any files that remain.
            let _ = self.inner.on_disk(dir, FAILOVER_TIMEOUT, remove).await;
        }
        self.inner.state.lock().corrupt.remove(block, 0..u32::MAX);
    }
}

impl Lease {
    /// Rewrites a corrupt piece. Fails if the disk fails or `data` does not match the piece's length and checksum.
    pub async fn repair(&self, piece: u32, data: Bytes) -> Result<(), WorkerError> {
        let (block, range) = (self.id(), self.range_of(piece));
        let crc = self.block.table.lock().checksums.of_piece(piece);
        let has_full_length = u64::try_from(data.len()) == Ok(range.end - range.start);
        let file = self.block.file.lock().clone().filter(|_| has_full_length && rpc::crc32c(&data) == crc);
        let Some(file) = file else { return Err(WorkerError::Damaged { block, offset: range.start }) };
        let (inner, dir) = (&self.inner, self.block.dir);
        let path = inner.dir(dir).data(self.block.copy);
        let write = move || {
            let written = file.write_at(&data, range.start).and_then(|()| file.sync());
            written.map_err(|error| WorkerError::disk("write", &path, error))
        };
        let written = inner.on_disk(dir, FAILOVER_TIMEOUT, write).await?;
        written.inspect_err(|error| inner.write_failed(dir, error))?;
        inner.state.lock().corrupt.remove(block, piece..piece + 1);
        Ok(())
    }
}
