//! The uploads that wait for their due time. No operation scans the whole schedule.

use std::collections::BTreeSet;
use types::{AgeMs, ContainerId};

/// Indexes the scheduled uploads both by due time and by file. A file may have several due times.
#[derive(Default)]
pub(super) struct Schedule {
    by_time: BTreeSet<(AgeMs, ContainerId)>,
    by_file: BTreeSet<(ContainerId, AgeMs)>,
}

impl Schedule {
    pub fn len(&self) -> usize {
        self.by_time.len()
    }

    pub fn insert(&mut self, due: AgeMs, container: ContainerId) {
        self.by_time.insert((due, container));
        self.by_file.insert((container, due));
    }

    /// Removes and returns the earliest entry, if it is due at `now`.
    pub fn pop_due(&mut self, now: AgeMs) -> Option<ContainerId> {
        let &(due, container) = self.by_time.first().filter(|(due, _)| *due <= now)?;
        self.by_time.pop_first();
        self.by_file.remove(&(container, due));
        Some(container)
    }

    pub fn cancel(&mut self, container: ContainerId) {
        for (_, due) in self.by_file.extract_if((container, AgeMs(0))..=(container, AgeMs(u64::MAX)), |_| true) {
            self.by_time.remove(&(due, container));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pops_in_due_order_and_cancel_removes_all_entries_of_a_file() {
        let mut schedule = Schedule::default();
        for (due, container) in [(30, 1), (0, 2), (20, 3), (25, 2), (40, 4)] {
            schedule.insert(AgeMs(due), ContainerId(container));
        }
        schedule.cancel(ContainerId(2));
        let due: Vec<_> = std::iter::from_fn(|| schedule.pop_due(AgeMs(30))).collect();
        assert_eq!(due, [ContainerId(3), ContainerId(1)]);
        assert_eq!((schedule.len(), schedule.by_file.len()), (1, 1));
    }
}
