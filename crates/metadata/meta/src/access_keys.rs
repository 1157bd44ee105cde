//! The access keys of the S3 gateway: their records, and the entries that create and revoke them.

use crate::key::StateKey;
use crate::op::NOTHING;
use crate::permission::Caller;
use crate::record::Record;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::store::{Family, Read, StoreError};
use crate::txn::fetch;
use serde::{Deserialize, Serialize};
use types::UnixMs;

/// The maximum number of access keys. It is low enough that all keys fit in one response.
const KEYS_MAX: usize = 10_000;
const KEYS_PER_USER_MAX: usize = 100;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccessKey {
    pub id: String,
    pub user: String,
    /// Encrypted by the master. This crate cannot decrypt it.
    pub secret: Vec<u8>,
    pub created: UnixMs,
}

impl Record for AccessKey {
    const VERSION: u8 = 1;
    const WHAT: &'static str = "access key";
}

/// Proposed only from feature level [`crate::LEVEL_NATIVE`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AccessKeyOp {
    Create { id: String, user: String, secret: Vec<u8> },
    Revoke { id: String },
}

pub fn access_key(read: &dyn Read, id: &str) -> Result<Option<AccessKey>, StoreError> {
    fetch(read, Family::State, record_key(id))
}

/// Returns all keys, ordered by id.
pub fn access_keys(read: &dyn Read) -> Result<Vec<AccessKey>, StoreError> {
    let records = read.scan(Family::State, StateKey::AccessKey.bytes(), &StateKey::AccessKey.end(), KEYS_MAX)?;
    records.iter().map(|(_, value)| AccessKey::decode(value)).collect()
}

impl Caller {
    /// Fails unless the caller is `user` or a superuser.
    pub fn check_manages_keys_of(&self, user: &str) -> Result<(), Reject> {
        if self.user == user { Ok(()) } else { self.check_superuser("manage another user's access keys") }
    }
}

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &AccessKeyOp) -> Outcome {
    match op {
        AccessKeyOp::Create { id, user, secret } => {
            step.caller.check_manages_keys_of(user)?;
            let key = AccessKey { id: id.clone(), user: user.clone(), secret: secret.clone(), created: step.wall };
            check_new(&key, &access_keys(step.read())?)?;
            step.txn.put(Family::State, record_key(id), &key);
        }
        AccessKeyOp::Revoke { id } => {
            let missing = || Reject::Refused(format!("there is no access key {id}; see `goosefs s3key ls`"));
            step.caller.check_manages_keys_of(&access_key(step.read(), id)?.ok_or_else(missing)?.user)?;
            step.txn.delete(Family::State, record_key(id));
            crate::suspended::clear_marker(step, &record_key(id))?;
        }
    }
    NOTHING
}

fn check_new(new: &AccessKey, existing: &[AccessKey]) -> Result<(), Reject> {
    let reason = if existing.iter().any(|key| key.id == new.id) {
        format!("the access key {} already exists", new.id)
    } else if existing.iter().filter(|key| key.user == new.user).count() >= KEYS_PER_USER_MAX {
        format!("{} already has {KEYS_PER_USER_MAX} access keys; revoke one first", new.user)
    } else if existing.len() >= KEYS_MAX {
        format!("the cluster already has {KEYS_MAX} access keys; revoke one first")
    } else {
        return Ok(());
    };
    Err(Reject::Refused(reason))
}

pub(crate) fn record_key(id: &str) -> Vec<u8> {
    [StateKey::AccessKey.bytes(), id.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(id: usize, user: &str) -> AccessKey {
        AccessKey { id: id.to_string(), user: user.into(), secret: vec![9], created: UnixMs(1) }
    }

    #[test]
    fn access_key_bytes_are_pinned() {
        assert_eq!(key(7, "u").encode()[..], [1, 1, b'7', 1, b'u', 1, 9, 2]);
        assert_eq!(postcard::to_allocvec(&AccessKeyOp::Revoke { id: "7".into() }), Ok(vec![1, 1, b'7']));
    }

    #[test]
    fn access_keys_are_unique_and_limited() {
        let all: Vec<_> = (0..KEYS_MAX).map(|id| key(id, "ann")).collect();
        assert!(check_new(&key(0, "bob"), &all[..1]).is_err());
        for (user, limit) in [("ann", KEYS_PER_USER_MAX), ("bob", KEYS_MAX)] {
            assert!(check_new(&key(KEYS_MAX, user), &all[..limit - 1]).is_ok());
            assert!(check_new(&key(KEYS_MAX, user), &all[..limit]).is_err());
        }
    }
}
