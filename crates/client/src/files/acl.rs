//! Changes POSIX ACLs. [`Entry::acl`] has the current ones.

use super::operation::Request;
use super::{Entry, FileError, Files, Result};
use proto::admin::ChangeAclRequest;
use proto::convert::{acl, operation_id};
use types::{AclChange, GfsPath};

impl Files {
    /// Changes the ACLs and the mode of `path` in one step, and returns the updated entry.
    ///
    /// Errors: `NotOwner`, `ReadOnly`, and the kind `Invalid` if the result would not be a valid ACL. Needs feature
    /// level 18.
    pub async fn change_acl(&self, path: &GfsPath, change: &AclChange) -> Result<Entry> {
        self.request_acl_change(path, change, false).await
    }

    /// Like [`Files::change_acl`], for `path` and everything below it. Files ignore default entries. A large tree is
    /// changed by a job, which this call waits for.
    pub async fn change_acl_recursively(&self, path: &GfsPath, change: &AclChange) -> Result<Entry> {
        self.request_acl_change(path, change, true).await
    }

    async fn request_acl_change(&self, path: &GfsPath, change: &AclChange, recursive: bool) -> Result<Entry> {
        const VERB: &str = "change the ACL of";
        let operation = self.operation_id(Request::Acl);
        let request = ChangeAclRequest {
            operation: Some(operation_id::to_admin(operation)),
            path: path.to_string(),
            change: Some(acl::change_to_wire(change)),
            recursive,
        };
        let response = self.fs.call_while_progressing(VERB, path.as_str(), request, |id| id == operation).await?;
        FileError::check(VERB, path.as_str(), response.failure)?;
        Entry::from_wire(response.entry.unwrap_or_default())
    }
}
