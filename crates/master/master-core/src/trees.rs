//! Drives renames and deletes on the leader: runs one step at the store, journals its result, and starts the next.
//!
//! The journal holds all progress, so a new leader continues with the step that was running. This module decides when a
//! step may run: after the cluster's own uploads have settled, and, until the operation is committed, only while a
//! caller waits.

use super::intents::retry_delay;
use super::{Core, Now, Origin, TaskError, TaskId, TaskOutput, TreeTask, UfsTask};
use master_shared::error::Error;
use meta::{
    AdvanceTree, AfterListing, FailureCause, Intent, ManifestPage, Op, RecordedObject, TreeFailure, TreeOperation,
    TreePhase, TreeStep,
};
use std::collections::BTreeMap;
use std::time::Duration;
use types::{ErrorKind, IntentId, Monotonic, Reason};

/// How long an operation without a caller stays paused before it stops. A client's retry arrives sooner.
const CALLER_GRACE: Duration = Duration::from_secs(10);
/// Consecutive transient failures of one step before the operation fails. The delays add up to about four minutes.
const ATTEMPTS_MAX: u32 = 11;

#[derive(Default)]
struct Run {
    /// Whether an under-store task or a log entry is outstanding.
    is_busy: bool,
    not_before: Monotonic,
    /// Whether the store may have executed part of the current step. The step is then repeated, even without a caller,
    /// to find out.
    is_in_doubt: bool,
    failures: u32,
    last_error: Option<TaskError>,
    without_caller_since: Option<Monotonic>,
    /// The result that would commit a rename whose caller has left. It is journaled when the caller returns or the
    /// rename stops.
    last_copies: Option<TreeStep>,
    /// Why a committed rename must not delete its source.
    keeps_source: Option<TreeFailure>,
    /// Whether an earlier leader began the operation.
    is_inherited: bool,
    /// What a delete has found in place of the version that it presumed. This replaces the manifest, but only in memory.
    relisted: Option<Vec<RecordedObject>>,
}

/// The tree operations that this leader drives.
#[derive(Default)]
pub struct Trees {
    runs: BTreeMap<IntentId, Run>,
    tasks: BTreeMap<TaskId, IntentId>,
}

impl Trees {
    pub fn take_task(&mut self, task: TaskId) -> Option<IntentId> {
        self.tasks.remove(&task)
    }

    pub fn ids(&self) -> Vec<IntentId> {
        self.runs.keys().copied().collect()
    }

    /// Returns whether this is a tree operation whose store is responding.
    pub fn is_progressing(&self, id: IntentId) -> bool {
        self.runs.get(&id).is_some_and(|run| run.last_error.is_none())
    }

    pub fn last_error(&self, id: IntentId) -> Option<Error> {
        self.runs.get(&id)?.last_error.clone().map(Error::from)
    }

    /// Schedules a step again after its result failed to reach the log.
    pub fn repeat_step(&mut self, id: IntentId) {
        if let Some(run) = self.runs.get_mut(&id) {
            run.is_busy = false;
            run.is_in_doubt = true;
        }
    }
}

impl Core {
    /// Starts to drive the intent if it is a tree operation, and returns whether it is.
    ///
    /// - `resume_at`: set for an operation of an earlier leader, whose requests may land until then.
    pub(super) fn start_tree(&mut self, id: IntentId, resume_at: Option<Monotonic>) -> bool {
        let Some((intent, tree)) = tree_of(&self.namespace, id) else { return false };
        self.shared.uploads.lock().fence(id, intent.mount, &tree.source.key);
        // Nothing in the store is changed until the listing is in the log.
        let not_before = resume_at.filter(|_| !matches!(tree.phase, TreePhase::Listing { .. })).unwrap_or_default();
        let is_inherited = resume_at.is_some();
        let run = Run { not_before, is_in_doubt: is_inherited, is_inherited, ..Run::default() };
        self.trees.runs.insert(id, run);
        true
    }

    pub(super) fn end_tree(&mut self, id: IntentId) {
        if self.trees.runs.remove(&id).is_some() {
            self.shared.uploads.lock().lift_fence(id);
        }
    }

    pub(super) fn tick_trees(&mut self, now: Now) {
        for id in self.trees.ids() {
            self.drive_tree(now, id);
        }
    }

    pub(super) fn tree_step_applied(&mut self, now: Now, id: IntentId) {
        if let Some(run) = self.trees.runs.get_mut(&id) {
            run.is_busy = false;
        }
        self.drive_tree(now, id);
    }

