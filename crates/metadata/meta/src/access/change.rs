//! The effect of `chmod`, `chown` and `setfacl` on the rights of one entry, and the users who may run them.

use super::{Access, GROUP_EXECUTE, SETGID, SETUID};
use crate::entry::SetAttribute;
use crate::permission::Caller;
use crate::reject::Reject;
use serde::{Deserialize, Serialize};
use types::{AclAction, AclChange, AclError, AclScope, GfsPath, Mode};

/// Changes the ACLs of an entry or a tree. Proposed only from [`crate::LEVEL_TEAMS`] on. Ids: 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetAcl {
    pub path: GfsPath,
    pub change: AclChange,
    pub recursive: bool,
}

/// A change to the rights of an entry or a tree.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AccessChange {
    Attributes(SetAttribute),
    Acl(SetAcl),
}

impl AccessChange {
    pub fn path(&self) -> &GfsPath {
        match self {
            AccessChange::Attributes(op) => &op.path,
            AccessChange::Acl(op) => &op.path,
        }
    }

    pub fn is_recursive(&self) -> bool {
        match self {
            AccessChange::Attributes(op) => op.recursive,
            AccessChange::Acl(op) => op.recursive,
        }
    }

    /// Returns the new rights of the entry at `path`. Fails if the caller may not make the change, or if it is invalid.
    pub(crate) fn apply(
        &self,
        caller: &Caller,
        old: &Access,
        is_directory: bool,
        path: &GfsPath,
    ) -> Result<Access, Reject> {
        match self {
            AccessChange::Attributes(op) => {
                let new = old.with_attributes(caller, op, path)?;
                Ok(clear_set_ids(caller, op, old, new, is_directory))
            }
            AccessChange::Acl(op) if op.recursive && !is_directory => {
                let change = op.change.for_files();
                let removes_access = matches!(change.action, AclAction::RemoveAll | AclAction::RemoveAccess);
                if change.entries.is_empty() && !removes_access {
                    return Ok(old.clone());
                }
                old.with_acl(caller, &change, false, path)
            }
            AccessChange::Acl(op) => old.with_acl(caller, &op.change, is_directory, path),
        }
    }
}

impl Access {
    /// Checks and applies `op`, without clearing set-id bits.
    pub(crate) fn with_attributes(&self, caller: &Caller, op: &SetAttribute, path: &GfsPath) -> Result<Access, Reject> {
        let mut new = self.clone();
        if let Some(owner) = op.owner.as_ref().filter(|owner| **owner != self.owner) {
            caller.check_superuser("change the owner of a file")?;
            new.owner = owner.into();
        }
        if let Some(group) = op.group.as_ref().filter(|group| **group != self.group) {
            caller.check_is("group", &self.owner, path)?;
            if !caller.superuser && !caller.groups.iter().any(|name| name == group) {
                let user = caller.user.to_string();
                return Err(Reject::NotMember { user, group: group.clone(), path: path.clone() });
            }
            new.group = group.into();
        }
        if let Some(mode) = op.mode {
            caller.check_is("mode", &self.owner, path)?;
            new.mode = mode;
        }
        Ok(new)
    }

    fn with_acl(
        &self,
        caller: &Caller,
        change: &AclChange,
        is_directory: bool,
        path: &GfsPath,
    ) -> Result<Access, Reject> {
        caller.check_is("ACL", &self.owner, path)?;
        let (mode, acl) =
            change.apply(self.mode, &self.acl, is_directory).map_err(|error| invalid_acl(path, &error))?;
        let is_changed =
            mode != self.mode || acl.extended_in(AclScope::Access) != self.acl.extended_in(AclScope::Access);
        let mut new = Access { mode, acl, ..self.clone() };
        if is_changed && change.action != AclAction::RemoveAccess {
            new.clear_foreign_setgid(caller);
        }
        Ok(new)
    }
}

/// Returns the rejection of an invalid change to the ACL of `path`.
pub fn invalid_acl(path: &GfsPath, error: &AclError) -> Reject {
    let reject = if *error == AclError::TooManyEntries { Reject::TooLarge } else { Reject::Invalid };
    reject(format!("cannot change the ACL of {path}: {error}"))
}

/// Clears the set-id bits that Linux clears in a `chmod`, or in the `chown` of a file.
fn clear_set_ids(caller: &Caller, op: &SetAttribute, old: &Access, mut new: Access, is_directory: bool) -> Access {
    // Any user may set the owner that a file already has, which must change nothing.
    let is_chown = (op.owner.is_some() || op.group.is_some()) && (caller.superuser || caller.user == old.owner);
    if op.mode.is_some() {
        new.clear_foreign_setgid(caller);
    } else if is_chown && !is_directory {
        let keeps_setgid = old.mode.bits() & GROUP_EXECUTE == 0 && old.permits_setgid(caller);
        let cleared = if keeps_setgid { SETUID } else { SETUID | SETGID };
        new.mode = Mode::new(old.mode.bits() & !cleared);
    }
    new
}
