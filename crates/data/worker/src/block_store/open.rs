//! Start-up and shutdown: locks the storage directories, checks the worker's identity and adopts existing blocks.

use super::access_log::AccessLog;
use super::assembling::Assemblies;
use super::corrupt::CorruptPieces;
use super::disk::FAILOVER_TIMEOUT;
use super::history::History;
use super::io::{BlockIo, DirectoryLock};
use super::layout::{BlockCopy, Dir, Identity};
use super::prefetch_budget::PrefetchBudget;
use super::scan::{self, ScannedBlock};
use super::state_lock::StateLock;
use super::throttle::RateLimit;
use super::{BlockStore, CurrentCopy, DIRECTORIES_MAX, Inner, State, Trash, saved_order, siblings};
use crate::budget::Budget;
use crate::config::DirectoryConfig;
use crate::error::WorkerError;
use crate::metrics::Metrics;
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::ErrorKind as IoKind;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};
use tier::{AccessEvent, AccessKind, Advisor, Class, Directory, DirectorySpec, NamespaceIndex, Settings, Tiers};
use tokio::sync::Notify;
use tracing::{error, warn};
use types::history::Issuer;
use types::{BlockId, DirIndex, Monotonic};

/// How long a starting worker waits for the first response of its disks.
const LOCK_TIMEOUT: Duration = Duration::from_secs(15);

