//! POSIX access control lists, with the semantics of Linux. See `design/sharing.md`.
//!
//! The mode holds three entries of the access ACL: the owner's, the mask and the others'. An [`Acl`] holds the rest, so
//! a change of the mode changes the mask, and the two cannot disagree.

mod change;
mod entry;
#[cfg(test)]
mod tests;
mod xattr;

pub use change::{AclAction, AclChange};
pub use entry::{AclEntry, AclScope, AclTag};

use crate::{Mode, Right};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

/// The reason why an ACL or a change to one is invalid.
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum AclError {
    #[error("{0:?} is not an ACL entry; write it like user:ann:rw- or default:group:staff:r-x")]
    Syntax(String),
    #[error("{0:?} does not name an ACL entry to remove; write it like user:ann or default:group:staff")]
    RemovalSyntax(String),
    #[error("{0:?} cannot be a name in an ACL; use 1 to 128 bytes without commas or control characters")]
    Name(String),
    #[error("an ACL needs the entries user::, group:: and other::")]
    MissingEntry,
    #[error("an ACL that names users or groups needs a mask")]
    MissingMask,
    #[error("an ACL can have at most 32 entries; name groups instead of users")]
    TooManyEntries,
    #[error("only directories can have a default ACL")]
    NotDirectory,
    #[error("the extended attribute is not a POSIX ACL of version 2")]
    Encoding,
}

/// The access ACL and the default ACL of a file or directory, without the entries that its mode holds.
///
/// An empty value allocates nothing, and a clone shares the entries.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Acl(Option<Arc<Vec<AclEntry>>>);

impl Acl {
    /// The maximum number of entries in each scope, including the mask and the three required ones, as in HDFS.
    pub const ENTRIES_MAX: usize = 32;
    pub const EMPTY: Acl = Acl(None);

    /// Builds the value from complete ACLs of either or both scopes, dropping the entries that belong in the mode.
    /// Only [`AclChange::apply`] validates entries.
    pub fn from_entries(mut entries: Vec<AclEntry>) -> Acl {
        let has_mask = entries.iter().any(|entry| entry.scope == AclScope::Access && entry.tag == AclTag::Mask);
        entries.retain(|entry| entry.scope == AclScope::Default || (has_mask && entry.tag.is_masked()));
        Acl::from_extended(entries)
    }

    fn from_extended(mut entries: Vec<AclEntry>) -> Acl {
        sort(&mut entries);
        Acl((!entries.is_empty()).then(|| Arc::new(entries)))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns whether there is a default ACL, or an access ACL with a mask.
    pub fn has(&self, scope: AclScope) -> bool {
        !self.extended_in(scope).is_empty()
    }

    /// Returns the entries that the mode does not hold, which are those of Hadoop's `AclStatus`.
    pub fn extended(&self) -> &[AclEntry] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Like [`Acl::extended`], for one scope.
    pub fn extended_in(&self, scope: AclScope) -> &[AclEntry] {
        let entries = self.extended();
        let (access, default) = entries.split_at(entries.partition_point(|entry| entry.scope == AclScope::Access));
        if scope == AclScope::Access { access } else { default }
    }

    /// Returns all entries of one scope in the order of `getfacl`. The access ACL has at least three.
    pub fn entries(&self, scope: AclScope, mode: Mode) -> Vec<AclEntry> {
        let extended = self.extended_in(scope);
        if scope == AclScope::Default {
            return extended.to_vec();
        }
        let entry = |tag, bits| AclEntry::new(scope, tag, Right::truncate(bits));
        let group_class = if extended.is_empty() { AclTag::OwningGroup } else { AclTag::Mask };
        let last = [entry(group_class, mode.group()), entry(AclTag::Other, mode.other())];
        [entry(AclTag::Owner, mode.owner())].into_iter().chain(extended.iter().cloned()).chain(last).collect()
    }

    /// Returns the mode for a copy that has no ACL: the owning group's effective permissions replace the mask.
    pub fn plain_mode(&self, mode: Mode) -> Mode {
        match right_of(self.extended_in(AclScope::Access), &AclTag::OwningGroup) {
            Some(right) => Mode::new(mode.bits() & (0o7707 | (u16::from(right.bits()) << 3))),
            None => mode,
        }
    }

    /// Like [`Acl::plain_mode`], but grants the group and the others no more than any named user or group had.
    pub fn mode_of_copy(&self, mode: Mode) -> Mode {
        let named = self.extended_in(AclScope::Access).iter().filter(|entry| entry.tag.name().is_some());
        let least = u16::from(named.fold(7_u8, |least, entry| least & entry.right.bits() & mode.group()));
        Mode::new(self.plain_mode(mode).bits() & (0o7700 | (least << 3) | least))
    }

    /// Returns the widest mode that the default ACL gives a new entry, or `None` without a default ACL.
    pub fn default_mode(&self) -> Option<Mode> {
        self.has(AclScope::Default).then(|| Mode::new(mode_bits(self.extended_in(AclScope::Default))))
    }

    /// Returns the mode and the ACL of a new entry of the directory that has this ACL, or `None` without a default ACL.
    /// `requested` is the mode before the umask.
    pub fn inherit(&self, requested: Mode, is_directory: bool) -> Option<(Mode, Acl)> {
        let mode = Mode::new(requested.bits() & (0o7000 | self.default_mode()?.bits()));
        let default = self.extended_in(AclScope::Default);
        let access = default.iter().map(|entry| entry.clone().in_scope(AclScope::Access));
        let entries = access.chain(default.iter().filter(|_| is_directory).cloned()).collect();
        Some((mode, Acl::from_entries(entries)))
    }
}

impl Serialize for Acl {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.extended().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Acl {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Acl, D::Error> {
        Vec::deserialize(deserializer).map(Acl::from_extended)
    }
}

fn sort(entries: &mut [AclEntry]) {
    entries.sort_by(|left, right| (left.scope, &left.tag).cmp(&(right.scope, &right.tag)));
}

fn right_of(entries: &[AclEntry], tag: &AclTag) -> Option<Right> {
    entries.iter().find(|entry| entry.tag == *tag).map(|entry| entry.right)
}

/// Returns the nine permission bits that correspond to the complete ACL of one scope.
fn mode_bits(entries: &[AclEntry]) -> u16 {
    let group_class = right_of(entries, &AclTag::Mask).or(right_of(entries, &AclTag::OwningGroup));
    let classes = [right_of(entries, &AclTag::Owner), group_class, right_of(entries, &AclTag::Other)];
    classes.into_iter().fold(0, |bits, right| (bits << 3) | u16::from(right.map_or(0, Right::bits)))
}
