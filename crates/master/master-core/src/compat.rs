//! The names that earlier releases exported. They are hidden from the documentation, and our code does not use them.

pub use crate::LoadRequest as Want;
pub use crate::MAX_REQUESTS as REQUESTS;
pub use crate::PeerStatus as Said;
pub use crate::TaskError as JobError;
pub use crate::TaskId as JobId;
pub use crate::TaskOutput as JobOk;
pub use crate::TreeTask as TreeJob;
pub use crate::UfsTask as Job;

#[doc(hidden)]
impl crate::Core {
    pub fn is_alone(&self) -> bool {
        self.is_single_master()
    }

    pub fn is_unfinished(&self) -> bool {
        self.has_pending_work()
    }

    pub fn leave(&mut self, is_started: bool) -> Option<Vec<(journal::Outgoing, types::LogIndex)>> {
        self.step_down(is_started)
    }

    pub fn tail(&self) -> u64 {
        self.unflushed_entries()
    }

    pub fn gathers(&self) -> bool {
        self.is_batching()
    }
}
