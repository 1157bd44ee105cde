//! Key layout shared by the metastores: family prefixes and the key of the applied index.

use bytes::Bytes;
use meta::{Change, Changes, Family, StateKey, StoreError};
use types::LogIndex;

/// Length of the inode id at the start of edge and load keys.
pub(crate) const PREFIX_BYTES: usize = 8;

/// The key in [`Family::State`] under which every commit stores its index: a version byte, then the index in big
/// endian.
pub const APPLIED_KEY: &[u8] = StateKey::Applied.bytes();
const APPLIED_VERSION: u8 = 1;

/// Returns whether the store maintains this record itself. Such a record is specific to one database and its log, and
/// is not part of the replicated state.
pub fn is_internal_record(family: Family, key: &[u8]) -> bool {
    (family == Family::State && key == APPLIED_KEY) || crate::live::is_derived(family, key)
}

/// Returns whether the family's keys begin with a directory's inode id.
pub(crate) fn is_prefixed(family: Family) -> bool {
    match family {
        Family::Edges | Family::Loads => true,
        Family::State
        | Family::Inodes
        | Family::Containers
        | Family::Operations
        | Family::Mounts
        | Family::Intents
        | Family::Detached
        | Family::Persists
        | Family::Workers
        | Family::Incomplete => false,
    }
}

/// Returns the first eight bytes of `start`, if all keys in `[start, end)` begin with them.
pub(crate) fn common_prefix(start: &[u8], end: &[u8]) -> Option<u64> {
    let prefix = u64::from_be_bytes(*start.first_chunk::<PREFIX_BYTES>()?);
    let ends_within_prefix = match prefix.checked_add(1) {
        Some(next) => end <= next.to_be_bytes().as_slice(),
        None => true,
    };
    ends_within_prefix.then_some(prefix)
}

pub(crate) fn encode_applied(index: LogIndex) -> Bytes {
    let mut value = Vec::with_capacity(1 + size_of::<u64>());
    value.push(APPLIED_VERSION);
    value.extend_from_slice(&index.0.to_be_bytes());
    value.into()
}

/// Decodes the output of [`encode_applied`]. Errors: `Corrupt` for any other value.
pub(crate) fn decode_applied(value: &[u8]) -> Result<LogIndex, StoreError> {
    match value.split_first() {
        Some((&APPLIED_VERSION, index)) => index.try_into().ok().map(|index| LogIndex(u64::from_be_bytes(index))),
        Some(_) | None => None,
    }
    .ok_or_else(|| crate::error::corrupt(format_args!("the applied index of the database is malformed: {value:02x?}")))
}

/// Asserts the preconditions of a commit, which both stores share. A failure is a bug in the caller.
pub(crate) fn assert_commit(changes: &Changes, applied: LogIndex) {
    assert!(changes.applied >= applied, "commit {} after {applied}", changes.applied);
    let is_applied_key = |change: &Change| change.family == Family::State && *change.key == *APPLIED_KEY;
    assert!(!changes.changes.iter().any(is_applied_key), "only the store writes the applied index");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_prefix_requires_all_keys_in_range_to_share_it() {
        let id = |id: u64| id.to_be_bytes().to_vec();
        let named = |raw: u64, name: &str| [&id(raw)[..], name.as_bytes()].concat();
        assert_eq!(common_prefix(&id(7), &id(8)), Some(7));
        assert_eq!(common_prefix(&named(7, "a"), &named(7, "b")), Some(7));
        assert_eq!(common_prefix(&named(7, "a"), &named(8, "")), Some(7));
        assert_eq!(common_prefix(&id(7), &named(8, "a")), None);
        assert_eq!(common_prefix(&id(255), &[0, 0, 0, 0, 0, 0, 1]), Some(255));
        assert_eq!(common_prefix(&id(u64::MAX), &[255; 20]), Some(u64::MAX));
        assert_eq!(common_prefix(b"", &id(1)), None);
    }

    #[test]
    fn applied_index_round_trips_and_rejects_malformed_values() {
        assert_eq!(&encode_applied(LogIndex(258))[..], [1, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(decode_applied(&encode_applied(LogIndex(u64::MAX))).expect("just written"), LogIndex(u64::MAX));
        for bad in [&b""[..], &[1, 0], &[2, 0, 0, 0, 0, 0, 0, 0, 1], &[1; 10]] {
            assert_eq!(decode_applied(bad).expect_err("the value is malformed").kind, types::ErrorKind::Corrupt);
        }
    }
}
