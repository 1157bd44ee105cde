//! `goosefs job ls` and `goosefs fsadmin report jobservice`

use super::show;
use crate::output::columns;
use client::FileSystem;
use client::jobs::{JobState, JobStatus, JobWorker};
use serde_json::{Value, json};
use std::io::Write as _;

const STATES: [JobState; 5] =
    [JobState::Created, JobState::Running, JobState::Completed, JobState::Failed, JobState::Canceled];
/// The maximum number of failed jobs in the report.
const RECENT_FAILURES: usize = 10;

pub async fn run(fs: &FileSystem, json: bool) -> anyhow::Result<()> {
    let jobs = fs.jobs().await?.jobs;
    let text = if json { format!("{}\n", to_json(jobs.iter())) } else { table(jobs.iter()) };
    Ok(crate::streams::stdout().write_all(text.as_bytes())?)
}

pub async fn report(fs: &FileSystem, json: bool) -> anyhow::Result<()> {
    let (list, leader) = (fs.jobs().await?, fs.master_info().await?.rpc_address);
    let in_state = |state| list.jobs.iter().filter(move |job| job.state() == state);
    let counts = STATES.map(|state| (show::state_name(state), in_state(state).count()));
    let (running, failed) = (in_state(JobState::Running), in_state(JobState::Failed).rev().take(RECENT_FAILURES));
    let mut out = crate::streams::stdout();
    if json {
        let worker = |status: &JobWorker| json!({ "address": status.address, "runningTasks": status.running_tasks, "queuedTasks": status.queued_tasks });
        let report = json!({
            "leader": leader,
            "jobs": counts.into_iter().collect::<Value>(),
            "workers": list.workers.iter().map(worker).collect::<Value>(),
            "running": to_json(running),
            "recentlyFailed": to_json(failed),
        });
        return Ok(writeln!(out, "{report}")?);
    }
    writeln!(out, "Leader: {leader}\nJobs: {}", counts.map(|(state, count)| format!("{count} {state}")).join(", "))?;
    for worker in &list.workers {
        let JobWorker { address, running_tasks, queued_tasks } = worker;
        writeln!(out, "Worker {address}: {running_tasks} running and {queued_tasks} queued tasks")?;
    }
    Ok(write!(out, "\nRunning and recently failed jobs:\n{}", table(running.chain(failed)))?)
}

fn to_json<'a>(jobs: impl Iterator<Item = &'a JobStatus>) -> Value {
    jobs.map(show::to_json).collect()
}

fn table<'a>(jobs: impl Iterator<Item = &'a JobStatus>) -> String {
    let mut rows = vec![["ID", "TYPE", "STATUS", "PROGRESS", "USER", "PATH"].map(str::to_owned).to_vec()];
    rows.extend(jobs.map(|job| {
        let state = show::state_name(job.state()).to_owned();
        vec![job.id.to_string(), show::kind(job), state, show::progress(job), show::user(job), show::paths(job)]
    }));
    columns(&rows)
}
