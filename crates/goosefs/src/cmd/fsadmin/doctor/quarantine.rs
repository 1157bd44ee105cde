//! Reports cached blocks of files whose metadata was lost when the masters continued from an older state.

use super::Finding;
use client::{FileSystem, QuarantinedFile};
use serde_json::json;
use std::collections::BTreeMap;

/// The maximum number of files listed per worker. `--json` lists all of them.
const MAX_LISTED_FILES: usize = 10;

pub async fn check(fs: &FileSystem) -> anyhow::Result<Finding> {
    let (files, not_listed) = fs.quarantined().await?;
    let healthy_summary = "no block is quarantined";
    let document = json!({ "files": files.iter().map(to_json).collect::<Vec<_>>(), "blocksNotListed": not_listed });
    Ok(Finding::new(healthy_summary, format_text(&files, not_listed), document))
}

fn format_text(files: &[QuarantinedFile], not_listed: u64) -> String {
    if files.is_empty() && not_listed == 0 {
        return String::new();
    }
    let mut out = String::from("Quarantined blocks of unknown files (neither served nor freed), by worker:\n");
    let mut workers: BTreeMap<(&str, u32), Vec<&QuarantinedFile>> = BTreeMap::new();
    for file in files {
        workers.entry((&file.host, file.rpc_port)).or_default().push(file);
    }
    for ((host, port), files) in workers {
        let blocks: u64 = files.iter().map(|file| u64::from(file.blocks)).sum();
        let bytes: u64 = files.iter().map(|file| file.bytes).sum();
        out.push_str(&format!("    {host}:{port}: {blocks} blocks of {} files, {bytes} bytes\n", files.len()));
        for file in files.iter().take(MAX_LISTED_FILES) {
            let id = types::ContainerId(file.container).file();
            out.push_str(&format!("        {id}: {} blocks, {} bytes\n", file.blocks, file.bytes));
        }
        if files.len() > MAX_LISTED_FILES {
            out.push_str(&format!("        and {} more; --json lists them\n", files.len() - MAX_LISTED_FILES));
        }
    }
    if not_listed > 0 {
        out.push_str(&format!("    and {not_listed} blocks that the master does not list\n"));
    }
    out.push_str(
        "Their metadata was lost when the masters continued from an older state. Review them with goosefs \
         fsadmin quarantine ls, save those that you need with goosefs fsadmin quarantine export, then run goosefs \
         fsadmin quarantine drop --all. The rest of the cache is kept.\n",
    );
    out
}

fn to_json(file: &QuarantinedFile) -> serde_json::Value {
    json!({
        "workerId": file.worker,
        "host": file.host,
        "rpcPort": file.rpc_port,
        "fileId": types::ContainerId(file.container).file().to_wire(),
        "blocks": file.blocks,
        "bytes": file.bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_of_two_files_on_a_worker() {
        let file = |container: u64, blocks: u32, bytes: u64| QuarantinedFile {
            worker: 7,
            host: "h1".into(),
            rpc_port: 9203,
            container,
            blocks,
            bytes,
        };
        assert_eq!(format_text(&[], 0), "");
        let text = format_text(&[file(1, 2, 30), file(2, 1, 5)], 4);
        assert!(
            text.contains("    h1:9203: 3 blocks of 2 files, 35 bytes\n        file-33554431: 2 blocks, 30 bytes\n")
        );
        assert!(text.contains("    and 4 blocks that the master does not list\n"));
        assert_eq!(to_json(&file(1, 2, 30))["fileId"], json!(33_554_431));
    }
}
