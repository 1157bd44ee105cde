//! Deletes the unchanged objects of a manifest page, or their copies, in parallel bulk requests.

use super::{Side, Step, at_key, is_unchanged};
use crate::lag::CONCURRENT_LOOKUPS;
use crate::tasks::{parse, store_error};
use futures::future::{join_all, try_join};
use futures::{StreamExt, TryStreamExt, stream};
use master_shared::ufs_task::{TaskError, TaskOutput, TreeTask};
use meta::{DeleteScope, ObjectRole, RecordedVersion, TreeKind, TreePhase, TreeStep};
use std::collections::BTreeSet;
use types::{ErrorKind, Quirk, Reason};
use ufs::{Failure, ObjectVersion, UfsError};

/// Objects in one bulk request.
const BULK_OBJECTS: usize = 250;

impl Step<'_> {
    pub(super) async fn delete_sources(&self, task: &TreeTask) -> Result<TaskOutput, TaskError> {
        // A store that refuses the version which it has just shown must not be asked again and again.
        if let Some(presumed) = self.presumed_in_manifest().filter(|_| !task.is_relisted) {
            return self.delete_presumed(task, &presumed).await;
        }
        // A file that this call has just copied needs no check.
        if self.tree.target().is_some() && !self.is_first_on_file {
            return self.delete_copied_sources().await;
        }
        let sources = match (self.is_first_on_file && self.deletes_any_version()) || self.has_just_listed_markers() {
            true => self.page.objects.iter().map(|object| Some(at_key(&object.key, &object.version))).collect(),
            false => self.observe(Side::Source).await?,
        };
        self.delete(sources, |number, current| self.is_recorded_source(number, current)).await
    }

    fn is_recorded_source(&self, number: usize, current: &ObjectVersion) -> bool {
        let object = &self.page.objects[number];
        object.role == ObjectRole::Temporary || is_unchanged(Some(current), &object.version)
    }

    /// Deletes the sources whose copies are intact, and fails if another source remains for lack of one. A person who
    /// finds an interrupted rename's source whole is likely to remove its target.
    async fn delete_copied_sources(&self) -> Result<TaskOutput, TaskError> {
        let (sources, copies) = try_join(self.observe(Side::Source), self.observe_copies()).await?;
        let uncopied = self.find_uncopied(&sources, &copies).await?;
        let may_delete = |number: usize, current: &ObjectVersion| {
            self.is_recorded_source(number, current) && !uncopied.contains(&number)
        };
        let mut output = self.delete(sources, may_delete).await?;
        if let Some(first) = uncopied.first()
            && let TaskOutput::Tree(_, error) = &mut output
        {
            let key = self.key(Side::Target, &self.page.objects[*first].key);
            let message = format!("another program has deleted or replaced copies, such as {key:?}");
            *error = Some(TaskError { kind: ErrorKind::Precondition, reason: Reason::Other, message });
        }
        Ok(output)
    }

    async fn observe_copies(&self) -> Result<Vec<Option<ObjectVersion>>, TaskError> {
        if !self.store.capabilities().lagging_listings {
            return self.observe(Side::Target).await;
        }
        // Such a listing can still show a deleted copy.
        let keys: Vec<String> = self.page.objects.iter().map(|object| self.key(Side::Target, &object.key)).collect();
        self.look_up(keys.iter()).await
    }

    /// Returns the numbers of the unchanged sources whose content is not at their target.
    async fn find_uncopied(
        &self,
        sources: &[Option<ObjectVersion>],
        copies: &[Option<ObjectVersion>],
    ) -> Result<BTreeSet<usize>, TaskError> {
        let mut checks = Vec::new();
        for (number, object) in self.page.objects.iter().enumerate() {
            let is_intact =
                object.copy.as_ref().is_some_and(|copy| has_content_of(copies[number].as_ref(), &copy.version));
            let source = sources[number].as_ref().filter(|source| is_unchanged(Some(source), &object.version));
            if let Some(source) = source.filter(|_| !is_intact && object.role != ObjectRole::Temporary) {
                checks.push(async move { Ok((!self.is_at_target(source).await?).then_some(number)) });
            }
        }
        let uncopied: Result<Vec<_>, UfsError> = stream::iter(checks).buffered(CONCURRENT_LOOKUPS).try_collect().await;
        Ok(uncopied.map_err(store_error)?.into_iter().flatten().collect())
    }

    /// Settles a doubt about a copy. Some stores list it with another ETag than they gave it, or omit a directory.
    async fn is_at_target(&self, source: &ObjectVersion) -> Result<bool, UfsError> {
        match self.store.stat_version(&self.key(Side::Target, &source.key)).await? {
            Some(copy) => self.have_same_content(source, &copy).await,
            None => Ok(false),
        }
    }

    /// Returns whether the call deletes a file in a bucket, whichever version it has. A second lookup could only find an
    /// object that was written during the call, which the first lookup might just as well have recorded.
    pub(super) fn deletes_any_version(&self) -> bool {
        let is_unconditional =
            matches!(self.tree.kind, TreeKind::Delete(DeleteScope::Empty | DeleteScope::Listed | DeleteScope::All));
        if !is_unconditional || self.store.capabilities().directories {
            return false;
        }
        // The clean-up of a failed write must keep another program's object.
        let status = self.stores.shared.read_any(|read| meta::by_inode(read, self.tree.inode)).ok().flatten();
        status.is_some_and(|status| {
            status.spot.inode.is_in_store() && status.spot.inode.file().is_some_and(|file| file.complete)
        })
    }

    /// Returns whether the previous step has listed all that is to be deleted, and found only empty directory markers.
    /// A second listing could only spare a marker that was written during the call.
    fn has_just_listed_markers(&self) -> bool {
        let capabilities = self.store.capabilities();
        self.is_first
            && !capabilities.directories
            && !capabilities.quirks.contains(Quirk::RealDirectories)
            && self.tree.objects == self.page.objects.len() as u64
            && self.page.objects.iter().all(|object| object.key.ends_with('/') && object.version.length == 0)
    }

    /// Deletes a copy only if this operation created it and its source still holds the same data.
    pub(super) async fn delete_copies(&self) -> Result<TaskOutput, TaskError> {
        let (sources, targets) = try_join(self.observe(Side::Source), self.observe(Side::Target)).await?;
        let may_delete = |number: usize, current: &ObjectVersion| {
            let object = &self.page.objects[number];
            object.copy.as_ref().is_some_and(|copy| !copy.adopted && is_unchanged(Some(current), &copy.version))
                && is_unchanged(sources[number].as_ref(), &object.version)
        };
        self.delete(targets, may_delete).await
    }

    /// Removes the directories that some buckets keep without keys, if this step has left a tree without objects.
    pub(super) async fn remove_empty_directories(&self, output: &TaskOutput) {
        let is_empty = matches!(output, TaskOutput::Tree(TreeStep::Listed { objects, .. }, _) if objects.is_empty());
        let side = match self.tree.phase {
            TreePhase::Listing { after: None } if is_empty => Side::Source,
            TreePhase::Deleting { page: 0 } => Side::Source,
            TreePhase::RollingBack { page: 0 } => Side::Target,
            _ => return,
        };
        let has_lease = || self.check_lease().is_ok();
        if let Some(bucket) = self.store.as_object_store()
            && let Ok(top) = parse(&self.key(side, &self.tree.source.key))
            && let Err(error) = bucket.remove_empty_directories(&top, &has_lease).await
        {
            tracing::warn!(%error, "leaving empty directories to the under store's own cleanup");
        }
    }

    pub(super) async fn delete(
        &self,
        current: Vec<Option<ObjectVersion>>,
        may_delete: impl Fn(usize, &ObjectVersion) -> bool,
    ) -> Result<TaskOutput, TaskError> {
        let mut kept = Vec::new();
        let mut numbers = Vec::new();
        let mut objects = Vec::new();
        // In reverse key order, a directory comes after its contents.
        for (number, object) in current.into_iter().enumerate().rev() {
            match object {
                Some(object) if may_delete(number, &object) => {
                    numbers.push(number);
                    objects.push(object);
                }
                Some(_) => kept.push(number),
                None => {}
            }
        }
        let mut refusal = None;
        // A stopped delete only finds out which objects an earlier attempt has removed.
        if self.tree.target().is_none() && self.is_stopped() && !objects.is_empty() {
            objects.clear();
            kept.append(&mut numbers);
            let message = "the delete was stopped because its caller was killed".to_owned();
            refusal = Some(TaskError { kind: ErrorKind::Precondition, reason: Reason::Other, message });
        }
        // Real directories must be deleted in that order, so they go in one request.
        let bulk = if self.store.capabilities().directories { usize::MAX } else { BULK_OBJECTS };
        self.check_lease()?;
        let responses = join_all(objects.chunks(bulk).map(|chunk| self.store.delete_versions(chunk))).await;
        for (numbers, response) in numbers.chunks(bulk).zip(responses) {
            let results = response.unwrap_or_else(|error| vec![Err(error); numbers.len()]);
            for (number, result) in numbers.iter().zip(results) {
                let Err(error) = result else { continue };
                kept.push(*number);
                // An object that another program has written meanwhile is meant to stay, so that is no failure.
                if !matches!(error.failure(), Failure::Changed { .. } | Failure::NotEmpty) {
                    match store_error(error) {
                        error if error.is_transient() => return Err(error),
                        error => refusal = Some(error),
                    }
                }
            }
        }
        // The state machine uses a binary search on these numbers.
        kept.sort_unstable();
        let kept = kept.into_iter().map(|number| u32::try_from(number).expect("a page is small")).collect();
        Ok(TaskOutput::Tree(TreeStep::Deleted { kept }, refusal))
    }
}

/// Returns whether `current` has the recorded bytes. The time is ignored, because a copy's response only estimates it.
fn has_content_of(current: Option<&ObjectVersion>, recorded: &RecordedVersion) -> bool {
    current.is_some_and(|current| {
        current.length == recorded.length
            && current.fingerprint.is_some()
            && current.fingerprint == recorded.fingerprint
    })
}
