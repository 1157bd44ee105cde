//! Measures the size and the cached share of a table's partitions.

use super::Tables;
use super::databases::summary;
use super::files::Files;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};
use master_fs::{Freshness, Listing};
use master_shared::Shared;
use master_shared::error::Error;
use master_shared::timers::yield_now;
use meta::{Status, TableQuery};
use proto::admin::{DescribeTableResponse, PartitionUsage};
use std::sync::Arc;
use types::{ContainerId, GfsPath, InodeId, Principal};

pub const PARALLEL_LOOKUPS: usize = 16;
/// Keeps a description within one response.
const DESCRIBED_PARTITIONS_MAX: usize = 10_000;

/// The files at or below one location.
pub struct Usage {
    pub path: GfsPath,
    pub inode: InodeId,
    pub content: Content,
    pub cached_bytes: u64,
    /// The uncached bytes that a load would fetch.
    pub missing_bytes: u64,
}

/// Changes when a file is added, replaced or removed.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Content {
    pub files: u64,
    pub bytes: u64,
    newest: Option<ContainerId>,
}

impl Tables {
    /// Describes the selected partitions. Unless `measures` is set, only their names are filled in.
    pub fn describe<'a>(
        &'a self,
        principal: &'a Principal,
        query: TableQuery,
        measures: bool,
    ) -> BoxFuture<'a, Result<DescribeTableResponse, Error>> {
        Box::pin(async move {
            let files = Files::new(&self.fs, principal).await?;
            let resolved = self.resolve(&files, &query, None).await?;
            let files = files.for_selection(&resolved);
            let may_be_missing = resolved.has_directories();
            let snapshot = resolved.snapshot;
            let omitted = snapshot.partitions.len().saturating_sub(DESCRIBED_PARTITIONS_MAX);
            let mut rows = vec![PartitionUsage::default()];
            let mut locations = snapshot.metadata;
            let mut row_indexes = vec![0; locations.len()];
            for partition in snapshot.partitions.into_iter().skip(omitted) {
                locations.extend(partition.locations);
                row_indexes.resize(locations.len(), rows.len());
                rows.push(PartitionUsage { name: partition.name, ..PartitionUsage::default() });
            }
            if measures {
                let mut results = measure_all(&files, locations).zip(stream::iter(row_indexes));
                while let Some((result, index)) = results.next().await {
                    match result {
                        Ok(Some(usage)) => usage.add_to(&mut rows[index]),
                        Ok(None) if may_be_missing => {}
                        Ok(None) => rows[index].problem = "a file is missing from the store".to_owned(),
                        Err(error) if error.is_master_failure() => return Err(error),
                        Err(error) => rows[index].problem = error.to_string(),
                    }
                }
            }
            Ok(DescribeTableResponse {
                table: Some(summary(&files, query.name.to_string(), &resolved.table)),
                partition_count: snapshot.partition_count as u64,
                metadata: Some(rows.remove(0)),
                partitions: rows,
            })
        })
    }
}

/// Yields the usage of each location in order, or `None` if it does not exist. Directories are listed anew.
pub fn measure_all<'a>(files: &'a Files<'a>, locations: Vec<String>) -> BoxStream<'a, Result<Option<Usage>, Error>> {
    stream::iter(locations).map(move |location| measure(files, location)).buffered(PARALLEL_LOOKUPS).boxed()
}

async fn measure(files: &Files<'_>, location: String) -> Result<Option<Usage>, Error> {
    yield_now().await;
    let fs = files.fs;
    let path = files.path(&location)?;
    let Some(top) = files.find(&path).await? else { return Ok(None) };
    let inode = top.spot.inode.id;
    let mut usage = Usage { path, inode, content: Content::default(), cached_bytes: 0, missing_bytes: 0 };
    let mut directories = Vec::from_iter(usage.visit(fs.shared(), top));
    while let Some(directory) = directories.pop() {
        match Box::pin(fs.list(files.principal, &directory, Freshness::Always)).await {
            Err(Error::Rejected(meta::Reject::NotFound(_))) => continue,
            result => result?,
        }
        let mut listing = Listing::new(fs.clone(), Arc::new(files.principal.clone()), directory, Freshness::Once);
        while !listing.is_finished() {
            for entry in Box::pin(listing.next_page()).await?.entries {
                directories.extend(usage.visit(fs.shared(), entry));
            }
            yield_now().await;
        }
    }
    Ok(Some(usage))
}

impl Usage {
    /// Counts a file, or returns the path of a directory.
    fn visit(&mut self, shared: &Shared, status: Status) -> Option<GfsPath> {
        let inode = &status.spot.inode;
        let Some(file) = inode.file() else { return Some(status.spot.path.clone()) };
        let (cached_bytes, _) = shared.cached_bytes(inode.container, file);
        self.content.files += 1;
        self.content.bytes = self.content.bytes.saturating_add(file.length);
        self.content.newest = self.content.newest.max(Some(inode.container));
        self.cached_bytes = self.cached_bytes.saturating_add(cached_bytes);
        if crate::jobs::is_cacheable(&status) {
            self.missing_bytes = self.missing_bytes.saturating_add(file.length.saturating_sub(cached_bytes));
        }
        None
    }

    fn add_to(&self, row: &mut PartitionUsage) {
        row.files += self.content.files;
        row.bytes = row.bytes.saturating_add(self.content.bytes);
        row.cached_bytes = row.cached_bytes.saturating_add(self.cached_bytes);
    }
}
