//! Counts the cached bytes of a file.

use crate::Shared;
use meta::File;
use types::ContainerId;

impl Shared {
    /// Returns the cached bytes of a file, and the number of replicas examined. As in a file's status, each block
    /// counts with its fullest replica, and a journaled replica is whole.
    pub fn cached_bytes(&self, container: ContainerId, file: &File) -> (u64, usize) {
        let mut replicas: Vec<_> =
            self.locations.of(container).iter().map(|(index, _, bytes)| (*index, *bytes)).collect();
        let journaled = file.locations.iter().filter(|(_, workers)| !workers.is_empty());
        replicas.extend(journaled.map(|(index, _)| (u64::from(*index), file.block_bytes)));
        replicas.sort_unstable();
        let length =
            |index: u64| file.length.saturating_sub(index.saturating_mul(file.block_bytes)).min(file.block_bytes);
        let fullest = replicas.chunk_by(|a, b| a.0 == b.0).filter_map(<[_]>::last);
        (fullest.map(|(index, bytes)| length(*index).min(*bytes)).sum(), replicas.len())
    }
}
