//! goosefs.v1.Jobs: submits and controls background jobs.

use super::{path, require_principal};
use crate::background::Services;
use master_shared::error::Error;
use meta::{CopyWork, Job, JobId, JobOp, JobPhase, JobSpec, JobWork, Tally};
use proto::admin::jobs_server::Jobs;
use proto::admin::{
    CancelJobRequest, GetJobRequest, JobFailure, JobKind, JobState, JobStatus, JobTally, ListJobsRequest,
    ListJobsResponse, OperationId, ReplicationBounds, RetryJobRequest, SetReplicationRequest, SubmitJobRequest,
};
use proto::convert::operation_id::from_admin;
use std::collections::BTreeSet;
use std::time::Duration;
use tonic::{Request, Response, Status};
use types::Principal;

/// How long `GetJob` waits for a job to finish, if the request sets `wait`.
const GET_JOB_WAIT: Duration = Duration::from_millis(500);

type RpcResult<T> = Result<Response<T>, Status>;

pub struct JobService(pub Services);

#[tonic::async_trait]
impl Jobs for JobService {
    async fn submit_job(&self, request: Request<SubmitJobRequest>) -> RpcResult<JobStatus> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let paths = request.paths.iter().map(|text| path(Some(text))).collect::<Result<_, _>>()?;
        let id = self.0.jobs.submit_job(&principal, request.operation.map(from_admin), spec(&request)?, paths).await?;
        Ok(Response::new(self.status(self.0.jobs.job(&principal, id).await?)))
    }

    async fn get_job(&self, request: Request<GetJobRequest>) -> RpcResult<JobStatus> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let limit = if request.wait { GET_JOB_WAIT } else { Duration::ZERO };
        Ok(Response::new(self.status(self.0.jobs.await_job(&principal, JobId(request.id), limit).await?)))
    }

    async fn list_jobs(&self, request: Request<ListJobsRequest>) -> RpcResult<ListJobsResponse> {
        let (jobs, shared) = (self.0.jobs.jobs(&*require_principal(&request)?).await?, self.0.shared());
        let workers = self.0.jobs.dispatcher.workers(shared);
        Ok(Response::new(ListJobsResponse { jobs: jobs.into_iter().map(|job| self.status(job)).collect(), workers }))
    }

    async fn cancel_job(&self, request: Request<CancelJobRequest>) -> RpcResult<JobStatus> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        self.control(&principal, request.operation, JobId(request.id), JobOp::Cancel).await
    }

    async fn retry_job(&self, request: Request<RetryJobRequest>) -> RpcResult<JobStatus> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        self.control(&principal, request.operation, JobId(request.id), JobOp::Retry).await
    }

    async fn set_replication(&self, request: Request<SetReplicationRequest>) -> RpcResult<ReplicationBounds> {
        let (principal, request) = (require_principal(&request)?, request.into_inner());
        let (operation, path) = (request.operation.map(from_admin), path(Some(&request.path))?);
        let change = (request.min, request.max.map(|max| u32::try_from(max).ok()));
        let bounds =
            self.0.jobs.set_replication_bounds(&principal, operation, &path, change, request.recursive).await?;
        Ok(Response::new(ReplicationBounds { min: bounds.min, max: bounds.max }))
    }
}

impl JobService {
    async fn control(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        id: JobId,
        op: fn(JobId) -> JobOp,
    ) -> RpcResult<JobStatus> {
        self.0.jobs.job(principal, id).await?;
        self.0.jobs.control_job(principal, operation.map(from_admin), op(id)).await?;
        Ok(Response::new(self.status(self.0.jobs.job(principal, id).await?)))
    }

