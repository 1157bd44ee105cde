//! Decides whether workers must keep a persisted file's blocks because it is pinned.

use meta::{Pins, Read, StoreError};
use types::{ContainerId, PersistenceState};

/// Returns whether a pin exempts a persisted file's blocks from eviction. Returns None if the file was deleted, or is
/// not persisted and therefore non-evictable in any case.
pub fn is_pinned(read: &dyn Read, pins: &Pins, container: ContainerId) -> Result<Option<bool>, StoreError> {
    let Some(status) = meta::by_container(read, container)? else { return Ok(None) };
    let is_persisted = |file: &meta::File| file.persistence == PersistenceState::Persisted;
    let inode = &status.spot.inode;
    if inode.extension().retention.is_some() {
        return Ok(Some(false));
    }
    inode.file().filter(|file| is_persisted(file)).map(|_| pins.covers(read, inode.id)).transpose()
}
