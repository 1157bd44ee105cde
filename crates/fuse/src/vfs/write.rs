//! `write`, `flush`, `fsync` and `truncate`.

use super::open::release_unused;
use super::{Caller, Vfs};
use crate::budget::length_of;
use crate::edit::Editor;
use crate::error::Result;
use crate::node::{Content, Node};
use fuser::FileHandle;
use types::Right;

impl Vfs {
    pub async fn write(&self, handle: FileHandle, offset: u64, data: &[u8]) -> Result<()> {
        let handle = self.handles.get(handle)?;
        let mut content = handle.node.content.write().await;
        Editor::new(self, &handle.fs, &handle.node, &mut content)?.write(offset, data).await?;
        self.metrics.written_bytes.inc_by(length_of(data));
        Ok(())
    }

    /// Commits the file when a writer closes a descriptor.
    pub async fn flush(&self, handle: FileHandle) -> Result<()> {
        let handle = self.handles.get(handle)?;
        if !handle.is_writable {
            return Ok(());
        }
        let mut content = handle.node.content.write().await;
        Editor::new(self, &handle.fs, &handle.node, &mut content)?.commit().await
    }

    pub async fn fsync(&self, handle: FileHandle) -> Result<()> {
        let node = &self.handles.get(handle)?.node;
        self.commit_as_writer(node, &mut *node.content.write().await).await
    }

    /// Commits the file as one of its writers, for a caller who may only be a reader.
    pub(super) async fn commit_as_writer(&self, node: &Node, content: &mut Content) -> Result<()> {
        match self.handles.matching(|handle| handle.is_writable && handle.node.id == node.id).first() {
            Some(writer) => Editor::new(self, &writer.fs, node, content)?.commit().await,
            None => node.check(),
        }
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
        let mut editor = Editor::new(self, &fs, node, content)?;
        let done = match editor.truncate(length).await {
            Ok(()) => editor.commit().await,
            failed => failed,
        };
        release_unused(node, content);
        done
    }
}