impl BlockStore {
    /// Opens the storage directories: checks their owner, loads their blocks and removes crash leftovers. Directories
    /// that the worker used before and that are no longer configured are opened for draining. `identity` identifies the
    /// worker if all directories are new.
    ///
    /// An unusable directory is logged and skipped. Fails if none is usable, or if one belongs to another worker, is in
    /// use by another process or has another format.
    ///
    /// Blocking. Costs one read per pack and per block outside a pack, with directories scanned in parallel.
    pub fn open(
        directories: &[DirectoryConfig],
        settings: Settings,
        io: Arc<dyn BlockIo>,
        budget: Arc<Budget>,
        metrics: Arc<Metrics>,
        identity: u128,
    ) -> Result<(BlockStore, Identity), WorkerError> {
        let mut dirs: Vec<Dir> =
            (0..).zip(directories).map(|(index, config)| Dir::new(DirIndex(index), config.path.clone())).collect();
        let mut specs: Vec<DirectorySpec> =
            dirs.iter().zip(directories).map(|(dir, config)| config.spec(dir.index)).collect();
        let mut failed: Vec<Option<WorkerError>> = Vec::new();
        let mut locks = BTreeMap::new();
        for (dir, locked) in dirs.iter().zip(lock_directories(&io, &dirs)) {
            match locked {
                Ok(lock) => {
                    locks.insert(dir.index, lock);
                    failed.push(None);
                }
                Err(error @ WorkerError::Layout { .. }) => return Err(error),
                Err(error) => failed.push(Some(error)),
            }
        }
        let identity = resolve_identity(io.as_ref(), &dirs, &failed, identity)?;
        let configured = dirs.len();
        let working = dirs.iter().zip(&failed).filter(|(_, why)| why.is_none()).map(|(dir, _)| dir);
        for (former, lock) in siblings::lock_former(io.as_ref(), working.collect(), directories, &identity) {
            let index = DirIndex(u16::try_from(dirs.len()).expect("the directory count fits in u16"));
            specs.push(former.spec(index));
            dirs.push(Dir::new(index, former.path));
            locks.insert(index, lock);
            failed.push(None);
        }
        if dirs.len() > DIRECTORIES_MAX {
            return Err(too_many_directories());
        }
        let mut tiers = Tiers::new(settings, specs);
        dirs[configured..].iter().for_each(|dir| tiers.retire(dir.index));
        let working: Vec<&Dir> =
            dirs.iter().zip(&failed).filter(|(_, why)| why.is_none()).map(|(dir, _)| dir).collect();
        let scans: Vec<(DirIndex, Result<scan::Scan, WorkerError>)> = std::thread::scope(|threads| {
            let io = io.as_ref();
            let running: Vec<_> =
                working.iter().map(|dir| (dir.index, threads.spawn(move || scan::scan(io, dir)))).collect();
            let panicked = || Err(WorkerError::Bug("the scan of a storage directory panicked".into()));
            running.into_iter().map(|(dir, scan)| (dir, scan.join().unwrap_or_else(|_| panicked()))).collect()
        });
        let mut history = History::load(io.as_ref(), &working);
        let mut state = State::new(tiers);
        let (mut serial_max, mut scanned, mut quarantined) = (0, Vec::new(), Vec::new());
        for (index, scan) in scans {
            let dir = &dirs[usize::from(index.0)];
            match scan {
                Ok(scan) => {
                    serial_max = serial_max.max(scan.serial_max);
                    metrics.damaged_blocks.inc_by(scan.damaged);
                    quarantined.extend(scan.quarantined);
                    state.packs.insert(index, scan.packs);
                    scanned.extend(scan.blocks.into_iter().map(|block| (dir, block)));
                }
                Err(error) => failed[usize::from(index.0)] = Some(error),
            }
        }
        // The order of creation stands in for the order of last access, unless that was saved.
        scanned.sort_unstable_by_key(|(_, block)| (block.copy.serial, block.slot));
        let mut displaced = Vec::new();
        for (dir, block) in scanned {
            let (id, namespace) = (block.copy.block, metrics.spaces.index_of(block.mount));
            let older_issuer = history.record_scanned(&block);
            // A crash during a move can leave two copies of a block, and the newer one wins.
            if !state.adopt(dir, block, namespace)
                && let Some((info, older)) = state.tiers.remove(id).zip(state.blocks.remove(id))
            {
                // An archive that was unpacked over the directory can also have added another file's only copy.
                if Issuer::differs(older_issuer, block.issuer) && info.class != Class::Evictable && older.slot.is_none()
                {
                    displaced.push((info.dir, BlockCopy { block: id, serial: older.serial }));
                } else {
                    state.discard_duplicate(&dirs[usize::from(info.dir.0)], id, older);
                }
                state.adopt(dir, block, namespace);
            }
        }
        let State { tiers, blocks, corrupt, .. } = &mut state;
        for (dir, why) in dirs.iter().zip(&failed) {
            if let Some(why) = why {
                error!(dir = %dir.root.display(), %why, "skipping an unusable storage directory");
                tiers.mark_lost(dir.index, &why.sentence());
            }
        }
        if tiers.directories().take(configured).all(Directory::is_lost) {
            let why = failed.into_iter().flatten().next();
            return Err(why.unwrap_or_else(|| WorkerError::Layout {
                why: "no storage directory is configured; set goosefs.worker.tieredstore.level0.dirs.path".into(),
            }));
        }
        corrupt.add_quarantined(quarantined, blocks);
        saved_order::restore(io.as_ref(), &dirs, tiers);
        let mut advisor = Advisor::new(tiers.settings(), tiers.capacity());
        advisor.resume(tiers.mode());
        for (block, info) in tiers.blocks().filter(|(_, info)| info.class == Class::Evictable) {
            advisor.record(AccessEvent::whole(block, AccessKind::Written, info.resident_bytes));
        }
        let empty_slots = (dirs.len()..DIRECTORIES_MAX).map(|_| OnceLock::new());
        let inner = Inner {
            io,
            dirs: dirs.into_iter().map(OnceLock::from).chain(empty_slots).collect(),
            identity: Mutex::new(identity),
            history: Mutex::new(history),
            blocks: Arc::clone(&state.blocks),
            open_packs: Arc::clone(&state.open_packs),
            measured_capacity_bytes: AtomicU64::new(state.tiers.capacity_bytes()),
            state: StateLock::new(state),
            access_log: AccessLog::new(advisor),
            prefetch_budget: Arc::new(PrefetchBudget::new(
                directories.iter().map(|dir| dir.quota_bytes).sum(),
                Arc::clone(&metrics),
            )),
            assemblies: Assemblies::default(),
            serial: AtomicU64::new(serial_max + 1),
            wake: Arc::new(Notify::new()),
            reconfigure_lock: Mutex::new(()),
            planner: tokio::sync::Mutex::default(),
            demotion_lock: tokio::sync::Mutex::default(),
            migration_lock: tokio::sync::Mutex::new(()),
            disk_calls_max: OnceLock::new(),
            reserve_bytes_min: AtomicU64::new(0),
            migration_rate: Mutex::new(RateLimit { bytes_per_s: None }),
            budget,
            metrics,
            locks: Mutex::new(locks),
        };
        for (dir, copy) in displaced {
            inner.displace(inner.dir(dir), copy);
        }
        inner.write_siblings(&[]);
        inner.working_directories().into_iter().for_each(|dir| inner.measure_space(inner.dir(dir)));
        Ok((BlockStore { inner: Arc::new(inner) }, identity))
    }

