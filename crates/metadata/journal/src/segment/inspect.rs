//! Read-only inspection of a log, which a running master may be writing.
//!
//! Visits every intact batch in order. It takes no lock, so the result may be slightly stale. Concurrent changes are
//! not reported as corruption.

use super::format::{BatchHeader, SegmentHeader, decode_entries};
use super::index::{Segment, first_batch_offset};
use super::open::{generation_of, load_segment};
use super::scan::{Cursor, ScanResult};
use super::segment_path;
use crate::disk::RealFile;
use crate::{Error, HardState, LogEntry, TornBatch};
use std::fs;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use types::{ClusterId, LogIndex};

/// Maximum attempts to list and open the segments. A running master may purge one between the two steps.
const MAX_LIST_ATTEMPTS: usize = 16;

/// A batch as stored on disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredBatch {
    pub path: PathBuf,
    /// The byte offset of the batch in the file.
    pub offset: u64,
    /// Increases by one with each batch.
    pub number: u64,
    /// The highest index known to be synced before the batch was written.
    pub synced: LogIndex,
    pub hard_state: HardState,
    /// The batch's entries. If the first index was already in the log, they replace all entries from that index on.
    pub entries: Vec<LogEntry>,
}

/// Calls `visit` for each intact batch of the log in `dir`, oldest first, until it returns `Break`.
///
/// Returns the location of an incomplete final batch, which was torn by a crash or is being written.
///
/// Errors: `NotFormatted`, `Newer`, `MissingSegment`, `Io`, and `Damaged` with the file and offset of the first
/// unreadable batch that is followed by more of the log. Cost: one sequential read, and memory for one batch.
pub fn inspect(dir: &Path, mut visit: impl FnMut(StoredBatch) -> ControlFlow<()>) -> Result<Option<TornBatch>, Error> {
    let segments = open_all(dir)?;
    let mut expected = None;
    for (position, segment) in segments.iter().enumerate() {
        let number = expected.unwrap_or(segment.header.first_batch);
        match scan_segment(segment, segments.get(position + 1), number, &mut visit)? {
            ScanOutcome::Continue { next } => expected = Some(next),
            ScanOutcome::Torn(torn) => return Ok(Some(torn)),
            ScanOutcome::Stop => return Ok(None),
        }
    }
    Ok(None)
}

/// Returns the cluster of the log in `dir` and the first index that it may contain. Errors: as for [`inspect`]. Cost:
/// one sector per segment.
pub fn head(dir: &Path) -> Result<LogHead, Error> {
    let segments = open_all(dir)?;
    let header = segments.first().expect("open_all returns at least one segment").header;
    Ok(LogHead { cluster: header.cluster, first: LogIndex(header.first) })
}

/// The cluster and first index of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogHead {
    pub cluster: ClusterId,
    pub first: LogIndex,
}

/// The outcome of scanning one segment.
enum ScanOutcome {
    /// All batches were intact. `next` is the number of the next segment's first batch.
    Continue {
        next: u64,
    },
    Torn(TornBatch),
    /// The scan is over: the visitor stopped it, the log ended, or the segment was purged.
    Stop,
}

fn scan_segment(
    segment: &Segment<RealFile>,
    next: Option<&Segment<RealFile>>,
    first: u64,
    visit: &mut impl FnMut(StoredBatch) -> ControlFlow<()>,
) -> Result<ScanOutcome, Error> {
    let SegmentHeader { cluster, generation, segment_bytes, first_batch, .. } = segment.header;
    let damaged = |offset: u64, why: String| Error::damaged(&segment.path, format!("the batch at byte {offset} {why}"));
    if first_batch != first {
        return Err(Error::damaged(&segment.path, format!("it begins with batch {first_batch}, not with {first}")));
    }
    let cursor_at = |offset| Cursor::new(&segment.file, cluster, generation, offset, segment_bytes);
    let read_error = || Error::io("read", &segment.path);
    let mut number = first;
    let mut cursor = cursor_at(first_batch_offset());
    // The offset of the last retry. An unreadable batch is read once more, because the master may have written it
    // since.
    let mut retried_offset = None;
    loop {
        let offset = cursor.offset;
        if next.is_some_and(|next| number == next.header.first_batch) {
            return Ok(ScanOutcome::Continue { next: number });
        }
        let step = cursor.next().map_err(read_error())?;
        match step {
            ScanResult::Batch(header) if header.seal => return handle_seal(segment, next, number, offset),
            ScanResult::Batch(header) => {
                if header.number != number {
                    return Err(damaged(offset, format!("has number {}, expected {number}", header.number)));
                }
                let entries = decode_entries(cursor.bytes(), &header)
                    .ok_or_else(|| damaged(offset, "contains an unknown entry kind; use a newer release".to_owned()))?;
                if visit(stored_batch(segment, offset, &header, entries)).is_break() {
                    return Ok(ScanOutcome::Stop);
                }
                number += 1;
            }
            ScanResult::BadBody(_) | ScanResult::Blank if retried_offset != Some(offset) => {
                retried_offset = Some(offset);
                cursor = cursor_at(offset);
            }
            ScanResult::BadBody(_) | ScanResult::Blank if was_purged(segment)? => return Ok(ScanOutcome::Stop),
            ScanResult::BadBody(_) | ScanResult::Blank => {
                let torn = matches!(step, ScanResult::BadBody(_));
                if let Some(next) = next {
                    let why = format!("cannot be read, but {} follows", next.path.display());
                    return Err(damaged(offset, why));
                }
                if let Some(later) = cursor.find_later(number).map_err(read_error())? {
                    if matches!(cursor_at(offset).next().map_err(read_error())?, ScanResult::Batch(_)) {
                        cursor = cursor_at(offset);
                        continue;
                    }
                    let why = format!("cannot be read, but a later one (number {}) is intact", later.number);
                    return Err(damaged(offset, why));
                }
                return Ok(match torn {
                    true => ScanOutcome::Torn(TornBatch { path: segment.path.clone(), offset }),
                    false => ScanOutcome::Stop,
                });
            }
        }
    }
}

