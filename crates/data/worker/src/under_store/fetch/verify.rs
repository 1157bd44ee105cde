//! Verifies a single-block object that several fetches download, against the store's checksum of all of it.
//!
//! A miss of the first piece starts a check, and every later fetch of the block adds its range. The chunk that
//! completes a damaged object is withheld, so no reader gets all of it.

use super::RANGE_BYTES;
use crate::block_store::CorruptionFlag;
use crate::error::WorkerError;
use crate::master_client::resolve::ResolvedFile;
use crate::recent::Recent;
use parking_lot::Mutex;
use std::sync::Arc;
use types::BlockId;
use ufs::{Failure, ObjectChecksum, RangeChecksums, RangeDigest};

/// Number of objects whose checks are remembered.
const CHECKS_MAX: usize = 1_024;

pub struct ObjectChecks(Mutex<Recent<BlockId, Arc<ObjectCheck>>>);

#[derive(Default)]
struct ObjectCheck {
    ranges: Mutex<RangeChecksums>,
    /// Also reaches readers that bypass the cache, or that are not yet subscribed to the fetch that fails.
    corruption: CorruptionFlag,
}

/// One fetch's part in a check.
pub(super) struct RangeCheck {
    object: Arc<ObjectCheck>,
    digest: RangeDigest,
}

impl ObjectChecks {
    pub(super) fn new() -> ObjectChecks {
        ObjectChecks(Mutex::new(Recent::new(CHECKS_MAX)))
    }

    /// Returns the flag that a reader must watch after it has missed `piece`, if the object is being checked.
    pub fn watch(&self, file: &ResolvedFile, block: BlockId, piece: u32) -> Option<CorruptionFlag> {
        // A smaller object arrives in one response. The blocks of a larger one may go to different workers.
        if file.length <= RANGE_BYTES || file.length > file.block_bytes {
            return None;
        }
        let mut checks = self.0.lock();
        let known = checks.remove(&block).filter(|check| check.corruption.check().is_ok());
        let check = match piece {
            // Without a running fetch, the recorded ranges belong to an earlier download.
            0 => known.filter(|check| Arc::strong_count(check) > 1).unwrap_or_default(),
            _ => known?,
        };
        let flag = check.corruption.clone();
        checks.insert(block, check);
        Some(flag)
    }

    /// Adds a fetch that begins at the offset `start` to the block's check, if it has one.
    pub(super) fn join(&self, block: BlockId, checksum: ObjectChecksum, start: u64) -> Option<RangeCheck> {
        let object = self.0.lock().get(&block)?;
        object.corruption.check().ok()?;
        Some(RangeCheck { object, digest: RangeDigest::new(checksum, start) })
    }
}

impl RangeCheck {
    /// Records the next chunk. Fails, and tells the object's readers, if the object turns out to be damaged.
    pub fn record(&mut self, chunk: &[u8], to_error: impl FnOnce(Failure) -> WorkerError) -> Result<(), WorkerError> {
        self.digest.update(chunk);
        if let Err(failure) = self.object.ranges.lock().record(&self.digest) {
            self.object.corruption.set(&to_error(failure));
        }
        self.object.corruption.check()
    }
}
