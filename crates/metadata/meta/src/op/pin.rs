//! Pins or unpins a file or directory. Workers do not evict pinned blocks.

use crate::effect::{Done, Effect};
use crate::entry::{LEVEL_TEAMS, Pin};
use crate::key::{StateKey, inode_key};
use crate::permission::Caller;
use crate::pinners::pinners;
use crate::read::pins;
use crate::record::{Parent, Pins};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use crate::txn::fetch;
use crate::walk::OpError;
use std::collections::BTreeSet;
use types::InodeId;

/// The maximum number of pins. Every check of whether a file is pinned reads all of them.
pub const PINS_MAX: usize = 10_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &Pin) -> Outcome {
    let resolved = step.walk(&op.path)?;
    let target = resolved.found(&op.path)?;
    let inode = target.inode.id;
    if pinners(step.txn)?.users.get(&inode).is_none_or(|pinner| pinner.user != step.caller.user) {
        step.check_writer(target)?;
    }
    let (added, removed): (BTreeSet<_>, BTreeSet<_>) = [inode].into_iter().partition(|_| op.pinned);
    change(step, &added, &removed)?;
    super::table::disown_pin(step, inode)?;
    Ok(Done::Inode(inode))
}

/// Adds pins in the caller's name, and removes others. Checks no permission.
pub(super) fn change(
    step: &mut Step<'_, '_>,
    added: &BTreeSet<InodeId>,
    removed: &BTreeSet<InodeId>,
) -> Result<(), OpError> {
    let before = pins(step.txn)?.inodes;
    let after = &(&before | added) - removed;
    if after == before {
        return Ok(());
    }
    // Drops the pins of inodes that have been removed.
    let mut existing = BTreeSet::new();
    for pinned in after {
        if fetch::<Parent>(step.txn, Family::Inodes, inode_key(pinned))?.is_some() || pinned == crate::ROOT {
            existing.insert(pinned);
        }
    }
    if existing.len() > PINS_MAX {
        let reason =
            format!("the limit of {PINS_MAX} pinned files and directories is reached; pin a parent directory instead");
        return Err(Reject::Refused(reason).into());
    }
    if step.counters.rules >= LEVEL_TEAMS {
        let mut pinners = pinners(step.txn)?;
        let pinner = Caller { groups: Vec::new(), ..step.caller.clone() };
        pinners.users.extend(added.iter().map(|inode| (*inode, pinner.clone())));
        pinners.users.retain(|pinned, _| existing.contains(pinned));
        step.txn.put(Family::State, StateKey::Pinners, &pinners);
    }
    step.txn.put(Family::State, StateKey::Pins, &Pins { inodes: existing });
    step.effects.push(Effect::PinsChanged);
    Ok(())
}
