//! Turns tables into paths for the job service, with the caller's permissions.
//!
//! The `tables` crate reads the catalogs and formats. It needs a Tokio runtime, so the simulator follows no table.
//! See `design/prefetching.md`.

mod databases;
mod files;
mod follow;
mod location;
mod submit;
mod usage;

use crate::jobs::Jobs;
use files::Files;
use master_fs::FileSystem;
use master_shared::error::Error;
use meta::{FollowId, TableQuery};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tables::{Selection, Snapshot, Table};
use tokio::sync::Semaphore;
use types::Reason;

/// Bounds the memory for the metadata of large tables.
const PARALLEL_RESOLUTIONS: usize = 4;

pub struct Tables {
    fs: FileSystem,
    jobs: Arc<Jobs>,
    resolutions: Semaphore,
    followers: Mutex<BTreeMap<FollowId, Arc<follow::Progress>>>,
    /// By database name.
    logins: Mutex<BTreeMap<String, databases::Login>>,
}

struct Resolved {
    table: Table,
    snapshot: Snapshot,
}

impl Tables {
    pub fn new(fs: FileSystem, jobs: Arc<Jobs>) -> Tables {
        Tables {
            fs,
            jobs,
            resolutions: Semaphore::new(PARALLEL_RESOLUTIONS),
            followers: Mutex::default(),
            logins: Mutex::default(),
        }
    }

    /// Fails unless the caller may read the table's directory. `known` is an earlier result of the same query.
    async fn resolve(
        &self,
        files: &Files<'_>,
        query: &TableQuery,
        known: Option<&Snapshot>,
    ) -> Result<Resolved, Error> {
        let selection = Selection::parse(&query.filters, query.latest, &query.rank_columns).map_err(from_tables)?;
        let name = &query.name.table;
        let table = match &query.name.database {
            Some(database) => self.catalog(files.principal, database).await?.table(name.clone()).await,
            None if name.starts_with('/') => Table::at(files, &format!("gfs://{name}")).await,
            None => Table::at(files, name).await,
        };
        let table = table.map_err(from_tables)?;
        files.check_readable(&table).await?;
        let _permit = self.resolutions.acquire().await;
        let snapshot = table.resolve(files, &selection, known).await.map_err(from_tables)?;
        Ok(Resolved { table, snapshot })
    }
}

impl Resolved {
    /// Returns whether the locations are directories. An empty partition often has none in a bucket.
    fn has_directories(&self) -> bool {
        self.snapshot.version.is_none()
    }

    fn is_whole(&self) -> bool {
        self.snapshot.partitions.len() == self.snapshot.partition_count
    }

    fn data_locations(&self) -> Vec<String> {
        self.snapshot.partitions.iter().flat_map(|partition| &partition.locations).cloned().collect()
    }
}

fn from_tables(error: tables::Error) -> Error {
    Error::UnderStore { kind: error.kind(), reason: Reason::Other, message: error.to_string() }
}
