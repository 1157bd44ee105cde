//! A table of any format.

use crate::hive::HiveTable;
use crate::storage::blocking;
use crate::{Error, Result, Selection, Snapshot, Storage, delta, iceberg};
use futures::future::BoxFuture;

pub struct Table {
    /// The table's directory. Empty for a view.
    pub location: String,
    format: Format,
}

pub(crate) enum Format {
    Hive(HiveTable),
    Iceberg {
        metadata_file: String,
    },
    Delta,
    /// A view, or a table whose data is in another system.
    View,
}

impl Table {
    pub(crate) fn new(location: &str, format: Format) -> Table {
        Table { location: location.trim_end_matches('/').to_owned(), format }
    }

    /// Finds the Iceberg or Delta table in a directory.
    pub async fn at(storage: &dyn Storage, location: &str) -> Result<Table> {
        let location = location.trim_end_matches('/');
        if !storage.list(&format!("{location}/_delta_log")).await?.is_empty() {
            return Ok(Table::new(location, Format::Delta));
        }
        let entries = storage.list(&format!("{location}/metadata")).await?;
        let name = iceberg::latest_metadata_file(&entries).ok_or_else(|| {
            Error::failed(format!("{location} holds no Iceberg or Delta table; for a Hive table, name its database"))
        })?;
        Ok(Table::new(location, Format::Iceberg { metadata_file: format!("{location}/metadata/{name}") }))
    }

    pub fn format(&self) -> &'static str {
        match self.format {
            Format::Hive(_) => "hive",
            Format::Iceberg { .. } => "iceberg",
            Format::Delta => "delta",
            Format::View => "view",
        }
    }

    /// Returns the selected partitions. `known` is an earlier result for this selection, which is returned again if
    /// the table's version is unchanged.
    pub fn resolve<'a>(
        &'a self,
        storage: &'a dyn Storage,
        selection: &'a Selection,
        known: Option<&'a Snapshot>,
    ) -> BoxFuture<'a, Result<Snapshot>> {
        Box::pin(async move {
            match &self.format {
                Format::Hive(table) => {
                    let table = table.clone();
                    let location = self.location.clone();
                    let selection = selection.clone();
                    blocking(move || table.resolve(location, &selection)).await
                }
                Format::Iceberg { metadata_file } => iceberg::resolve(storage, metadata_file, selection, known).await,
                Format::Delta => delta::resolve(storage, &self.location, selection, known).await,
                Format::View => Err(Error::failed("a view has no files; name the tables that it reads")),
            }
        })
    }
}
