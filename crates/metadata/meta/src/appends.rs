//! Finds the generations that an append connects.

use crate::native::Condition;
use crate::permission::Caller;
use crate::read::{Status, by_container, by_inode, children, status};
use crate::record::Inode;
use crate::store::{Read, StoreError};
use crate::system::SystemDirectory;

/// The number of retired generations that [`successor`] examines at most.
const RETIRED_SCAN_MAX: usize = 10_000;

/// Returns the generation that `draft` extends, if it is an append and that generation still exists.
pub fn base_of(read: &dyn Read, draft: &Inode) -> Result<Option<Status>, StoreError> {
    let extension = draft.extension();
    match extension.draft.as_ref().filter(|_| extension.origin.is_some()).map(|draft| draft.condition) {
        Some(Condition::Generation(base)) => by_container(read, base),
        Some(Condition::Any | Condition::Absent) | None => Ok(None),
    }
}

/// Returns the latest generation that starts with the content of `retired`, if appends have extended it.
///
/// Cost: one lookup while the file continues the chain, and a scan of the retired generations afterwards.
pub fn successor(read: &dyn Read, retired: &Inode) -> Result<Option<Status>, StoreError> {
    let Some(file) = retired.extension().extended_in else { return Ok(None) };
    let continues = |other: &Inode| other.origin() == retired.origin() && other.container > retired.container;
    if let Some(current) = by_inode(read, file)?.filter(|current| continues(&current.spot.inode)) {
        return Ok(Some(current));
    }
    let Ok(directory) = status(read, &Caller::system(), &SystemDirectory::Retired.path())? else { return Ok(None) };
    let others = children(read, directory.spot.inode.id, None, RETIRED_SCAN_MAX)?;
    let last = others.iter().filter(|(_, other)| continues(other)).map(|(_, other)| other.container).max();
    let Some(last) = last else { return Ok(None) };
    by_container(read, last)?.map_or(Ok(None), |last| last.placed(read))
}
