//! Predicts the next files of an application that reads directories in name order.
//!
//! It compares opened files with recent listings.

use crate::FileStatus;
use parking_lot::Mutex;
use proto::WARMED_FILE_BYTES_MAX;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use types::{BlockId, GfsPath, PersistenceState};

/// Limits on the remembered listings and on the files of each. A file takes about 100 bytes.
const LISTINGS_MAX: usize = 4;
const FILES_MAX: usize = 20_000;
/// How far an open may be from the previous one and still continue the sequence. Parallel readers reorder their opens.
const REORDER_FILES: usize = 8;
/// Number of opens in sequence before prefetch starts. It doubles whenever a sequence ends with unused prefetches.
const OPENS_MIN: usize = 4;
const OPENS_MAX: usize = 1 << 16;
/// Maximum number of files prefetched. The window grows by one file per [`OPENS_PER_FILE`] opens, so that about a fifth
/// is wasted if the sequence ends early.
const AHEAD_FILES_MAX: usize = 32;
const OPENS_PER_FILE: usize = 4;
/// Maximum bytes requested at one open, unless they are a single block. Only the first block of each file is loaded,
/// because reading that block makes the worker prefetch the rest.
const AHEAD_BYTES_MAX: u64 = 64 << 20;
/// A longer block is prefetched only while the client reads most of the files that it opens.
const SMALL_BLOCK_BYTES: u64 = 1 << 20;
/// Each open reduces the weight of the earlier ones in [`Consumption`] by 1/N.
const DECAY_DIVISOR: u64 = 8;

#[derive(Default)]
pub(crate) struct FileOrder {
    state: Mutex<State>,
    /// The bytes that the client has read since its latest open.
    read_bytes: AtomicU64,
}

#[derive(Default)]
struct State {
    /// The recent listings, oldest first.
    listings: Vec<Listing>,
    walk: Option<Walk>,
    consumption: Consumption,
}

/// Compares the bytes read with the first blocks of the uncached files that were opened recently.
#[derive(Default)]
struct Consumption {
    opened_bytes: u64,
    read_bytes: u64,
    /// Whether three quarters of the files before the latest one were read.
    reads_most: bool,
}

impl Consumption {
    /// Records the first open of a listed file.
    fn record_open(&mut self, file: &FileStatus) {
        // One long read must not outweigh the partial reads that follow it.
        self.read_bytes = self.read_bytes.min(self.opened_bytes);
        self.reads_most = self.read_bytes >= self.opened_bytes / 4 * 3;
        self.read_bytes -= self.read_bytes / DECAY_DIVISOR;
        self.opened_bytes -= self.opened_bytes / DECAY_DIVISOR;
        self.opened_bytes += file.blocks.first().filter(|_| needs_load(file)).map_or(0, |block| block.length);
    }
}

/// The position after the latest open, from which a walk of a tree continues in its next directory.
struct Walk {
    directory: GfsPath,
    /// The opens in sequence, in this directory and those before it.
    opens: usize,
    is_at_last_file: bool,
}

struct Listing {
    directory: GfsPath,
    /// The files, sorted by name.
    files: Vec<ListedFile>,
    sequence: Sequence,
    /// Whether an uncached file has been opened. A mount's listing does not say which files are cached.
    has_missed: bool,
}

struct ListedFile {
    name: Box<str>,
    /// The id and length of the block to prefetch. `None` if the file is cached or cannot be loaded.
    first_block: Option<(BlockId, u64)>,
    was_opened: bool,
}

/// Detects files being opened in listing order. Files are identified by their index in the listing.
struct Sequence {
    /// The lowest and highest index opened in this sequence.
    first: usize,
    last: usize,
    opens: usize,
    /// The opens in the preceding directories of the same walk.
    earlier_opens: usize,
    opens_min: usize,
    /// The files below this index have been prefetched.
    prefetched_end: usize,
}

