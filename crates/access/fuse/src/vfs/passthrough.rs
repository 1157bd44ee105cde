//! Kernel passthrough: reads go straight to the local worker's block file.

use super::Vfs;
use crate::budget::CHUNK_BYTES;
use crate::kernel::Connection;
use crate::node::Node;
use client::{FileSystem, LocalCopy, VerifiedCopy};
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The passthrough state of a node.
#[derive(Default)]
pub(crate) struct Passthrough {
    pub(super) backing: Option<Arc<Backing>>,
    verified: Option<VerifiedCopy>,
}

/// A block file that is registered with the kernel, and leased from the worker.
pub(crate) struct Backing {
    pub id: u32,
    kernel: Connection,
    /// The lease ends with the daemon. The kernel keeps the data even if the worker then evicts the block.
    _copy: Option<LocalCopy>,
}

impl Backing {
    pub fn restore(kernel: &Connection, id: u32) -> Backing {
        Backing { id, kernel: kernel.clone(), _copy: None }
    }
}

impl Drop for Backing {
    fn drop(&mut self) {
        self.kernel.close_backing(self.id);
    }
}

impl Vfs {
    /// Returns the backing file for a new handle, or `None` if the daemon has to serve its reads.
    pub(super) async fn backing(&self, fs: &FileSystem, node: &Node, state: &mut Passthrough) -> Option<Arc<Backing>> {
        // The kernel requires all handles of an inode to have the same backing file, or none.
        if node.state.lock().handles == 0 && self.may_pass_through.load(Ordering::Relaxed) {
            let _memory = self.budget.copies.reserve(CHUNK_BYTES).await;
            let copy = fs.local_copy(node.entry().status.clone(), state.verified).await;
            state.verified = copy.as_ref().map(LocalCopy::verified);
            state.backing = copy.and_then(|copy| self.register(copy));
            node.state.lock().backing_id = state.backing.as_ref().map(|backing| backing.id);
        }
        self.metrics.passthrough_opens.inc_by(state.backing.is_some().into());
        state.backing.clone()
    }

    pub fn disable_passthrough(&self, reason: &str) {
        if self.may_pass_through.swap(false, Ordering::Relaxed) {
            tracing::warn!("passthrough is unavailable, so the daemon serves all reads: {reason}");
        }
    }

    fn register(&self, copy: LocalCopy) -> Option<Arc<Backing>> {
        match self.kernel.open_backing(&copy) {
            Ok(id) => return Some(Arc::new(Backing { id, kernel: self.kernel.clone(), _copy: Some(copy) })),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                self.disable_passthrough("it needs CAP_SYS_ADMIN");
            }
            Err(error) => tracing::debug!(%error, "the kernel refused a backing file"),
        }
        None
    }
}
