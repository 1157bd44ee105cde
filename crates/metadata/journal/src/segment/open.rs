//! Formats a log directory, and recovers the log when opening it.
//!
//! Truncates a torn final batch. Any other corruption is an error and leaves the files unchanged.

use super::format::{BatchHeader, HeaderError, SEGMENT_HEADER_BYTES, SegmentHeader, decode_entries};
use super::index::{Index, Segment, SharedIndex, first_batch_offset};
use super::scan::{Cursor, ScanResult};
use super::spare::{self, SparePool};
use super::{SegmentLog, SegmentOptions, activate_spare, segment_path};
use crate::disk::{AlignedBuffer, Disk, DiskFile, SECTOR_BYTES};
use crate::{EntryKind, Error, HardState, LogEntry, Recovered, TornBatch};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use types::{ClusterId, LOST_FOUND, LogIndex, Term};

const LOCK: &str = "lock";

/// The position after a snapshot at which a reset log starts, and the state that must survive the reset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ResetPoint {
    /// The index of the snapshot's last entry. `after_term` is its term.
    pub after: LogIndex,
    pub after_term: Term,
    /// The term and vote of the previous log.
    pub hard_state: HardState,
    /// The previous log's [`SegmentLog::next_generation`], so that stale batches in recycled files do not verify.
    pub generation: u64,
}

impl<D: Disk> SegmentLog<D> {
    /// Discards the log in `dir` and creates an empty one at `start`. The caller must store `start` durably until this
    /// returns, and call it again after a crash, because the directory may hold no log in between.
    pub fn reset(
        disk: &D,
        dir: &Path,
        cluster: ClusterId,
        options: SegmentOptions,
        start: ResetPoint,
    ) -> Result<(), Error> {
        options.check()?;
        let _lock = lock(disk, dir)?;
        let names = disk.list(dir).map_err(Error::io("list", dir))?;
        for name in names.iter().filter(|name| generation_of(name).is_some()) {
            disk.remove(&dir.join(name)).map_err(Error::io("remove", dir.join(name)))?;
        }
        disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
        let mut spares = SparePool::open(disk, dir, options.segment_bytes)?;
        let (path, file) = spares.take(disk)?;
        let header = SegmentHeader {
            cluster,
            generation: start.generation,
            first: start.after.0 + 1,
            base_term: start.after_term.0,
            first_batch: 1,
            hard_state: HardState { commit: start.after, ..start.hard_state },
            segment_bytes: options.segment_bytes,
        };
        activate_spare(disk, dir, path, file, header)?;
        Ok(())
    }

    /// Returns a generation that no file of this log has used.
    pub fn next_generation(&self) -> u64 {
        self.active.header.generation + 1
    }

    /// Creates an empty log for `cluster` in `dir`, creating the directory if necessary. Fails if the directory is not
    /// empty, unless `force` is set. `force` removes the segments of an earlier log and leaves other files alone.
    pub fn format(disk: &D, dir: &Path, cluster: ClusterId, options: SegmentOptions, force: bool) -> Result<(), Error> {
        options.check()?;
        disk.create_dir(dir).map_err(Error::io("create", dir))?;
        let _lock = lock(disk, dir)?;
        let names = disk.list(dir).map_err(Error::io("list", dir))?;
        // Spare files hold no data. Ignoring them allows an interrupted format to be repeated.
        let mut existing =
            names.iter().filter(|name| *name != LOCK && *name != LOST_FOUND && !spare::is_spare_file(name));
        if let (Some(first), false) = (existing.next(), force) {
            return Err(Error::NotEmpty { dir: dir.to_path_buf(), found: first.clone() });
        }
        for name in names.iter().filter(|name| generation_of(name).is_some()) {
            disk.remove(&dir.join(name)).map_err(Error::io("remove", dir.join(name)))?;
        }
        let mut spares = SparePool::open(disk, dir, options.segment_bytes)?;
        let (path, file) = spares.take(disk)?;
        let header = SegmentHeader {
            cluster,
            generation: 1,
            first: 1,
            base_term: 0,
            first_batch: 1,
            hard_state: HardState::default(),
            segment_bytes: options.segment_bytes,
        };
        activate_spare(disk, dir, path, file, header)?;
        Ok(())
    }

