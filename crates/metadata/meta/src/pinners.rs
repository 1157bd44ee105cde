//! The users who set the pins. A pinned file counts towards its pinner's limit.

use crate::key::{StateKey, inode_key};
use crate::permission::Caller;
use crate::record::{Inode, Parent, Record};
use crate::reject::Reject;
use crate::store::{Family, Read, StoreError};
use crate::txn::fetch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use types::{GfsPath, InodeId, Right};

/// The pinner of each pin that was set from [`crate::LEVEL_TEAMS`] on.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Pinners {
    /// Their groups are not kept.
    pub users: BTreeMap<InodeId, Caller>,
}

impl Record for Pinners {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "pinners";
}

impl Pinners {
    /// Returns the pinner of an inode, or else of its nearest ancestor that has one. Cost: one lookup per level.
    pub fn nearest(&self, read: &dyn Read, mut inode: InodeId) -> Result<Option<&Caller>, StoreError> {
        while !self.users.contains_key(&inode)
            && let Some(place) = fetch::<Parent>(read, Family::Inodes, inode_key(inode))?
        {
            inode = place.parent;
        }
        Ok(self.users.get(&inode))
    }
}

pub fn pinners(read: &dyn Read) -> Result<Pinners, StoreError> {
    Ok(fetch(read, Family::State, StateKey::Pinners)?.unwrap_or_default())
}

/// Checks that the caller may drop a file's cached blocks by force. If it is pinned, only its owner, its pinner and its
/// writers may.
pub fn check_forced_free(
    read: &dyn Read,
    caller: &Caller,
    file: &Inode,
    path: &GfsPath,
) -> Result<Result<(), Reject>, StoreError> {
    let is_allowed = caller.user == file.owner
        || caller.check(Right::WRITE, file, path).is_ok()
        || !crate::pins(read)?.covers(read, file.id)?
        || pinners(read)?.nearest(read, file.id)?.is_some_and(|pinner| pinner.user == caller.user);
    Ok(if is_allowed { Ok(()) } else { Err(Reject::Pinned { user: caller.user.to_string(), path: path.clone() }) })
}
