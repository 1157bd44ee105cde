//! Executes intents that need a single under-store task: begins an attempt, runs the task, and closes the intent.
//!
//! These are new directories, attribute changes, abandoned drafts, and renames and deletes that were opened below
//! [`LEVEL_UFS_SAFETY`]. The latter recorded no object versions. They run as they did in the earlier release only while
//! the cluster is at that release's feature level; afterwards they delete nothing.

use super::{Core, Now, Origin, TaskError, TaskId, TaskOutput, UfsTask};
use master_shared::error::Error;
use meta::{BeginAttempt, CloseIntent, Done, Intent, IntentEnd, IntentKind, LEVEL_UFS_SAFETY, NativeOp, Op, Reject};
use std::collections::BTreeMap;
use std::time::Duration;
use types::{Attempt, Backoff, ErrorKind, IntentId, Monotonic, Reason};

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(60));

/// How long the writer of a sealed draft has to start completing its upload before the leader releases the key.
const SEAL_GRACE: Duration = Duration::from_secs(15);

const FIRST_ATTEMPT: Attempt = Attempt(1);

enum Stage {
    Waiting { until: Monotonic },
    Beginning,
    InStore,
    Closing,
}

struct Run {
    stage: Stage,
    attempt: Attempt,
    failures: u32,
    last_error: Option<Error>,
    /// Whether an earlier leader opened the intent, possibly long ago.
    is_inherited: bool,
}

/// The intents that this leader executes.
#[derive(Default)]
pub struct Intents {
    runs: BTreeMap<IntentId, Run>,
    tasks: BTreeMap<TaskId, IntentId>,
    outcomes: BTreeMap<IntentId, Result<Done, Error>>,
}

impl Intents {
    pub fn take_task(&mut self, task: TaskId) -> Option<IntentId> {
        self.tasks.remove(&task)
    }

    /// Stops tracking an intent whose closing entry was applied.
    pub fn closed(&mut self, id: IntentId) {
        self.runs.remove(&id);
    }

    /// Schedules another attempt at the next tick, after an entry for the intent was not accepted.
    pub fn retry(&mut self, id: IntentId) {
        if let Some(run) = self.runs.get_mut(&id) {
            run.stage = Stage::Waiting { until: Monotonic::default() };
        }
    }

    /// Returns the result for the callers of a closed intent. An intent without an outcome was dropped together with
    /// its namespace.
    pub fn take_outcome(&mut self, id: IntentId) -> Result<Done, Error> {
        let unmounted = "the namespace was deleted before the under store had finished the operation";
        self.outcomes.remove(&id).unwrap_or_else(|| Err(Error::Refused(unmounted.to_owned())))
    }

    pub fn last_error(&self, id: IntentId) -> Option<Error> {
        self.runs.get(&id).and_then(|run| run.last_error.clone())
    }

    pub fn set_outcome(&mut self, id: IntentId, outcome: Result<Done, Error>) {
        self.outcomes.insert(id, outcome);
    }

    fn add(&mut self, id: IntentId, until: Monotonic, is_inherited: bool) {
        let stage = Stage::Waiting { until };
        self.runs.entry(id).or_insert(Run { stage, attempt: Attempt(0), failures: 0, last_error: None, is_inherited });
    }
}

impl Core {
    pub(super) fn start_intent(&mut self, now: Now, id: IntentId) {
        let grace = self.grace_period(id);
        self.intents.add(id, now.mono + grace, false);
        if grace.is_zero() {
            self.intents.retry(id);
            self.begin_attempt(now, id);
        }
    }

    /// Returns how long the leader leaves the intent to its client.
    fn grace_period(&self, id: IntentId) -> Duration {
        match self.namespace.intent(id) {
            Some(Intent { kind: IntentKind::Publish { .. }, attempt: Attempt(0), .. }) => SEAL_GRACE,
            Some(_) | None => Duration::ZERO,
        }
    }

    /// Resumes an intent on a new leader. In a group, requests of the previous leader may still reach the store.
    pub(super) fn resume_intent(&mut self, now: Now, id: IntentId) {
        let resume_at = if self.is_single_master() { now.mono } else { now.mono + self.config.intent_rest };
        if !self.start_tree(id, Some(resume_at)) {
            self.intents.add(id, resume_at.max(now.mono + self.grace_period(id)), true);
        }
    }

    fn has_ufs_safety(&self) -> bool {
        self.namespace.counters().rules >= LEVEL_UFS_SAFETY
    }

