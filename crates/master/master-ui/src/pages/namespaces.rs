//! The namespaces: their stores, policies and savings.

mod quotas;
mod rates;

use crate::cached_share;
use crate::problem::Problem;
use crate::visit::Visit;
use crate::widgets::{self, Period, Tone, badge, definition_list};
use crate::{layout, text};
use master_background::savings::Row;
use maud::{Markup, html};
use meta::Mount;
use std::sync::Arc;
use types::{FreshnessPolicy, ReadPolicy, WriteType};

pub async fn render(visit: Arc<Visit>) -> Result<Markup, Problem> {
    let period = Period::named(&visit.query.period);
    let mut mounts = visit.ui.services.mounts().await?;
    mounts.sort_by(|a, b| a.path.as_str().cmp(b.path.as_str()));
    let report = visit.ui.services.savings.report(period.length())?;
    let (fs, caller) = (&visit.ui.services, visit.ui.services.caller(&visit.principal()?));
    let limits = fs.handle.read(|read| master_service::limits::report::rows(fs.shared(), read, &caller)).await?;
    let mut tops = Vec::new();
    for mount in &mounts {
        // A namespace may have been deleted meanwhile.
        let status = fs.handle.read(|read| meta::status(read, &caller, &mount.path)).await?;
        tops.push(status.ok().map(|status| status.spot.inode.id));
    }
    let shares = cached_share::measure(&visit, &tops.iter().flatten().copied().collect::<Vec<_>>()).await?;
    let rows = html! {
        @for (mount, top) in mounts.iter().zip(&tops) {
            tr {
                th scope="row" {
                    (widgets::file_link(mount.path.as_str()))
                    @if mount.read_only { " " (badge(Tone::Plain, "Read-only")) }
                }
                td.text.whole data-label="Under store" {
                    details {
                        summary { (widgets::message(&mount.uri)) }
                        (configuration(mount, fs.freshness_policy(mount)))
                    }
                }
                td.whole data-label="Cached" {
                    @if let Some(share) = top.and_then(|top| shares.get(&top)) { (share.render()) }
                }
                (traffic(report.namespaces.iter().find(|row| row.path == mount.path.as_str()), &report.prices.currency))
            }
        }
    };
    let headers =
        ["Namespace", "Under store", "Cached", "#Read", "#From the cache", "#Store requests", "#Estimated savings"];
    Ok(html! {
        div.heading { h1 { "Namespaces" } (period.selector(layout::NAMESPACES.path)) }
        div.stacked { (widgets::table("Namespaces", &headers, &rows)) }
        (cached_share::footnote(&shares))
        (quotas::render(&limits))
        (rates::render(&fs.shared().rates.report()))
        @if mounts.len() == 1 {
            (widgets::empty("Only the root store is mounted", "To mount a bucket, run:", Some("goosefs ns create NAME s3://BUCKET/")))
        }
    })
}

fn traffic(row: Option<&Row>, currency: &str) -> Markup {
    let Some(Row { usage, estimate, .. }) = row else { return html! { td.muted.number colspan="4" { "No traffic" } } };
    html! {
        td.number data-label="Read" { (text::bytes(usage.read_bytes)) }
        td.number data-label="From the cache" { (text::percent(usage.cache_share())) }
        td.number data-label="Store requests" { (text::count(usage.store_requests())) }
        td.number data-label="Estimated savings" { (text::money(estimate.saved(), currency)) }
    }
}

/// Renders a mount's settings. Credentials stay encrypted, and only their names are read.
fn configuration(mount: &Mount, freshness: FreshnessPolicy) -> Markup {
    let policy =
        |name: Option<&str>, default: &str| html! { (name.unwrap_or(default)) @if name.is_none() { " (default)" } };
    let mut rows = vec![
        (
            "Write policy",
            policy(
                mount.write_policy.map(WriteType::name),
                mount.effective_write_policy().map_or("UNSET", WriteType::name),
            ),
        ),
        ("Read policy", policy(mount.read_policy.map(ReadPolicy::name), ReadPolicy::Cache.name())),
        ("Freshness", html! { (freshness) @if freshness == FreshnessPolicy::Unset { " (1 minute)" } }),
    ];
    if let Some(share) = mount.share {
        rows.push(("Cache share", html! { (share.guaranteed_percent) "% to " (share.most_percent) "%" }));
    }
    rows.extend(mount.cached.iter().map(|path| ("Cached path", widgets::file_link(path.as_str()))));
    rows.extend(mount.properties.iter().map(|(key, value)| (key.as_str(), widgets::message(value))));
    rows.extend(mount.secrets.keys().map(|key| (key.as_str(), html! { (text::HIDDEN) })));
    definition_list(&rows)
}
