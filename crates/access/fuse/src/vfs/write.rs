//! `write`, `fallocate`, `truncate`, `flush` and `fsync`.

use super::cache::{INVALIDATION_WAIT, completes_a_page, note_cached};
use super::{Actor, Vfs};
use crate::budget::length_of;
use crate::edit::{Edit, Editor, MountHost};
use crate::error::Result;
use crate::handle::Handle;
use crate::node::{Content, Node};
use crate::process::Caller;
use fuser::{Errno, FileHandle};
use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::timeout;
use types::Right;

/// How long a direct write waits for the kernel to drop pages. The write has none of them locked, so this only ends a
/// wait for a read that no thread is free to receive.
const DIRECT_INVALIDATION_WAIT: Duration = Duration::from_secs(10);

/// The place and the source of written data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteKind {
    /// At the request's offset.
    At,
    /// At the end of the file. The request's offset is the length that the kernel knows.
    Append,
    /// Pages of a mapping.
    Writeback,
}

impl Vfs {
    /// Serves a write. If it `is_direct`, it has bypassed the page cache.
    pub async fn write(
        &self,
        caller: Caller,
        handle: FileHandle,
        kind: WriteKind,
        offset: u64,
        is_direct: bool,
        data: &[u8],
    ) -> Result<()> {
        let handle = self.handles.get(handle)?;
        let node = &handle.node;
        let written = offset..offset.saturating_add(length_of(data));
        if !is_direct {
            note_cached(node, written.clone());
        } else if node.state.lock().writers > 1 {
            // Another writer's mapping may have changed these pages. Their writeback would undo this write.
            self.drop_cached(node, written.clone(), DIRECT_INVALIDATION_WAIT).await;
        }
        let length = match self.apply_write(caller, &handle, kind, offset, is_direct, data).await {
            Ok(length) => length,
            Err(errno) => {
                // The kernel has put the refused bytes into its cache already.
                timeout(INVALIDATION_WAIT, self.discard_pages(node)).await.ok();
                return Err(errno);
            }
        };
        self.metrics.written_bytes.inc_by(length_of(data));
        let is_append = kind == WriteKind::Append;
        let changed =
            if is_append { offset.min(length.saturating_sub(length_of(data)))..u64::MAX } else { written.clone() };
        if is_direct {
            // Linux before 6.6 keeps these pages, and later kernels keep those that were read during the write. The
            // reply raises the length, which would reveal the zeros at the end of the last page.
            self.drop_cached(node, changed, DIRECT_INVALIDATION_WAIT).await;
        } else if is_append {
            self.hide_cached_append(node, changed, written.end != length).await;
        }
        Ok(())
    }

    /// Changes the content, and returns its new length.
    async fn apply_write(
        &self,
        caller: Caller,
        handle: &Handle,
        kind: WriteKind,
        offset: u64,
        is_direct: bool,
        data: &[u8],
    ) -> Result<u64> {
        self.check_file_locks(handle).await?;
        let mut content = handle.node.content.write().await;
        let mut editor = self.editor(caller, handle, &mut content)?;
        // A mapping changes a committed file in place, even if it was opened with O_TRUNC. Otherwise ranks that all
        // create one `numpy.memmap` would silently replace each other's parts.
        if handle.open.overwrites && kind != WriteKind::Writeback {
            editor.overwrite();
        }
        match kind {
            WriteKind::At | WriteKind::Writeback => editor.write(offset, data).await?,
            WriteKind::Append => editor.append(caller.request, data).await?,
        }
        let mut state = handle.node.state.lock();
        let may_continue =
            kind == WriteKind::Append && !is_direct && completes_a_page(offset..offset + length_of(data));
        state.split_append = may_continue.then(Instant::now);
        Ok(state.length())
    }

    /// Keeps readers from the kernel's copy of an append that went through the page cache: one after `F_SETFL`, or
    /// one with `O_RDWR` before Linux 6.6. Its offset is not final, and is wrong already if it `is_misplaced`.
    ///
    /// The write keeps its last page locked if that page was not valid, so only pages that were filled are dropped. If
    /// the kernel has evicted that page since, the wait runs out, and the reply unlocks the page.
    async fn hide_cached_append(&self, node: &Node, changed: Range<u64>, is_misplaced: bool) {
        let has_reader = {
            let mut state = node.state.lock();
            let has_reader = state.handles > state.writers;
            state.has_stale_pages |= !has_reader && state.cached_end > changed.start;
            has_reader
        };
        if has_reader || is_misplaced {
            self.drop_cached(node, changed, INVALIDATION_WAIT).await;
        }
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
    // Linux before 5.14 shows no inode number, so the name decides.
    let has_inode = |info: String| !info.contains("\nino:") || info.contains(&format!("\nino:\t{}\n", node.id.0));
    fs::read_link(format!("/proc/{}/fd/1", caller.pid)).is_ok_and(has_name)
        && fs::read_to_string(format!("/proc/{}/fdinfo/1", caller.pid)).is_ok_and(has_inode)
}
