//! Holds the content of previews until a worker resolves the file.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use types::{ContainerId, Monotonic, RecentMap};

/// Maximum previews in flight. It bounds the data that passes through the master.
const REQUESTS_MAX: usize = 32;
/// The table holds the content of at most twice this many files.
const HELD_FILES: usize = 64;
/// The table remembers at most twice this many resolved files.
const RESOLVED_FILES: usize = 10_000;
/// How long content waits for its reader.
const LIFETIME: Duration = Duration::from_secs(10);

pub struct Previews {
    requests: Semaphore,
    files: Mutex<Files>,
}

struct Files {
    held: RecentMap<ContainerId, Held>,
    /// A worker may cache these files without having reported it, and may read them without resolving them again.
    resolved: RecentMap<ContainerId, ()>,
}

struct Held {
    content: Vec<u8>,
    expiry: Monotonic,
}

impl Default for Previews {
    fn default() -> Previews {
        let files = Files { held: RecentMap::new(HELD_FILES), resolved: RecentMap::new(RESOLVED_FILES) };
        Previews { requests: Semaphore::new(REQUESTS_MAX), files: Mutex::new(files) }
    }
}

impl Previews {
    /// Returns the right to send a preview, unless too many are in flight.
    pub(super) fn admit(&self) -> Option<SemaphorePermit<'_>> {
        self.requests.try_acquire().ok()
    }

    /// Returns whether the file was recently previewed, or resolved by a worker.
    pub(super) fn has_seen(&self, container: ContainerId) -> bool {
        let files = self.files.lock();
        files.held.peek(&container).is_some() || files.resolved.peek(&container).is_some()
    }

    pub(super) fn hold(&self, container: ContainerId, content: Vec<u8>, now: Monotonic) {
        self.files.lock().held.insert(container, Held { content, expiry: now + LIFETIME });
    }

    /// Records that a worker has resolved a file, and removes and returns the content that waits for it.
    pub fn take(&self, container: ContainerId, now: Monotonic) -> Option<Vec<u8>> {
        let mut files = self.files.lock();
        files.resolved.insert(container, ());
        files.held.remove(&container).filter(|held| now < held.expiry).map(|held| held.content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_is_taken_once_and_only_within_its_lifetime() {
        let previews = Previews::default();
        let now = Monotonic::default();
        previews.hold(ContainerId(1), vec![1], now);
        previews.hold(ContainerId(2), vec![2], now);
        assert_eq!(previews.take(ContainerId(1), now), Some(vec![1]));
        assert_eq!(previews.take(ContainerId(1), now), None);
        assert_eq!(previews.take(ContainerId(2), now + LIFETIME), None);
        assert!(previews.has_seen(ContainerId(1)));
        assert!(!previews.has_seen(ContainerId(3)));
    }
}
