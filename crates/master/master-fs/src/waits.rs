//! Attributes the time that metadata calls wait for an under store to their user and directory.

use crate::FileSystem;
use crate::freshness::Demand;
use meta::{ResolvedInode, Status};
use std::time::Duration;
use types::{Activity, Monotonic, RateKind};

/// A shorter call was served from memory or a local directory, and is not worth the history's lock.
const WAIT_MIN: Duration = Duration::from_micros(200);

#[derive(Clone, Copy)]
pub(crate) enum Wait {
    /// Known metadata was checked, or a name turned out to be missing. A longer freshness avoids both.
    Recheck,
    /// The metadata was unknown.
    Store,
}

impl Wait {
    pub fn for_listing(directory: &Status, demand: Demand) -> Wait {
        let is_known = directory.spot.inode.directory().is_some_and(|directory| directory.loaded);
        if is_known && !demand.is_key_listing { Wait::Recheck } else { Wait::Store }
    }
}

impl FileSystem {
    /// Records a wait for `entry` that began at `since`. A file counts under its directory.
    pub(crate) fn record_wait(&self, user: &str, entry: &ResolvedInode, wait: Wait, since: Monotonic) {
        let shared = self.shared();
        let waited = shared.clock.monotonic() - since;
        if waited < WAIT_MIN {
            return;
        }
        let wait_us = Activity::micros(waited);
        let is_limited = !shared.rates.limits.delaying(entry.mount, &[RateKind::StoreRequests], waited).is_empty();
        let activity = match wait {
            _ if is_limited => Activity { limit_wait_us: wait_us, ..Activity::default() },
            Wait::Recheck => Activity { rechecks: 1, recheck_wait_us: wait_us, ..Activity::default() },
            Wait::Store => Activity { store_wait_us: wait_us, ..Activity::default() },
        };
        let parent = entry.path.parent().filter(|_| !entry.inode.is_directory());
        shared.record_activity(user, parent.as_ref().unwrap_or(&entry.path), activity);
    }
}
