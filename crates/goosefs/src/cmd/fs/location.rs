//! `goosefs fs location`

use crate::cmd::CommandResult;
use crate::cmd::place::Place;
use client::{FileStatus, FileSystem};
use serde_json::json;
use std::process::ExitCode;
use types::GfsPath;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs fs location /data/part-0\n\nPrints each block and the workers that hold it:\n  /data/part-0 with file id 134217727 is on workers:\n  blk-117440512  0+67108864  h1:9203, h2:9203"
)]
pub struct Args {
    #[arg(value_name = "PATH")]
    pub(super) path: Place,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, fs: &FileSystem, path: &GfsPath) -> CommandResult {
    let status = fs.status(path).await?;
    if status.folder {
        anyhow::bail!("{} is a directory; only files have blocks", status.path);
    }
    print!("{}", if args.json { format_json(&status) } else { format_text(&status) });
    Ok(ExitCode::SUCCESS)
}

/// Sorts the addresses, because the master rotates them.
fn worker_addresses(block: &client::BlockStatus) -> Vec<String> {
    let mut addresses: Vec<String> = block.locations.iter().map(|at| format!("{}:{}", at.host, at.port)).collect();
    addresses.sort();
    addresses
}

fn format_text(status: &FileStatus) -> String {
    let mut out = format_line!("{} with file id {} is on workers:", status.path, status.file.to_wire());
    for block in &status.blocks {
        let addresses = worker_addresses(block);
        let workers = if addresses.is_empty() { "no worker".into() } else { addresses.join(", ") };
        out.push_str(&format_line!("{}  {}+{}  {workers}", block.block, block.offset, block.length));
    }
    out
}

fn format_json(status: &FileStatus) -> String {
    let blocks: Vec<_> = status
        .blocks
        .iter()
        .map(|b| json!({ "blockId": b.block.to_wire(), "offset": b.offset, "length": b.length, "workers": worker_addresses(b) }))
        .collect();
    format_line!("{}", json!({ "path": status.path.as_str(), "fileId": status.file.to_wire(), "blocks": blocks }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cmd::fs::ls::tests::file;
    use client::Location;
    use types::WorkerId;

    #[test]
    fn blocks_are_listed_with_their_workers() {
        let mut status = file("/data/f", 5);
        assert_eq!(
            format_text(&status),
            "/data/f with file id 134217727 is on workers:\nblk-117440512  0+5  no worker\n"
        );
        status.blocks[0].locations = vec![
            Location { worker: WorkerId(1), host: "h1".into(), port: 9203 },
            Location { worker: WorkerId(2), host: "h2".into(), port: 9203 },
        ];
        assert!(format_text(&status).ends_with("0+5  h1:9203, h2:9203\n"));
    }
}
