//! POSIX permission checks.
//!
//! The leader records in each entry whether the caller is a superuser, so replicas with different settings agree.

use crate::record::Inode;
use crate::reject::Reject;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use types::{GfsPath, Right};

/// The identity of a caller, as recorded in a journal entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Caller {
    pub user: SmolStr,
    pub groups: Vec<SmolStr>,
    /// A superuser passes every check. This is true for the operating-system user that runs the master, members of the
    /// supergroup, the cluster itself, and all users while permissions are disabled.
    pub superuser: bool,
}

impl Caller {
    /// Returns the caller that represents the cluster itself.
    pub fn system() -> Caller {
        Caller { user: SmolStr::default(), groups: Vec::new(), superuser: true }
    }

    /// Fails unless the caller has all permissions in `right` on `inode`. `path` is used in the error message.
    pub fn check(&self, right: Right, inode: &Inode, path: &GfsPath) -> Result<(), Reject> {
        if inode.allows(self, right) {
            return Ok(());
        }
        Err(Reject::Denied { user: self.user.to_string(), right, path: path.clone() })
    }

    /// Fails if `parent` is sticky and the caller owns neither `parent` nor `entry`.
    pub fn check_sticky(&self, parent: &Inode, entry: &Inode, path: &GfsPath) -> Result<(), Reject> {
        let is_allowed = self.user == entry.owner || !parent.access().is_sticky_for(self);
        if is_allowed { Ok(()) } else { Err(Reject::Sticky { user: self.user.to_string(), path: path.clone() }) }
    }

    /// Fails unless the caller owns `inode` or is a superuser.
    pub fn check_owner(&self, attribute: &'static str, inode: &Inode, path: &GfsPath) -> Result<(), Reject> {
        self.check_is(attribute, &inode.owner, path)
    }

    /// Fails unless the caller is `owner` or a superuser.
    pub(crate) fn check_is(&self, attribute: &'static str, owner: &SmolStr, path: &GfsPath) -> Result<(), Reject> {
        if self.superuser || self.user == *owner {
            return Ok(());
        }
        Err(Reject::NotOwner { user: self.user.to_string(), what: attribute, path: path.clone() })
    }

    /// Fails unless the caller is a superuser.
    pub fn check_superuser(&self, action: &'static str) -> Result<(), Reject> {
        if self.superuser { Ok(()) } else { Err(Reject::NotSuperuser { user: self.user.to_string(), what: action }) }
    }
}
