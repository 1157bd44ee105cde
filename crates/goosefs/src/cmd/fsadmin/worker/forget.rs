//! `goosefs fsadmin worker forget`

use crate::cmd::{CommandResult, Context};
use client::ForgottenWorkers;
use serde_json::json;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Lists the files that exist only on the worker. If there are any, it exits with 1 and changes nothing, unless --force is given. A forgotten worker that starts again rejoins with its cache.\n\nExample:\n  goosefs fsadmin worker forget worker3:9203"
)]
pub struct Args {
    /// HOST:PORT, or HOST for all its lost and stopped workers
    worker: String,
    /// Forget it even if files have no other copy
    #[arg(long)]
    force: bool,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let result = context.connect().await?.forget_worker(&args.worker, args.force).await?;
    let ForgottenWorkers { forgotten, lost_files, lost_file_count } = &result;
    if args.json {
        println!("{}", json!({ "forgotten": forgotten, "lostFiles": lost_files, "lostFileCount": lost_file_count }));
    } else {
        print!("{}", format_text(&result));
    }
    Ok(if forgotten.is_empty() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn format_text(ForgottenWorkers { forgotten, lost_files, lost_file_count }: &ForgottenWorkers) -> String {
    let mut out = String::new();
    if *lost_file_count > 0 {
        out.push_str(&format!("Files that no live worker has: {lost_file_count}\n"));
        for path in lost_files {
            out.push_str(&format!("    {}\n", path.replace(char::is_control, "?")));
        }
        if u64::try_from(lost_files.len()).is_ok_and(|listed| listed < *lost_file_count) {
            out.push_str("    ...\n");
        }
    }
    if forgotten.is_empty() {
        out.push_str("Nothing was changed. Start the worker and drain it, remove these files, or add --force.\n");
    } else {
        out.push_str(&format!("Forgot {}.\n", forgotten.join(", ")));
    }
    out
}
