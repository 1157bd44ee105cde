//! Reads a directory from an arbitrary position, for listings with a prefix or a cursor.

use crate::key::{edge_range, inode_key, parse_edge_key};
use crate::read::Status;
use crate::record::{Inode, Record};
use crate::store::{Family, Read, StoreError};

/// Returns up to `limit` entries whose names sort at or after `from`, which need not be a valid name. Includes hidden
/// entries and checks no permission. Cost: one scan of `limit` edges.
pub fn entries_from(read: &dyn Read, directory: &Status, from: &str, limit: usize) -> Result<Vec<Status>, StoreError> {
    let id = directory.spot.inode.id;
    let (first, end) = edge_range(id, None);
    let start = if from.is_empty() { first } else { [&inode_key(id)[..], from.as_bytes()].concat().into() };
    let mut entries = Vec::new();
    for (key, value) in read.scan(Family::Edges, &start, &end, limit)? {
        let name = parse_edge_key(&key)?.1.expect("every edge key in the range has a name");
        entries.push(directory.child(read, name, Inode::decode(&value)?)?);
    }
    Ok(entries)
}
