//! Reads many files or ranges in one call. The result for each file is its data or an exception.

use crate::error::exception;
use crate::runtime::wait;
use crate::session::State;
use bytes::Bytes;
use client::files::{FileError, Result};
use client::{Error, FileSystem, Freshness, ReadRetry};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList};
use std::ops::Range;
use std::time::Duration;
use types::GfsPath;

/// The number of files whose ranges are read at once.
const PARALLEL_FILES: usize = 32;
/// How often a slow batch checks that the cluster has a leader.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The start and end of a Python slice. Negative offsets count from the end of the file.
pub type Slice = (i64, i64);

pub fn read_files<'py>(py: Python<'py>, session: &State, paths: &[String]) -> PyResult<Vec<Bound<'py, PyAny>>> {
    let State { fs, guard, .. } = session;
    let parsed: Vec<_> = paths.iter().map(|path| GfsPath::parse(path)).collect();
    let valid: Vec<GfsPath> = parsed.iter().flatten().cloned().collect();
    let reads = fs.with_read_retries().read_many_guarded(stream::iter(valid), Some(guard.clone()));
    let reads = reads.collect::<Vec<_>>().boxed();
    let mut contents = wait(py, while_masters_respond(fs, reads))?.into_iter();
    let results = parsed.into_iter().map(|path| {
        match path.map_err(Error::from).and_then(|_| contents.next().expect("each valid path has a result").1) {
            Ok(data) => PyBytes::new(py, &data).into_any(),
            Err(error) => exception_object(py, &FileError::from(error)),
        }
    });
    Ok(results.collect())
}

pub fn read_slices<'py>(
    py: Python<'py>,
    session: &State,
    files: Vec<(String, Vec<Slice>)>,
) -> PyResult<Vec<Bound<'py, PyAny>>> {
    let retry = session.fs.with_read_retries().read_retry();
    let reads = files.into_iter().map(|(path, slices)| read_file_slices(session, &retry, path, slices));
    let reads = stream::iter(reads).buffered(PARALLEL_FILES).collect::<Vec<_>>().boxed();
    let results = wait(py, while_masters_respond(&session.fs, reads))?.into_iter().map(|result| match result {
        Ok(parts) => PyList::new(py, parts.iter().map(|part| PyBytes::new(py, part))).map(Bound::into_any),
        Err(error) => Ok(exception_object(py, &error)),
    });
    results.collect()
}

fn read_file_slices<'a>(
    session: &'a State,
    retry: &'a ReadRetry,
    path: String,
    slices: Vec<Slice>,
) -> BoxFuture<'a, Result<Vec<Bytes>>> {
    Box::pin(async move {
        let reader = session.fs.open(&GfsPath::parse(&path)?).await?;
        let ranges = resolve(&slices, reader.status().length);
        let parts = retry.run(|| reader.read_ranges(&ranges)).await?;
        session.guard.record_read(reader.status());
        Ok(parts)
    })
}

fn resolve(slices: &[Slice], length: u64) -> Vec<Range<u64>> {
    let offset = |index: i64| match u64::try_from(index) {
        Ok(offset) => offset.min(length),
        Err(_) => length.saturating_add_signed(index),
    };
    slices.iter().map(|&(start, end)| offset(start)..offset(end).max(offset(start))).collect()
}

/// Fails a whole batch after one search for a leader, which each of its files would otherwise repeat.
async fn while_masters_respond<T>(fs: &FileSystem, reads: BoxFuture<'_, T>) -> Result<T> {
    let outage = async {
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            if let Err(error @ Error::NoMaster { .. }) = fs.status_with(&GfsPath::root(), Freshness::KNOWN).await {
                return FileError::from(error);
            }
        }
    };
    tokio::select! {
        results = reads => Ok(results),
        error = outage => Err(error),
    }
}

pub fn exception_object<'py>(py: Python<'py>, error: &FileError) -> Bound<'py, PyAny> {
    exception(py, error).into_value(py).into_bound(py).into_any()
}
