//! Creates a directory for a caller that would otherwise adjust the rights of a restored one.

use super::{Entry, FileError, Files, Result};
use crate::MakeDirectory;
use types::GfsPath;

/// The result of [`Files::make_or_restore_directory`].
#[doc(hidden)]
#[non_exhaustive]
pub struct MadeDirectory {
    pub entry: Entry,
    /// A private directory that had vanished from its bucket has returned with its owner, group, mode and ACL.
    pub has_remembered_rights: bool,
}

impl Files {
    /// Like [`Files::make_directory`], but also tells where the directory's rights come from.
    #[doc(hidden)]
    pub async fn make_or_restore_directory(&self, path: &GfsPath, options: MakeDirectory) -> Result<MadeDirectory> {
        let request = self.directory_request(path, options);
        let response = self.fs.shared.master.call("make directory", path.as_str(), request).await?;
        FileError::check("make directory", path.as_str(), response.failure)?;
        let entry = response.entry.unwrap_or_default();
        let has_remembered_rights = entry.has_remembered_rights;
        Ok(MadeDirectory { entry: Entry::from_wire(entry)?, has_remembered_rights })
    }
}
