//! In-memory index from operation ids to the log positions of their outcomes.
//!
//! Outcome records are stored in log order, which makes writes and expiry cheap. Most lookups are for new operations
//! and miss in this index without a database read. It keeps only some bits of each id, so a hit must be confirmed
//! against the record.

use crate::key::{Key, OUTCOMES_BY_AGE, operation_key, outcome_key, parse_operation_age_key, parse_outcome_key};
use crate::record::{OperationRecord, Record};
use crate::store::{Family, Read, StoreError};
use crate::txn::fetch;
use bytes::Bytes;
use hashbrown::HashTable;
use types::{AgeMs, LogIndex, OperationId};

/// One shard for each value of the hash's top eight bits, so that no table takes long to grow.
const SHARDS: usize = 256;
/// A shard shrinks when its length falls below its capacity divided by this ratio.
const SHRINK_RATIO: usize = 8;
const SHRINK_MIN_CAPACITY: usize = 64;

/// A hash of the operation id and the low 32 bits of the log index. An outcome is treated as expired once the log has
/// grown by about four billion entries.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Slot {
    id_hash: u32,
    log_index: u32,
}

impl Slot {
    fn of(log_index: LogIndex, operation: OperationId) -> Slot {
        let log_index = u32::try_from(log_index.0 & u64::from(u32::MAX)).expect("the value fits in 32 bits");
        Slot { id_hash: Key::from(operation.0.to_be_bytes()).hash32(), log_index }
    }

    fn shard(&self) -> usize {
        usize::try_from(self.id_hash).expect("the value fits in 32 bits") / (1 << 24)
    }

    /// Returns the hash for the shard's table. It mixes the bits again, because all slots of a shard share their top
    /// bits.
    fn hash(&self) -> u64 {
        u64::from(self.id_hash).wrapping_mul(0x9E37_79B9_7F4A_7C15)
    }
}

/// An outcome returned by a scan in age order.
pub(crate) struct AgedOutcome {
    pub age: AgeMs,
    /// The key of the outcome record.
    pub key: Key,
    /// `None` if the legacy age index has an entry but the record is missing.
    pub record: Option<OperationRecord>,
}

impl AgedOutcome {
    fn of(read: &dyn Read, key: &Bytes, value: &[u8]) -> Result<AgedOutcome, StoreError> {
        if parse_outcome_key(key).is_some() {
            let record = OperationRecord::decode(value)?;
            return Ok(AgedOutcome { age: record.age, key: key.clone().into(), record: Some(record) });
        }
        let (age, operation) = parse_operation_age_key(key)?;
        let outcome = operation_key(operation);
        Ok(AgedOutcome { age, key: outcome.into(), record: fetch(read, Family::Operations, outcome)? })
    }

    /// Returns up to `limit` outcomes starting at the key `from`, oldest first, each with the key at which the scan
    /// found it.
    pub fn oldest(read: &dyn Read, from: &[u8], limit: usize) -> Result<Vec<(Bytes, AgedOutcome)>, StoreError> {
        let records = read.scan(Family::Operations, from, &OUTCOMES_BY_AGE.1, limit)?;
        records.into_iter().map(|(key, value)| Ok((key.clone(), AgedOutcome::of(read, &key, &value)?))).collect()
    }
}

/// The index of log-ordered outcomes. Uses 10 to 20 bytes per outcome.
#[derive(Clone, Debug)]
pub(crate) struct OutcomeIndex {
    shards: Vec<HashTable<Slot>>,
    newest: LogIndex,
}

impl Default for OutcomeIndex {
    fn default() -> OutcomeIndex {
        OutcomeIndex { shards: vec![HashTable::new(); SHARDS], newest: LogIndex(0) }
    }
}

impl PartialEq for OutcomeIndex {
    fn eq(&self, other: &OutcomeIndex) -> bool {
        let sorted = |shard: &HashTable<Slot>| {
            let mut slots: Vec<Slot> = shard.iter().copied().collect();
            slots.sort_unstable();
            slots
        };
        self.shards.iter().map(sorted).eq(other.shards.iter().map(sorted))
    }
}

impl Eq for OutcomeIndex {}

impl OutcomeIndex {
    /// Updates the index after a new record was written or an existing record was deleted.
    pub fn apply_change(&mut self, key: &[u8], is_written: bool) {
        let Some((log_index, operation)) = parse_outcome_key(key) else { return };
        let slot = Slot::of(log_index, operation);
        let shard = &mut self.shards[slot.shard()];
        if is_written {
            self.newest = self.newest.max(log_index);
            shard.insert_unique(slot.hash(), slot, Slot::hash);
        } else if let Ok(entry) = shard.find_entry(slot.hash(), |candidate| *candidate == slot) {
            entry.remove();
            if shard.capacity() > SHRINK_MIN_CAPACITY && shard.len() < shard.capacity() / SHRINK_RATIO {
                shard.shrink_to(2 * shard.len(), Slot::hash);
            }
        }
    }

    /// Returns the key of an operation's record. Cost: an in-memory lookup, and a database lookup on a hit.
    pub fn key(&self, read: &dyn Read, operation: OperationId) -> Result<Option<Key>, StoreError> {
        let sought = Slot::of(self.newest, operation);
        for slot in
            self.shards[sought.shard()].iter_hash(sought.hash()).filter(|candidate| candidate.id_hash == sought.id_hash)
        {
            let distance = sought.log_index.wrapping_sub(slot.log_index);
            let key = outcome_key(LogIndex(self.newest.0.saturating_sub(u64::from(distance))), operation);
            if read.get(Family::Operations, &key)?.is_some() {
                return Ok(Some(key.into()));
            }
        }
        Ok(None)
    }
}
