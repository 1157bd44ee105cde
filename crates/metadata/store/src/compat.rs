//! The names that earlier releases exported. They are hidden from the documentation, and our code does not use them.

pub use crate::invalidate_live_bitmap as forget_live;
pub use crate::is_internal_record as is_own;

#[cfg(any(test, feature = "test-support"))]
pub(crate) mod conformance_names {
    pub use crate::conformance::FrozenClock as StillClock;
    pub use crate::conformance::Harness as Rig;
    pub use crate::conformance::race_flushes_with_commits as flushes_beside_commits;
}

#[cfg(any(test, feature = "test-support"))]
#[doc(hidden)]
impl crate::MemoryDisk {
    pub fn is_dark(&self) -> bool {
        self.is_powered_off()
    }
}

#[doc(hidden)]
impl crate::RocksStore {
    pub fn settle(&self) -> Result<(), meta::StoreError> {
        self.wait_for_compaction()
    }
}
