//! Ranks rights by the harm of losing them. Each rank may fill a larger share of the limit, so that ordinary files
//! cannot displace private ones.

use super::RightsLimit;
use crate::access::Access;
use crate::permission::Caller;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeSet;
use types::{AclScope, AclTag, Right};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Priority {
    /// A load would admit nobody new, except the directory's owner.
    Ordinary,
    /// A directory with rights of its own, or a file that more users could write after a load.
    Protected,
    /// After a load, more users could read the entry, or change a directory or an entry of a sticky directory.
    Private,
}

impl Priority {
    /// Ranks the rights `own` of an entry of `parent`, to which a load would give `loaded`.
    pub fn of(own: &Access, loaded: &Access, is_directory: bool, parent: &Access) -> Priority {
        let gains = |right| admits_more(own, loaded, right);
        let is_private = gains(Right::READ)
            || (is_directory && gains(Right::EXECUTE))
            || ((is_directory || parent.mode.is_sticky()) && gains(Right::WRITE));
        if is_private {
            Priority::Private
        } else if (is_directory && own != loaded) || gains(Right::WRITE) {
            Priority::Protected
        } else {
            Priority::Ordinary
        }
    }

    /// Returns the total number of records below which another one of this rank is accepted.
    pub fn capacity(self, limit: RightsLimit) -> u64 {
        match self {
            Priority::Ordinary => limit.entries / 2,
            Priority::Protected => limit.entries / 2 + limit.entries / 4,
            Priority::Private => limit.entries,
        }
    }
}

impl Access {
    /// Returns whether `other` has a reader, besides its owner, whom these rights exclude.
    pub fn is_more_private_than(&self, other: &Access) -> bool {
        admits_more(self, other, Right::READ)
    }
}

/// Returns whether `loaded` gives `right` to somebody who lacks it in `own`. The owner of `loaded` does not count,
/// because an owner-only load would admit that user too.
fn admits_more(own: &Access, loaded: &Access, right: Right) -> bool {
    if own.is_public(right) {
        return false;
    }
    // The empty name stands for all users and groups that neither side mentions.
    let mut users = BTreeSet::from(["", own.owner.as_str()]);
    let mut groups = BTreeSet::from(["", own.group.as_str(), loaded.group.as_str()]);
    for entry in own.acl.extended_in(AclScope::Access).iter().chain(loaded.acl.extended_in(AclScope::Access)) {
        let names = if matches!(entry.tag, AclTag::User(_)) { &mut users } else { &mut groups };
        names.extend(entry.tag.name());
    }
    users.retain(|user| user.is_empty() || *user != loaded.owner.as_str());
    users.iter().any(|user| {
        groups.iter().any(|group| {
            let caller = Caller { user: SmolStr::new(user), groups: vec![SmolStr::new(group)], superuser: false };
            loaded.allows(&caller, right) && !own.allows(&caller, right)
        })
    })
}
