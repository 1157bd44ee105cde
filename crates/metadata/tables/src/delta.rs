//! Lists the files of a Delta table's latest version, by replaying its log from the latest checkpoint.

mod action;
mod checkpoint;
mod expansion;
mod footer;
mod packed_lengths;
mod segment;

use crate::budget::Budget;
use crate::partition::{Column, Partitioning};
use crate::snapshot::{FilesByPartition, check_file_count};
use crate::storage::{blocking, decode, decode_all};
use crate::{Entry, Error, Result, Selection, Snapshot, Storage};
use action::{Action, Add, Protocol, TableMetadata, absolute};
use bytes::Bytes;
use futures::StreamExt;
use segment::{LAST_CHECKPOINT, Segment};
use std::collections::BTreeMap;

const PARQUET_MAGIC: &[u8] = b"PAR1";

#[derive(Default)]
struct Replay {
    root: String,
    table: Option<TableMetadata>,
    protocol: Protocol,
    /// By absolute location.
    files: BTreeMap<String, Add>,
    /// The files that hold the actions of a V2 checkpoint.
    sidecars: Vec<String>,
    budget: Budget,
}

/// Lists the log from the checkpoint that `_last_checkpoint` names, or all of it if that hint is unusable.
pub(crate) async fn list_log(storage: &dyn Storage, root: &str) -> Result<Vec<Entry>> {
    let log = format!("{root}/_delta_log");
    // The hint sorts after all commits. Unlike a lookup, a listing also notices that it was replaced.
    let has_hint = storage.list(&log, "_l").await?.iter().any(|entry| entry.name == LAST_CHECKPOINT);
    if has_hint && let Ok(start) = decode(storage, format!("{log}/{LAST_CHECKPOINT}"), segment::hinted_start).await {
        let entries = storage.list(&log, &start).await?;
        if let Ok(entries) = blocking(move || Segment::find("", &entries).map(|_| entries)).await {
            return Ok(entries);
        }
    }
    storage.list(&log, "").await
}

/// `listed` is a result of [`list_log`]. Cost: one read of each file from the checkpoint on, unless `known` is current.
pub(crate) async fn resolve(
    storage: &dyn Storage,
    root: &str,
    listed: Option<Vec<Entry>>,
    selection: &Selection,
    known: Option<&Snapshot>,
) -> Result<Snapshot> {
    let log = format!("{root}/_delta_log");
    let entries = match listed {
        Some(entries) => entries,
        None => list_log(storage, root).await?,
    };
    let segment = blocking(move || Segment::find(&log, &entries)).await?;
    let version = Some(segment.version);
    if let Some(known) = known.filter(|known| known.version == version) {
        return Ok(known.clone());
    }
    let mut replay = Replay { root: root.to_owned(), ..Replay::default() };
    replay = replay.read(storage, &segment.checkpoint).await?;
    let sidecars = std::mem::take(&mut replay.sidecars);
    replay = replay.read(storage, &sidecars).await?;
    replay = replay.read(storage, &segment.commits).await?;
    let metadata = [segment.checkpoint, sidecars, segment.commits, segment.hints].concat();
    let selection = selection.clone();
    let selected = blocking(move || replay.select(&selection)).await?;
    Ok(Snapshot { version, metadata, ..selected })
}

fn parse(bytes: Bytes) -> Result<Vec<Action>> {
    if bytes.starts_with(PARQUET_MAGIC) { checkpoint::parse(bytes) } else { action::parse_lines(&bytes) }
}

impl Replay {
    async fn read(mut self, storage: &dyn Storage, locations: &[String]) -> Result<Replay> {
        let mut decoded = decode_all(storage, locations.to_vec(), parse);
        while let Some(actions) = decoded.next().await {
            self = blocking(move || self.apply(actions?)).await?;
        }
        Ok(self)
    }

    fn apply(mut self, actions: Vec<Action>) -> Result<Replay> {
        // A commit that changes a file's deletion vector removes and adds the file, in any order.
        for removed in actions.iter().filter_map(|action| action.remove.as_ref()) {
            self.files.remove(&absolute(&self.root, &removed.path));
        }
        for action in actions {
            if let Some(added) = action.add {
                let location = absolute(&self.root, &added.path);
                self.budget.charge_text(&location)?;
                added.charge_to(&mut self.budget)?;
                self.files.insert(location, added);
            }
            if let Some(sidecar) = action.sidecar {
                self.budget.charge(self.root.len())?;
                self.budget.charge_text(&sidecar.path)?;
                self.sidecars.push(absolute(&format!("{}/_delta_log/_sidecars", self.root), &sidecar.path));
            }
            self.table = action.meta_data.or(self.table);
            self.protocol = action.protocol.unwrap_or(self.protocol);
        }
        check_file_count(self.files.len())?;
        Ok(self)
    }

    fn select(self, selection: &Selection) -> Result<Snapshot> {
        let table = self.table.ok_or_else(|| Error::failed(format!("the log of {} has no schema", self.root)))?;
        self.protocol.check()?;
        let fields = table.partition_fields()?;
        let columns = Partitioning::new(fields.iter().map(|field| Column::identity(field.name, field.kind)).collect());
        let mut partitions = FilesByPartition::new();
        let mut names = Budget::default();
        for (location, mut file) in self.files {
            fields.iter().try_for_each(|field| names.charge_text(field.name))?;
            let values = fields.iter().map(|field| file.take_value(field));
            let locations = partitions.entry(columns.key(values)).or_default();
            locations.push(location);
            if let Some(vector) = file.deletion_vector {
                locations.extend(vector.location(&self.root)?);
            }
        }
        Snapshot::select(partitions, &columns, selection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = r#"{"metaData":{"schemaString":"{\"fields\":[]}","partitionColumns":["d"]}}
        {"add":{"path":"d=a%2520b/kept","partitionValues":{"d":"a b"}}}
        {"add":{"path":"gone","partitionValues":{"d":null}}}"#;
    const SECOND: &str = r#"{"commitInfo":{}}
        {"add":{"path":"d=a%2520b/kept","partitionValues":{"d":"a b"},
            "deletionVector":{"storageType":"u","pathOrInlineDv":"ab^-aqEH.-t@S}K{vb[*k^"}}}
        {"remove":{"path":"d=a%2520b/kept"}}
        {"remove":{"path":"s3://b/t/gone"}}"#;

    fn replay(second: &[u8]) -> Result<Snapshot> {
        let empty = Replay { root: "s3://b/t".to_owned(), ..Replay::default() };
        let first = empty.apply(action::parse_lines(FIRST.as_bytes())?)?;
        first.apply(action::parse_lines(second)?)?.select(&Selection::default())
    }

    #[test]
    fn a_file_with_a_new_deletion_vector_stays_live() {
        let snapshot = replay(SECOND.as_bytes()).unwrap();
        let vector = "s3://b/t/ab/deletion_vector_d2c639aa-8816-431a-aaf6-d3fe2512ff61.bin";
        assert_eq!(snapshot.partition_count, 1);
        assert_eq!(snapshot.partitions[0].name, "d=a b");
        assert_eq!(snapshot.partitions[0].locations, [vector, "s3://b/t/d=a%20b/kept"]);
    }

    #[test]
    fn fuzz_delta_commit() {
        testkit::fuzz::fuzz("delta_commit", &[FIRST.into(), SECOND.into()], |bytes| {
            let Ok(snapshot) = replay(bytes) else { return };
            assert!(snapshot.partitions.iter().all(|partition| !partition.locations.is_empty()));
        });
    }
}
