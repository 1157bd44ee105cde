//! Garbage-collects a detached directory, a bounded number of inodes at a time.
//!
//! Non-empty subdirectories are detached in turn, so the remaining work is always part of the state.

use crate::effect::Done;
use crate::entry::Collect;
use crate::index::CleanupProgress;
use crate::key::{edge_range, inode_key, parse_edge_key};
use crate::record::{Inode, Record};
use crate::retention::{former_place, former_place_key};
use crate::step::{Outcome, Step};
use crate::store::{Family, Read};

/// The maximum number of inodes that one entry frees.
const MAX_INODES_PER_ENTRY: u32 = 10_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &Collect) -> Outcome {
    if step.read().get(Family::Detached, &inode_key(op.directory))?.is_none() {
        return Ok(Done::Collected { freed: 0, more: false });
    }
    let limit = usize::try_from(op.limit.clamp(1, MAX_INODES_PER_ENTRY)).expect("the limit fits in usize");
    let (start, end) = edge_range(op.directory, None);
    let start = step.index.cleanup.edges_from(op.directory, start);
    let page = step.read().scan(Family::Edges, &start, &end, limit + 1)?;
    let more = page.len() > limit;
    let place = former_place(step.read(), op.directory)?;

    for (key, value) in page.iter().take(limit) {
        step.txn.delete(Family::Edges, key);
        let inode = Inode::decode(value)?;
        let child_place = place.as_ref().and_then(|place| Some(place.child(&parse_edge_key(key).ok()?.1?, &inode)));
        step.delete_inode_records(&inode, child_place.as_ref())?;
    }
    let last = page.get(limit - 1).map(|(key, _)| key.clone()).filter(|_| more);
    step.cleanup_progress = Some(CleanupProgress::Collected(op.directory, last));
    if !more {
        step.txn.delete(Family::Detached, inode_key(op.directory));
        if place.is_some() {
            step.txn.delete(Family::State, former_place_key(op.directory));
        }
    }
    let freed = u32::try_from(page.len().min(limit)).expect("the count is at most the limit");
    Ok(Done::Collected { freed, more })
}