    /// Opens the log in `dir`, discarding at most one torn batch at its end. If `cluster` is given, the log must belong
    /// to it.
    ///
    /// Errors: `NotFormatted`, `Locked`, `Foreign`, `Newer`, `MissingSegment`, `Damaged`, `CutRefused`, `Io`. None of
    /// them modifies the log. Cost: one sequential read of all segments.
    pub fn open(
        disk: D,
        dir: &Path,
        cluster: Option<ClusterId>,
        options: SegmentOptions,
    ) -> Result<(SegmentLog<D>, Recovered), Error> {
        options.check()?;
        let names = match disk.list(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Error::NotFormatted { dir: dir.to_path_buf() });
            }
            names => names.map_err(Error::io("list", dir))?,
        };
        if !names.iter().any(|name| generation_of(name).is_some()) {
            return Err(Error::NotFormatted { dir: dir.to_path_buf() });
        }
        let lock = lock(&disk, dir)?;
        let segments = live_segments(&disk, dir, cluster)?;
        let mut recovery = Recovery::new(segments);
        let cut = recovery.replay()?;
        recovery.make_durable(&disk, dir)?;
        let spares = SparePool::open(&disk, dir, options.segment_bytes)?;
        let Recovery { index, next_batch, hard_state, offset, changes, .. } = recovery;
        let active = index.segments.back().expect("there is a segment").clone();
        let cluster = active.header.cluster;
        let recovered = Recovered { cluster, hard_state, terms: index.terms.clone(), changes, cut };
        let log = SegmentLog {
            dir: dir.to_path_buf(),
            options,
            synced: index.terms.last,
            shared: Arc::new(SharedIndex::new(cluster, index)),
            spares,
            active,
            offset,
            next_batch,
            hard_state,
            unsynced: false,
            poisoned: false,
            scratch: AlignedBuffer::default(),
            _lock: lock,
            disk,
        };
        Ok((log, recovered))
    }
}

fn lock<D: Disk>(disk: &D, dir: &Path) -> Result<D::Lock, Error> {
    disk.lock(&dir.join(LOCK)).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => Error::Locked { dir: dir.to_path_buf() },
        _ => Error::io("lock", dir.join(LOCK))(error),
    })
}

pub(super) fn generation_of(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("segment-")?.strip_suffix(".log")?;
    u64::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 16)
}

/// Updates the membership change indexes for appended `entries`, which replace any entries that they overlap.
fn update_change_indexes(changes: &mut Vec<LogIndex>, entries: &[LogEntry]) {
    let Some(first) = entries.first() else { return };
    changes.retain(|index| *index < first.index);
    changes.extend(entries.iter().filter(|entry| entry.kind == EntryKind::Change).map(|entry| entry.index));
}

/// Opens all segments, and checks that their headers have one cluster, a supported version and consecutive generations.
fn live_segments<D: Disk>(
    disk: &D,
    dir: &Path,
    cluster: Option<ClusterId>,
) -> Result<Vec<Arc<Segment<D::File>>>, Error> {
    let names = disk.list(dir).map_err(Error::io("list", dir))?;
    let mut generations: Vec<u64> = names.iter().filter_map(|name| generation_of(name)).collect();
    generations.sort_unstable();
    let mut segments: Vec<Arc<Segment<D::File>>> = Vec::new();
    for generation in generations {
        let segment = open_segment(disk, segment_path(dir, generation), generation)?;
        let expected = segments.first().map(|first| first.header.cluster).or(cluster);
        if let Some(expected) = expected.filter(|&expected| expected != segment.header.cluster) {
            return Err(Error::Foreign { path: segment.path, found: segment.header.cluster, expected });
        }
        if let Some(previous) = segments.last().filter(|previous| previous.header.generation + 1 != generation) {
            return Err(Error::MissingSegment { path: segment_path(dir, previous.header.generation + 1) });
        }
        segments.push(Arc::new(segment));
    }
    Ok(segments)
}

fn open_segment<D: Disk>(disk: &D, path: PathBuf, generation: u64) -> Result<Segment<D::File>, Error> {
    let file = disk.open(&path).map_err(Error::io("open", &path))?;
    load_segment(file, path, generation)
}

