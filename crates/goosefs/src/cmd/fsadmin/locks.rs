//! `goosefs fsadmin locks`: lists the file locks of all sessions.

use crate::cmd::{CommandResult, Context};
use crate::output;
use client::files::{ListedLock, LockKind, LockedFile};
use serde_json::{Value, json};
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(after_help = "Only a superuser may list locks.\n\nExample:\n  goosefs fsadmin locks")]
pub struct Args {
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let files = context.connect().await?.files().locks().await?;
    let locks = files.iter().flat_map(|file| file.locks.iter().map(move |lock| (file, lock)));
    if args.json {
        println!("{}", json!({ "locks": locks.map(|(file, lock)| document(file, lock)).collect::<Vec<_>>() }));
    } else if files.is_empty() {
        println!("No file is locked.");
    } else {
        let header = ["PATH", "KIND", "MODE", "RANGE", "PID", "USER", "SESSION"].map(String::from).to_vec();
        let rows: Vec<_> = std::iter::once(header).chain(locks.map(|(file, lock)| row(file, lock))).collect();
        print!("{}", output::columns(&rows));
    }
    Ok(ExitCode::SUCCESS)
}

fn row(file: &LockedFile, lock: &ListedLock) -> Vec<String> {
    let path = file.path.clone().unwrap_or_else(|| format!("(removed {})", file.inode));
    let end = last_byte(lock).map_or("EOF".to_owned(), |last| last.to_string());
    let range = format!("{}-{end}", lock.range.start());
    let cells = [&path, kind(lock), mode(lock), &range, &lock.pid.to_string(), &lock.user, &lock.session];
    cells.map(|cell| cell.replace(char::is_control, "?")).to_vec()
}

fn document(file: &LockedFile, lock: &ListedLock) -> Value {
    json!({
        "path": file.path, "inode": file.inode.0, "kind": kind(lock), "mode": mode(lock), "start": lock.range.start(),
        "end": last_byte(lock), "pid": lock.pid, "user": lock.user, "session": lock.session,
    })
}

fn kind(lock: &ListedLock) -> &'static str {
    match lock.kind {
        LockKind::Flock => "flock",
        LockKind::Posix => "posix",
    }
}

fn mode(lock: &ListedLock) -> &'static str {
    if lock.is_exclusive { "exclusive" } else { "shared" }
}

/// Returns `None` for a lock that extends to the end of the file, which the kernel gives as the largest signed offset.
fn last_byte(lock: &ListedLock) -> Option<u64> {
    Some(*lock.range.end()).filter(|last| *last < i64::MAX.cast_unsigned())
}