    fn status(&self, job: Job) -> JobStatus {
        let (dispatcher, progress) = (&self.0.jobs.dispatcher, &job.progress);
        let (kind, target) = kind_and_target(&job.spec.work);
        let tally = |Tally { files, bytes }| Some(JobTally { files, bytes });
        let counted_bytes = progress.done.bytes + progress.skipped.bytes + progress.failed.bytes;
        let failure = |it: meta::JobFailure| JobFailure { path: it.path.to_string(), reason: it.reason };
        let is_running = job.state == meta::JobState::Running;
        let needs_worker = is_running && !matches!(kind, JobKind::Free | JobKind::SetAttributes);
        JobStatus {
            id: job.id.0,
            kind: kind.into(),
            state: state(job.state).into(),
            user: job.submitter.user.to_string(),
            path: job.first_path.to_string(),
            path_count: job.path_count as u64,
            target,
            priority: job.spec.priority,
            bytes_per_second: job.spec.bytes_per_second,
            dry_run: job.spec.dry_run,
            queued_unix_ms: job.queued.0,
            updated_unix_ms: job.updated.0,
            scanning: !job.state.is_finished() && progress.phase == JobPhase::Scan,
            total: tally(progress.total),
            done: tally(progress.done),
            skipped: tally(progress.skipped),
            failed: tally(progress.failed),
            processed_bytes: counted_bytes.max(dispatcher.processed_bytes(job.id)).min(progress.total.bytes),
            required_bytes: progress.required_bytes,
            missing_bytes: progress.missing_bytes,
            capacity_bytes: progress.capacity_bytes,
            failures: job.failures.into_iter().map(failure).collect(),
            error: job.error.unwrap_or_default(),
            waits_for_worker: needs_worker && dispatcher.pool().members.is_empty(),
        }
    }
}

pub(crate) fn spec(request: &SubmitJobRequest) -> Result<JobSpec, Error> {
    let copy = || path(Some(&request.target)).map(|target| CopyWork { target, overwrite: request.force });
    let work = match request.kind() {
        JobKind::Load => {
            // A path names no zone. Programs may send one with every kind of job, and a load ignores it.
            let names = if request.target.starts_with('/') { "" } else { request.target.as_str() };
            let zones: BTreeSet<&str> = names.split_terminator(',').collect();
            JobWork::load(request.replicas.unwrap_or(1), zones.into_iter().map(str::to_owned).collect())
        }
        JobKind::Free => JobWork::Free { forced: request.force },
        JobKind::Persist => JobWork::Persist,
        JobKind::Copy => JobWork::Copy(copy()?),
        JobKind::Move => JobWork::Move(copy()?),
        JobKind::Unspecified | JobKind::Replicate | JobKind::SetAttributes => {
            return Err(Error::Invalid(format!("jobs of kind {} cannot be submitted", request.kind)));
        }
    };
    Ok(JobSpec {
        work,
        priority: request.priority,
        bytes_per_second: request.bytes_per_second,
        tasks_max: request.tasks_max,
        files_max: request.files_max,
        lifetime_ms: request.lifetime_ms,
        dry_run: request.dry_run,
        ignore_capacity: request.force,
        automatic: false,
    })
}

fn kind_and_target(work: &JobWork) -> (JobKind, String) {
    match work {
        JobWork::Load { .. } | JobWork::LoadZones { .. } => (JobKind::Load, work.zones().join(",")),
        JobWork::Free { .. } => (JobKind::Free, String::new()),
        JobWork::Persist => (JobKind::Persist, String::new()),
        JobWork::Copy(work) => (JobKind::Copy, work.target.to_string()),
        JobWork::Move(work) => (JobKind::Move, work.target.to_string()),
        JobWork::Replicate => (JobKind::Replicate, String::new()),
        JobWork::SetAttributes(_) | JobWork::SetAcl(_) => (JobKind::SetAttributes, String::new()),
    }
}

fn state(state: meta::JobState) -> JobState {
    match state {
        meta::JobState::Created => JobState::Created,
        meta::JobState::Running => JobState::Running,
        meta::JobState::Completed => JobState::Completed,
        meta::JobState::Failed => JobState::Failed,
        meta::JobState::Canceled => JobState::Canceled,
    }
}
