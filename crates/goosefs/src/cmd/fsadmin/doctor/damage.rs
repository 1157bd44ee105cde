//! Reports files whose only copy is corrupt or missing.

use super::Finding;
use client::{DamagedFile, FileSystem};
use serde_json::json;
use types::{BlockId, ErrorKind};

pub async fn check(fs: &FileSystem) -> anyhow::Result<Finding> {
    let (healthy_summary, mut files) = match fs.damaged_files().await {
        Ok(files) => ("no file is known to be damaged", files),
        Err(error) if error.kind() == ErrorKind::Unimplemented => {
            ("this master runs an earlier release that does not track damaged files", Vec::new())
        }
        Err(error) => return Err(error.into()),
    };
    files.sort_by(|a, b| (&a.path, a.offset).cmp(&(&b.path, b.offset)));
    Ok(Finding::new(healthy_summary, format_text(&files), files.iter().map(to_json).collect()))
}

/// Formats the id of the damaged block as it appears in logs.
fn block_name(file: &DamagedFile) -> String {
    BlockId::from_wire(file.block.cast_signed())
        .map_or_else(|| "an unknown block".to_owned(), |block| block.to_string())
}

fn format_text(files: &[DamagedFile]) -> String {
    let (missing, damaged): (Vec<_>, Vec<_>) = files.iter().partition(|file| file.host.is_empty());
    let mut out = String::new();
    if !damaged.is_empty() {
        out.push_str("Files whose only copy is damaged:\n");
        for file in damaged {
            let DamagedFile { path, offset, host, rpc_port, .. } = file;
            out.push_str(&format_line!("    {path} at byte {offset}: {} on {host}:{rpc_port}", block_name(file)));
        }
        out.push_str("Write them again from their source, or remove them.\n");
    }
    if !missing.is_empty() {
        out.push_str("Unpersisted files with blocks that no live worker has:\n");
        for file in missing {
            out.push_str(&format_line!("    {} at byte {}: {}", file.path, file.offset, block_name(file)));
        }
        out.push_str("Start any stopped workers; if all are running, write these files again or remove them.\n");
    }
    out
}

fn to_json(file: &DamagedFile) -> serde_json::Value {
    json!({
        "path": file.path,
        "offset": file.offset,
        "block": block_name(file),
        "host": Some(&file.host).filter(|host| !host.is_empty()),
        "rpcPort": Some(file.rpc_port).filter(|port| *port > 0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_of_a_file() {
        let file =
            DamagedFile { path: "/d/f".into(), offset: 65_536, block: 1 << 24, host: "h1".into(), rpc_port: 9203 };
        assert_eq!(format_text(&[]), "");
        let name = block_name(&file);
        assert_eq!(
            format_text(std::slice::from_ref(&file)),
            format!(
                "Files whose only copy is damaged:\n    /d/f at byte 65536: {name} on h1:9203\n\
                 Write them again from their source, or remove them.\n"
            )
        );
        assert_eq!(to_json(&file)["offset"], json!(65_536));
        let missing = DamagedFile { host: String::new(), rpc_port: 0, ..file };
        assert_eq!(
            format_text(std::slice::from_ref(&missing)),
            format!(
                "Unpersisted files with blocks that no live worker has:\n    /d/f at byte 65536: {name}\n\
                 Start any stopped workers; if all are running, write these files again or remove them.\n"
            )
        );
        assert_eq!(to_json(&missing)["host"], json!(null));
    }
}
