//! Remembers which drafts were committed, so that a writer can learn the outcome after the generation is gone.
//!
//! A commit is recorded as the outcome of an operation whose id derives from the container, and expires like one.

use crate::entry::LEVEL_SESSIONS;
use crate::record::OperationRecord;
use crate::reject::Reject;
use crate::step::Step;
use types::{ContainerId, OperationId};

/// The upper half of the derived operation ids: `GFSDRAFT` in ASCII.
const RESERVED: u128 = 0x4746_5344_5241_4654;

/// Returns the operation that has an outcome if `draft` was committed, from [`LEVEL_SESSIONS`] on.
pub fn commit_operation(draft: ContainerId) -> OperationId {
    OperationId(RESERVED << u64::BITS | u128::from(draft.0))
}

impl Step<'_, '_> {
    pub fn record_commit(&mut self, draft: ContainerId) {
        if self.counters.rules >= LEVEL_SESSIONS {
            let record = OperationRecord { inode: None, mount: None, pending: None, age: self.age, failure: None };
            self.record_outcome(commit_operation(draft), &record);
        }
    }

    /// Rejects an operation id with which a client could make another user's draft appear committed.
    pub fn check_operation_id(&self, operation: OperationId) -> Result<(), Reject> {
        if self.counters.rules >= LEVEL_SESSIONS && operation.0 >> u64::BITS == RESERVED {
            return Err(Reject::Invalid(format!("{operation} is reserved; choose operation ids at random")));
        }
        Ok(())
    }
}
