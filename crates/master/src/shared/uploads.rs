//! Tracks the uploads that may complete in a store at any moment, so that renames and deletes can wait for them.
//!
//! This is soft state of the leader. Only a reported success ends an upload immediately: a store may execute a request
//! after the worker that sent it has died or reported a failure.

use hashbrown::HashMap;
use meta::{Read, StoreError};
use std::time::Duration;
use types::{AgeMs, ContainerId, IntentId, Monotonic, MountId};

/// How long after the last report of an upload the store may still execute one of its requests. A worker that is
/// completing an upload reports it every second. A request that it sent before it died is executed within moments, or
/// never.
pub const COMPLETION_WINDOW: Duration = Duration::from_secs(5);
/// Maximum number of files with tracked uploads. Beyond that, an upload is assumed at every key.
const MAX_TRACKED_FILES: usize = 100_000;
/// Maximum incomplete files, and pending persists, that a new leader examines. With more, it assumes an upload at every
/// key.
const INHERITED_MAX: usize = 1_000;

struct Upload {
    mount: MountId,
    key: String,
    last_reported: Monotonic,
}

impl Upload {
    fn may_complete(&self, now: Monotonic) -> bool {
        now - self.last_reported < COMPLETION_WINDOW
    }
}

#[derive(Default)]
pub struct Uploads {
    by_container: HashMap<ContainerId, Vec<Upload>>,
    /// Until this time, there may be uploads that are not tracked.
    untracked_until: Monotonic,
    /// Whether some uploads are missing from `by_container`.
    is_partial: bool,
    /// The keys of running renames and deletes. No upload may complete at or below them.
    fences: HashMap<IntentId, (MountId, String)>,
}

impl Uploads {
    /// Resets the state when this master becomes the leader. The previous leader may have allowed any open write to
    /// complete.
    pub fn start_leading(&mut self, read: &dyn Read, now: Monotonic) {
        *self = Uploads::default();
        if !self.inherit(read, now).unwrap_or(false) {
            (self.untracked_until, self.is_partial) = (now + COMPLETION_WINDOW, true);
        }
    }

    /// Records every open write that may reach a store. Returns false if there are too many to examine.
    fn inherit(&mut self, read: &dyn Read, now: Monotonic) -> Result<bool, StoreError> {
        let incomplete = meta::incomplete_before(read, AgeMs(u64::MAX), None, INHERITED_MAX)?;
        for (_, container) in &incomplete {
            if let Some(status) = meta::by_container(read, *container)?
                && status.spot.inode.file().is_some_and(|file| file.write_type != types::WriteType::MustCache)
            {
                self.record(*container, status.spot.mount, &status.spot.key, now);
            }
        }
        for intent in meta::intents(read)? {
            if let meta::IntentKind::Publish { key, container, .. } = intent.kind {
                self.record(container, intent.mount, &key, now);
            }
        }
        let persists = meta::persists(read, None, INHERITED_MAX)?;
        for (container, persist) in persists.iter().filter(|(_, persist)| persist.granted || persist.uncertain) {
            self.record(*container, persist.mount, &persist.key, now);
        }
        Ok(incomplete.len().max(persists.len()) < INHERITED_MAX)
    }

    pub fn fence(&mut self, intent: IntentId, mount: MountId, key: &str) {
        self.fences.insert(intent, (mount, key.to_owned()));
    }

    pub fn lift_fence(&mut self, intent: IntentId) {
        self.fences.remove(&intent);
    }

    /// Records an upload that is about to complete. Returns false, and records nothing, if its key is fenced.
    pub fn admit(&mut self, container: ContainerId, mount: MountId, key: &str, now: Monotonic) -> bool {
        let is_free = !self.fences.values().any(|(fenced, root)| *fenced == mount && is_within(key, root));
        if is_free {
            self.record(container, mount, key, now);
        }
        is_free
    }

    /// Records that an upload to this key may complete from now on.
    pub fn record(&mut self, container: ContainerId, mount: MountId, key: &str, now: Monotonic) {
        if self.by_container.len() >= MAX_TRACKED_FILES {
            self.is_partial = true;
            self.by_container.retain(|_, uploads| uploads.iter().any(|upload| upload.may_complete(now)));
        }
        if self.by_container.len() >= MAX_TRACKED_FILES {
            self.untracked_until = now + COMPLETION_WINDOW;
            return;
        }
        let uploads = self.by_container.entry(container).or_default();
        match uploads.iter_mut().find(|upload| upload.mount == mount && upload.key == key) {
            Some(upload) => upload.last_reported = now,
            None => uploads.push(Upload { mount, key: key.to_owned(), last_reported: now }),
        }
    }

    /// Removes the uploads of a file, after its worker has reported the outcome.
    pub fn finish(&mut self, container: ContainerId) {
        self.by_container.remove(&container);
    }

    /// Returns whether an upload may complete at this key or, if it is a directory's key, below it. Scans every tracked
    /// upload.
    pub fn may_complete(&self, mount: MountId, key: &str, now: Monotonic) -> bool {
        let mut all = self.by_container.values().flatten();
        now < self.untracked_until
            || all.any(|upload| upload.mount == mount && upload.may_complete(now) && is_within(&upload.key, key))
    }

    /// Returns whether a tracked upload of this file may still complete.
    pub fn is_completing(&self, container: ContainerId, now: Monotonic) -> bool {
        self.by_container.get(&container).is_some_and(|uploads| uploads.iter().any(|upload| upload.may_complete(now)))
    }

    /// Whether an upload of this file may have completed without a report.
    pub fn may_have_completed(&self, container: ContainerId) -> bool {
        self.is_partial || self.by_container.contains_key(&container)
    }
}

fn is_within(key: &str, root: &str) -> bool {
    key == root || (root.ends_with('/') && key.starts_with(root))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upload_may_complete_until_it_succeeds_or_its_reports_stop() {
        let at = |ms| Monotonic(Duration::from_millis(ms));
        let (mount, mut uploads) = (MountId(1), Uploads::default());
        uploads.record(ContainerId(1), mount, "a/f", at(0));
        uploads.record(ContainerId(2), mount, "b", at(0));
        for (key, expected) in [("a/f", true), ("a/", true), ("a", false), ("a/f/", false), ("b", true), ("b/", false)]
        {
            assert_eq!(uploads.may_complete(mount, key, at(10)), expected, "{key}");
        }
        assert!(!uploads.may_complete(MountId(2), "a/f", at(10)));
        assert!(uploads.is_completing(ContainerId(2), at(10)) && !uploads.is_completing(ContainerId(2), at(5_000)));
        uploads.finish(ContainerId(2));
        assert!(!uploads.is_completing(ContainerId(2), at(10)));
        assert!(!uploads.may_complete(mount, "b", at(10)));
        uploads.record(ContainerId(1), mount, "a/f", at(4_000));
        assert!(uploads.may_complete(mount, "a/f", at(8_999)));
        assert!(!uploads.may_complete(mount, "a/f", at(9_000)));
    }

    #[test]
    fn a_fence_refuses_uploads_below_its_key_until_it_is_lifted() {
        let (mount, now, mut uploads) = (MountId(1), Monotonic::default(), Uploads::default());
        uploads.fence(IntentId(1), mount, "a/");
        assert!(!uploads.admit(ContainerId(1), mount, "a/f", now) && !uploads.may_complete(mount, "a/", now));
        assert!(uploads.admit(ContainerId(2), mount, "ab", now));
        uploads.lift_fence(IntentId(1));
        assert!(uploads.admit(ContainerId(1), mount, "a/f", now) && uploads.may_complete(mount, "a/", now));
    }
}
