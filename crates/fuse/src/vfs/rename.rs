//! `rename`, including that of open files and their parents.

use super::Vfs;
use crate::edit::{Edit, Editor};
use crate::error::{Result, errno};
use crate::handle::Handle;
use crate::node::Link;
use crate::process::Caller;
use client::files::{Entry, Existing};
use fuser::{Errno, INodeNo};
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Instant;
use types::GfsPath;

impl Vfs {
    pub async fn rename(
        &self,
        caller: Caller,
        (old_parent, old_name): (INodeNo, &OsStr),
        (new_parent, new_name): (INodeNo, &OsStr),
        existing: Existing,
    ) -> Result<()> {
        let (old_parent, new_parent) = (self.node(caller, old_parent).await?, self.node(caller, new_parent).await?);
        let (from, to) = (
            self.child_path(caller, &old_parent, old_name).await?,
            self.child_path(caller, &new_parent, new_name).await?,
        );
        self.check_locks_of(caller).await?;
        let files = self.files_for_change(caller);
        let source = match files.entry(&from).await.map_err(errno) {
            // The master knows whether the previous daemon has renamed it.
            Err(Errno::ENOENT) if caller.is_resent => {
                files.rename(&from, &to, existing).await.map_err(errno)?;
                let replaced = self.open_nodes(|handle| handle.node.path() == to);
                replaced.iter().for_each(|handle| self.mark_unlinked(&handle.node));
                return Ok(());
            }
            source => source?,
        };
        Box::pin(self.verify_for_removal(caller, &to)).await?;

        let affected = self.open_nodes(|handle| {
            let (path, is_writer) = (handle.node.path(), handle.open.is_writable && handle.check().is_ok());
            handle.node.link() == Link::Current && (path == to || (is_writer && path.is_within(&from)))
        });
        let (mut locks, mut replaced) = (Vec::new(), Vec::new());
        for handle in &affected {
            let mut content = handle.node.content.write().await;
            if handle.node.path() == to {
                self.preserve(handle, &mut content).await;
                replaced.push(&handle.node);
            } else if content.edit.as_ref().is_some_and(|edit| self.commits_before_rename(caller, handle, edit, &from))
            {
                Editor::of(self, handle, &mut content).commit().await?;
            }
            locks.push(content);
        }

        self.moving.send_modify(|moving| moving.push(from.clone()));
        let renamed = files.rename(&from, &to, existing).await.map_err(errno);
        if renamed.is_ok() {
            replaced.into_iter().for_each(|node| self.mark_unlinked(node));
            self.record_move(caller, &source, new_parent.id, &to).await;
        }
        self.moving.send_modify(|moving| moving.retain(|path| *path != from));
        // `mv` now copies the file, and should get its current version.
        if renamed == Err(Errno::EXDEV) && !source.status.folder {
            Box::pin(self.current_entry(caller, &from)).await.ok();
        }
        old_parent.invalidate();
        new_parent.invalidate();
        renamed
    }

    /// A stream is bound to its path, and a crash must not leave an empty file in place of the target. A rewrite,
    /// however, is complete only if its own writer renames it.
    fn commits_before_rename(&self, caller: Caller, handle: &Handle, edit: &Edit, from: &GfsPath) -> bool {
        let is_by_writer = || handle.node.path() == *from && edit.was_changed_by(self.processes.status(caller).process);
        edit.is_unspooled() || !edit.is_rewrite() || is_by_writer()
    }

    async fn record_move(&self, caller: Caller, source: &Entry, parent: INodeNo, to: &GfsPath) {
        if source.status.folder {
            self.nodes.move_children(&source.status.path, to);
        }
        let Some(node) = self.nodes.newest(source.inode) else { return };
        let is_open = {
            let mut state = node.state.lock();
            state.parent = parent;
            state.move_to(to.clone());
            state.handles > 0
        };
        // getattr does not refresh files that have changes.
        let requested = Instant::now();
        if is_open && let Ok(entry) = self.client(caller).files().entry(to).await {
            node.update(&Arc::new(entry), requested);
        }
    }
}
