//! `goosefs fs head`

use crate::cmd::{CommandResult, Context, PathArg, place};
use crate::settings::value::bytes;
use std::io::Write;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs head -c 4KB /data/part-0")]
pub struct Args {
    #[arg(value_name = "PATH", value_parser = place::any)]
    pub(super) path: PathArg,
    /// Number of bytes to print
    #[arg(short = 'c', long = "bytes", value_name = "SIZE", default_value = "1KB", value_parser = parse_size)]
    bytes: u64,
}

/// Parses a size such as `4KB`.
pub fn parse_size(text: &str) -> Result<u64, String> {
    bytes(text).ok_or_else(|| "expected a size such as 512, 4KB or 1MB".into())
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let reader = context.connect_at(&[&args.path]).await?.with_read_retries().open(&args.path.path).await?;
    let mut reader = reader.with_end(args.bytes);
    let mut out = std::io::stdout().lock();
    while let Some(chunk) = reader.next_chunk().await? {
        out.write_all(&chunk)?;
    }
    out.flush()?;
    Ok(ExitCode::SUCCESS)
}
