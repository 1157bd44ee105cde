//! Submits, inspects, cancels and retries jobs.

use super::Jobs;
use super::{PRIORITY_MAX, copy};
use master_fs::Freshness;
use master_shared::error::Error;
use meta::{JOB_PATH_BYTES_MAX, JOB_PATHS_MAX, Job, JobId, JobOp, JobSpec, JobWork, Op};
use std::time::Duration;
use types::{GfsPath, OperationId, Principal};

impl Jobs {
    /// Queues a job. A retry of the operation returns the same id.
    pub async fn submit_job(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        spec: JobSpec,
        paths: Vec<GfsPath>,
    ) -> Result<JobId, Error> {
        let token = operation.unwrap_or_else(|| OperationId(self.fs.shared().entropy.next_u128()));
        if let Some(id) = self.fs.handle.read(meta::job_table).await?.find(token) {
            return Ok(id);
        }
        self.fs.shared().check_feature(meta::Feature::JOBS)?;
        // Sorting an oversized list would occupy the master for many seconds.
        let paths = if paths.len() > JOB_PATHS_MAX { paths } else { outermost(paths) };
        check_limits(&spec, &paths).map_err(Error::Invalid)?;
        self.check_zones(spec.work.zones())?;
        // A single mistyped path fails immediately. In a list of paths, it must not stop the others.
        if let ([path], false) = (&paths[..], spec.automatic) {
            let source = self.fs.status(principal, path, Freshness::Once).await?;
            if let JobWork::Copy(work) | JobWork::Move(work) = &spec.work {
                copy::check_request(&self.fs, principal, &source, &work.target, &spec.work).await?;
            }
        }
        self.control_job(principal, None, JobOp::Submit { token, spec, paths }).await?;
        let id = self.fs.handle.read(meta::job_table).await?.find(token);
        id.ok_or_else(|| Error::NotFound("the job has already finished and been forgotten".to_owned()))
    }

    /// Fails if a load names a zone that has no worker.
    fn check_zones(&self, zones: &[String]) -> Result<(), Error> {
        if zones.is_empty() {
            return Ok(());
        }
        let shared = self.fs.shared();
        shared.check_feature(meta::Feature::ZONES)?;
        let pool = self.dispatcher.refresh_pool(shared);
        let Some(unknown) = zones.iter().find(|zone| !pool.zones.contains_key(*zone)) else { return Ok(()) };
        if super::load::awaits_registrations(shared, &self.dispatcher) {
            return Err(Error::Starting("its workers are still registering"));
        }
        let known: Vec<&str> = pool.zones.keys().map(String::as_str).collect();
        let remedy = match known.is_empty() {
            true => "set goosefs.zone on the workers".to_owned(),
            false => format!("choose from {}", known.join(", ")),
        };
        Err(Error::Invalid(format!("zone {unknown:?} has no active worker; {remedy}")))
    }

    /// Commits a change of the queue, and wakes the scheduler.
    pub async fn control_job(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        op: JobOp,
    ) -> Result<(), Error> {
        self.fs.submit(principal, operation, Op::Job(Box::new(op))).await?;
        self.dispatcher.queue_changed.notify_one();
        Ok(())
    }

    /// Returns a job. Fails with `NotFound`, or with `Denied` for another user's job unless the caller is a superuser.
    pub async fn job(&self, principal: &Principal, id: JobId) -> Result<Job, Error> {
        let unknown = || Error::NotFound(format!("{id} does not exist; `goosefs job ls` lists the known jobs"));
        let job = self.fs.handle.read(|read| meta::job(read, id)).await?.ok_or_else(unknown)?;
        if job.submitter.user != principal.user {
            self.fs.caller(principal).check_superuser("access another user's job")?;
        }
        Ok(job)
    }

    /// Returns a job when it has finished, or after `limit`.
    pub async fn await_job(&self, principal: &Principal, id: JobId, limit: Duration) -> Result<Job, Error> {
        let deadline = self.fs.shared().clock.monotonic() + limit;
        loop {
            let job = self.job(principal, id).await?;
            if job.state.is_finished() || self.fs.shared().clock.monotonic() >= deadline {
                return Ok(job);
            }
            self.fs.shared().sleep(Duration::ZERO).await;
        }
    }

    /// Lists the jobs that the caller may see, by id and without their failures.
    pub async fn jobs(&self, principal: &Principal) -> Result<Vec<Job>, Error> {
        let (caller, table) = (self.fs.caller(principal), self.fs.handle.read(meta::job_table).await?);
        let mut jobs = Vec::new();
        for row in table.rows() {
            let job = self.fs.shared().read_any(|read| meta::job(read, row.id))?;
            let visible = job.filter(|job| caller.superuser || job.submitter.user == caller.user);
            jobs.extend(visible.map(|job| Job { failures: Vec::new(), ..job }));
        }
        jobs.sort_by_key(|job| job.id);
        Ok(jobs)
    }
}

/// Sorts paths, and drops those that lie within another one.
pub fn outermost(mut paths: Vec<GfsPath>) -> Vec<GfsPath> {
    paths.sort_by(|a, b| a.names().cmp(b.names()));
    paths.dedup_by(|later, kept| later.is_within(kept));
    paths
}

pub fn check_limits(spec: &JobSpec, paths: &[GfsPath]) -> Result<(), String> {
    let bytes: usize = paths.iter().map(|path| path.as_str().len()).sum();
    if paths.len() > JOB_PATHS_MAX || bytes > JOB_PATH_BYTES_MAX {
        return Err(format!(
            "a job takes at most {JOB_PATHS_MAX} paths of {JOB_PATH_BYTES_MAX} bytes in all, not {} of {bytes} bytes; \
             name their directories, or split the list",
            paths.len()
        ));
    }
    if matches!(spec.work, JobWork::Copy(_) | JobWork::Move(_)) && paths.len() != 1 {
        return Err("a copy or move takes exactly one source".to_owned());
    }
    if !(-PRIORITY_MAX..=PRIORITY_MAX).contains(&spec.priority) {
        return Err(format!("the priority must be between -{PRIORITY_MAX} and {PRIORITY_MAX}, not {}", spec.priority));
    }
    let has_zero = [spec.tasks_max, spec.files_max].contains(&Some(0)) || spec.bytes_per_second == Some(0);
    if has_zero || spec.work.load_replicas() == Some(0) {
        return Err("a job's replication, concurrency, batch size and bandwidth must be positive".to_owned());
    }
    Ok(())
}
