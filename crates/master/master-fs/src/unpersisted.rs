//! Finds the files below a directory that exist only in the cache, before an operation drops their metadata.
//!
//! The scan runs concurrently with other requests. It is repeated if an entry was added to the tree or moved within it
//! meanwhile.

use super::walk::TreeWalk;
use master_driver::Handle;
use master_shared::error::Error;
use meta::{Inode, Reject};
use types::{ContainerId, GfsPath, InodeId, PersistenceState};

/// Maximum number of scans before the tree is reported as busy.
const MAX_SCANS: usize = 4;

/// The entries that the under store lacks.
#[derive(Default)]
pub struct Unpersisted {
    /// Files whose data is only in the cache, including files that are still being written.
    pub files: Tally,
    /// Symbolic links, which cannot be persisted.
    pub links: Tally,
}

/// A number of entries.
#[derive(Default)]
pub struct Tally {
    pub count: u64,
    /// One of the entries, or `None` if `count` is 0.
    pub example: Option<GfsPath>,
}

/// Counts the unpersisted files below `root`. Reads every loaded inode below `root`, and sends no store requests.
///
/// Fails with `Busy` if no such file is found but the tree keeps changing.
pub async fn find(handle: &Handle, root: InodeId) -> Result<Unpersisted, Error> {
    let Some(status) = handle.read(|read| meta::by_inode(read, root)).await? else { return Ok(Unpersisted::default()) };
    let path = status.spot.path;
    for _ in 0..MAX_SCANS {
        let first_new = next_container(handle);
        let (found, is_complete) = scan(handle, root, &path).await?;
        if found.files.count + found.links.count > 0 || (is_complete && !has_new_file(handle, &path, first_new).await?)
        {
            return Ok(found);
        }
    }
    let message =
        format!("{path} keeps changing while it is checked for unpersisted files; stop its writers and retry");
    Err(Reject::Busy(message).into())
}

/// Counts the unpersisted files once. Also returns false if an entry left a directory before the scan had finished that
/// directory, because the entry may now be in one that was scanned earlier.
async fn scan(handle: &Handle, top: InodeId, path: &GfsPath) -> Result<(Unpersisted, bool), Error> {
    let started = handle.shared.applied();
    let (mut found, mut is_complete) = (Unpersisted::default(), true);
    let mut walk = TreeWalk::new(handle);
    walk.enter(path.clone(), top);
    while let Some(page) = walk.next_page().await? {
        for (name, child) in &page.entries {
            if child.is_directory() {
                walk.enter(page.path.child(name), child.id);
            } else if is_only_cached(child) {
                let tally = if child.extension().symlink.is_some() { &mut found.links } else { &mut found.files };
                tally.count += 1;
                tally.example.get_or_insert_with(|| page.path.child(name));
            }
        }
        if page.is_last {
            let status = handle.read(|read| meta::by_inode(read, page.directory)).await?;
            let removed_at =
                status.and_then(|status| status.spot.inode.directory().map(|directory| directory.removed_at));
            is_complete &= removed_at.is_some_and(|index| index <= started);
        }
    }
    Ok((found, is_complete))
}

/// Returns whether an unpersisted file was created below `root` with a container id of at least `first`.
async fn has_new_file(handle: &Handle, top: &GfsPath, first: ContainerId) -> Result<bool, Error> {
    let (mut container, mut since_yield) = (first, 0);
    while container < next_container(handle) {
        let status = handle.read(|read| meta::by_container(read, container)).await?;
        if status.is_some_and(|status| status.spot.path.is_within(top) && is_only_cached(&status.spot.inode)) {
            return Ok(true);
        }
        handle.shared.yield_queue.yield_after(1, &mut since_yield).await;
        container.0 += 1;
    }
    Ok(false)
}

fn next_container(handle: &Handle) -> ContainerId {
    handle.shared.counters().map(|counters| counters.next_container).unwrap_or_default()
}

fn is_only_cached(inode: &Inode) -> bool {
    !inode.is_in_store() && inode.file().is_some_and(|file| file.persistence != PersistenceState::Lost)
}
