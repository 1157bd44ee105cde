//! Applies [`client::guard`] to the mount's calls, so that a read of an outdated version does not lead to the loss of
//! the current one. A refusal is `ESTALE`.

use super::Vfs;
use crate::error::{Result, errno};
use crate::node::{Link, Node};
use crate::process::Caller;
use client::Freshness;
use client::files::Existing;
use client::guard::Action;
use types::GfsPath;

impl Vfs {
    /// Checks that the caller may apply `action` to `path`.
    pub(super) async fn guard_name(&self, caller: Caller, path: &GfsPath, action: Action) -> Result<()> {
        Box::pin(self.guard.check(&self.client(caller), path, action, Freshness::CURRENT)).await.map_err(errno)
    }

    /// Checks that the caller may overwrite or truncate a file. A file with changes was checked before the first one.
    pub(super) async fn guard_content(&self, caller: Caller, node: &Node) -> Result<()> {
        if node.link() == Link::Unlinked || node.dirty().is_some() {
            return Ok(());
        }
        self.guard_name(caller, &node.path(), Action::Overwrite).await
    }

    pub(super) async fn guard_rename(
        &self,
        caller: Caller,
        from: &GfsPath,
        to: &GfsPath,
        existing: Existing,
    ) -> Result<()> {
        let action = if matches!(existing, Existing::Refuse) { Action::Create } else { self.removal_by(caller) };
        let fs = self.client(caller);
        Box::pin(self.guard.check_rename(&fs, from, to, action, Freshness::CURRENT)).await.map_err(errno)
    }

    pub(super) fn removal_by(&self, caller: Caller) -> Action {
        Action::Remove { process: Some(self.process_of(caller)) }
    }

    /// Returns the id of the caller's process, or that of its thread if `/proc` does not show it.
    pub(super) fn process_of(&self, caller: Caller) -> u32 {
        match self.processes.status(caller).process {
            0 => caller.pid,
            process => process,
        }
    }
}
