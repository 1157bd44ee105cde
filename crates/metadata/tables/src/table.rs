//! A table of any format.

use crate::hive::HiveTable;
use crate::iceberg::discovery;
use crate::storage::blocking;
use crate::{Entry, Error, Result, Selection, Snapshot, Storage, delta, iceberg};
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
    /// An Iceberg table without a catalog.
    IcebergDirectory {
        candidates: Vec<String>,
    },
    /// `log` is the listing by which the table was found.
    Delta {
        log: Option<Vec<Entry>>,
    },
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
        let log = delta::list_log(storage, location).await?;
        if !log.is_empty() {
            return Ok(Table::new(location, Format::Delta { log: Some(log) }));
        }
        let candidates = discovery::candidates(&storage.list(&format!("{location}/metadata"), "").await?);
        if candidates.is_empty() {
            let message = format!("{location} holds no Iceberg or Delta table; for a Hive table, name its database");
            return Err(Error::failed(message));
        }
        Ok(Table::new(location, Format::IcebergDirectory { candidates }))
    }

    /// Returns a warning if the table resolves to other files than its queries read.
    pub fn warning(&self) -> Option<String> {
        let Format::Hive(table) = &self.format else { return None };
        table.warning()
    }

    pub fn format(&self) -> &'static str {
        match self.format {
            Format::Hive(_) => "hive",
            Format::Iceberg { .. } | Format::IcebergDirectory { .. } => "iceberg",
            Format::Delta { .. } => "delta",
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
                Format::IcebergDirectory { candidates } => {
                    let directory = format!("{}/metadata", self.location);
                    let metadata_file = discovery::latest_metadata_file(storage, &directory, candidates).await?;
                    iceberg::resolve(storage, &metadata_file, selection, known).await
                }
                Format::Delta { log } => delta::resolve(storage, &self.location, log.clone(), selection, known).await,
                Format::View => Err(Error::failed("a view has no files; name the tables that it reads")),
            }
        })
    }
}
