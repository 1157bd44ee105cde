//! `goosefs fs cat`

use crate::cmd::{CommandResult, Context, PathArg, place};
use client::Reader;
use std::io::Write;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs cat /data/part-0 | wc -c")]
pub struct Args {
    #[arg(required = true, value_name = "PATH", value_parser = place::any)]
    pub(super) paths: Vec<PathArg>,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let fs = context.connect_at(&args.paths.iter().collect::<Vec<_>>()).await?.with_read_retries();
    for path in &args.paths {
        print_rest(&mut fs.open(&path.path).await?).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes the file from the reader's position to standard output.
pub async fn print_rest(reader: &mut Reader) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    while let Some(chunk) = reader.next_chunk().await? {
        out.write_all(&chunk)?;
    }
    out.flush()?;
    Ok(())
}
