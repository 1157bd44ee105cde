//! Submits the jobs that load or free a table.

use super::Tables;
use super::files::Files;
use super::usage::PARALLEL_LOOKUPS;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use master_shared::error::Error;
use master_shared::timers::yield_now;
use meta::{JOB_PATH_BYTES_MAX, JOB_PATHS_MAX, JobId, JobSpec, JobWork, TableQuery};
use types::{GfsPath, OperationId, Principal};

impl Tables {
    /// Returns no job if the table has no files. A retry of the operation returns the same jobs.
    pub fn submit<'a>(
        &'a self,
        principal: &'a Principal,
        operation: Option<OperationId>,
        query: TableQuery,
        spec: JobSpec,
    ) -> BoxFuture<'a, Result<Vec<JobId>, Error>> {
        Box::pin(async move {
            let is_load = spec.work.is_load();
            if !is_load && !matches!(spec.work, JobWork::Free { .. }) {
                return Err(Error::Invalid("a table can only be loaded or freed".to_owned()));
            }
            let files = Files::new(&self.fs, principal).await?;
            let resolved = self.resolve(&files, &query, None).await?;
            let files = &files.for_selection(&resolved);
            let snapshot = &resolved.snapshot;
            if snapshot.partitions.is_empty() && !query.filters.is_empty() {
                return Err(Error::Refused(format!("no partition of {} matches; see `goosefs table ls`", query.name)));
            }
            let mut locations = resolved.data_locations();
            // The partitions that stay cached need the metadata.
            if is_load || resolved.is_whole() {
                locations.extend_from_slice(&snapshot.metadata);
            }
            let keep = match (is_load, resolved.has_directories()) {
                (true, false) => Keep::All,
                (true, true) => Keep::Existing,
                (false, _) => Keep::Known,
            };
            let mut lookups =
                stream::iter(locations).map(|location| keep.path(files, location)).buffered(PARALLEL_LOOKUPS).boxed();
            let mut paths = Vec::new();
            while let Some(path) = lookups.next().await {
                paths.extend(path?);
            }
            let mut jobs = Vec::new();
            for (index, batch) in (0_u128..).zip(batches(paths)) {
                let token = operation.map(|operation| OperationId(operation.0.wrapping_add(index)));
                jobs.push(Box::pin(self.jobs.submit_job(principal, token, spec.clone(), batch)).await?);
            }
            Ok(jobs)
        })
    }
}

/// The paths that a job gets. It reports those that it cannot find as failures.
#[derive(Clone, Copy)]
enum Keep {
    All,
    Existing,
    /// A file that the master does not know cannot be cached.
    Known,
}

impl Keep {
    async fn path(self, files: &Files<'_>, location: String) -> Result<Option<GfsPath>, Error> {
        yield_now().await;
        let path = files.path(&location)?;
        let is_kept = match self {
            Keep::All => true,
            Keep::Existing => files.find(&path).await?.is_some(),
            Keep::Known => {
                let caller = files.fs.caller(files.principal);
                let status = files.fs.handle.read(|read| meta::status(read, &caller, &path)).await?;
                !matches!(status, Err(meta::Reject::NotFound(_)))
            }
        };
        Ok(is_kept.then_some(path))
    }
}

/// Splits paths into lists that each fit one job.
pub fn batches(paths: Vec<GfsPath>) -> Vec<Vec<GfsPath>> {
    let longest_bytes = paths.iter().map(|path| path.as_str().len()).max().unwrap_or(1);
    paths.chunks(JOB_PATHS_MAX.min(JOB_PATH_BYTES_MAX / longest_bytes)).map(<[GfsPath]>::to_vec).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_table_is_split_into_jobs() {
        let sizes = |path: &str, count| {
            batches(vec![GfsPath::parse(path).unwrap(); count]).iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert!(sizes("/f", 0).is_empty());
        assert_eq!(sizes("/f", JOB_PATHS_MAX + 1), [JOB_PATHS_MAX, 1]);
        let fitting = JOB_PATH_BYTES_MAX / 200;
        assert_eq!(sizes(&"/directory".repeat(20), fitting + 1), [fitting, 1]);
    }
}
