//! The namespace's wall time, and the record of its jumps that keeps a wrong clock from deleting data early.
//!
//! The *offset* is the wall time minus the cluster's age. It grows when a clock jumps ahead, when one that was behind
//! is corrected, and while the cluster is down. These cannot be told apart. A deletion therefore uses the lowest offset
//! that was in force within its lifetime, by which nothing that was written within that lifetime has expired.

use crate::entry::{Entry, LEVEL_CORRECTED_CLOCK};
use crate::key::StateKey;
use crate::record::{Counters, Record};
use crate::store::{Family, Read, StoreError};
use crate::txn::{Txn, fetch};
use serde::{Deserialize, Serialize};
use types::{AgeMs, UnixMs};

/// A smaller difference is the skew between two leaders. It is no jump, and must not reorder modification times.
const SKEW_MS: i64 = 2_000;
const JUMPS_MAX: usize = 64;

/// The forward jumps of the wall time. Both their ages and their offsets ascend.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ClockJumps {
    jumps: Vec<ClockJump>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct ClockJump {
    age: AgeMs,
    /// The offset until the jump.
    offset_ms: i64,
}

impl Record for ClockJumps {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "clock jumps";
}

impl ClockJumps {
    fn add(&mut self, jump: ClockJump) {
        let jumps = &mut self.jumps;
        jumps.retain(|earlier| earlier.offset_ms < jump.offset_ms);
        jumps.push(jump);
        let closest = (1..jumps.len()).min_by_key(|index| jumps[*index].age.0.abs_diff(jumps[*index - 1].age.0));
        if let Some(index) = closest.filter(|_| jumps.len() > JUMPS_MAX) {
            // Keeping the lower offset for longer can only delay a deletion.
            let later = jumps.remove(index);
            jumps[index - 1].age = later.age;
        }
    }
}

/// Returns the time against which to check a lifetime before deleting data. It is the wall time of `counters`, less
/// the jumps within that lifetime.
pub fn deletion_time(read: &dyn Read, counters: &Counters, lifetime_ms: u64) -> Result<UnixMs, StoreError> {
    let recorded: ClockJumps = fetch(read, Family::State, StateKey::ClockJumps)?.unwrap_or_default();
    let first = recorded.jumps.iter().find(|jump| counters.age.0.saturating_sub(jump.age.0) < lifetime_ms);
    let without_jumps = first.map(|jump| UnixMs(jump.offset_ms.saturating_add_unsigned(counters.age.0)));
    Ok(without_jumps.map_or(counters.wall, |time| time.min(counters.wall)))
}

/// Adopts the times of an entry. A jump stays recorded even if the entry is rejected.
pub(crate) fn advance(txn: &mut Txn<'_>, counters: &mut Counters, entry: &Entry) -> Result<(), StoreError> {
    let follows_clock = counters.rules >= LEVEL_CORRECTED_CLOCK;
    let previous_offset_ms = offset_ms(counters);
    let is_set_back = follows_clock && counters.wall.0.saturating_sub(entry.wall.0) > SKEW_MS;
    counters.wall = if is_set_back { entry.wall } else { counters.wall.max(entry.wall) };
    counters.age = counters.age.max(entry.age);
    if !follows_clock || offset_ms(counters).saturating_sub(previous_offset_ms) <= SKEW_MS {
        return Ok(());
    }
    let mut recorded: ClockJumps = fetch(&*txn, Family::State, StateKey::ClockJumps)?.unwrap_or_default();
    recorded.add(ClockJump { age: counters.age, offset_ms: previous_offset_ms });
    txn.put(Family::State, StateKey::ClockJumps, &recorded);
    txn.accept_entry(|_, _, _| Ok(()))
}

fn offset_ms(counters: &Counters) -> i64 {
    counters.wall.0.saturating_sub_unsigned(counters.age.0)
}