/// Handles a seal before the next segment's first batch. This is valid only in the last listed segment, if its
/// successor was created after the listing.
fn handle_seal(
    segment: &Segment<RealFile>,
    next: Option<&Segment<RealFile>>,
    number: u64,
    offset: u64,
) -> Result<ScanOutcome, Error> {
    match next {
        Some(next) => {
            let (path, expected) = (&segment.path, next.header.first_batch);
            let why = format!(
                "found a seal at byte {offset} instead of batch {number}; the next file begins with {expected}"
            );
            Err(Error::damaged(path, why))
        }
        None => {
            let dir = segment.path.parent().unwrap_or(Path::new(""));
            let path = segment_path(dir, segment.header.generation + 1);
            match path.exists() {
                true => Ok(ScanOutcome::Stop),
                false => Err(Error::MissingSegment { path }),
            }
        }
    }
}

/// Returns whether the segment was renamed by a purge, after which its content is no longer part of the log.
fn was_purged(segment: &Segment<RealFile>) -> Result<bool, Error> {
    match fs::metadata(&segment.path) {
        Ok(_) => Ok(false),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(Error::io("inspect", &segment.path)(error)),
    }
}

fn stored_batch(segment: &Segment<RealFile>, offset: u64, header: &BatchHeader, entries: Vec<LogEntry>) -> StoredBatch {
    StoredBatch {
        path: segment.path.clone(),
        offset,
        number: header.number,
        synced: LogIndex(header.synced),
        hard_state: header.hard_state,
        entries,
    }
}

/// Opens all live segments for reading, oldest first.
fn open_all(dir: &Path) -> Result<Vec<Segment<RealFile>>, Error> {
    for _ in 0..MAX_LIST_ATTEMPTS {
        if let Some(segments) = open_listed(dir)? {
            return Ok(segments);
        }
    }
    let why = format!("get a stable list of segments in {MAX_LIST_ATTEMPTS} attempts");
    Err(Error::Config { what: format!("cannot {why} in {}; try again", dir.display()) })
}

