//! Tells the readers of a cached copy that the under store has turned out to send corrupt data for it.

use crate::error::WorkerError;
use std::sync::{Arc, OnceLock};

/// Records that a copy of a block was filled from an under-store response that later failed its checksum. The
/// checksums of the pieces cannot show this, because they were computed from the corrupt bytes.
///
/// Clones share one flag, and do not keep the copy open.
#[derive(Clone, Default)]
pub struct CorruptionFlag(Arc<OnceLock<Box<WorkerError>>>);

impl CorruptionFlag {
    pub fn set(&self, error: &WorkerError) {
        self.0.get_or_init(|| Box::new(error.clone()));
    }

    /// Returns the response's error if the flag is set.
    pub fn check(&self) -> Result<(), WorkerError> {
        self.0.get().map_or(Ok(()), |error| Err(WorkerError::clone(error)))
    }

    pub fn is_same(&self, other: &CorruptionFlag) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
