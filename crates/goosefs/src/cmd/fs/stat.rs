//! `goosefs fs stat`

use super::ls;
use crate::cmd::CommandResult;
use crate::cmd::place::Place;
use crate::output;
use client::{CachedBlock, FileStatus, FileSystem};
use jiff::tz::TimeZone;
use serde_json::json;
use std::collections::HashMap;
use std::process::ExitCode;
use types::{BlockId, GfsPath};

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fs stat /data/part-0\n  goosefs fs stat --check_replicas=2 /data/part-0     query the workers for cached bytes"
)]
pub struct Args {
    #[arg(value_name = "PATH")]
    pub(super) path: Place,
    /// If N is 1 or more, query the workers for the cached bytes of each block
    #[arg(long = "check_replicas", value_name = "N", default_value_t = 0)]
    check_replicas: u32,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

/// The cached copies of each block, as reported by the workers.
type CopiesByBlock = HashMap<BlockId, Vec<CachedBlock>>;

pub async fn run(args: &Args, fs: &FileSystem, path: &GfsPath) -> CommandResult {
    let mut status = fs.status(path).await?;
    super::ls::date_directory(fs, &mut status).await;
    let cached = if args.check_replicas > 0 && !status.blocks.is_empty() {
        Some(query_workers(fs, &status).await?)
    } else {
        None
    };
    if args.json {
        println!("{}", to_json(&status, cached.as_ref()));
    } else {
        print!("{}", format_text(&status, cached.as_ref(), &TimeZone::system()));
    }
    Ok(ExitCode::SUCCESS)
}

async fn query_workers(fs: &FileSystem, status: &FileStatus) -> client::Result<CopiesByBlock> {
    let blocks: Vec<BlockId> = status.blocks.iter().map(|block| block.block).collect();
    fs.cached_blocks(&blocks).await
}

/// Describes the locations of a block: each worker with its cached bytes if the workers were queried, and otherwise the
/// addresses that the master reports.
fn describe_locations(block: &client::BlockStatus, cached: Option<&CopiesByBlock>) -> Vec<String> {
    match cached {
        Some(cached) => {
            let copies = cached.get(&block.block).map_or(&[][..], Vec::as_slice);
            copies.iter().map(|copy| format!("{} ({})", copy.worker, copy.bytes)).collect()
        }
        None => block.locations.iter().map(|location| format!("{}:{}", location.host, location.port)).collect(),
    }
}

fn format_text(status: &FileStatus, cached: Option<&CopiesByBlock>, zone: &TimeZone) -> String {
    let mut out = format_line!("{} is a {}.", status.path, if status.folder { "directory path" } else { "file" });
    let mut field = |name: &str, value: String| out.push_str(&format_line!("{name}: {value}"));
    field("fileId", status.file.to_wire().to_string());
    field("name", status.path.file_name().to_owned());
    field("path", status.path.to_string());
    field("ufsPath", status.ufs_path.clone());
    field("length", status.length.to_string());
    field("blockSizeBytes", status.block_bytes.to_string());
    field("creationTime", output::time(status.created, zone));
    field("lastModificationTime", output::time(status.modified, zone));
    field("completed", status.completed.to_string());
    field("folder", status.folder.to_string());
    field("cacheable", status.cacheable.to_string());
    field("persistenceState", status.persistence.name().to_owned());
    field("mountPoint", status.mount_point.to_string());
    field("mountId", status.mount_id.to_string());
    field("owner", status.owner.clone());
    field("group", status.group.clone());
    field("mode", format!("{:03o}", status.mode.bits()));
    field("inGooseFSPercentage", status.cached_percent.to_string());
    field("ufsFingerprint", status.fingerprint.clone());
    for (name, value) in &status.xattr {
        field(&format!("xattr.{name}"), format_xattr(value));
    }
    if let Some(target) = &status.symlink {
        field("symlink", target.clone());
    }
    if !status.folder {
        out.push_str("Containing the following blocks:\n");
        let workers_header = if cached.is_some() { "workers (cached bytes)" } else { "workers" };
        let mut rows = vec![["block", "offset", "length", workers_header].map(str::to_owned).to_vec()];
        rows.extend(status.blocks.iter().map(|block| {
            let (id, offset, length) = (block.block.to_wire(), block.offset, block.length);
            vec![id.to_string(), offset.to_string(), length.to_string(), describe_locations(block, cached).join(", ")]
        }));
        out.push_str(&output::columns(&rows));
    }
    out
}

/// Formats an extended attribute as text if it is printable UTF-8, and otherwise as hexadecimal digits.
fn format_xattr(value: &[u8]) -> String {
    match std::str::from_utf8(value) {
        Ok(text) if !text.is_empty() && !text.contains(char::is_control) => text.to_owned(),
        Ok(_) | Err(_) => value.iter().fold("0x".to_owned(), |text, byte| format!("{text}{byte:02x}")),
    }
}

fn to_json(status: &FileStatus, cached: Option<&CopiesByBlock>) -> serde_json::Value {
    let blocks: Vec<_> = status
        .blocks
        .iter()
        .map(|b| json!({ "blockId": b.block.to_wire(), "offset": b.offset, "length": b.length, "workers": describe_locations(b, cached) }))
        .collect();
    let mut document = ls::to_json(status);
    document["mountId"] = json!(status.mount_id);
    document["cacheable"] = json!(status.cacheable);
    document["ufsFingerprint"] = json!(status.fingerprint);
    document["xattr"] = status.xattr.iter().map(|(name, value)| (name.clone(), json!(format_xattr(value)))).collect();
    document["blocks"] = json!(blocks);
    document
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cmd::fs::ls::tests::file;

    #[test]
    fn layout_of_a_file() {
        let mut status = file("/data/f", 5);
        status.xattr.insert("CrcType".into(), vec![2]);
        let cached = HashMap::from([(
            status.blocks[0].block,
            vec![CachedBlock { worker: types::WorkerId(3), bytes: 5, tier: "SSD".into() }],
        )]);
        assert_eq!(
            format_text(&status, Some(&cached), &TimeZone::UTC),
            "/data/f is a file.\n\
             fileId: 134217727\n\
             name: f\n\
             path: /data/f\n\
             ufsPath: s3://bucket/data/f\n\
             length: 5\n\
             blockSizeBytes: 67108864\n\
             creationTime: 11-22-2025 19:00:00:007\n\
             lastModificationTime: 11-22-2025 19:00:01:123\n\
             completed: true\n\
             folder: false\n\
             cacheable: true\n\
             persistenceState: PERSISTED\n\
             mountPoint: false\n\
             mountId: 1\n\
             owner: alice\n\
             group: staff\n\
             mode: 644\n\
             inGooseFSPercentage: 100\n\
             ufsFingerprint: etag:9b2c\n\
             xattr.CrcType: 0x02\n\
             Containing the following blocks:\n\
             block      offset  length  workers (cached bytes)\n\
             117440512  0       5       worker-3 (5)\n"
        );
    }

    #[test]
    fn a_directory_has_no_block_table() {
        let status = FileStatus { folder: true, blocks: Vec::new(), ..file("/d", 0) };
        let text = format_text(&status, None, &TimeZone::UTC);
        assert!(text.starts_with("/d is a directory path.\n") && !text.contains("blocks:"), "{text}");
    }
}
