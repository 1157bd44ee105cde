//! The parts of Delta's log actions that locate files.

use crate::budget::Budget;
use crate::selection::unescape;
use crate::snapshot::check_file_count;
use crate::{Error, Result};
use serde::Deserialize;
use std::collections::HashMap;
use uuid::Uuid;

const Z85_DIGITS: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-:+=^!/*?&<>()[]{}@%$#";
const Z85_UUID_BYTES: usize = 20;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Action {
    pub add: Option<Add>,
    pub remove: Option<FileReference>,
    pub sidecar: Option<FileReference>,
    pub meta_data: Option<TableMetadata>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Add {
    pub path: String,
    /// By physical column name.
    pub partition_values: HashMap<String, Option<String>>,
    pub deletion_vector: Option<DeletionVector>,
}

#[derive(Deserialize)]
pub(super) struct FileReference {
    pub path: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TableMetadata {
    schema_string: String,
    pub partition_columns: Vec<String>,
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

impl TableMetadata {
    /// Returns the names under which partition values are stored. They differ under column mapping.
    pub(super) fn physical_partition_columns(&self) -> Result<Vec<String>> {
        let schema: serde_json::Value = serde_json::from_str(&self.schema_string).map_err(Error::failed)?;
        let physical = |column: &String| {
            let field = schema["fields"].as_array().into_iter().flatten().find(|field| field["name"] == *column);
            let mapped = field.and_then(|field| field["metadata"]["delta.columnMapping.physicalName"].as_str());
            mapped.unwrap_or(column).to_owned()
        };
        Ok(self.partition_columns.iter().map(physical).collect())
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
