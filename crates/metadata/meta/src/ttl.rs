//! TTL rules. A rule belongs to an inode, and each file follows the nearest one at or above it in its own mount.

use crate::key::{StateKey, inode_key, parse_u64};
use crate::permission::Caller;
use crate::record::{Inode, Record};
use crate::rights::has_inherited_rights;
use crate::store::{Family, Read, StoreError};
use crate::txn::{after, fetch};
use crate::walk::Resolved;
use serde::{Deserialize, Serialize};
use types::{ContainerId, GfsPath, InodeId, PersistenceState, Right, UnixMs};

/// Proposed only from [`crate::LEVEL_JOBS`] on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TtlOp {
    /// Sets or removes the rule of a path.
    Set { path: GfsPath, ttl: Option<Ttl> },
    /// Removes this generation of a file if it is still expired under a rule of the caller.
    Remove { container: ContainerId },
    /// Drops the rules of those inodes that no longer exist.
    Forget { inodes: Vec<InodeId> },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Ttl {
    pub lifetime_ms: u64,
    pub action: TtlAction,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TtlAction {
    /// Drop the cached blocks.
    Free,
    /// Drop the cached blocks and the metadata.
    DeleteOnlyGoosefs,
    /// Delete the file, in the under store too.
    Delete,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TtlRule {
    pub ttl: Ttl,
    /// The user who set the rule. The action runs with this user's permissions.
    pub owner: Caller,
}

impl Record for TtlRule {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "TTL";
}

impl Ttl {
    /// Returns the latest modification time that counts as expired at `now`.
    pub(crate) fn cutoff(self, now: UnixMs) -> UnixMs {
        UnixMs(now.0.saturating_sub_unsigned(self.lifetime_ms))
    }

    /// Returns whether the action removes this file's inode. `DeleteOnlyGoosefs` only frees the blocks of a file with
    /// extended attributes, or with restrictive rights of its own, which would use up the limit on remembered rights.
    pub fn removes(self, read: &dyn Read, inode: &Inode) -> Result<bool, StoreError> {
        Ok(match self.action {
            TtlAction::Free => false,
            TtlAction::DeleteOnlyGoosefs => {
                inode.xattrs.is_empty() && (inode.access().is_public(Right::READ) || has_inherited_rights(read, inode)?)
            }
            TtlAction::Delete => true,
        })
    }

    /// Returns whether the action is due for this inode. Only [`TtlAction::Delete`] applies to unpersisted files.
    pub fn is_due(self, inode: &Inode, now: UnixMs) -> bool {
        let Some(file) = inode.file().filter(|file| file.complete) else { return false };
        // A copy that preserves an old modification time still gets its full lifetime.
        inode.modified.max(inode.created) <= self.cutoff(now)
            && (self.action == TtlAction::Delete || file.persistence == PersistenceState::Persisted)
    }
}

pub(crate) fn ttl_key(inode: InodeId) -> Vec<u8> {
    [StateKey::TtlRule.bytes(), &inode_key(inode)].concat()
}

/// Returns the rule that was set directly on this inode, ignoring inherited rules.
pub fn own_ttl(read: &dyn Read, inode: InodeId) -> Result<Option<TtlRule>, StoreError> {
    fetch(read, Family::State, ttl_key(inode))
}

/// Returns the rule that applies to a path, and the path that it was set on.
pub fn effective_ttl(read: &dyn Read, resolved: &Resolved) -> Result<Option<(GfsPath, TtlRule)>, StoreError> {
    for ancestor in
        resolved.spots.iter().rev().take_while(|ancestor| ancestor.mount == resolved.mount.id && !resolved.is_hidden())
    {
        if let Some(rule) = own_ttl(read, ancestor.inode.id)? {
            return Ok(Some((ancestor.path.clone(), rule)));
        }
    }
    Ok(None)
}

/// Returns up to `limit` rules with inode ids greater than `last`, in id order. Some of the inodes may have been
/// removed.
pub fn ttl_rules(read: &dyn Read, last: InodeId, limit: usize) -> Result<Vec<(InodeId, TtlRule)>, StoreError> {
    let (start, end) = (after(&ttl_key(last)), after(&ttl_key(InodeId(u64::MAX))));
    let records = read.scan(Family::State, &start, &end, limit)?;
    records
        .iter()
        .map(|(key, value)| {
            Ok((InodeId(parse_u64("state", &key[StateKey::TtlRule.bytes().len()..])?), TtlRule::decode(value)?))
        })
        .collect()
}
