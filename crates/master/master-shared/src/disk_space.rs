//! Tracks free disk space on this master and its peers, to warn before a full disk stops one of them.
//!
//! This module only reports. The core decides on leadership transfers.

use journal::MemberId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The metastore disk is low on space below `LOW_SPACE_BYTES` or a twentieth of its size, whichever is more. For a
/// small disk, the threshold is capped at half of its size.
const LOW_SPACE_BYTES: u64 = 256 << 20;
const LOW_SPACE_DIVISOR: u64 = 20;

/// The bit of each disk on the wire. Bits may be added, but never changed.
const JOURNAL_BIT: u32 = 1;
const METASTORE_BIT: u32 = 2;

/// The disks of one master that are low on space.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct LowDisks {
    /// The journal disk has no space for the next log segment.
    pub journal: bool,
    pub metastore: bool,
}

impl LowDisks {
    pub fn is_any(self) -> bool {
        self.journal || self.metastore
    }

    pub fn to_wire(self) -> u32 {
        u32::from(self.journal) * JOURNAL_BIT + u32::from(self.metastore) * METASTORE_BIT
    }

    /// Decodes the bits, and ignores disks that only a later release knows.
    pub fn from_wire(bits: u32) -> LowDisks {
        LowDisks { journal: bits & JOURNAL_BIT != 0, metastore: bits & METASTORE_BIT != 0 }
    }
}

/// Free bytes on this master's disks. Both are 0 until the first check.
#[derive(Default)]
pub struct FreeBytes {
    pub journal: AtomicU64,
    pub metastore: AtomicU64,
}

#[derive(Default)]
pub struct DiskSpace {
    pub free_bytes: FreeBytes,
    is_journal_low: AtomicBool,
    is_metastore_low: AtomicBool,
    peers: Mutex<BTreeMap<MemberId, LowDisks>>,
}

impl DiskSpace {
    /// Returns the disks of this master that are low on space.
    pub fn local(&self) -> LowDisks {
        LowDisks {
            journal: self.is_journal_low.load(Ordering::Relaxed),
            metastore: self.is_metastore_low.load(Ordering::Relaxed),
        }
    }

    /// Records whether the preparation of the next log segment failed.
    pub fn set_journal_low(&self, is_low: bool) {
        self.is_journal_low.store(is_low, Ordering::Relaxed);
    }

    /// Records a peer's report about its disks.
    pub fn record_peer(&self, from: MemberId, low_disks: LowDisks) {
        self.peers.lock().insert(from, low_disks);
    }

    /// Returns a peer's latest report. No disk is low if the peer has not reported since this master started.
    pub fn of_peer(&self, member: MemberId) -> LowDisks {
        self.peers.lock().get(&member).copied().unwrap_or_default()
    }

    /// Measures both disks, and warns when the metastore disk runs low. Blocks on disk IO, and fails if a disk cannot
    /// be queried.
    pub fn refresh(&self, journal: &Path, metastore: &Path) -> io::Result<()> {
        let (journal_free, _) = free_and_size(journal)?;
        let (free, size) = free_and_size(metastore)?;
        self.free_bytes.journal.store(journal_free, Ordering::Relaxed);
        self.free_bytes.metastore.store(free, Ordering::Relaxed);
        let is_metastore_low = is_low(free, size);
        if self.is_metastore_low.swap(is_metastore_low, Ordering::Relaxed) != is_metastore_low {
            let place = metastore.display();
            match is_metastore_low {
                true => {
                    tracing::warn!(%place, free_bytes = free, "the metastore disk is nearly full, and this master stops when it fills up; free space")
                }
                false => tracing::info!(%place, free_bytes = free, "the metastore disk has free space again"),
            }
        }
        Ok(())
    }
}

fn is_low(free_bytes: u64, size_bytes: u64) -> bool {
    free_bytes < LOW_SPACE_BYTES.max(size_bytes / LOW_SPACE_DIVISOR).min(size_bytes / 2)
}

/// Returns the bytes that are available to this user, and the size of the file system without its reserved blocks.
fn free_and_size(path: &Path) -> io::Result<(u64, u64)> {
    let stats = rustix::fs::statvfs(path)?;
    let size = stats.f_blocks.saturating_sub(stats.f_bfree).saturating_add(stats.f_bavail);
    Ok((stats.f_bavail.saturating_mul(stats.f_frsize), size.saturating_mul(stats.f_frsize)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_space_threshold_depends_on_the_disk_size() {
        let gib = 1 << 30;
        assert!(is_low(4 * gib, 100 * gib) && !is_low(6 * gib, 100 * gib), "a twentieth of a large disk");
        assert!(is_low(200 << 20, gib) && !is_low(300 << 20, gib), "enough for a few checkpoints");
        assert!(is_low(15 << 20, 32 << 20) && !is_low(17 << 20, 32 << 20), "half of a small disk");
    }

    #[test]
    fn low_disks_round_trip_through_the_wire_format() {
        let disk_space = DiskSpace::default();
        assert!(!disk_space.local().is_any() && !disk_space.of_peer(MemberId(2)).is_any());
        disk_space.set_journal_low(true);
        for low_disks in [disk_space.local(), LowDisks { journal: false, metastore: true }, LowDisks::default()] {
            disk_space.record_peer(MemberId(2), LowDisks::from_wire(low_disks.to_wire()));
            assert_eq!(disk_space.of_peer(MemberId(2)), low_disks);
        }
        assert_eq!(
            LowDisks::from_wire(JOURNAL_BIT | 1 << 31),
            disk_space.local(),
            "unknown bits of a later release are ignored"
        );
    }

    #[test]
    fn refresh_measures_free_space() {
        let dir = tempfile::tempdir().expect("a directory");
        let disk_space = DiskSpace::default();
        disk_space.refresh(dir.path(), dir.path()).expect("the directories exist");
        assert!(disk_space.free_bytes.journal.load(Ordering::Relaxed) > 0);
        disk_space.refresh(dir.path(), &dir.path().join("nothing")).expect_err("the directory does not exist");
    }
}
