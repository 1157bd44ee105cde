//! The state machine of a tree operation: opens it, and applies the result of each step.

mod end;
mod names;

pub(crate) use end::report_leftover;

use crate::effect::Done;
use crate::entry::AdvanceTree;
use crate::key::intent_key;
use crate::op::close_intent::find;
use crate::record::{Intent, IntentKind};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use crate::tree::{
    AfterListing, FailureCause, ManifestPage, ObjectRole, RecordedCopy, RecordedObject, TreeFailure, TreeKind,
    TreeOperation, TreePhase, TreePlace, TreeStep,
};
use crate::walk::{OpError, ResolvedInode};
use types::{Attempt, GfsPath, Reason};

/// The maximum number of keys of undeleted objects that an error message lists.
const KEPT_KEYS_MAX: usize = 5;

/// The next phase, or `None` if the operation has finished.
type NextPhase = Result<Option<TreePhase>, OpError>;

/// Reserves the names and starts an operation on `entry`.
pub(crate) fn open(step: &mut Step<'_, '_>, entry: &ResolvedInode, kind: TreeKind) -> Done {
    let name = entry.name.clone().expect("only / has no name, and it is neither renamed nor removed");
    let tree = TreeOperation {
        user: step.caller.user.clone(),
        inode: entry.inode.id,
        source: TreePlace { path: entry.path.clone(), key: entry.key.to_string(), parent: entry.parent, name },
        kind,
        phase: TreePhase::Listing { after: None },
        data_pages: 0,
        marker_pages: 0,
        objects: 0,
        objects_done: 0,
        kept_count: 0,
        kept_keys: Vec::new(),
        failure: None,
    };
    Done::Pending(step.open_intent(entry.mount, IntentKind::Tree(Box::new(tree)), true))
}

/// Lets a retry that has no operation id join the same user's running operation on the same paths.
pub(crate) fn join(step: &Step<'_, '_>, source: &GfsPath, target: Option<&GfsPath>) -> Option<Done> {
    if step.operation.is_some() {
        return None;
    }
    let is_same = |tree: &TreeOperation| {
        tree.user == step.caller.user && tree.source.path == *source && tree.target().map(|to| &to.path) == target
    };
    let mut without_id = step.index.intents.values().filter(|intent| intent.operation.is_none());
    without_id.find(|intent| intent.tree().is_some_and(is_same)).map(|intent| Done::Pending(intent.id))
}

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &AdvanceTree) -> Outcome {
    let intent = find(step, op.intent)?;
    let stale = || Reject::Stale(format!("{} has moved past {}", op.intent, op.attempt));
    let mut tree = intent.tree().filter(|_| op.attempt == intent.attempt).ok_or_else(stale)?.clone();
    tree.failure = tree.failure.or_else(|| op.failure.clone());

    let mut run = TreeRun { step, intent: &intent, tree };
    let Some(phase) = run.advance(&op.step)? else { return run.end() };
    let kind = IntentKind::Tree(Box::new(TreeOperation { phase, ..run.tree }));
    // With a new number, a second result of the same step is rejected as stale.
    let attempt = Attempt(intent.attempt.0 + 1);
    step.txn.put(Family::Intents, intent_key(op.intent), &Intent { attempt, kind, ..intent });
    Ok(Done::Pending(op.intent))
}

/// Ends an operation in its current phase, without any further request to the store.
pub(crate) fn abandon(step: &mut Step<'_, '_>, intent: &Intent, tree: &TreeOperation, reason: &str) -> Outcome {
    let failure = TreeFailure { cause: plain_refusal(step), message: reason.to_owned() };
    let tree = TreeOperation { failure: Some(failure), ..tree.clone() };
    let mut run = TreeRun { step, intent, tree };
    if !matches!(run.tree.phase, TreePhase::Listing { .. }) {
        run.record_rest_as_kept();
    }
    run.end()
}

/// Returns the cause of a refusal that has no special reason.
fn plain_refusal(step: &Step<'_, '_>) -> FailureCause {
    FailureCause::refusal(step.counters.rules, Reason::Other)
}

/// A tree operation while one journal entry updates it.
struct TreeRun<'a, 's, 'r> {
    step: &'a mut Step<'s, 'r>,
    intent: &'a Intent,
    tree: TreeOperation,
}

