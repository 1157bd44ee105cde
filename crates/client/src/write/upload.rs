//! Chooses the worker that relays a file to the under store, and opens a stream to it.

use super::block;
use super::worker_stream::{self, Admission, WorkerStream};
use crate::transport::{Destination, Upload, WriteTarget};
use crate::{Error, FileStatus, FileSystem, Result, WorkerStatus};
use types::{WorkerId, WriteType};

/// Opens the upload of `file` through a random healthy worker.
///
/// CACHE_THROUGH prefers the worker that is to cache the first block, which is usually the only one. That worker can
/// cache the data as it passes, so the client sends it only once.
pub(super) async fn open(
    fs: &FileSystem,
    file: &FileStatus,
    destination: &Destination,
    write_type: WriteType,
) -> Result<WorkerStream> {
    let preferred = match file.file.container().block(0) {
        Some(first) if write_type == WriteType::CacheThrough => {
            block::preferred_worker(fs, file.path.as_str(), first).await?
        }
        _ => None,
    };
    open_preferring(fs, file, destination, preferred).await
}

/// Opens an upload of `file` that the under store starts with a copy of `base`. Prefers a worker that caches the last
/// block of the base, because it can continue that block.
pub(super) async fn open_after(fs: &FileSystem, file: &FileStatus, base: &FileStatus) -> Result<WorkerStream> {
    let workers = &fs.shared.workers;
    let live = workers.live(&fs.shared.master, "write", file.path.as_str()).await?;
    let holder = base
        .blocks
        .last()
        .and_then(|last| live.stored_sources(last, 1, |id| workers.is_avoided(id)).into_iter().next());
    open_preferring(fs, file, &Destination::Append(file.file.container()), holder.map(|holder| holder.worker)).await
}

async fn open_preferring(
    fs: &FileSystem,
    file: &FileStatus,
    destination: &Destination,
    preferred: Option<WorkerId>,
) -> Result<WorkerStream> {
    let workers = &fs.shared.workers;
    let path = file.path.as_str();
    let live = workers.live(&fs.shared.master, "write", path).await?;
    let mut candidates: Vec<&WorkerStatus> = live.members.iter().collect();
    let random_index = usize::try_from(fs.operation_id().0 % 1_000_000_007).unwrap_or(0) % candidates.len().max(1);
    candidates.rotate_left(random_index);
    let rank = |it: &&WorkerStatus| {
        (workers.is_avoided(it.worker), it.virtual_nodes == 0, Some(it.worker) != preferred, !live.is_near(it.worker))
    };
    candidates.sort_by_key(rank);
    let target = WriteTarget::Upload(Box::new(Upload {
        destination: destination.clone(),
        mount_id: file.mount_id,
        owner: file.owner.clone(),
        group: file.group.clone(),
        mode: file.mode,
    }));
    let candidates = candidates.into_iter().cloned();
    let (mut opened, failure) = worker_stream::open(fs, path, candidates, 1, &target, Admission::BeforeData).await;
    opened.pop().ok_or_else(|| failure.unwrap_or_else(|| Error::NoWorker { verb: "write", subject: path.to_owned() }))
}
