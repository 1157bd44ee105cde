//! Chooses the files of a Delta log that make up its latest version.
//!
//! `_last_checkpoint` only shortens the listing, because it may be stale or name an incomplete checkpoint.

use crate::{Entry, Error, Result};
use bytes::Bytes;
use serde::Deserialize;
use std::collections::BTreeMap;

pub(super) const LAST_CHECKPOINT: &str = "_last_checkpoint";
const VERSION_DIGITS: usize = 20;

pub(super) struct Segment {
    /// Also changes when a checkpoint is added, or the table is recreated.
    pub version: String,
    /// The parts of the latest complete checkpoint.
    pub checkpoint: Vec<String>,
    /// The commits after it, in order.
    pub commits: Vec<String>,
    /// Further files that engines read.
    pub hints: Vec<String>,
}

/// Several writers may checkpoint one version with different numbers of parts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CheckpointId {
    version: u64,
    part_count: usize,
}

#[derive(Deserialize)]
struct Hint {
    version: u64,
}

/// Decodes `_last_checkpoint`, and returns the name that sorts directly before the files of its version.
pub(super) fn hinted_start(bytes: Bytes) -> Result<String> {
    let Hint { version } = serde_json::from_slice(&bytes).map_err(Error::failed)?;
    Ok(format!("{version:0VERSION_DIGITS$}"))
}

impl Segment {
    pub(super) fn find(log: &str, entries: &[Entry]) -> Result<Segment> {
        let locate = |entry: &Entry| format!("{log}/{}", entry.name);
        let mut commits = BTreeMap::new();
        let mut compacted: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        let mut checkpoints: BTreeMap<CheckpointId, Vec<String>> = BTreeMap::new();
        for entry in entries {
            let words: Vec<&str> = entry.name.split('.').collect();
            let Some(version) = words[0].parse::<u64>().ok().filter(|_| words[0].len() == VERSION_DIGITS) else {
                continue;
            };
            match words[1..] {
                ["json"] => {
                    commits.insert(version, locate(entry));
                }
                ["checkpoint", "parquet"] | ["checkpoint", _, "parquet" | "json"] => {
                    checkpoints.insert(CheckpointId { version, part_count: 1 }, vec![locate(entry)]);
                }
                ["checkpoint", _, count, "parquet"] => {
                    let id = CheckpointId { version, part_count: count.parse().unwrap_or(0) };
                    checkpoints.entry(id).or_default().push(locate(entry));
                }
                [_, "compacted", "json"] => compacted.entry(version).or_default().push(locate(entry)),
                _ => {}
            }
        }
        let complete = checkpoints.into_iter().rfind(|(id, parts)| parts.len() == id.part_count);
        let first = complete.as_ref().map_or(0, |(id, _)| id.version.saturating_add(1));
        let commits = commits.split_off(&first);
        let end = first.saturating_add(commits.len() as u64);
        if let Some(missing) = (first..end.max(1)).find(|version| !commits.contains_key(version)) {
            return Err(Error::failed(format!("{log} lacks the commit {missing}, and has no later checkpoint")));
        }
        let hints = [LAST_CHECKPOINT.to_owned(), format!("{:0VERSION_DIGITS$}.crc", end - 1)];
        let hints = entries.iter().filter(|entry| hints.contains(&entry.name)).map(locate);
        let modified = entries.iter().map(|entry| entry.modified_unix_ms).max().unwrap_or(0);
        Ok(Segment {
            version: format!("{log}#{first}-{end}@{modified}"),
            checkpoint: complete.map(|(_, parts)| parts).unwrap_or_default(),
            commits: commits.into_values().collect(),
            hints: hints.chain(compacted.split_off(&first).into_values().flatten()).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(names: &str) -> Result<String> {
        let zeros = "0".repeat(VERSION_DIGITS - 1);
        let entry = |name| Entry { name: format!("{zeros}{name}"), modified_unix_ms: 0 };
        let segment = Segment::find("", &names.split(' ').map(entry).collect::<Vec<_>>())?;
        Ok([segment.checkpoint, segment.commits].concat().join(" ").replace(&format!("/{zeros}"), ""))
    }

    #[test]
    fn only_a_complete_checkpoint_is_used() {
        let log = "1.json 1.checkpoint.parquet 2.json 2.checkpoint.1.2.parquet 2.checkpoint.2.3.parquet 3.json";
        assert_eq!(chosen(log).unwrap(), "1.checkpoint.parquet 2.json 3.json");
        let completed = chosen(&format!("{log} 2.checkpoint.2.2.parquet")).unwrap();
        assert_eq!(completed, "2.checkpoint.1.2.parquet 2.checkpoint.2.2.parquet 3.json");
        assert_eq!(chosen(&format!("{log} 3.checkpoint.uuid.json")).unwrap(), "3.checkpoint.uuid.json");
    }

    #[test]
    fn a_gap_in_the_log_is_an_error() {
        for log in ["0.crc", "1.json", "0.json 2.json", "1.checkpoint.parquet 3.json"] {
            assert!(chosen(log).is_err(), "{log}");
        }
    }
}
