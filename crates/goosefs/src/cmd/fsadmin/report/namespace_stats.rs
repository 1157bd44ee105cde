//! Per-namespace cache statistics and recent directory usage, for `fsadmin report capacity`.

use crate::cmd::which_worker::address;
use crate::output::{columns, percent, size};
use client::{CacheReport, NamespaceUse, WorkerStatus};
use serde_json::{Value, json};
use std::collections::BTreeMap;

type Reports = [(WorkerStatus, CacheReport)];

/// Returns the statistics of each namespace, summed over all workers.
pub fn namespaces(reports: &Reports) -> Vec<NamespaceUse> {
    let mut by_path: BTreeMap<&str, NamespaceUse> = BTreeMap::new();
    for namespace in reports.iter().flat_map(|(_, report)| &report.namespaces) {
        by_path.entry(&namespace.path).and_modify(|sum| add(sum, namespace)).or_insert_with(|| namespace.clone());
    }
    by_path.into_values().collect()
}

fn add(sum: &mut NamespaceUse, namespace: &NamespaceUse) {
    sum.held_bytes += namespace.held_bytes;
    sum.reads += namespace.reads;
    sum.found_reads += namespace.found_reads;
    sum.read_bytes += namespace.read_bytes;
    sum.found_bytes += namespace.found_bytes;
    sum.store_requests += namespace.store_requests;
    sum.store_bytes += namespace.store_bytes;
    sum.spared_requests += namespace.spared_requests;
    sum.spared_bytes += namespace.spared_bytes;
    for removed in &namespace.left {
        match sum.left.iter_mut().find(|existing| existing.reason == removed.reason) {
            Some(existing) => {
                (existing.blocks, existing.bytes) = (existing.blocks + removed.blocks, existing.bytes + removed.bytes)
            }
            None => sum.left.push(removed.clone()),
        }
    }
}

pub fn format_text(reports: &Reports) -> String {
    let share = |part: u64, whole: u64| if whole == 0 { "-".to_owned() } else { format!("{}%", percent(part, whole)) };
    let headers =
        ["Namespace", "Cached", "Reads", "Hits", "Byte Hits", "Store Traffic", "Traffic Saved", "Blocks Removed"];
    let mut rows = vec![headers.map(str::to_owned).to_vec()];
    let per_namespace = namespaces(reports);
    let mut total = NamespaceUse { path: "all".to_owned(), ..NamespaceUse::default() };
    per_namespace.iter().for_each(|stats| add(&mut total, stats));
    rows.extend(std::iter::once(&total).chain(&per_namespace).map(|stats| {
        let removed: Vec<String> = stats.left.iter().map(|it| types::describe_removal(it.blocks, &it.reason)).collect();
        vec![
            stats.path.clone(),
            size(stats.held_bytes),
            stats.reads.to_string(),
            share(stats.found_reads, stats.reads),
            share(stats.found_bytes, stats.read_bytes),
            format!("{} in {} requests", size(stats.store_bytes), stats.store_requests),
            describe_saving(stats.spared_bytes, stats.spared_requests),
            if removed.is_empty() { "-".to_owned() } else { removed.join(", ") },
        ]
    }));
    let mut out = format!("\nNamespace statistics since worker start-up:\n{}", columns(&rows));
    let headers = ["Worker", "Medium", "Directory", "Used", "Accessed Last Hour", "Accessed Last Day"];
    let mut rows = vec![headers.map(str::to_owned).to_vec()];
    for (worker, report) in reports {
        rows.extend(report.directories.iter().map(|stats| {
            vec![
                address(worker),
                stats.tier_alias.clone(),
                stats.path.clone(),
                size(stats.used_bytes),
                share(stats.hour_bytes, stats.used_bytes),
                share(stats.day_bytes, stats.used_bytes),
            ]
        }));
    }
    out.push_str(&format!("\nStorage directory usage:\n{}", columns(&rows)));
    out
}

/// Describes the traffic saved. Either figure is negative if the cache has cost more than direct reads would have.
fn describe_saving(bytes: i64, requests: i64) -> String {
    let amount = size(bytes.unsigned_abs());
    let count = requests.unsigned_abs();
    match (bytes < 0, requests < 0) {
        (false, false) => format!("{amount} in {count} requests"),
        (false, true) => format!("{amount} ({count} extra requests)"),
        (true, false) => format!("{count} requests ({amount} extra)"),
        (true, true) => format!("none ({amount} and {count} requests extra)"),
    }
}

pub fn to_json(namespace: &NamespaceUse) -> Value {
    let removed = |count: fn(&client::LeftBlocks) -> u64| -> BTreeMap<&str, u64> {
        namespace.left.iter().map(|removed| (removed.reason.as_str(), count(removed))).collect()
    };
    json!({
        "path": namespace.path,
        "ufsPath": namespace.ufs_uri,
        "heldBytes": namespace.held_bytes,
        "reads": namespace.reads,
        "foundReads": namespace.found_reads,
        "readBytes": namespace.read_bytes,
        "foundBytes": namespace.found_bytes,
        "storeRequests": namespace.store_requests,
        "storeBytes": namespace.store_bytes,
        "sparedRequests": namespace.spared_requests,
        "sparedBytes": namespace.spared_bytes,
        "leftBlocks": removed(|removed| removed.blocks),
        "leftBytes": removed(|removed| removed.bytes),
    })
}

pub fn directories((worker, report): &(WorkerStatus, CacheReport)) -> impl Iterator<Item = Value> {
    report.directories.iter().map(move |directory| {
        json!({
            "host": worker.host,
            "rpcPort": worker.port,
            "tier": directory.tier,
            "medium": directory.tier_alias,
            "path": directory.path,
            "capacityBytes": directory.capacity_bytes,
            "usedBytes": directory.used_bytes,
            "usedLastHourBytes": directory.hour_bytes,
            "usedLastDayBytes": directory.day_bytes,
        })
    })
}
