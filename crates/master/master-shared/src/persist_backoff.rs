//! Per-file backoff after an under store rejects a persist.
//!
//! This is soft state of the leader. Failovers and lost or fenced workers do not increase the delay.

use hashbrown::HashMap;
use std::time::Duration;
use types::{Attempt, Backoff, ContainerId};

/// Failures count from 1, so the first delay is two seconds.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_millis(MAX_DELAY_MS));
const MAX_DELAY_MS: u64 = 60_000;
/// Maximum number of files tracked. More failures than this indicate a store outage, so untracked files get the longest
/// delay.
const MAX_FILES: usize = 100_000;

#[derive(Default)]
pub struct PersistBackoff {
    /// For each file, the last attempt that the store rejected and the number of rejected attempts.
    failures: HashMap<ContainerId, (Attempt, u32)>,
}

impl PersistBackoff {
    /// Resets the state when this master becomes the leader. The counts of an earlier leader are not carried over.
    pub fn reset(&mut self) {
        self.failures.clear();
    }

    /// Records that the store rejected an attempt, and returns the delay before the next one in milliseconds. An
    /// attempt that is reported twice counts once.
    pub fn record_failure(&mut self, container: ContainerId, attempt: Attempt) -> u64 {
        if self.failures.len() >= MAX_FILES && !self.failures.contains_key(&container) {
            return MAX_DELAY_MS;
        }
        let (last, count) = self.failures.entry(container).or_insert((Attempt(0), 0));
        if *last != attempt {
            (*last, *count) = (attempt, *count + 1);
        }
        u64::try_from(BACKOFF.delay(*count).as_millis()).unwrap_or(MAX_DELAY_MS)
    }

    /// Forgets a file that was persisted or no longer needs to be.
    pub fn forget(&mut self, container: ContainerId) {
        self.failures.remove(&container);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_store_failures_increase_the_delay() {
        let (mut backoff, file) = (PersistBackoff::default(), ContainerId(1));
        assert_eq!(
            backoff.record_failure(file, Attempt(9)),
            2_000,
            "the eight attempts that failovers ended are not counted"
        );
        assert_eq!(backoff.record_failure(file, Attempt(9)), 2_000, "a duplicate report counts once");
        let next: Vec<u64> = (12..18).map(|attempt| backoff.record_failure(file, Attempt(attempt))).collect();
        assert_eq!(next, [4_000, 8_000, 16_000, 32_000, 60_000, 60_000]);
        assert_eq!(backoff.record_failure(ContainerId(2), Attempt(1)), 2_000, "each file has its own count");
        backoff.forget(file);
        assert_eq!(backoff.record_failure(file, Attempt(18)), 2_000);
        backoff.reset();
        assert_eq!(backoff.record_failure(file, Attempt(19)), 2_000);
    }

    #[test]
    fn untracked_files_get_the_longest_delay() {
        let mut backoff = PersistBackoff::default();
        for number in 0..u64::try_from(MAX_FILES).expect("fits") {
            backoff.record_failure(ContainerId(number), Attempt(1));
        }
        assert_eq!(backoff.record_failure(ContainerId(u64::MAX), Attempt(1)), MAX_DELAY_MS);
        assert_eq!(backoff.failures.len(), MAX_FILES);
    }
}