impl FileOrder {
    /// Records the next entry of a listing of `directory`.
    pub(crate) fn record_entry(&self, directory: &GfsPath, entry: &FileStatus) {
        if entry.folder || !entry.completed || entry.path == *directory {
            return;
        }
        let mut state = self.state.lock();
        let mut listing = state.take_listing(directory);
        if listing.has_passed(entry) {
            // The names have started over, so this is a new listing.
            listing = Listing::new(directory);
        }
        listing.push(entry, u64::MAX);
        state.listings.push(listing);
    }

    /// Records a page that a mount has listed. Programs often read only a part of a large file, so none is prefetched.
    pub(super) fn record_page<'a>(
        &self,
        directory: &GfsPath,
        page: impl Iterator<Item = &'a FileStatus>,
        is_first: bool,
    ) {
        let mut state = self.state.lock();
        let mut listing = state.take_listing(directory);
        if is_first {
            listing = Listing::new(directory);
        }
        for entry in page {
            // `tar` opens neither empty files nor links.
            if !entry.folder
                && entry.completed
                && entry.length > 0
                && entry.symlink.is_none()
                && !listing.has_passed(entry)
            {
                listing.push(entry, WARMED_FILE_BYTES_MAX);
            }
        }
        state.listings.push(listing);
    }

    /// Records that a file was opened, and returns the blocks to prefetch with their lengths.
    pub(super) fn open(&self, file: &FileStatus) -> Vec<(BlockId, u64)> {
        let mut state = self.state.lock();
        state.consumption.read_bytes += self.read_bytes.swap(0, Ordering::Relaxed);
        let mut blocks = state.open(file).unwrap_or_default();
        blocks.retain(|(_, length)| state.consumption.reads_most || *length <= SMALL_BLOCK_BYTES);
        blocks
    }

    /// Records that the client has read `bytes` of any file.
    pub(in crate::read) fn record_read(&self, bytes: u64) {
        self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl State {
    /// Removes and returns the listing of `directory`, or frees a place for a new one.
    fn take_listing(&mut self, directory: &GfsPath) -> Listing {
        if let Some(index) = self.listings.iter().rposition(|listing| listing.directory == *directory) {
            return self.listings.remove(index);
        }
        if self.listings.len() == LISTINGS_MAX {
            // A walk returns to the directories above this one.
            let unrelated = self.listings.iter().position(|listing| !directory.is_within(&listing.directory));
            self.listings.remove(unrelated.unwrap_or(0));
        }
        Listing::new(directory)
    }

    fn open(&mut self, file: &FileStatus) -> Option<Vec<(BlockId, u64)>> {
        if self.listings.is_empty() {
            return None;
        }
        let directory = file.path.parent()?;
        let listing = self.listings.iter_mut().rfind(|listing| listing.directory == directory)?;
        let name = file.path.file_name();
        let index = listing.files.binary_search_by(|listed| (*listed.name).cmp(name)).ok()?;
        // A mount reports a file at its `open` and again at its first `read`.
        if !std::mem::replace(&mut listing.files[index].was_opened, true) {
            self.consumption.record_open(file);
        }
        let leads_here =
            |walk: &Walk| walk.directory != directory && (walk.is_at_last_file || directory.is_within(&walk.directory));
        let next = match self.walk.take().filter(leads_here) {
            Some(walk) if index == 0 && listing.sequence.opens == 0 => listing.sequence.start_after(walk.opens),
            Some(_) | None => listing.sequence.open(index),
        };
        let opens = listing.sequence.earlier_opens + listing.sequence.opens;
        self.walk = Some(Walk { directory, opens, is_at_last_file: index + 1 == listing.files.len() });
        listing.has_missed |= needs_load(file);
        if !listing.has_missed {
            listing.sequence.prefetched_end = 0;
            return None;
        }
        Some(listing.first_blocks(next))
    }
}

fn needs_load(file: &FileStatus) -> bool {
    file.cacheable && file.cached_percent < 100 && file.persistence == PersistenceState::Persisted
}

impl Listing {
    fn new(directory: &GfsPath) -> Listing {
        Listing { directory: directory.clone(), files: Vec::new(), sequence: Sequence::default(), has_missed: false }
    }

    fn has_passed(&self, entry: &FileStatus) -> bool {
        self.files.last().is_some_and(|last| *last.name >= *entry.path.file_name())
    }

    /// Appends a file. It is never prefetched if it has more than `bytes_max` bytes.
    fn push(&mut self, entry: &FileStatus, bytes_max: u64) {
        if self.files.len() < FILES_MAX {
            let block = entry.blocks.first().filter(|_| needs_load(entry) && entry.length <= bytes_max);
            let first_block = block.map(|block| (block.block, block.length));
            self.files.push(ListedFile { name: entry.path.file_name().into(), first_block, was_opened: false });
        }
    }

    /// Returns the blocks to prefetch for the files at the indexes `next`.
    fn first_blocks(&mut self, next: Range<usize>) -> Vec<(BlockId, u64)> {
        self.sequence.prefetched_end = self.sequence.prefetched_end.min(self.files.len());
        let next = next.start..next.end.min(self.files.len());
        let (mut blocks, mut bytes) = (Vec::new(), 0);
        for index in next {
            let Some((block, length)) = self.files[index].first_block else { continue };
            bytes += length;
            if !blocks.is_empty() && bytes > AHEAD_BYTES_MAX {
                self.sequence.prefetched_end = index;
                break;
            }
            blocks.push((block, length));
        }
        blocks
    }
}

impl Default for Sequence {
    fn default() -> Sequence {
        Sequence { first: 0, last: 0, opens: 0, earlier_opens: 0, opens_min: OPENS_MIN, prefetched_end: 0 }
    }
}

impl Sequence {
    /// Records an open, and returns the indexes to prefetch. They may exceed the end of the listing.
    fn open(&mut self, index: usize) -> Range<usize> {
        let (first, last) = (self.first.min(index), self.last.max(index));
        let continues =
            self.opens > 0 && index.abs_diff(self.last) <= REORDER_FILES && last - first <= self.opens + REORDER_FILES;
        if !continues {
            if self.prefetched_end > self.last + 1 {
                self.opens_min = (self.opens_min * 2).min(OPENS_MAX);
            }
            *self = Sequence { first: index, last: index, opens: 1, opens_min: self.opens_min, ..Sequence::default() };
            return 0..0;
        }
        self.opens += usize::from(index != self.last);
        if index <= self.last {
            return 0..0;
        }
        (self.first, self.last) = (first, last);
        self.advance()
    }

    /// Like [`Sequence::open`] for the first file, after `earlier_opens` in the preceding directories of a walk.
    fn start_after(&mut self, earlier_opens: usize) -> Range<usize> {
        *self = Sequence { opens: 1, earlier_opens, ..Sequence::default() };
        self.advance()
    }

    fn advance(&mut self) -> Range<usize> {
        let opens = self.earlier_opens + self.opens;
        // Prefetch pays only if nearly every file is read.
        if opens < self.opens_min || self.last - self.first > self.opens * 5 / 4 {
            return 0..0;
        }
        let from = self.prefetched_end.max(self.last + 1);
        let to = self.last + 1 + (opens / OPENS_PER_FILE).clamp(1, AHEAD_FILES_MAX);
        self.prefetched_end = from.max(to);
        from..to
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::grpc::BlockInfo;
    use proto::grpc::file::{FileBlockInfo, FileInfo};

    /// Returns the indexes that are prefetched during `opens`.
    fn loaded(sequence: &mut Sequence, opens: impl IntoIterator<Item = usize>) -> Vec<usize> {
        opens.into_iter().flat_map(|index| sequence.open(index)).collect()
    }

    #[test]
    fn a_sequence_prefetches_each_file_once_with_a_growing_window() {
        let mut sequence = Sequence::default();
        assert_eq!(loaded(&mut sequence, 10..14), [14]);
        assert_eq!(loaded(&mut sequence, 14..300), (15..332).collect::<Vec<_>>());
        // Four parallel readers open the files slightly out of order.
        let mut sequence = Sequence::default();
        let interleaved = (0..50).flat_map(|round| [2, 0, 1, 3].map(|reader| round * 4 + reader));
        let loaded = loaded(&mut sequence, interleaved);
        assert!(loaded.is_sorted_by(|one, next| one < next) && loaded.len() >= 170, "{loaded:?}");
    }

    #[test]
    fn other_access_patterns_prefetch_nothing() {
        let none = Vec::<usize>::new();
        assert_eq!(loaded(&mut Sequence::default(), (0..100).rev().map(|n| n * 3)), none);
        assert_eq!(loaded(&mut Sequence::default(), (0..1000).map(|n| n * 5)), none);
        assert_eq!(loaded(&mut Sequence::default(), (0..1000).map(|n| n * 7919 % 10_007)), none);
        assert_eq!(loaded(&mut Sequence::default(), [5; 100]), none);
    }

    #[test]
    fn abandoned_sequences_raise_the_threshold() {
        let mut sequence = Sequence::default();
        let opens = (0..200).flat_map(|n| (0..6).map(move |index| n * 100 + index));
        assert_eq!(loaded(&mut sequence, opens), [4, 5, 6], "only the first of 200 short sequences prefetches");
    }

    fn entry(name: &str, number: i64) -> FileStatus {
        let info = BlockInfo { block_id: Some(number << 24), length: Some(9), ..BlockInfo::default() };
        let block = FileBlockInfo { block_info: Some(info), ..FileBlockInfo::default() };
        let file = FileInfo {
            file_id: Some(number << 24 | 0xFF_FFFF),
            path: Some(format!("/a/{name}")),
            length: Some(9),
            completed: Some(true),
            persistence_state: Some("PERSISTED".into()),
            file_block_infos: vec![block],
            ..FileInfo::default()
        };
        FileStatus::from_wire(file).expect("a valid status")
    }

    /// Lists 40 files of `/a/{name}` in two overlapping pages, and returns them.
    fn list(order: &FileOrder, name: &str) -> Vec<FileStatus> {
        let directory = GfsPath::parse(&format!("/a/{name}")).expect("a path");
        let files: Vec<_> = (1..=40).map(|number| entry(&format!("{name}/{number:02}"), number)).collect();
        order.record_page(&directory, files[..30].iter(), true);
        order.record_page(&directory, files[20..].iter(), false);
        files
    }

    #[test]
    fn a_walk_keeps_its_window_in_the_next_directory_unless_it_skipped_files() {
        let order = FileOrder::default();
        assert_eq!(list(&order, "x").iter().flat_map(|file| order.open(file)).count(), 36);
        assert_eq!(order.open(&list(&order, "y")[0]).len(), 10);
        assert!(order.open(&list(&order, "z")[0]).is_empty());
    }

    #[test]
    fn cached_files_cause_no_hints() {
        let order = FileOrder::default();
        for file in list(&order, "x") {
            assert!(order.open(&FileStatus { cached_percent: 100, ..file }).is_empty());
        }
    }

    #[test]
    fn the_latest_listing_defines_the_order() {
        let (next_files, a) = (FileOrder::default(), GfsPath::parse("/a").expect("a path"));
        let names: Vec<String> = (1..30).map(|n| format!("part-{n:03}")).collect();
        for _ in 0..2 {
            (1..).zip(&names).for_each(|(number, name)| next_files.record_entry(&a, &entry(name, number)));
        }
        let open = |name: &str| next_files.open(&entry(name, 1));
        let opened: Vec<_> =
            names[..4].iter().flat_map(|name| open(name)).map(|(block, _)| block.container().0).collect();
        assert_eq!(opened, [5]);
        assert!(open("unknown").is_empty());
    }
}
