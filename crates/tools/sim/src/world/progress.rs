//! Checks that calls complete while the faults of a degraded run last.

use super::*;

/// The longest time without progress. It covers the hand-over by a leader that is cut off from the store.
const PROGRESS_WITHIN_US: u64 = 20_000_000;

/// A count of completed work, and the time at which it last grew.
pub(super) struct Progress {
    count: u64,
    at_us: u64,
}

impl World {
    pub(super) fn check_calls_complete(&mut self) -> Result<(), Failure> {
        let mut counts = BTreeMap::new();
        for (dir, history) in self.workload.histories() {
            let done = history.records.iter().filter(|record| record.call.is_mutation() && record.returned.is_some());
            counts.insert(format!("change in {}", dir.name), done.count() as u64);
        }
        if self.plan.workers > 0 {
            counts.insert("read of a file".to_owned(), self.workers.workload.read_bytes);
            counts.insert("write of a file".to_owned(), self.workers.workload.written_files);
        }
        let at_us = self.timeline.now_us();
        for (work, count) in counts {
            let progress = self.progress.entry(work.clone()).or_insert(Progress { count, at_us });
            if count > progress.count {
                *progress = Progress { count, at_us };
            } else if at_us - progress.at_us > PROGRESS_WITHIN_US {
                let message = format!("no {work} has completed since {} ms", progress.at_us / 1000);
                return Err(Failure::new(Kind::NoProgress, message));
            }
        }
        Ok(())
    }
}
