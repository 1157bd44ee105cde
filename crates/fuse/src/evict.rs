//! Keeps the node table within its budget.
//!
//! The daemon must remember a node until the kernel forgets it, which the kernel does by itself only under memory
//! pressure. The evictor asks it to forget idle nodes earlier.

use crate::budget::{length_of, to_u32};
use crate::nodes::Nodes;
use fuser::{INodeNo, Notifier};
use std::fs::File;
use std::io::{self, Write};
use std::time::Duration;

const FUSE_NOTIFY_PRUNE: u32 = 9;
const PRUNE_HEADER_BYTES: u32 = 32;
const BATCH: usize = 512;
/// Time for the kernel's forget messages to arrive before the next round.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Evictor {
    pub device: File,
    pub notifier: Notifier,
}

impl Evictor {
    pub async fn run(&self, nodes: &Nodes) {
        loop {
            nodes.nearly_full.notified().await;
            tokio::task::block_in_place(|| nodes.victims().chunks(BATCH).for_each(|batch| self.evict(nodes, batch)));
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
    }

    fn evict(&self, nodes: &Nodes, ids: &[INodeNo]) {
        // This marks the nodes as used, so that those the kernel keeps are not chosen again at once.
        let victims: Vec<_> = ids.iter().filter_map(|id| nodes.get(*id).ok()).collect();
        if self.prune(ids).is_ok() {
            return;
        }
        for node in victims {
            let parent = node.state.lock().parent;
            if let Err(error) = self.notifier.inval_entry(parent, node.path().file_name().as_ref()) {
                tracing::debug!(path = %node.path(), %error, "cannot invalidate a name");
            }
        }
    }

    /// Sends a notification that `fuser` lacks. Unlike invalidation, it locks no directory and spares names that are
    /// in use. Older kernels reject it.
    fn prune(&self, ids: &[INodeNo]) -> io::Result<()> {
        let body: Vec<u8> = ids.iter().flat_map(|id| id.0.to_ne_bytes()).collect();
        let body_bytes = to_u32(length_of(&body));
        // fuse_out_header { len, error, unique }, then fuse_notify_prune_out { count, padding, spare }.
        let header = [PRUNE_HEADER_BYTES + body_bytes, FUSE_NOTIFY_PRUNE, 0, 0, body_bytes / 8, 0, 0, 0];
        (&self.device).write_all(&[header.map(u32::to_ne_bytes).as_flattened(), &body].concat())
    }
}
