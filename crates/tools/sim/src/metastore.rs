//! A master's metastore: the real `HeapStore` over a simulated disk.
//!
//! [`FileDisk`] provides its files, and [`DigestStore`] updates a digest of all records on each commit.

use crate::bug::Bug;
use crate::rng::Rng;
use bytes::Bytes;
use meta::{Change, Changes, Family, Inode, Key, Node, Read, Record, Store, StoreError};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use store::{HeapDisk, HeapStore, MemoryDisk};
use types::LogIndex;

/// An in-memory directory with the faults of a real disk. A removed file may reappear after a crash.
#[derive(Clone)]
pub struct FileDisk {
    inner: MemoryDisk,
    faults: Arc<Mutex<Faults>>,
    /// The files removed from this directory since the last sync.
    removed: Arc<Mutex<Vec<RemovedFile>>>,
    bug: Option<Bug>,
}

/// The name and content of a removed file.
type RemovedFile = (String, Vec<u8>);

/// Injected faults, which all directories of the disk share.
#[derive(Default)]
struct Faults {
    full: bool,
    fail_next: bool,
}

impl FileDisk {
    pub fn new(bug: Option<Bug>) -> FileDisk {
        let inner = MemoryDisk::new("/metastore");
        FileDisk { inner, faults: Arc::default(), removed: Arc::default(), bug }
    }

    /// Opens another directory of the same disk, creating it if necessary.
    pub fn open_or_create_dir(&self, dir: &Path) -> FileDisk {
        if self.inner.at(dir).is_none() {
            self.inner.create_dir(dir, &[]).expect("the power is on");
        }
        self.open_dir(dir).expect("the directory was just created")
    }

    /// Opens another directory of the same disk, if it exists.
    pub fn open_dir(&self, dir: &Path) -> Option<FileDisk> {
        let inner = self.inner.at(dir)?;
        Some(FileDisk { inner, removed: Arc::default(), ..self.clone() })
    }

    /// Makes all removals durable.
    pub fn sync(&self) {
        self.removed.lock().clear();
    }

    pub fn set_full(&self, full: bool) {
        self.faults.lock().full = full;
    }

    pub fn fail_next(&self) {
        self.faults.lock().fail_next = true;
    }

    /// Cuts the disk's power after `half_steps`. Each mutation takes two: one before it takes effect and one before it
    /// returns.
    pub fn cut_power_after(&self, half_steps: u64) {
        self.inner.cut_power_after(half_steps);
    }

    /// Restores the power, or cancels a scheduled failure.
    pub fn restore_power(&self) {
        self.inner.restore_power();
    }

    /// Removes all injected faults.
    pub fn repair(&self) {
        let mut faults = self.faults.lock();
        (faults.full, faults.fail_next) = (false, false);
    }

    /// Runs `during` with a power failure at a random point, then restores the power.
    pub fn crash(&self, rng: &Rng, during: impl FnOnce()) {
        self.inner.cut_power_after(rng.below(4));
        during();
        self.inner.restore_power();
        self.undo_unsynced_removals(rng);
    }

    /// Restores a random subset of the files whose removal was not synced.
    pub fn undo_unsynced_removals(&self, rng: &Rng) {
        for (name, bytes) in std::mem::take(&mut *self.removed.lock()) {
            if rng.one_in(3) && self.inner.read(&name).is_err() {
                self.inner.replace(&name, &[&bytes]).expect("the power is back");
            }
        }
    }
}

impl HeapDisk for FileDisk {
    fn place(&self) -> &Path {
        self.inner.place()
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list()
    }
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.inner.read(name)
    }
    fn replace(&self, name: &str, parts: &[&[u8]]) -> io::Result<()> {
        let mut faults = self.faults.lock();
        if std::mem::take(&mut faults.fail_next) {
            return Err(io::Error::other("injected failure"));
        }
        if faults.full {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.inner.replace(name, parts)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        let bytes = self.inner.read(name)?;
        self.removed.lock().push((name.to_owned(), bytes));
        self.inner.remove(name)
    }
    fn create_dir(&self, dir: &Path, files: &[(&str, &[u8])]) -> io::Result<()> {
        let kept = if self.bug == Some(Bug::SnapshotShort) { files.len() - 1 } else { files.len() };
        self.inner.create_dir(dir, &files[..kept])
    }
}

/// A metastore that records a digest of its contents at each commit, and hosts the injected metastore bugs.
pub struct DigestStore {
    inner: HeapStore,
    bug: Option<Bug>,
    rng: Rng,
    digest: Mutex<u64>,
    digests: Mutex<Vec<(LogIndex, u64)>>,
    /// The values that the last commit replaced, for [`Bug::OldCache`].
    previous_values: Mutex<BTreeMap<(Family, Key), Option<Bytes>>>,
    /// Whether the master is still starting, for [`Bug::AppliedTwice`] and [`Bug::IntentForgotten`].
    is_starting: AtomicBool,
}