    /// Saves the worker's identity in every working directory. A directory where this fails keeps its old file, and the
    /// next start relies on the others. Fails only if all directories fail. Cancel-safe: writes that have started are
    /// finished.
    pub async fn save_identity(&self, identity: Identity) -> Result<(), WorkerError> {
        let (inner, shared) = (&self.inner, Arc::clone(&self.inner));
        // A concurrent reconfiguration holds this lock until its new directories, which received the old identity, are
        // in the list. They are therefore updated below.
        let change = move || {
            *shared.identity.lock() = identity;
            shared.working_directories()
        };
        let working = inner.blocking(change).await?;
        let save = async |index| {
            let shared = Arc::clone(inner);
            let save = move || shared.dir(index).set_identity(shared.io.as_ref(), &identity);
            let saved = inner.on_disk(index, FAILOVER_TIMEOUT, save).await.flatten();
            saved.inspect_err(|error| inner.write_failed(index, error))
        };
        let saved = join_all(working.into_iter().map(save)).await;
        if saved.iter().any(Result::is_ok) { Ok(()) } else { saved.into_iter().collect() }
    }

    /// Unlocks the directories for the next worker. Call it last: nothing may be written afterwards.
    pub fn release_locks(&self) {
        self.inner.locks.lock().clear();
    }
}

/// Calls [`lock_directory`] for all directories in parallel. A directory whose disk does not respond in time yields an
/// error, and its lock is released if the disk responds later.
fn lock_directories(io: &Arc<dyn BlockIo>, dirs: &[Dir]) -> Vec<Result<DirectoryLock, WorkerError>> {
    if io.pace().is_some() {
        return dirs.iter().map(|dir| lock_directory(io.as_ref(), dir)).collect();
    }
    let spawn = |dir: &Dir| {
        let (sender, receiver) = mpsc::channel();
        let (io, dir) = (Arc::clone(io), dir.clone());
        std::thread::spawn(move || {
            let locked = lock_directory(io.as_ref(), &dir);
            // The caller reads this file next, so the read must also finish within the timeout.
            let _ = dir.identity(io.as_ref());
            let _ = sender.send(locked);
        });
        receiver
    };
    let receivers: Vec<_> = dirs.iter().map(spawn).collect();
    let deadline = Instant::now() + LOCK_TIMEOUT;
    let wait = |(receiver, dir): (mpsc::Receiver<_>, &Dir)| {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let timed_out = || WorkerError::Hangs { path: dir.root.clone(), seconds: LOCK_TIMEOUT.as_secs() };
        receiver.recv_timeout(remaining).unwrap_or_else(|_| Err(timed_out()))
    };
    receivers.into_iter().zip(dirs).map(wait).collect()
}

