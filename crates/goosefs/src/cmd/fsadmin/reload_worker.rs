//! `goosefs fsadmin reloadWorker`

use crate::cmd::which_worker::{address, find_by_name};
use crate::cmd::{CommandResult, Context};
use crate::output;
use client::{ReloadedSettings, StorageDirectory, WorkerStatus};
use serde_json::{Value, json};
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fsadmin reloadWorker worker3\n  goosefs fsadmin reloadWorker --json\n\nApplies changes to goosefs.worker.tieredstore.* on a running worker. A directory removed from the site file is drained into the others at goosefs.worker.tieredstore.move.bandwidth. Run the command again to see the progress; the disk can be detached once the directory is no longer listed."
)]
pub struct Args {
    /// Worker host, or host:port if the host runs several workers (default: all live workers)
    #[arg(value_name = "WORKER")]
    worker: Option<String>,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let fs = context.connect().await?;
    // Drained workers are missing from the list that reads use.
    let mut workers = fs.worker_report().await?;
    workers.retain(|worker| worker.alive);
    anyhow::ensure!(!workers.is_empty(), "no worker is live; see goosefs fsadmin worker ls");
    if let Some(name) = &args.worker {
        workers = vec![find_by_name(&workers, name)?.clone()];
    }
    let (mut documents, mut code) = (Vec::new(), ExitCode::SUCCESS);
    for worker in workers {
        let response = fs.reload_worker(&worker).await;
        if response.is_err() {
            code = ExitCode::FAILURE;
        }
        match (response, args.json) {
            (Ok(reloaded), true) => documents.push(to_json(&worker, &reloaded)),
            (Ok(reloaded), false) => print!("{}", format_text(&worker, &reloaded)),
            (Err(error), true) => documents.push(json!({
                "host": worker.host,
                "rpcPort": worker.port,
                "error": types::sentence(&error),
            })),
            (Err(error), false) => eprintln!("goosefs: {}", types::sentence(&error)),
        }
    }
    if args.json {
        println!("{}", json!({ "workers": documents }));
    }
    Ok(code)
}

fn format_text(worker: &WorkerStatus, reloaded: &ReloadedSettings) -> String {
    let mut out = format!("{}:\n", address(worker));
    let mut line = |text: &str| out.push_str(&format!("    {text}\n"));
    if reloaded.changes.is_empty() {
        line("nothing has changed");
    }
    reloaded.changes.iter().for_each(|change| line(change));
    for StorageDirectory { path, used_bytes, blocks, stuck, .. } in
        reloaded.directories.iter().filter(|directory| directory.retiring)
    {
        line(&format!("still in {path}: {blocks} blocks, {}", output::size(*used_bytes)));
        if !stuck.is_empty() {
            line(&format!("    it cannot be emptied now: {stuck}"));
        }
    }
    for directory in reloaded.directories.iter().filter(|directory| !directory.lost.is_empty()) {
        line(&format!("{} accepts no blocks: {}", directory.path, directory.lost));
    }
    if !reloaded.at_next_start.is_empty() {
        line(&format!("these settings require a restart: {}", reloaded.at_next_start.join(", ")));
    }
    out
}

fn to_json(worker: &WorkerStatus, reloaded: &ReloadedSettings) -> Value {
    let directory = |directory: &StorageDirectory| {
        json!({
            "path": directory.path,
            "tier": directory.tier,
            "medium": directory.medium,
            "capacityBytes": directory.capacity_bytes,
            "usedBytes": directory.used_bytes,
            "lost": directory.lost,
            "retiring": directory.retiring,
            "blocksLeft": directory.blocks,
            "stuck": directory.stuck,
        })
    };
    json!({
        "host": worker.host,
        "rpcPort": worker.port,
        "changes": reloaded.changes,
        "atNextStart": reloaded.at_next_start,
        "directories": reloaded.directories.iter().map(directory).collect::<Vec<_>>(),
    })
}
