//! The history behind the savings report: usage per namespace, in buckets of a minute, an hour and a day.
//!
//! Each resolution keeps a fixed number of buckets. The bound is a count and not an age, so a clock that jumps does not
//! erase the history.

use crate::key::StateKey;
use crate::op::NOTHING;
use crate::record::Record;
use crate::step::{Outcome, Step};
use crate::store::{Family, Read, StoreError};
use crate::txn::fetch;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use types::{UnixMs, Usage};

/// The maximum number of namespaces in one bucket. Further namespaces are added to [`Usage::OTHERS`].
pub const USAGE_NAMESPACES_MAX: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resolution {
    Minute,
    Hour,
    Day,
}

/// Usage by namespace path.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct UsageBucket(pub BTreeMap<String, Usage>);

/// Adds usage to the history. Proposed only from [`crate::LEVEL_USAGE`] on. Ids: 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecordUsage {
    /// The entry has no effect unless this follows [`usage_sequence`], so a retry counts once.
    pub sequence: u64,
    /// The usage of each minute, with the minute's start time.
    pub minutes: Vec<(UnixMs, UsageBucket)>,
}

/// The sequence number of the last [`RecordUsage`] that took effect.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct UsageSequence(pub u64);

impl Record for UsageBucket {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "usage bucket";
}

impl Record for UsageSequence {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "usage sequence";
}

impl Resolution {
    const ALL: [Resolution; 3] = [Resolution::Minute, Resolution::Hour, Resolution::Day];

    pub fn step_ms(self) -> i64 {
        match self {
            Resolution::Minute => 60_000,
            Resolution::Hour => 3_600_000,
            Resolution::Day => 86_400_000,
        }
    }

    /// Returns the number of buckets that are kept.
    pub fn kept(self) -> usize {
        match self {
            Resolution::Minute => 150,
            Resolution::Hour => 192,
            Resolution::Day => 400,
        }
    }

    /// Returns the start of the bucket that contains `time`. Days start at midnight UTC.
    pub fn start_of(self, time: UnixMs) -> UnixMs {
        UnixMs(time.0.max(0) / self.step_ms() * self.step_ms())
    }

    fn key(self, start: UnixMs) -> Vec<u8> {
        let tag = match self {
            Resolution::Minute => b'm',
            Resolution::Hour => b'h',
            Resolution::Day => b'd',
        };
        [StateKey::UsageBucket.bytes(), &[tag], &start.0.to_be_bytes()].concat()
    }
}

impl UsageBucket {
    pub fn add(&mut self, path: &str, usage: Usage) {
        let fits = self.0.len() < USAGE_NAMESPACES_MAX || self.0.contains_key(path) || path == Usage::CROSS_ZONE;
        *self.0.entry(if fits { path } else { Usage::OTHERS }.to_owned()).or_default() += usage;
    }

    pub fn merge(&mut self, other: &UsageBucket) {
        other.0.iter().for_each(|(path, usage)| self.add(path, *usage));
    }

    pub fn total(&self) -> Usage {
        let mut total = Usage::default();
        self.namespaces().for_each(|(_, usage)| total += *usage);
        total
    }

    /// Returns the usage of each namespace, and of [`Usage::OTHERS`].
    pub fn namespaces(&self) -> impl Iterator<Item = (&String, &Usage)> {
        self.0.iter().filter(|(path, _)| *path != Usage::CROSS_ZONE)
    }

    pub fn cross_zone_bytes(&self) -> u64 {
        self.0.get(Usage::CROSS_ZONE).map_or(0, |usage| usage.read_bytes)
    }
}

pub fn usage_sequence(read: &dyn Read) -> Result<u64, StoreError> {
    Ok(fetch::<UsageSequence>(read, Family::State, StateKey::UsageSequence)?.map_or(0, |last| last.0))
}

/// Returns the bucket that contains `from` and all later buckets, keyed by start time. Cost: a scan of a few hundred
/// records.
pub fn usage_history(
    read: &dyn Read,
    resolution: Resolution,
    from: UnixMs,
) -> Result<BTreeMap<UnixMs, UsageBucket>, StoreError> {
    let (start, end) = (resolution.key(resolution.start_of(from)), resolution.key(UnixMs(i64::MAX)));
    let mut history = BTreeMap::new();
    for (key, value) in read.scan(Family::State, &start, &end, resolution.kept())? {
        let time =
            crate::key::parse_u64("state", key.get(StateKey::UsageBucket.bytes().len() + 1..).unwrap_or_default())?;
        history.insert(UnixMs(time.cast_signed()), UsageBucket::decode(&value)?);
    }
    Ok(history)
}

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &RecordUsage) -> Outcome {
    if op.sequence.checked_sub(1) != Some(usage_sequence(step.read())?) {
        return NOTHING;
    }
    step.txn.put(Family::State, StateKey::UsageSequence, &UsageSequence(op.sequence));
    for (minute, usage) in &op.minutes {
        for resolution in Resolution::ALL {
            let key = resolution.key(resolution.start_of(*minute));
            let stored: Option<UsageBucket> = fetch(step.read(), Family::State, &key)?;
            let is_new = stored.is_none();
            let mut bucket = stored.unwrap_or_default();
            bucket.merge(usage);
            step.txn.put(Family::State, key, &bucket);
            if is_new {
                trim(step, resolution)?;
            }
        }
    }
    NOTHING
}

/// Deletes the oldest bucket if there is one too many.
fn trim(step: &mut Step<'_, '_>, resolution: Resolution) -> Result<(), StoreError> {
    let (start, end) = (resolution.key(UnixMs(0)), resolution.key(UnixMs(i64::MAX)));
    let buckets = step.read().scan(Family::State, &start, &end, resolution.kept() + 1)?;
    if buckets.len() > resolution.kept() {
        step.txn.delete(Family::State, &buckets[0].0);
    }
    Ok(())
}
