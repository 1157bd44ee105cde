//! `goosefs fs cat`

use super::operands;
use crate::cmd::place::{Operands, Place};
use crate::cmd::{CommandResult, Context};
use client::Reader;
use std::io::Write;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs fs cat /data/part-0 | wc -c")]
pub struct Args {
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<Place>,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let Operands { fs, paths, .. } = operands::existing(&args.paths, context).await?;
    let fs = fs.with_read_retries();
    for path in &paths {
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
