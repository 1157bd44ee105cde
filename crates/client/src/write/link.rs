//! Asks the workers that cache the base of an append to hand its blocks over.

use crate::cluster::workers::LiveWorkers;
use crate::{FileStatus, FileSystem, transport};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;
use types::{FileId, WorkerId};

/// How long a commit waits for the workers. A worker that needs longer continues on its own.
const LINK_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of blocks at the end of a file that may be cached although the master has no report of them yet.
const UNREPORTED_BLOCKS_MAX: usize = 16;

/// Makes the cached blocks of `base` belong to `draft`, whose upload through `uploader` is complete. If the draft
/// `is_cached` already, they are dropped instead. A failure only leaves the draft's blocks uncached.
pub(crate) async fn link_blocks(
    fs: &FileSystem,
    base: &FileStatus,
    draft: FileId,
    uploader: Option<WorkerId>,
    is_cached: bool,
) {
    let workers = &fs.shared.workers;
    let path = base.path.as_str();
    let Ok(live) = workers.live(&fs.shared.master, "write", path).await else { return };
    let mut holders = holders(&live, base);
    holders.extend(uploader.filter(|_| !is_cached));
    let reachable =
        live.members.iter().filter(|worker| holders.contains(&worker.worker) && !workers.is_avoided(worker.worker));
    let link = |worker| async move {
        if let Err(status) = workers.call(worker, |service| transport::link_blocks(service, draft, is_cached)).await {
            tracing::debug!(path, why = status.message(), "a worker cannot keep its blocks for the append");
        }
    };
    timeout(LINK_TIMEOUT, join_all(reachable.map(link))).await.ok();
}

fn holders(live: &LiveWorkers, file: &FileStatus) -> BTreeSet<WorkerId> {
    let reported = file.blocks.iter().flat_map(|block| &block.locations).map(|location| location.worker);
    let unreported = file.blocks.iter().rev().take(UNREPORTED_BLOCKS_MAX).filter(|block| block.locations.is_empty());
    let placed = unreported.flat_map(|block| live.targets(block.block, 1, |_| true)).map(|worker| worker.worker);
    reported.chain(placed).collect()
}
