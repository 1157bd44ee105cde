//! Tracks the uploads that may complete in a store at any moment, so that renames and deletes can wait for them.
//!
//! This is soft state of the leader. Only a reported success ends an upload immediately: a store may execute a request
//! after the worker that sent it has died or reported a failure.
//!
//! A new leader does not know which open writes its predecessor allowed to complete. It presumes that all of them may,
//! until every worker has listed the ones that it is really completing.

use hashbrown::{HashMap, HashSet};
use meta::{Read, StoreError};
use std::time::Duration;
use types::{AgeMs, ContainerId, IntentId, Monotonic, MountId, Term, WorkerId};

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
    /// The store may execute a request of the upload until this time.
    until: Monotonic,
    /// The file was open when this master took over, and nothing has shown that its upload is completing.
    is_presumed: bool,
}

impl Upload {
    fn may_complete(&self, now: Monotonic) -> bool {
        now < self.until
    }
}

/// A new leader's request to all workers to list their completing streams.
#[derive(Default)]
struct Inquiry {
    term: Term,
    /// The workers that have not responded. Lost ones count, because they may have been completing an upload.
    awaited: HashSet<WorkerId>,
    /// All presumptions lapse at this time, even if a worker never responds.
    until: Monotonic,
    /// There were too many open files to examine, so an upload is presumed at every key.
    covers_every_key: bool,
}

#[derive(Default)]
pub struct Uploads {
    by_container: HashMap<ContainerId, Vec<Upload>>,
    /// Until this time, there may be uploads that are not tracked.
    untracked_until: Monotonic,
    /// Whether some uploads are missing from `by_container`.
    is_partial: bool,
    inquiry: Inquiry,
    /// The keys of running renames and deletes. No upload may complete at or below them.
    fences: HashMap<IntentId, (MountId, String)>,
}

impl Uploads {
    /// Resets the state when this master becomes the leader. The previous leader may have allowed any open write to
    /// complete.
    pub fn start_leading(&mut self, read: &dyn Read, term: Term, now: Monotonic) {
        *self = Uploads::default();
        (self.inquiry.term, self.inquiry.until) = (term, now + COMPLETION_WINDOW);
        if !self.inherit(read, now).unwrap_or(false) {
            (self.untracked_until, self.is_partial) = (now + COMPLETION_WINDOW, true);
        }
    }

    /// Records every open write that may reach a store. Returns false if there are too many persists to examine.
    fn inherit(&mut self, read: &dyn Read, now: Monotonic) -> Result<bool, StoreError> {
        let incomplete = meta::incomplete_before(read, AgeMs(u64::MAX), None, INHERITED_MAX)?;
        for (_, container) in &incomplete {
            let Some(meta::Status { spot, .. }) = meta::by_container(read, *container)? else { continue };
            // A closed stream is over. A draft reaches its key only under an intent.
            let may_upload =
                |file: &meta::File| file.write_type != types::WriteType::MustCache && file.closed.is_none();
            if spot.inode.file().is_some_and(may_upload) && spot.inode.extension().draft.is_none() {
                let (key, until) = (spot.key.to_string(), self.inquiry.until);
                self.by_container.insert(*container, vec![Upload { mount: spot.mount, key, until, is_presumed: true }]);
            }
        }
        self.inquiry.covers_every_key = incomplete.len() >= INHERITED_MAX;
        self.is_partial = self.inquiry.covers_every_key;
        if self.inquiry.covers_every_key || !self.by_container.is_empty() {
            self.inquiry.awaited = meta::workers(read)?.iter().map(|worker| worker.id).collect();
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
        Ok(persists.len() < INHERITED_MAX)
    }

    /// Returns whether the leader of this term waits for the worker's list of completing streams.
    pub fn awaits_report(&self, worker: WorkerId, term: Term, now: Monotonic) -> bool {
        self.inquiry.term == term && now < self.inquiry.until && self.inquiry.awaited.contains(&worker)
    }

    /// Applies a worker's list of completing streams. The last list ends the presumed uploads that none has named.
    pub fn apply_report<'a>(
        &mut self,
        worker: WorkerId,
        term: Term,
        completing: impl Iterator<Item = (ContainerId, MountId, &'a str)>,
        now: Monotonic,
    ) {
        if !self.awaits_report(worker, term, now) {
            return;
        }
        for (container, mount, key) in completing {
            // Otherwise the stream was closed after the worker had made its list.
            if self.inquiry.covers_every_key || self.by_container.contains_key(&container) {
                self.record(container, mount, key, now);
            }
        }
        self.inquiry.awaited.remove(&worker);
        if self.inquiry.awaited.is_empty() {
            tracing::info!("every worker has listed its uploads; other open files no longer delay renames and deletes");
            self.inquiry.until = now;
            // The entries stay, because these uploads may have completed earlier without a report.
            for upload in self.by_container.values_mut().flatten().filter(|upload| upload.is_presumed) {
                upload.until = now;
            }
        }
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
        let until = now + COMPLETION_WINDOW;
        match uploads.iter_mut().find(|upload| upload.mount == mount && upload.key == key) {
            Some(upload) => (upload.until, upload.is_presumed) = (until, false),
            None => uploads.push(Upload { mount, key: key.to_owned(), until, is_presumed: false }),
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
            || (self.inquiry.covers_every_key && now < self.inquiry.until)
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
    fn presumed_uploads_end_once_every_worker_has_reported_to_this_leader() {
        let (mount, now, until) = (MountId(1), Monotonic::default(), Monotonic(COMPLETION_WINDOW));
        let awaited = [WorkerId(1), WorkerId(2)].into_iter().collect();
        let inquiry = Inquiry { term: Term(3), awaited, until, covers_every_key: false };
        let mut uploads = Uploads { inquiry, ..Uploads::default() };
        for (container, key) in [(1, "open"), (2, "completing")] {
            let upload = Upload { mount, key: key.to_owned(), until, is_presumed: true };
            uploads.by_container.insert(ContainerId(container), vec![upload]);
        }
        let listed = [(ContainerId(2), mount, "completing"), (ContainerId(3), mount, "closed")];
        uploads.apply_report(WorkerId(1), Term(3), listed.into_iter(), now);
        uploads.apply_report(WorkerId(2), Term(2), std::iter::empty(), now);
        assert!(uploads.may_complete(mount, "open", now));
        uploads.apply_report(WorkerId(2), Term(3), std::iter::empty(), now);
        let waits = ["open", "completing", "closed"].map(|key| uploads.may_complete(mount, key, now));
        assert_eq!(waits, [false, true, false]);
        assert!(uploads.may_have_completed(ContainerId(1)));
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
