//! The rights that a grant gives to a team's directory and to its entries.

use crate::access::Access;
use crate::permission::Caller;
use crate::record::Inode;
use crate::reject::Reject;
use serde::{Deserialize, Serialize};
use types::{Acl, AclAction, AclChange, AclEntry, AclError, AclScope, AclTag, GfsPath, Mode, Right};

/// Setgid, and closed to others.
const TEAM_MODE: Mode = Mode::new(0o2770);

/// Gives a directory to an owner and a group, and lets further users and groups read it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Grant {
    pub path: GfsPath,
    pub owner: String,
    pub group: String,
    pub reader_users: Vec<String>,
    pub reader_groups: Vec<String>,
}

impl Grant {
    /// Fails if a name is invalid, or the readers do not fit in an ACL.
    pub fn check(&self) -> Result<(), Reject> {
        self.access().map(drop)
    }

    /// Returns whether the group and all readers may traverse a directory, without counting on their other groups.
    pub fn may_traverse(&self, directory: &Inode) -> bool {
        let allows = |user: &str, group: &str| {
            let caller = Caller { user: user.into(), groups: vec![group.into()], superuser: false };
            directory.allows(&caller, Right::EXECUTE)
        };
        allows("", &self.group)
            && self.reader_groups.iter().all(|group| allows("", group))
            && self.reader_users.iter().all(|user| allows(user, ""))
    }

    /// Returns the rights of the granted directory.
    pub(crate) fn access(&self) -> Result<Access, Reject> {
        let invalid = |error: AclError| Reject::Invalid(format!("cannot grant {}: {error}", self.path));
        let read = Right::READ.and(Right::EXECUTE);
        let team = [AclTag::User(self.owner.clone()), AclTag::Group(self.group.clone())];
        let names = team.map(|tag| AclEntry::new(AclScope::Access, tag, read));
        AclChange::new(AclAction::Modify, names.to_vec()).check().map_err(invalid)?;

        // The default ACL takes its other required entries from the mode.
        let mut entries = vec![AclEntry::new(AclScope::Default, AclTag::OwningGroup, read.and(Right::WRITE))];
        let users = self.reader_users.iter().cloned().map(AclTag::User);
        for tag in users.chain(self.reader_groups.iter().cloned().map(AclTag::Group)) {
            entries.extend([AclScope::Access, AclScope::Default].map(|scope| AclEntry::new(scope, tag.clone(), read)));
        }
        let change = AclChange::new(AclAction::Modify, entries);
        let (mode, acl) = change.apply(TEAM_MODE, &Acl::EMPTY, true).map_err(invalid)?;
        Ok(Access { owner: self.owner.as_str().into(), group: self.group.as_str().into(), mode, acl })
    }
}

impl Inode {
    /// Returns whether a grant of its directory reaches this entry. It skips other namespaces and hidden directories.
    pub fn can_inherit(&self) -> bool {
        !self.extension().hidden && self.directory().is_none_or(|directory| directory.mount.is_none())
    }

    /// Returns whether a grant of `parent` would leave this entry as it is.
    pub fn has_granted_rights(&self, parent: &Inode) -> bool {
        self.access() == self.granted_access(parent)
    }

    /// Returns the rights that a load would give this entry, except that an executable file stays executable.
    pub(crate) fn granted_access(&self, parent: &Inode) -> Access {
        let loaded = parent.access().of_loaded_child(self.is_directory());
        if self.extension().symlink.is_some() {
            return Access { mode: self.mode, acl: Acl::EMPTY, ..loaded };
        }
        let is_executable = !self.is_directory() && Right::truncate(self.mode.owner()).contains(Right::EXECUTE);
        let mode = parent.acl().default_mode().filter(|_| is_executable).unwrap_or(loaded.mode);
        Access { mode, ..loaded }
    }
}