impl DigestStore {
    pub fn new(inner: HeapStore, bug: Option<Bug>, rng: Rng) -> Result<DigestStore, StoreError> {
        let mut digest = 0;
        for family in Family::ALL {
            for (key, value) in inner.scan(family, &[], &[0xFF; 64], usize::MAX)? {
                if !store::is_internal_record(family, &key) {
                    digest ^= hash_of(family, &key, &value);
                }
            }
        }
        Ok(DigestStore {
            inner,
            bug,
            rng,
            digest: Mutex::new(digest),
            digests: Mutex::default(),
            previous_values: Mutex::default(),
            is_starting: AtomicBool::new(true),
        })
    }

    /// Returns the applied index and state digest of each commit since the last call.
    pub fn take_digests(&self) -> Vec<(LogIndex, u64)> {
        std::mem::take(&mut self.digests.lock())
    }

    /// Records that the master has finished starting.
    pub fn mark_started(&self) {
        self.is_starting.store(false, Ordering::Relaxed);
    }

    fn is_dropped(&self, change: &Change) -> bool {
        match self.bug {
            Some(Bug::OperationForgotten) => change.family == Family::Operations && change.value.is_some(),
            // The record of a name that was removed during a load of its directory.
            Some(Bug::LoadResurrects) => change.family == Family::Loads && change.key.len() > 8,
            Some(_) | None => false,
        }
    }

    /// Returns `change` as the injected bug would store it.
    fn apply_bug(&self, change: &Change) -> Result<Change, StoreError> {
        let Change { family, key, value } = change.clone();
        let value = match value {
            Some(value) if self.bug == Some(Bug::LoadResurrects) && family == Family::Edges => {
                let mut inode = Inode::decode(&value)?;
                inode.changed = LogIndex(0);
                if let Node::Directory(directory) = &mut inode.node {
                    directory.removed_at = LogIndex(0);
                }
                Some(inode.encode())
            }
            value => value,
        };
        Ok(Change { family, key, value })
    }
}

fn hash_of(family: Family, key: &[u8], value: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (family, key, value).hash(&mut hasher);
    hasher.finish()
}

impl Read for DigestStore {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        if self.bug == Some(Bug::OldCache)
            && family == Family::Edges
            && let Some(old) = self.previous_values.lock().get(&(family, Key::new(key)))
            && self.rng.one_in(20)
        {
            return Ok(old.clone());
        }
        self.inner.get(family, key)
    }

    fn scan(&self, family: Family, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        if self.bug == Some(Bug::IntentForgotten)
            && family == Family::Intents
            && self.is_starting.load(Ordering::Relaxed)
        {
            return Ok(Vec::new());
        }
        self.inner.scan(family, start, end, limit)
    }
}

impl Store for DigestStore {
    fn commit(&self, changes: &Changes) -> Result<(), StoreError> {
        let kept =
            changes.changes.iter().filter(|change| !self.is_dropped(change)).map(|change| self.apply_bug(change));
        let kept = Changes { applied: changes.applied, changes: kept.collect::<Result<_, _>>()? };
        let mut digest = self.digest.lock();
        let mut previous_values = self.previous_values.lock();
        previous_values.clear();
        // The store's internal records are flushed with the others, but are not part of the replicated state.
        for change in kept.changes.iter().filter(|change| !store::is_internal_record(change.family, &change.key)) {
            let old = self.inner.get(change.family, &change.key)?;
            if let Some(old) = &old {
                *digest ^= hash_of(change.family, &change.key, old);
            }
            if let Some(new) = &change.value {
                *digest ^= hash_of(change.family, &change.key, new);
            }
            if self.bug == Some(Bug::OldCache) {
                previous_values.insert((change.family, change.key.clone()), old);
            }
        }
        self.digests.lock().push((kept.applied, *digest));
        self.inner.commit(&kept)
    }

    fn applied(&self) -> LogIndex {
        let applied = self.inner.applied();
        if self.bug == Some(Bug::AppliedTwice) && self.is_starting.load(Ordering::Relaxed) {
            return LogIndex(applied.0.saturating_sub(2));
        }
        applied
    }
    fn flush(&self) -> Result<LogIndex, StoreError> {
        self.inner.flush()
    }
    fn flushed(&self) -> LogIndex {
        self.inner.flushed()
    }
    fn usage(&self) -> meta::Usage {
        self.inner.usage()
    }
    fn checkpoint(&self, dir: &Path) -> Result<LogIndex, StoreError> {
        self.inner.checkpoint(dir)
    }
}
