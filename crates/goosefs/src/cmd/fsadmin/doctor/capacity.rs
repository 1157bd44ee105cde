//! Shortages of space: a master's disks, a cache full of unevictable data, and cache disks that other files occupy.

use super::Finding;
use super::problems::Problems;
use client::MasterInfo;
use proto::admin::{ProblemKind, Server};

pub const KINDS: [ProblemKind; 2] = [ProblemKind::Unevictable, ProblemKind::ShrunkenDirectory];

pub fn finding(info: &MasterInfo, servers: &[Server]) -> Finding {
    let mut problems = Problems::of(servers, |kind| KINDS.contains(&kind));
    for low in &info.short_of_room {
        for (disk, _) in [("journal", low.journal), ("metastore", low.metastore)].iter().filter(|(_, is_low)| *is_low) {
            let text = format!("its {disk} disk is nearly full, and the master stops when it fills; free space there");
            problems.add(format!("master {}", low.master), ProblemKind::MasterDisk, text);
        }
    }
    Finding {
        healthy_summary: "no server is short of space",
        is_healthy: problems.are_only_warnings(),
        text: problems.to_text("Servers that are short of space:"),
        document: problems.to_json(),
    }
}
