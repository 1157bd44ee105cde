//! Recognises how a table in a metastore keeps its data.

use super::wire::Value;
use super::{STORAGE_INPUT_FORMAT, TABLE_PARAMETERS, TABLE_STORAGE};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Layout {
    Plain,
    Iceberg,
    Delta,
    /// The directories hold the data, but only this format's log tells which files are current.
    Versioned(&'static str),
    /// Only this Java class or Spark data source can find the data.
    Foreign(String),
}

impl Layout {
    pub fn of(table: &Value, location: &str) -> Layout {
        let parameters = table.field(TABLE_PARAMETERS);
        let storage = table.field(TABLE_STORAGE);
        let handler = parameters.get("storage_handler");
        let provider = parameters.get("spark.sql.sources.provider");
        let hints = [handler, provider, parameters.get("table_type"), storage.field(STORAGE_INPUT_FORMAT).text()];
        let mentions = |name: &str| hints.iter().flat_map(|it| it.split('.')).any(|it| it.eq_ignore_ascii_case(name));
        if mentions("iceberg") && !parameters.get("metadata_location").is_empty() {
            Layout::Iceberg
        } else if mentions("delta") {
            Layout::Delta
        } else if mentions("iceberg") {
            Layout::Versioned("Iceberg")
        } else if mentions("hudi") || mentions("hoodie") {
            Layout::Versioned("Hudi")
        } else if mentions("paimon") {
            Layout::Versioned("Paimon")
        } else if parameters.get("transactional").eq_ignore_ascii_case("true") {
            Layout::Versioned("Hive ACID")
        } else if !handler.is_empty() {
            Layout::Foreign(handler.to_owned())
        } else if location.ends_with(super::SPARK_PLACEHOLDER) {
            Layout::Foreign(format!("the data source {provider}"))
        } else {
            symlink_format(storage).map_or(Layout::Plain, |class| Layout::Foreign(class.to_owned()))
        }
    }
}

/// Returns the input format of a table or partition if its directory holds only lists of files.
pub(super) fn symlink_format(storage: &Value) -> Option<&str> {
    Some(storage.field(STORAGE_INPUT_FORMAT).text()).filter(|class| class.contains("Symlink"))
}
