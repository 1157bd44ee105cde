//! Counts token records and lists them by parent, from [`LEVEL_TOKEN_INDEX`] on, so that no operation reads all tokens.
//!
//! Both cover expired and revoked tokens until their records are deleted.

use crate::credentials::{Revocable, Token, TokenId, all_tokens, token_key};
use crate::entry::LEVEL_TOKEN_INDEX;
use crate::key::StateKey;
use crate::record::Record;
use crate::step::Step;
use crate::store::{Family, Read, StoreError};
use crate::txn::{KEYS_END, for_each_between};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Stands for all users in [`count`]. No user has this name.
pub(crate) const CLUSTER: &str = "";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct TokenCount {
    records: u64,
}

impl Record for TokenCount {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "token count";
}

pub(crate) fn exists(step: &Step<'_, '_>) -> bool {
    step.counters.rules >= LEVEL_TOKEN_INDEX
}

/// Indexes the tokens of earlier feature levels.
pub(crate) fn build(step: &mut Step<'_, '_>) -> Result<(), StoreError> {
    let tokens = all_tokens(step.read())?;
    // An entry writes many keys cheaply only in key order.
    let keys: BTreeSet<Vec<u8>> = tokens.iter().filter_map(child_key).collect();
    keys.iter().for_each(|key| step.txn.put_raw(Family::State, key, &[]));
    tokens.iter().try_for_each(|token| change_counts(step, &token.user, 1))
}

pub(crate) fn insert(step: &mut Step<'_, '_>, token: &Token) -> Result<(), StoreError> {
    if let Some(key) = child_key(token) {
        step.txn.put_raw(Family::State, key, &[]);
    }
    change_counts(step, &token.user, 1)
}

pub(crate) fn remove(step: &mut Step<'_, '_>, token: &Token) -> Result<(), StoreError> {
    if let Some(key) = child_key(token) {
        step.txn.delete(Family::State, key);
    }
    change_counts(step, &token.user, -1)
}

/// Returns the number of a user's records. A corrupt count starts again at zero, so that tokens can still be created.
pub(crate) fn count(read: &dyn Read, user: &str) -> Result<u64, StoreError> {
    Ok(readable::<TokenCount>(read, &count_key(user))?.map_or(0, |count| count.records))
}

/// Returns the tokens whose parent is this credential. Skips corrupt records, whose tokens cannot log in.
pub(crate) fn children(read: &dyn Read, parent: &Revocable) -> Result<Vec<Token>, StoreError> {
    let start = children_prefix(parent);
    let end = [start.as_slice(), KEYS_END].concat();
    let mut children = Vec::new();
    for_each_between::<StoreError>(read, Family::State, (start.as_slice(), end.as_slice()), |key, _| {
        if let Some(id) = key.last_chunk::<8>() {
            let child = readable::<Token>(read, &token_key(TokenId(u64::from_be_bytes(*id))))?;
            children.extend(child.filter(|child| child.parent.as_ref() == Some(parent)));
        }
        Ok(())
    })?;
    Ok(children)
}

fn change_counts(step: &mut Step<'_, '_>, user: &str, change: i64) -> Result<(), StoreError> {
    for holder in [CLUSTER, user] {
        let records = count(step.read(), holder)?.saturating_add_signed(change);
        if records == 0 {
            step.txn.delete(Family::State, count_key(holder));
        } else {
            step.txn.put(Family::State, count_key(holder), &TokenCount { records });
        }
    }
    Ok(())
}

fn readable<R: Record>(read: &dyn Read, key: &[u8]) -> Result<Option<R>, StoreError> {
    Ok(read.get(Family::State, key)?.and_then(|value| R::decode(&value).ok()))
}

fn count_key(user: &str) -> Vec<u8> {
    [StateKey::TokenCount.bytes(), user.as_bytes()].concat()
}

fn child_key(token: &Token) -> Option<Vec<u8>> {
    let mut key = children_prefix(token.parent.as_ref()?);
    key.extend(token.id.0.to_be_bytes());
    Some(key)
}

fn children_prefix(parent: &Revocable) -> Vec<u8> {
    let name = match parent {
        Revocable::Token(id) => format!("t{id}/"),
        Revocable::Certificate(serial) => format!("c{serial}/"),
    };
    [StateKey::TokenChild.bytes(), name.as_bytes()].concat()
}
