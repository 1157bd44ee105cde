//! An in-memory disk with deterministic crash simulation.
//!
//! A seed selects among the worst behaviours that [`Disk`] permits. Synced data always survives; unsynced directory
//! entries never do.

use super::{Disk, DiskFile, SECTOR};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use types::SeededRng;

/// The operations into which a failure can be injected.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskOp {
    Create,
    Allocate,
    Read,
    Write,
    Sync,
    Rename,
    Remove,
    SyncDir,
}

/// A simulated disk. Clones share the same state.
///
/// After a crash, each sector written since its file's last sync holds the old bytes, the new bytes, or a prefix of the
/// new bytes followed by the old ones. Of the creates, renames and removes since the last directory sync, a prefix
/// survives, as on a journaling file system. A failed sync permanently loses some sectors and marks them clean, as
/// Linux does.
#[derive(Clone, Default)]
pub struct SimDisk(Arc<Mutex<DiskState>>);

#[derive(Default)]
struct DiskState {
    inodes: BTreeMap<u64, Inode>,
    next_inode: u64,
    dirs: BTreeSet<PathBuf>,
    names: BTreeMap<PathBuf, u64>,
    durable_names: BTreeMap<PathBuf, u64>,
    pending: Vec<NameChange>,
    locks: BTreeSet<PathBuf>,
    /// Incremented by each crash or restart. Handles from an earlier epoch are invalid.
    epoch: u64,
    changes: u64,
    crash_at: Option<u64>,
    down: bool,
    faults: Vec<(DiskOp, io::ErrorKind)>,
    capacity_bytes: Option<usize>,
}

#[derive(Default)]
struct Inode {
    cached: Vec<u8>,
    durable: Vec<u8>,
    dirty: BTreeSet<usize>,
}

/// One atomic directory update. Each step maps a path to its new inode, or to `None` if the path is removed.
struct NameChange {
    dir: PathBuf,
    steps: Vec<(PathBuf, Option<u64>)>,
}

impl SimDisk {
    pub fn new() -> SimDisk {
        SimDisk::default()
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().expect("the disk lock is not poisoned")
    }

    /// Returns the number of mutating calls so far (create, allocate, write, sync, rename, remove and sync_dir).
    pub fn changes(&self) -> u64 {
        self.state().changes
    }

    /// Stops the machine just before mutating call number `change`, as counted by [`SimDisk::changes`]. That call and
    /// all later ones fail until [`SimDisk::crash`] is called.
    pub fn stop_at(&self, change: u64) {
        self.state().crash_at = Some(change);
    }

    /// Makes the next call of type `op` fail. Repeated calls queue further failures in order.
    pub fn fail_next(&self, op: DiskOp, kind: io::ErrorKind) {
        self.state().faults.push((op, kind));
    }

    /// Limits the total size of all files. Calls that would exceed it fail with `StorageFull`.
    pub fn set_capacity(&self, bytes: usize) {
        self.state().capacity_bytes = Some(bytes);
    }

    /// Simulates a power loss. `seed` selects the unsynced changes that survive. Invalidates all handles and locks.
    pub fn crash(&self, seed: u64) {
        self.state().crash(&SeededRng::new(seed));
    }

    /// Simulates a process crash on a machine that keeps running. All written data remains visible, even if unsynced.
    pub fn kill_process(&self) {
        self.state().next_epoch();
    }

    /// Simulates bit rot by changing one byte of a file, both in the cache and on the medium.
    pub fn corrupt(&self, path: &Path, offset: usize) {
        let mut state = self.state();
        let id = state.names[path];
        let inode = state.inodes.get_mut(&id).expect("a directory entry refers to an existing inode");
        inode.cached[offset] ^= 0x5A;
        let (cached, durable) = (&inode.cached, &mut inode.durable);
        if let Some(byte) = durable.get_mut(offset) {
            *byte = cached[offset];
        }
    }

    /// Flips one bit, chosen by `seed`, in the files of `dir`, both in the cache and on the medium. Prefers sectors
    /// that are not all zeros. Returns the file and the byte offset, or `None` if there is no sector to choose from.
    pub fn flip_random_bit(&self, dir: &Path, seed: u64) -> Option<(PathBuf, usize)> {
        let mut state = self.state();
        let rng = SeededRng::new(seed);
        let include_zero_sectors = rng.index(4) == 0;
        let files = state.names.iter().filter(|(path, _)| path.parent() == Some(dir));
        let sectors = |id: &u64| state.inodes[id].cached.chunks(SECTOR).enumerate();
        let candidates: Vec<(&PathBuf, u64, usize, usize)> = files
            .flat_map(|(path, id)| sectors(id).map(move |(sector, bytes)| (path, *id, sector, bytes)))
            .filter(|(.., bytes)| include_zero_sectors || bytes.iter().any(|byte| *byte != 0))
            .map(|(path, id, sector, bytes)| (path, id, sector * SECTOR, bytes.len()))
            .collect();
        let (path, id, start, len) = *candidates.get(rng.index(candidates.len()))?;
        let (path, offset, bit) = (path.clone(), start + rng.index(len), rng.index(8));
        let inode = state.inodes.get_mut(&id).expect("named files exist");
        inode.cached[offset] ^= 1 << bit;
        let (cached, durable) = (&inode.cached, &mut inode.durable);
        if let Some(byte) = durable.get_mut(offset) {
            *byte = cached[offset];
        }
        Some((path, offset))
    }

