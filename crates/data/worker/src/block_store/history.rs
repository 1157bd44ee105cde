//! The leaderships under which each directory received its blocks, and the leader's verdict on them.
//!
//! The directory's list can be lost or replaced, so each block also records the issuer of its id. The first verdict
//! after a scan checks both. From then on, the list in memory covers all blocks.
//!
//! Invariant: a directory gets a newer list only after the blocks that it distrusts are durably gone. A list that cannot
//! be replaced is removed, because it would discredit the blocks that arrive later.

mod aside;
mod purge;

use super::disk::FAILOVER_TIMEOUT;
use super::io::BlockIo;
use super::layout::{Dir, temporary_path, write_atomically};
use super::scan::{Scan, ScannedBlock};
use super::{BlockStore, Inner};
use crate::error::WorkerError;
use durable::Durability;
use futures::future::join_all;
use hashbrown::HashMap;
use purge::Distrust;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind as IoKind;
use std::ops::Range;
use std::sync::Arc;
use tracing::{debug, warn};
use types::history::{Issuer, Leadership, SET_ASIDE, distrusted_from};
use types::{BlockId, ContainerId, DirIndex};

const MAGIC: &[u8] = b"GFSLEAD1";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The leader's response to [`BlockStore::leadership_lists`].
pub struct Verdict {
    /// The lowest distrusted container of each list that has one.
    pub distrusted_from: BTreeMap<Vec<Leadership>, ContainerId>,
    /// The list that all directories take.
    pub newest: Vec<Leadership>,
    /// The next container that the leader will issue.
    pub next: ContainerId,
    /// The containers that no file of the leader's history will have. Their blocks stay.
    pub quarantined: Vec<Range<ContainerId>>,
}

#[derive(Default)]
pub(super) struct History {
    /// The list that each directory had at the start.
    stored: BTreeMap<DirIndex, Vec<Leadership>>,
    /// The list of all directories, once a leader has judged them.
    judged: Option<Vec<Leadership>>,
    /// The issuers of the scanned blocks that no verdict has checked yet.
    unchecked: HashMap<BlockId, Issuer>,
    /// The issuers of the blocks that are set aside. Some may have been dropped since.
    aside: BTreeMap<BlockId, Issuer>,
    /// The number of blocks that were dropped or set aside since the start.
    distrusted_blocks: usize,
}

impl History {
    /// Reads the lists of the usable directories. Blocking.
    pub fn load(io: &dyn BlockIo, dirs: &[&Dir]) -> History {
        let mut history = History::default();
        for dir in dirs {
            let list = read_list(io, dir);
            *dir.saved_leadership.lock() = list.last().copied();
            history.stored.insert(dir.index, list);
        }
        history
    }

    /// Notes a block for the next verdict. Returns the issuer of an earlier copy with the same id.
    pub fn record_scanned(&mut self, scanned: &ScannedBlock) -> Option<Issuer> {
        let block = scanned.copy.block;
        match scanned.issuer {
            Some(issuer) if SET_ASIDE.contains(&block.container()) => self.aside.insert(block, issuer),
            Some(issuer) => self.unchecked.insert(block, issuer),
            None => self.unchecked.remove(&block),
        }
    }

    fn list_of(&self, dir: DirIndex) -> Vec<Leadership> {
        self.judged.as_ref().or_else(|| self.stored.get(&dir)).cloned().unwrap_or_default()
    }

    /// Returns whether a block keeps its history when it moves to another directory.
    pub fn allows_migrations(&self) -> bool {
        self.judged.is_some() || self.stored.values().min() == self.stored.values().max()
    }
}

impl BlockStore {
    /// Returns the distinct lists of the directories. An empty one stands for a directory without a list.
    pub fn leadership_lists(&self) -> BTreeSet<Vec<Leadership>> {
        let working = self.inner.working_directories();
        let history = self.inner.history.lock();
        working.into_iter().map(|dir| history.list_of(dir)).collect()
    }

