//! Support for callers that keep files open for a long time, such as a mount.

use super::plan::BlockRange;
use super::selector::Selector;
use crate::{FileStatus, FileSystem, LocalCopy, Result, VerifiedCopy};
use std::collections::HashSet;

impl FileSystem {
    /// Returns a descriptor of a file that has one block, if a worker on this host has an intact copy of all of it.
    /// A persisted file of at most 128 KiB has none, because it shares a file with other blocks.
    ///
    /// Cost: reads the whole copy, unless it is the one that `known` identifies.
    pub async fn local_copy(&self, status: FileStatus, known: Option<VerifiedCopy>) -> Option<LocalCopy> {
        let mut file = self.open_generation(status).ok()?;
        *file.expects_miss.get_mut() = false;
        let [block] = &file.status.blocks[..] else { return None };
        if !file.may_lease(0) {
            return None;
        }
        // A read leases the block if it can.
        file.fetch(first_byte(&file.status, 0)).await.ok()?;
        let lease = file.leases.lock().pop().filter(|lease| lease.is_whole())?;
        let copy = LocalCopy::new(lease, block.block, block.length, known).await;
        copy.inspect_err(|error| tracing::warn!(path = %file.status.path, %error, "cannot verify the local copy")).ok()
    }

    /// Reads one byte from each worker that serves a block of the file. A worker that has authorized a read keeps
    /// serving that user and file while no master responds.
    pub async fn authorize_reads(&self, status: FileStatus) -> Result<()> {
        let (file, mut authorized) = (self.open_generation(status)?, HashSet::new());
        for index in 0..file.status.blocks.len() {
            let part = first_byte(&file.status, index);
            if Selector::positioned(&file)
                .all_candidates(part)
                .await?
                .front()
                .is_some_and(|first| authorized.insert(first.worker))
            {
                file.fetch(part).await?;
            }
        }
        Ok(())
    }
}

fn first_byte(file: &FileStatus, index: usize) -> BlockRange {
    BlockRange { index, block: file.blocks[index].block, offset: 0, length: 1 }
}
