//! A simulated worker disk, with realistic latency and power failures between any two operations.

use crate::rng::Rng;
use crate::time::Timeline;
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use worker::{BlockFile, BlockIo, DirectoryLock, Fault, FaultTarget, FileSystemSpace, ListedEntry, MemoryIo};

/// The errno of an I/O error.
const EIO: i32 = 5;
/// The errno of a write to a read-only file system.
const EROFS: i32 = 30;
/// Size of the disk. It is larger than any simulated worker's quota.
const CAPACITY_BYTES: u64 = 1 << 40;
/// Latency of one block store step, which consists of several writes and their syncs.
const STEP_LATENCY_MS: u64 = 2;

/// The power supply of a disk.
#[derive(Default)]
struct Power {
    /// Countdown of mutations to the power failure, or 0 if none is scheduled.
    steps_left: AtomicU64,
    is_off: AtomicBool,
}

impl Power {
    /// Counts one mutation, and fails if the power is off. Must be called before every change to the disk.
    fn step(&self) -> io::Result<()> {
        if self.steps_left.load(Ordering::Relaxed) == 1 {
            self.is_off.store(true, Ordering::Relaxed);
        }
        if self.is_off.load(Ordering::Relaxed) {
            return Err(io::Error::other("simulated power loss"));
        }
        let steps_left = self.steps_left.load(Ordering::Relaxed);
        self.steps_left.store(steps_left.saturating_sub(1), Ordering::Relaxed);
        Ok(())
    }
}

/// A simulated disk. Clones share its state.
#[derive(Clone, Default)]
pub struct BlockDisk {
    /// The files. A crash replaces them with a copy, so handles that an earlier process left open no longer affect the
    /// disk.
    io: Arc<Mutex<MemoryIo>>,
    power: Arc<Power>,
    step_latency_ms: Arc<AtomicU64>,
    stall: Arc<Mutex<Stall>>,
}

#[derive(Default)]
struct Stall {
    timeline: Timeline,
    until_us: u64,
}

impl BlockDisk {
    /// Returns an empty disk with the power on.
    pub fn new() -> BlockDisk {
        let disk = BlockDisk::default();
        disk.set_extra_latency(0);
        disk
    }

    /// Adds `extra_ms` to the latency of each step.
    pub fn set_extra_latency(&self, extra_ms: u64) {
        self.step_latency_ms.store(STEP_LATENCY_MS + extra_ms, Ordering::Relaxed);
    }

    /// Holds up every step that starts within `duration_us` until that time has passed.
    pub fn stall(&self, timeline: &Timeline, duration_us: u64) {
        *self.stall.lock() = Stall { timeline: timeline.clone(), until_us: timeline.now_us() + duration_us };
    }

    /// Cuts the power before the `step`-th mutation from now. 0 cancels a scheduled failure.
    pub fn lose_power_at(&self, step: u64) {
        self.power.steps_left.store(step, Ordering::Relaxed);
    }

    pub fn has_lost_power(&self) -> bool {
        self.power.is_off.load(Ordering::Relaxed)
    }

    /// Discards a random part of the unsynced changes, as a power failure does, and restores the power.
    pub fn crash(&self, rng: &Rng) {
        let mut io = self.io.lock();
        *io = io.crash_in_part(|bound| rng.below(bound));
        self.power.steps_left.store(0, Ordering::Relaxed);
        self.power.is_off.store(false, Ordering::Relaxed);
    }

    /// Erases all files.
    pub fn erase(&self) {
        *self.io.lock() = MemoryIo::default();
    }

    /// Flips one bit of a random non-empty file, and returns the file's path.
    pub fn flip_bit(&self, rng: &Rng) -> Option<String> {
        let io = self.io();
        let length = |path: &PathBuf| {
            io.read(path, CAPACITY_BYTES).map_or(0, |bytes| u64::try_from(bytes.len()).expect("the length fits"))
        };
        let files: Vec<PathBuf> = io.paths().into_iter().filter(|path| length(path) > 0).collect();
        if files.is_empty() {
            return None;
        }
        let path = rng.pick(&files);
        io.flip(path, rng.below(length(path)));
        Some(path.display().to_string())
    }

    /// Makes the next `times` operations of the kind `on` fail with `EIO`.
    pub fn fail(&self, on: FaultTarget, times: u64) {
        self.io().fail(Fault { on, path: String::new(), skip: 0, times, errno: EIO });
    }

    /// Makes the disk read-only.
    pub fn set_read_only(&self) {
        for on in [FaultTarget::Create, FaultTarget::Write, FaultTarget::Sync, FaultTarget::Rename] {
            self.io().fail(Fault { on, path: String::new(), skip: 0, times: u64::MAX, errno: EROFS });
        }
    }

    /// Makes the disk report that it is full.
    pub fn fill(&self) {
        self.io().limit(0);
    }

    /// Removes all injected failures and restores the capacity.
    pub fn repair(&self) {
        self.io().heal();
        self.io().limit(CAPACITY_BYTES);
    }

    fn io(&self) -> MemoryIo {
        self.io.lock().clone()
    }

    fn file(&self, inner: Arc<dyn BlockFile>) -> Arc<dyn BlockFile> {
        Arc::new(PoweredFile { inner, power: Arc::clone(&self.power) })
    }
}

impl BlockIo for BlockDisk {
    fn make_dir(&self, path: &Path) -> io::Result<()> {
        self.power.step()?;
        self.io().make_dir(path)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<ListedEntry>> {
        self.io().list(dir)
    }
    fn create(&self, path: &Path) -> io::Result<Arc<dyn BlockFile>> {
        self.power.step()?;
        self.io().create(path).map(|file| self.file(file))
    }
    fn open(&self, path: &Path) -> io::Result<Arc<dyn BlockFile>> {
        self.io().open(path).map(|file| self.file(file))
    }
    fn read(&self, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
        self.io().read(path, limit)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.power.step()?;
        self.io().rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.power.step()?;
        self.io().remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.power.step()?;
        self.io().sync_dir(dir)
    }
    fn space(&self, dir: &Path) -> io::Result<FileSystemSpace> {
        self.io().space(dir)
    }
    fn lock(&self, path: &Path) -> io::Result<DirectoryLock> {
        self.io().lock(path)
    }
    fn pace(&self) -> Option<Duration> {
        let stall = self.stall.lock();
        let remaining = Duration::from_micros(stall.until_us.saturating_sub(stall.timeline.now_us()));
        Some(remaining + Duration::from_millis(self.step_latency_ms.load(Ordering::Relaxed)))
    }
}

struct PoweredFile {
    inner: Arc<dyn BlockFile>,
    power: Arc<Power>,
}

impl BlockFile for PoweredFile {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<()> {
        self.inner.read_at(into, offset)
    }
    fn read_now(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_now(into, offset)
    }
    fn write_at(&self, from: &[u8], offset: u64) -> io::Result<()> {
        self.power.step()?;
        self.inner.write_at(from, offset)
    }
    fn sync(&self) -> io::Result<()> {
        self.power.step()?;
        self.inner.sync()
    }
}
