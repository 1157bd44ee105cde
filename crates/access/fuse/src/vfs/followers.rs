//! Keeps a follower of a log, such as `tail -f`, from reading appends whose offset is not final.
//!
//! If another host commits first, this mount's appends move behind that host's. A follower that had read them would get
//! them twice and miss the others, so its read commits them.

use super::Vfs;
use crate::edit::{Edit, Editor};
use crate::handle::Handle;
use crate::node::{Content, Node};
use crate::process::Caller;
use std::ops::Range;
use std::time::{Duration, Instant};
use tokio::sync::RwLockWriteGuard;
use tokio::time::sleep;

/// Each commit makes the store copy the file, so a read commits a longer one only once it is known to be shared.
const UNSHARED_BYTES_MAX: u64 = 64 << 20;
/// How long a commit waits for the rest of an append, which may have none.
const SPLIT_APPEND_WAIT: Duration = Duration::from_secs(1);
const SPLIT_APPEND_POLL: Duration = Duration::from_millis(2);

/// Locks the content for a commit that no writer has asked for. Between the parts of an append, such a commit would let
/// another host's data into the middle of a line.
pub(super) async fn lock_between_appends(node: &Node) -> RwLockWriteGuard<'_, Content> {
    loop {
        let content = node.content.write().await;
        if node.state.lock().split_append.is_none_or(|arrived| arrived.elapsed() >= SPLIT_APPEND_WAIT) {
            return content;
        }
        drop(content);
        sleep(SPLIT_APPEND_POLL).await;
    }
}

impl Vfs {
    /// Returns whether a read of `range` should commit the file's appends first.
    pub(super) fn is_follower(&self, caller: Caller, handle: &Handle, edit: &Edit, range: &Range<u64>) -> bool {
        let Some(interval) = self.config.commit_interval else { return false };
        if handle.open.is_writable || !edit.may_move(range) || !self.is_master_responding() {
            return false;
        }
        // A database that reads its own appends back would commit at every read.
        let process = self.processes.status(caller).process;
        let is_author = process != 0 && edit.was_changed_by(process);
        let state = handle.node.state.lock();
        let may_retry = state.follower_commit_failed.is_none_or(|failed| failed.elapsed() >= interval);
        may_retry && (state.is_shared || (!is_author && state.length() <= UNSHARED_BYTES_MAX))
    }

    /// Commits a file's appends. After a failure they stay in the spool, and are read from there for one interval.
    pub(super) async fn commit_for_follower(&self, writer: &Handle, content: &mut Content) {
        if Editor::of(self, writer, content).commit_early().await.is_err() {
            tracing::warn!(path = %writer.node.path(), "cannot commit appends before a read; they stay in the spool");
            writer.node.state.lock().follower_commit_failed = Some(Instant::now());
        }
    }
}
