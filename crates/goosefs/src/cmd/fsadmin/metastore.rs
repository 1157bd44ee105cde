//! `goosefs fsadmin metastore`

use crate::cmd::{CommandResult, Context};
use crate::settings::roles;
use crate::{output, progress};
use master::RepairedMetastore;
use serde_json::json;
use std::process::ExitCode;

/// The maximum number of findings that the text output lists.
const MAX_LISTED_FINDINGS: usize = 20;

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Compact the leader's metastore to reclaim disk space
    Compact(Compact),
    /// Recover readable records from the corrupt metastore of a stopped single master
    Repair(Repair),
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs fsadmin metastore compact\n\nThe master keeps serving requests. RocksDB also compacts automatically; use this command when disk space is low after a large delete. Ctrl-C cancels the remaining work."
)]
pub struct Compact {
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs fsadmin metastore repair && goosefs master\n\nRun it on the master's machine, as its user, while it is stopped. The old files are kept in the metastore's `damaged` subdirectory. Prefer restoring a backup or, in a group, replacing the master: see docs/operate/losing-a-master.md. Exits with 0 if all records are readable and consistent, otherwise 1."
)]
pub struct Repair {
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        match self {
            Command::Compact(args) => compact(&args, context).await,
            Command::Repair(args) => repair(&args, context),
        }
    }
}

async fn compact(args: &Compact, context: &Context) -> CommandResult {
    let fs = context.connect().await?;
    let bar = progress::byte_counter("tables on disk");
    let outcome = fs.compact_metastore(|bytes| bar.set_position(bytes)).await;
    bar.finish_and_clear();
    let (before, after) = outcome?;
    if args.json {
        println!("{}", json!({ "bytes_before": before, "bytes": after }));
    } else {
        println!("Compacted the metastore from {} to {}", output::size(before), output::size(after));
    }
    Ok(ExitCode::SUCCESS)
}

fn repair(args: &Repair, context: &Context) -> CommandResult {
    let config = roles::master(&context.settings)?;
    let bar = progress::counter("checked");
    let outcome = master::repair_metastore(&config, |records| bar.set_position(records));
    bar.finish_and_clear();
    let RepairedMetastore { repaired, wrong, wrong_count } = outcome?;
    let gaps: Vec<String> = repaired.gaps.iter().map(ToString::to_string).collect();
    let is_healthy = gaps.is_empty() && !repaired.without_manifest && wrong_count == 0;
    if args.json {
        let document = json!({
            "records": repaired.records,
            "applied_index": repaired.applied.0,
            "lost": gaps,
            "without_manifest": repaired.without_manifest,
            "wrong": wrong.iter().map(|finding| json!({ "kind": finding.kind, "what": finding.what })).collect::<Vec<_>>(),
            "wrong_count": wrong_count,
            "old_files": repaired.kept,
        });
        println!("{document}");
    } else {
        println!("Records saved  {}", repaired.records);
        println!("Journal index  {}", repaired.applied.0);
        println!("Old files      {}", repaired.kept.display());
        if repaired.without_manifest {
            println!("The manifest was unusable: recently deleted records may have reappeared.");
        }
        gaps.iter().for_each(|gap| println!("Lost: {gap}"));
        wrong
            .iter()
            .take(MAX_LISTED_FINDINGS)
            .for_each(|finding| println!("Wrong: {}: {}", finding.kind, finding.what));
        let shown = u64::try_from(wrong.len().min(MAX_LISTED_FINDINGS)).unwrap_or(u64::MAX);
        if wrong_count > shown {
            println!("and {} more; `goosefs fsck --offline` lists them", wrong_count - shown);
        }
        if wrong.iter().any(|finding| finding.is_repairable) {
            println!("`goosefs fsck --offline --repair` rebuilds the records that can be derived from others.");
        }
        if !is_healthy {
            println!(
                "Some records are missing or inconsistent. If you have a backup, restore it instead with \
                 `goosefs formatMaster --from-backup`; see docs/operate/backup.md."
            );
        }
    }
    Ok(if is_healthy { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
