//! Removes the empty, cache-only file with which a writer has claimed a name.

use super::{Entry, Files, Lookup, Reason, Result};
use crate::{Freshness, Remove};
use proto::admin::RemovePlaceholderRequest;
use types::{ErrorKind, FileId, GfsPath, PersistenceState};

impl Files {
    /// Removes `path` if it is still the generation `file`, is empty, and is neither in the under store nor scheduled
    /// for upload. Otherwise does nothing. Never changes the under store, and an object at the path becomes visible.
    ///
    /// The check and the removal are atomic, unless a master of the group runs an earlier release.
    pub async fn remove_placeholder(&self, path: &GfsPath, file: FileId) -> Result<()> {
        let request = RemovePlaceholderRequest { path: path.to_string(), file: file.to_wire() };
        match self.request_done("remove", path.as_str(), request).await {
            Err(error) if error.kind() == ErrorKind::Unimplemented => self.remove_after_lookup(path, file).await,
            outcome => outcome,
        }
    }

    async fn remove_after_lookup(&self, path: &GfsPath, file: FileId) -> Result<()> {
        let known = Lookup { freshness: Some(Freshness::KNOWN), ..Lookup::default() };
        let removed = match self.entry_with(path, known).await {
            Ok(entry) if entry.status.file == file && is_placeholder(&entry) => {
                self.fs.files().remove(path, Remove { recursive: false, goosefs_only: true, unchecked: true }).await
            }
            other => other.map(drop),
        };
        match removed {
            Err(error) if matches!(error.reason(), Reason::NotFound | Reason::NotDirectory) => Ok(()),
            outcome => outcome,
        }
    }
}

fn is_placeholder(Entry { status, .. }: &Entry) -> bool {
    let is_file = status.completed && !status.folder && status.symlink.is_none();
    is_file && status.length == 0 && status.persistence == PersistenceState::NotPersisted
}
