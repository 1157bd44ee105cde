//! Record keys: fixed-width big-endian integers, which sort numerically, and unmodified names.

mod inline;
mod state;

pub use inline::Key;
pub use state::StateKey;

use crate::store::StoreError;
use bytes::Bytes;
use smallvec::SmallVec;
use types::{AgeMs, ContainerId, ErrorKind, InodeId, IntentId, LogIndex, MountId, Name, OperationId, WorkerId};

/// The inode of `/`.
pub const ROOT: InodeId = InodeId(1);
/// The parent id in the edge key of `/`, whose name is empty. No inode has this id.
pub(crate) const ABOVE_ROOT: InodeId = InodeId(0);
/// The mount of `/`.
pub const ROOT_MOUNT: MountId = MountId(1);

const ID_BYTES: usize = size_of::<u64>();

/// Returns the key of a manifest page. `series` separates data pages from pages of commit markers.
pub(crate) fn manifest_key(intent: IntentId, series: u8, page: u32) -> Bytes {
    [StateKey::ManifestPage.bytes(), &intent_key(intent), &[series], &page.to_be_bytes()].concat().into()
}

/// Returns the key of the access bitmap for one chunk of containers in one tracking period.
pub(crate) fn access_bitmap_key(period: u64, chunk: u64) -> Bytes {
    [StateKey::AccessBitmap.bytes(), &period.to_be_bytes(), &chunk.to_be_bytes()].concat().into()
}

/// Returns the key range `[start, end)` of the access bitmaps of all periods before `period`.
pub(crate) fn access_bitmaps_before(period: u64) -> (Bytes, Bytes) {
    (Bytes::from_static(StateKey::AccessBitmap.bytes()), access_bitmap_key(period, 0))
}

/// Returns the key for [`crate::Family::Inodes`], [`crate::Family::Detached`], and a session in
/// [`crate::Family::Loads`].
pub fn inode_key(inode: InodeId) -> [u8; ID_BYTES] {
    inode.0.to_be_bytes()
}
/// Returns the key for [`crate::Family::Containers`] and [`crate::Family::Persists`].
pub fn container_key(container: ContainerId) -> [u8; ID_BYTES] {
    container.0.to_be_bytes()
}
pub fn mount_key(mount: MountId) -> [u8; ID_BYTES] {
    mount.0.to_be_bytes()
}
pub fn intent_key(intent: IntentId) -> [u8; ID_BYTES] {
    intent.0.to_be_bytes()
}
pub fn worker_key(worker: WorkerId) -> [u8; ID_BYTES] {
    worker.0.to_be_bytes()
}

/// A directory id followed by a name. Most edge keys fit inline, without an allocation.
pub type EdgeKey = SmallVec<u8, 64>;

/// Returns the key for [`crate::Family::Edges`], and for a tombstone in [`crate::Family::Loads`].
pub fn edge_key(directory: InodeId, name: &Name) -> EdgeKey {
    place_key(directory, Some(name))
}

/// Like [`edge_key`], but accepts `None` as the name of `/`.
pub(crate) fn place_key(directory: InodeId, name: Option<&Name>) -> EdgeKey {
    let mut key = EdgeKey::from(inode_key(directory).as_slice());
    key.extend(name.map_or("", Name::as_str).as_bytes());
    key
}

/// Returns the key range `[start, end)` of the names in `directory` that sort after `after`.
pub fn edge_range(directory: InodeId, after: Option<&Name>) -> (Bytes, Bytes) {
    let mut start = place_key(directory, after);
    start.push(0); // Names contain no NUL, so this skips only the load session's key, or `after`.
    (Bytes::copy_from_slice(&start), Bytes::copy_from_slice(&inode_key(InodeId(directory.0 + 1))))
}

/// Returns the key of an outcome in [`crate::Family::Operations`]: a tag, the index of its entry, and the operation id.
pub(crate) fn outcome_key(log_index: LogIndex, operation: OperationId) -> [u8; 25] {
    let mut key = [OUTCOME_TAG; 25];
    key[1..9].copy_from_slice(&log_index.0.to_be_bytes());
    key[9..].copy_from_slice(&operation.0.to_be_bytes());
    key
}

/// Parses an [`outcome_key`]. Returns `None` for any other key, including a legacy [`operation_key`].
pub(crate) fn parse_outcome_key(key: &[u8]) -> Option<(LogIndex, OperationId)> {
    let (log_index, id) = key.strip_prefix(&[OUTCOME_TAG])?.split_first_chunk::<8>()?;
    Some((LogIndex(u64::from_be_bytes(*log_index)), OperationId(u128::from_be_bytes(id.try_into().ok()?))))
}

/// The first byte of a key in [`crate::Family::Operations`], which gives its kind. Legacy outcomes have the tag 0.
const OPERATION_AGE_TAG: u8 = 1;
pub(crate) const OUTCOME_TAG: u8 = 2;

/// Returns the key of a legacy outcome, which is an outcome recorded below [`crate::LEVEL_ORDERED_OUTCOMES`].
pub(crate) fn operation_key(operation: OperationId) -> [u8; 17] {
    let mut key = [0; 17];
    key[1..].copy_from_slice(&operation.0.to_be_bytes());
    key
}

