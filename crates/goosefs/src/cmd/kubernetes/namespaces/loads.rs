//! Warms the cache with one background job for each namespace that lists paths.
//!
//! A failed load fails no upgrade. It is retried, because it may have started before most workers had registered.

use super::spec::Spec;
use anyhow::bail;
use client::FileSystem;
use client::jobs::{JobKind, JobState, NewJob};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use types::GfsPath;

const ATTEMPTS_MAX: u32 = 5;
/// The delay after the first failure. It doubles with each further one.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(20);

/// The unfinished loads, by namespace.
#[derive(Default)]
pub struct Loads(BTreeMap<String, Load>);

struct Load {
    paths: Vec<String>,
    job: Option<u64>,
    failures: u32,
    due: Instant,
}

impl Loads {
    /// Replaces the unfinished loads with those of `spec`.
    pub async fn start(&mut self, fs: &FileSystem, spec: &Spec) {
        for id in std::mem::take(&mut self.0).into_values().filter_map(|load| load.job) {
            if let Err(error) = fs.cancel_job(id).await {
                eprintln!("goosefs: {error}");
            }
        }
        for (name, entry) in spec.namespaces.iter().filter(|(_, entry)| !entry.load.is_empty()) {
            let paths = entry.load.iter().map(|path| format!("/{name}/{path}")).collect();
            self.0.insert(name.clone(), Load { paths, job: None, failures: 0, due: Instant::now() });
        }
        self.follow(fs).await;
    }

    /// Submits the loads that are due, and forgets those that have ended.
    pub async fn follow(&mut self, fs: &FileSystem) {
        for (name, mut load) in std::mem::take(&mut self.0) {
            match Box::pin(load.advance(fs)).await {
                Ok(JobState::Completed | JobState::Canceled) => continue,
                Ok(_) => {}
                Err(error) => {
                    load.due = Instant::now() + FIRST_RETRY_DELAY * 2_u32.pow(load.failures);
                    load.failures += 1;
                    eprintln!("goosefs: cannot load {name} (attempt {} of {ATTEMPTS_MAX}): {error:#}", load.failures);
                }
            }
            if load.failures < ATTEMPTS_MAX {
                self.0.insert(name, load);
            }
        }
    }
}

impl Load {
    async fn advance(&mut self, fs: &FileSystem) -> anyhow::Result<JobState> {
        let job = match self.job {
            Some(id) => fs.job(id).await?,
            None if Instant::now() < self.due => return Ok(JobState::Created),
            None => {
                let paths = self.paths.iter().map(|path| GfsPath::parse(path).map(|path| path.to_string()));
                let paths = paths.collect::<Result<_, _>>()?;
                let job = NewJob { kind: JobKind::Load.into(), paths, replicas: Some(1), ..NewJob::default() };
                fs.submit_job(job).await?
            }
        };
        if job.state() == JobState::Failed {
            self.job = None;
            bail!("the job failed; see `goosefs job stat {}`", job.id);
        }
        self.job = Some(job.id);
        Ok(job.state())
    }
}
