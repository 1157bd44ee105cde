//! Starts and stops active sync, and applies its observations.

use crate::active_sync::{ActiveSyncOp, Observation, SyncPoint, SyncPoints, difference, sync_points};
use crate::entry::{Sync, UfsEntry};
use crate::key::StateKey;
use crate::op::load_page::Loader;
use crate::op::{NOTHING, sync};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::Family;
use crate::walk::{Resolved, ResolvedInode};
use types::{GfsPath, LogIndex, MountId};

/// The maximum number of sync points. They all share one record.
const SYNC_POINTS_MAX: usize = 256;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &ActiveSyncOp) -> Outcome {
    step.caller.check_superuser("start or stop active sync")?;
    match op {
        ActiveSyncOp::Start { path, prefetch } => start(step, path, *prefetch),
        ActiveSyncOp::Stop { path } => stop(step, path),
        ActiveSyncOp::Apply { mount, observations } => {
            for observation in observations {
                reconcile(step, *mount, observation)?;
            }
            NOTHING
        }
    }
}

fn start(step: &mut Step<'_, '_>, path: &GfsPath, prefetch: bool) -> Outcome {
    let resolved = step.walk(path)?;
    let target = resolved.found(path)?;
    if !target.inode.is_directory() {
        return Err(Reject::ParentIsFile(path.clone()).into());
    }
    let new =
        SyncPoint { path: path.clone(), mount: target.mount, prefetch, owner: step.caller.clone(), created: step.wall };
    let mut points = sync_points(step.read())?;
    points.retain(|point| point.path != *path);
    if let Some(other) =
        points.iter().find(|other| other.covers(new.mount, path) || new.covers(other.mount, &other.path))
    {
        let reason =
            format!("{path} overlaps the sync point {}; stop that one first with `goosefs fs stopSync`", other.path);
        return Err(Reject::Refused(reason).into());
    }
    if points.len() >= SYNC_POINTS_MAX {
        let reason = format!("the limit of {SYNC_POINTS_MAX} sync points is reached; sync a parent directory instead");
        return Err(Reject::Refused(reason).into());
    }
    points.insert(points.partition_point(|point| point.path < *path), new);
    step.txn.put(Family::State, StateKey::SyncPoints, &SyncPoints(points));
    NOTHING
}

fn stop(step: &mut Step<'_, '_>, path: &GfsPath) -> Outcome {
    let mut points = sync_points(step.read())?;
    let unknown = || Reject::Refused(format!("{path} is not a sync point; `goosefs fs getSyncPathList` lists them"));
    points.remove(points.iter().position(|point| point.path == *path).ok_or_else(unknown)?);
    step.txn.put(Family::State, StateKey::SyncPoints, &SyncPoints(points));
    NOTHING
}

fn reconcile(step: &mut Step<'_, '_>, mount: MountId, observation: &Observation) -> Outcome {
    if difference(step.read(), mount, step.counters.rules, observation)?.is_none() {
        return NOTHING;
    }
    let Observation { path, found, seen } = observation;
    let resolved = step.walk_unchecked(path)?;
    let key = resolved.missing_key();
    if step.index.covering(mount, &key).is_some() {
        return NOTHING;
    }
    match (resolved.missing.len(), found) {
        (0, _) => {
            let inode = resolved.last().inode.id;
            sync::apply(step, &Sync { inode, key: key.to_string(), found: found.clone(), seen: *seen })
        }
        (1, Some(found)) if !may_have_been_removed(&resolved, *seen) => insert(step, &resolved, found),
        _ => NOTHING,
    }
}

/// Returns whether a missing path may have been removed after `seen`, by itself or with an ancestor that was then
/// replaced.
fn may_have_been_removed(resolved: &Resolved, seen: LogIndex) -> bool {
    let lost_entry =
        |ancestor: &ResolvedInode| ancestor.inode.directory().is_some_and(|directory| directory.removed_at > seen);
    lost_entry(resolved.last())
        || resolved.spots.windows(2).any(|pair| lost_entry(&pair[0]) && pair[1].inode.changed > seen)
}

fn insert(step: &mut Step<'_, '_>, resolved: &Resolved, found: &UfsEntry) -> Outcome {
    let inode = Loader::new(step, resolved, resolved.last())?.new_inode(step, found)?;
    step.mark_persisted(&resolved.spots)?;
    step.link(resolved.last(), &resolved.missing[0], inode);
    step.edit_directory(resolved.last(), |directory| directory.add_entries(1, found.directory))?;
    step.date_new_names(resolved, found.modified)?;
    NOTHING
}
