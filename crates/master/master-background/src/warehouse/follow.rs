//! Keeps followed tables loaded and pinned.
//!
//! Only the rules and their pins are journaled. A new leader loads each selection once, which skips the cached blocks.

use super::Tables;
use super::files::Files;
use super::submit::batches;
use super::usage::{Content, Usage, measure_all};
use crate::jobs::{check_limits, current_principal};
use futures::future::{AbortHandle, BoxFuture, abortable};
use futures::stream::{FuturesUnordered, StreamExt};
use master_shared::error::Error;
use meta::{FollowId, FollowRule, FollowSpec, JobId, JobSpec, JobState, JobWork, PINS_MAX, TableOp, TableQuery};
use parking_lot::Mutex;
use proto::admin::FollowedTable;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tables::Snapshot;
use tokio::sync::Notify;
use types::{GfsPath, InodeId, OperationId, Principal, Right};

/// How often the leader looks for changed rules and finished jobs.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// A job that is stuck must not keep a rule from seeing later partitions.
const JOB_LIFETIME_MS: u64 = 24 * 60 * 60 * 1000;
const PROBLEM_CHARS_MAX: usize = 1_000;

/// The part of a follower that requests can reach.
#[derive(Default)]
pub struct Progress {
    report: Mutex<FollowedTable>,
    due: Notify,
}

struct Follower<'a> {
    tables: &'a Tables,
    id: FollowId,
    rule: FollowRule,
    progress: Arc<Progress>,
    snapshot: Option<Snapshot>,
    loaded: BTreeMap<InodeId, Content>,
}

impl Tables {
    /// Journals a rule, after checking that the caller can resolve its table.
    pub fn follow<'a>(
        &'a self,
        principal: &'a Principal,
        operation: Option<OperationId>,
        spec: FollowSpec,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            if !(POLL_INTERVAL..=INTERVAL_MAX).contains(&Duration::from_millis(spec.interval_ms)) {
                return Err(Error::Invalid("the interval must be between 1s and 24h".to_owned()));
            }
            check_limits(&job_spec(&spec), &[]).map_err(Error::Invalid)?;
            let files = Files::new(&self.fs, principal).await?;
            let path = files.path(&self.resolve(&files, &spec.query, None).await?.table.location)?;
            let caller = self.fs.caller(principal);
            if spec.pin
                && let Some(directory) = files.find(&path).await?
                && directory.spot.inode.owner != caller.user
            {
                caller.check(Right::WRITE, &directory.spot.inode, &path)?;
            }
            self.change(principal, operation, TableOp::Follow(spec)).await
        })
    }

    pub fn report(&self, id: FollowId, rule: &FollowRule) -> FollowedTable {
        let progress = self.followers.lock().get(&id).map(|progress| progress.report.lock().clone());
        FollowedTable {
            table: rule.spec.query.name.to_string(),
            selection: selection_flags(&rule.spec.query),
            user: rule.owner.user.to_string(),
            pin: rule.spec.pin,
            ..progress.unwrap_or_default()
        }
    }

    /// Makes a rule check its table now.
    pub fn wake(&self, id: FollowId) {
        if let Some(progress) = self.followers.lock().get(&id) {
            progress.due.notify_one();
        }
    }

    /// Runs one follower for each rule, for as long as it is polled.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let shared = self.fs.shared();
            let mut handles: BTreeMap<FollowId, AbortHandle> = BTreeMap::new();
            let mut runs = FuturesUnordered::new();
            loop {
                if let Ok(state) = shared.read_any(meta::warehouse) {
                    self.followers.lock().retain(|id, _| state.rules.contains_key(id));
                    handles.extract_if(.., |id, _| !state.rules.contains_key(id)).for_each(|(_, run)| run.abort());
                    for (id, rule) in state.rules {
                        handles.entry(id).or_insert_with(|| {
                            let (run, handle) = abortable(Follower::new(self, id, rule).run());
                            runs.push(run);
                            handle
                        });
                    }
                }
                tokio::select! {
                    biased;
                    Some(_) = runs.next() => {}
                    () = shared.sleep(POLL_INTERVAL) => {}
                }
            }
        })
    }
}

