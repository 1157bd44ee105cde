//! Creates, removes and renames entries.

use super::operation::Request;
use super::{Entry, FileError, Files, Result};
use crate::{MakeDirectory, Remove};
use futures::future::BoxFuture;
use proto::admin::{
    MakeDirectoryRequest, MakeSymlinkRequest, RemoveEntryRequest, RenameEntryRequest, StagingDirectoryRequest,
};
use proto::convert::operation_id;
use types::GfsPath;

/// How [`Files::rename`] treats an existing target.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Existing {
    /// Fail with `AlreadyExists`.
    #[default]
    Refuse,
    /// Follow POSIX: a file replaces a file, and a directory replaces an empty directory.
    Replace,
}

impl Files {
    /// Creates a directory. Errors: `AlreadyExists`, `ReadOnly`.
    pub async fn make_directory(&self, path: &GfsPath, options: MakeDirectory) -> Result<Entry> {
        self.request_entry("make directory", path.as_str(), self.directory_request(path, options)).await
    }

    pub(super) fn directory_request(&self, path: &GfsPath, options: MakeDirectory) -> MakeDirectoryRequest {
        MakeDirectoryRequest {
            operation: self.wire_operation(Request::MakeDirectory),
            path: path.to_string(),
            recursive: options.recursive,
            allow_exists: options.allow_exists,
            mode: self.creation.masked(options.mode),
            creation: self.creation.to_wire(options.mode),
            marker: None,
        }
    }

    /// Creates a symbolic link. It exists only in GooseFS, and servers never follow it.
    ///
    /// Errors: `AlreadyExists`, `ReadOnly`.
    pub async fn symlink(&self, path: &GfsPath, target: &str) -> Result<Entry> {
        let request = MakeSymlinkRequest {
            operation: self.wire_operation(Request::Symlink),
            path: path.to_string(),
            target: target.to_owned(),
        };
        self.request_entry("create the symbolic link", path.as_str(), request).await
    }

    /// Removes `path`, and waits for the under store as long as it makes progress.
    ///
    /// Errors: `NotEmpty`, `MountRoot`, `ReadOnly`, and `NotOwner` in a sticky directory.
    pub async fn remove(&self, path: &GfsPath, options: Remove) -> Result<()> {
        self.remove_unless(path, options, Box::pin(std::future::pending())).await
    }

    /// Like [`Files::remove`], but asks the leader to stop the delete once `stop` has completed. A request that the
    /// store has received may still take effect.
    pub async fn remove_unless(&self, path: &GfsPath, options: Remove, stop: BoxFuture<'_, ()>) -> Result<()> {
        let operation = self.operation_id(Request::Remove);
        let request = RemoveEntryRequest {
            operation: Some(operation_id::to_admin(operation)),
            path: path.to_string(),
            recursive: options.recursive,
            goosefs_only: options.goosefs_only,
            unchecked: options.unchecked,
        };
        let response = self.fs.call_unless("remove", path.as_str(), request, operation, stop).await?;
        FileError::check("remove", path.as_str(), response.failure)
    }

    /// Renames `from` to `to`, atomically in the namespace, and waits for the under store as long as it makes progress.
    ///
    /// Errors: `AlreadyExists`, `CrossMount`, `IntoItself`, `MountRoot`, `Incomplete`, `ReadOnly`; when replacing,
    /// also `IsDirectory`, `NotDirectory` and `NotEmpty`.
    pub async fn rename(&self, from: &GfsPath, to: &GfsPath, existing: Existing) -> Result<()> {
        self.rename_unless(from, to, existing, Box::pin(std::future::pending())).await
    }

    /// Like [`Files::rename`], but asks the leader to stop the rename once `stop` has completed. The rename then fails
    /// and removes its copies, unless it was committed already. Dropping a rename stops it only after a grace period.
    pub async fn rename_unless(
        &self,
        from: &GfsPath,
        to: &GfsPath,
        existing: Existing,
        stop: BoxFuture<'_, ()>,
    ) -> Result<()> {
        self.rename_with_type(from, to, existing, None, stop).await
    }

    /// Like [`Files::rename_unless`], but gives `content_type` to a file that was written without headers.
    #[doc(hidden)]
    pub async fn rename_with_type(
        &self,
        from: &GfsPath,
        to: &GfsPath,
        existing: Existing,
        content_type: Option<&str>,
        stop: BoxFuture<'_, ()>,
    ) -> Result<()> {
        let operation = self.operation_id(Request::Rename);
        let subject = format!("{from} to {to}");
        let request = RenameEntryRequest {
            operation: Some(operation_id::to_admin(operation)),
            path: from.to_string(),
            to: to.to_string(),
            replace: existing == Existing::Replace,
            persist: self.fs.config().persist_on_rename,
            content_type: content_type.unwrap_or_default().to_owned(),
        };
        let response = self.fs.call_unless("rename", &subject, request, operation, stop).await?;
        FileError::check("rename", &subject, response.failure)
    }

    /// Returns a hidden, sticky, world-writable directory for temporary files that exist only in the cache.
    ///
    /// The master removes a tree below it that was not modified for `goosefs.master.staging.lifetime`.
    pub async fn staging_directory(&self) -> Result<GfsPath> {
        let (verb, subject) = ("create", "the staging directory");
        let response = self.fs.shared.master.call(verb, subject, StagingDirectoryRequest {}).await?;
        FileError::check(verb, subject, response.failure)?;
        Ok(GfsPath::parse(&response.path)?)
    }
}
