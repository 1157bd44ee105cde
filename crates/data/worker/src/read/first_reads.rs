//! Collects the small files that clients read whole after a miss, or after a warming job has loaded them.
//!
//! The leader starts and paces warming jobs by these reads. See `design/prefetching.md`.

use super::Reads;
use crate::block_store::pieces_of;
use crate::master_client::resolve::ResolvedFile;
use crate::recent::Recent;
use crate::sharded::Sharded;
use parking_lot::Mutex;
use proto::WARMED_FILE_BYTES_MAX;
use proto::internal::{AssertedGroups, FirstReads};
use std::ops::Range;
use tier::PIECE_BYTES;
use tokio::sync::Notify;
use types::{ContainerId, Principal};

/// Number of partly read files that each shard remembers.
const PARTIAL_FILES: usize = 64;
/// Limits on one report. Further reads are dropped.
const READERS_MAX: usize = 32;
const FILES_PER_READER_MAX: usize = 2_048;

const _: () = assert!(WARMED_FILE_BYTES_MAX <= 64 * PIECE_BYTES, "`Coverage::pieces` has a bit for each piece");

pub struct FirstReadLog {
    partial: Sharded<Recent<ContainerId, Coverage>>,
    unreported: Mutex<Vec<FirstReads>>,
    /// Notified when there is a read to report.
    pub added: Notify,
}

/// The part of a file that has been read. Mounts and gateways read a file with several requests.
#[derive(Clone, Copy, Default)]
struct Coverage {
    bytes: u64,
    /// One bit for each piece that a read has touched.
    pieces: u64,
    has_missed: bool,
}

impl Default for FirstReadLog {
    fn default() -> FirstReadLog {
        let partial = Sharded::new(|| Recent::new(PARTIAL_FILES));
        FirstReadLog { partial, unreported: Mutex::default(), added: Notify::new() }
    }
}

impl FirstReadLog {
    /// Removes and returns the reads that have not been reported.
    pub fn take(&self) -> Vec<FirstReads> {
        std::mem::take(&mut *self.unreported.lock())
    }

    fn add(&self, caller: &Principal, container: ContainerId, has_missed: bool) {
        let mut unreported = self.unreported.lock();
        if unreported.len() < READERS_MAX && unreported.iter().all(|reads| reads.user != caller.user) {
            let groups = rpc::forwarded_groups(caller).map(|groups| AssertedGroups { names: groups.to_vec() });
            unreported.push(FirstReads { user: caller.user.clone(), groups, ..FirstReads::default() });
        }
        let Some(reads) = unreported.iter_mut().find(|reads| reads.user == caller.user) else { return };
        let files = if has_missed { &mut reads.missed } else { &mut reads.warmed };
        if files.len() < FILES_PER_READER_MAX {
            files.push(container.0);
            self.added.notify_one();
        }
    }
}

impl Reads {
    /// Records that a client has received `range` of a block. Call it before the prefetch budget learns of the read.
    pub fn record_first_read(&self, caller: &Principal, file: &ResolvedFile, range: Range<u64>, is_miss: bool) {
        if file.length > WARMED_FILE_BYTES_MAX.min(file.block_bytes) || range.end > file.length {
            return;
        }
        let container = file.container;
        let bytes = range.end - range.start;
        let is_first = is_miss || container.block(0).is_some_and(|block| self.store.prefetch_budget().is_warmed(block));
        if !is_first && bytes == file.length {
            return;
        }
        let mut partial = self.first_reads.partial.lock(container.0);
        let Some(mut coverage) = partial.remove(&container).or_else(|| is_first.then(Coverage::default)) else {
            return;
        };
        coverage.bytes += bytes;
        coverage.pieces = pieces_of(&range).fold(coverage.pieces, |pieces, piece| pieces | (1_u64 << piece));
        coverage.has_missed |= is_miss;
        if coverage.bytes < file.length || u64::from(coverage.pieces.count_ones()) * PIECE_BYTES < file.length {
            partial.insert(container, coverage);
            return;
        }
        drop(partial);
        self.report_first_read(caller, file, coverage.has_missed);
    }

    /// Queues a report that `caller` has read all of a file, for the first time since it was fetched.
    pub fn report_first_read(&self, caller: &Principal, file: &ResolvedFile, has_missed: bool) {
        // A cache that is full of useful data starts no jobs.
        if self.store.may_start_warming(file.mount, file.length) {
            self.first_reads.add(caller, file.container, has_missed);
        }
    }
}
