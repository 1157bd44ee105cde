//! The list of jobs, and the progress and failures of one job.

use crate::actions::Action;
use crate::problem::Problem;
use crate::visit::Visit;
use crate::widgets::{self, Tone, badge, definition_list, notice};
use crate::{layout, text};
use master_background::jobs::is_listing_failure;
use maud::{Markup, html};
use proto::admin::admin_server::Admin as _;
use proto::admin::jobs_server::Jobs as _;
use proto::admin::{GetJobRequest, JobKind, JobState, JobStatus, JobTally, ListJobsRequest, ListPinsRequest};
use proto::convert::job::done_percent;
use std::sync::Arc;
use types::GfsPath;

/// Maximum pins that the page of a job names.
const PINS_MAX: usize = 10;

pub async fn render(visit: Arc<Visit>) -> Result<Markup, Problem> {
    if let Some(id) = visit.query.job {
        // Waiting a moment lets a small job finish before the page that follows its submission is shown.
        let job = visit.ui.jobs.get_job(visit.request(GetJobRequest { id, wait: true })?).await?.into_inner();
        if matches!(job.state(), JobState::Created | JobState::Running) {
            visit.mark_in_progress();
        }
        let unfreed = unfreed(&visit, &job).await?;
        return Ok(details(&visit, &job, &unfreed));
    }
    let jobs = visit.ui.jobs.list_jobs(visit.request(ListJobsRequest {})?).await?.into_inner().jobs;
    let followed_tables = super::followed_tables::render(&visit).await?;
    let rows = html! {
        @for job in jobs.iter().rev() {
            tr {
                th scope="row" { a href=(text::job_link(job.id)) { "Job " (job.id) } }
                td data-label="State" { (state(job)) }
                td data-label="Progress" { (progress(job)) }
                td data-label="Type" { (kind(job)) }
                td.muted data-label="Submitted" { (text::time(job.queued_unix_ms)) }
                td.text.whole data-label="Path" { (paths(job)) }
                td { (action(&visit, job)) }
            }
        }
    };
    Ok(html! {
        h1 { "Jobs" }
        (followed_tables)
        @if jobs.is_empty() {
            (widgets::empty("No jobs", "Choose Load on a directory in the file browser, or run:", Some("goosefs fs distributedLoad PATH")))
        } @else {
            @let headers = ["Job", "State", "Progress", "Type", "Submitted", "Path", "Action"];
            div.stacked { (widgets::table("Jobs", &headers, &rows)) }
        }
    })
}

fn details(visit: &Visit, job: &JobStatus, unfreed: &Markup) -> Markup {
    let failures = html! {
        @for failure in &job.failures {
            tr { th scope="row" { (widgets::file_link(&failure.path)) } td.text.whole { (widgets::message(&failure.reason)) } }
        }
    };
    html! {
        div.heading {
            h1 { a href=(layout::JOBS.path) { "Jobs" } span.muted { " / " } "Job " (job.id) }
            div.actions { (action(visit, job)) }
        }
        @if !job.error.is_empty() { (notice(Tone::Bad, &widgets::message(&job.error))) }
        (unfreed)
        section.card.wide {
            (definition_list(&[
                ("Type", html! { (kind(job)) }),
                ("Path", paths(job)),
                ("State", state(job)),
                ("Progress", progress(job)),
                ("Total", tally(job.total)),
                ("Done", tally(job.done)),
                ("Skipped", tally(job.skipped)),
                ("Failed", failed(job)),
                ("User", widgets::name(if job.user.is_empty() { "(cluster)" } else { &job.user })),
                ("Submitted", html! { (text::time(job.queued_unix_ms)) }),
                ("Updated", html! { (text::time(job.updated_unix_ms)) }),
            ]))
        }
        @if !job.failures.is_empty() { div.stacked { (widgets::table("Failures", &["Path", "Error"], &failures)) } }
    }
}

fn tally(tally: Option<JobTally>) -> Markup {
    let JobTally { files, bytes } = tally.unwrap_or_default();
    html! { (text::counted(files, "file")) ", " (text::bytes(bytes)) }
}

