//! Changes to ACLs, with the rules of Linux's `setfacl`.

use super::{Acl, AclEntry, AclError, AclScope, AclTag, mode_bits, right_of};
use crate::{Mode, Right};
use serde::{Deserialize, Serialize};
use std::fmt;

const REQUIRED_TAGS: [AclTag; 3] = [AclTag::Owner, AclTag::OwningGroup, AclTag::Other];

/// The kind of an [`AclChange`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AclAction {
    /// `--set`: replaces the ACL of each scope that the entries mention.
    Set,
    /// `-m`: adds or replaces entries.
    Modify,
    /// `-x`: removes entries, whatever their permissions.
    Remove,
    /// `-b`: removes both ACLs. The owning group keeps its effective permissions.
    RemoveAll,
    /// `-k`: removes the default ACL.
    RemoveDefault,
    /// Removes the access ACL and keeps the mode, like `removexattr`.
    RemoveAccess,
}

/// A change to the ACLs of a file or directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AclChange {
    pub action: AclAction,
    /// Only `Set`, `Modify` and `Remove` use entries.
    pub entries: Vec<AclEntry>,
    /// `-n`. Otherwise a mask that the entries do not mention becomes the union of the entries that it limits.
    pub keeps_mask: bool,
}

impl AclChange {
    pub fn new(action: AclAction, entries: Vec<AclEntry>) -> AclChange {
        AclChange { action, entries, keeps_mask: false }
    }

    /// Checks the names and the number of entries.
    pub fn check(&self) -> Result<(), AclError> {
        if self.entries.len() > 2 * Acl::ENTRIES_MAX {
            return Err(AclError::TooManyEntries);
        }
        self.entries.iter().try_for_each(|entry| entry.tag.check_name())
    }

    /// Returns the part of a recursive change that applies to files.
    pub fn for_files(&self) -> AclChange {
        AclChange { entries: self.entries_in(AclScope::Access).cloned().collect(), ..*self }
    }

    /// Returns the mode and the ACL after the change. Fails if the result would not be a valid ACL.
    pub fn apply(&self, mode: Mode, acl: &Acl, is_directory: bool) -> Result<(Mode, Acl), AclError> {
        self.check()?;
        let mut access = acl.entries(AclScope::Access, mode);
        let mut default = acl.entries(AclScope::Default, mode);
        match self.action {
            AclAction::RemoveAll => return Ok((acl.plain_mode(mode), Acl::EMPTY)),
            AclAction::RemoveAccess => return Ok((mode, Acl::from_entries(default))),
            AclAction::RemoveDefault => return Ok((mode, Acl::from_entries(access))),
            AclAction::Set | AclAction::Modify | AclAction::Remove => {}
        }
        if self.edit(AclScope::Access, &mut access, is_directory) {
            self.complete(AclScope::Access, &mut access)?;
        }
        if self.edit(AclScope::Default, &mut default, is_directory) && !default.is_empty() {
            if !is_directory {
                return Err(AclError::NotDirectory);
            }
            for required in access.iter().filter(|entry| REQUIRED_TAGS.contains(&entry.tag)) {
                if right_of(&default, &required.tag).is_none() {
                    default.push(required.clone().in_scope(AclScope::Default));
                }
            }
            self.complete(AclScope::Default, &mut default)?;
        }
        let mode = Mode::new((mode.bits() & 0o7000) | mode_bits(&access));
        access.append(&mut default);
        Ok((mode, Acl::from_entries(access)))
    }

    fn entries_in(&self, scope: AclScope) -> impl Iterator<Item = &AclEntry> {
        self.entries.iter().filter(move |entry| entry.scope == scope)
    }

    /// Applies the entries of one scope to `list`. Returns false if there are none.
    fn edit(&self, scope: AclScope, list: &mut Vec<AclEntry>, is_directory: bool) -> bool {
        if self.entries_in(scope).next().is_none() {
            return false;
        }
        if self.action == AclAction::Set {
            list.clear();
        }
        for entry in self.entries_in(scope) {
            let adds_execute = entry.conditional_execute
                && (is_directory || list.iter().any(|listed| listed.right.contains(Right::EXECUTE)));
            list.retain(|listed| listed.tag != entry.tag);
            if self.action != AclAction::Remove {
                let right = if adds_execute { entry.right.and(Right::EXECUTE) } else { entry.right };
                list.push(AclEntry::new(scope, entry.tag.clone(), right));
            }
        }
        true
    }

    /// Gives an edited list its mask, and validates it.
    fn complete(&self, scope: AclScope, list: &mut Vec<AclEntry>) -> Result<(), AclError> {
        if REQUIRED_TAGS.iter().any(|tag| right_of(list, tag).is_none()) {
            return Err(AclError::MissingEntry);
        }
        if list.len() == REQUIRED_TAGS.len() {
            return Ok(());
        }
        let current = right_of(list, &AclTag::Mask);
        let mask = if self.entries_in(scope).any(|entry| entry.tag == AclTag::Mask) {
            current
        } else if self.keeps_mask {
            current.or(right_of(list, &AclTag::OwningGroup))
        } else {
            list.iter().filter(|entry| entry.tag.is_masked()).map(|entry| entry.right).reduce(Right::and)
        };
        list.retain(|entry| entry.tag != AclTag::Mask);
        list.push(AclEntry::new(scope, AclTag::Mask, mask.ok_or(AclError::MissingMask)?));
        if list.len() > Acl::ENTRIES_MAX { Err(AclError::TooManyEntries) } else { Ok(()) }
    }
}

/// Formats the change for logs, as in `modify user:ann:rw-,mask::r--`.
impl fmt::Display for AclChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.action {
            AclAction::Set => "set",
            AclAction::Modify => "modify",
            AclAction::Remove => "remove",
            AclAction::RemoveAll => "remove-all",
            AclAction::RemoveDefault => "remove-default",
            AclAction::RemoveAccess => "remove-access",
        })?;
        for (index, entry) in self.entries.iter().enumerate() {
            write!(f, "{}{entry}", if index == 0 { ' ' } else { ',' })?;
        }
        f.write_str(if self.keeps_mask { " no-mask" } else { "" })
    }
}
