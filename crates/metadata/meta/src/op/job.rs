//! The life cycle of a job, and the namespace changes that only jobs make.

use crate::access::{AccessChange, SetAcl};
use crate::entry::{LEVEL_TEAMS, Remove, SetAttribute};
use crate::job::{
    ACTIVE_JOBS_MAX, AttributeChange, JOB_FAILURES_MAX, Job, JobEnd, JobId, JobOp, JobPaths, JobProgress, JobRow,
    JobSpec, JobState, JobTable, job, job_table,
};
use crate::key::StateKey;
use crate::limits::{Limit, active_job_counts, limits};
use crate::op::user::check_enabled;
use crate::op::{NOTHING, remove, set_attribute, set_replication};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use crate::tree::DeleteScope;
use crate::walk::OpError;
use types::{AclChange, ContainerId, GfsPath, InodeId, OperationId};

/// The maximum number of finished jobs that are kept. Automatic jobs have a separate limit, so that they do not
/// displace users' jobs.
const FINISHED_MAX: usize = 256;
const FINISHED_AUTOMATIC_MAX: usize = 32;
/// The places at the end of the queue that only superusers may take.
const SUPERUSER_JOBS: u64 = 32;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &JobOp) -> Outcome {
    match op {
        JobOp::Submit { token, spec, paths } => submit(step, *token, spec, paths),
        JobOp::Checkpoint { job: id, version, progress, failures, end } => {
            let current = job(step.read(), *id)?.filter(|job| job.version == *version && !job.state.is_finished());
            let mut job = current.ok_or_else(|| Reject::Stale(format!("{id} has moved past version {version}")))?;
            job.progress = progress.clone();
            job.failures.extend_from_slice(failures);
            job.failures.truncate(JOB_FAILURES_MAX);
            (job.state, job.error) = match end {
                None => (JobState::Running, None),
                Some(JobEnd::Finished) if progress.failed.files == 0 => (JobState::Completed, None),
                Some(JobEnd::Finished) => (JobState::Failed, None),
                Some(JobEnd::Aborted(reason)) => (JobState::Failed, Some(reason.clone())),
            };
            save(step, job)
        }
        JobOp::Cancel(id) => cancel(step, *id),
        JobOp::Retry(id) => retry(step, *id),
        JobOp::SetAttributes { inode, change } => set_attributes(step, *inode, change),
        JobOp::SetAcl { inode, change } => set_acl(step, *inode, change),
        JobOp::RemoveMoved { path, source, copy } => remove_moved(step, path, *source, *copy),
        JobOp::SetReplication { path, min, max } => set_replication::apply(step, path, *min, *max),
    }
}

fn submit(step: &mut Step<'_, '_>, token: OperationId, spec: &JobSpec, paths: &[GfsPath]) -> Outcome {
    let mut table = job_table(step.read())?;
    if table.find(token).is_some() {
        return NOTHING;
    }
    check_enabled(step, &step.caller.user)?;
    let first_path = paths.first().ok_or_else(|| Reject::Invalid("a job needs at least one path".to_owned()))?;
    let id = JobId(table.last_id.0 + 1);
    table.last_id = id;
    enqueue(step, table, JobRow { id, token, priority: spec.priority, automatic: spec.automatic })?;
    step.txn.put(Family::State, id.paths_key(), &JobPaths(paths.to_vec()));
    let job = Job {
        id,
        version: 0,
        submitter: step.caller.clone(),
        spec: spec.clone(),
        first_path: first_path.clone(),
        path_count: paths.len(),
        state: JobState::Created,
        queued: step.wall,
        updated: step.wall,
        progress: JobProgress::default(),
        failures: Vec::new(),
        error: None,
    };
    save(step, job)
}

fn enqueue(step: &mut Step<'_, '_>, mut table: JobTable, row: JobRow) -> Result<(), OpError> {
    if !row.automatic && step.counters.rules >= LEVEL_TEAMS {
        check_share(step)?;
    }
    // User jobs and automatic jobs have separate limits, so that users cannot block repairs and prefetches cannot block
    // users.
    if table.active.iter().filter(|other| other.automatic == row.automatic).count() >= ACTIVE_JOBS_MAX {
        let reason = format!("{ACTIVE_JOBS_MAX} jobs are queued already; wait for one, or cancel one (goosefs job ls)");
        return Err(Reject::Refused(reason).into());
    }
    table.active.push(row);
    step.txn.put(Family::State, StateKey::JobTable, &table);
    Ok(())
}

/// Fails unless the caller may have one more job in the queue.
fn check_share(step: &Step<'_, '_>) -> Result<(), OpError> {
    let limit = limits(step.read())?.of_user(step.caller, Limit::Jobs);
    let Some(limit) = limit else { return Ok(()) };
    let user = step.caller.user.as_str();
    let counts = active_job_counts(step.read())?;
    let own = counts.get(user).copied().unwrap_or(0);
    let total: u64 = counts.values().sum();
    let cause = if own >= limit {
        format!("user {user} has {own} queued or running jobs, and the jobs limit is {limit}")
    } else if !step.caller.superuser && total + SUPERUSER_JOBS >= ACTIVE_JOBS_MAX as u64 {
        format!("{total} jobs are queued or running, and the rest of the queue is reserved for superusers")
    } else {
        return Ok(());
    };
    Err(Reject::QuotaExceeded(format!("{cause}; wait for a job, or cancel one (goosefs job ls)")).into())
}

