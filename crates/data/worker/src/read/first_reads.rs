//! Collects the small files that clients read whole, for automatic warming.
//!
//! The leader starts and paces warming jobs by the first read after a miss or a warm task. In the trees whose passes it
//! follows, it also learns of the hits. See `design/prefetching.md`.

use super::Reads;
use crate::block_store::pieces_of;
use crate::master_client::resolve::ResolvedFile;
use crate::recent::Recent;
use crate::sharded::Sharded;
use parking_lot::{Mutex, RwLock};
use proto::WARMED_FILE_BYTES_MAX;
use proto::admin::TreeHits;
use proto::internal::{AssertedGroups, FirstReads};
use std::ops::Range;
use tier::PIECE_BYTES;
use tokio::sync::Notify;
use types::{ContainerId, GfsPath, Principal};

/// Number of partly read files that each shard remembers.
const PARTIAL_FILES: usize = 64;
/// Limits on one report. Further reads are dropped.
const READERS_MAX: usize = 32;
const FILES_PER_LIST_MAX: usize = 2_048;

const _: () = assert!(WARMED_FILE_BYTES_MAX <= 64 * PIECE_BYTES, "`Coverage::pieces` has a bit for each piece");

pub struct FirstReadLog {
    partial: Sharded<Recent<ContainerId, Coverage>>,
    unreported: Mutex<Vec<FirstReads>>,
    /// The roots of the trees whose hits the leader wants, deepest first.
    followed: RwLock<Vec<GfsPath>>,
    /// Notified when there is a read to report.
    pub added: Notify,
}

/// How a reader found a file. A file that is read in parts has the greatest value of its parts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Found {
    #[default]
    Cached,
    /// A warm task had loaded it, and this is its first read.
    Warmed,
    Missing,
}

/// The part of a file that has been read. Mounts and gateways read a file with several requests.
#[derive(Clone, Copy, Default)]
struct Coverage {
    bytes: u64,
    /// One bit for each piece that a read has touched.
    pieces: u64,
    found: Found,
}

impl Default for FirstReadLog {
    fn default() -> FirstReadLog {
        FirstReadLog {
            partial: Sharded::new(|| Recent::new(PARTIAL_FILES)),
            unreported: Mutex::default(),
            followed: RwLock::default(),
            added: Notify::new(),
        }
    }
}

impl FirstReadLog {
    /// Removes and returns the reads that have not been reported.
    pub fn take(&self) -> Vec<FirstReads> {
        std::mem::take(&mut *self.unreported.lock())
    }

    /// Sets the trees in which hits are reported.
    pub fn follow(&self, roots: &[String]) {
        *self.followed.write() = roots.iter().filter_map(|root| GfsPath::parse(root).ok()).collect();
    }

    fn tree_of(&self, file: &ResolvedFile) -> Option<GfsPath> {
        self.followed.read().iter().find(|root| file.directory.is_within(root)).cloned()
    }

    /// Adds a file to the list that `choose` selects from the caller's reads.
    fn add(&self, caller: &Principal, container: ContainerId, choose: impl FnOnce(&mut FirstReads) -> &mut Vec<u64>) {
        let mut unreported = self.unreported.lock();
        if unreported.len() < READERS_MAX && unreported.iter().all(|reads| reads.user != caller.user) {
            let groups = rpc::forwarded_groups(caller).map(|groups| AssertedGroups { names: groups.to_vec() });
            unreported.push(FirstReads { user: caller.user.clone(), groups, ..FirstReads::default() });
        }
        let Some(reads) = unreported.iter_mut().find(|reads| reads.user == caller.user) else { return };
        let files = choose(reads);
        if files.len() < FILES_PER_LIST_MAX {
            files.push(container.0);
            self.added.notify_one();
        }
    }
}

impl Reads {
    /// Records that a client has received `range` of a block. Call it before the prefetch budget learns of the read.
    pub fn record_first_read(&self, caller: &Principal, file: &ResolvedFile, range: Range<u64>, is_miss: bool) {
        if !is_small(file) || range.end > file.length {
            return;
        }
        let container = file.container;
        let bytes = range.end - range.start;
        let is_warmed = || container.block(0).is_some_and(|block| self.store.prefetch_budget().is_warmed(block));
        let found = match is_miss {
            true => Found::Missing,
            false if is_warmed() => Found::Warmed,
            false => Found::Cached,
        };
        let is_wanted = found != Found::Cached || self.first_reads.tree_of(file).is_some();
        if !is_wanted && bytes == file.length {
            return;
        }
        let mut partial = self.first_reads.partial.lock(container.0);
        let Some(mut coverage) = partial.remove(&container).or_else(|| is_wanted.then(Coverage::default)) else {
            return;
        };
        coverage.bytes += bytes;
        coverage.pieces = pieces_of(&range).fold(coverage.pieces, |pieces, piece| pieces | (1_u64 << piece));
        coverage.found = coverage.found.max(found);
        if coverage.bytes < file.length || u64::from(coverage.pieces.count_ones()) * PIECE_BYTES < file.length {
            partial.insert(container, coverage);
            return;
        }
        drop(partial);
        self.report_whole_read(caller, file, coverage.found);
    }

    /// Queues a report that `caller` has read all of a file, if the leader has a use for it.
    pub fn report_whole_read(&self, caller: &Principal, file: &ResolvedFile, found: Found) {
        if !is_small(file) {
            return;
        }
        let log = &self.first_reads;
        // A cache that is full of useful data starts no jobs.
        let has_space = || self.store.may_start_warming(file.mount, file.length);
        match found {
            Found::Missing if has_space() => log.add(caller, file.container, |reads| &mut reads.missed),
            Found::Missing => log.add(caller, file.container, |reads| &mut reads.missed_without_space),
            Found::Warmed if has_space() => log.add(caller, file.container, |reads| &mut reads.warmed),
            Found::Warmed | Found::Cached => {}
        }
        if found != Found::Missing
            && let Some(root) = log.tree_of(file)
        {
            log.add(caller, file.container, |reads| TreeHits::list_of(&mut reads.hits, root.as_str()));
        }
    }
}

fn is_small(file: &ResolvedFile) -> bool {
    file.length <= WARMED_FILE_BYTES_MAX.min(file.block_bytes)
}
