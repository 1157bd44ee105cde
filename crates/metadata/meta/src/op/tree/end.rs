//! Ends a tree operation: releases its names, journals its outcome and reports the objects that it left in the store.

use super::{TreeRun, plain_refusal};
use crate::effect::{Done, Effect};
use crate::key::StateKey;
use crate::op::close_intent::record_removal;
use crate::record::OperationRecord;
use crate::reject::Reject;
use crate::step::{Outcome, Removal, Step};
use crate::store::{Family, StoreError};
use crate::tree::{FailureCause, Leftover, TreeFailure, leftovers};
use crate::walk::{OpError, child};
use types::MountId;

/// The maximum number of reports kept for `doctor`.
const LEFTOVERS_MAX: usize = 64;

impl TreeRun<'_, '_, '_> {
    pub(super) fn end(mut self) -> Outcome {
        self.release_names()?;
        let failure = self.final_failure();
        self.report_kept(failure.as_ref())?;

        let inode = self.tree.target().map(|_| self.tree.inode);
        let record = OperationRecord { inode, mount: None, pending: None, age: self.step.age, failure };
        let outcome = record.outcome();
        self.step.effects.push(Effect::DecidedIntent(self.intent.id, outcome.clone()));
        self.step.drop_intent(self.intent, None)?;
        // A retry must get the same refusal, but may succeed after a transient failure.
        let may_run_again = outcome.as_ref().map_err(Reject::kind).is_err_and(|kind| kind.is_transient());
        if let Some(operation) = self.intent.operation.filter(|_| !may_run_again) {
            self.step.record_outcome(operation, &record);
        }
        Ok(Done::Nothing)
    }

    /// Releases the reserved names, which loads have skipped. If the store still has objects there, the next listing
    /// must query it again.
    fn release_names(&mut self) -> Result<(), OpError> {
        let tree = &self.tree;
        let removal =
            if tree.failure.is_none() && tree.kept_count == 0 { Removal::Everywhere } else { Removal::MetadataOnly };
        if let Some(target) = tree.target() {
            let vacated = if tree.failure.is_none() || tree.is_committed() { &tree.source } else { target };
            // A bucket has no owners, so the remaining objects would be loaded with their directory's rights.
            if tree.kept_count > 0
                && self.step.has_teams()
                && let Some(top) = self.top()?.filter(|top| !top.mount.has_modes())
                && let Some(parent) = self.step.locate(vacated.parent)?
                && child(self.step.read(), parent.last(), &vacated.name)?.is_none()
            {
                self.step.remember_copy(self.intent.id, &parent.last().inode, &vacated.name, &top.last().inode)?;
            }
            return Ok(record_removal(self.step, vacated.parent, &vacated.name, removal)?);
        }
        // A failed write must not keep its name only because the store also refuses the clean-up.
        if let Some(top) = self.top()?
            && (tree.failure.is_none() || top.last().inode.file().is_some_and(|file| !file.complete))
        {
            // A successful delete ends the rights, even if another program has written new objects meanwhile.
            let is_deleted = tree.failure.is_none() && self.step.has_teams();
            self.step.unlink(top.parent(), top.last(), if is_deleted { Removal::Everywhere } else { removal })?;
            record_removal(self.step, tree.source.parent, &tree.source.name, removal)?;
        }
        Ok(())
    }

    /// Returns the failure, extended with a description of the state in which it leaves the store.
    fn final_failure(&self) -> Option<TreeFailure> {
        let TreeFailure { cause, message } = self.tree.failure.clone()?;
        let kept = self.kept_keys();
        let (cause, message) = if self.tree.kept_count == 0 {
            (cause, message)
        } else if self.tree.is_committed() {
            let state = format!("the rename took effect, but its sources remain in the store ({kept})");
            let is_refusal = matches!(cause, FailureCause::Refused | FailureCause::RefusedFor(_));
            let cause = if is_refusal { cause } else { plain_refusal(self.step) };
            (cause, format!("{state}: {message}"))
        } else if self.tree.target().is_some() {
            // A retry would only find its target taken.
            let cause = if cause == FailureCause::Interrupted { plain_refusal(self.step) } else { cause };
            let state = format!("nothing was renamed, and these objects remain at the target: {kept}");
            (cause, format!("{message}; {state}; check and remove them before you try again"))
        } else {
            (cause, format!("{message}; not deleted: {kept}"))
        };
        Some(TreeFailure { cause, message })
    }

    fn report_kept(&mut self, failure: Option<&TreeFailure>) -> Result<(), StoreError> {
        let tree = &self.tree;
        if tree.kept_count == 0 {
            return Ok(());
        }
        let path = &tree.source.path;
        let (place, reason) = match (tree.target(), failure) {
            // The caller has the error, and the objects are still listed under their names.
            (None, Some(_)) => return Ok(()),
            (Some(target), Some(failure)) => {
                let place = if tree.is_committed() { &tree.source } else { target };
                (place, format!("rename of {path} to {}: {failure}", target.path))
            }
            (_, None) => {
                let kept = self.kept_keys();
                (&tree.source, format!("another program changed {kept} while {path} was being renamed or deleted"))
            }
        };
        report_leftover(self.step, self.intent.mount, &place.key, reason)
    }

    fn kept_keys(&self) -> String {
        let keys: Vec<String> = self.tree.kept_keys.iter().map(|key| format!("{key:?}")).collect();
        match self.tree.kept_count - keys.len() as u64 {
            0 => keys.join(", "),
            more => format!("{} and {more} more", keys.join(", ")),
        }
    }
}

/// Records for `doctor` that objects remain at or below `key`.
pub(crate) fn report_leftover(
    step: &mut Step<'_, '_>,
    mount: MountId,
    key: &str,
    reason: String,
) -> Result<(), StoreError> {
    let mut all = leftovers(step.read())?;
    all.reports.retain(|report| report.mount != mount || report.key != key);
    if all.reports.len() >= LEFTOVERS_MAX {
        all.reports.remove(0);
    }
    all.reports.push(Leftover { mount, key: key.to_owned(), reason, at: step.age });
    step.txn.put(Family::State, StateKey::Leftovers, &all);
    Ok(())
}
