//! The names that earlier releases exported. They are hidden from the documentation, and our code does not use them.

use crate::fsck::{Finding, Fsck};
use master_shared::error::Error;

#[doc(hidden)]
impl Fsck {
    pub fn look(&self, on_finding: impl FnMut(&Finding), progress: impl FnMut(u64)) -> Result<u64, Error> {
        self.check(on_finding, progress)
    }

    pub fn objection(&self) -> Option<String> {
        self.repair_refusal()
    }
}
