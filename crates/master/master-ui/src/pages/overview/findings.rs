//! The health summary, and the findings of `fsadmin doctor`.

use crate::health::Checkup;
use crate::text;
use crate::visit::Visit;
use crate::widgets::{self, Tone, badge};
use master_service::monitoring::security::listen_addresses;
use master_shared::config::ui::DoctorFinding;
use maud::{Markup, html};

pub fn render(visit: &Visit, checkup: Option<&Checkup>, live_workers: usize) -> Markup {
    let is_checking = !visit.ui.health.is_fresh(checkup);
    if is_checking {
        visit.mark_in_progress();
    }
    // Slow checks often mean a new fault, so an old success is withheld. Old failures stay until they are disproved.
    let has_passed = |it: &Checkup| it.findings.as_ref().is_ok_and(|all| all.iter().all(|one| one.text.is_empty()));
    let checkup = checkup.filter(|checkup| !(is_checking && has_passed(checkup)));
    let result = checkup.map(|checkup| &checkup.findings);
    let findings = result.and_then(|result| result.as_deref().ok()).unwrap_or_default();
    let (passed, mut failed): (Vec<_>, Vec<_>) = findings.iter().partition(|finding| finding.text.is_empty());
    failed.sort_by_key(|finding| !finding.is_problem);
    let outages = outages(visit, live_workers);
    let (tone, verdict) = match result {
        _ if !outages.is_empty() || failed.iter().any(|finding| finding.is_problem) => (Tone::Bad, "Needs attention"),
        Some(Ok(_)) if !is_checking && failed.is_empty() => (Tone::Good, "Healthy"),
        Some(Ok(_)) if !is_checking => (Tone::Warning, "Degraded"),
        Some(Err(_)) if !is_checking => (Tone::Warning, "Unknown"),
        _ => (Tone::Plain, "Checking"),
    };
    let age = checkup.map(|checkup| text::duration(visit.shared().clock.monotonic() - checkup.ended));
    html! {
        section class={ "card health " (tone.class()) } aria-label="Health" {
            p.verdict {
                (badge(tone, verdict))
                @match result {
                    Some(Ok(_)) if tone == Tone::Good => span { "The doctor found nothing wrong" },
                    Some(Ok(_)) if failed.is_empty() => {},
                    Some(Ok(_)) => span { "The doctor found " (tally(&failed)) },
                    Some(Err(_)) => span { "The doctor checks could not run" },
                    None => span { "The doctor checks are running" },
                }
                @if let Some(age) = age { span.muted { (age) " ago" @if is_checking { "; checking again" } } }
            }
            @for outage in outages { div.finding { h2 { (outage) } } }
            // With a session, the doctor's finding says this for every server.
            @if visit.session.is_none() && is_exposed(visit) {
                div.finding { p { "This master listens beyond loopback without required TLS and authentication." } }
            }
            @for finding in &failed { (render_finding(visit, finding)) }
            @if let Some(Err(error)) = result { div.finding { (details(visit, error)) } }
            @if !is_checking && !passed.is_empty() {
                details {
                    summary { (passed.len()) " of " (findings.len()) " checks passed" }
                    ul { @for finding in passed { li { b { (text::label(finding.category)) ": " } (finding.verified) } } }
                }
            }
        }
    }
}

/// Returns a text such as "1 problem and 2 warnings".
fn tally(failed: &[&DoctorFinding]) -> String {
    let problems = failed.iter().filter(|finding| finding.is_problem).count();
    let counts = [(problems, "problem"), (failed.len() - problems, "warning")];
    let present = counts.into_iter().filter(|(count, _)| *count > 0);
    present.map(|(count, noun)| text::counted(count as u64, noun)).collect::<Vec<_>>().join(" and ")
}

/// Returns the conditions that stop service, which the master knows without running a check.
fn outages(visit: &Visit, live_workers: usize) -> Vec<&'static str> {
    let low_disks = visit.ui.services.disk_space.local();
    let conditions = [
        (live_workers == 0, "No worker is live, so files cannot be read or written."),
        (low_disks.journal, "The leader's journal disk is nearly full."),
        (low_disks.metastore, "The leader's metastore disk is nearly full."),
    ];
    conditions.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
}

fn is_exposed(visit: &Visit) -> bool {
    let config = &visit.shared().config;
    config.security.status().to_wire(&listen_addresses(config)).is_exposed
}

fn render_finding(visit: &Visit, finding: &DoctorFinding) -> Markup {
    let (tone, severity) = if finding.is_problem { (Tone::Bad, "Problem") } else { (Tone::Warning, "Warning") };
    html! {
        div.finding {
            h2 { (text::label(finding.category)) " " (badge(tone, severity)) }
            (details(visit, &finding.text))
        }
    }
}

/// Renders the text of a finding. Findings name files and quote under stores, so they are shown only with a session.
fn details(visit: &Visit, text: &str) -> Markup {
    match visit.session {
        Some(_) => html! { pre { (widgets::message(text)) } },
        None => html! { p { a href="/login" { "Log in" } " to see the details." } },
    }
}
