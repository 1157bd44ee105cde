//! Starts a new incarnation after a forced recovery or a restore from backup.
//!
//! Container ids jump far beyond any that the lost history could have allocated. The skipped range is recorded. From
//! [`LEVEL_FRESHNESS`] on, every inode also gets a new number for clients, because its path may differ from the one
//! that a client knew in the lost history. All client sessions end.

use crate::entry::{BeginIncarnation, LEVEL_FRESHNESS};
use crate::key::StateKey;
use crate::op::{NOTHING, session};
use crate::record::SkippedContainers;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use crate::txn::fetch;
use types::{ContainerId, Incarnation};

/// The minimum number of ids to skip. It exceeds what a diverged group of masters would allocate in years.
const MIN_ID_GAP: u64 = 1 << 32;
/// The width of the additional pseudo-random gap that separates two restores of one backup. The container id space is
/// smaller than the inode number space.
const CONTAINER_SPREAD_BITS: u32 = 32;
const INODE_SPREAD_BITS: u32 = 50;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &BeginIncarnation) -> Outcome {
    let Incarnation(current) = step.counters.incarnation;
    if op.after != step.counters.incarnation {
        let reason = format!("{} has ended; the current one is {}", op.after, step.counters.incarnation);
        return Err(Reject::Stale(reason).into());
    }

    let from = step.counters.next_container;
    let mut to = ContainerId(from.0 + MIN_ID_GAP);
    if step.counters.rules >= LEVEL_FRESHNESS {
        // Only the wall time distinguishes two restores of one backup.
        let hash = step.wall.0.unsigned_abs().wrapping_mul(0x9E37_79B9_7F4A_7C15);
        to.0 += hash >> (u64::BITS - CONTAINER_SPREAD_BITS);
        step.counters.inode_offset +=
            step.counters.next_inode.0 + MIN_ID_GAP + (hash >> (u64::BITS - INODE_SPREAD_BITS));
    }
    let mut skipped: SkippedContainers =
        fetch(step.txn, Family::State, StateKey::SkippedContainers)?.unwrap_or_default();
    skipped.ranges.push((from, to));
    step.txn.put(Family::State, StateKey::SkippedContainers, &skipped);
    step.counters.incarnation = Incarnation(current + 1);
    step.counters.next_container = to;
    session::close_all(step);
    NOTHING
}
