//! `goosefs fsadmin worker ls`, and the output that the other worker commands share with it.

use crate::cmd::{CommandResult, Context};
use crate::output::{self, size};
use client::{DrainProgress, WorkerDetails, WorkerPhase};
use serde_json::json;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:\n  goosefs fsadmin worker ls\n  goosefs fsadmin worker ls worker3 --json")]
pub struct Args {
    /// HOST:PORT, or HOST for all its workers; by default every worker
    worker: Option<String>,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    print(&context.connect().await?.list_workers(args.worker.as_deref().unwrap_or("")).await?, args.json);
    Ok(ExitCode::SUCCESS)
}

pub fn print(workers: &[WorkerDetails], is_json: bool) {
    if is_json {
        return println!("{}", json!({ "workers": workers.iter().map(to_json).collect::<Vec<_>>() }));
    }
    let header = ["Worker", "State", "Version", "Capacity", "Used", "Unevictable", "Weight"].map(String::from).to_vec();
    let row = |worker: &WorkerDetails| {
        let version = if worker.version.is_empty() { "-" } else { &worker.version };
        let mut row = vec![address(worker), state(worker).to_owned(), version.to_owned()];
        row.extend([worker.capacity_bytes, worker.used_bytes, worker.unevictable_bytes].map(size));
        row.push(worker.virtual_nodes.to_string());
        row
    };
    print!("{}", output::columns(&std::iter::once(header).chain(workers.iter().map(row)).collect::<Vec<_>>()));
    for worker in workers.iter().filter(|worker| worker.drain_requested || worker.phase() == WorkerPhase::Stopping) {
        println!("{}: {}", address(worker), describe(worker));
    }
}

pub fn address(worker: &WorkerDetails) -> String {
    format!("{}:{}", worker.host, worker.rpc_port)
}

fn state(worker: &WorkerDetails) -> &'static str {
    worker.phase().as_str_name().trim_start_matches("WORKER_PHASE_")
}

/// Says what a departing worker is waiting for.
pub fn describe(worker: &WorkerDetails) -> String {
    let copied = worker.progress.as_ref().filter(|progress| progress.copied_blocks > 0).map_or(String::new(), |it| {
        format!("; copied {} ({})", count(it.copied_blocks, "block"), size(it.copied_bytes))
    });
    match (worker.phase(), &worker.progress) {
        (WorkerPhase::Drained, _) => format!("safe to stop{copied}"),
        (WorkerPhase::Draining | WorkerPhase::Stopping, Some(progress)) => {
            format!("{}{copied}", remaining_work(progress, worker.listed))
        }
        (WorkerPhase::Draining | WorkerPhase::Stopping, None) => "checking its blocks".to_owned(),
        _ => "stays out of service when it returns, until it is activated".to_owned(),
    }
}

fn remaining_work(progress: &DrainProgress, is_listed: bool) -> String {
    let expiry_s = if is_listed { 0 } else { progress.list_expiry_ms.div_ceil(1_000) };
    let parts = [
        (progress.blocks, format!("{} ({}) to copy", count(progress.blocks, "block"), size(progress.bytes))),
        (progress.uploads, format!("{} pending", count(progress.uploads, "upload"))),
        (progress.open_files, count(progress.open_files, "open file")),
        (progress.write_streams.into(), count(progress.write_streams.into(), "open write stream")),
        (expiry_s, format!("clients may use it for another {expiry_s} s")),
        (progress.obstacle.len() as u64, progress.obstacle.replace(char::is_control, "?")),
    ];
    let parts: Vec<String> = parts.into_iter().filter(|(number, _)| *number > 0).map(|(_, text)| text).collect();
    if parts.is_empty() { "checking its blocks".to_owned() } else { parts.join("; ") }
}

fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn to_json(worker: &WorkerDetails) -> serde_json::Value {
    let progress = worker.progress.as_ref().map(|progress| {
        json!({
            "blocksToCopy": progress.blocks,
            "bytesToCopy": progress.bytes,
            "pendingUploads": progress.uploads,
            "openFiles": progress.open_files,
            "writeStreams": progress.write_streams,
            "listExpiryMs": progress.list_expiry_ms,
            "copiedBlocks": progress.copied_blocks,
            "copiedBytes": progress.copied_bytes,
            "obstacle": Some(&progress.obstacle).filter(|text| !text.is_empty()),
        })
    });
    json!({
        "id": worker.id,
        "host": worker.host,
        "rpcPort": worker.rpc_port,
        "state": state(worker),
        "version": worker.version,
        "capacityBytes": worker.capacity_bytes,
        "usedBytes": worker.used_bytes,
        "unevictableBytes": worker.unevictable_bytes,
        "weight": worker.virtual_nodes,
        "listed": worker.listed,
        "drainRequested": worker.drain_requested,
        "lastContactMs": worker.last_contact_ms,
        "progress": progress,
    })
}