    /// Removes a file durably, as if an operator had deleted it.
    pub fn lose(&self, path: &Path) {
        let mut state = self.state();
        state.names.remove(path);
        state.durable_names.remove(path);
    }
}

impl DiskState {
    /// Counts a mutating call. Fails if the machine is down or a fault is queued for `op`.
    fn begin_mutation(&mut self, op: DiskOp, epoch: u64) -> io::Result<()> {
        self.check_alive(epoch)?;
        self.changes += 1;
        if self.crash_at.is_some_and(|crash_at| self.changes >= crash_at) {
            self.down = true;
        }
        self.check_alive(epoch)?;
        self.take_fault(op)
    }

    fn check_alive(&self, epoch: u64) -> io::Result<()> {
        if self.down || epoch != self.epoch {
            return Err(io::Error::other("the simulated machine is down"));
        }
        Ok(())
    }

    fn take_fault(&mut self, op: DiskOp) -> io::Result<()> {
        let Some(position) = self.faults.iter().position(|&(fault_op, _)| fault_op == op) else { return Ok(()) };
        let (_, kind) = self.faults.remove(position);
        Err(io::Error::new(kind, format!("injected failure of {op:?}")))
    }

    fn inode(&mut self, id: u64) -> io::Result<&mut Inode> {
        self.inodes.get_mut(&id).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn check_capacity(&self, additional_bytes: usize) -> io::Result<()> {
        let used: usize = self.inodes.values().map(|inode| inode.cached.len()).sum();
        match self.capacity_bytes {
            Some(capacity) if used + additional_bytes > capacity => Err(io::ErrorKind::StorageFull.into()),
            Some(_) | None => Ok(()),
        }
    }

    fn update_names(&mut self, dir: &Path, steps: Vec<(PathBuf, Option<u64>)>) {
        apply_names(&mut self.names, &steps);
        self.pending.push(NameChange { dir: dir.to_path_buf(), steps });
    }

    fn next_epoch(&mut self) {
        self.epoch += 1;
        self.down = false;
        self.crash_at = None;
        self.locks.clear();
    }

    fn crash(&mut self, rng: &SeededRng) {
        let surviving = rng.index(self.pending.len() + 1);
        for change in self.pending.drain(..).take(surviving) {
            apply_names(&mut self.durable_names, &change.steps);
        }
        self.names = self.durable_names.clone();
        let linked: BTreeSet<u64> = self.names.values().copied().collect();
        self.inodes.retain(|id, _| linked.contains(id));
        self.inodes.values_mut().for_each(|inode| inode.crash(rng));
        self.next_epoch();
    }
}

fn apply_names(names: &mut BTreeMap<PathBuf, u64>, steps: &[(PathBuf, Option<u64>)]) {
    for (path, inode) in steps {
        match inode {
            Some(id) => names.insert(path.clone(), *id),
            None => names.remove(path),
        };
    }
}

impl Inode {
    fn write(&mut self, bytes: &[u8], offset: usize) {
        let end = offset + bytes.len();
        if self.cached.len() < end {
            self.cached.resize(end, 0);
        }
        self.cached[offset..end].copy_from_slice(bytes);
        self.dirty.extend(offset / SECTOR..end.div_ceil(SECTOR));
    }

    /// Copies the first `len` bytes of a sector to the medium.
    fn persist_sector(&mut self, sector: usize, len: usize) {
        let start = sector * SECTOR;
        let end = (start + len).min(self.cached.len());
        if end > self.durable.len() {
            self.durable.resize(end, 0);
        }
        if start < end {
            self.durable[start..end].copy_from_slice(&self.cached[start..end]);
        }
    }

    fn sync(&mut self) {
        let cached_len = self.cached.len();
        self.durable.resize(cached_len, 0);
        for sector in std::mem::take(&mut self.dirty) {
            self.persist_sector(sector, SECTOR);
        }
    }

    /// Simulates a failed sync: only some dirty sectors reach the medium, but all are marked clean.
    fn fail_sync(&mut self, rng: &SeededRng) {
        for sector in std::mem::take(&mut self.dirty) {
            if rng.index(2) == 0 {
                self.persist_sector(sector, SECTOR);
            }
        }
    }