    /// Proposes the next attempt, unless the intent has to wait.
    fn begin_attempt(&mut self, now: Now, id: IntentId) {
        let Some(intent) = self.namespace.intent(id) else { return self.intents.closed(id) };
        if self.shared.holds_store_changes() {
            return;
        }
        let may_be_upgraded = !self.has_ufs_safety() && !self.has_member_below(LEVEL_UFS_SAFETY);
        let Some(run) = self.intents.runs.get_mut(&id) else { return };
        if let Some(key) = unversioned_key(intent)
            && ((run.is_inherited && may_be_upgraded)
                || self.shared.uploads.lock().may_complete(intent.mount, key, now.mono))
        {
            return;
        }
        let attempt = Attempt(intent.attempt.0 + 1);
        run.stage = Stage::Beginning;
        run.attempt = attempt;
        self.queue_internal(now, Origin::BeginIntent(id), Op::BeginAttempt(BeginAttempt { intent: id, attempt }));
    }

    pub(super) fn intent_begun(&mut self, now: Now, id: IntentId, outcome: Result<Done, Reject>) {
        if let Some(Intent { kind: IntentKind::Publish { key, .. }, mount, .. }) = self.namespace.intent(id)
            && (outcome.is_err() || self.shared.uploads.lock().may_complete(*mount, key, now.mono))
        {
            // An abort, or the completion of the upload, happened just before this attempt.
            return self.intents.retry(id);
        }
        if outcome.is_err() {
            // The intent was closed or another attempt began, so this attempt has nothing to do.
            self.intents.runs.remove(&id);
            return;
        }
        let Some(task) = self.namespace.intent(id).map(|intent| self.task_for(intent)) else { return };
        if let Some(run) = self.intents.runs.get_mut(&id) {
            run.stage = Stage::InStore;
        }
        match task {
            Ok(task) => {
                let task = self.start_ufs_task(task);
                self.intents.tasks.insert(task, id);
            }
            Err(error) => self.intent_task_done(now, id, Err(error)),
        }
    }

    pub(super) fn intent_task_done(&mut self, now: Now, id: IntentId, result: Result<TaskOutput, TaskError>) {
        let Some(intent) = self.namespace.intent(id).cloned() else {
            self.intents.runs.remove(&id);
            return;
        };
        let Some(Run { stage: Stage::InStore, .. }) = self.intents.runs.get(&id) else { return };
        let end = match result {
            Err(err) if err.is_transient() => return self.back_off_intent(now, id, err),
            result if matches!(intent.kind, IntentKind::Publish { .. }) => {
                let found = if let Ok(TaskOutput::Found(found)) = result { found } else { None };
                let op = match found {
                    Some(found) if self.is_upload_in_doubt(&intent) => NativeOp::SettleInDoubt(id, found),
                    found => NativeOp::Settle(id, found),
                };
                return self.queue_internal(now, Origin::CloseIntent(id), Op::Native(op));
            }
            Ok(output) => {
                self.intents.set_outcome(id, Ok(success_outcome(&intent)));
                match output {
                    TaskOutput::Done(fingerprint) => IntentEnd::Done { fingerprint },
                    TaskOutput::Copied(fingerprint) => IntentEnd::Copied { fingerprint },
                    TaskOutput::CopiedTree(renewed) => IntentEnd::CopiedTree { renewed },
                    TaskOutput::Found(_) | TaskOutput::Chain(_) | TaskOutput::Page { .. } | TaskOutput::Tree(..) => {
                        IntentEnd::Done { fingerprint: None }
                    }
                }
            }
            Err(err) => {
                let why = err.message.clone();
                tracing::warn!(intent = %id, kind = ?intent.kind, error = %why, "under-store operation failed");
                self.intents.set_outcome(id, Err(err.into()));
                // An acknowledged rename is not undone. Its sources stay, and are reported as leftovers.
                match self.has_ufs_safety() && matches!(intent.kind, IntentKind::MoveTree { .. }) {
                    true => IntentEnd::CopiedTree { renewed: Vec::new() },
                    false => IntentEnd::Refused { why },
                }
            }
        };
        let Some(run) = self.intents.runs.get_mut(&id) else { return };
        run.stage = Stage::Closing;
        let attempt = run.attempt;
        self.queue_internal(now, Origin::CloseIntent(id), Op::CloseIntent(CloseIntent { intent: id, attempt, end }));
    }

    /// Returns whether the upload of a sealed draft may have completed without a report, and the log can say so.
    fn is_upload_in_doubt(&self, intent: &Intent) -> bool {
        let IntentKind::Publish { container, .. } = intent.kind else { return false };
        self.namespace.counters().rules >= meta::LEVEL_SESSIONS
            && self.shared.uploads.lock().may_have_completed(container)
    }

    fn back_off_intent(&mut self, now: Now, id: IntentId, err: TaskError) {
        let Some(run) = self.intents.runs.get_mut(&id) else { return };
        run.failures += 1;
        let pause = retry_delay(run.failures);
        tracing::warn!(intent = %id, failures = run.failures, ?pause, error = %err.message, "under-store request failed, retrying");
        run.last_error = Some(err.into());
        run.stage = Stage::Waiting { until: now.mono + pause };
    }