    /// Starts the next step if it may run now.
    pub(super) fn drive_tree(&mut self, now: Now, id: IntentId) {
        if self.shared.holds_store_changes() {
            return;
        }
        let is_stopped = self.is_stopped(id);
        let is_wanted = self.has_caller(id) && !is_stopped;
        let level = self.namespace.counters().rules;
        let Some((intent, tree)) = tree_of(&self.namespace, id) else { return };
        let Some(run) = self.trees.runs.get_mut(&id).filter(|run| !run.is_busy && now.mono >= run.not_before) else {
            return;
        };
        let is_listing = matches!(tree.phase, TreePhase::Listing { .. });
        // A listing changes nothing in the store, so it leaves no doubt to settle.
        let is_retry = run.is_in_doubt && !is_listing;
        if !is_wanted && tree.needs_caller() && !is_retry {
            if is_stopped || now.mono - *run.without_caller_since.get_or_insert(now.mono) >= CALLER_GRACE {
                let step = run.last_copies.take().unwrap_or(TreeStep::Stop);
                let failure = if is_stopped { stopped_by_caller(level) } else { caller_disconnected() };
                // A copy that has replaced its target cannot be taken back. The namespace must show it.
                if tree.replaces() && step != TreeStep::Stop {
                    run.keeps_source = Some(failure);
                    return self.journal_step(now, id, step, None);
                }
                self.journal_step(now, id, step, Some(failure));
            }
            return;
        }
        run.without_caller_since = None;
        if let Some(step) = run.last_copies.take() {
            return self.journal_step(now, id, step, None);
        }
        if matches!(tree.phase, TreePhase::Renewing { .. } | TreePhase::Pruning { .. }) {
            return self.journal_step(now, id, TreeStep::Continue, None);
        }
        if let Some(failure) = run.keeps_source.take() {
            return self.journal_step(now, id, TreeStep::Stop, Some(failure));
        }
        let is_inherited = run.is_inherited;
        let relisted = run.relisted.clone();
        if tree.phase == (TreePhase::Listing { after: None }) {
            // The listing would miss the object of an upload that is still completing.
            if self.shared.uploads.lock().may_complete(intent.mount, &tree.source.key, now.mono) {
                return;
            }
            if self.was_never_uploaded(tree) {
                let empty_listing = TreeStep::Listed { objects: Vec::new(), next: AfterListing::Complete };
                return self.journal_step(now, id, empty_listing, None);
            }
        }
        let is_relisted = relisted.is_some();
        let page = match relisted {
            Some(objects) => Ok(ManifestPage { after: None, objects }),
            None => tree.current_page(&self.shared.state.latest(), id),
        };
        match page {
            Ok(page) => {
                let Intent { mount, operation, .. } = *intent;
                let tree = tree.clone();
                let has_caller = is_wanted;
                let task = TreeTask { mount, tree, operation, page, is_retry, has_caller, is_inherited, is_relisted };
                let task = self.start_ufs_task(UfsTask::Tree(Box::new(task)));
                self.trees.tasks.insert(task, id);
                self.trees.runs.entry(id).or_default().is_busy = true;
            }
            Err(error) => self.tree_task_done(
                now,
                id,
                Err(TaskError { kind: error.kind, reason: Reason::Other, message: error.what }),
            ),
        }
    }

    fn is_stopped(&self, id: IntentId) -> bool {
        let stop_requests = &self.shared.stop_requests;
        tree_of(&self.namespace, id).is_some_and(|(intent, tree)| stop_requests.contains(tree, intent.operation))
    }

    /// Returns whether a caller waits for the operation, and has not asked to stop it.
    fn is_wanted(&self, id: IntentId) -> bool {
        self.has_caller(id) && !self.is_stopped(id)
    }

    /// Returns whether `step` would commit a rename that no caller wants. A person who finds its source whole is likely
    /// to remove its target.
    fn commits_unwanted(&self, id: IntentId, step: &TreeStep) -> bool {
        let TreeStep::Copied { copies } = step else { return false };
        let Some((_, tree)) = tree_of(&self.namespace, id) else { return false };
        // A failover does not split the rename of a single file whose copy has arrived.
        let is_in_doubt = self.trees.runs.get(&id).is_some_and(|run| run.is_in_doubt);
        let is_recovered_file = is_in_doubt && !tree.source.key.ends_with('/') && !self.is_stopped(id);
        !self.is_wanted(id) && !is_recovered_file && tree.objects_done + copies.len() as u64 == tree.objects
    }