/// Creates the directory and locks it for this process.
pub(super) fn lock_directory(io: &dyn BlockIo, dir: &Dir) -> Result<DirectoryLock, WorkerError> {
    io.make_dir(&dir.blocks()).map_err(|error| WorkerError::disk("create", &dir.blocks(), error))?;
    // The root may be shared, like /dev/shm. Short-circuit readers receive descriptors, and open no path.
    io.make_private(&dir.blocks());
    io.make_private(&dir.damaged());
    io.lock(&dir.lock()).map_err(|error| match error.kind() {
        IoKind::WouldBlock => WorkerError::Layout {
            why: format!(
                "storage directory {} is in use by another worker, or configured twice; give each worker its own",
                dir.root.display()
            ),
        },
        _ => WorkerError::disk("lock", &dir.lock(), error),
    })
}

pub(super) fn too_many_directories() -> WorkerError {
    let why = format!(
        "a worker can use at most {DIRECTORIES_MAX} storage directories per run, including removed ones; restart it"
    );
    WorkerError::Layout { why }
}

/// Returns the identity that all directories agree on, and writes it to the new ones.
fn resolve_identity(
    io: &dyn BlockIo,
    dirs: &[Dir],
    failed: &[Option<WorkerError>],
    fresh: u128,
) -> Result<Identity, WorkerError> {
    let mut newest: Option<(Identity, &Dir)> = None;
    let mut new = Vec::new();
    for (dir, _) in dirs.iter().zip(failed).filter(|(_, why)| why.is_none()) {
        let Some(stored) = dir.identity(io)? else {
            new.push(dir);
            continue;
        };
        match newest {
            None => newest = Some((stored, dir)),
            Some((first, from)) if !first.is_same_worker(&stored) => {
                return Err(WorkerError::Layout {
                    why: format!(
                        "storage directories {} and {} belong to different workers or clusters; give this worker only \
                         its own directories, or empty the foreign one",
                        from.root.display(),
                        dir.root.display()
                    ),
                });
            }
            Some((first, from)) => {
                // A crash between two updates leaves one directory outdated, so use the more recent identity.
                let newer = (stored.worker, stored.incarnation) > (first.worker, first.incarnation);
                newest = Some(if newer { (stored, dir) } else { (first, from) });
            }
        }
    }
    let identity = newest.map_or(
        Identity { identity: fresh, worker: None, cluster: None, incarnation: types::Incarnation(0) },
        |(identity, _)| identity,
    );
    for dir in new {
        dir.set_identity(io, &identity)?;
    }
    Ok(identity)
}

impl State {
    fn new(tiers: Tiers) -> State {
        State {
            read_failures: vec![0; tiers.directories().count()],
            failures_decayed_at: Monotonic::default(),
            tiers,
            blocks: Arc::default(),
            packs: BTreeMap::new(),
            open_packs: Arc::default(),
            changed: BTreeSet::new(),
            dirty: BTreeSet::new(),
            corrupt: CorruptPieces::default(),
            trash: Trash::new(),
            migrations: VecDeque::new(),
        }
    }

    /// Adds a scanned block to the accounting. Returns false if the block has a copy already.
    pub(super) fn adopt(&mut self, dir: &Dir, scanned: ScannedBlock, namespace: NamespaceIndex) -> bool {
        let ScannedBlock { copy, class, resident_bytes, slot, .. } = scanned;
        if !self.tiers.adopt(copy.block, dir.index, namespace, class, resident_bytes) {
            return false;
        }
        if scanned.is_extra {
            self.tiers.set_extra(copy.block, true);
        }
        self.set_current(copy, slot, None);
        if scanned.is_packable {
            self.packs_of(dir.index).unpacked.push_back(copy.block);
        }
        true
    }

    pub(super) fn discard_duplicate(&mut self, dir: &Dir, block: BlockId, copy: CurrentCopy) {
        warn!(%block, dir = %dir.root.display(), "removing a duplicate copy of a block");
        self.discard_copy(dir, block, copy);
    }
}
