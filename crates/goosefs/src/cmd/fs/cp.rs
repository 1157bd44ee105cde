//! `goosefs fs cp`, `copyFromLocal` and `copyToLocal`

use super::copy::{self, CopyOptions, CopyStats, Location};
use super::head::parse_size;
use crate::cmd::place::{self, Located, Place};
use crate::cmd::{CommandResult, Context};
use crate::output;
use serde_json::json;
use std::path::Path;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fs cp /data/a /data/b\n  goosefs fs cp -R /data/dir /archive\n  goosefs fs cp file:///tmp/x /data/x"
)]
pub struct Args {
    #[arg(value_name = "SOURCE")]
    from: Location,
    #[arg(value_name = "DESTINATION")]
    to: Location,
    /// Copy directories recursively
    #[arg(short = 'R', long, short_alias = 'r')]
    recursive: bool,
    #[command(flatten)]
    transfer: TransferOptions,
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fs copyFromLocal ./model.bin /models/model.bin\n  goosefs fs copyFromLocal --thread 8 ./dataset /data/dataset\n\nA directory's contents are copied into DESTINATION. To resume an interrupted copy, run it again:\nidentical files are skipped. Any other existing file stops the copy with an error."
)]
pub struct FromLocalArgs {
    #[command(flatten)]
    copy: LocalArgs,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fs copyToLocal /data/part-0 .\n  goosefs fs copyToLocal --thread 8 /data/result ./result"
)]
pub struct LocalArgs {
    #[arg(value_name = "SOURCE")]
    from: String,
    #[arg(value_name = "DESTINATION")]
    to: String,
    #[command(flatten)]
    transfer: TransferOptions,
}

/// The concurrency and buffer size of a copy.
#[derive(clap::Args, Clone, Copy, Debug)]
pub struct TransferOptions {
    /// Number of files to copy concurrently
    #[arg(long = "thread", value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: u16,
    /// Buffer size for reading local files; only uploads use it
    #[arg(long = "buffersize", value_name = "SIZE", default_value = "1MB", value_parser = parse_buffer)]
    pub buffer_bytes: u64,
}

fn parse_buffer(text: &str) -> Result<u64, String> {
    parse_size(text).and_then(|bytes| match bytes {
        1..=0x1000_0000 => Ok(bytes),
        _ => Err("the buffer size must be between 1 byte and 256MB".into()),
    })
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    if let Location::Goose(to) = &args.to {
        place::prepare_change(&to.path, context)?;
    }
    let options = CopyOptions { recursive: args.recursive, resumable: false, transfer: args.transfer };
    run_copy(args.from.clone(), args.to.clone(), options, context).await
}

pub async fn run_from_local(args: &FromLocalArgs, context: &Context) -> CommandResult {
    let FromLocalArgs { copy: LocalArgs { from, to, transfer }, json } = args;
    let from = Location::Local(local_path(from)?);
    let Located { context, path } = place::explicit(to).map_err(anyhow::Error::msg)?.locate(context).await?;
    let to = Location::Goose(path);
    let (from_text, to_text) = (from.to_string(), to.to_string());
    let stats =
        copy::run(from, to, CopyOptions { recursive: true, resumable: true, transfer: *transfer }, &context).await?;
    if *json {
        println!("{}", to_json(&from_text, &to_text, stats));
    } else {
        print!("{}", format_text(&from_text, &to_text, stats));
    }
    Ok(ExitCode::SUCCESS)
}

pub async fn run_to_local(args: &LocalArgs, context: &Context) -> CommandResult {
    let from: Place = args.from.parse().map_err(anyhow::Error::msg)?;
    let Located { context, path } = from.locate(context).await?;
    let options = CopyOptions { recursive: true, resumable: false, transfer: args.transfer };
    run_copy(Location::Goose(path), Location::Local(local_path(&args.to)?), options, &context).await
}

fn local_path(text: &str) -> anyhow::Result<std::path::PathBuf> {
    let path = text.strip_prefix("file://").unwrap_or(text);
    Ok(std::path::absolute(Path::new(path))?)
}

async fn run_copy(from: Location, to: Location, options: CopyOptions, context: &Context) -> CommandResult {
    let (from_text, to_text) = (from.to_string(), to.to_string());
    let stats = copy::run(from, to, options, context).await?;
    print!("{}", format_text(&from_text, &to_text, stats));
    Ok(ExitCode::SUCCESS)
}

fn format_text(from: &str, to: &str, stats: CopyStats) -> String {
    let mut out = format_line!("Copied {from} to {to}");
    if stats.skipped > 0 {
        let (files, size) = (stats.skipped, output::size(stats.skipped_bytes));
        out.push_str(&format_line!("Skipped {files} file(s) ({size}) that were already copied"));
    }
    out
}

fn to_json(from: &str, to: &str, stats: CopyStats) -> serde_json::Value {
    json!({
        "source": from,
        "destination": to,
        "copied": stats.copied,
        "copiedBytes": stats.copied_bytes,
        "skipped": stats.skipped,
        "skippedBytes": stats.skipped_bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_files_are_reported() {
        let uninterrupted = CopyStats { copied: 3, copied_bytes: 30, ..CopyStats::default() };
        assert_eq!(format_text("file:///d", "/d", uninterrupted), "Copied file:///d to /d\n");
        let resumed = CopyStats { skipped: 2, skipped_bytes: 10 << 20, ..uninterrupted };
        assert_eq!(
            format_text("file:///d", "/d", resumed),
            "Copied file:///d to /d\nSkipped 2 file(s) (10.00MB) that were already copied\n"
        );
        assert_eq!(
            to_json("file:///d", "/d", resumed).to_string(),
            "{\"copied\":3,\"copiedBytes\":30,\"destination\":\"/d\",\"skipped\":2,\"skippedBytes\":10485760,\"source\":\"file:///d\"}"
        );
    }
}
