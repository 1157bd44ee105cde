//! `write`, `fallocate`, `truncate`, `flush` and `fsync`.

use super::cache::INVALIDATION_WAIT;
use super::{Actor, Vfs};
use crate::budget::length_of;
use crate::edit::{Edit, Editor, MountHost};
use crate::error::Result;
use crate::handle::Handle;
use crate::node::{Content, Node};
use crate::process::Caller;
use fuser::{Errno, FileHandle};
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::time::timeout;
use types::Right;

/// The place and the source of written data.
#[derive(Clone, Copy)]
pub(crate) enum WriteKind {
    At(u64),
    Append,
    /// Pages of a mapping, at this offset.
    Writeback(u64),
}

impl Vfs {
    pub async fn write(&self, caller: Caller, handle: FileHandle, kind: WriteKind, data: &[u8]) -> Result<()> {
        let handle = self.handles.get(handle)?;
        let written = async {
            self.check_file_locks(&handle).await?;
            let mut content = handle.node.content.write().await;
            let mut editor = self.editor(caller, &handle, &mut content)?;
            // A mapping changes a committed file in place, even if it was opened with O_TRUNC. Otherwise ranks that all
            // create one `numpy.memmap` would silently replace each other's parts.
            if handle.open.overwrites && !matches!(kind, WriteKind::Writeback(_)) {
                editor.overwrite();
            }
            match kind {
                WriteKind::At(offset) | WriteKind::Writeback(offset) => editor.write(offset, data).await,
                WriteKind::Append => editor.append(caller.request, data).await,
            }
        };
        let written = written.await;
        match written {
            Ok(()) => drop(self.metrics.written_bytes.inc_by(length_of(data))),
            // The kernel has put the refused bytes into its cache already.
            Err(_) => drop(timeout(INVALIDATION_WAIT, self.discard_pages(&handle.node)).await),
        }
        written
    }

    /// Extends the file to `length`. An object store has no space to reserve.
    pub async fn fallocate(&self, caller: Caller, handle: FileHandle, length: u64) -> Result<()> {
        let handle = self.handles.get(handle)?;
        let mut content = handle.node.content.write().await;
        if length <= handle.node.state.lock().length() {
            return Ok(());
        }
        self.truncate(caller, &handle, &mut content, length).await
    }

    pub(super) async fn truncate(
        &self,
        caller: Caller,
        handle: &Handle,
        content: &mut Content,
        length: u64,
    ) -> Result<()> {
        self.check_file_locks(handle).await?;
        let mut editor = self.editor(caller, handle, content)?;
        if handle.open.overwrites {
            editor.overwrite();
        }
        editor.truncate(length).await
    }

    /// Truncates and commits, because no `close` will follow.
    pub(super) async fn truncate_by_name(
        &self,
        caller: Caller,
        node: &Node,
        content: &mut Content,
        length: u64,
    ) -> Result<()> {
        self.revalidate(caller, node, Right::WRITE).await?;
        let fs = self.client(caller);
        let mut editor = Editor::new(self, &fs, Actor::of(caller), node, content);
        let done = match editor.truncate(length).await {
            Ok(()) => editor.commit().await,
            failed => failed,
        };
        drop(editor);
        self.release_unused(node, content);
        done
    }

    /// Serves the `close` of a descriptor: commits what the process has written, and releases its `fcntl` locks.
    pub async fn flush(self: Arc<Vfs>, caller: Caller, handle: FileHandle, lock_owner: u64) -> Result<()> {
        let handle = self.handles.get(handle)?;
        if handle.open.is_writable && handle.node.dirty().is_some() && handle.check().is_ok() {
            let process = self.processes.status(caller).process;
            let mut content = handle.node.content.write().await;
            // A shell's `>file` and `dd` close one descriptor before they write to its duplicate. A commit would put an
            // empty file into the store, which the data could only replace by writing through.
            let is_redirection = |edit: &Edit| edit.is_only_a_name() && is_standard_output(caller, &handle.node);
            if content.edit().is_some_and(|edit| edit.was_changed_by(process) && !is_redirection(edit)) {
                // The handle keeps the error.
                Editor::of(&self, &handle, &mut content).commit().await.ok();
            }
        }
        let unlocked = self.unlock_all(&handle.node, |holder| !holder.is_flock && holder.owner == lock_owner).await;
        let integrity = self.check_integrity(&handle);
        handle.check().and(integrity).and(unlocked)
    }

    pub async fn fsync(&self, handle: FileHandle) -> Result<()> {
        let handle = self.handles.get(handle)?;
        let mut content = handle.node.content.write().await;
        handle.check()?;
        match handle.open.is_writable {
            true => Editor::of(self, &handle, &mut content).commit().await,
            false => self.commit_as_writer(&handle.node, &mut content).await,
        }
    }

    /// Commits the file as one of its writers, for a caller who may only be a reader.
    pub(super) async fn commit_as_writer(&self, node: &Node, content: &mut Content) -> Result<()> {
        let Some(writer) = self.handles.writers(node).pop() else { return Ok(()) };
        Editor::of(self, &writer, content).commit().await
    }

    /// Makes every handle whose changes are lost report that.
    pub fn fail_writers(&self, node: &Node, errno: Errno) {
        self.handles.writers(node).iter().for_each(|writer| writer.fail(errno, &self.records));
    }

    /// Returns an editor for a change that the caller makes through a handle.
    fn editor<'a>(
        &'a self,
        caller: Caller,
        handle: &'a Handle,
        content: &'a mut Content,
    ) -> Result<Editor<'a, MountHost<'a>>> {
        handle.check()?;
        self.check_not_moved_by_link(&handle.node)?;
        let mut editor = Editor::of(self, handle, content);
        editor.add_process(handle.open.process);
        if caller.pid == 0 {
            // The kernel writes the pages of a mapping through any handle.
            self.handles.writers(&handle.node).iter().for_each(|writer| editor.add_process(writer.open.process));
        } else {
            editor.add_process(self.processes.status(caller).process);
        }
        Ok(editor)
    }
}

/// Returns whether the file is the caller's standard output. Compares the name and the inode number, because the caller
/// may see the mount at another path, and a `stat` would be a request to this daemon.
fn is_standard_output(caller: Caller, node: &Node) -> bool {
    let has_name = |target: PathBuf| target.ends_with(node.path().file_name());
    let has_inode = |info: String| info.contains(&format!("\nino:\t{}\n", node.id.0));
    fs::read_link(format!("/proc/{}/fd/1", caller.pid)).is_ok_and(has_name)
        && fs::read_to_string(format!("/proc/{}/fdinfo/1", caller.pid)).is_ok_and(has_inode)
}