    /// Returns whether the source is an incomplete file whose upload never reached its completion. An object at its key
    /// then belongs to another writer.
    fn was_never_uploaded(&self, tree: &TreeOperation) -> bool {
        let Ok(Some(status)) = meta::by_inode(&self.shared.state.latest(), tree.inode) else { return false };
        let inode = &status.spot.inode;
        inode.file().is_some_and(|file| !file.complete && file.closed.is_none())
            && !self.shared.uploads.lock().may_have_completed(inode.container)
    }

    pub(super) fn tree_task_done(&mut self, now: Now, id: IntentId, result: Result<TaskOutput, TaskError>) {
        let is_wanted = self.is_wanted(id);
        let level = self.namespace.counters().rules;
        let commits_unwanted = matches!(&result, Ok(TaskOutput::Tree(step, _)) if self.commits_unwanted(id, step));
        let is_deleting =
            tree_of(&self.namespace, id).is_some_and(|(_, tree)| matches!(tree.phase, TreePhase::Deleting { .. }));
        let Some(run) = self.trees.runs.get_mut(&id) else { return };
        let failures = run.failures + 1;
        *run = Run { is_inherited: run.is_inherited, relisted: run.relisted.take(), ..Run::default() };
        match result {
            // The caller's request may have returned before the store produced this listing, so the listing is
            // discarded.
            Ok(TaskOutput::Tree(TreeStep::Listed { .. }, _)) if !is_wanted => {}
            // The store has refused the presumed version, and the step has looked up the current one.
            Ok(TaskOutput::Tree(TreeStep::Listed { objects, .. }, _)) if is_deleting => {
                run.relisted = Some(objects);
                self.drive_tree(now, id);
            }
            Ok(TaskOutput::Tree(step, _)) if commits_unwanted => run.last_copies = Some(step),
            Ok(TaskOutput::Tree(step, error)) => {
                // A request without a response may still have changed the store.
                run.is_in_doubt = error.as_ref().is_some_and(TaskError::is_transient);
                let failure = error.filter(|error| !error.is_transient()).map(|error| failure_of(error, level));
                self.journal_step(now, id, step, failure);
                // In a long operation, a brief failure of the store must not fail the callers immediately.
                for (_, deadline) in self.waiters.callers.get_mut(&id).into_iter().flatten() {
                    *deadline = (*deadline).max(now.mono + self.config.intent_wait);
                }
            }
            // The task found that an earlier attempt had no effect, and left the step to a caller.
            Ok(_) => {}
            Err(error) if error.is_transient() && failures < ATTEMPTS_MAX => {
                let delay = retry_delay(failures);
                tracing::warn!(intent = %id, failures, ?delay, error = %error.message, "under-store request failed, retrying");
                run.failures = failures;
                run.is_in_doubt = true;
                run.not_before = now.mono + delay;
                run.last_error = Some(error);
            }
            Err(error) => self.journal_step(now, id, TreeStep::Stop, Some(failure_of(error, level))),
        }
    }

    fn journal_step(&mut self, now: Now, id: IntentId, step: TreeStep, failure: Option<TreeFailure>) {
        let Some((intent, tree)) = tree_of(&self.namespace, id) else { return };
        if let Some(error) = &failure {
            tracing::warn!(intent = %id, path = %tree.source.path, phase = ?tree.phase, %error, "rename or delete failed");
        }
        self.trees.runs.entry(id).or_default().is_busy = true;
        let op = AdvanceTree { intent: id, attempt: intent.attempt, step, failure };
        self.queue_internal(now, Origin::TreeStep(id), Op::AdvanceTree(op));
    }
}

fn tree_of(namespace: &meta::Namespace, id: IntentId) -> Option<(&Intent, &TreeOperation)> {
    let intent = namespace.intent(id)?;
    Some((intent, intent.tree()?))
}

fn caller_disconnected() -> TreeFailure {
    let message = "the operation was stopped because its client disconnected".to_owned();
    TreeFailure { cause: FailureCause::Interrupted, message }
}

/// Unlike a disconnection, this is final. The caller still waits for the outcome, and must not start again.
fn stopped_by_caller(level: u32) -> TreeFailure {
    let message = "the operation was stopped because its caller was killed".to_owned();
    TreeFailure { cause: FailureCause::refusal(level, Reason::Other), message }
}

fn failure_of(error: TaskError, level: u32) -> TreeFailure {
    let cause = if error.is_transient() {
        FailureCause::Interrupted
    } else if error.kind == ErrorKind::AlreadyExists {
        FailureCause::TargetExists
    } else {
        FailureCause::refusal(level, error.reason)
    };
    TreeFailure { cause, message: error.message }
}