fn cancel(step: &mut Step<'_, '_>, id: JobId) -> Outcome {
    let job = authorized_job(step, id)?;
    if job.state.is_finished() { NOTHING } else { save(step, Job { state: JobState::Canceled, ..job }) }
}

pub(super) fn cancel_all_of(step: &mut Step<'_, '_>, user: &str) -> Outcome {
    for row in job_table(step.read())?.active {
        if let Some(job) = job(step.read(), row.id)?.filter(|job| job.submitter.user == user) {
            save(step, Job { state: JobState::Canceled, error: Some(format!("the user {user} was disabled")), ..job })?;
        }
    }
    NOTHING
}

fn retry(step: &mut Step<'_, '_>, id: JobId) -> Outcome {
    let job = authorized_job(step, id)?;
    check_enabled(step, &job.submitter.user)?;
    let mut table = job_table(step.read())?;
    let position = table.finished.iter().position(|row| row.id == id).filter(|_| job.state != JobState::Completed);
    let refusal = || Reject::Refused(format!("{id} has neither failed nor been canceled"));
    let row = table.finished.remove(position.ok_or_else(refusal)?);
    enqueue(step, table, row)?;
    // The submitter's groups may have changed.
    let submitter = if step.caller.user == job.submitter.user { step.caller.clone() } else { job.submitter };
    let (state, progress, queued) = (JobState::Created, JobProgress::default(), step.wall);
    save(step, Job { submitter, state, queued, progress, failures: Vec::new(), error: None, ..job })
}

fn authorized_job(step: &Step<'_, '_>, id: JobId) -> Result<Job, OpError> {
    let job = job(step.read(), id)?.ok_or_else(|| Reject::Invalid(format!("{id} does not exist")))?;
    if job.submitter.user != step.caller.user {
        step.caller.check_superuser("control another user's job")?;
    }
    Ok(job)
}

fn save(step: &mut Step<'_, '_>, job: Job) -> Outcome {
    if job.state.is_finished() {
        retire(step, &job)?;
    }
    step.txn.put(Family::State, job.id.key(), &Job { version: job.version + 1, updated: step.wall, ..job });
    NOTHING
}

/// Moves a job to the finished list, and drops the oldest finished job if the list is over its limit.
fn retire(step: &mut Step<'_, '_>, job: &Job) -> Result<(), OpError> {
    let mut table = job_table(step.read())?;
    table.finished.extend(table.active.extract_if(.., |row| row.id == job.id));
    let limit = if job.spec.automatic { FINISHED_AUTOMATIC_MAX } else { FINISHED_MAX };
    let same_origin = table.finished.iter().filter(|row| row.automatic == job.spec.automatic);
    if let Some(oldest) = same_origin.map(|row| row.id).nth_back(limit) {
        table.finished.retain(|row| row.id != oldest);
        step.txn.delete(Family::State, oldest.key());
        step.txn.delete(Family::State, oldest.paths_key());
    }
    if job.state == JobState::Completed {
        step.txn.delete(Family::State, job.id.paths_key());
    }
    step.txn.put(Family::State, StateKey::JobTable, &table);
    Ok(())
}

fn set_attributes(step: &mut Step<'_, '_>, inode: InodeId, change: &AttributeChange) -> Outcome {
    let resolved = step.locate(inode)?.ok_or_else(|| Reject::Stale(format!("{inode} was removed")))?;
    let AttributeChange { mode, owner, group } = change.clone();
    let op = SetAttribute { path: resolved.last().path.clone(), mode, owner, group, recursive: false };
    set_attribute::apply_resolved(step, &resolved, &AccessChange::Attributes(op))
}

fn set_acl(step: &mut Step<'_, '_>, inode: InodeId, change: &AclChange) -> Outcome {
    let resolved = step.locate(inode)?.ok_or_else(|| Reject::Stale(format!("{inode} was removed")))?;
    let target = resolved.last();
    // Only a recursive change skips the default entries for a file.
    let op = SetAcl { path: target.path.clone(), change: change.clone(), recursive: !target.inode.is_directory() };
    set_attribute::apply_resolved(step, &resolved, &AccessChange::Acl(op))
}

fn remove_moved(step: &mut Step<'_, '_>, path: &GfsPath, source: ContainerId, copy: ContainerId) -> Outcome {
    let changed = || Reject::Stale(format!("{path} or its copy changed during the move; the source was kept"));
    let target = step.locate_container(copy)?.ok_or_else(changed)?;
    let target = target.last();
    let is_current = target.inode.extension().placement().is_none();
    if !is_current || !target.inode.is_in_store() || step.walk(path)?.found(path)?.inode.container != source {
        return Err(changed().into());
    }
    // A move in the opposite direction may be deleting the copy.
    step.check_covered(target.mount, &target.key, &target.path)?;
    remove::apply(step, &Remove { path: path.clone(), recursive: true, goosefs_only: false }, DeleteScope::Unchanged)
}