/// Returns the key of a legacy outcome's entry in the age index.
pub(crate) fn operation_age_key(age: AgeMs, operation: OperationId) -> [u8; 25] {
    let mut key = [OPERATION_AGE_TAG; 25];
    key[1..9].copy_from_slice(&age.0.to_be_bytes());
    key[9..].copy_from_slice(&operation.0.to_be_bytes());
    key
}

/// The key range `[start, end)` that lists all outcomes in age order: the legacy age index, then the log-ordered
/// outcomes.
pub(crate) const OUTCOMES_BY_AGE: ([u8; 1], [u8; 1]) = ([OPERATION_AGE_TAG], [OUTCOME_TAG + 1]);

/// Returns whether a key of [`crate::Family::Operations`] belongs to the age index.
pub(crate) fn is_operation_age_key(key: &[u8]) -> bool {
    key.first() == Some(&OPERATION_AGE_TAG)
}

/// Parses an [`operation_age_key`].
pub(crate) fn parse_operation_age_key(key: &[u8]) -> Result<(AgeMs, OperationId), StoreError> {
    let parts = key.split_first_chunk::<9>().filter(|_| is_operation_age_key(key));
    let parts = parts.and_then(|(head, id)| Some((head, <[u8; 16]>::try_from(id).ok()?)));
    let (head, id) = parts.ok_or_else(|| malformed("operations", key))?;
    Ok((AgeMs(parse_u64("operations", &head[1..])?), OperationId(u128::from_be_bytes(id))))
}

/// Returns the key for [`crate::Family::Incomplete`].
pub(crate) fn incomplete_key(opened: AgeMs, container: ContainerId) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&opened.0.to_be_bytes());
    key[8..].copy_from_slice(&container.0.to_be_bytes());
    key
}

/// Parses an [`incomplete_key`].
pub(crate) fn parse_incomplete_key(key: &[u8]) -> Result<(AgeMs, ContainerId), StoreError> {
    let (age, container) = key.split_at_checked(ID_BYTES).ok_or_else(|| malformed("incomplete", key))?;
    Ok((AgeMs(parse_u64("incomplete", age)?), ContainerId(parse_u64("incomplete", container)?)))
}

/// Parses a key or value that consists of one big-endian integer.
pub(crate) fn parse_u64(family: &'static str, bytes: &[u8]) -> Result<u64, StoreError> {
    bytes.try_into().map(u64::from_be_bytes).map_err(|_| malformed(family, bytes))
}

/// Parses an edge key into the directory and the name. The name is `None` for `/`.
pub(crate) fn parse_edge_key(key: &[u8]) -> Result<(InodeId, Option<Name>), StoreError> {
    let (directory, name) = key.split_at_checked(ID_BYTES).ok_or_else(|| malformed("edges", key))?;
    let directory = InodeId(parse_u64("edges", directory)?);
    if name.is_empty() {
        return Ok((directory, None));
    }
    let name = std::str::from_utf8(name).ok().and_then(|name| Name::new(name).ok());
    Ok((directory, Some(name.ok_or_else(|| malformed("edges", key))?)))
}

/// Returns the corruption error for a malformed key or value.
pub(crate) fn malformed(family: &'static str, bytes: &[u8]) -> StoreError {
    StoreError { what: format!("read family {family}: {bytes:02x?} is malformed"), kind: ErrorKind::Corrupt }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_numerically_and_round_trip() {
        assert!(inode_key(InodeId(255)) < inode_key(InodeId(256)));
        assert!(incomplete_key(AgeMs(1), ContainerId(9)) < incomplete_key(AgeMs(2), ContainerId(1)));
        assert_eq!(
            parse_incomplete_key(&incomplete_key(AgeMs(7), ContainerId(8))).ok(),
            Some((AgeMs(7), ContainerId(8)))
        );
        let operation = OperationId(u128::MAX - 3);
        let key = operation_age_key(AgeMs(5), operation);
        assert_eq!(parse_operation_age_key(&key).ok(), Some((AgeMs(5), operation)));
        assert!(parse_operation_age_key(&[&[7], &key[1..]].concat()).is_err(), "a key with another tag is rejected");
        let (start, end) = OUTCOMES_BY_AGE;
        assert!(
            start[..] <= key[..] && operation_key(operation)[..] < start[..],
            "legacy outcomes sort before their age index"
        );
        let outcome = outcome_key(LogIndex(7), operation);
        assert_eq!((parse_outcome_key(&outcome), parse_outcome_key(&key)), (Some((LogIndex(7), operation)), None));
        assert!(key[..] < outcome[..] && outcome[..] < end[..], "log-ordered outcomes sort after the age index");
    }

    #[test]
    fn edge_range_starts_after_the_name_and_ends_with_the_directory() {
        let name = |text: &str| Name::new(text).expect("a valid name");
        let (start, end) = edge_range(InodeId(7), Some(&name("b")));
        assert!(edge_key(InodeId(7), &name("b"))[..] < start[..] && start[..] < edge_key(InodeId(7), &name("b!"))[..]);
        assert!(
            edge_key(InodeId(7), &name("\u{10ffff}"))[..] < end[..] && end[..] <= edge_key(InodeId(8), &name("a"))[..]
        );
        let (start, _) = edge_range(InodeId(7), None);
        assert!(inode_key(InodeId(7))[..] < start[..], "the range excludes the key of the load session");
        assert_eq!(parse_edge_key(&edge_key(InodeId(7), &name("b"))).ok(), Some((InodeId(7), Some(name("b")))));
    }
}
