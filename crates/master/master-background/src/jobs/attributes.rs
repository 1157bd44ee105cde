//! Changes the mode, owner, group or ACLs of a tree that is too large for one log entry.

use super::Jobs;
use super::PRIORITY_MAX;
use super::failure::Failure;
use super::runner::{Context, Outcome};
use master_driver::LONG_CALL;
use master_shared::error::Error;
use meta::{
    AccessChange, AttributeChange, JobId, JobOp, JobSpec, JobState, JobWork, NativeOp, Op, SetAcl, SetAttribute, Status,
};
use proto::admin::TreeOperation;
use types::{AclChange, ErrorKind, GfsPath, OperationId, Principal, Reason};

pub async fn change(context: &Context<'_>, status: &Status, change: &AttributeChange) -> Result<Outcome, Failure> {
    let inode = &status.spot.inode;
    context.submit(JobOp::SetAttributes { inode: inode.id, change: change.clone() }).await?;
    let AttributeChange { mode, owner, group } = change.clone();
    let op = SetAttribute { path: status.spot.path.clone(), mode, owner, group, recursive: true };
    finish(context, status, AccessChange::Attributes(op)).await
}

pub async fn change_acl(context: &Context<'_>, status: &Status, change: &AclChange) -> Result<Outcome, Failure> {
    let inode = &status.spot.inode;
    context.submit(JobOp::SetAcl { inode: inode.id, change: change.clone() }).await?;
    let op = SetAcl { path: status.spot.path.clone(), change: change.clone(), recursive: true };
    finish(context, status, AccessChange::Acl(op)).await
}

/// Extends the change of a directory to its forgotten entries, which the walk does not visit.
async fn finish(context: &Context<'_>, status: &Status, change: AccessChange) -> Result<Outcome, Failure> {
    let inode = &status.spot.inode;
    if !inode.is_directory() {
        return Ok(Outcome::Done);
    }
    Box::pin(context.fs.change_remembered(&context.principal, inode.rights_table(), &change)).await?;
    Ok(Outcome::Uncounted)
}

impl Jobs {
    /// Applies `op` in one log entry, or as a job if its tree is too large.
    pub async fn set_acl(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: SetAcl,
    ) -> Result<(), Error> {
        op.change.check().map_err(|error| meta::invalid_acl(&op.path, &error))?;
        let prepared = self.fs.prepare(principal, operation, &op.path).await;
        if prepared.is_ok() && op.recursive && self.fs.load_tree(principal, &op.path).await? {
            return Box::pin(self.change_by_job(principal, operation, op.path, JobWork::SetAcl(op.change))).await;
        }
        self.fs.submit_after(prepared, principal, operation, Op::Native(NativeOp::SetAcl(op))).await.map(drop)
    }

    /// Applies `op` in one log entry, or as a job if its tree is too large. The caller holds the path's expiry guard.
    pub async fn set_owner_and_mode(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: SetAttribute,
    ) -> Result<(), Error> {
        if op.mode.is_some() || op.owner.is_some() || op.group.is_some() {
            if op.recursive
                && self.fs.load_tree(principal, &op.path).await?
                && self.fs.shared().check_feature(meta::Feature::JOBS).is_ok()
            {
                return Box::pin(self.set_attributes_by_job(principal, operation, op)).await;
            }
            self.fs.submit(principal, operation, Op::SetAttribute(op)).await?;
        }
        Ok(())
    }

    /// Runs a recursive change as a job and waits for it. A retry of the operation waits for the same job.
    pub async fn set_attributes_by_job(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: SetAttribute,
    ) -> Result<(), Error> {
        let change = AttributeChange { mode: op.mode, owner: op.owner, group: op.group };
        self.change_by_job(principal, operation, op.path, JobWork::SetAttributes(change)).await
    }

    async fn change_by_job(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        path: GfsPath,
        work: JobWork,
    ) -> Result<(), Error> {
        // A caller is waiting, so the job must not queue behind loads.
        let spec = JobSpec { priority: PRIORITY_MAX, ..JobSpec::new(work) };
        let id = self.submit_job(principal, operation, spec, vec![path]).await?;
        let job = self.await_job(principal, id, LONG_CALL).await?;
        match job.state {
            JobState::Completed => Ok(()),
            JobState::Created | JobState::Running => Err(Error::InProgress),
            JobState::Failed | JobState::Canceled => {
                let cause = job.failures.first().map_or("the job was canceled", |failure| &failure.reason);
                Err(partly_changed(&job.first_path, id, cause))
            }
        }
    }
}

/// A job journals only the text of a failure, so the reason is inferred from it.
fn partly_changed(path: &GfsPath, JobId(id): JobId, cause: &str) -> Error {
    let kind = ErrorKind::Precondition;
    let message = format!("not all of {path} was changed: {cause}; see `goosefs job stat {id}`");
    Error::UnderStore { kind, reason: Reason::from_refusal_message(kind, cause), message }
}

/// Lists the recursive changes in progress, so that their callers keep waiting.
pub fn attribute_operations(
    read: &dyn meta::Read,
    caller: &meta::Caller,
) -> Result<Vec<TreeOperation>, meta::StoreError> {
    let mut operations = Vec::new();
    for row in meta::job_table(read)?.active.iter().filter(|row| row.priority == PRIORITY_MAX) {
        let job = meta::job(read, row.id)?
            .filter(|job| matches!(job.spec.work, JobWork::SetAttributes(_) | JobWork::SetAcl(_)));
        operations.extend(job.filter(|job| caller.superuser || job.submitter.user == caller.user).map(|job| {
            TreeOperation {
                operation: Some(proto::convert::operation_id::to_admin(row.token)),
                path: job.first_path.to_string(),
                target: String::new(),
                phase: "changing attributes".to_owned(),
                objects: job.progress.total.files,
                objects_done: job.progress.done.files + job.progress.failed.files,
            }
        }));
    }
    Ok(operations)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_job_reports_the_denial_of_its_store() {
        let path = GfsPath::parse("/the store is full: no").expect("a path");
        let reason = |cause| partly_changed(&path, JobId(1), cause).reason();
        assert_eq!(reason("the store denied access: not the owner"), Reason::StoreDenied);
        assert_eq!(reason("the job was canceled"), Reason::Other);
    }
}
