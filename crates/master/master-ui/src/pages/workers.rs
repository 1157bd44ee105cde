//! The workers: their phases, traffic and storage directories.

use crate::problem::Problem;
use crate::text;
use crate::visit::Visit;
use crate::widgets::{self, Tone, badge, bar};
use master_shared::workers::registry::{Directory, State, Worker};
use maud::{Markup, html};
use proto::admin::{DrainProgress, ProblemKind, ServerProblem, WorkerPhase};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

pub async fn render(visit: Arc<Visit>) -> Result<Markup, Problem> {
    let registry = visit.shared().registry.lock();
    let mut workers: Vec<&Worker> = registry.list().collect();
    workers.sort_by_cached_key(|worker| {
        (worker.state != State::Lost, Reverse(urgency(worker)), &worker.host, worker.rpc_port)
    });
    let rows = html! { @for worker in &workers { (row(&visit, worker)) } };
    let headers = ["Worker", "State", "Storage", "#Read", "#Written", "#Unpersisted or pinned"];
    Ok(html! {
        h1 { "Workers" }
        @if workers.is_empty() {
            (widgets::empty("No worker has registered", "Start one on each cache host:", Some("goosefs worker")))
        } @else {
            div.stacked { (widgets::table("Workers", &headers, &rows)) }
        }
    })
}

/// Returns the tone of the worker's worst condition.
fn urgency(worker: &Worker) -> Tone {
    let has_failed_directory = worker.directories.iter().any(|directory| !directory.failure.is_empty());
    let problem = if worker.problems.is_empty() { Tone::Good } else { Tone::Warning };
    if has_failed_directory || worker.is_cut_off() || worker.has_slow_disk() {
        Tone::Bad
    } else {
        phase(worker).0.max(problem)
    }
}

fn phase(worker: &Worker) -> (Tone, &'static str) {
    match worker.phase() {
        WorkerPhase::Active => (Tone::Good, "Active"),
        WorkerPhase::Draining => (Tone::Warning, "Draining"),
        WorkerPhase::Drained => (Tone::Warning, "Drained"),
        WorkerPhase::Stopping => (Tone::Warning, "Stopping"),
        WorkerPhase::Stopped => (Tone::Warning, "Stopped"),
        WorkerPhase::Registering => (Tone::Warning, "Registering"),
        WorkerPhase::Lost => (Tone::Bad, "Lost"),
        WorkerPhase::Unknown => (Tone::Warning, "Unknown"),
    }
}

fn row(visit: &Visit, worker: &Worker) -> Markup {
    let silence = visit.shared().clock.monotonic() - worker.last_contact;
    let ((tone, phase), traffic) = (phase(worker), &worker.traffic);
    // The last rates of a worker that is not live are out of date.
    let rate = |bytes_per_second, total_bytes| {
        html! {
            @if worker.state == State::Live {
                (text::bytes(bytes_per_second)) "/s"
                div.note { (text::bytes(total_bytes)) " since start" }
            } @else {
                (text::NONE)
            }
        }
    };
    html! {
        tr {
            th scope="row" {
                (widgets::name(&worker.address()))
                @let version = if worker.release.is_empty() { "unknown" } else { &worker.release };
                div.note { "Version " (widgets::name(version)) }
                @if let Some(zone) = worker.zone() { div.note { "Zone " (widgets::name(zone)) } }
                @if worker.started_unix_ms != 0 { div.note { "Started " (text::time(worker.started_unix_ms)) } }
            }
            td.text.whole data-label="State" {
                (badge(tone, phase))
                (departure(visit, worker))
                @if worker.is_cut_off() { div.share { (badge(Tone::Bad, "Cut off from a store")) } }
                @if worker.has_slow_disk() { div.share { (badge(Tone::Bad, "Slow cache disk")) } }
                @if worker.state != State::Expected { div.note { "Heartbeat " (text::duration(silence)) " ago" } }
            }
            td.text.whole data-label="Storage" {
                @for directory in &worker.directories { (storage(visit, directory)) }
                @for problem in &worker.problems { (cache_problem(visit, problem)) }
                @if worker.directories.is_empty() { (text::NONE) }
            }
            td.number data-label="Read" { (rate(traffic.read_bytes_per_second, traffic.read_bytes)) }
            td.number data-label="Written" { (rate(traffic.written_bytes_per_second, traffic.written_bytes)) }
            td.number.whole data-label="Unpersisted or pinned" { (text::bytes(worker.persist_used_bytes)) }
        }
    }
}

/// Renders the progress of a drain or shutdown.
fn departure(visit: &Visit, worker: &Worker) -> Markup {
    let shared = visit.shared();
    match (worker.phase(), &worker.departure) {
        (WorkerPhase::Drained, _) => html! { div.note { "Safe to stop" } },
        (WorkerPhase::Draining | WorkerPhase::Stopping, Some(departure)) => {
            let list_expiry = worker.list_expiry(shared.clock.monotonic(), shared.config.worker_list_lifetime);
            remaining_work(visit, &departure.progress, list_expiry)
        }
        _ => html! {},
    }
}

/// Renders the work that remains before a worker can stop. The obstacle names a file, so it needs a session.
fn remaining_work(visit: &Visit, progress: &DrainProgress, list_expiry: Duration) -> Markup {
    let total_bytes = progress.copied_bytes.saturating_add(progress.bytes);
    let counts = [
        (progress.blocks, "block", " to copy"),
        (progress.uploads, "file", " to upload"),
        (progress.open_files, "open file", ""),
        (u64::from(progress.write_streams), "write stream", ""),
    ];
    html! {
        @if total_bytes > 0 {
            div { (bar(progress.copied_bytes, total_bytes)) }
            div.note { (text::bytes(progress.copied_bytes)) " of " (text::bytes(total_bytes)) " copied" }
        }
        @for (count, noun, task) in counts { @if count > 0 { div.note { (text::counted(count, noun)) (task) } } }
        @if !list_expiry.is_zero() {
            div.note { "Clients may use it for " (text::duration(list_expiry)) " more" }
        } @else if counts.iter().all(|(count, ..)| *count == 0) {
            div.note { "Waiting for the final check" }
        }
        @if !progress.obstacle.is_empty() {
            div.note {
                @if visit.session.is_some() { (widgets::message(&progress.obstacle)) }
                @else { "Delayed; log in to see why" }
            }
        }
    }
}

/// Renders a problem of the worker's cache. Its text may name a directory, so it needs a session.
fn cache_problem(visit: &Visit, problem: &ServerProblem) -> Markup {
    let label = match problem.kind() {
        ProblemKind::ShrunkenDirectory => "Low disk space",
        ProblemKind::Unevictable => "Full of unevictable data",
        _ => "Problem",
    };
    html! {
        div.share { (badge(Tone::Warning, label)) }
        @if visit.session.is_some() { div.note { (widgets::message(&problem.text)) } }
    }
}

/// Renders a storage directory. Its path is a setting, so it is shown only with a session.
fn storage(visit: &Visit, directory: &Directory) -> Markup {
    html! {
        div.share {
            span.tier { (directory.alias) }
            @if directory.failure.is_empty() {
                (bar(directory.used_bytes, directory.capacity_bytes))
                span { (text::bytes(directory.used_bytes)) " of " (text::bytes(directory.capacity_bytes)) }
            } @else {
                (badge(Tone::Bad, "Out of service"))
            }
        }
        @if visit.session.is_some() {
            div.note { (widgets::name(&directory.path)) }
            @if !directory.failure.is_empty() { div.note { (widgets::message(&directory.failure)) } }
        }
    }
}