    /// Returns whether the last verdict has listed this leadership.
    pub fn knows_leadership(&self, id: u64) -> bool {
        self.inner.history.lock().judged.iter().flatten().any(|leadership| leadership.id == id)
    }

    /// Returns the number of blocks that verdicts have dropped or set aside since the start.
    #[cfg(any(test, feature = "test-support"))]
    pub fn distrusted_blocks(&self) -> usize {
        self.inner.history.lock().distrusted_blocks
    }

    /// Removes the distrusted blocks, gives all directories the new list, and returns the blocks that were set aside
    /// from this history. A directory whose blocks cannot be removed is abandoned, and is judged again at the next start.
    ///
    /// Not cancel-safe. No other verdict may be applied from the time that the lists were read until this returns.
    pub async fn apply_verdict(&self, verdict: Verdict) {
        let inner = &self.inner;
        let unchecked = std::mem::take(&mut inner.history.lock().unchecked).into_iter();
        let foreign = unchecked.filter(|(block, issuer)| is_foreign(*block, *issuer, &verdict.newest, verdict.next));
        let foreign: Arc<BTreeSet<BlockId>> = Arc::new(foreign.map(|(block, _)| block).collect());
        let purge = async |dir: DirIndex| {
            let list = inner.history.lock().list_of(dir);
            let from = verdict.distrusted_from.get(&list).copied().unwrap_or(SET_ASIDE.start);
            let quarantined = verdict.quarantined.clone();
            let distrust = Distrust { from, foreign: Arc::clone(&foreign), quarantined, list };
            match inner.purge(dir, Arc::new(distrust)).await {
                Ok(blocks) => inner.history.lock().distrusted_blocks += blocks,
                Err(error) => {
                    let why = format!("it keeps blocks of another history of the cluster: {}", error.sentence());
                    inner.abandon(&mut inner.state.lock(), dir, &why);
                }
            }
        };
        join_all(inner.working_directories().into_iter().map(purge)).await;
        inner.history.lock().judged = Some(verdict.newest.clone());
        let save = |dir: DirIndex| {
            let shared = Arc::clone(inner);
            inner.on_disk(dir, FAILOVER_TIMEOUT, move || shared.save_leaderships(shared.dir(dir)))
        };
        // A disk that hangs takes no blocks, and maintenance saves its list before it does again.
        join_all(inner.working_directories().into_iter().map(save)).await;
        inner.return_blocks(&verdict.newest, verdict.next).await;
        inner.wake.notify_one();
    }
}

impl Inner {
    /// Returns the issuer for a new block. The response that named its file has had its leadership accepted.
    pub(super) fn issuer_of(&self, block: BlockId) -> Option<Issuer> {
        Issuer::of(block.container(), self.history.lock().judged.as_deref()?)
    }

    /// Writes the judged list to a directory, unless it is there already. Blocking.
    pub(super) fn save_leaderships(&self, dir: &Dir) {
        let mut saved = dir.saved_leadership.lock();
        let unsaved = self.history.lock().judged.as_ref().filter(|list| list.last() != saved.as_ref()).cloned();
        let Some(list) = unsaved.filter(|_| self.working_directories().contains(&dir.index)) else { return };
        let path = dir.leaderships();
        let Err(error) = write_atomically(self.io.as_ref(), &path, &encode(&list), Durability::Full) else {
            *saved = list.last().copied();
            return;
        };
        debug!(error = %error.sentence(), "cannot save the list of leaderships yet");
        let _ = self.io.remove(&temporary_path(&path));
        if saved.is_some() {
            match remove_list(self.io.as_ref(), dir) {
                Ok(()) => *saved = None,
                Err(error) => self.write_failed(dir.index, &error),
            }
        }
    }

