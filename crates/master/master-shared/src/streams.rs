//! Tracks the files that workers report as being written, so that the master does not expire them as abandoned.

mod official;

pub use official::{OfficialWrites, StreamKind};

use hashbrown::HashMap;
use std::time::Duration;
use types::{ContainerId, Monotonic};

/// The maximum number of tracked streams. At the limit, expired streams are dropped to make space for new ones.
const STREAMS_MAX: usize = 1_000_000;
/// How long a stream counts as live after its last report.
pub const STREAM_LIVE: Duration = Duration::from_secs(600);

#[derive(Default)]
pub struct Streams {
    pub official: OfficialWrites,
    last_report: HashMap<ContainerId, Monotonic>,
}

impl Streams {
    pub fn record_report(&mut self, container: ContainerId, now: Monotonic) {
        if self.last_report.len() >= STREAMS_MAX {
            self.last_report.retain(|_, last| now - *last < STREAM_LIVE);
        }
        if self.last_report.len() < STREAMS_MAX {
            self.last_report.insert(container, now);
        }
    }

    /// Stops tracking the stream of a deleted file.
    pub fn forget(&mut self, container: ContainerId) {
        self.last_report.remove(&container);
        self.official.forget(container);
    }

    pub fn is_live(&self, container: ContainerId, now: Monotonic) -> bool {
        self.last_report.get(&container).is_some_and(|last| now - *last < STREAM_LIVE)
    }
}
