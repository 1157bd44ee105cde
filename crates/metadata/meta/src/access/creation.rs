//! The rights of the entries that users create.

use super::{Access, GROUP_EXECUTE, SETGID};
use crate::permission::Caller;
use serde::{Deserialize, Serialize};
use types::{Acl, Mode};

/// The options of a native request for the rights of a new entry. Official clients imply the default.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Creation {
    /// The mode before the umask, which a default ACL replaces.
    pub unmasked_mode: Option<Mode>,
    /// The entry and its missing parents get their directory's group even without the setgid bit, as on HDFS.
    pub takes_directory_group: bool,
}

/// The requested rights of one new entry.
#[derive(Clone, Copy)]
pub(crate) struct Requested {
    pub mode: Mode,
    /// The mode that counts under a default ACL. With `None`, the entry inherits no ACL.
    unmasked: Option<Mode>,
    takes_directory_group: bool,
}

impl Requested {
    pub fn new(mode: Mode, creation: Creation) -> Requested {
        let unmasked = creation.unmasked_mode.unwrap_or(assumed_unmasked(mode));
        Requested { mode, unmasked: Some(unmasked), takes_directory_group: creation.takes_directory_group }
    }

    /// For a missing parent. As with `mkdir -p`, a default ACL applies in full.
    pub fn parent(mode: Mode, takes_directory_group: bool) -> Requested {
        Requested { mode, unmasked: Some(Mode::new(0o777)), takes_directory_group }
    }

    /// For a symbolic link or the root of a namespace.
    pub fn without_acl(mode: Mode) -> Requested {
        Requested { mode, unmasked: None, takes_directory_group: false }
    }

    /// Returns the request for the missing parents of this entry.
    pub fn for_parents(self, mode: Mode) -> Requested {
        Requested::parent(mode, self.takes_directory_group)
    }
}

/// Undoes the usual umask for the group class, which would make a default ACL read-only. Private modes stay private.
fn assumed_unmasked(mode: Mode) -> Mode {
    if mode.bits() & 0o240 == 0o240 { Mode::new(mode.bits() | 0o020) } else { mode }
}

impl Access {
    /// Returns the rights of an entry that the caller creates in this directory.
    pub(crate) fn of_created_child(&self, caller: &Caller, requested: Requested, is_directory: bool) -> Access {
        let mut child = match requested.unmasked {
            Some(unmasked) => self.inherited(requested.mode, unmasked, is_directory),
            None => Access { mode: requested.mode, acl: Acl::EMPTY, ..self.clone() },
        };
        child.owner = caller.user.clone();
        let keeps_group = requested.takes_directory_group || self.mode.bits() & SETGID != 0;
        if let Some(primary) = caller.groups.first().filter(|_| !keeps_group) {
            child.group = primary.clone();
        }
        if !is_directory && requested.unmasked.unwrap_or(requested.mode).bits() & GROUP_EXECUTE != 0 {
            child.clear_foreign_setgid(caller);
        }
        child
    }

    /// Returns whether this directory has the mode and the ACL of one that is loaded into `parent`, or is created there
    /// with `mode`.
    pub fn has_inherited_permissions(&self, parent: &Access, mode: Mode) -> bool {
        let usual = [parent.of_loaded_child(true), parent.inherited(mode, assumed_unmasked(mode), true)];
        usual.iter().any(|usual| usual.mode == self.mode && usual.acl == self.acl)
    }
}