    /// Prepares a directory that is added at run time for the worker's list. Fails if only the leader can tell whether
    /// its blocks belong to this history. Blocking.
    pub(super) fn check_history(&self, dir: &Dir, scan: &Scan) -> Result<(), WorkerError> {
        let list = read_list(self.io.as_ref(), dir);
        let judged = self.history.lock().judged.clone().unwrap_or_default();
        let distrusted = distrusted_from(&list, &judged, SET_ASIDE.start).unwrap_or(SET_ASIDE.start)..SET_ASIDE.start;
        let is_distrusted = |ScannedBlock { copy, issuer, .. }: &ScannedBlock| {
            distrusted.contains(&copy.block.container())
                || issuer.is_some_and(|issuer| is_foreign(copy.block, issuer, &judged, SET_ASIDE.start))
        };
        if scan.blocks.iter().any(is_distrusted) {
            return Err(WorkerError::Layout {
                why: format!(
                    "storage directory {} may have blocks of files that the masters have lost; restart the worker, so \
                     that they are checked",
                    dir.root.display()
                ),
            });
        }
        let mut history = self.history.lock();
        scan.blocks.iter().for_each(|block| _ = history.record_scanned(block));
        drop(history);
        if list.is_empty() { Ok(()) } else { remove_list(self.io.as_ref(), dir) }
    }
}

/// Returns whether `history`, whose next container is `next`, has no file for a block with this issuer.
fn is_foreign(block: BlockId, issuer: Issuer, history: &[Leadership], next: ContainerId) -> bool {
    let container = block.container();
    !SET_ASIDE.contains(&container)
        && (container >= next || Issuer::differs(Some(issuer), Issuer::of(container, history)))
}

/// Returns an empty list if the file is missing or damaged.
fn read_list(io: &dyn BlockIo, dir: &Dir) -> Vec<Leadership> {
    let path = dir.leaderships();
    let read = || io.read(&path, FILE_BYTES_MAX);
    let list = match read().or_else(|_| read()) {
        Ok(bytes) => decode(&bytes),
        Err(error) if error.kind() == IoKind::NotFound => return Vec::new(),
        Err(_) => None,
    };
    list.unwrap_or_else(|| {
        warn!(file = %path.display(), "cannot read the list of leaderships; trusting the directory's blocks");
        Vec::new()
    })
}

fn remove_list(io: &dyn BlockIo, dir: &Dir) -> Result<(), WorkerError> {
    let path = dir.leaderships();
    let removed = io.remove(&path).and_then(|()| io.sync_dir(&dir.shard(0)));
    removed.map_err(|error| WorkerError::disk("remove", &path, error))
}

fn encode(list: &[Leadership]) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend(postcard::to_stdvec(list).expect("integers can be encoded"));
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<Vec<Leadership>> {
    let (body, crc) = bytes.split_last_chunk()?;
    let list = body.strip_prefix(MAGIC).filter(|_| crc32c::crc32c(body) == u32::from_le_bytes(*crc))?;
    postcard::from_bytes(list).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: [Leadership; 2] = [Leadership::INITIAL, Leadership { id: 7, first: ContainerId(300) }];

    #[test]
    fn encoding_is_stable_and_every_flipped_bit_is_detected() {
        let bytes = encode(&LIST);
        assert_eq!(bytes[..bytes.len() - 4], *b"GFSLEAD1\x02\x00\x00\x07\xac\x02");
        assert_eq!(decode(&bytes), Some(LIST.to_vec()));
        for bit in 0..8 * bytes.len() {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(&flipped), None, "bit {bit}");
        }
    }

    /// Corrects the checksum first, so that the list is parsed.
    #[test]
    fn fuzz_leaderships() {
        testkit::fuzz::fuzz("leaderships", &[encode(&LIST)], |bytes| {
            let mut sealed = bytes[..bytes.len().saturating_sub(4)].to_vec();
            sealed.extend(crc32c::crc32c(&sealed).to_le_bytes());
            if let Some(list) = decode(&sealed) {
                assert_eq!(decode(&encode(&list)), Some(list));
            }
        });
    }
}
