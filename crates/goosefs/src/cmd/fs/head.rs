//! `goosefs fs head`

use crate::cmd::CommandResult;
use crate::cmd::place::Place;
use crate::settings::value::bytes;
use client::FileSystem;
use std::io::Write;
use std::process::ExitCode;
use types::GfsPath;

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs head -c 4KB /data/part-0")]
pub struct Args {
    #[arg(value_name = "PATH")]
    pub(super) path: Place,
    /// Number of bytes to print
    #[arg(short = 'c', long = "bytes", value_name = "SIZE", default_value = "1KB", value_parser = parse_size)]
    bytes: u64,
}

/// Parses a size such as `4KB`.
pub fn parse_size(text: &str) -> Result<u64, String> {
    bytes(text).ok_or_else(|| "expected a size such as 512, 4KB or 1MB".into())
}

pub async fn run(args: &Args, fs: &FileSystem, path: &GfsPath) -> CommandResult {
    let reader = fs.with_read_retries().open(path).await?;
    let mut reader = reader.with_end(args.bytes);
    let mut out = std::io::stdout().lock();
    while let Some(chunk) = reader.next_chunk().await? {
        out.write_all(&chunk)?;
    }
    out.flush()?;
    Ok(ExitCode::SUCCESS)
}
