//! The names that earlier releases exported. They are hidden from the documentation, and our code does not use them.

#[cfg(any(test, feature = "test-support"))]
pub use crate::FaultTarget as On;
pub use crate::FileSystemSpace as Space;
pub use crate::ListedEntry as Found;
pub use crate::RateLimit as Pace;
pub use crate::ReloadedSettings as Reread;
pub use crate::SettingsLoader as Rereads;
#[cfg(feature = "test-support")]
pub use crate::harness as rig;

#[cfg(feature = "test-support")]
pub(crate) mod harness_names {
    pub use crate::harness::ChunkStream as Arriving;
    pub use crate::harness::CollectedResponse as Whole;
    pub use crate::harness::Harness as Rig;
    pub use crate::harness::MasterChannel as Wire;
    pub use crate::harness::MountInfo as MountFacts;
    pub use crate::harness::PendingResponse as Served;
    pub use crate::harness::Transports as Ways;
}

#[cfg(feature = "test-support")]
#[doc(hidden)]
impl crate::harness::Harness {
    pub fn live_until(&self, since_start: std::time::Duration) {
        self.run_until(since_start)
    }
}
