//! `goosefs fs checkConsistency`

use crate::cmd::CommandResult;
use crate::cmd::place::Place;
use client::{CheckConsistency, FileSystem, Inconsistency};
use serde_json::json;
use std::process::ExitCode;
use types::GfsPath;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Checks the whole tree within one namespace. Unpersisted files and directories that were never listed \
                        are not inconsistent.\n\nExample:\n  goosefs fs checkConsistency -r /lake/events\n\n\
                        Exits with 1 if inconsistencies remain."
)]
pub struct Args {
    #[arg(value_name = "PATH")]
    pub(super) path: Place,
    /// Update GooseFS from the under store, which is never modified
    #[arg(short = 'r', long)]
    repair: bool,
    /// Concurrent lookups in the under store
    #[arg(short = 't', long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=256))]
    threads: u32,
    /// Print one JSON document per inconsistent path
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, fs: &FileSystem, path: &GfsPath) -> CommandResult {
    let (mut inconsistent, mut unrepaired) = (0_u64, 0_u64);
    let report = |Inconsistency { path, change, repaired }| {
        inconsistent += 1;
        unrepaired += u64::from(!repaired);
        if args.json {
            println!("{}", json!({ "path": path, "change": change, "repaired": repaired }));
        } else {
            println!(
                "{}: {change} in the under store{}",
                path.escape_debug(),
                if repaired { "; repaired" } else { "" }
            );
        }
    };
    let options = CheckConsistency { repair: args.repair, concurrency: args.threads };
    fs.check_consistency(path, options, report).await?;
    match (inconsistent, unrepaired) {
        _ if args.json => {}
        (0, _) if path.is_root() => println!("/ is consistent with the root store."),
        (0, _) => println!("{path} is consistent with the under store."),
        (_, 0) => println!("Repaired {inconsistent} path(s)."),
        _ => println!("{unrepaired} path(s) are inconsistent; run the command again with -r to repair them."),
    }
    if path.is_root() {
        eprintln!("goosefs: namespaces were not checked; to check them, use the path '/*'");
    }
    Ok(if unrepaired == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
