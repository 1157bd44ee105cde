//! Deletes a file without a lookup, on the condition that its object is the version that the namespace knows.
//!
//! The manifest then holds a presumption instead of an observation. See `design/store-changes.md`.

use super::{Side, Step, at_key, is_unchanged};
use master_shared::ufs_task::{TaskError, TaskOutput, TreeTask};
use meta::{RecordedVersion, TreeStep};
use types::{ErrorKind, Fingerprint, PersistenceState, Reason};
use ufs::ObjectVersion;

/// A leader of an earlier release would take the presumption for an observation. It cannot lead at this level.
const LEVEL_PRESUMED_VERSIONS: u32 = meta::LEVEL_EDITS;
const SECOND_NS: i128 = 1_000_000_000;
const MILLISECOND_NS: i128 = 1_000_000;

/// The version of a file's object, according to the namespace.
pub(super) struct Presumed {
    pub version: RecordedVersion,
    /// The time is when the master recorded GooseFS's own write, so the store's may be earlier.
    is_time_estimated: bool,
}

impl Step<'_> {
    /// Returns the known version of the file that is being deleted, if the store would refuse to delete another one.
    pub(super) fn presumed(&self) -> Option<Presumed> {
        let shared = &self.stores.shared;
        let is_enforced = self.store.as_object_store().is_some() && self.store.capabilities().conditional_delete;
        if !is_enforced || shared.counters()?.rules < LEVEL_PRESUMED_VERSIONS || !self.deletes_any_version() {
            return None;
        }
        let inode = shared.read_any(|read| meta::by_inode(read, self.tree.inode)).ok()??.spot.inode;
        let file = inode.file().filter(|file| file.persistence == PersistenceState::Persisted)?;
        // A weak ETag cannot be a condition.
        let fingerprint =
            file.fingerprint.clone().filter(|it| matches!(it, Fingerprint::Etag(tag) if !tag.starts_with("W/")))?;
        let version = RecordedVersion {
            length: file.length,
            mtime_ns: Some(i128::from(inode.modified_in_store()?.0) * MILLISECOND_NS),
            fingerprint: Some(fingerprint),
            version_id: None,
        };
        Some(Presumed { version, is_time_estimated: inode.is_store_time_estimated() })
    }

    /// Like [`Step::presumed`], but only if the step's page records that fingerprint. Returns the page's version.
    pub(super) fn presumed_in_manifest(&self) -> Option<Presumed> {
        let [object] = self.page.objects.as_slice() else { return None };
        let presumed = self.presumed().filter(|it| it.version.fingerprint == object.version.fingerprint)?;
        Some(Presumed { version: object.version.clone(), ..presumed })
    }

    /// Returns a new listing instead of a result if the key has another version. The core decides whether the call
    /// may still delete that.
    pub(super) async fn delete_presumed(&self, task: &TreeTask, presumed: &Presumed) -> Result<TaskOutput, TaskError> {
        if !self.is_first {
            return self.repeat_delete(task, presumed).await;
        }
        let object = at_key(&self.tree.source.key, &presumed.version);
        match self.delete(vec![Some(object)], |_, _| true).await? {
            TaskOutput::Tree(TreeStep::Deleted { kept }, None) if !kept.is_empty() => self.list_from_store(None).await,
            output => Ok(output),
        }
    }

    /// Fails if the key has another version. That may be older than the call, or newer than an attempt that succeeded.
    async fn repeat_delete(&self, task: &TreeTask, presumed: &Presumed) -> Result<TaskOutput, TaskError> {
        // The clocks may differ, so only a call that is known to be running accepts an earlier time.
        let may_be_earlier = presumed.is_time_estimated && task.has_caller && !task.is_inherited;
        let may_delete = |_: usize, current: &ObjectVersion| {
            let second = current.mtime_ns.map(|ns| ns - ns.rem_euclid(SECOND_NS));
            let mtime_ns =
                if may_be_earlier { second.min(presumed.version.mtime_ns) } else { presumed.version.mtime_ns };
            is_unchanged(Some(current), &RecordedVersion { mtime_ns, ..presumed.version.clone() })
        };
        let mut output = self.delete(self.observe(Side::Source).await?, may_delete).await?;
        if let TaskOutput::Tree(TreeStep::Deleted { kept }, error @ None) = &mut output
            && !kept.is_empty()
        {
            let message = format!(
                "the delete of {} was interrupted, and another program may have written its object since; check it and \
                 delete it again",
                self.tree.source.path
            );
            *error = Some(TaskError { kind: ErrorKind::Precondition, reason: Reason::Other, message });
        }
        Ok(output)
    }
}
