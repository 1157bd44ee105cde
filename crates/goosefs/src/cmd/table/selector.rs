//! The arguments that name a table and choose its partitions.

use proto::admin::TableSelector;

#[derive(clap::Args, Debug)]
pub struct Name {
    /// An attached database, or the path or URI of an Iceberg or Delta table
    #[arg(value_name = "DB|PATH")]
    pub db: String,
    /// A table of the database
    pub table: Option<String>,
}

#[derive(clap::Args, Debug, Default)]
pub struct Partitions {
    /// Partitions such as 'day>=2026-12-01/region=eu'; repeat it to add more
    #[arg(short, long, value_name = "SPEC")]
    partition: Vec<String>,
    /// Only the N partitions with the greatest values
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    latest: Option<u32>,
    /// Make --latest count the distinct values of these columns
    #[arg(long, value_name = "COLUMNS", value_delimiter = ',', requires = "latest")]
    by: Vec<String>,
}

impl Name {
    pub fn select(self, partitions: Partitions) -> TableSelector {
        TableSelector {
            database: self.table.is_some().then(|| self.db.clone()),
            table: self.table.unwrap_or(self.db),
            filters: partitions.partition,
            latest: partitions.latest,
            rank_columns: partitions.by,
        }
    }
}
