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
use std::collections::BTreeSet;

/// The maximum number of pins. Every check of whether a file is pinned reads all of them.
const PINS_MAX: usize = 10_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &Pin) -> Outcome {
    let resolved = step.walk(&op.path)?;
    let target = resolved.found(&op.path)?;
    let inode = target.inode.id;
    let mut pinners = pinners(step.txn)?;
    if pinners.users.get(&inode).is_none_or(|pinner| pinner.user != step.caller.user) {
        step.check_writer(target)?;
    }

    let mut pins = pins(step.txn)?;
    let is_changed = if op.pinned { pins.inodes.insert(inode) } else { pins.inodes.remove(&inode) };
    if !is_changed {
        return Ok(Done::Inode(inode));
    }
    // Drops the pins of inodes that have been removed.
    let mut existing = BTreeSet::new();
    for pinned in pins.inodes {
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
        pinners.users.insert(inode, Caller { groups: Vec::new(), ..step.caller.clone() });
        pinners.users.retain(|pinned, _| existing.contains(pinned));
        step.txn.put(Family::State, StateKey::Pinners, &pinners);
    }
    step.txn.put(Family::State, StateKey::Pins, &Pins { inodes: existing });
    step.effects.push(Effect::PinsChanged);
    Ok(Done::Inode(inode))
}
