//! Finds files with data loss: the only copy of a block is corrupt or missing.

use crate::Shared;
use crate::error::Error;
use crate::workers::registry::Worker;
use meta::Inode;
use proto::admin::DamagedFile;
use std::collections::BTreeSet;
use types::{BlockId, ContainerId, PersistenceState, WorkerId};

/// Maximum number of files in one response.
pub const MAX_LISTED_FILES: usize = 10_000;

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

/// Returns the first block of a complete, unpersisted file that no live worker holds, if there is one.
pub fn missing_block(shared: &Shared, inode: &Inode) -> Option<BlockId> {
    missing_block_without(shared, inode, &[])
}

/// Like [`missing_block`], but does not count the copies on the `ignored` workers.
pub fn missing_block_without(shared: &Shared, inode: &Inode, ignored: &[WorkerId]) -> Option<BlockId> {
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
/// ascending order of their cached bytes. Among equals, those in the zone of `worker` come last.
pub fn intact_copies(
    shared: &Shared,
    worker: WorkerId,
    block: BlockId,
    filter: impl Fn(&Worker) -> bool,
) -> Vec<String> {
    let mut replicas = shared.locations.of_block(block);
    let registry = shared.registry.lock();
    let zone_of = |id| registry.get(id).and_then(Worker::zone);
    replicas.sort_by_key(|(_, holder, resident_bytes)| (*resident_bytes, zone_of(*holder) == zone_of(worker)));
    let others = replicas.iter().filter(|(_, holder, _)| *holder != worker);
    let others = others.filter_map(|(_, other, _)| registry.get(*other));
    let intact = others.filter(|other| other.is_serving() && !other.damaged().contains_key(&block));
    intact.filter(|other| filter(other)).map(Worker::address).collect()
}