/// Lists and opens the segments once. Returns `None` if one was purged between the two steps.
fn open_listed(dir: &Path) -> Result<Option<Vec<Segment<RealFile>>>, Error> {
    let not_formatted = || Error::NotFormatted { dir: dir.to_path_buf() };
    let listing = fs::read_dir(dir).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => not_formatted(),
        _ => Error::io("list", dir)(error),
    })?;
    let names = listing.map(|entry| entry.map(|entry| entry.file_name())).collect::<io::Result<Vec<_>>>();
    let names = names.map_err(Error::io("list", dir))?;
    let mut generations: Vec<u64> = names.iter().filter_map(|name| name.to_str()).filter_map(generation_of).collect();
    generations.sort_unstable();
    if generations.is_empty() {
        return Err(not_formatted());
    }
    let mut segments: Vec<Segment<RealFile>> = Vec::new();
    for generation in generations {
        let path = segment_path(dir, generation);
        let file = match RealFile::open_read_only(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file.map_err(Error::io("open", &path))?,
        };
        let segment = load_segment(file, path, generation)?;
        if let Some(previous) = segments.last() {
            let expected = previous.header;
            if expected.generation + 1 != generation {
                return Err(Error::MissingSegment { path: segment_path(dir, expected.generation + 1) });
            }
            if expected.cluster != segment.header.cluster {
                let (found, expected) = (segment.header.cluster, expected.cluster);
                return Err(Error::Foreign { path: segment.path, found, expected });
            }
        }
        segments.push(segment);
    }
    Ok(Some(segments))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{RealDisk, SECTOR_BYTES};
    use crate::segment::format::batch_disk_bytes;
    use crate::{AppendBatch, BatchSeq, EntryKind, JournalLog, MemberId, SegmentLog, SegmentOptions};
    use bytes::Bytes;
    use std::os::unix::fs::FileExt;
    use types::Term;

    const OPTIONS: SegmentOptions = SegmentOptions { segment_bytes: 4096 };

    fn batch(index: u64) -> AppendBatch {
        let payload = Bytes::from(format!("entry {index}"));
        AppendBatch {
            seq: BatchSeq(index),
            truncate_from: None,
            entries: vec![LogEntry { index: LogIndex(index), term: Term(3), kind: EntryKind::Normal, payload }],
            hard_state: HardState { term: Term(3), vote: Some(MemberId(1)), commit: LogIndex(index - 1) },
        }
    }

    /// Writes a log of `count` one-sector batches, six per segment.
    fn log(dir: &Path, count: u64) -> SegmentLog<RealDisk> {
        SegmentLog::format(&RealDisk, dir, ClusterId(7), OPTIONS, false).expect("formatted");
        let (mut log, _) = SegmentLog::open(RealDisk, dir, None, OPTIONS).expect("opened");
        for index in 1..=count {
            log.append(&batch(index)).expect("appended");
            log.sync().expect("synced");
        }
        assert_eq!(batch_disk_bytes(24), SECTOR_BYTES);
        log
    }

    fn inspect_indexes(dir: &Path) -> (Vec<u64>, Result<Option<TornBatch>, Error>) {
        let mut indexes = Vec::new();
        let end = inspect(dir, |batch| {
            indexes.extend(batch.entries.iter().map(|entry| entry.index.0));
            ControlFlow::Continue(())
        });
        (indexes, end)
    }

    fn flip(path: &Path, offset: u64) {
        let file = fs::File::options().read(true).write(true).open(path).expect("opened");
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset).expect("read");
        file.write_all_at(&[byte[0] ^ 1], offset).expect("written");
    }

    #[test]
    fn inspects_a_log_in_use_without_changing_it() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let mut log = log(dir.path(), 20);
        let (indexes, end) = inspect_indexes(dir.path());
        assert_eq!((indexes, end.expect("the log is intact")), ((1..=20).collect(), None));
        assert_eq!(head(dir.path()).expect("the log is intact"), LogHead { cluster: ClusterId(7), first: LogIndex(1) });
        log.append(&batch(21)).expect("the writer was not disturbed");
        log.sync().expect("synced");
        log.purge_below(LogIndex(15)).expect("purged");
        let (indexes, end) = inspect_indexes(dir.path());
        assert_eq!(end.expect("the log is intact"), None);
        assert!(indexes.first().is_some_and(|&first| first > 1) && indexes.last() == Some(&21), "{indexes:?}");
    }

    #[test]
    fn corruption_is_located_and_a_torn_tail_is_not_corruption() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        drop(log(dir.path(), 10));
        let (finished, newest) = (segment_path(dir.path(), 1), segment_path(dir.path(), 2));
        flip(&newest, 4 * SECTOR_BYTES + 90);
        let (indexes, end) = inspect_indexes(dir.path());
        assert_eq!(
            end.expect("a torn tail is not an error"),
            Some(TornBatch { path: newest.clone(), offset: 4 * SECTOR_BYTES })
        );
        assert_eq!(indexes.last(), Some(&9));
        flip(&newest, 4 * SECTOR_BYTES + 90);
        flip(&newest, 2 * SECTOR_BYTES + 20);
        let message = inspect_indexes(dir.path()).1.expect_err("damaged").to_string();
        assert!(
            message.contains("batch at byte 1024 cannot be read, but a later one (number 9) is intact"),
            "{message}"
        );
        flip(&finished, SECTOR_BYTES + 95);
        let (indexes, end) = inspect_indexes(dir.path());
        let message = end.expect_err("damaged").to_string();
        assert!(
            indexes.is_empty() && message.contains("segment-0000000000000001.log is damaged: the batch at"),
            "{message}"
        );
    }

    #[test]
    fn visitor_can_stop_and_a_missing_journal_is_an_error() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let (path, mut count) = (dir.path().join("journal"), 0);
        drop(log(&path, 20));
        let end = inspect(&path, |_| {
            count += 1;
            ControlFlow::Break(())
        });
        assert_eq!((count, end.expect("the log is intact")), (1, None));
        let error = inspect_indexes(&dir.path().join("nothing")).1.expect_err("the directory does not exist");
        assert!(matches!(error, Error::NotFormatted { .. }), "{error}");
    }

    /// Inspection and recovery agree: both return the written entries up to the first unreadable batch.
    #[test]
    fn fuzz_whole_segment() {
        let dir = tempfile::tempdir_in("/dev/shm").expect("create a directory in tmpfs");
        drop(log(dir.path(), 5));
        let segment = segment_path(dir.path(), 1);
        let sample = fs::read(&segment).expect("read");
        testkit::fuzz::fuzz("whole_segment", &[sample], |bytes| {
            fs::write(&segment, bytes).expect("written");
            let (indexes, end) = inspect_indexes(dir.path());
            assert!(indexes.iter().copied().zip(1..=5).all(|(found, written)| found == written), "{indexes:?}");
            match SegmentLog::open(RealDisk, dir.path(), None, OPTIONS) {
                Ok((_, recovered)) => {
                    assert_eq!(usize::try_from(recovered.last().0).ok(), Some(indexes.len()));
                    end.expect("a log that opens can be inspected");
                }
                Err(error) => assert!(end.is_err(), "{error}"),
            }
        });
    }
}