    pub(super) fn tick_intents(&mut self, now: Now) {
        let due: Vec<IntentId> = self
            .intents
            .runs
            .iter()
            .filter(|(_, run)| match run.stage {
                Stage::Waiting { until } => now.mono >= until,
                Stage::Beginning | Stage::InStore | Stage::Closing => false,
            })
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            self.begin_attempt(now, id);
        }
    }

    fn task_for(&self, intent: &Intent) -> Result<UfsTask, TaskError> {
        let mount = intent.mount;
        let is_upgraded = self.has_ufs_safety();
        Ok(match intent.kind.clone() {
            IntentKind::DeleteFile { key, fingerprint, .. } if fingerprint.is_some() || !is_upgraded => {
                UfsTask::DeleteFile { mount, key, fingerprint }
            }
            IntentKind::DeleteTree { key, .. } if !is_upgraded => UfsTask::DeleteTree { mount, key },
            IntentKind::DeleteFile { .. } | IntentKind::DeleteTree { .. } | IntentKind::DeleteAgain { .. } => {
                let message = "a rename or delete was still running at the upgrade; it had not recorded its objects, \
                               so none of them was deleted";
                return Err(TaskError {
                    kind: ErrorKind::Precondition,
                    reason: Reason::Other,
                    message: message.to_owned(),
                });
            }
            IntentKind::RenameFile { from, to, fingerprint, .. } => UfsTask::MoveFile { mount, from, to, fingerprint },
            IntentKind::MoveTree { from, to, .. } if is_upgraded => UfsTask::FinishMove { mount, from, to },
            IntentKind::MoveTree { from, to, .. } => {
                UfsTask::MoveTree { mount, from, to, again: intent.attempt > FIRST_ATTEMPT }
            }
            IntentKind::MakeDirectory { key, .. } => UfsTask::MakeDirectory { mount, key },
            IntentKind::SetAttributes { inode, change, .. } => {
                let keys = meta::attribute_keys(&self.shared.state.latest(), inode, &change)
                    .map_err(|error| TaskError { kind: error.kind, reason: Reason::Other, message: error.what })?;
                let attributes = ufs::Attributes { owner: change.owner, group: change.group, mode: change.mode };
                UfsTask::SetAttributes { mount, keys, attributes, modes: Default::default() }
            }
            IntentKind::ChangeAccess { inode, caller, change, .. } => {
                let stored = meta::store_change(&self.shared.state.latest(), inode, &caller, &change)
                    .map_err(|error| TaskError { kind: error.kind, reason: Reason::Other, message: error.what })?;
                let attributes = ufs::Attributes { owner: stored.owner, group: stored.group, mode: None };
                UfsTask::SetAttributes { mount, keys: stored.keys, attributes, modes: stored.modes }
            }
            IntentKind::Publish { key, .. } => UfsTask::Stat { mount, key },
            IntentKind::Tree(_) => unreachable!("tree operations have their own driver"),
        })
    }
}

/// Returns the delay before the next attempt, after this many consecutive failures.
pub(super) fn retry_delay(failures: u32) -> Duration {
    RETRY_BACKOFF.delay(failures)
}

/// Returns the key or prefix at which the cluster's own uploads must have ended before the intent runs.
fn unversioned_key(intent: &Intent) -> Option<&str> {
    match &intent.kind {
        IntentKind::DeleteFile { key, fingerprint: None, .. }
        | IntentKind::DeleteTree { key, .. }
        | IntentKind::Publish { key, .. }
        | IntentKind::MoveTree { from: key, .. } => Some(key),
        IntentKind::DeleteFile { .. }
        | IntentKind::DeleteAgain { .. }
        | IntentKind::RenameFile { .. }
        | IntentKind::MakeDirectory { .. }
        | IntentKind::SetAttributes { .. }
        | IntentKind::ChangeAccess { .. }
        | IntentKind::Tree(_) => None,
    }
}

fn success_outcome(intent: &Intent) -> Done {
    match &intent.kind {
        IntentKind::RenameFile { inode, .. }
        | IntentKind::MoveTree { inode, .. }
        | IntentKind::SetAttributes { inode, .. }
        | IntentKind::ChangeAccess { inode, .. }
        | IntentKind::MakeDirectory { inode, .. } => Done::Inode(*inode),
        IntentKind::DeleteFile { .. }
        | IntentKind::DeleteTree { .. }
        | IntentKind::DeleteAgain { .. }
        | IntentKind::Publish { .. }
        | IntentKind::Tree(_) => Done::Nothing,
    }
}
