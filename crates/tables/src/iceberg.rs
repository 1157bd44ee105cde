//! Lists the files of an Iceberg table's current snapshot.

mod manifest;
mod transform;

use crate::budget::{Budget, too_large};
use crate::selection::{Cell, PartitionKey};
use crate::snapshot::{FilesByPartition, check_file_count};
use crate::storage::{blocking, decode, decode_all};
use crate::{Entry, Error, METADATA_BYTES_MAX, Result, Selection, Snapshot, Storage};
use bytes::Bytes;
use futures::{StreamExt, stream};
use serde::Deserialize;
use std::io::Read;

const FORMAT_VERSION_MAX: u32 = 3;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// In format version 1, this transform marks a partition column that was dropped.
const VOID: &str = "void";

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Metadata {
    format_version: u32,
    current_snapshot_id: Option<i64>,
    #[serde(default)]
    snapshots: Vec<SnapshotRecord>,
    default_spec_id: i32,
    partition_specs: Vec<Spec>,
    #[serde(default)]
    statistics: Vec<Statistics>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct SnapshotRecord {
    snapshot_id: i64,
    manifest_list: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Statistics {
    snapshot_id: i64,
    statistics_path: String,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Spec {
    spec_id: i32,
    fields: Vec<SpecField>,
}

#[derive(Clone, Deserialize)]
struct SpecField {
    name: String,
    transform: String,
}

/// Collects the live files of a snapshot's manifests.
#[derive(Default)]
struct Files {
    by_partition: FilesByPartition,
    /// Delete files that apply to every partition.
    global_deletes: Vec<String>,
    count: usize,
    budget: Budget,
}

/// Returns the file with the highest version among `v7.metadata.json` or `00007-UUID.metadata.json`.
pub(crate) fn latest_metadata_file(entries: &[Entry]) -> Option<&str> {
    let version = |name: &str| {
        let stem = name.trim_end_matches(".gz").strip_suffix(".metadata.json")?.trim_end_matches(".gz");
        // A file that is not committed yet may be named by a UUID alone.
        let numbered = stem.split_once('-').filter(|(_, id)| uuid::Uuid::try_parse(id).is_ok()).map(|it| it.0);
        stem.strip_prefix('v').or(numbered)?.parse::<u64>().ok()
    };
    let files = entries.iter().filter(|entry| version(&entry.name).is_some());
    files.max_by_key(|entry| (version(&entry.name), entry.modified_unix_ms)).map(|entry| entry.name.as_str())
}

/// Cost: one read of each manifest, unless `known` is current.
pub(crate) async fn resolve(
    storage: &dyn Storage,
    metadata_file: &str,
    selection: &Selection,
    known: Option<&Snapshot>,
) -> Result<Snapshot> {
    let table = decode(storage, metadata_file.to_owned(), Metadata::parse).await?;
    let version = Some(format!("{metadata_file}#{}", table.current_snapshot_id.unwrap_or(-1)));
    if let Some(known) = known.filter(|known| known.version == version) {
        return Ok(known.clone());
    }
    let mut metadata = vec![metadata_file.to_owned()];
    let mut files = Files::default();
    if let Some(current) = table.current() {
        let manifests = decode(storage, current.manifest_list.clone(), manifest::list).await?;
        let locations: Vec<String> = manifests.iter().map(|manifest| manifest.location.clone()).collect();
        metadata.push(current.manifest_list.clone());
        metadata.extend_from_slice(&locations);
        metadata.extend(table.statistics_files(current));
        let mut decoded = decode_all(storage, locations, manifest::live_files).zip(stream::iter(manifests));
        while let Some((live, manifest)) = decoded.next().await {
            let spec = table.spec(manifest.spec_id)?.clone();
            files = blocking(move || files.with(&spec, live?)).await?;
        }
    }
    metadata.append(&mut files.global_deletes);
    let columns = table.spec(table.default_spec_id)?.columns();
    let selection = selection.clone();
    let selected = blocking(move || Snapshot::select(files.by_partition, &columns, &selection)).await?;
    Ok(Snapshot { version, metadata, ..selected })
}

fn gunzip(compressed: &[u8], limit_bytes: u64) -> Result<Bytes> {
    let mut decoder = flate2::read::GzDecoder::new(compressed).take(limit_bytes + 1);
    let mut bytes = Vec::new();
    decoder.read_to_end(&mut bytes).map_err(Error::failed)?;
    if decoder.limit() == 0 { Err(too_large(limit_bytes)) } else { Ok(bytes.into()) }
}

impl Metadata {
    fn parse(bytes: Bytes) -> Result<Metadata> {
        let bytes = if bytes.starts_with(&GZIP_MAGIC) { gunzip(&bytes, METADATA_BYTES_MAX)? } else { bytes };
        let metadata: Metadata = serde_json::from_slice(&bytes).map_err(Error::failed)?;
        if metadata.format_version > FORMAT_VERSION_MAX {
            return Err(Error::failed(format!(
                "Iceberg's format version {} is not supported",
                metadata.format_version
            )));
        }
        Ok(metadata)
    }

    fn current(&self) -> Option<&SnapshotRecord> {
        self.snapshots.iter().find(|snapshot| Some(snapshot.snapshot_id) == self.current_snapshot_id)
    }

    fn statistics_files(&self, snapshot: &SnapshotRecord) -> Vec<String> {
        let own = self.statistics.iter().filter(|statistics| statistics.snapshot_id == snapshot.snapshot_id);
        own.map(|statistics| statistics.statistics_path.clone()).collect()
    }

    fn spec(&self, id: i32) -> Result<&Spec> {
        let spec = self.partition_specs.iter().find(|spec| spec.spec_id == id);
        spec.ok_or_else(|| Error::failed(format!("the table's metadata lacks the partition spec {id}")))
    }
}

impl Spec {
    fn columns(&self) -> Vec<String> {
        self.fields.iter().filter(|field| field.transform != VOID).map(|field| field.name.clone()).collect()
    }

    fn key(&self, values: Vec<Option<String>>) -> PartitionKey {
        let mut cells = Vec::new();
        for (field, value) in self.fields.iter().zip(values).filter(|(field, _)| field.transform != VOID) {
            let text = value.map(|value| transform::readable(&field.transform, &value).unwrap_or(value));
            cells.push(Cell::new(&field.name, text));
        }
        PartitionKey(cells)
    }
}

impl Files {
    fn with(mut self, spec: &Spec, live: Vec<manifest::File>) -> Result<Files> {
        self.count += live.len();
        check_file_count(self.count)?;
        for file in live {
            file.charge_to(&mut self.budget)?;
            self.budget.charge(spec.fields.iter().map(|field| field.name.len()).sum())?;
            let key = spec.key(file.partition);
            if file.is_delete && key.0.is_empty() {
                self.global_deletes.push(file.location);
            } else {
                self.by_partition.entry(key).or_default().push(file.location);
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UUID: &str = "12345678-1234-4234-8234-123456789abc";

    #[test]
    fn the_latest_metadata_file_has_the_highest_version() {
        for stem in ["v10", "v10.gz", format!("00010-{UUID}").as_str()] {
            let entry = |stem| Entry { name: format!("{stem}.metadata.json"), modified_unix_ms: 0 };
            let entries = [stem, "v9", UUID].map(entry);
            assert_eq!(latest_metadata_file(&entries), Some(entries[0].name.as_str()));
        }
    }

    #[test]
    fn gzip_metadata_is_refused_one_byte_beyond_the_limit() {
        let mut compressed = Vec::new();
        let mut encoder = flate2::read::GzEncoder::new(&[b' '; 1000][..], flate2::Compression::fast());
        encoder.read_to_end(&mut compressed).expect("memory");
        assert_eq!(gunzip(&compressed, 1000).map(|bytes| bytes.len()), Ok(1000));
        assert_eq!(gunzip(&compressed, 999), Err(too_large(999)));
    }

    #[test]
    fn manifests_share_the_budget_of_their_table() {
        let spec = Spec { spec_id: 0, fields: Vec::new() };
        let live = || vec![manifest::File { location: "x".repeat(600), is_delete: false, partition: Vec::new() }];
        let files = Files { budget: Budget::new(1000), ..Files::default() }.with(&spec, live()).expect("one fits");
        assert_eq!(files.with(&spec, live()).err(), Some(too_large(1000)));
    }

    #[test]
    fn fuzz_iceberg_metadata() {
        let sample = br#"{"format-version":2,"default-spec-id":0,"partition-specs":[{"spec-id":0,"fields":[]}]}"#;
        testkit::fuzz::fuzz("iceberg_metadata", &[sample.to_vec()], |bytes| {
            let Ok(metadata) = Metadata::parse(Bytes::copy_from_slice(bytes)) else { return };
            assert!(metadata.format_version <= FORMAT_VERSION_MAX);
        });
    }
}
