//! Counts the cached bytes of a file.

use crate::Shared;
use meta::File;
use types::ContainerId;

/// One copy of a block. Sorting groups the copies by block, and puts the fullest one last.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Replica {
    /// The block's index in the file.
    index: u64,
    bytes: u64,
}

impl Shared {
    /// Returns the cached bytes of a file, and the number of replicas examined. As in a file's status, each block
    /// counts with its fullest replica, and a journaled replica is whole.
    pub fn cached_bytes(&self, container: ContainerId, file: &File) -> (u64, usize) {
        let reported = self.locations.of(container);
        let mut replicas: Vec<Replica> = reported.iter().map(|&(index, _, bytes)| Replica { index, bytes }).collect();
        for (index, _) in file.locations.iter().filter(|(_, workers)| !workers.is_empty()) {
            replicas.push(Replica { index: u64::from(*index), bytes: file.block_bytes });
        }
        replicas.sort_unstable();

        let mut cached_bytes = 0;
        for fullest in replicas.chunk_by(|a, b| a.index == b.index).filter_map(<[_]>::last) {
            // The last block of a file may be short, so a replica counts only up to the end of the file.
            let block_start = fullest.index.saturating_mul(file.block_bytes);
            let block_length = file.length.saturating_sub(block_start).min(file.block_bytes);
            cached_bytes += fullest.bytes.min(block_length);
        }
        (cached_bytes, replicas.len())
    }
}