    fn crash(&mut self, rng: &SeededRng) {
        for sector in std::mem::take(&mut self.dirty) {
            match rng.index(3) {
                0 => {}
                1 => self.persist_sector(sector, SECTOR),
                _ => self.persist_sector(sector, rng.index(SECTOR)),
            }
        }
        if self.cached.len() > self.durable.len() && rng.index(2) == 0 {
            self.durable.resize(self.cached.len(), 0);
        }
        self.cached = self.durable.clone();
    }
}

/// An open file of a [`SimDisk`].
pub struct SimFile {
    disk: SimDisk,
    inode: u64,
    epoch: u64,
}

/// A directory lock on a [`SimDisk`].
pub struct SimLock {
    disk: SimDisk,
    path: PathBuf,
    epoch: u64,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.epoch == self.epoch {
            state.locks.remove(&self.path);
        }
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().expect("journal files live in a directory")
}

impl Disk for SimDisk {
    type File = SimFile;
    type Lock = SimLock;

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let state = self.state();
        state.check_alive(state.epoch)?;
        if !state.dirs.contains(dir) {
            return Err(io::ErrorKind::NotFound.into());
        }
        let files = state.names.keys().filter(|path| path.parent() == Some(dir));
        Ok(files.filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned())).collect())
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.state().dirs.insert(dir.to_path_buf());
        Ok(())
    }

    fn open(&self, path: &Path) -> io::Result<SimFile> {
        let state = self.state();
        state.check_alive(state.epoch)?;
        let inode = *state.names.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(SimFile { disk: self.clone(), inode, epoch: state.epoch })
    }

    fn create(&self, path: &Path) -> io::Result<SimFile> {
        let mut state = self.state();
        let epoch = state.epoch;
        state.begin_mutation(DiskOp::Create, epoch)?;
        if state.names.contains_key(path) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let inode = state.next_inode;
        state.next_inode += 1;
        state.inodes.insert(inode, Inode::default());
        state.update_names(parent(path), vec![(path.to_path_buf(), Some(inode))]);
        Ok(SimFile { disk: self.clone(), inode, epoch })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.state();
        let epoch = state.epoch;
        state.begin_mutation(DiskOp::Rename, epoch)?;
        let inode = *state.names.get(from).ok_or(io::ErrorKind::NotFound)?;
        if state.names.contains_key(to) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        state.update_names(parent(from), vec![(from.to_path_buf(), None), (to.to_path_buf(), Some(inode))]);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.state();
        let epoch = state.epoch;
        state.begin_mutation(DiskOp::Remove, epoch)?;
        if !state.names.contains_key(path) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.update_names(parent(path), vec![(path.to_path_buf(), None)]);
        Ok(())
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.state();
        let epoch = state.epoch;
        state.begin_mutation(DiskOp::SyncDir, epoch)?;
        let (synced, unsynced): (Vec<_>, Vec<_>) = state.pending.drain(..).partition(|change| change.dir == dir);
        state.pending = unsynced;
        for change in synced {
            apply_names(&mut state.durable_names, &change.steps);
        }
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<SimLock> {
        let mut state = self.state();
        state.check_alive(state.epoch)?;
        if !state.locks.insert(path.to_path_buf()) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(SimLock { disk: self.clone(), path: path.to_path_buf(), epoch: state.epoch })
    }
}

impl DiskFile for SimFile {
    fn len_bytes(&self) -> io::Result<u64> {
        let mut state = self.disk.state();
        state.check_alive(self.epoch)?;
        Ok(u64::try_from(state.inode(self.inode)?.cached.len()).expect("usize fits u64 here"))
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        state.check_alive(self.epoch)?;
        state.take_fault(DiskOp::Read)?;
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        let cached = &state.inode(self.inode)?.cached;
        let data = cached.get(offset..offset + buf.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        buf.copy_from_slice(data);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        state.begin_mutation(DiskOp::Write, self.epoch)?;
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        let len = state.inode(self.inode)?.cached.len();
        state.check_capacity((offset + bytes.len()).saturating_sub(len))?;
        state.inode(self.inode)?.write(bytes, offset);
        Ok(())
    }

    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        state.begin_mutation(DiskOp::Allocate, self.epoch)?;
        let bytes = usize::try_from(bytes).map_err(io::Error::other)?;
        let len = state.inode(self.inode)?.cached.len();
        state.check_capacity(bytes.saturating_sub(len))?;
        let inode = state.inode(self.inode)?;
        inode.cached.resize(len.max(bytes), 0);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.state();
        let seed = state.changes;
        match state.begin_mutation(DiskOp::Sync, self.epoch) {
            Ok(()) => state.inode(self.inode)?.sync(),
            Err(error) if state.down => return Err(error),
            Err(error) => {
                state.inode(self.inode)?.fail_sync(&SeededRng::new(seed));
                return Err(error);
            }
        }
        Ok(())
    }
}
