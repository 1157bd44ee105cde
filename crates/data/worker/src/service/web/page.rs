//! The status page of a worker.

use super::{Viewer, Web};
use crate::block_store::DirectoryReport;
use crate::metrics::Metrics;
use axum::extract::State;
use axum::response::Html;
use proto::admin::NamespaceUse;
use std::fmt::Write;
use tier::HitRatioEstimates;
use types::{signed_size, size};

const STYLE: &str = "body{font:15px system-ui,sans-serif;margin:2rem auto;max-width:60rem;padding:0 1rem;color:#1c2733}\
h1{font-size:1.4rem}h2{font-size:1.05rem;margin-top:2rem}table{border-collapse:collapse;width:100%}\
th,td{text-align:left;padding:.35rem .8rem .35rem 0;border-bottom:1px solid #dde3e9;font-variant-numeric:tabular-nums}\
th{font-weight:600}progress{width:8rem}.bad{color:#b3261e}\
@media(prefers-color-scheme:dark){body{background:#11161c;color:#dfe6ee}th,td{border-color:#2b3643}.bad{color:#ff8a80}}";

pub async fn show(State(web): State<Web>, viewer: Viewer) -> Html<String> {
    web.refresh();
    // The estimates are optional. The rest of the page is shown without them.
    let estimates = web.store.hit_ratio_estimates().await.ok();
    let (directories, namespaces) = web.usage(viewer).await;
    Html(page(&web.metrics, &directories, &namespaces, estimates.as_ref()))
}

fn page(
    metrics: &Metrics,
    directories: &[DirectoryReport],
    namespaces: &[NamespaceUse],
    estimates: Option<&HitRatioEstimates>,
) -> String {
    let mut out = String::new();
    let state = match metrics.registered.get() {
        0 => "<p class=bad>This worker is not registered with a master.</p>",
        _ => "<p>This worker is registered with a master.</p>",
    };
    let head = "<!doctype html><html lang=en><meta charset=utf-8><meta name=viewport content=\"width=device-width\">";
    put(
        &mut out,
        format_args!("{head}<title>GooseFS worker</title><style>{STYLE}</style><h1>GooseFS worker</h1>{state}"),
    );
    put(
        &mut out,
        format_args!(
            "<h2>Storage</h2><table><tr><th>Tier<th>Medium<th>Directory<th>Used<th><th>Accessed in the last hour<th>Accessed in the last day<th>State"
        ),
    );
    for directory in directories {
        let DirectoryReport {
            tier,
            medium,
            path,
            capacity_bytes,
            usable_bytes,
            used_bytes,
            recent_usage: recent,
            failure,
            retiring,
            ..
        } = directory;
        let path = escaped(&path.display().to_string());
        let (class, state) = match (failure.as_str(), retiring) {
            ("", false) if usable_bytes < capacity_bytes => {
                ("", format!("healthy; its disk has space for {}", size(*usable_bytes)))
            }
            ("", false) => ("", "healthy".to_owned()),
            ("", true) => ("", "draining".to_owned()),
            (why, _) => ("bad", escaped(why)),
        };
        let (used, capacity) = (size(*used_bytes), size(*capacity_bytes));
        put(&mut out, format_args!("<tr><td>{tier}<td>{}<td>{path}<td>{used} of {capacity}", medium.name()));
        put(&mut out, format_args!("<td><progress max={capacity_bytes} value={used_bytes}></progress>"));
        let recent = [recent.hour_bytes, recent.day_bytes].map(|bytes| with_percent(bytes, *used_bytes, &size(bytes)));
        put(&mut out, format_args!("<td>{}<td>{}<td class=\"{class}\">{state}", recent[0], recent[1]));
    }
    put(&mut out, format_args!("</table>"));

    let read = namespaces.iter().map(|namespace| namespace.read_bytes).sum();
    let cached = namespaces.iter().map(|namespace| namespace.found_bytes).sum();
    let wasted = metrics.ahead_wasted_bytes.get();
    let prefetched = wasted + metrics.ahead_used_bytes.get();
    let mut rows = vec![
        ("Bytes sent to readers", size(read)),
        ("Bytes served from the cache", with_percent(cached, read, &size(cached))),
        ("First reads of prefetched or loaded bytes", size(metrics.read_prefetched_bytes.get())),
        ("Bytes fetched from under stores", size(metrics.fetch_bytes.get())),
        ("Requests to under stores", metrics.fetches.get().to_string()),
        ("Prefetched but never read", with_percent(wasted, prefetched, &size(wasted))),
    ];
    if let Some(estimates) = estimates {
        rows.push((
            "Recent block cache hits",
            with_percent(estimates.hit_bytes, estimates.read_bytes, &size(estimates.hit_bytes)),
        ));
        rows.extend(estimates.choice.map(|it| ("Eviction mode", format!("{}: {}", it.mode.name(), it.reason()))));
    }
    table(&mut out, "Reads since start-up", &rows);
    namespace_table(&mut out, namespaces);
    let counted = |counter: &prometheus_client::metrics::counter::Counter| counter.get().to_string();
    table(
        &mut out,
        "Blocks",
        &[
            ("Cached", metrics.blocks.get().to_string()),
            ("Evicted to free space", counted(&metrics.evicted_blocks)),
            ("Removed at a master's request", counted(&metrics.freed_blocks)),
            ("Dropped as corrupt", counted(&metrics.damaged_blocks)),
            ("Promoted to a faster tier", counted(&metrics.promoted_blocks)),
            ("Demoted to a slower tier", counted(&metrics.demoted_blocks)),
        ],
    );
    put(
        &mut out,
        format_args!(
            "<p>All metrics: <a href=/metrics/prometheus>Prometheus</a>, <a href=/metrics/json>JSON</a></html>"
        ),
    );
    out
}

