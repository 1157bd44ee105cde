//! Records the leaderships of this history, by which workers recognise the blocks of another one.
//!
//! They are never removed, so that a worker can return after any absence. The key holds the whole record: the log
//! index, the id and the first container.

use crate::key::StateKey;
use crate::op::NOTHING;
use crate::step::{Outcome, Step};
use crate::store::{Family, Read, StoreError};
use crate::txn::for_each_between;
use serde::{Deserialize, Serialize};
use types::ContainerId;
use types::history::Leadership;

/// Begins a leadership. A leader proposes it before any entry that takes ids. Ids: 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BeginLeadership {
    /// A random number.
    pub id: u64,
}

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &BeginLeadership) -> Outcome {
    let fields = [step.log_index.0, op.id, step.counters.next_container.0].map(u64::to_be_bytes);
    step.txn.put_raw(Family::State, [StateKey::Leadership.bytes(), fields.as_flattened()].concat(), &[]);
    NOTHING
}

/// Returns the leadership in a key of the state family, if the key holds one.
pub(crate) fn parse_key(key: &[u8]) -> Option<Leadership> {
    let ([_, id, first], []) = key.strip_prefix(StateKey::Leadership.bytes())?.as_chunks() else { return None };
    Some(Leadership { id: u64::from_be_bytes(*id), first: ContainerId(u64::from_be_bytes(*first)) })
}

/// Returns all leaderships, starting with [`Leadership::INITIAL`]. Cost: a scan of one key for each.
pub fn leaderships(read: &dyn Read) -> Result<Vec<Leadership>, StoreError> {
    let mut all = vec![Leadership::INITIAL];
    let end = StateKey::Leadership.end();
    for_each_between(read, Family::State, (StateKey::Leadership.bytes(), &end), |key, _| {
        all.extend(parse_key(key));
        Ok::<_, StoreError>(())
    })?;
    Ok(all)
}