impl TreeRun<'_, '_, '_> {
    fn advance(&mut self, result: &TreeStep) -> NextPhase {
        match (self.tree.phase.clone(), result) {
            (_, TreeStep::Stop) => Ok(self.stop()),
            (TreePhase::Listing { after }, TreeStep::Listed { objects, next }) => self.on_listed(after, objects, next),
            (TreePhase::Renaming, TreeStep::Renamed) => self.commit().map(|()| None),
            (TreePhase::Copying { page }, TreeStep::Copied { copies }) => self.on_copied(page, copies),
            (TreePhase::Renewing { page }, TreeStep::Continue) => self.renew(page),
            // A commit marker that could not be deleted must not outlive its data.
            (TreePhase::Deleting { page } | TreePhase::RollingBack { page }, TreeStep::Deleted { kept })
                if page >= self.tree.data_pages && !kept.is_empty() && self.tree.failure.is_some() =>
            {
                self.on_deleted(page, kept)?;
                self.record_rest_as_kept();
                Ok(self.begin_pruning(page))
            }
            (TreePhase::Deleting { page }, TreeStep::Deleted { kept }) => {
                self.on_deleted(page, kept)?;
                Ok(page.checked_sub(1).map(|page| TreePhase::Deleting { page }).or_else(|| self.begin_pruning(0)))
            }
            (TreePhase::RollingBack { page }, TreeStep::Deleted { kept }) => {
                self.on_deleted(page, kept)?;
                Ok(page.checked_sub(1).map(|page| TreePhase::RollingBack { page }))
            }
            (TreePhase::Pruning { page, lowest }, TreeStep::Continue) => {
                self.unlink_deleted(&self.page(page)?.objects)?;
                Ok((page > lowest).then(|| TreePhase::Pruning { page: page - 1, lowest }))
            }
            (phase, _) => Err(Reject::Invalid(format!("the step does not fit {phase:?} of {}", self.intent.id)).into()),
        }
    }

    fn on_listed(&mut self, after: Option<String>, objects: &[RecordedObject], next: &AfterListing) -> NextPhase {
        self.tree.failure = self.check_scope(objects)?;
        if self.tree.failure.is_some() {
            return Ok(None);
        }
        if let [object] = objects
            && self.was_upload_overwritten(object)?
        {
            self.record_kept(object.key.clone());
            return Ok(None);
        }
        self.record(after.as_ref(), objects);
        if *next == AfterListing::More {
            let last = objects.last().filter(|last| last.key.starts_with(&self.tree.source.key));
            let after = last.map(|last| last.key.clone()).or(after);
            return Ok(Some(TreePhase::Listing { after }));
        }
        if self.tree.target().is_none() {
            return Ok(self.begin_deleting());
        }
        if let (TreeKind::Replace { replaced, .. }, AfterListing::Replacing(version)) = (&mut self.tree.kind, next) {
            *replaced = Some(version.clone());
        }
        if self.tree.objects > 0 {
            let is_native = *next == AfterListing::NativeRename;
            return Ok(Some(if is_native { TreePhase::Renaming } else { TreePhase::Copying { page: 0 } }));
        }
        if self.is_persisted_file()? {
            let message = format!("{} is no longer in the store: another program deleted it", self.tree.source.path);
            self.tree.failure = Some(TreeFailure { cause: plain_refusal(self.step), message });
            return Ok(None);
        }
        self.commit().map(|()| None)
    }

    fn record(&mut self, after: Option<&String>, objects: &[RecordedObject]) {
        self.tree.objects += objects.len() as u64;
        // Commit markers get the last pages. They are then copied after their data, and deleted before it.
        let (markers, data): (Vec<_>, Vec<_>) =
            objects.iter().cloned().partition(|object| object.role == ObjectRole::CommitMarker);
        if !data.is_empty() {
            self.tree.data_pages += 1;
            self.put_page(self.tree.data_pages - 1, &ManifestPage { after: after.cloned(), objects: data });
        }
        if !markers.is_empty() {
            self.tree.marker_pages += 1;
            self.put_page(self.tree.page_count() - 1, &ManifestPage { after: after.cloned(), objects: markers });
        }
    }

    fn on_copied(&mut self, page: u32, copies: &[(u32, RecordedCopy)]) -> NextPhase {
        let mut manifest = self.page(page)?;
        for (number, copy) in copies {
            if let Some(object) = manifest.objects.get_mut(*number as usize) {
                object.copy = Some(copy.clone());
                self.tree.objects_done += 1;
            }
        }
        self.put_page(page, &manifest);
        if self.tree.failure.is_some() {
            return Ok(self.stop());
        }
        // A step starts copies only for a limited time, so one page can take several steps.
        let page = page + u32::from(manifest.objects.iter().all(|object| object.copy.is_some()));
        if page < self.tree.page_count() {
            return Ok(Some(TreePhase::Copying { page }));
        }
        self.commit()?;
        self.renew(0)
    }

    fn renew(&mut self, page: u32) -> NextPhase {
        self.adopt_fingerprints(&self.page(page)?.objects)?;
        let page = page + 1;
        Ok(if page < self.tree.page_count() { Some(TreePhase::Renewing { page }) } else { self.begin_deleting() })
    }

    fn begin_deleting(&mut self) -> Option<TreePhase> {
        self.tree.objects_done = 0;
        self.tree.page_count().checked_sub(1).map(|page| TreePhase::Deleting { page })
    }

    /// Removes the kept objects from the page, so that pruning finds only deleted objects there.
    fn on_deleted(&mut self, page: u32, kept: &[u32]) -> Result<(), OpError> {
        let mut manifest = self.page(page)?;
        self.tree.objects_done += manifest.objects.len() as u64;
        if kept.is_empty() {
            return Ok(());
        }
        for (object, number) in std::mem::take(&mut manifest.objects).into_iter().zip(0..) {
            match kept.binary_search(&number) {
                Ok(_) => self.record_kept(object.key),
                Err(_) => manifest.objects.push(object),
            }
        }
        self.put_page(page, &manifest);
        Ok(())
    }

    /// Starts pruning after a failed delete, which keeps its directory but drops the names of the objects that it
    /// deleted.
    fn begin_pruning(&self, lowest: u32) -> Option<TreePhase> {
        let page = self.tree.page_count().checked_sub(1)?;
        let is_failed_delete = self.tree.target().is_none() && self.tree.failure.is_some();
        (is_failed_delete && page >= lowest).then_some(TreePhase::Pruning { page, lowest })
    }

    fn stop(&mut self) -> Option<TreePhase> {
        match self.tree.phase {
            TreePhase::Listing { .. } | TreePhase::Renaming | TreePhase::Pruning { .. } => None,
            // A rollback must never delete a replaced target.
            TreePhase::Copying { .. } if self.tree.replaces() => None,
            TreePhase::Copying { page } => {
                self.tree.objects_done = 0;
                Some(TreePhase::RollingBack { page })
            }
            TreePhase::Deleting { page } if self.tree.target().is_none() => self.begin_pruning(page + 1),
            TreePhase::Renewing { .. } | TreePhase::Deleting { .. } | TreePhase::RollingBack { .. } => {
                self.record_rest_as_kept();
                None
            }
        }
    }

    /// Records that an object remains in the store. Before the commit of a rename, the remaining object is the copy.
    fn record_kept(&mut self, key: String) {
        self.tree.kept_count += 1;
        if self.tree.kept_keys.len() < KEPT_KEYS_MAX {
            let key = if self.tree.is_committed() { key } else { self.tree.target_key(&key) };
            self.tree.kept_keys.push(key);
        }
    }

    /// Records that all unprocessed objects remain in the store, by reporting their prefix.
    fn record_rest_as_kept(&mut self) {
        self.tree.kept_count = 0;
        self.tree.kept_keys.clear();
        self.record_kept(self.tree.source.key.clone());
    }

    fn page(&self, page: u32) -> Result<ManifestPage, OpError> {
        Ok(self.tree.page(self.step.read(), self.intent.id, page)?)
    }

    fn put_page(&mut self, page: u32, manifest: &ManifestPage) {
        self.step.txn.put(Family::State, self.tree.page_key(self.intent.id, page), manifest);
    }
}