/// Renders the count of failures, in which a job includes the directories that it could not list.
fn failed(job: &JobStatus) -> Markup {
    let JobTally { files: count, bytes } = job.failed.unwrap_or_default();
    let listings = job.failures.iter().filter(|failure| is_listing_failure(&failure.reason)).count() as u64;
    let files = tally(Some(JobTally { files: count.saturating_sub(listings), bytes }));
    html! {
        @if listings == 0 {
            (files)
        } @else if count > job.failures.len() as u64 {
            // A job keeps the reasons of its first failures only.
            (text::count(count)) " listings and files, " (text::bytes(bytes))
        } @else {
            (text::counted(listings, "listing")) @if count > listings { " and " (files) }
        }
    }
}

/// Explains the files that a free has skipped, and names the pins that now hold files of its first path.
async fn unfreed(visit: &Visit, job: &JobStatus) -> Result<Markup, Problem> {
    let skipped = job.skipped.unwrap_or_default().files;
    let Some(path) = GfsPath::parse(&job.path).ok().filter(|_| job.kind() == JobKind::Free && skipped > 0) else {
        return Ok(html! {});
    };
    let mut pins = visit.ui.admin.list_pins(visit.request(ListPinsRequest {})?).await?.into_inner().paths;
    pins.retain(|pin| GfsPath::parse(pin).is_ok_and(|pin| pin.is_within(&path) || path.is_within(&pin)));
    let content = html! {
        @for pin in pins.iter().take(PINS_MAX) {
            p { (widgets::file_link(pin)) " is pinned, so its data stays in the cache. Unpin it first." }
        }
        @if pins.len() > PINS_MAX { p { "Further pins: " (text::count((pins.len() - PINS_MAX) as u64)) "." } }
        p { "The job skipped " (text::counted(skipped, "file")) ". It frees only unpinned files that are cached and persisted." }
    };
    Ok(notice(if pins.is_empty() { Tone::Plain } else { Tone::Warning }, &content))
}

fn kind(job: &JobStatus) -> String {
    let kind = text::label(job.kind().as_str_name().trim_start_matches("JOB_KIND_"));
    if job.dry_run { format!("{kind} (dry run)") } else { kind }
}

fn paths(job: &JobStatus) -> Markup {
    html! {
        (widgets::file_link(&job.path))
        @if job.path_count > 1 { " and " (text::count(job.path_count - 1)) " more" }
        @if job.target.starts_with('/') { " to " (widgets::file_link(&job.target)) }
        @else if !job.target.is_empty() { " into " (job.target) }
    }
}

fn state(job: &JobStatus) -> Markup {
    let has_freed_nothing = job.kind() == JobKind::Free && !job.dry_run && job.done.unwrap_or_default().files == 0;
    match job.state() {
        JobState::Created => badge(Tone::Plain, "Queued"),
        JobState::Running if job.waits_for_worker => badge(Tone::Warning, "Waiting for a worker"),
        JobState::Running => badge(Tone::Plain, if job.scanning { "Scanning" } else { "Running" }),
        JobState::Completed if has_freed_nothing => badge(Tone::Warning, "Completed, nothing freed"),
        JobState::Completed => badge(Tone::Good, "Completed"),
        JobState::Failed => badge(Tone::Bad, "Failed"),
        JobState::Canceled => badge(Tone::Warning, "Canceled"),
    }
}

fn progress(job: &JobStatus) -> Markup {
    html! { span.share.bad[job.state() == JobState::Failed] { (widgets::percent_bar(done_percent(job))) } }
}

/// Renders the action that the job's state allows, if there is one.
fn action(visit: &Visit, job: &JobStatus) -> Markup {
    let (action, label) = match job.state() {
        JobState::Created | JobState::Running => (Action::Cancel, "Cancel"),
        JobState::Failed | JobState::Canceled => (Action::Retry, "Retry"),
        JobState::Completed => return html! {},
    };
    action.form(visit, &job.id.to_string(), &html! { button aria-label={ (label) " job " (job.id) } { (label) } })
}
