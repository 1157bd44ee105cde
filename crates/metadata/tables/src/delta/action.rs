//! The parts of Delta's log actions that locate files.

use crate::budget::Budget;
use crate::partition::unescape;
use crate::snapshot::check_file_count;
use crate::value::Kind;
use crate::{Error, Result};
use serde::Deserialize;
use std::collections::HashMap;
use uuid::Uuid;

const Z85_DIGITS: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#";
const Z85_UUID_BYTES: usize = 20;
const READER_VERSION_MAX: u32 = 3;
/// The reader features whose effect on a table's files is known.
const READER_FEATURES: [&str; 12] = [
    "catalogManaged",
    "catalogOwned",
    "columnMapping",
    "deletionVectors",
    "geospatial",
    "timestampNanos",
    "timestampNtz",
    "typeWidening",
    "v2Checkpoint",
    "vacuumProtocolCheck",
    "variantShredding",
    "variantType",
];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Action {
    pub add: Option<Add>,
    pub remove: Option<FileReference>,
    pub sidecar: Option<FileReference>,
    pub meta_data: Option<TableMetadata>,
    pub protocol: Option<Protocol>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Protocol {
    min_reader_version: Option<u32>,
    reader_features: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Add {
    pub path: String,
    /// By physical column name.
    partition_values: HashMap<String, Option<String>>,
    pub deletion_vector: Option<DeletionVector>,
}

#[derive(Deserialize)]
pub(super) struct FileReference {
    pub path: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TableMetadata {
    /// The first commit of a Delta Live Table has none.
    schema_string: Option<String>,
    partition_columns: Vec<String>,
}

pub(super) struct PartitionField<'a> {
    pub name: &'a str,
    pub kind: Kind,
    /// The name under which values are stored if the table uses column mapping.
    physical_name: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct DeletionVector {
    storage_type: String,
    path_or_inline_dv: String,
}

pub(super) fn parse_lines(bytes: &[u8]) -> Result<Vec<Action>> {
    let mut actions = Vec::new();
    for action in serde_json::Deserializer::from_slice(bytes).into_iter() {
        actions.push(action.map_err(Error::failed)?);
        check_file_count(actions.len())?;
    }
    Ok(actions)
}

/// Decodes a URI from the log, which may be relative to `directory`.
pub(super) fn absolute(directory: &str, uri: &str) -> String {
    let has_scheme = uri.split_once(":/").is_some_and(|it| it.0.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    if has_scheme || uri.starts_with('/') { unescape(uri) } else { format!("{directory}/{}", unescape(uri)) }
}

impl Add {
    /// Removes a partition value. It is empty for null.
    pub(super) fn take_value(&mut self, field: &PartitionField<'_>) -> String {
        let mapped = field.physical_name.as_ref().and_then(|name| self.partition_values.remove(name));
        mapped.or_else(|| self.partition_values.remove(field.name)).flatten().unwrap_or_default()
    }

    /// Charges everything but the path.
    pub(super) fn charge_to(&self, budget: &mut Budget) -> Result<()> {
        for (name, value) in &self.partition_values {
            budget.charge_text(name)?;
            budget.charge(value.as_ref().map_or(0, String::len))?;
        }
        let vector = self.deletion_vector.as_ref();
        budget.charge(vector.map_or(0, |vector| vector.storage_type.len() + vector.path_or_inline_dv.len()))
    }
}

impl Protocol {
    /// Refuses a table whose readers may need files that the replay does not find.
    pub(super) fn check(&self) -> Result<()> {
        if let Some(version) = self.min_reader_version.filter(|version| *version > READER_VERSION_MAX) {
            return Err(Error::unsupported(format!("Delta's reader version {version}")));
        }
        let mut features = self.reader_features.iter().flatten();
        let unknown = features.find(|name| !READER_FEATURES.contains(&name.trim_end_matches("-preview")));
        unknown.map_or(Ok(()), |name| Err(Error::unsupported(format!("Delta's reader feature {name}"))))
    }
}

impl TableMetadata {
    pub(super) fn partition_fields(&self) -> Result<Vec<PartitionField<'_>>> {
        let text = self.schema_string.as_deref().unwrap_or("{}");
        let schema: serde_json::Value = serde_json::from_str(text).map_err(Error::failed)?;
        let fields = self.partition_columns.iter().map(|name| {
            let mut all = schema["fields"].as_array().into_iter().flatten();
            let field = all.find(|field| field["name"].as_str().is_some_and(|it| it.eq_ignore_ascii_case(name)));
            let field = field.unwrap_or(&serde_json::Value::Null);
            PartitionField {
                name,
                kind: Kind::of(field["type"].as_str().unwrap_or_default()),
                physical_name: field["metadata"]["delta.columnMapping.physicalName"].as_str().map(str::to_owned),
            }
        });
        Ok(fields.collect())
    }
}

impl DeletionVector {
    /// Returns `None` for a vector that is stored in the log.
    pub(super) fn location(&self, root: &str) -> Result<Option<String>> {
        let text = &self.path_or_inline_dv;
        let location = match self.storage_type.as_str() {
            "i" => return Ok(None),
            "p" => Some(absolute(root, text)),
            "u" => vector_file(text).map(|file| format!("{root}/{file}")),
            _ => None,
        };
        location.map(Some).ok_or_else(|| Error::failed(format!("the log of {root} has a malformed deletion vector")))
    }
}

/// Converts an optional directory name, followed by a UUID in Z85, to a relative path.
fn vector_file(text: &str) -> Option<String> {
    let (directory, encoded) = text.split_at_checked(text.len().checked_sub(Z85_UUID_BYTES)?)?;
    let mut id = 0_u128;
    for group in encoded.as_bytes().chunks(5) {
        let mut word = 0_u128;
        for byte in group {
            word = word * 85 + Z85_DIGITS.iter().position(|digit| digit == byte)? as u128;
        }
        id = (id << 32) | word;
    }
    let separator = if directory.is_empty() { "" } else { "/" };
    Some(format!("{directory}{separator}deletion_vector_{}.bin", Uuid::from_u128(id)))
}
