//! Namespace statistics, accumulated from the leader's background scan. Reports use the last completed scan.

use meta::{Inode, Node};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;
use types::{ContainerId, InodeId, PersistenceState, UnixMs};

/// Maximum length of [`NamespaceStatistics::without_copy`].
const WITHOUT_COPY_MAX: usize = 10_000;
/// Number of largest directories that are reported.
const LARGEST_DIRECTORIES: usize = 20;
const DAY_MS: i64 = 24 * 3600 * 1000;
/// Upper bounds of the age classes, in days since a file was modified. One more class holds all older files.
pub const AGE_DAYS: [i64; 7] = [1, 7, 30, 90, 180, 365, 730];

/// Totals for the files of one age class.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct AgeClass {
    pub files: u64,
    pub bytes: u64,
}

/// The totals of one scan. An inode that moved during the scan may be counted twice or not at all.
#[derive(Clone, Debug, Default)]
pub struct NamespaceStatistics {
    pub began: UnixMs,
    pub ended: UnixMs,
    pub files: u64,
    pub directories: u64,
    /// The total length of all files.
    pub bytes: u64,
    /// This and the next four fields count files by state: being written, not persisted, awaiting a persist, persisted,
    /// and lost.
    pub incomplete: u64,
    pub not_persisted: u64,
    pub to_be_persisted: u64,
    pub persisted: u64,
    pub lost: u64,
    /// One class for each bound in [`AGE_DAYS`], followed by one for older files.
    pub ages: [AgeClass; AGE_DAYS.len() + 1],
    /// The lost files of which the workers have no complete copy.
    pub without_copy: Vec<ContainerId>,
    /// Records that could not be read.
    pub unreadable: u64,
    /// A min-heap of the directories with the most entries.
    largest: BinaryHeap<Reverse<(u64, InodeId)>>,
}

impl NamespaceStatistics {
    pub fn begin(now: UnixMs) -> NamespaceStatistics {
        NamespaceStatistics { began: now, ..NamespaceStatistics::default() }
    }

    /// Returns the number of inodes counted so far.
    pub fn inodes(&self) -> u64 {
        self.files + self.directories
    }

    /// Counts an inode. `has_copies` is false for a file that is not in the under store and whose data is missing from
    /// the workers.
    pub fn add(&mut self, inode: &Inode, has_copies: bool, now: UnixMs) {
        match &inode.node {
            Node::Directory(directory) => {
                self.directories += 1;
                if directory.children > 0 {
                    self.largest.push(Reverse((directory.children, inode.id)));
                    if self.largest.len() > LARGEST_DIRECTORIES {
                        self.largest.pop();
                    }
                }
            }
            Node::File(file) => {
                self.files += 1;
                self.bytes = self.bytes.saturating_add(file.length);
                let count = match file.persistence {
                    _ if !file.complete => &mut self.incomplete,
                    _ if !has_copies => {
                        if self.without_copy.len() < WITHOUT_COPY_MAX {
                            self.without_copy.push(inode.container);
                        }
                        &mut self.lost
                    }
                    PersistenceState::NotPersisted => &mut self.not_persisted,
                    PersistenceState::ToBePersisted => &mut self.to_be_persisted,
                    PersistenceState::Persisted => &mut self.persisted,
                    PersistenceState::Lost => &mut self.lost,
                };
                *count += 1;
                let days = now.0.saturating_sub(inode.modified.0) / DAY_MS;
                let class = AGE_DAYS.iter().position(|limit| days < *limit).unwrap_or(AGE_DAYS.len());
                self.ages[class].files += 1;
                self.ages[class].bytes = self.ages[class].bytes.saturating_add(file.length);
            }
        }
    }

    /// Returns the largest directories with their entry counts, in descending order.
    pub fn largest(&self) -> Vec<(InodeId, u64)> {
        let mut all: Vec<(u64, InodeId)> = self.largest.iter().map(|Reverse(entry)| *entry).collect();
        all.sort_unstable_by(|entry, other| other.cmp(entry));
        all.into_iter().map(|(entries, inode)| (inode, entries)).collect()
    }
}

/// The published results and progress of the background scan.
#[derive(Clone, Debug, Default)]
pub struct ScanStatus {
    /// The last completed scan.
    pub last: Option<Arc<NamespaceStatistics>>,
    /// The start time of the scan in progress, and the number of inodes it has counted.
    pub in_progress: Option<(UnixMs, u64)>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::{Directory, File};
    use std::collections::BTreeMap;
    use types::{AgeMs, ContainerId, LogIndex, Mode, WriteType};

    const NOW: UnixMs = UnixMs(1_700_000_000_000);

    fn inode(id: u64, age_days: i64, node: Node) -> Inode {
        Inode {
            id: InodeId(id),
            container: ContainerId(id),
            owner: Default::default(),
            group: Default::default(),
            mode: Mode::new(0o644),
            created: NOW,
            modified: UnixMs(NOW.0 - age_days * DAY_MS),
            changed: LogIndex(1),
            store_key: None,
            extension: None,
            xattrs: BTreeMap::new(),
            node,
        }
    }

    fn file(id: u64, age_days: i64, length: u64, persistence: PersistenceState) -> Inode {
        let file = File {
            complete: true,
            length,
            block_bytes: 1,
            write_type: WriteType::MustCache,
            persistence,
            fingerprint: None,
            closed: None,
            checksum: None,
            locations: Vec::new(),
            opened: AgeMs(0),
        };
        inode(id, age_days, Node::File(file))
    }

    fn directory(id: u64, children: u64) -> Inode {
        let node = Directory { children, ..Directory::default() };
        inode(id, 0, Node::Directory(node))
    }

    #[test]
    fn files_are_classified_and_only_the_largest_directories_are_kept() {
        let mut stats = NamespaceStatistics::begin(NOW);
        for (age, length) in [(0, 1), (1, 2), (6, 4), (8, 8), (100, 16), (729, 32), (5_000, 64), (-3, 128)] {
            stats.add(&file(1, age, length, PersistenceState::Persisted), true, NOW);
        }
        stats.add(&file(2, 0, 0, PersistenceState::Lost), true, NOW);
        let bytes: Vec<u64> = stats.ages.iter().map(|class| class.bytes).collect();
        assert_eq!(bytes, [129, 6, 8, 0, 16, 0, 32, 64], "a future modification time counts as the youngest class");
        assert_eq!((stats.files, stats.bytes, stats.persisted, stats.lost), (9, 255, 8, 1));
        for entries in 0..100 {
            stats.add(&directory(1_000 + entries, entries * 7 % 100), true, NOW);
        }
        let largest = stats.largest();
        assert_eq!((largest.len(), largest[0].1, largest[19].1), (LARGEST_DIRECTORIES, 99, 80));
        assert_eq!((stats.directories, stats.inodes()), (100, 109));
    }
}
