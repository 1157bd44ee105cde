//! Keeps the node table within its budget.
//!
//! The daemon must remember a node until the kernel forgets it, which the kernel does by itself only under memory
//! pressure. The evictor asks it to forget idle nodes earlier.

use crate::mount_table::is_goosefs;
use crate::vfs::Vfs;
use fuser::INodeNo;
use std::cell::LazyCell;
use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use types::HostMount;

const BATCH: usize = 512;
/// Time for the kernel's forget messages to arrive before the next round.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) async fn run(vfs: Arc<Vfs>) {
    loop {
        vfs.nodes.nearly_full.notified().await;
        tokio::task::block_in_place(|| evict(&vfs, &vfs.nodes.victims()));
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

fn evict(vfs: &Vfs, ids: &[INodeNo]) {
    let mounted = LazyCell::new(mounted_paths);
    for batch in ids.chunks(BATCH) {
        // This marks the nodes as used, so that those the kernel keeps are not chosen again at once.
        let victims: Vec<_> = batch.iter().filter_map(|id| vfs.nodes.get(*id).ok()).collect();
        if vfs.kernel.prune(batch).is_ok() {
            continue;
        }
        for node in victims {
            let path = node.path();
            // Removing a name would detach the mounts on and below it, and uncover the files that they hide.
            if path.below(&vfs.config.root).is_some_and(|inside| mounted.contains(&Path::new("/").join(inside))) {
                continue;
            }
            let parent = node.state.lock().parent;
            if let Err(error) = vfs.kernel.invalidate_name(parent, path.file_name()) {
                tracing::debug!(%path, %error, "cannot invalidate a name");
            }
        }
    }
}

/// Returns the paths within GooseFS mounts that any visible process has as a mount point, and their ancestors.
///
/// A daemon may not see its own mount, so the paths in other GooseFS mounts count too.
fn mounted_paths() -> HashSet<PathBuf> {
    let mut paths = HashSet::new();
    for table in mount_tables() {
        for parent in table.iter().filter(|mount| is_goosefs(mount)) {
            let children = table.iter().filter(|mount| mount.parent_id == parent.id);
            for inside in children.filter_map(|child| child.mount_point.strip_prefix(&parent.mount_point).ok()) {
                paths.extend(parent.root.join(inside).ancestors().map(Path::to_owned));
            }
            // The table would show a root without a name as deleted, and so hide the path of a later mount point.
            paths.extend(parent.root.ancestors().map(Path::to_owned));
        }
    }
    paths
}

/// Reads the mount table of each visible process, but skips those that are known to be equal.
fn mount_tables() -> impl Iterator<Item = Vec<HostMount>> {
    let mut views = HashSet::new();
    // A table depends on the mount namespace and the root directory. Those of another user's process are hidden.
    let view =
        |process: &Path| Some([fs::read_link(process.join("ns/mnt")).ok()?, fs::read_link(process.join("root")).ok()?]);
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path());
    entries
        .filter(move |process| view(process).is_none_or(|view| views.insert(view)))
        .filter_map(|process| fs::read(process.join("mountinfo")).ok())
        .map(|table| HostMount::parse_table(&table))
}
