//! The namespaces: their stores, policies and savings.

mod quotas;
mod rates;

use crate::cached_share;
use crate::problem::Problem;
use crate::text;
use crate::visit::Visit;
use crate::widgets::{self, Period, Tone, badge, definition_list};
use master_background::savings::{Report, Row};
use maud::{Markup, html};
use meta::Mount;
use std::sync::Arc;
use types::{FreshnessPolicy, ReadPolicy, Usage, WriteType};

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
        (remaining_rows(&report, &mounts))
    };
    let headers =
        ["Namespace", "Under store", "Cached", "#Read", "#From the cache", "#Store requests", "#Estimated savings"];
    Ok(html! {
        div.heading { h1 { "Namespaces" } (period.selector(&visit)) }
        div.stacked { (widgets::table("Namespaces", &headers, &rows)) }
        (cached_share::footnote(&shares))
        (quotas::render(&limits))
        (rates::render(&fs.shared().rates.report()))
        @if mounts.len() == 1 {
            (widgets::empty("Only the root store is mounted", "To mount a bucket, run:", Some("goosefs ns create NAME s3://BUCKET/")))
        }
    })
}

/// Renders the usage that belongs to no present namespace, and the total that the overview shows.
fn remaining_rows(report: &Report, mounts: &[Mount]) -> Markup {
    let currency = &report.prices.currency;
    let row = |name: &str, note: &str, figures: Markup| {
        html! { tr { th scope="row" { (widgets::name(name)) } td.text.whole.muted colspan="2" { (note) } (figures) } }
    };
    let is_mounted = |path: &str| mounts.iter().any(|mount| mount.path.as_str() == path);
    let cross_zone_savings = -report.prices.cross_zone_cost(report.cross_zone_bytes);
    html! {
        @for usage in report.namespaces.iter().filter(|usage| !is_mounted(&usage.path)) {
            @if usage.path == Usage::OTHERS {
                (row("Others", "Free cache space, and traffic whose namespace is unknown", traffic(Some(usage), currency)))
            } @else {
                (row(&usage.path, "Deleted namespace", traffic(Some(usage), currency)))
            }
        }
        @if report.cross_zone_bytes > 0 {
            (row("Between zones", &format!("{} crossed zones", text::bytes(report.cross_zone_bytes)), html! {
                td.number colspan="4" data-label="Estimated savings" { (text::money(cross_zone_savings, currency)) }
            }))
        }
        (row("Total", "", traffic(Some(&report.total), currency)))
    }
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
