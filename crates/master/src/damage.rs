//! Finds files with data loss: the only copy of a block is corrupt or missing.

use crate::driver::Handle;
use crate::error::Error;
use crate::shared::Shared;
use crate::shared::yielding::ENTRIES_PER_STEP;
use crate::workers::registry::Worker;
use bytes::Bytes;
use meta::{Family, Inode, Record as _};
use proto::admin::DamagedFile;
use std::collections::BTreeSet;
use types::{BlockId, ContainerId, PersistenceState, WorkerId, WriteType};

/// Maximum number of files in one response.
const MAX_LISTED_FILES: usize = 10_000;

/// Returns the files that have lost data: those with blocks that workers report as corrupt, and those that the last
/// scan found without a copy. Costs one metastore lookup per file.
pub fn damaged_files(shared: &Shared) -> Result<Vec<DamagedFile>, Error> {
    let damaged: Vec<(WorkerId, BlockId)> = {
        let registry = shared.registry.lock();
        registry.list().flat_map(|worker| worker.damaged().keys().map(|block| (worker.id, *block))).collect()
    };
    // A block that cannot be opened is both corrupt and missing from the location table.
    let corrupt: BTreeSet<ContainerId> = damaged.iter().map(|(_, block)| block.container()).collect();
    let files = damaged.into_iter().filter_map(|(worker, block)| damaged_file(shared, worker, block).transpose());
    let last_scan = shared.statistics.lock().last.clone();
    let without_copy = last_scan.iter().flat_map(|stats| &stats.without_copy).filter(|it| !corrupt.contains(it));
    let without_copy = without_copy.filter_map(|container| file_without_copy(shared, *container).transpose());
    files.chain(without_copy).take(MAX_LISTED_FILES).collect()
}

/// Returns some paths and the number of the files that lack a block which `workers` may hold. Cost: reads every inode.
pub async fn files_only_on(handle: &Handle, workers: &[WorkerId]) -> Result<(Vec<String>, u64), Error> {
    let (shared, mut paths, mut count, mut from) = (&handle.shared, Vec::new(), 0, Bytes::new());
    let is_lost = |id: &WorkerId| shared.registry.lock().get(*id).is_none_or(Worker::has_unknown_blocks);
    let lost: Vec<WorkerId> = workers.iter().copied().filter(is_lost).collect();
    loop {
        let page = handle.read(|read| read.scan(Family::Edges, &from, meta::KEYS_END, ENTRIES_PER_STEP)).await?;
        let Some((last, _)) = page.last() else { return Ok((paths, count)) };
        from = meta::key_after(last);
        for (_, record) in &page {
            let inode = Inode::decode(record)?;
            let is_only_there = match missing_block(shared, &inode) {
                Some(_) if may_hold(&lost, &inode) => true,
                // The locations of a stopped worker are still known.
                missing => missing_block_without(shared, &inode, workers) != missing,
            };
            if !is_only_there {
                continue;
            }
            // A deleted file stays among the inodes until it is collected.
            let Some(status) = shared.read_any(|read| meta::by_container(read, inode.container))? else { continue };
            count += 1;
            if paths.len() < MAX_LISTED_FILES {
                paths.push(status.spot.path.to_string());
            }
        }
        shared.yield_queue.yield_step().await;
    }
}

/// Returns whether one of the `lost` workers may have blocks of the file. The log records all holders only for an
/// ASYNC_THROUGH file. For others it has just the copies that jobs and drains made.
fn may_hold(lost: &[WorkerId], inode: &Inode) -> bool {
    let file = inode.file().filter(|file| file.write_type == WriteType::AsyncThrough && !file.locations.is_empty());
    let mut holders = file.iter().flat_map(|file| &file.locations).flat_map(|(_, holders)| holders);
    (file.is_none() && !lost.is_empty()) || holders.any(|holder| lost.contains(holder))
}

/// Returns the first block of a complete, unpersisted file that no live worker holds, if there is one.
pub fn missing_block(shared: &Shared, inode: &Inode) -> Option<BlockId> {
    missing_block_without(shared, inode, &[])
}

fn missing_block_without(shared: &Shared, inode: &Inode, ignored: &[WorkerId]) -> Option<BlockId> {
    let file = inode.file().filter(|file| file.complete && file.persistence != PersistenceState::Persisted)?;
    let blocks = file.length.div_ceil(file.block_bytes.max(1));
    if blocks == 0 {
        return None;
    }
    let mut replicas = shared.locations.of(inode.container);
    replicas.retain(|(_, worker, _)| !ignored.contains(worker));
    let index = (0..blocks).find(|block| replicas.binary_search_by_key(block, |(index, ..)| *index).is_err())?;
    inode.container.block(index)
}

fn file_without_copy(shared: &Shared, container: ContainerId) -> Result<Option<DamagedFile>, Error> {
    let Some(status) = shared.read_any(|read| meta::by_container(read, container))? else { return Ok(None) };
    let (resolved, missing) = (&status.spot, missing_block(shared, &status.spot.inode));
    let Some((file, block)) = resolved.inode.file().zip(missing) else { return Ok(None) };
    Ok(Some(DamagedFile {
        path: resolved.path.as_str().to_owned(),
        offset: block.index() * file.block_bytes,
        block: block.to_wire().cast_unsigned(),
        ..DamagedFile::default()
    }))
}

/// Returns the file that loses data because this worker's copy of `block` is corrupt. Returns None if the file was
/// deleted, or if an under store or another worker has the block.
pub fn damaged_file(shared: &Shared, worker: WorkerId, block: BlockId) -> Result<Option<DamagedFile>, Error> {
    let container = block.container();
    let Some(status) = shared.read_any(|read| meta::by_container(read, container))? else { return Ok(None) };
    let resolved = &status.spot;
    let Some(file) = resolved.inode.file().filter(|file| file.persistence != PersistenceState::Persisted) else {
        return Ok(None);
    };
    if !intact_copies(shared, worker, block, |_| true).is_empty() {
        return Ok(None);
    }
    let registry = shared.registry.lock();
    let found = registry.get(worker).and_then(|worker| Some((worker, worker.damaged().get(&block)?)));
    Ok(found.map(|(worker, offset)| DamagedFile {
        path: resolved.path.as_str().to_owned(),
        offset: block.index() * file.block_bytes + offset,
        block: block.to_wire().cast_unsigned(),
        host: worker.host.clone(),
        rpc_port: u32::from(worker.rpc_port),
    }))
}

/// Returns the `host:port` of the other workers that hold the block and have not reported it as corrupt, in
/// ascending order of their cached bytes.
pub fn intact_copies(
    shared: &Shared,
    worker: WorkerId,
    block: BlockId,
    filter: impl Fn(&Worker) -> bool,
) -> Vec<String> {
    let mut replicas = shared.locations.of(block.container());
    replicas.retain(|(index, ..)| *index == block.index());
    replicas.sort_by_key(|(.., resident_bytes)| *resident_bytes);
    let others = replicas.iter().filter(|(_, holder, _)| *holder != worker);
    let registry = shared.registry.lock();
    let others = others.filter_map(|(_, other, _)| registry.get(*other));
    let intact = others.filter(|other| other.is_serving() && !other.damaged().contains_key(&block));
    intact.filter(|other| filter(other)).map(Worker::address).collect()
}