/// Reads the header of the segment file at `path`, and validates it against the file's generation and length.
pub(super) fn load_segment<F: DiskFile>(file: F, path: PathBuf, generation: u64) -> Result<Segment<F>, Error> {
    let bytes = file.len_bytes().map_err(Error::io("measure", &path))?;
    if bytes < SECTOR_BYTES {
        return Err(Error::damaged(path, format!("it has only {bytes} bytes")));
    }
    let mut sector = [0; SEGMENT_HEADER_BYTES];
    file.read_at(&mut sector, 0).map_err(Error::io("read", &path))?;
    let header = match SegmentHeader::decode(&sector) {
        Ok(header) => header,
        Err(HeaderError::BadMagic) => return Err(Error::damaged(path, "it has no journal segment header")),
        Err(HeaderError::NewerVersion(found)) => {
            return Err(Error::Newer { path, found, known: super::format::FORMAT_VERSION });
        }
        Err(HeaderError::Checksum) => return Err(Error::damaged(path, "the checksum of its header is wrong")),
    };
    if header.generation != generation {
        return Err(Error::damaged(path, format!("its header says generation {:016x}", header.generation)));
    }
    if bytes < header.segment_bytes {
        let detail = format!("it has {bytes} bytes of the {} in its header", header.segment_bytes);
        return Err(Error::damaged(path, detail));
    }
    Ok(Segment { path, header, file })
}

/// The state rebuilt so far by replaying the segments.
struct Recovery<F> {
    index: Index<F>,
    next_batch: u64,
    hard_state: HardState,
    /// The end offset of the last intact batch in the current segment. `last_batch` is the start offset of that batch,
    /// if any.
    offset: u64,
    last_batch: Option<u64>,
    changes: Vec<LogIndex>,
}

impl<F: DiskFile> Recovery<F> {
    fn new(segments: Vec<Arc<Segment<F>>>) -> Recovery<F> {
        let oldest = segments.first().expect("there is a segment").header;
        let mut index = Index::new(&oldest);
        index.segments.extend(segments);
        Recovery {
            index,
            next_batch: oldest.first_batch,
            hard_state: oldest.hard_state,
            offset: first_batch_offset(),
            last_batch: None,
            changes: Vec::new(),
        }
    }

    /// Replays all segments in order. Returns the torn final batch, if there is one.
    fn replay(&mut self) -> Result<Option<TornBatch>, Error> {
        let segments: Vec<_> = self.index.segments.iter().cloned().collect();
        for (segment, next) in segments.iter().zip(&segments[1..]) {
            self.replay_finished(segment, next)?;
        }
        let newest = segments.last().expect("there is a segment");
        let cut = self.replay_newest(newest)?;
        if self.hard_state.commit.0 > self.index.terms.last {
            let (commit, last) = (self.hard_state.commit, LogIndex(self.index.terms.last));
            let detail = format!("the log is committed up to {commit} but ends at {last}");
            return Err(Error::damaged(&newest.path, detail));
        }
        let base = LogIndex(self.index.terms.first - 1);
        self.hard_state.commit = self.hard_state.commit.max(base);
        Ok(cut)
    }

    /// Replays a segment that has a successor. All batches before the successor's first one were synced, so they must
    /// be intact.
    fn replay_finished(&mut self, segment: &Segment<F>, next: &Segment<F>) -> Result<(), Error> {
        let mut cursor = self.start_segment(segment);
        while self.next_batch < next.header.first_batch {
            match cursor.next().map_err(Error::io("read", &segment.path))? {
                ScanResult::Batch(header) if !header.seal => self.accept(segment, &header, &cursor)?,
                ScanResult::Batch(_) | ScanResult::BadBody(_) | ScanResult::Blank => {
                    let evidence =
                        format!("{} follows, which was created after the batch was synced", next.path.display());
                    return Err(self.cut_refused(segment, cursor.offset, evidence));
                }
            }
        }
        if next.header.first == self.index.terms.last + 1 && self.next_batch == next.header.first_batch {
            return Ok(());
        }
        let (begins, ends) = (LogIndex(next.header.first), LogIndex(self.index.terms.last));
        Err(Error::damaged(&next.path, format!("it begins at {begins} but the segment before it ends at {ends}")))
    }

