//! Finds the path of a node.
//!
//! The kernel names inodes, but the master changes paths. Another client may have renamed a node and reused its path,
//! so every change first asks the master where the inode is.

use super::{Vfs, utf8};
use crate::error::{Result, errno, inode_errno};
use crate::node::{Link, Node};
use crate::process::Caller;
use client::files::{Entry, Lookup, Reason};
use client::{FileSystem, Freshness};
use fuser::{Errno, INodeNo};
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Instant;
use types::{GfsPath, Name};

/// Makes requests wait for the outcome of a rename or removal at a path, until it is dropped.
pub(super) struct Unsettled<'a> {
    vfs: &'a Vfs,
    path: &'a GfsPath,
}

impl Drop for Unsettled<'_> {
    fn drop(&mut self) {
        self.vfs.moving.send_modify(|moving| {
            // Another request may have marked the same path.
            if let Some(position) = moving.iter().position(|path| path == self.path) {
                moving.swap_remove(position);
            }
        });
    }
}

impl Vfs {
    pub(super) fn unsettle<'a>(&'a self, path: &'a GfsPath) -> Unsettled<'a> {
        self.moving.send_modify(|moving| moving.push(path.clone()));
        Unsettled { vfs: self, path }
    }

    /// Returns the last known path of a node, once no local rename or removal affects it.
    pub(super) async fn settled_path(&self, node: &Node) -> GfsPath {
        let is_settled = |moving: &Vec<GfsPath>| !moving.iter().any(|source| node.path().is_within(source));
        drop(self.moving.subscribe().wait_for(is_settled).await);
        node.path()
    }

    /// Refreshes a node and returns its current path. Errors: `ESTALE` if it was removed or has left the mount.
    pub async fn locate(&self, fs: &FileSystem, node: &Node) -> Result<GfsPath> {
        Ok(self.locate_entry(fs, node).await?.status.path.clone())
    }

    /// Like [`Vfs::locate`], but returns the inode's current entry, which may be of another generation than the node.
    pub async fn locate_entry(&self, fs: &FileSystem, node: &Node) -> Result<Arc<Entry>> {
        self.settled_path(node).await;
        if node.id == INodeNo::ROOT {
            return Ok(node.entry());
        }
        let requested = Instant::now();
        let entry = match find_inode(fs, node).await {
            Ok(entry) => Arc::new(entry),
            Err(error) => {
                if error.reason() == Reason::NotFound {
                    self.mark_removed(node);
                }
                return Err(inode_errno(error));
            }
        };
        if !node.is_inode_of(&entry) || !entry.status.path.is_within(&self.config.root) {
            return Err(Errno::ESTALE);
        }
        self.expire_old_name(node, &entry, requested).await;
        node.update(&entry, requested);
        Ok(entry)
    }

    /// Records that another client has removed the file.
    pub(super) fn mark_removed(&self, node: &Node) {
        let mut state = node.state.lock();
        if state.link != Link::Unlinked {
            state.link = Link::Removed;
        }
    }

    /// Returns the verified path of a directory.
    ///
    /// Errors: `ESTALE` once if it has moved. The kernel's retry finds the new directory if the caller gave a
    /// path, and the moved one if it gave a descriptor.
    pub(super) async fn directory_path(&self, caller: Caller, directory: &Node) -> Result<GfsPath> {
        let (known, is_known) = (self.settled_path(directory).await, !directory.state.lock().is_path_unverified);
        let current = self.locate(&self.client(caller), directory).await?;
        if current == known || !is_known { Ok(current) } else { Err(Errno::ESTALE) }
    }

    /// Returns the path of a name that is about to change, once no local rename or removal affects it.
    pub(super) async fn child_path(&self, caller: Caller, parent: &Node, name: &OsStr) -> Result<GfsPath> {
        let path = join(&self.directory_path(caller, parent).await?, name)?;
        // The kernel no longer locks the directory for a request whose caller has died.
        drop(self.moving.subscribe().wait_for(|moving| !moving.contains(&path)).await);
        Ok(path)
    }

    /// Returns the path of a name to look up, and follows a parent that has moved.
    pub(super) async fn located_child_path(&self, caller: Caller, parent: &Node, name: &OsStr) -> Result<GfsPath> {
        join(&self.locate(&self.client(caller), parent).await?, name)
    }

    /// Returns the path of a name to look up, and trusts the parent's path for the entry timeout.
    pub(super) async fn cached_child_path(&self, caller: Caller, parent: &Node, name: &OsStr) -> Result<GfsPath> {
        let timeout = self.config.options.entry_timeout(&parent.entry());
        let is_recent = {
            let state = parent.state.lock();
            state.fetched.elapsed() < timeout && !state.is_path_unverified
        };
        if is_recent {
            join(&self.settled_path(parent).await, name)
        } else {
            join(&self.directory_path(caller, parent).await?, name)
        }
    }
}

/// Looks a node up by its inode, or else at its last known path, which needs no permission to list its directory.
async fn find_inode(fs: &FileSystem, node: &Node) -> client::files::Result<Entry> {
    let files = fs.files();
    match files.entry_by_inode(node.inode).await {
        Err(error) if error.reason() == Reason::Denied => {
            let lookup = Lookup { freshness: Some(Freshness::KNOWN), ..Lookup::default() };
            let found = Box::pin(files.entry_with(&node.path(), lookup)).await;
            found.ok().filter(|entry| entry.inode == node.inode).ok_or(error)
        }
        found => found,
    }
}

fn join(directory: &GfsPath, name: &OsStr) -> Result<GfsPath> {
    directory.join(&Name::new(utf8(name)?).map_err(errno)?).map_err(errno)
}