/// Writes the table of per-namespace statistics since startup.
fn namespace_table(out: &mut String, namespaces: &[NamespaceUse]) {
    let heads =
        "<th>Namespace<th>Cached<th>Read hits<th>Byte hits<th>Under-store traffic<th>Traffic saved<th>Blocks removed";
    put(out, format_args!("<h2>Namespaces</h2><table><tr>{heads}"));
    for namespace in namespaces {
        let (name, store) = (escaped(&namespace.path), escaped(&namespace.ufs_uri));
        put(
            out,
            format_args!("<tr><td title=\"{}\">{name}<td>{}", store.replace('"', "&quot;"), size(namespace.held_bytes)),
        );
        let hits = with_percent(namespace.found_reads, namespace.reads, &namespace.found_reads.to_string());
        let bytes = with_percent(namespace.found_bytes, namespace.read_bytes, &size(namespace.found_bytes));
        put(
            out,
            format_args!(
                "<td>{hits}<td>{bytes}<td>{}, {} requests",
                size(namespace.store_bytes),
                namespace.store_requests
            ),
        );
        put(out, format_args!("<td>{}, {} requests", signed_size(namespace.spared_bytes), namespace.spared_requests));
        let removals: Vec<String> =
            namespace.left.iter().map(|removed| types::describe_removal(removed.blocks, &removed.reason)).collect();
        put(out, format_args!("<td>{}", removals.join(", ")));
    }
    put(out, format_args!("</table>"));
}

fn table(out: &mut String, title: &str, rows: &[(&str, String)]) {
    put(out, format_args!("<h2>{title}</h2><table>"));
    rows.iter().for_each(|(label, value)| put(out, format_args!("<tr><td>{label}<td>{value}")));
    put(out, format_args!("</table>"));
}

/// Appends the percentage of `part` in `whole` to `shown`, unless `whole` is 0.
fn with_percent(part: u64, whole: u64, shown: &str) -> String {
    match (u128::from(part) * 100).checked_div(u128::from(whole)) {
        Some(percent) => format!("{shown} ({percent}%)"),
        None => shown.to_owned(),
    }
}

fn put(out: &mut String, text: std::fmt::Arguments<'_>) {
    out.write_fmt(text).expect("writing to a String cannot fail");
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::LeftBlocks;
    use tier::{Medium, RecentUsage};
    use types::DirIndex;

    #[test]
    fn page_shows_usage_hits_and_failures() {
        let metrics = Metrics::default();
        let directory = DirectoryReport {
            index: DirIndex(0),
            tier: 0,
            medium: Medium::Mem,
            path: "/a<b".into(),
            capacity_bytes: 64 << 20,
            usable_bytes: 64 << 20,
            used_bytes: 32 << 20,
            recent_usage: RecentUsage { hour_bytes: 8 << 20, day_bytes: 32 << 20 },
            failure: "it failed & fails".into(),
            retiring: false,
        };
        let namespace = NamespaceUse {
            path: "/lake".into(),
            ufs_uri: "s3://b".into(),
            reads: 4,
            found_reads: 3,
            read_bytes: 4_000_000,
            found_bytes: 3_000_000,
            store_bytes: 64 << 20,
            spared_bytes: -(16 << 20),
            left: vec![LeftBlocks { reason: "room".into(), blocks: 2, bytes: 5 }],
            ..NamespaceUse::default()
        };
        let page = page(&metrics, &[directory], &[namespace], None);
        for part in ["8.00MB (25%)", "/lake", "3 (75%)", "-16.00MB, 0 requests", "2 evicted for space"] {
            assert!(page.contains(part), "{part} is in {page}");
        }
        for part in ["32.00MB of 64.00MB", "/a&lt;b", "it failed &amp; fails", "2.86MB (75%)", "is not registered"] {
            assert!(page.contains(part), "{part} is in {page}");
        }
    }
}
