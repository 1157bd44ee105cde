//! Reads many small files with few requests.

use super::batch::{Part, read_parts};
use crate::guard::Guard;
use crate::op::batch::PathResult;
use crate::op::status::Freshness;
use crate::{FileStatus, FileSystem, Reader, Result};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, Stream, StreamExt};
use proto::grpc::file::GetStatusBatchPRequest;
use std::collections::HashMap;
use std::sync::Arc;
use types::{ErrorKind, GfsPath};

/// Maximum number of files in one status request.
const BATCH_FILES: usize = 128;
/// The next batch is read while the caller consumes the previous one.
const PARALLEL_BATCHES: usize = 2;
/// Maximum number of files that are looked up individually at once.
const PARALLEL_OPENS: usize = 8;

impl FileSystem {
    /// Reads many small files. Yields one result per path, in input order, with the errors of [`FileSystem::open`] and
    /// [`Reader::read_at`]. Holds up to 256 files in memory.
    ///
    /// Cost per 128 files: one request to the master, and one to each worker for all its files of at most 256 KiB.
    /// Larger files are read individually. While no master responds, each file waits as [`FileSystem::open`] does,
    /// eight at a time.
    pub fn read_many<S>(&self, paths: S) -> impl Stream<Item = PathResult<Bytes>> + Send + use<S>
    where
        S: Stream<Item = GfsPath> + Send + 'static,
    {
        self.read_many_guarded(paths, None)
    }

    /// Like [`FileSystem::read_many`], and tells `guard` which versions were served.
    #[doc(hidden)]
    pub fn read_many_guarded<S>(
        &self,
        paths: S,
        guard: Option<Arc<Guard>>,
    ) -> impl Stream<Item = PathResult<Bytes>> + Send + use<S>
    where
        S: Stream<Item = GfsPath> + Send + 'static,
    {
        let fs = self.clone();
        paths
            .ready_chunks(BATCH_FILES)
            .map(move |paths| read_batch(fs.clone(), paths, guard.clone()))
            .buffered(PARALLEL_BATCHES)
            .flat_map(stream::iter)
    }

    /// Reads open files in full, with one request to each worker for the small ones.
    #[doc(hidden)]
    pub fn read_whole<'a>(&'a self, files: &[&'a Reader]) -> BoxFuture<'a, Vec<Result<Bytes>>> {
        let parts: Vec<Part> =
            files.iter().map(|file| Part { file: file.current(), range: 0..file.status().length }).collect();
        Box::pin(async move { read_parts(self, &parts).await })
    }

    /// Looks up `paths` with one request. The caller must look up any that are missing from the result individually.
    #[doc(hidden)]
    pub async fn statuses(&self, paths: &[GfsPath]) -> Result<HashMap<GfsPath, FileStatus>> {
        self.statuses_with(paths, Freshness::configured(self.config())).await
    }

    /// Like [`FileSystem::statuses`], with explicit freshness.
    #[doc(hidden)]
    pub async fn statuses_with(&self, paths: &[GfsPath], freshness: Freshness) -> Result<HashMap<GfsPath, FileStatus>> {
        let request = GetStatusBatchPRequest {
            paths: paths.iter().map(ToString::to_string).collect(),
            options: Some(freshness.open_options()),
            request_id: None,
        };
        let subject = format!("{} files", paths.len());
        let mut response = match self.shared.master.call("read the status of", &subject, request).await {
            Ok(response) => response,
            // The master is too old, or the response would be too large.
            Err(error) if matches!(error.kind(), ErrorKind::Unimplemented | ErrorKind::Invalid) => {
                return Ok(HashMap::new());
            }
            Err(error) => return Err(error),
        };
        response.file_infos.iter_mut().for_each(|info| self.shared.grants.extract(info));
        let known = response.file_infos.into_iter().map(FileStatus::from_wire);
        known.map(|status| status.map(|status| (status.path.clone(), status))).collect()
    }
}

fn read_batch(
    fs: FileSystem,
    paths: Vec<GfsPath>,
    guard: Option<Arc<Guard>>,
) -> BoxFuture<'static, Vec<PathResult<Bytes>>> {
    Box::pin(async move {
        let mut known = match fs.statuses(&paths).await {
            Ok(known) => known,
            Err(error) => {
                tracing::debug!(%error, "batch lookup failed; looking up files individually");
                HashMap::new()
            }
        };
        let open = |path: &GfsPath| {
            let (fs, path, status) = (fs.clone(), path.clone(), known.remove(path));
            async move {
                match status {
                    Some(status) => fs.open_status(status),
                    // An individual lookup reports why the file was missing.
                    None => fs.open(&path).await,
                }
            }
        };
        let opening: Vec<_> = paths.iter().map(open).collect();
        let readers: Vec<Result<Reader>> = stream::iter(opening).buffered(PARALLEL_OPENS).collect().await;
        let opened: Vec<&Reader> = readers.iter().flatten().collect();
        let mut results = fs.read_whole(&opened).await.into_iter();
        let guard = guard.as_deref();
        let content = |reader: Result<Reader>| {
            let reader = reader?;
            results.next().expect("each open file has a result").inspect(|_| record_read(guard, &reader))
        };
        let refreshed = |(path, content): PathResult<Bytes>| async {
            let content = match content {
                Err(error) if error.is_stale() => Box::pin(read_again(&fs, &path, guard)).await,
                content => content,
            };
            (path, content)
        };
        let contents: Vec<_> = paths.into_iter().zip(readers.into_iter().map(content)).map(refreshed).collect();
        stream::iter(contents).buffered(PARALLEL_OPENS).collect().await
    })
}

/// Reads the current version of a file whose object was overwritten.
async fn read_again(fs: &FileSystem, path: &GfsPath, guard: Option<&Guard>) -> Result<Bytes> {
    let reader = fs.open(path).await?;
    reader.read_at(0, u64::MAX).await.inspect(|_| record_read(guard, &reader))
}

fn record_read(guard: Option<&Guard>, reader: &Reader) {
    if let Some(guard) = guard {
        guard.record_read(reader.status());
    }
}
