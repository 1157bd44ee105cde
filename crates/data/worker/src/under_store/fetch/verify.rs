//! Verifies a single-block object that several fetches download, against the store's checksum of all of it.
//!
//! A miss of the first piece starts a check, and every later fetch of the block adds its range. The chunk that
//! completes a damaged object is withheld, so no reader gets all of it.

use super::{Fetcher, RANGE_BYTES};
use crate::block_store::CorruptionFlag;
use crate::error::WorkerError;
use crate::master_client::resolve::ResolvedFile;
use crate::recent::Recent;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use types::BlockId;
use ufs::{Failure, ObjectChecksum, RangeChecksums, RangeDigest};

/// Number of objects whose checks are remembered.
const CHECKS_MAX: usize = 1_024;

pub struct ObjectChecks(Mutex<Recent<BlockId, Arc<ObjectCheck>>>);

#[derive(Default)]
struct ObjectCheck {
    ranges: Mutex<RangeChecksums>,
    /// Counts a byte again if it is downloaded again.
    recorded_bytes: AtomicU64,
    /// Also reaches readers that bypass the cache, or that are not yet subscribed to the fetch that fails.
    corruption: CorruptionFlag,
}

/// One fetch's part in a check.
pub(super) struct RangeCheck {
    object: Arc<ObjectCheck>,
    digest: RangeDigest,
}

impl Fetcher {
    /// Returns whether no checksum can reject the `cached_bytes` that a partly cached block had before this call.
    ///
    /// A check that has not seen all of those bytes cannot complete, because they are not fetched again. It ends here.
    /// That is the usual case for a columnar file, whose footer is read before its start.
    pub fn settle_checks(&self, block: BlockId, cached_bytes: u64) -> bool {
        // A single response with the whole object is verified at its end.
        if !self.inner.running.lock().of_block(block).is_empty() {
            return false;
        }
        let mut checks = self.inner.checks.0.lock();
        let may_complete = |check: &Arc<ObjectCheck>| {
            Arc::strong_count(check) > 1 || check.recorded_bytes.load(Ordering::Relaxed) >= cached_bytes
        };
        if checks.peek(&block).is_some_and(may_complete) {
            return false;
        }
        checks.remove(&block).is_none_or(|check| check.corruption.check().is_ok())
    }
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
        self.object.recorded_bytes.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        if let Err(failure) = self.object.ranges.lock().record(&self.digest) {
            self.object.corruption.set(&to_error(failure));
        }
        self.object.corruption.check()
    }
}
