//! Decodes the actions in a Parquet checkpoint or sidecar.

use super::action::Action;
use crate::snapshot::check_file_count;
use crate::{Error, Result};
use bytes::Bytes;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::schema::types::Type;
use std::sync::Arc;

/// The other columns, such as the files' statistics, are much larger.
const COLUMNS: [(&str, &[&str]); 3] = [
    ("add", &["path", "partitionValues", "deletionVector"]),
    ("metaData", &["schemaString", "partitionColumns"]),
    ("sidecar", &["path"]),
];

pub(super) fn parse(bytes: Bytes) -> Result<Vec<Action>> {
    super::footer::check(&bytes)?;
    let reader = SerializedFileReader::new(bytes).map_err(Error::failed)?;
    let columns = projection(reader.metadata().file_metadata().schema());
    let mut actions = Vec::new();
    for row in reader.get_row_iter(Some(columns)).map_err(Error::failed)? {
        actions.push(serde_json::from_value(row.map_err(Error::failed)?.to_json_value()).map_err(Error::failed)?);
        check_file_count(actions.len())?;
    }
    Ok(actions)
}

fn projection(schema: &Type) -> Type {
    let mut groups = Vec::new();
    for group in schema.get_fields().iter().filter(|field| field.is_group()) {
        if let Some((_, names)) = COLUMNS.iter().find(|(name, _)| *name == group.name()) {
            let fields = group.get_fields().iter().filter(|field| names.contains(&field.name())).cloned().collect();
            groups.push(Arc::new(Type::GroupType { basic_info: group.get_basic_info().clone(), fields }));
        }
    }
    Type::GroupType { basic_info: schema.get_basic_info().clone(), fields: groups }
}
