//! An operator who runs jobs during the faults, and another program that overwrites the sources of a move.
//!
//! Failed jobs are retried after the faults. Then every job must have completed and counted each file once, the latest
//! content of every moved file must exist, and the namespace must agree with the store.

use crate::calls::root_principal;
use crate::checker::{Failure, Kind};
use crate::machine::{Process, Work};
use crate::rng::Rng;
use crate::under_store::SimUnderStore;
use futures::FutureExt;
use meta::{Caller, Job, JobState};
use proto::admin::{JobKind, RetryJobRequest, SubmitJobRequest};
use proto::convert::operation_id::to_admin;
use std::collections::BTreeMap;
use types::{GfsPath, OperationId};

/// The prefix of all keys that jobs work on.
pub const PREFIX: &str = "jobs/";
const FILES: [&str; 8] = ["_SUCCESS", "a", "d-e", "d/b", "d/e/c", "d/e/d", "d/f", "z"];
const JOBS: [(JobKind, &str); 3] = [(JobKind::Load, "load"), (JobKind::Copy, "copy"), (JobKind::Move, "move")];
/// The bandwidth limit of a job. It stretches each job over several seconds, so that faults interrupt it.
const BYTES_PER_SECOND: u64 = 30;
/// The limit on retries of failed jobs. A job may fail once more from the after-effects of the faults.
const RETRIES_MAX: usize = 2;

pub struct JobOperator {
    under_store: SimUnderStore,
    rng: Rng,
    /// The content that was written last to each source key.
    latest: BTreeMap<String, String>,
    /// The ids and versions of the failed jobs that were retried.
    retried: Vec<(u64, u64)>,
    /// The state of each job as a leader last reported it.
    seen: [Option<Job>; JOBS.len()],
}

impl JobOperator {
    pub fn new(seed: u64, under_store: &SimUnderStore) -> JobOperator {
        let keys = JOBS.iter().flat_map(|(_, directory)| FILES.map(|name| key(directory, name)));
        let latest: BTreeMap<String, String> = keys.map(|key| (key.clone(), key)).collect();
        latest.iter().for_each(|(key, content)| under_store.put(key, content.clone()));
        let rng = Rng::new(seed, "jobs");
        JobOperator { under_store: under_store.clone(), rng, latest, retried: Vec::new(), seen: Default::default() }
    }

    /// Submits missing jobs to a leader. Requests are repeated until their effect is visible.
    pub fn act(&mut self, leader: &mut Process, faults_are_over: bool) {
        if !faults_are_over && self.rng.one_in(40) {
            self.overwrite_source();
        }
        for ((kind, directory), index) in JOBS.into_iter().zip(0_u8..) {
            let token = OperationId(u128::from(index) + 1);
            let find =
                |read: &dyn meta::Read| meta::job_table(read)?.find(token).map_or(Ok(None), |id| meta::job(read, id));
            let job = leader.harness.read_local(find).ok().flatten();
            match &job {
                None if self.rng.one_in(10) => send(leader, &submission(kind, directory, token)),
                Some(job) if job.state == JobState::Failed && faults_are_over => self.retry(leader, job),
                Some(_) | None => {}
            }
            self.seen[usize::from(index)] = job;
        }
    }

    fn overwrite_source(&mut self) {
        let key = key("move", FILES[self.rng.index(FILES.len())]);
        let content = format!("version {}", self.rng.below(1_000_000));
        if self.under_store.version(&key).is_some() {
            self.under_store.put(&key, content.clone());
            self.latest.insert(key, content);
        }
    }

    fn retry(&mut self, leader: &mut Process, job: &Job) {
        let attempt = (job.id.0, job.version);
        if !self.retried.contains(&attempt) && self.retried.iter().filter(|it| it.0 == attempt.0).count() < RETRIES_MAX
        {
            self.retried.push(attempt);
        }
        if self.retried.contains(&attempt) {
            send(leader, &RetryJobRequest { id: job.id.0, operation: None });
        }
    }

    /// Describes the jobs that have not completed.
    pub fn unfinished(&self) -> impl Iterator<Item = String> {
        let open = self.seen.iter().filter(|job| job.as_ref().is_none_or(|job| job.state != JobState::Completed));
        open.map(|job| format!("a job has not completed: {job:?}"))
    }

    /// Checks the results at the end of a run, and returns the number of jobs.
    pub fn check(&self, leader: &Process) -> Result<usize, Failure> {
        for (job, (kind, directory)) in self.seen.iter().flatten().zip(JOBS) {
            let progress = &job.progress;
            let counts = [progress.total.files, progress.done.files + progress.skipped.files];
            // A resumed move does not count the files that it has already removed.
            if kind != JobKind::Move && counts != [FILES.len() as u64; 2] {
                return Err(Failure::new(Kind::Answer, format!("a job has miscounted: {job:?}")));
            }
            for name in FILES {
                let source = key(directory, name);
                let content = Some(self.latest[&source].as_str());
                self.expect(leader, &source, content.filter(|_| kind != JobKind::Move))?;
                self.expect(
                    leader,
                    &key(&format!("{directory}-out"), name),
                    content.filter(|_| kind != JobKind::Load),
                )?;
            }
        }
        Ok(self.seen.iter().flatten().count())
    }

    fn expect(&self, leader: &Process, key: &str, content: Option<&str>) -> Result<(), Failure> {
        let path = GfsPath::parse(&format!("/{key}")).expect("a valid path");
        // Metadata may have expired, so an unknown file agrees with any object.
        let status =
            leader.harness.read_local(|read| meta::status(read, &Caller::system(), &path)).expect("readable").ok();
        let length = status.and_then(|status| status.spot.inode.file().map(|file| file.length));
        let stored = self.under_store.content(key);
        let agrees = length.is_none() || length == content.map(|content| content.len() as u64);
        if agrees && stored.as_deref() == content.map(str::as_bytes) {
            return Ok(());
        }
        let message =
            format!("{key} should hold {content:?}: the store has {stored:?}, the namespace {length:?} bytes");
        Err(Failure::new(Kind::Store, message))
    }
}

fn submission(kind: JobKind, directory: &str, token: OperationId) -> SubmitJobRequest {
    SubmitJobRequest {
        operation: Some(to_admin(token)),
        kind: kind.into(),
        paths: vec![format!("/{PREFIX}{directory}")],
        target: format!("/{PREFIX}{directory}-out"),
        force: kind == JobKind::Move,
        bytes_per_second: Some(BYTES_PER_SECOND),
        files_max: Some(3),
        ..SubmitJobRequest::default()
    }
}

fn send<M: proto::Unary + prost::Message>(leader: &mut Process, request: &M) {
    let call = leader.native_service.call_in_process(M::PATH, request.encode_to_vec().into(), Some(root_principal()));
    leader.work.push(Work::Detached(call.map(drop).boxed()));
}

fn key(directory: &str, name: &str) -> String {
    format!("{PREFIX}{directory}/{name}")
}
