//! Formats one job as text or JSON.

use crate::output::{columns, size, time};
use client::jobs::{JobKind, JobState, JobStatus, JobTally};
use jiff::tz::TimeZone;
use proto::convert::job::done_percent;
use serde_json::{Value, json};
use std::io::{self, Write as _};
use types::UnixMs;

pub fn print(job: &JobStatus, json: bool) -> io::Result<()> {
    if json {
        return writeln!(crate::streams::stdout(), "{}", to_json(job));
    }
    let zone = TimeZone::system();
    let fields = [
        ("ID", job.id.to_string()),
        ("Type", kind(job)),
        ("Path", paths(job)),
        ("User", user(job)),
        ("Status", state_name(job.state()).to_owned()),
        ("Progress", progress(job)),
        ("Priority", job.priority.to_string()),
        ("Bandwidth", job.bytes_per_second.map(|rate| format!("{}/s", size(rate))).unwrap_or_default()),
        ("Submitted", time(UnixMs(job.queued_unix_ms), &zone)),
        ("Updated", time(UnixMs(job.updated_unix_ms), &zone)),
        ("Total", tally(job.total)),
        ("Done", tally(job.done)),
        ("Skipped", tally(job.skipped)),
        ("Failed", tally(job.failed)),
        ("Cache", capacity(job)),
        ("Error", job.error.clone()),
    ];
    let present = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let rows: Vec<_> = present.map(|(name, value)| vec![format!("{name}:"), value]).collect();
    write!(crate::streams::stdout(), "{}{}", columns(&rows), failures(job))
}

/// Prints the summary of a finished job, with its errors on standard error.
pub fn print_result(job: &JobStatus) {
    let (id, state) = (job.id, state_name(job.state()));
    eprint!("{}", failures(job));
    if !job.error.is_empty() {
        eprintln!("goosefs: job {id} failed: {}", job.error);
    } else if job.dry_run && job.capacity_bytes.is_some() {
        println!("Found {}, with {} to load; {}", tally(job.total), size(job.missing_bytes), capacity(job));
    } else if job.dry_run && job.state() != JobState::Canceled {
        println!("Found {}", tally(job.total));
    } else {
        let failed = job.failed.unwrap_or_default().files;
        println!("Job {id} {state}: {} done, {} skipped, {failed} failed", tally(job.done), tally(job.skipped));
        if failed > 0 {
            eprintln!("goosefs: fix the causes above, then run `{} job retry {id}`", crate::cmd::place::program());
        }
    }
}

pub fn to_json(job: &JobStatus) -> Value {
    let tally = |tally: Option<JobTally>| tally.map(|entry| json!({ "files": entry.files, "bytes": entry.bytes }));
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let failures: Vec<_> =
        job.failures.iter().map(|entry| json!({ "path": entry.path, "reason": entry.reason })).collect();
    json!({
        "jobId": job.id,
        "type": kind_name(job.kind()),
        "status": state_name(job.state()),
        "user": text(&job.user),
        "path": job.path,
        "pathCount": job.path_count,
        "target": text(&job.target),
        "priority": job.priority,
        "bytesPerSecond": job.bytes_per_second,
        "dryRun": job.dry_run,
        "submittedMs": job.queued_unix_ms,
        "updatedMs": job.updated_unix_ms,
        "scanning": job.scanning,
        "waitingForWorker": job.waits_for_worker,
        "total": tally(job.total),
        "done": tally(job.done),
        "skipped": tally(job.skipped),
        "failed": tally(job.failed),
        "processedBytes": job.processed_bytes,
        "requiredBytes": job.required_bytes,
        "missingBytes": job.missing_bytes,
        "capacityBytes": job.capacity_bytes,
        "fits": fits(job),
        "failures": failures,
        "error": text(&job.error),
    })
}

pub fn is_finished(job: &JobStatus) -> bool {
    !matches!(job.state(), JobState::Created | JobState::Running)
}

/// Returns whether a load fits in the cache. Returns `None` for other kinds of job, and until the scan has ended.
pub fn fits(job: &JobStatus) -> Option<bool> {
    job.capacity_bytes.map(|capacity| job.missing_bytes == 0 || job.required_bytes <= capacity)
}

pub fn capacity(job: &JobStatus) -> String {
    let Some(capacity) = job.capacity_bytes else { return String::new() };
    let verdict = if fits(job) == Some(true) { "fits" } else { "does not fit" };
    format!("the load {verdict}: it needs {} of {}", size(job.required_bytes), size(capacity))
}

/// Returns the current activity of an unfinished job.
pub fn activity(job: &JobStatus) -> &'static str {
    match job.state() {
        JobState::Created => "queued",
        _ if job.waits_for_worker => "waiting for a worker",
        _ if job.scanning => "scanning",
        _ => kind_name(job.kind()),
    }
}

pub fn progress(job: &JobStatus) -> String {
    match job.total.unwrap_or_default().bytes {
        _ if job.state() == JobState::Completed => "100%".to_owned(),
        _ if job.scanning || job.waits_for_worker => activity(job).to_owned(),
        0 => "-".to_owned(),
        _ => format!("{}%", done_percent(job)),
    }
}

pub fn state_name(state: JobState) -> &'static str {
    state.as_str_name().trim_start_matches("JOB_STATE_")
}

fn kind_name(kind: JobKind) -> &'static str {
    kind.as_str_name().trim_start_matches("JOB_KIND_")
}

pub fn kind(job: &JobStatus) -> String {
    format!("{}{}", kind_name(job.kind()), if job.dry_run { " (dry run)" } else { "" })
}

pub fn user(job: &JobStatus) -> String {
    if job.user.is_empty() { "(cluster)".to_owned() } else { types::printable(&job.user) }
}

pub fn paths(job: &JobStatus) -> String {
    types::printable(&match job.path_count {
        count @ 2.. => format!("{} and {} more", job.path, count - 1),
        _ if job.target.is_empty() => job.path.clone(),
        _ => format!("{} -> {}", job.path, job.target),
    })
}

fn tally(tally: Option<JobTally>) -> String {
    let JobTally { files, bytes } = tally.unwrap_or_default();
    format!("{files} {} ({})", if files == 1 { "file" } else { "files" }, size(bytes))
}

fn failures(job: &JobStatus) -> String {
    let listed =
        job.failures.iter().map(|failure| types::printable(&format!("  {}: {}", failure.path, failure.reason)) + "\n");
    let unlisted = job.failed.unwrap_or_default().files.saturating_sub(job.failures.len() as u64);
    listed.chain((unlisted > 0).then(|| format!("  and {unlisted} more\n"))).collect()
}
