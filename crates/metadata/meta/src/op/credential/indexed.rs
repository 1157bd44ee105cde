//! Limits, collects and revokes tokens with the help of [`token_index`].
//!
//! Each creation examines the few records that follow the new id, and deletes the outdated ones. Ids are random, so
//! this covers all records evenly without a cursor.

use super::{is_long_past, too_many_tokens};
use crate::credentials::{Revocable, Token, token_key};
use crate::key::StateKey;
use crate::op::NOTHING;
use crate::record::Record;
use crate::step::{Outcome, Step};
use crate::store::{Family, Read, StoreError};
use crate::suspended::clear_marker;
use crate::token_index::{self, CLUSTER};
use std::collections::BTreeMap;

/// Allows 100,000 delegation tokens a day, even if each is renewed for a week.
const RECORDS_PER_USER_MAX: u64 = 1_000_000;
const RECORDS_MAX: u64 = 4_000_000;
/// With more records than this, those of ended tokens are no longer kept to explain a refusal.
const RETAINING_RECORDS_MAX: u64 = 20_000;
const SWEEP_RECORDS: usize = 16;

pub(super) fn create(step: &mut Step<'_, '_>, new: &Token) -> Outcome {
    sweep(step, new)?;
    if token_index::count(step.read(), &new.user)? >= RECORDS_PER_USER_MAX {
        return Err(too_many_tokens(&new.user, RECORDS_PER_USER_MAX).into());
    }
    if token_index::count(step.read(), CLUSTER)? >= RECORDS_MAX {
        return Err(too_many_tokens("the cluster", RECORDS_MAX).into());
    }
    token_index::insert(step, new)?;
    step.txn.put(Family::State, token_key(new.id), new);
    NOTHING
}

fn sweep(step: &mut Step<'_, '_>, new: &Token) -> Result<(), StoreError> {
    let start = token_key(new.id);
    let mut records = step.read().scan(Family::State, &start, &StateKey::Token.end(), SWEEP_RECORDS)?;
    let wrapped = step.read().scan(Family::State, StateKey::Token.bytes(), &start, SWEEP_RECORDS - records.len())?;
    records.extend(wrapped);
    let is_crowded = token_index::count(step.read(), CLUSTER)? > RETAINING_RECORDS_MAX;
    for (key, value) in records {
        let Ok(old) = Token::decode(&value) else { continue };
        if !old.is_live(new.created) && (is_crowded || is_long_past(old.revoked.unwrap_or(old.expires), new.created)) {
            token_index::remove(step, &old)?;
            clear_marker(step, &key)?;
            step.txn.delete(Family::State, key);
        }
    }
    Ok(())
}

pub(super) fn revoke_descendants(step: &mut Step<'_, '_>, ancestor: Revocable) -> Outcome {
    let mut descendants = BTreeMap::new();
    let mut parents = vec![ancestor];
    while let Some(parent) = parents.pop() {
        for child in token_index::children(step.read(), &parent)? {
            let id = child.id;
            if descendants.insert(id, child).is_none() {
                parents.push(Revocable::Token(id));
            }
        }
    }
    // Two passes, because an entry writes many keys cheaply only in key order.
    descendants.keys().try_for_each(|id| clear_marker(step, &token_key(*id)))?;
    for mut token in descendants.into_values().filter(|token| token.revoked.is_none()) {
        token.revoked = Some(step.wall);
        step.txn.put(Family::State, token_key(token.id), &token);
    }
    NOTHING
}
