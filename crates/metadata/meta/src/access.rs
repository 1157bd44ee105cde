//! The rights of an entry: its owner, group, mode and ACL. Only this module decides whom they admit.

mod change;
mod creation;

pub use change::{AccessChange, SetAcl, invalid_acl};
pub use creation::Creation;
pub(crate) use creation::Requested;

use crate::permission::Caller;
use crate::record::Inode;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use types::{Acl, AclScope, AclTag, Mode, Right};

const SETUID: u16 = 0o4000;
const SETGID: u16 = 0o2000;
const GROUP_EXECUTE: u16 = 0o010;

/// The owner, group, mode and ACL of an entry. A clone allocates nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Access {
    pub owner: SmolStr,
    pub group: SmolStr,
    /// With an access ACL, the group bits are its mask.
    pub mode: Mode,
    pub acl: Acl,
}

impl Access {
    /// Returns whether the caller has all permissions in `right`.
    pub fn allows(&self, caller: &Caller, right: Right) -> bool {
        AccessRef { owner: &self.owner, group: &self.group, mode: self.mode, acl: &self.acl }.allows(caller, right)
    }

    /// Returns whether every user has all permissions in `right`.
    pub fn is_public(&self, right: Right) -> bool {
        let classes = Right::truncate(self.mode.owner() & self.mode.group() & self.mode.other());
        classes.contains(right)
            && self.acl.extended_in(AclScope::Access).iter().all(|entry| entry.right.contains(right))
    }

    /// Returns whether this directory lets the caller remove and rename only the caller's own entries.
    pub fn is_sticky_for(&self, caller: &Caller) -> bool {
        self.mode.is_sticky() && !caller.superuser && caller.user != self.owner
    }

    /// See [`Acl::mode_of_copy`].
    pub fn mode_of_copy(&self) -> Mode {
        self.acl.mode_of_copy(self.mode)
    }

    /// Returns whether this has a set-id bit that `old` lacks.
    pub(crate) fn adds_set_id(&self, old: &Access) -> bool {
        self.mode.bits() & !old.mode.bits() & (SETUID | SETGID) != 0
    }

    fn permits_setgid(&self, caller: &Caller) -> bool {
        caller.superuser || caller.groups.contains(&self.group)
    }

    /// Clears the setgid bit unless the caller is in the group.
    fn clear_foreign_setgid(&mut self, caller: &Caller) {
        if !self.permits_setgid(caller) {
            self.mode = Mode::new(self.mode.bits() & !SETGID);
        }
    }

    /// Returns the rights of an entry that is loaded from a bucket into this directory: the same owner and group, and
    /// the default ACL, or else the mode 0644 or 0755. A directory also inherits the setgid bit.
    pub fn of_loaded_child(&self, is_directory: bool) -> Access {
        let unmasked = if is_directory { 0o777 } else { 0o666 };
        self.inherited(Mode::new(unmasked & 0o755), Mode::new(unmasked), is_directory)
    }

    /// Closes an entry to all but its owner. Its ACL stays, with an empty mask, so that a `chmod` can open it again.
    pub(crate) fn owner_only(self) -> Access {
        Access { mode: Mode::new(self.mode.bits() & 0o7700), ..self }
    }

    /// Converts the rights of a file that returns as a directory, or the reverse. Readers of the file may enter the
    /// directory, and only those who could list and enter the directory may read the file.
    pub(crate) fn converted(&self, to_directory: bool) -> Access {
        // Without its ACL, the mode could admit a user whom an entry excluded.
        let bits = self.mode.bits() & if self.acl.has(AclScope::Access) { 0o700 } else { 0o777 };
        let bits = if to_directory { (bits & 0o666) | ((bits & 0o444) >> 2) } else { bits & ((bits & 0o111) * 0o6) };
        Access { mode: Mode::new(bits), acl: Acl::EMPTY, ..self.clone() }
    }

    /// Returns the rights of a new entry that has this directory's owner and group. A default ACL replaces the umask.
    fn inherited(&self, masked: Mode, unmasked: Mode, is_directory: bool) -> Access {
        let (mode, acl) = self.acl.inherit(unmasked, is_directory).unwrap_or((masked, Acl::EMPTY));
        let setgid = if is_directory { self.mode.bits() & SETGID } else { 0 };
        Access { owner: self.owner.clone(), group: self.group.clone(), mode: Mode::new(mode.bits() | setgid), acl }
    }
}

/// A borrowed [`Access`], so that a path lookup copies nothing.
struct AccessRef<'a> {
    owner: &'a SmolStr,
    group: &'a SmolStr,
    mode: Mode,
    acl: &'a Acl,
}

impl AccessRef<'_> {
    fn allows(&self, caller: &Caller, right: Right) -> bool {
        let grants = |bits| Right::truncate(bits).contains(right);
        if caller.superuser {
            return true;
        }
        if caller.user == *self.owner {
            return grants(self.mode.owner());
        }
        // Linux ignores an ACL whose mask is empty.
        let entries = if self.mode.group() == 0 { &[] } else { self.acl.extended_in(AclScope::Access) };
        if entries.is_empty() {
            return grants(if caller.groups.contains(self.group) { self.mode.group() } else { self.mode.other() });
        }
        let mut is_in_listed_group = false;
        // Named users sort before all groups.
        for entry in entries {
            let is_granted = || grants(entry.right.bits() & self.mode.group());
            let is_member = match &entry.tag {
                AclTag::User(name) if name.as_str() == caller.user.as_str() => return is_granted(),
                AclTag::OwningGroup => caller.groups.contains(self.group),
                AclTag::Group(name) => caller.groups.iter().any(|group| group.as_str() == name.as_str()),
                AclTag::Owner | AclTag::User(_) | AclTag::Mask | AclTag::Other => false,
            };
            if is_member && is_granted() {
                return true;
            }
            is_in_listed_group |= is_member;
        }
        !is_in_listed_group && grants(self.mode.other())
    }
}

impl Inode {
    pub fn access(&self) -> Access {
        Access { owner: self.owner.clone(), group: self.group.clone(), mode: self.mode, acl: self.acl().clone() }
    }

    pub fn set_access(&mut self, access: Access) {
        self.owner = access.owner;
        self.group = access.group;
        self.mode = access.mode;
        if *self.acl() != access.acl {
            self.extend(|extension| extension.acl = access.acl);
        }
    }

    pub fn acl(&self) -> &Acl {
        static EMPTY: Acl = Acl::EMPTY;
        self.extension.as_ref().map_or(&EMPTY, |extension| &extension.acl)
    }

    /// Like [`Access::allows`].
    pub fn allows(&self, caller: &Caller, right: Right) -> bool {
        AccessRef { owner: &self.owner, group: &self.group, mode: self.mode, acl: self.acl() }.allows(caller, right)
    }

    /// Returns the mode for an under store, which gets no ACL. The mask must not become the group's permissions there.
    pub fn store_mode(&self) -> Mode {
        self.acl().plain_mode(self.mode)
    }

    /// Reverses [`Inode::store_mode`]: the mask stays unless another program has changed the group's bits.
    pub(crate) fn mode_from_store(&self, stored: Mode) -> Mode {
        if stored.group() != self.store_mode().group() {
            return stored;
        }
        Mode::new((stored.bits() & 0o7707) | (self.mode.bits() & 0o070))
    }
}
