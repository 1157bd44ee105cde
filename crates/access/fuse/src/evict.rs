//! Keeps the node table within its budget.
//!
//! The daemon must remember a node until the kernel forgets it, which the kernel does by itself only under memory
//! pressure. The evictor asks it to forget idle nodes earlier.

use crate::vfs::Vfs;
use fuser::INodeNo;
use std::sync::Arc;
use std::time::Duration;

const BATCH: usize = 512;
/// Time for the kernel's forget messages to arrive before the next round.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) async fn run(vfs: Arc<Vfs>) {
    loop {
        vfs.nodes.nearly_full.notified().await;
        tokio::task::block_in_place(|| vfs.nodes.victims().chunks(BATCH).for_each(|batch| evict(&vfs, batch)));
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

fn evict(vfs: &Vfs, ids: &[INodeNo]) {
    // This marks the nodes as used, so that those the kernel keeps are not chosen again at once.
    let victims: Vec<_> = ids.iter().filter_map(|id| vfs.nodes.get(*id).ok()).collect();
    if vfs.kernel.prune(ids).is_ok() {
        return;
    }
    for node in victims {
        let parent = node.state.lock().parent;
        if let Err(error) = vfs.kernel.invalidate_name(parent, node.path().file_name()) {
            tracing::debug!(path = %node.path(), %error, "cannot invalidate a name");
        }
    }
}
