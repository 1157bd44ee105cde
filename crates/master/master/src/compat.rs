//! The names that earlier releases exported. They are hidden from the documentation, and our code does not use them.

pub use crate::harness as rig;

pub(crate) mod harness_names {
    pub use crate::harness::Download as Visit;
    pub use crate::harness::Harness as Rig;
    pub use crate::harness::Installer as Place;
    pub use crate::harness::ResponseFuture as Answering;
    pub use crate::harness::SnapshotSink as Arrivals;
    pub use crate::harness::TaskFuture as Work;
    pub use crate::harness::TaskId as JobId;
    pub use crate::harness::UfsTask as Job;
}

#[doc(hidden)]
impl crate::harness::Harness {
    pub fn is_unfinished(&self) -> bool {
        self.has_pending_work()
    }

    pub fn look<R>(
        &self,
        read_local: impl FnMut(&dyn meta::Read) -> Result<R, meta::StoreError>,
    ) -> Result<R, crate::Error> {
        self.read_local(read_local)
    }
}
