//! Removes an incomplete file by its id.

use crate::{FileStatus, FileSystem, Freshness, Remove, Result};
use proto::admin::DiscardIncompleteRequest;
use types::ErrorKind;

impl FileSystem {
    /// Removes the file that `status` describes and frees its blocks, unless it is complete or gone by now. Follows a
    /// rename, and never touches another file that has taken the path. An object that was uploaded in full stays in the
    /// under store. If an upload is completing, this waits a few seconds for its worker to abandon it or roll it back.
    ///
    /// Errors: Denied for another user's file.
    pub async fn discard_incomplete(&self, status: &FileStatus) -> Result<()> {
        let request = DiscardIncompleteRequest { file: status.file.to_wire() };
        match self.shared.master.call("discard", status.path.as_str(), request).await {
            // Older masters remove only by path.
            Err(error) if error.kind() == ErrorKind::Unimplemented => self.remove_if_incomplete(status, true).await,
            outcome => outcome.map(drop),
        }
    }

    /// Removes the path of `status` if it still has that incomplete file. The check and the removal are not atomic.
    pub(crate) async fn remove_if_incomplete(&self, status: &FileStatus, goosefs_only: bool) -> Result<()> {
        let removed = match self.status_with(&status.path, Freshness::KNOWN).await {
            Ok(found) if found.file == status.file && !found.completed => {
                self.remove(&status.path, Remove { recursive: false, goosefs_only, unchecked: true }).await
            }
            other => other.map(drop),
        };
        removed.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }
}
