//! Logs and counts the changes that a mount has accepted and then lost.
//!
//! No system call reports a failure at `munmap`, and the daemon cannot tell whether anybody sees the result of a `close`,
//! which may be part of an exit. So every loss counts.

use super::Vfs;
use crate::node::{Link, Node};
use crate::process::Caller;
use crate::recovery::record::LostWritesRecord;
use fuser::{Errno, FileHandle};

/// With a path and an errno's text, this much of a cause fits into the attribute that commands read.
const CAUSE_BYTES_MAX: usize = 2048;

impl Vfs {
    pub fn report_lost_write(&self, node: &Node, errno: Errno, cause: &str) {
        let path = node.path();
        let error = std::io::Error::from_raw_os_error(errno.code());
        tracing::error!(%path, %error, "uncommitted changes are lost, because {cause}");
        let cause = &cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)];
        let mut lost = self.lost_writes.lock();
        *lost = LostWritesRecord { count: lost.count + 1, last: format!("{path}: {error}, because {cause}") };
        self.records.save_lost_writes(&lost);
    }

    /// Reports that pages of a mapping were refused. All refusals up to the file's next commit count as one.
    pub fn report_lost_pages(&self, handle: FileHandle, errno: Errno) {
        // A failed handle has been reported already.
        let Some(handle) = self.handles.get(handle).ok().filter(|handle| handle.check().is_ok()) else { return };
        let was_reported = std::mem::replace(&mut handle.node.state.lock().has_lost_pages, true);
        if !was_reported {
            self.report_lost_write(&handle.node, errno, "pages of a mapping could not be stored");
        }
    }

    /// Reports the changes of the files that a forced unmount has cut off, and returns the count and the last loss.
    pub fn final_lost_writes(&self) -> String {
        for handle in self.open_nodes(|handle| handle.open.is_writable && handle.check().is_ok()) {
            if handle.node.dirty().is_some() && handle.node.link() != Link::Unlinked {
                self.report_lost_write(&handle.node, Errno::ENOTCONN, "the mount ended while the file was open");
            }
        }
        let lost = self.lost_writes.lock();
        format!("{} {}", lost.count, lost.last)
    }

    /// Returns the number of losses since the mount was made.
    pub fn lost_write_count(&self) -> u64 {
        self.lost_writes.lock().count
    }

    /// Returns the count and the last loss. Its path may be private, so only root and the user who mounted get it.
    pub(super) fn describe_lost_writes(&self, caller: Caller) -> String {
        let lost = self.lost_writes.lock();
        let last = if [0, self.users.own_uid].contains(&caller.uid) { lost.last.as_str() } else { "" };
        format!("{} {last}", lost.count)
    }
}
