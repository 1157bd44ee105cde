//! Rules that a restore has suspended.
//!
//! A backup may hold TTL rules, access keys and tokens that were withdrawn afterwards. They would delete objects or
//! grant access again, so they have no effect until an operator confirms them. Each has a marker beside its record.
//! Certificates and external logins have no records, so one marker beside the user table stands for them all.

use crate::access_keys::{AccessKey, access_keys, record_key};
use crate::credentials::{Token, TokenId, all_tokens, token_key};
use crate::key::StateKey;
use crate::op::NOTHING;
use crate::step::{Outcome, Step};
use crate::store::{Family, Read, StoreError};
use crate::ttl::{TtlAction, ttl_key, ttl_rules};
use types::InodeId;

const PAGE_RECORDS: usize = 1_000;

/// Returns whether the TTL rule that was set on this inode is suspended.
pub fn is_ttl_suspended(read: &dyn Read, inode: InodeId) -> Result<bool, StoreError> {
    is_suspended(read, &ttl_key(inode))
}

pub fn is_access_key_suspended(read: &dyn Read, id: &str) -> Result<bool, StoreError> {
    is_suspended(read, &record_key(id))
}

/// Returns the suspended access keys, ordered by id.
pub fn suspended_access_keys(read: &dyn Read) -> Result<Vec<AccessKey>, StoreError> {
    let mut suspended = Vec::new();
    for key in access_keys(read)? {
        if is_access_key_suspended(read, &key.id)? {
            suspended.push(key);
        }
    }
    Ok(suspended)
}

pub fn is_token_suspended(read: &dyn Read, id: TokenId) -> Result<bool, StoreError> {
    is_suspended(read, &token_key(id))
}

/// Returns the suspended tokens, ordered by id.
pub fn suspended_tokens(read: &dyn Read) -> Result<Vec<Token>, StoreError> {
    let if_suspended = |token: Token| is_token_suspended(read, token.id).map(|is| is.then_some(token)).transpose();
    all_tokens(read)?.into_iter().filter_map(if_suspended).collect()
}

/// Returns whether the logins of ordinary users are suspended, because the users may have been disabled since.
pub fn are_logins_suspended(read: &dyn Read) -> Result<bool, StoreError> {
    is_suspended(read, StateKey::Users.bytes())
}

/// Returns the number of suspended TTL rules, access keys and tokens, up to `limit`.
pub fn count_suspended(read: &dyn Read, limit: usize) -> Result<usize, StoreError> {
    let logins = usize::from(are_logins_suspended(read)?);
    let start = StateKey::Suspended.bytes();
    let markers = read.scan(Family::State, start, &StateKey::Suspended.end(), limit.saturating_add(logins))?;
    Ok(markers.len().saturating_sub(logins))
}

pub(crate) fn suspend_all(step: &mut Step<'_, '_>) -> Outcome {
    let mut records: Vec<Vec<u8>> = access_keys(step.read())?.iter().map(|key| record_key(&key.id)).collect();
    records.extend(all_tokens(step.read())?.iter().filter(|it| it.revoked.is_none()).map(|it| token_key(it.id)));
    if step.counters.rules >= crate::LEVEL_SUSPENDED_LOGINS {
        records.push(StateKey::Users.bytes().to_vec());
    }
    let mut last = Some(InodeId(0));
    while let Some(after) = last {
        let rules = ttl_rules(step.read(), after, PAGE_RECORDS)?;
        last = rules.last().map(|(inode, _)| *inode);
        let deleting = rules.iter().filter(|(_, rule)| rule.ttl.action == TtlAction::Delete);
        records.extend(deleting.map(|(inode, _)| ttl_key(*inode)));
    }
    records.iter().for_each(|record| step.txn.put_raw(Family::State, marker(record), &[]));
    NOTHING
}

pub(crate) fn resume_all(step: &mut Step<'_, '_>) -> Outcome {
    step.caller.check_superuser("confirm restored rules")?;
    let mut start = bytes::Bytes::from_static(StateKey::Suspended.bytes());
    loop {
        let markers = step.read().scan(Family::State, &start, &StateKey::Suspended.end(), PAGE_RECORDS)?;
        let Some((last, _)) = markers.last() else { return NOTHING };
        start = crate::txn::after(last);
        markers.into_iter().for_each(|(key, _)| step.txn.delete(Family::State, key));
    }
}

/// Drops the marker of a rule that is being set again or removed.
pub(crate) fn clear_marker(step: &mut Step<'_, '_>, record: &[u8]) -> Result<(), StoreError> {
    if is_suspended(step.read(), record)? {
        step.txn.delete(Family::State, marker(record));
    }
    Ok(())
}

fn is_suspended(read: &dyn Read, record: &[u8]) -> Result<bool, StoreError> {
    Ok(read.get(Family::State, &marker(record))?.is_some())
}

fn marker(record: &[u8]) -> Vec<u8> {
    [StateKey::Suspended.bytes(), record].concat()
}
