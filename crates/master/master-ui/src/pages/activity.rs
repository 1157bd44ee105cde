//! The view of `goosefs top`: the busiest directories and users, and the causes of slow reads.

use crate::chart::hit_ratio_curve;
use crate::problem::Problem;
use crate::text;
use crate::visit::Visit;
use crate::widgets::{self, Tone, badge};
use master_service::savings::SavingsService;
use maud::{Markup, html};
use proto::admin::savings_server::Savings as _;
use proto::admin::{Diagnosis, GetActivityRequest, NamedActivity};
use proto::convert;
use std::sync::Arc;

const PERIODS_SECONDS: [u64; 3] = [10, 60, 300];
const DEFAULT_PERIOD_SECONDS: u64 = 60;
const COLUMNS: [&str; 9] = [
    "#Reads/s",
    "#Hits",
    "#Cache/s",
    "#Prefetch/s",
    "#Store/s",
    "#Store wait",
    "#Recheck wait",
    "#Limit wait",
    "#Cache wait",
];

pub async fn render(visit: Arc<Visit>) -> Result<Markup, Problem> {
    let period = visit.query.period.parse::<u64>().ok().filter(|seconds| PERIODS_SECONDS.contains(seconds));
    let period = period.unwrap_or(DEFAULT_PERIOD_SECONDS);
    let request = visit.request(GetActivityRequest { period_ms: period * 1_000 })?;
    let report = SavingsService(visit.ui.services.clone()).get_activity(request).await?.into_inner();
    let seconds = report.period_ms as f64 / 1_000.0;
    let user = |name: &str| widgets::name(if name.is_empty() { "(others)" } else { name });
    Ok(html! {
        div.heading { h1 { "Activity" } (period_selector(&visit, period)) }
        div.columns { (advice(&report.diagnoses)) (hit_ratio_curve::render(&report.hit_ratios)) }
        @if report.directories.is_empty() {
            (widgets::empty("No reads in this period", "A running job that does not appear here reads from its host's page cache, or does not use GooseFS.", None))
        } @else {
            (table("Directory", &report.directories, seconds, widgets::file_link))
            (table("User", &report.users, seconds, user))
            p.note {
                "Over the last " (format!("{seconds:.0}")) " s. The waits of concurrent calls add up. "
                "Prefetch is the first read of data that was fetched or loaded in advance. "
                "Quiet directories are added to their parent."
            }
        }
    })
}

fn period_selector(visit: &Visit, current: u64) -> Markup {
    html! {
        nav.tabs aria-label="Period" {
            @for seconds in PERIODS_SECONDS {
                a href=(visit.link(&[("period", &seconds.to_string())])) aria-current=[(seconds == current).then_some("true")] {
                    (text::duration(std::time::Duration::from_secs(seconds)))
                }
            }
        }
    }
}

fn advice(diagnoses: &[Diagnosis]) -> Markup {
    html! {
        section.card aria-label="Advice" {
            h2 { "Advice " small { "last 5 minutes" } }
            @if diagnoses.is_empty() { p.muted { "No cause of slow reads was found." } }
            @for diagnosis in diagnoses {
                div.finding {
                    p { (badge(Tone::Warning, &text::label(&diagnosis.cause.replace('-', " ")))) }
                    p.name { (diagnosis.evidence) }
                    p.name.muted { (diagnosis.remedy) }
                    pre { (diagnosis.command) }
                }
            }
        }
    }
}

fn table(subject: &str, rows: &[NamedActivity], seconds: f64, name: fn(&str) -> Markup) -> Markup {
    let body = html! {
        @for row in rows {
            @let activity = convert::activity::from_wire(row.counts, None);
            tr {
                th scope="row" { (name(&row.name)) }
                td.number { (format!("{:.1}", activity.reads as f64 / seconds)) }
                td.number { (text::percent(activity.hit_ratio())) }
                @for bytes in [activity.cache_bytes, activity.prefetched_bytes, activity.missed_bytes()] {
                    td.number.muted[bytes == 0] { (text::bytes((bytes as f64 / seconds) as u64)) }
                }
                @for wait_us in [activity.store_wait_us, activity.recheck_wait_us, activity.limit_wait_us, activity.cache_wait_us] {
                    td.number.muted[wait_us == 0] { (format!("{:.2} s", wait_us as f64 / 1e6)) }
                }
            }
        }
    };
    let headers: Vec<&str> = std::iter::once(subject).chain(COLUMNS).collect();
    html! { div.activity { (widgets::table(subject, &headers, &body)) } }
}
