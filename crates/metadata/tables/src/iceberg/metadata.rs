//! Decodes an Iceberg table's metadata file.

use super::transform;
use crate::budget::{Budget, too_large};
use crate::partition::{Cell, Column, PartitionKey, Partitioning};
use crate::{Error, METADATA_BYTES_MAX, Result};
use bytes::Bytes;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;

const FORMAT_VERSION_MAX: u32 = 3;
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// In format version 1, this transform marks a partition column that was dropped.
const VOID: &str = "void";
const NO_SNAPSHOT: i64 = -1;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(super) struct Metadata {
    format_version: u32,
    pub table_uuid: Option<String>,
    pub last_updated_ms: i64,
    current_snapshot_id: Option<i64>,
    snapshots: Vec<SnapshotRecord>,
    current_schema_id: i32,
    schemas: Vec<Schema>,
    default_spec_id: i32,
    partition_specs: Vec<SpecRecord>,
    /// Format version 1 may have only this schema, and only `partition_spec`.
    schema: Option<Schema>,
    partition_spec: Option<Vec<SpecField>>,
    statistics: Vec<Statistics>,
    partition_statistics: Vec<Statistics>,
    #[serde(skip)]
    specs: BTreeMap<i32, Spec>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct SnapshotRecord {
    pub snapshot_id: i64,
    pub manifest_list: Option<String>,
    /// Format version 1 allows this instead of a manifest list.
    pub manifests: Option<Vec<String>>,
}

/// The columns in the order of a manifest's values. A dropped one is `None`.
#[derive(Clone, Default)]
pub(super) struct Spec(Vec<Option<Arc<Column>>>);

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Statistics {
    snapshot_id: i64,
    statistics_path: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct SpecRecord {
    spec_id: i32,
    fields: Vec<SpecField>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct SpecField {
    name: String,
    transform: String,
    /// A transform of several columns has none.
    source_id: Option<i32>,
}

/// Also stands for a nested type. Lists and maps have no `fields`, and cannot hold a source column.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Schema {
    schema_id: i32,
    fields: Vec<Field>,
}

#[derive(Deserialize)]
struct Field {
    id: i32,
    name: String,
    r#type: FieldType,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum FieldType {
    Primitive(String),
    Nested(Schema),
}

#[derive(Default)]
struct Sources {
    by_id: BTreeMap<i32, Source>,
    budget: Budget,
}

struct Source {
    name: String,
    type_name: String,
}

impl Metadata {
    pub fn parse(bytes: Bytes) -> Result<Metadata> {
        let bytes = if bytes.starts_with(&GZIP_MAGIC) { gunzip(&bytes, METADATA_BYTES_MAX)? } else { bytes };
        let mut metadata: Metadata = serde_json::from_slice(&bytes).map_err(Error::failed)?;
        let version = metadata.format_version;
        if !(1..=FORMAT_VERSION_MAX).contains(&version) {
            return Err(Error::failed(format!("Iceberg's format version {version} is not supported")));
        }
        if let Some(fields) = metadata.partition_spec.take().filter(|_| metadata.partition_specs.is_empty()) {
            metadata.partition_specs.push(SpecRecord { spec_id: 0, fields });
        }
        let mut sources = metadata.sources()?;
        for spec in &metadata.partition_specs {
            let columns = spec.fields.iter().map(|field| sources.column(field)).collect::<Result<_>>()?;
            metadata.specs.insert(spec.spec_id, Spec(columns));
        }
        Ok(metadata)
    }

    /// Returns `None` for a table that has never had data.
    pub fn current(&self) -> Result<Option<&SnapshotRecord>> {
        let Some(id) = self.current_snapshot_id.filter(|id| *id != NO_SNAPSHOT) else { return Ok(None) };
        let current = self.snapshots.iter().find(|snapshot| snapshot.snapshot_id == id);
        current.map(Some).ok_or_else(|| Error::failed(format!("the table's metadata lacks its current snapshot {id}")))
    }

    pub fn statistics_files(&self, snapshot: &SnapshotRecord) -> Vec<String> {
        let all = self.statistics.iter().chain(&self.partition_statistics);
        let own = all.filter(|statistics| statistics.snapshot_id == snapshot.snapshot_id);
        own.map(|statistics| statistics.statistics_path.clone()).collect()
    }

    pub fn spec(&self, id: i32) -> Result<&Spec> {
        self.specs.get(&id).ok_or_else(|| Error::failed(format!("the table's metadata lacks the partition spec {id}")))
    }

    pub fn partitioning(&self) -> Result<Partitioning> {
        let earlier = self.specs.iter().rev().filter(|(id, _)| **id != self.default_spec_id);
        Ok(Partitioning {
            current: self.spec(self.default_spec_id)?.columns().collect(),
            earlier: earlier.flat_map(|(_, spec)| spec.columns()).collect(),
        })
    }

    fn sources(&self) -> Result<Sources> {
        let mut sources = Sources::default();
        for schema in &self.schemas {
            sources.add(schema, "")?;
        }
        // A new column may have taken the name of a dropped one.
        for (id, source) in &mut sources.by_id {
            source.name = format!("#{id}");
        }
        let current = self.schemas.iter().find(|schema| schema.schema_id == self.current_schema_id);
        if let Some(schema) = current.or(self.schema.as_ref()) {
            sources.add(schema, "")?;
        }
        Ok(sources)
    }
}

impl Sources {
    /// The JSON parser has bounded the depth.
    fn add(&mut self, schema: &Schema, prefix: &str) -> Result<()> {
        for field in &schema.fields {
            let name = format!("{prefix}{}", field.name);
            self.budget.charge_text(&name)?;
            match &field.r#type {
                FieldType::Nested(nested) => self.add(nested, &format!("{name}."))?,
                FieldType::Primitive(type_name) => {
                    self.by_id.insert(field.id, Source { name, type_name: type_name.clone() });
                }
            }
        }
        Ok(())
    }

    fn column(&mut self, field: &SpecField) -> Result<Option<Arc<Column>>> {
        if field.transform == VOID {
            return Ok(None);
        }
        let unknown = Source { name: format!("#{}", field.name), type_name: String::new() };
        let source = field.source_id.and_then(|id| self.by_id.get(&id)).unwrap_or(&unknown);
        self.budget.charge(source.name.len() + source.type_name.len())?;
        let transform = transform::parse(&field.transform, &source.type_name);
        let kind = transform::kind(&transform, &source.type_name);
        Ok(Some(Arc::new(Column { name: field.name.clone(), source: source.name.clone(), kind, transform })))
    }
}

impl Spec {
    pub fn columns(&self) -> impl Iterator<Item = Arc<Column>> {
        self.0.iter().flatten().cloned()
    }

    pub fn key(&self, values: &[Option<String>]) -> PartitionKey {
        let mut cells = Vec::new();
        for (column, value) in self.0.iter().zip(values) {
            let Some(column) = column else { continue };
            let readable = value.as_ref().and_then(|value| transform::readable(&column.transform, value));
            cells.push(Cell { text: readable.or_else(|| value.clone()), column: column.clone() });
        }
        PartitionKey(cells)
    }
}

fn gunzip(compressed: &[u8], limit_bytes: u64) -> Result<Bytes> {
    let mut decoder = flate2::read::GzDecoder::new(compressed).take(limit_bytes + 1);
    let mut bytes = Vec::new();
    decoder.read_to_end(&mut bytes).map_err(Error::failed)?;
    if decoder.limit() == 0 { Err(too_large(limit_bytes)) } else { Ok(bytes.into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_metadata_is_refused_one_byte_beyond_the_limit() {
        let mut compressed = Vec::new();
        let mut encoder = flate2::read::GzEncoder::new(&[b' '; 1000][..], flate2::Compression::fast());
        encoder.read_to_end(&mut compressed).expect("memory");
        assert_eq!(gunzip(&compressed, 1000).map(|bytes| bytes.len()), Ok(1000));
        assert_eq!(gunzip(&compressed, 999), Err(too_large(999)));
    }

    #[test]
    fn fuzz_iceberg_metadata() {
        let sample = br#"{"format-version":2,"schemas":[{"fields":[{"id":1,"name":"n","type":"decimal(9, 2)"}]}],
            "partition-specs":[{"spec-id":0,"fields":[{"name":"t","source-id":1,"transform":"truncate[5]"}]}]}"#;
        testkit::fuzz::fuzz("iceberg_metadata", &[sample.to_vec()], |bytes| {
            let Ok(metadata) = Metadata::parse(Bytes::copy_from_slice(bytes)) else { return };
            assert!(metadata.format_version <= FORMAT_VERSION_MAX);
        });
    }
}
