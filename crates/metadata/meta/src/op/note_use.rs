//! Records file accesses: one bit per file and tracking period.

use crate::access_tracking::{ACCESS_BITMAP_WORDS, AccessBit};
use crate::entry::{LEVEL_EXPIRY, NoteUse};
use crate::key::{StateKey, access_bitmap_key, access_bitmaps_before};
use crate::op::NOTHING;
use crate::record::{AccessBitmap, TrackingPeriod, TrackingPeriods};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::{Family, Read};
use crate::txn::fetch;
use std::collections::BTreeMap;

/// The maximum number of accesses that one entry records.
const MAX_ACCESSES_PER_ENTRY: usize = 10_000;
/// The maximum number of bitmaps of expired periods that one entry drops.
const MAX_DROPPED_BITMAPS: usize = 1_000;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &NoteUse) -> Outcome {
    if step.counters.rules < LEVEL_EXPIRY {
        let reason = format!(
            "the cluster is at feature level {}, but access tracking requires {LEVEL_EXPIRY}",
            step.counters.rules
        );
        return Err(Reject::Refused(reason).into());
    }
    let mut periods: TrackingPeriods = fetch(step.txn, Family::State, StateKey::TrackingPeriods)?.unwrap_or_default();
    if op.begins {
        let number = periods.times.last().map_or(0, |last| last.number.saturating_add(1));
        periods.times.push(TrackingPeriod { number, began: step.age, at: step.log_index });
        periods.times.drain(..periods.times.len().saturating_sub(TrackingPeriods::MAX_PERIODS));
        step.txn.put(Family::State, StateKey::TrackingPeriods, &periods);
    }
    let (Some(oldest), Some(current)) = (periods.times.first(), periods.times.last()) else {
        return Err(Reject::Stale("no access-tracking period has started".to_owned()).into());
    };

    let mut chunks: BTreeMap<u64, AccessBitmap> = BTreeMap::new();
    for container in op.containers.iter().take(MAX_ACCESSES_PER_ENTRY) {
        let AccessBit { chunk, word, bit } = AccessBit::of(*container);
        let bitmap = match chunks.remove(&chunk) {
            Some(bitmap) => Some(bitmap),
            None => fetch(step.txn, Family::State, access_bitmap_key(current.number, chunk))?,
        };
        let mut bitmap = bitmap.unwrap_or_default();
        bitmap.words.resize(ACCESS_BITMAP_WORDS, 0);
        bitmap.words[word] |= bit;
        chunks.insert(chunk, bitmap);
    }
    for (chunk, bitmap) in &chunks {
        step.txn.put(Family::State, access_bitmap_key(current.number, *chunk), bitmap);
    }
    let (start, end) = access_bitmaps_before(oldest.number);
    for (key, _) in step.read().scan(Family::State, &start, &end, MAX_DROPPED_BITMAPS)? {
        step.txn.delete(Family::State, key);
    }
    NOTHING
}
