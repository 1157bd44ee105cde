//! Changes modes, owners, times and extended attributes.

use super::operation::Request;
use super::{Entry, FileError, Files, Result};
use bytes::Bytes;
use proto::admin::{ChangeEntryRequest, ChangeTreeModeRequest, ChangeXattrRequest, NewTime, change_xattr_request};
use types::{GfsPath, Mode, UnixMs};

/// The attributes that [`Files::change`] sets. `None` leaves an attribute unchanged.
#[derive(Clone, Default, Debug)]
pub struct Change {
    /// Permission bits, including the set-id and sticky bits.
    pub mode: Option<Mode>,
    /// The owning user.
    pub owner: Option<String>,
    /// The owning group.
    pub group: Option<String>,
    /// The modification time.
    pub modified: Option<Time>,
    /// The access time.
    pub accessed: Option<Time>,
}

/// A new value for a timestamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Time {
    /// The master's current time.
    Now,
    /// An explicit time.
    At(UnixMs),
}

/// Whether [`Files::set_xattr`] expects the attribute to exist.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum XattrMode {
    /// Create or replace it.
    #[default]
    Any,
    /// Fail with `AlreadyExists` if it exists.
    Create,
    /// Fail with `NoAttribute` unless it exists.
    Replace,
}

impl Files {
    /// Changes mode, owner and group in one step, then the times, and returns the updated entry.
    ///
    /// Errors: `NotOwner`, `ReadOnly`.
    pub async fn change(&self, path: &GfsPath, change: Change) -> Result<Entry> {
        let time = |time| match time {
            Time::Now => NewTime { unix_ms: None },
            Time::At(at) => NewTime { unix_ms: Some(at.0) },
        };
        let request = ChangeEntryRequest {
            operation: self.wire_operation(Request::Change),
            path: path.to_string(),
            mode: change.mode.map(|mode| mode.bits().into()),
            owner: change.owner,
            group: change.group,
            modified: change.modified.map(time),
            accessed: change.accessed.map(time),
        };
        self.request_entry("change the attributes of", path.as_str(), request).await
    }

    /// Sets the mode of `path` and everything below it, including the set-id and sticky bits. A large tree is changed by
    /// a job, which this call waits for.
    ///
    /// Errors: `NotOwner`, `ReadOnly`, and the kind `Unimplemented` from masters before 0.4.0.
    pub async fn change_mode_recursively(&self, path: &GfsPath, mode: Mode) -> Result<()> {
        const VERB: &str = "change the attributes of";
        let operation = self.operation_id(Request::Change);
        let request = ChangeTreeModeRequest {
            operation: Some(proto::convert::operation_id::to_admin(operation)),
            path: path.to_string(),
            mode: mode.bits().into(),
        };
        let response = self.fs.call_while_progressing(VERB, path.as_str(), request, |id| id == operation).await?;
        FileError::check(VERB, path.as_str(), response.failure)
    }

    /// Sets an extended attribute. Errors: `TooLarge` above 64 KiB per value or 128 KiB per entry, `ReadOnly`.
    pub async fn set_xattr(&self, path: &GfsPath, name: &str, value: &[u8], mode: XattrMode) -> Result<()> {
        self.change_xattr(path, name, Some(Bytes::copy_from_slice(value)), mode).await
    }

    /// Removes an extended attribute. Errors: `NoAttribute`, `ReadOnly`.
    pub async fn remove_xattr(&self, path: &GfsPath, name: &str) -> Result<()> {
        self.change_xattr(path, name, None, XattrMode::Replace).await
    }

    async fn change_xattr(&self, path: &GfsPath, name: &str, value: Option<Bytes>, mode: XattrMode) -> Result<()> {
        let mode = match mode {
            XattrMode::Any => change_xattr_request::Mode::Any,
            XattrMode::Create => change_xattr_request::Mode::Create,
            XattrMode::Replace => change_xattr_request::Mode::Replace,
        };
        let request = ChangeXattrRequest {
            operation: self.wire_operation(Request::Xattr),
            path: path.to_string(),
            name: name.to_owned(),
            value,
            mode: mode.into(),
        };
        self.request_done("change an extended attribute of", path.as_str(), request).await
    }
}
