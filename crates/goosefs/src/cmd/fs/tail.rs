//! `goosefs fs tail`

use super::cat::print_rest;
use super::head::parse_size;
use crate::cmd::CommandResult;
use crate::cmd::place::Place;
use client::FileSystem;
use std::io::Write;
use std::process::ExitCode;
use types::GfsPath;

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs tail -c 4KB /logs/today")]
pub struct Args {
    #[arg(value_name = "PATH")]
    pub(super) path: Place,
    /// Number of bytes to print
    #[arg(short = 'c', long = "bytes", value_name = "SIZE", default_value = "1KB", value_parser = parse_size)]
    bytes: u64,
}

pub async fn run(args: &Args, fs: &FileSystem, path: &GfsPath) -> CommandResult {
    let open = async || {
        let mut reader = fs.with_read_retries().open(path).await?;
        reader.seek(reader.status().length.saturating_sub(args.bytes));
        reader.next_chunk().await.map(|first| (reader, first))
    };
    let (mut reader, first) = match open().await {
        // The object was overwritten, and the offset must be derived from its new length.
        Err(error) if error.is_stale() => open().await?,
        opened => opened?,
    };
    std::io::stdout().write_all(&first.unwrap_or_default())?;
    print_rest(&mut reader).await?;
    Ok(ExitCode::SUCCESS)
}
