//! Reports storage directories that workers have taken out of service.

use super::Finding;
use client::{FileSystem, LostStorage};
use serde_json::json;

pub async fn check(fs: &FileSystem) -> anyhow::Result<Finding> {
    let mut lost = fs.lost_storage().await?;
    lost.sort_by(|a, b| (&a.host, a.port).cmp(&(&b.host, b.port)));
    let healthy_summary = "every storage directory of every worker is writable";
    Ok(Finding::new(healthy_summary, format_text(&lost), lost.iter().map(to_json).collect()))
}

fn format_text(lost: &[LostStorage]) -> String {
    if lost.is_empty() {
        return String::new();
    }
    let mut out = String::from("Storage directories that no longer accept writes, by worker:\n");
    for worker in lost {
        out.push_str(&format_line!("    {}:{}", worker.host, worker.port));
        for directory in &worker.directories {
            out.push_str(&format_line!("        {directory}"));
        }
    }
    out.push_str(
        "Repair or replace the disks, then restart their workers; a full directory reopens when it has free space.\n",
    );
    out
}

fn to_json(worker: &LostStorage) -> serde_json::Value {
    json!({ "host": worker.host, "rpcPort": worker.port, "lost": worker.directories })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_of_two_workers() {
        let worker = |host: &str, directories: &[&str]| LostStorage {
            host: host.into(),
            port: 9203,
            directories: directories.iter().map(|&directory| directory.to_owned()).collect(),
        };
        assert_eq!(format_text(&[]), "");
        assert_eq!(
            format_text(&[
                worker("h1", &["/ssd1 (it failed)", "/ssd2 (it is full)"]),
                worker("h2", &["/ssd1 (it failed)"])
            ]),
            "Storage directories that no longer accept writes, by worker:
    h1:9203
        /ssd1 (it failed)
        /ssd2 (it is full)
    h2:9203
        /ssd1 (it failed)
Repair or replace the disks, then restart their workers; a full directory reopens when it has free space.
"
        );
    }
}
