//! Records and checks for clients that see the namespace as S3 keys. See `design/s3-gateway.md`.

use crate::entry::UfsEntry;
use crate::op::load_page::loaded_file;
use crate::permission::Caller;
use crate::read::Status;
use crate::record::{Directory, Inode, Node};
use crate::reject::Reject;
use crate::rights::inherit::Inheritance;
use crate::store::{Read, StoreError};
use crate::walk::Resolved;
use serde::{Deserialize, Serialize};
use types::{ContainerId, GfsPath, InodeId, Right};

/// The extended attribute that holds the tags that the under store does not have, as a JSON object.
pub const TAGS_XATTR: &str = "s3.tags";
/// The header with the tags that an upload gives to the under store.
pub(crate) const TAGS_HEADER: &str = "x-amz-tagging";

/// The result of a change that the leader has made, after it checked the caller's permissions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ObjectChange {
    /// The store has deleted the object at `path`. The file there is removed if it is still `generation`.
    Deleted { path: GfsPath, generation: Option<ContainerId> },
    /// The store has deleted the marker of `path`, which need not be loaded.
    MarkerDeleted { path: GfsPath },
    /// The directory drops the marker headers and tags that GooseFS kept for it, and may become implicit.
    Unmarked { directory: InodeId, is_implicit: bool },
    /// The directory has lost its last known key. If the store has nothing there (`is_gone`), it is removed unless it
    /// is in use again. Otherwise it stays until a listing finds that the store lacks it.
    Emptied { directory: InodeId, is_gone: bool },
    /// Like `Emptied` with `is_gone`, but the directory's rights are remembered. Proposed only from
    /// [`crate::LEVEL_PREFIX_RIGHTS`] on.
    Forgotten { directory: InodeId },
}

impl Resolved {
    /// Returns whether the caller may remove the path. Missing components count as they would be loaded from a bucket.
    /// With `is_below`, the question is about an unknown entry of the path, which counts as an unknown directory.
    pub fn may_remove_object(&self, read: &dyn Read, caller: &Caller, is_below: bool) -> Result<bool, StoreError> {
        if self.mount.read_only || self.is_hidden() || (self.missing.is_empty() && self.last().is_mount_root()) {
            return Ok(false);
        }
        let mut parent = Inheritance::of(read, &self.parent().inode)?;
        let mut entry = Inheritance::of(read, &self.last().inode)?;
        let change = Right::WRITE.and(Right::EXECUTE);
        if is_below {
            return Ok(parent.child_access(None, true).allows(caller, change));
        }
        for (position, name) in self.missing.iter().enumerate() {
            if !entry.access.allows(caller, Right::EXECUTE) {
                return Ok(false);
            }
            parent = entry;
            entry = parent.child(read, name, position + 1 < self.missing.len())?;
        }
        let is_protected = parent.access.is_sticky_for(caller) && caller.user != entry.access.owner;
        Ok(parent.access.allows(caller, change) && !is_protected)
    }
}

impl Status {
    /// Fails unless the caller may change the headers or tags of the entry.
    pub fn check_writer(&self, caller: &Caller) -> Result<(), Reject> {
        if self.mount.read_only {
            return Err(Reject::ReadOnly(self.mount.path.clone()));
        }
        if caller.user == self.spot.inode.owner {
            return Ok(());
        }
        caller.check(Right::WRITE, &self.spot.inode, &self.spot.path)
    }

    /// Describes an empty object or a prefix in this directory that cannot have an inode, because another entry has its
    /// name. The result has the directory's ids.
    pub fn stand_in(&self, found: &UfsEntry) -> Status {
        let node = match found.directory {
            true => Node::Directory(Directory { persisted: true, ..Directory::default() }),
            false => Node::File(loaded_file(found)),
        };
        let directory = Inode::clone(&self.spot.inode);
        let modified = found.modified.unwrap_or(directory.modified);
        let mut inode = Inode { node, modified, xattrs: Default::default(), extension: None, ..directory };
        inode.set_access(self.spot.inode.access().of_loaded_child(found.directory));
        inode.extend(|extension| extension.headers = Some(Default::default()));
        Status { spot: self.spot.child(found.name.clone(), inode), ..self.clone() }
    }

    /// Returns whether this is a result of [`Status::stand_in`].
    pub fn is_stand_in(&self) -> bool {
        self.spot.name.is_some() && self.spot.inode.id == self.spot.parent
    }
}

impl Inode {
    /// Drops the attribute with the tags of a persisted file, if its upload has given them to the store.
    pub(crate) fn drop_uploaded_tags(&mut self) {
        if self.is_in_store() && self.extension().headers.as_ref().is_some_and(|it| it.contains_key(TAGS_HEADER)) {
            self.xattrs.remove(TAGS_XATTR);
        }
    }
}
