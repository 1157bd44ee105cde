//! `goosefs fsadmin quarantine drop`

use super::{Selection, address, print_warnings, warning};
use crate::cmd::CommandResult;
use crate::output;
use client::FileSystem;
use proto::admin::QuarantineHolder;
use serde_json::json;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the command waits without progress for a live worker to remove its blocks.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long it waits for other workers, which may be registering with a new leader.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Only a superuser may drop them. The data cannot be recovered, so export it first. Exits with 1 if a \
                        worker may still hold some of the blocks.\n\n\
                        Examples:\n  goosefs fsadmin quarantine drop file-83886079\n  goosefs fsadmin quarantine drop --all"
)]
pub struct Args {
    #[command(flatten)]
    selection: Selection,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, fs: &FileSystem) -> CommandResult {
    let files = (!args.selection.all).then_some(args.selection.files.as_slice());
    // The most blocks and bytes that each worker was seen to hold.
    let mut held: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
    let (mut previous, mut changed_at) = (Vec::new(), Instant::now());
    // Each call repeats the command, which a new leader or a restarted worker may not have.
    let remaining = loop {
        let holders = fs.drop_quarantined(files).await?;
        for holder in &holders {
            let most = held.entry(holder.worker).or_default();
            *most = (*most).max((holder.blocks, holder.bytes));
        }
        if holders != previous {
            (previous, changed_at) = (holders.clone(), Instant::now());
        }
        let timeout = |holder: &QuarantineHolder| match (holder.is_live, holder.blocks) {
            (false, _) => REGISTRATION_TIMEOUT,
            (true, 0) => Duration::ZERO,
            (true, _) => REMOVAL_TIMEOUT,
        };
        if holders.iter().all(|holder| changed_at.elapsed() >= timeout(holder)) {
            break holders;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    // A worker that is not live has an outdated list, so nothing is counted for it.
    for holder in &remaining {
        let (blocks, bytes) = held.entry(holder.worker).or_default();
        (*blocks, *bytes) =
            if holder.is_live { (*blocks - holder.blocks, bytes.saturating_sub(holder.bytes)) } else { (0, 0) };
    }
    let (blocks, bytes): (u64, u64) = (held.values().map(|it| it.0).sum(), held.values().map(|it| it.1).sum());
    let warnings: Vec<String> = remaining.iter().filter_map(unfinished).collect();
    if args.json {
        let is_complete = warnings.is_empty();
        println!("{}", json!({ "blocks": blocks, "bytes": bytes, "complete": is_complete, "warnings": warnings }));
    } else {
        println!("Dropped {blocks} quarantined block(s), {}", output::size(bytes));
        print_warnings(&warnings);
    }
    Ok(if warnings.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn unfinished(holder: &QuarantineHolder) -> Option<String> {
    if holder.is_live && holder.blocks > 0 {
        let (worker, blocks) = (address(holder), holder.blocks);
        return Some(format!(
            "worker {worker} still has {blocks} block(s); check that it runs, and repeat the command"
        ));
    }
    warning(holder)
}