    /// Replays the last segment. Its last batch may be torn, provided that no later batch proves that it was synced.
    fn replay_newest(&mut self, segment: &Segment<F>) -> Result<Option<TornBatch>, Error> {
        let read_error = Error::io("read", &segment.path);
        let mut cursor = self.start_segment(segment);
        let torn = loop {
            let scan_result = match cursor.next() {
                Ok(scan_result) => scan_result,
                Err(error) => return Err(read_error(error)),
            };
            match scan_result {
                ScanResult::Batch(header) if header.seal => {
                    let missing = segment.header.generation + 1;
                    let dir = segment.path.parent().unwrap_or(Path::new(""));
                    return Err(Error::MissingSegment { path: segment_path(dir, missing) });
                }
                ScanResult::Batch(header) => self.accept(segment, &header, &cursor)?,
                ScanResult::BadBody(_) => break true,
                ScanResult::Blank => break false,
            }
        };
        let offset = cursor.offset;
        if let Some(later) = cursor.find_later(self.next_batch).map_err(read_error)? {
            let evidence = format!(
                "a later batch (number {}) is intact and records that the log was synced up to {}",
                later.number,
                LogIndex(later.synced)
            );
            return Err(self.cut_refused(segment, offset, evidence));
        }
        Ok(torn.then(|| TornBatch { path: segment.path.clone(), offset }))
    }

    fn start_segment<'a>(&mut self, segment: &'a Segment<F>) -> Cursor<'a, F> {
        self.offset = first_batch_offset();
        self.last_batch = None;
        let SegmentHeader { cluster, generation, segment_bytes, .. } = segment.header;
        Cursor::new(&segment.file, cluster, generation, self.offset, segment_bytes)
    }

    /// Adds an intact batch to the index, after checking that it continues the log.
    fn accept(&mut self, segment: &Segment<F>, header: &BatchHeader, cursor: &Cursor<'_, F>) -> Result<(), Error> {
        let offset = self.offset;
        let corrupt = |detail: String| Error::damaged(&segment.path, format!("the batch at byte {offset} {detail}"));
        let terms = &self.index.terms;
        if header.number != self.next_batch {
            return Err(corrupt(format!("has number {}, expected {}", header.number, self.next_batch)));
        }
        if header.first > terms.last + 1 || (header.entry_count > 0 && header.first <= self.hard_state.commit.0) {
            let (first, last, commit) = (LogIndex(header.first), LogIndex(terms.last), self.hard_state.commit);
            return Err(corrupt(format!("begins at {first}, but the log ends at {last} and is committed to {commit}")));
        }
        if header.synced > terms.last || header.hard_state.commit.0 > header.end().max(1) - 1 {
            return Err(corrupt("refers to entries beyond the end of the log".to_owned()));
        }
        let entries = decode_entries(cursor.bytes(), header)
            .ok_or_else(|| corrupt("contains an unknown entry kind; use a newer release".to_owned()))?;
        self.index.add(header, entries.iter().map(|entry| entry.term.0), offset);
        update_change_indexes(&mut self.changes, &entries);
        self.next_batch += 1;
        self.hard_state = header.hard_state;
        self.last_batch = Some(offset);
        self.offset = cursor.offset;
        Ok(())
    }

    fn cut_refused(&self, segment: &Segment<F>, offset: u64, evidence: String) -> Error {
        let lost = LogIndex(self.index.terms.last + 1);
        Error::CutRefused { path: segment.path.clone(), offset, lost, evidence }
    }

    /// Makes the recovered log durable before it is used, by rewriting and syncing its last batch. A killed process may
    /// have left that batch only in the page cache, and a failed sync may have marked it clean there.
    fn make_durable<D: Disk<File = F>>(&self, disk: &D, dir: &Path) -> Result<(), Error> {
        let segment = self.index.segments.back().expect("there is a segment");
        let (from, to) = match self.last_batch {
            Some(offset) => (offset, self.offset),
            None => (0, first_batch_offset()),
        };
        let mut bytes = vec![0; usize::try_from(to - from).expect("a batch fits memory")];
        segment.file.read_at(&mut bytes, from).map_err(Error::io("read", &segment.path))?;
        segment.file.write_at(&bytes, from).map_err(Error::io("write", &segment.path))?;
        segment.file.sync().map_err(Error::io("sync", &segment.path))?;
        disk.sync_dir(dir).map_err(Error::io("sync", dir))
    }
}
