//! `goosefs fsadmin report capacity`

use super::{Args, fetch_cache_reports, fetch_servers, namespace_stats};
use crate::cmd::which_worker::address;
use crate::output;
use client::{FileSystem, WorkerStatus};
use proto::admin::Server;
use serde_json::json;
use std::collections::HashMap;

struct Row {
    status: WorkerStatus,
    /// The worker's phase in lower case. An active worker is `live`.
    state: String,
    version: Option<String>,
    /// The directories that accept no writes, and other conditions that need attention.
    problems: Vec<String>,
}

async fn fetch_rows(fs: &FileSystem) -> client::Result<Vec<Row>> {
    let statuses = fs.worker_report().await?;
    let servers = fetch_servers(fs).await?.unwrap_or_default().servers;
    let mut by_address: HashMap<&str, Vec<&Server>> = HashMap::new();
    for server in servers.iter().filter(|server| server.role == "worker") {
        by_address.entry(&server.address).or_default().push(server);
    }
    let lost_storage = fs.lost_storage().await?;
    let row = |status: WorkerStatus| {
        // A reformatted worker shares its address with its lost predecessor.
        let is_alive = |server: &Server| !matches!(&*server.state, "lost" | "stopped" | "registering");
        let namesakes = by_address.get(&*address(&status)).map_or(&[][..], Vec::as_slice);
        let server = namesakes.iter().find(|server| is_alive(server) == status.alive).or(namesakes.first());
        let state = match server.map(|server| server.state.as_str()) {
            Some("active") => "live",
            Some(state) => state,
            None if status.alive => "live",
            None => "lost",
        };
        let lost =
            lost_storage.iter().filter(|lost| status.alive && lost.host == status.host && lost.port == status.port);
        let closed = lost.flat_map(|lost| &lost.directories).map(|directory| format!("{directory} accepts no writes"));
        let reported = server.into_iter().flat_map(|server| &server.problems).map(|problem| problem.text.clone());
        let problems = closed.chain(reported).collect();
        let version = server.map(|server| server.version.clone()).filter(|version| !version.is_empty());
        Row { state: state.to_owned(), version, problems, status }
    };
    Ok(statuses.into_iter().map(row).collect())
}

pub async fn run(fs: &FileSystem, args: &Args) -> anyhow::Result<()> {
    let mut workers = fetch_rows(fs).await?;
    workers.retain(|worker| if args.live { worker.status.alive } else { !args.lost || worker.state == "lost" });
    workers.sort_by_cached_key(|worker| (worker.status.host.clone(), worker.status.port));
    if !args.json {
        let selection = if args.live {
            "live"
        } else if args.lost {
            "lost"
        } else {
            "all"
        };
        // Print this part before querying the workers, because one of them may hang.
        print!("{}", format_text(&workers, selection));
    }
    let reports = if args.lost { Vec::new() } else { fetch_cache_reports(fs).await? };
    if args.json {
        let mut namespaces = namespace_stats::namespaces(&reports);
        // Workers of a secured cluster show store URIs only to superusers.
        let shown = fs.namespaces().await?;
        for namespace in &mut namespaces {
            if let Some(shown) = shown.iter().find(|shown| shown.path == namespace.path) {
                namespace.ufs_uri.clone_from(&shown.ufs_uri);
            }
        }
        let document = json!({
            "workers": workers.iter().map(to_json).collect::<Vec<_>>(),
            "namespaces": namespaces.iter().map(namespace_stats::to_json).collect::<Vec<_>>(),
            "directories": reports.iter().flat_map(namespace_stats::directories).collect::<Vec<_>>(),
        });
        println!("{document}");
    } else if !reports.is_empty() {
        print!("{}", namespace_stats::format_text(&reports));
    }
    Ok(())
}

fn format_text(workers: &[Row], selection: &str) -> String {
    let live = || workers.iter().map(|worker| &worker.status).filter(|worker| worker.alive);
    let capacity: u64 = live().map(|worker| worker.capacity_bytes).sum();
    let used: u64 = live().map(|worker| worker.used_bytes).sum();
    let percent = if capacity == 0 { 0 } else { output::percent(used, capacity) };
    let mut out = format!("Capacity information for {selection} workers:\n");
    out.push_str(&format!("    Total Capacity: {}\n", output::size(capacity)));
    out.push_str(&format!("    Used Capacity: {}\n", output::size(used)));
    out.push_str(&format!("    Used Percentage: {percent}%\n    Free Percentage: {}%\n\n", 100 - percent.min(100)));
    let headers = ["Worker Name", "State", "Last Heartbeat", "Capacity", "Used", "Unpersisted", "Version"];
    let mut rows = vec![headers.map(str::to_owned).to_vec()];
    rows.extend(workers.iter().map(|Row { status: worker, state, version, .. }| {
        let share =
            if worker.capacity_bytes == 0 { 0 } else { output::percent(worker.used_bytes, worker.capacity_bytes) };
        vec![
            address(worker),
            state.to_ascii_uppercase(),
            worker.last_contact_s.to_string(),
            output::size(worker.capacity_bytes),
            format!("{} ({share}%)", output::size(worker.used_bytes)),
            output::size(worker.persist_used_bytes),
            version.as_deref().unwrap_or("unknown").to_owned(),
        ]
    }));
    out.push_str(&output::columns(&rows));
    for worker in workers {
        for problem in &worker.problems {
            out.push_str(&format!("Worker {}: {problem}\n", address(&worker.status)));
        }
    }
    out
}

fn to_json(Row { status: worker, state, version, problems }: &Row) -> serde_json::Value {
    json!({
        "workerId": worker.worker.0,
        "host": worker.host,
        "rpcPort": worker.port,
        "alive": worker.alive,
        "state": state.to_ascii_uppercase(),
        "version": version,
        "problems": problems,
        "lastContactSeconds": worker.last_contact_s,
        "capacityBytes": worker.capacity_bytes,
        "usedBytes": worker.used_bytes,
        "persistUsedBytes": worker.persist_used_bytes,
        "startedMs": worker.started.0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::WorkerState;
    use types::{UnixMs, WorkerId};

    #[test]
    fn layout_with_a_lost_worker() {
        let worker = |id: u64, alive: bool| WorkerStatus {
            worker: WorkerId(id),
            host: format!("h{id}"),
            port: 9203,
            state: WorkerState::Active,
            alive,
            last_contact_s: if alive { 0 } else { 90 },
            capacity_bytes: 10 << 30,
            used_bytes: 1 << 30,
            persist_used_bytes: 0,
            started: UnixMs(0),
            virtual_nodes: 1000,
            forbid_write: false,
        };
        let problems = vec!["/ssd (it failed) accepts no writes".to_owned()];
        let rows = [
            Row { status: worker(1, true), state: "live".into(), version: Some("0.3.0".into()), problems },
            Row { status: worker(2, false), state: "lost".into(), version: None, problems: Vec::new() },
        ];
        assert_eq!(
            format_text(&rows, "all"),
            "Capacity information for all workers:
    Total Capacity: 10.00GB
    Used Capacity: 1.00GB
    Used Percentage: 10%
    Free Percentage: 90%

Worker Name  State  Last Heartbeat  Capacity  Used          Unpersisted  Version
h1:9203      LIVE   0               10.00GB   1.00GB (10%)  0B           0.3.0
h2:9203      LOST   90              10.00GB   1.00GB (10%)  0B           unknown
Worker h1:9203: /ssd (it failed) accepts no writes
"
        );
    }
}