impl<'a> Follower<'a> {
    fn new(tables: &'a Tables, id: FollowId, rule: FollowRule) -> Follower<'a> {
        let progress = Arc::new(Progress::default());
        tables.followers.lock().insert(id, progress.clone());
        Follower { tables, id, rule, progress, snapshot: None, loaded: BTreeMap::new() }
    }

    async fn run(mut self) {
        let interval = Duration::from_millis(self.rule.spec.interval_ms);
        loop {
            let result = Box::pin(self.check()).await;
            self.record(result);
            self.tables.fs.shared().timeout(interval, self.progress.due.notified()).await;
        }
    }

    fn record(&self, result: Result<(), Error>) {
        let mut report = self.progress.report.lock();
        let Err(error) = result else {
            report.checked_unix_ms = Some(self.tables.fs.shared().clock.unix().0);
            report.problem.clear();
            return;
        };
        if report.problem.is_empty() {
            tracing::warn!(table = %self.rule.spec.query.name, %error, "cannot keep a followed table loaded");
        }
        report.problem = error.to_string().chars().take(PROBLEM_CHARS_MAX).collect();
    }

    /// Loads as much as possible, even if a location or the pins fail.
    async fn check(&mut self) -> Result<(), Error> {
        let tables = self.tables;
        let principal = current_principal(&tables.fs, &self.rule.owner).await;
        tables.fs.shared().groups.table().check_enabled(&principal.user).map_err(Error::Refused)?;
        let files = Files::new(&tables.fs, &principal).await?;
        let resolved = tables.resolve(&files, &self.rule.spec.query, self.snapshot.as_ref()).await?;
        let files = files.for_selection(&resolved);
        let is_unchanged = !resolved.has_directories() && self.snapshot.as_ref() == Some(&resolved.snapshot);
        if is_unchanged && !self.rule.spec.pin {
            return Ok(());
        }
        self.snapshot = None;
        let locations = [resolved.data_locations(), resolved.snapshot.metadata.clone()].concat();
        let mut measured = measure_all(&files, locations);
        let mut usages = Vec::new();
        let mut outcome = Ok(());
        while let Some(result) = measured.next().await {
            match result {
                Ok(usage) => usages.extend(usage),
                Err(error) => outcome = Err(error),
            }
        }
        // A location that could not be measured must keep its pin.
        if self.rule.spec.pin && outcome.is_ok() {
            outcome = self.pin(&principal, &usages).await;
        }
        let is_pinned = self.rule.spec.pin && outcome.is_ok();
        for batch in batches(self.due_paths(&usages, is_pinned)) {
            self.load(&principal, batch).await?;
        }
        self.loaded = usages.iter().map(|usage| (usage.inode, usage.content)).collect();
        self.snapshot = outcome.is_ok().then_some(resolved.snapshot);
        outcome
    }

    /// Evicted data is loaded again only if it is pinned. Otherwise rules would evict each other's data forever.
    fn due_paths(&self, usages: &[Usage], is_pinned: bool) -> Vec<GfsPath> {
        let due = usages.iter().filter(|usage| {
            self.loaded.get(&usage.inode) != Some(&usage.content) || (is_pinned && usage.missing_bytes > 0)
        });
        due.map(|usage| usage.path.clone()).collect()
    }

    async fn pin(&self, principal: &Principal, usages: &[Usage]) -> Result<(), Error> {
        let inodes: BTreeSet<InodeId> = usages.iter().map(|usage| usage.inode).collect();
        if inodes.len() > PINS_MAX {
            return Err(Error::Refused(format!("the selection needs more than {PINS_MAX} pins; lower --latest")));
        }
        let handle = &self.tables.fs.handle;
        let state = handle.read(meta::warehouse).await?;
        let set_by_users = &handle.read(meta::pins).await?.inodes - &state.held_pins();
        if state.rules.get(&self.id).is_some_and(|rule| rule.pins == &inodes - &set_by_users) {
            return Ok(());
        }
        self.tables.change(principal, None, TableOp::SetPins { rule: self.id, inodes }).await
    }

    async fn load(&self, principal: &Principal, paths: Vec<GfsPath>) -> Result<(), Error> {
        let jobs = &self.tables.jobs;
        let JobId(id) = Box::pin(jobs.submit_job(principal, None, job_spec(&self.rule.spec), paths)).await?;
        self.progress.report.lock().job = Some(id);
        loop {
            self.tables.fs.shared().sleep(POLL_INTERVAL).await;
            match jobs.job(principal, JobId(id)).await?.state {
                JobState::Created | JobState::Running => {}
                JobState::Completed => return Ok(()),
                JobState::Failed | JobState::Canceled => {
                    return Err(Error::Refused(format!("the load did not complete; see `goosefs job stat {id}`")));
                }
            }
        }
    }
}

/// The jobs are not automatic ones, so that the owner's limits apply.
fn job_spec(spec: &FollowSpec) -> JobSpec {
    JobSpec {
        priority: spec.priority,
        bytes_per_second: spec.bytes_per_second,
        lifetime_ms: Some(JOB_LIFETIME_MS),
        ..JobSpec::new(JobWork::Load { replicas: spec.replicas })
    }
}

fn selection_flags(query: &TableQuery) -> String {
    let mut flags: Vec<String> = query.filters.iter().map(|filter| format!("-p '{filter}'")).collect();
    flags.extend(query.latest.map(|count| format!("--latest {count}")));
    flags.extend(query.rank_columns.iter().map(|column| format!("--by {column}")));
    if flags.is_empty() { "all".to_owned() } else { flags.join(" ") }
}
