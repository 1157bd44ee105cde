//! Resolves a file again during a read, when the cached metadata may be stale.
//!
//! A generation's content never changes, but its location does: it can be persisted, renamed in the under store, or
//! become the start of an append.

use super::{BlockRead, Source};
use crate::error::WorkerError;
use crate::master_client::resolve::ResolvedFile;
use std::sync::Arc;

/// The refreshes that a read has used. Each kind is allowed once.
#[derive(Default)]
pub(super) struct Refreshes {
    pub(super) for_unpersisted_file: bool,
    for_changed_object: bool,
}

impl BlockRead {
    /// Refreshes a file that has no known location in the under store and cannot be read from the cache. It may have
    /// been persisted and evicted since it was resolved.
    pub(super) async fn refresh_unpersisted_file(&mut self) -> Result<(), WorkerError> {
        let block = self.spec.block;
        if self.file.is_cached_remnant {
            return Err(WorkerError::Superseded { block });
        }
        if self.refreshes.for_unpersisted_file {
            return Err(WorkerError::NotHere { block });
        }
        self.refreshes.for_unpersisted_file = true;
        let file = self.reads.resolver.refresh(&self.caller, block.container(), self.file.issuer).await?;
        if !self.can_continue_with(&file) {
            return Err(WorkerError::Superseded { block });
        }
        self.file = file;
        self.compute_range()
    }

    /// Continues in the generation that appends have made of this one, and returns whether there is one. It has taken
    /// over the cached blocks and the object, and the range of this read is the same in both.
    pub(super) fn follow_appends(&mut self) -> Result<bool, WorkerError> {
        let Some(successor) = self.reads.resolver.successor_of(&self.file) else { return Ok(false) };
        let Some(block) = successor.container.block(self.spec.block.index()) else { return Ok(false) };
        self.spec.block = block;
        self.spec.issuer = successor.issuer;
        self.spec.length = Some(self.end_offset - self.spec.offset);
        self.file = Arc::new(ResolvedFile { cacheable: self.file.cacheable, ..ResolvedFile::clone(&successor) });
        self.lease = None;
        self.source = Source::Cache;
        self.missed_at = None;
        self.refreshes.for_changed_object = false;
        self.compute_range().map(|()| true)
    }

    /// Refreshes the file if a fetch found its object changed or missing. If the generation has only moved, the read
    /// continues at the new location. In all other cases this returns `error`.
    pub(super) async fn refresh_after_failed_fetch(&mut self, error: WorkerError) -> Result<(), WorkerError> {
        if self.refreshes.for_changed_object || !matches!(error, WorkerError::Superseded { .. }) {
            return Err(error);
        }
        if self.follow_appends()? {
            return Ok(());
        }
        self.refreshes.for_changed_object = true;
        let Ok(file) = self.reads.resolver.refresh(&self.caller, self.spec.block.container(), self.file.issuer).await
        else {
            return Err(error);
        };
        if file.successor.is_some() {
            self.file = file;
            return self.follow_appends().map(drop);
        }
        if file.origin() == self.file.origin() || !self.can_continue_with(&file) {
            return Err(error);
        }
        self.file = file;
        self.lease = None;
        self.compute_range()
    }

    /// Returns whether refreshed metadata is consistent with the bytes that have been returned.
    fn can_continue_with(&self, file: &ResolvedFile) -> bool {
        let has_same_size = file.length == self.file.length && file.block_bytes == self.file.block_bytes;
        has_same_size || !self.has_returned_bytes()
    }
}
