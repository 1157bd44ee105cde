//! Retires the old name of a node that another client has renamed.
//!
//! `open` checks a node at its last known path. If that path followed a rename while the kernel still cached the old
//! name, an `open` of the old name would pass the check and miss the file that has taken its place.

use super::Vfs;
use super::cache::INVALIDATION_WAIT;
use crate::node::{Link, Node, State};
use client::files::Entry;
use fuser::INodeNo;
use std::sync::Arc;
use std::time::Instant;
use tokio::time::timeout;

impl Vfs {
    /// Returns the node for an entry that a lookup or a listing has found in `parent`, and counts one kernel reference.
    pub(super) fn remember_found(&self, parent: INodeNo, entry: Arc<Entry>, requested: Instant) -> Arc<Node> {
        // The kernel keeps only one name for a directory.
        if !entry.status.folder
            && let Some(known) = self.nodes.newest(entry.inode)
        {
            let mut state = known.state.lock();
            if let Some((old_parent, name)) = old_name(&state, &entry, requested)
                && (old_parent != parent || name != entry.status.path.file_name())
            {
                if state.handles == 0 && !state.is_editing {
                    state.link = Link::Superseded;
                } else {
                    // An open file keeps its node. The expiry may need the directory lock that this request holds.
                    drop(self.kernel.expire_names(vec![(old_parent, name)]));
                }
            }
        }
        self.nodes.remember(parent, entry, requested)
    }

    /// Makes the kernel look the node's name up again, if `entry` has another path.
    pub(super) async fn expire_old_name(&self, node: &Node, entry: &Entry, requested: Instant) {
        let name = old_name(&node.state.lock(), entry, requested);
        if let Some(name) = name {
            timeout(INVALIDATION_WAIT, self.kernel.expire_names(vec![name])).await.ok();
        }
    }
}

/// Returns the parent and the name of a node whose path `entry` is about to change.
fn old_name(state: &State, entry: &Entry, requested: Instant) -> Option<(INodeNo, String)> {
    let known = &state.entry.status.path;
    let is_comparable = state.link == Link::Current && !state.is_path_unverified && requested >= state.fetched;
    (is_comparable && *known != entry.status.path).then(|| (state.parent, known.file_name().to_owned()))
}
