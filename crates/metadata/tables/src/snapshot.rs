//! The result of resolving a table.

use crate::iceberg::Manifests;
use crate::partition::{PartitionKey, Partitioning};
use crate::{Error, Result, Selection};
use std::collections::BTreeMap;

/// Bounds the memory for one Iceberg or Delta table.
const FILES_MAX: usize = 2_000_000;

/// The selected part of a table at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Snapshot {
    /// Changes with every commit. A Hive table has none.
    pub version: Option<String>,
    /// The files that a query reads whichever partitions it needs.
    pub metadata: Vec<String>,
    /// In ascending order.
    pub partitions: Vec<Partition>,
    /// Includes the partitions that were not selected.
    pub partition_count: usize,
    pub(crate) manifests: Manifests,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// Such as `day=2026-12-01/region=eu`. An unpartitioned table has one partition with an empty name.
    pub name: String,
    /// A Hive partition's directory, or else files.
    pub locations: Vec<String>,
}

pub(crate) type FilesByPartition = BTreeMap<PartitionKey, Vec<String>>;

impl Snapshot {
    pub(crate) fn select(files: FilesByPartition, columns: &Partitioning, selection: &Selection) -> Result<Snapshot> {
        let mut snapshot = Snapshot { partition_count: files.len(), ..Snapshot::default() };
        for (key, mut locations) in selection.apply(columns, files.into_iter().collect())? {
            // One file can hold the deletion vectors of many data files.
            locations.sort();
            locations.dedup();
            snapshot.partitions.push(Partition { name: key.to_string(), locations });
        }
        Ok(snapshot)
    }
}

pub(crate) fn check_file_count(count: usize) -> Result<()> {
    if count <= FILES_MAX {
        return Ok(());
    }
    Err(Error::failed(format!("the table has more than {FILES_MAX} files; use `goosefs fs distributedLoad`")))
}
