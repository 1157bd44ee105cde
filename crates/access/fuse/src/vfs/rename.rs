//! `rename`, including that of open files and their parents.

use super::Vfs;
use crate::edit::{Edit, Editor};
use crate::error::{Result, errno};
use crate::handle::Handle;
use crate::process::Caller;
use client::files::{Entry, Existing, Reason};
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
        let old_parent = self.node(caller, old_parent).await?;
        let new_parent = self.node(caller, new_parent).await?;
        let from = self.child_path(caller, &old_parent, old_name).await?;
        let to = self.child_path(caller, &new_parent, new_name).await?;
        self.check_locks_of(caller).await?;
        let files = self.files_for_change(caller);
        let source = match files.entry(&from).await.map_err(errno) {
            // The master knows whether the previous daemon has renamed it.
            Err(Errno::ENOENT) if caller.is_resent => {
                files.rename(&from, &to, existing).await.map_err(errno)?;
                self.find_removed_files(&to).await;
                self.nodes.move_children(&from, &to);
                return Ok(());
            }
            source => source?,
        };
        self.guard_rename(caller, &from, &to, existing).await?;
        // A name that only gets another file must stay in the listings that are under way.
        let adds_name = self.is_being_listed(&new_parent)
            && (matches!(existing, Existing::Refuse)
                || Box::pin(files.entry(&to)).await.is_err_and(|error| error.reason() == Reason::NotFound));

        // The path of an open file may be out of date, so the target is identified by its inode.
        let may_be_target = |handle: &Handle| handle.node.state.lock().is_path_unverified || handle.node.path() == to;
        let mut target = None;
        if !self.handles.matching(may_be_target).is_empty() {
            target = files.entry(&to).await.ok().map(|entry| entry.inode).filter(|inode| *inode != source.inode);
        }
        let affected = self.open_nodes(|handle| {
            let is_moved = handle.node.inode == source.inode || handle.node.path().is_within(&from);
            Some(handle.node.inode) == target || (is_moved && handle.open.is_writable && handle.check().is_ok())
        });
        let mut locks = Vec::new();
        let mut replaced = Vec::new();
        for handle in &affected {
            let mut content = handle.node.content.write().await;
            if Some(handle.node.inode) == target {
                self.preserve(handle, &mut content).await;
                replaced.push(&handle.node);
            } else if let Some(edit) = content.edit()
                && self.commits_before_rename(caller, handle, edit, &source)?
            {
                Editor::of(self, handle, &mut content).commit().await?;
            }
            // The lock is held until the end, because a draft that began meanwhile would stay at the old path.
            locks.push(content);
        }

        let mut unsettled = vec![self.unsettle(&from)];
        // The nodes below a directory move in batches, so their new paths are also unsettled until the end.
        if source.status.folder {
            unsettled.push(self.unsettle(&to));
        }
        // A person who has killed `mv` takes the rename for failed, and may remove or write its target. A running copy
        // still replaces that.
        let caller_died = Box::pin(async {
            self.interrupts.until_abandoned(caller).await;
            unsettled.push(self.unsettle(&to));
        });
        let renamed = if self.interrupts.is_abandoned(caller) {
            drop(caller_died);
            Err(Errno::EINTR)
        } else {
            files.rename_with_type(&from, &to, existing, gained_type(&source, &to), caller_died).await.map_err(errno)
        };
        // If the previous daemon has made the change, `source` is a newer file of that name.
        let was_done = caller.is_resent && files.entry(&to).await.is_ok_and(|entry| entry.inode != source.inode);
        if renamed.is_ok() && !was_done {
            self.guard.record_rename(&from, &to);
        }
        // A store's refusal of the last step fails a rename that has taken effect.
        if matches!(renamed, Err(Errno::EIO | Errno::EACCES)) || self.interrupts.is_abandoned(caller) {
            // The kernel keeps both names. A node that moved to its new path would lead an `open` of the old name
            // there, so the nodes learn of this rename as they do of another client's.
            let names = [(old_parent.id, &from), (new_parent.id, &to)];
            drop(self.kernel.expire_names(names.map(|(parent, path)| (parent, path.file_name().to_owned())).to_vec()));
        } else if renamed.is_ok() && !was_done {
            replaced.into_iter().for_each(|node| self.mark_unlinked(node));
            self.record_move(caller, &source, new_parent.id, &to).await;
        }
        drop(unsettled);
        if renamed.is_ok() && was_done {
            self.find_removed_files(&to).await;
        }
        // `mv` now copies the file, and should get its current version.
        if renamed == Err(Errno::EXDEV) && !source.status.folder {
            Box::pin(self.current_entry(caller, &from)).await.ok();
        }
        if renamed.is_ok() && adds_name {
            self.hide_from_listings(caller, &new_parent, &to);
        }
        old_parent.invalidate();
        new_parent.invalidate();
        renamed
    }

    /// A stream is bound to its path, and a crash must not leave an empty file in place of the target. A rewrite,
    /// however, is complete only if its own writer renames it. Errors: `EBUSY` for another's streaming rewrite.
    fn commits_before_rename(&self, caller: Caller, handle: &Handle, edit: &Edit, source: &Entry) -> Result<bool> {
        let is_by_writer =
            || handle.node.inode == source.inode && edit.was_changed_by(self.processes.status(caller).process);
        let commits = !edit.is_rewrite() || is_by_writer();
        if !commits && edit.is_unspooled() { Err(Errno::EBUSY) } else { Ok(commits) }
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

/// Returns the content type for a file that got none, because it was written under a temporary name.
fn gained_type(source: &Entry, to: &GfsPath) -> Option<&'static str> {
    let guess = |path: &GfsPath| mime_guess::from_path(path.file_name()).first_raw();
    let is_untyped = source.headers.as_ref().is_some_and(|it| it.is_empty()) && guess(&source.status.path).is_none();
    guess(to).filter(|_| is_untyped)
}
