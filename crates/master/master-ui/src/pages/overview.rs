//! The overview: health, traffic, savings and capacity. Without a session it names no file.

mod findings;
mod traffic;

use crate::problem::Problem;
use crate::text;
use crate::visit::Visit;
use crate::widgets::{Period, bar, definition_list};
use master_background::savings::Report;
use master_fs::FileSystem;
use master_shared::error::Error;
use master_shared::workers::registry::State;
use master_shared::yielding::ENTRIES_PER_STEP;
use maud::{Markup, html};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum pending uploads that one page view adds up.
const UPLOADS_MAX: usize = ENTRIES_PER_STEP;

/// The totals of the live workers.
struct Capacity {
    /// Capacity and used bytes, by tier.
    tiers: BTreeMap<String, (u64, u64)>,
    non_evictable_bytes: u64,
    live: usize,
    lost: usize,
}

pub async fn render(visit: Arc<Visit>) -> Result<Markup, Problem> {
    let (shared, period) = (visit.shared(), Period::named(&visit.query.period));
    let checkup = visit.ui.health.checkup().await;
    let (report, series) =
        (visit.ui.services.savings.report(period.length())?, visit.ui.services.savings.series(period.length())?);
    let capacity = {
        let registry = shared.registry.lock();
        let live = registry.list().filter(|worker| worker.state == State::Live);
        let non_evictable_bytes = live.map(|worker| worker.persist_used_bytes).sum();
        Capacity {
            tiers: registry.tiers(),
            non_evictable_bytes,
            live: registry.live_count(),
            lost: registry.lost_count(),
        }
    };
    let unpersisted = unpersisted(&visit.ui.services, &capacity).await?;
    Ok(html! {
        div.heading { h1 { "Overview" } (period.selector(&visit)) }
        (findings::render(&visit, checkup.as_deref(), capacity.live))
        (tiles(&report, &capacity, period))
        div.columns { (traffic::charts(&report, &series, period)) }
        div.columns { (tiers(&capacity)) (unpersisted) (advice(&report)) }
        (traffic::formula(&report))
    })
}

fn tiles(report: &Report, capacity: &Capacity, period: Period) -> Markup {
    let usage = &report.total.usage;
    let (total, used) = capacity.tiers.values().fold((0, 0), |sum, tier| (sum.0 + tier.0, sum.1 + tier.1));
    let tiles = [
        (
            "Served from the cache",
            text::percent(usage.cache_share()),
            format!("{} of {} read", text::bytes(usage.cached_bytes), text::bytes(usage.read_bytes)),
        ),
        (
            "Estimated savings",
            text::money(report.total.estimate.saved(), &report.prices.currency),
            format!("in the last {}", period.label),
        ),
        ("Cache in use", text::bytes(used), format!("of {}", text::bytes(total))),
        ("Live workers", capacity.live.to_string(), format!("{} lost", capacity.lost)),
    ];
    html! {
        dl.tiles {
            @for (title, value, note) in tiles { div.card { dt { (title) } dd.value { (value) } dd.muted { (note) } } }
        }
    }
}

fn tiers(capacity: &Capacity) -> Markup {
    let mut tiers: Vec<_> = capacity.tiers.iter().collect();
    tiers.sort_by_key(|(alias, _)| (*alias != "MEM", *alias != "SSD"));
    html! {
        section.card.gauges {
            h2 { "Capacity by tier" }
            @for &(alias, &(total, used)) in &tiers {
                (gauge(alias, &format!("{} of {}", text::bytes(used), text::bytes(total)), used, total))
            }
            @if tiers.is_empty() { p.muted { "No live worker offers storage." } }
        }
    }
}

async fn unpersisted(fs: &FileSystem, capacity: &Capacity) -> Result<Markup, Error> {
    let pending = fs.handle.read(|read| {
        let (uploads, mut bytes) = (meta::persists(read, None, UPLOADS_MAX)?, 0);
        for (container, _) in &uploads {
            let status = meta::by_container(read, *container)?;
            bytes += status.and_then(|status| status.spot.inode.file().map(|file| file.length)).unwrap_or(0);
        }
        Ok((uploads.len(), bytes))
    });
    let (files, bytes) = pending.await?;
    let at_least = if files == UPLOADS_MAX { "at least " } else { "" };
    let scan = fs.shared().statistics.lock().last.clone();
    let cache_only =
        scan.map_or_else(|| "not scanned yet".to_owned(), |scan| text::counted(scan.not_persisted, "file"));
    Ok(html! {
        section.card {
            h2 { "Unpersisted data" }
            (definition_list(&[
                ("Waiting for upload", html! { (at_least) (text::counted(files as u64, "file")) ", " (text::bytes(bytes)) }),
                ("Cache only, at the last scan", html! { (cache_only) }),
                ("Unpersisted or pinned", html! { (text::bytes(capacity.non_evictable_bytes)) }),
            ]))
        }
    })
}

fn advice(report: &Report) -> Markup {
    html! {
        section.card.gauges {
            h2 { "Expected hit ratio " small { "by cache size" } }
            @if let Some(advice) = &report.advice {
                @for (size, ratio) in [("Half", advice.half), ("Current", advice.current), ("Double", advice.double)] {
                    (gauge(size, &text::percent(Some(ratio)), (ratio * 1000.0) as u64, 1000))
                }
            } @else {
                p.muted { "The workers have not sampled enough reads yet." }
            }
        }
    }
}

fn gauge(label: &str, value: &str, part: u64, whole: u64) -> Markup {
    html! { div.gauge { span { (label) } (bar(part, whole)) span.muted { (value) } } }
}
