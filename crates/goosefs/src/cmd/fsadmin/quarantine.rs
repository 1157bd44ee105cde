//! `goosefs fsadmin quarantine`: lists, exports and drops the cached blocks of files whose metadata was lost.

mod drop;
mod export;
mod local_file;
mod ls;

use crate::cmd::{CommandResult, Context};
use proto::admin::QuarantineHolder;
use types::FileId;

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// List the quarantined files by worker
    Ls(ls::Args),
    /// Copy quarantined files from the workers to a local directory
    Export(export::Args),
    /// Remove quarantined files from the workers
    Drop(drop::Args),
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        let fs = context.connect().await?;
        match self {
            Command::Ls(args) => ls::run(&args, &fs).await,
            Command::Export(args) => export::run(&args, &fs).await,
            Command::Drop(args) => drop::run(&args, &fs).await,
        }
    }
}

#[derive(clap::Args, Debug)]
#[group(required = true, multiple = false)]
struct Selection {
    /// File ids, as `quarantine ls` prints them
    #[arg(value_name = "FILE", value_parser = parse_file)]
    files: Vec<FileId>,
    /// Select all quarantined files
    #[arg(long)]
    all: bool,
}

/// Accepts only exact ids, so that a mistyped or rounded one does not select a neighboring file.
fn parse_file(text: &str) -> Result<FileId, String> {
    let raw = text.strip_prefix("file-").unwrap_or(text).parse().ok();
    let file = raw.and_then(FileId::from_wire).filter(|file| Some(file.to_wire()) == raw);
    file.ok_or_else(|| "it is not a file id; copy one from goosefs fsadmin quarantine ls".to_owned())
}

fn address(holder: &QuarantineHolder) -> String {
    format!("{}:{}", holder.host, holder.rpc_port)
}

/// Explains why the master may not know all of a worker's quarantined blocks.
fn warning(holder: &QuarantineHolder) -> Option<String> {
    let worker = address(holder);
    if !holder.is_live {
        return Some(format!(
            "worker {worker} is not live and may hold quarantined blocks; repeat the command when it is back, or \
             remove it with goosefs fsadmin worker forget"
        ));
    }
    (holder.unlisted_blocks > 0).then(|| {
        format!(
            "worker {worker} reported {} more quarantined blocks than the master lists; after dropping the listed \
             ones, restart the worker and repeat the command",
            holder.unlisted_blocks
        )
    })
}

fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        eprintln!("goosefs: {warning}");
    }
}

/// Formats ascending block indexes as `0-2,5`.
fn index_ranges(indexes: impl IntoIterator<Item = u64>) -> String {
    let mut ranges: Vec<(u64, u64)> = Vec::new();
    for index in indexes {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == index => *last = index,
            _ => ranges.push((index, index)),
        }
    }
    let text = |(first, last): (u64, u64)| if first == last { first.to_string() } else { format!("{first}-{last}") };
    ranges.into_iter().map(text).collect::<Vec<_>>().join(",")
}
