//! The official RPCs that report and retry failed persists. They cover the whole cluster, so only superusers may call
//! them.

use super::doctor::has_failed;
use futures::future::join_all;
use master_fs::FileSystem;
use master_shared::error::Error;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{Op, SchedulePersist};
use proto::grpc::file::*;
use types::{ContainerId, GfsPath, Principal};

/// Maximum files in one response. With the longest paths, the response stays below the message limit.
const PAGE_FILES: usize = 500;

/// Reports whether no file waits for its upload. Parked files count as waiting.
pub async fn check_done(fs: &FileSystem, principal: &Principal) -> Result<CheckPersistenceDonePResponse, Error> {
    authorize(fs, principal)?;
    let first = fs.handle.read(|read| meta::persists(read, None, 1)).await?;
    Ok(CheckPersistenceDonePResponse { done: Some(first.is_empty()) })
}

pub async fn count_failed(
    fs: &FileSystem,
    principal: &Principal,
    request: CountFailedPersistencePRequest,
) -> Result<CountFailedPersistencePResponse, Error> {
    authorize(fs, principal)?;
    let (limit, mut count, mut after) = (limit(request.max_traverse_count), 0, None);
    loop {
        let (paths, next) = failed_page(fs, after, PAGE_FILES.min(limit - count)).await?;
        (count, after) = (count + paths.len(), next);
        if after.is_none() || count == limit {
            return Ok(CountFailedPersistencePResponse {
                traversed_count: count.try_into().ok(),
                traverse_finished: Some(after.is_none()),
            });
        }
    }
}

pub async fn list_failed(
    fs: &FileSystem,
    principal: &Principal,
    request: ListFailedPersistencePRequest,
) -> Result<ListFailedPersistencePResponse, Error> {
    authorize(fs, principal)?;
    let after = request.marker.filter(|marker| !marker.is_empty()).map(|marker| marker.parse().map(ContainerId));
    let after =
        after.transpose().map_err(|_| Error::Invalid("invalid marker; pass the previous next_marker".to_owned()))?;
    let (paths, next) = failed_page(fs, after, PAGE_FILES.min(limit(request.max_files_count))).await?;
    Ok(ListFailedPersistencePResponse {
        failed_files: paths.iter().map(ToString::to_string).collect(),
        truncated: Some(next.is_some()),
        next_marker: next.map(|container| container.0.to_string()),
    })
}

/// Makes every failed persist due now. A file whose conflict remains is parked again.
pub async fn retry_failed(fs: &FileSystem, principal: &Principal) -> Result<RetryFailedPersistencePResponse, Error> {
    authorize(fs, principal)?;
    let (mut effective, mut after) = (false, None);
    loop {
        let (paths, next) = failed_page(fs, after, PAGE_FILES).await?;
        let retry = |path| fs.submit(principal, None, Op::SchedulePersist(SchedulePersist { path, after_ms: 0 }));
        for result in join_all(paths.into_iter().map(retry)).await {
            match result {
                Ok(_) => effective = true,
                // The file was removed, or its namespace is read-only.
                Err(Error::Rejected(_)) => {}
                Err(error) => return Err(error),
            }
        }
        after = next;
        if after.is_none() {
            return Ok(RetryFailedPersistencePResponse { effective: Some(effective) });
        }
    }
}

/// Returns up to `limit` failed files, and the position to continue from if there are more.
async fn failed_page(
    fs: &FileSystem,
    mut after: Option<ContainerId>,
    limit: usize,
) -> Result<(Vec<GfsPath>, Option<ContainerId>), Error> {
    let mut paths = Vec::new();
    loop {
        let pending = fs.handle.read(|read| meta::persists(read, after, ENTRIES_PER_STEP)).await?;
        if pending.is_empty() {
            return Ok((paths, None));
        }
        for (container, persist) in pending {
            if has_failed(&persist)
                && let Some(file) = fs.handle.read(|read| meta::by_container(read, container)).await?
            {
                if paths.len() == limit {
                    return Ok((paths, after));
                }
                paths.push(file.spot.path);
            }
            after = Some(container);
        }
        fs.shared().yield_queue.yield_step().await;
    }
}

/// Converts a requested limit. An absent or non-positive value means no limit.
fn limit(requested: Option<i64>) -> usize {
    requested.and_then(|limit| limit.try_into().ok()).filter(|limit| *limit > 0).unwrap_or(usize::MAX)
}

fn authorize(fs: &FileSystem, principal: &Principal) -> Result<(), Error> {
    Ok(fs.caller(principal).check_superuser("inspect or retry all persists")?)
}
