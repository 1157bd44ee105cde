//! Finds the files that would be lost together with some workers.

use bytes::Bytes;
use master_driver::Handle;
use master_shared::damage::{MAX_LISTED_FILES, missing_block, missing_block_without};
use master_shared::error::Error;
use master_shared::workers::registry::Worker;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{Family, Inode, Record as _};
use types::{WorkerId, WriteType};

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
