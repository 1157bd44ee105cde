//! The on-disk log: batches in preallocated segment files, with one fdatasync per batch.
//!
//! Works over any [`Disk`] and locks its directory. It never overwrites a synced sector, syncs each batch before
//! writing the next, and stops after a failed write or sync. See `open` for recovery, `spare` for preallocation and
//! `format` for the encoding.

mod format;
mod index;
mod inspect;
mod open;
mod scan;
mod spare;
#[cfg(test)]
mod tests;

pub use open::ResetPoint;

use crate::disk::{AlignedBuffer, Disk, DiskFile, SECTOR_BYTES};
use crate::log::check_continues;
use crate::{AppendBatch, Error, HardState, JournalLog, LogEntry, LogReader};
use format::{BatchHeader, SEGMENT_HEADER_BYTES, SegmentHeader, batch_disk_bytes, encode_batch, entry_bytes};
use index::{Segment, SharedIndex, first_batch_offset};
pub use inspect::{LogHead, StoredBatch, head, inspect};
use spare::SparePool;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use types::{ClusterId, LogIndex};

/// Layout options of a segment log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentOptions {
    /// Length of each new segment file: a multiple of 512, and at least 4 KiB. Each entry must fit in one segment.
    pub segment_bytes: u64,
}

/// Minimum segment size: enough for a header, a seal and a few batches.
const MIN_SEGMENT_BYTES: u64 = 4096;

impl Default for SegmentOptions {
    fn default() -> SegmentOptions {
        SegmentOptions { segment_bytes: 64 << 20 }
    }
}

impl SegmentOptions {
    fn check(&self) -> Result<(), Error> {
        if self.segment_bytes >= MIN_SEGMENT_BYTES
            && self.segment_bytes.is_multiple_of(SECTOR_BYTES)
            && self.segment_bytes <= u64::from(u32::MAX)
        {
            return Ok(());
        }
        let message = format!(
            "a segment size of {} bytes is invalid: choose a multiple of {SECTOR_BYTES} from {MIN_SEGMENT_BYTES} to {}",
            self.segment_bytes,
            u32::MAX
        );
        Err(Error::Config { what: message })
    }
}

/// A log of segment files in one directory of a [`Disk`].
///
/// Invariants: live segments have consecutive generations; at most one batch is unsynced; `synced` is the highest index
/// covered by a completed sync; a poisoned log writes nothing.
pub struct SegmentLog<D: Disk> {
    disk: D,
    dir: PathBuf,
    options: SegmentOptions,
    shared: Arc<SharedIndex<D::File>>,
    spares: SparePool<D>,
    active: Arc<Segment<D::File>>,
    /// The byte offset of the next batch in the active segment.
    offset: u64,
    next_batch: u64,
    hard_state: HardState,
    synced: u64,
    unsynced: bool,
    poisoned: bool,
    scratch: AlignedBuffer,
    _lock: D::Lock,
}

fn segment_path(dir: &Path, generation: u64) -> PathBuf {
    dir.join(format!("segment-{generation:016x}.log"))
}

impl<D: Disk> SegmentLog<D> {
    /// Returns the cluster to which the log belongs.
    pub fn cluster(&self) -> ClusterId {
        self.shared.cluster
    }

    fn last(&self) -> u64 {
        self.shared.lock().terms.last
    }

    /// Returns the bytes available for batches in the active segment. The last sector is reserved for the seal.
    fn free_bytes(&self) -> u64 {
        (self.active.header.segment_bytes - SECTOR_BYTES).saturating_sub(self.offset)
    }

    /// Writes one batch, which must fit in the active segment.
    fn write_batch(&mut self, entries: &[LogEntry], hard_state: HardState, seal: bool) -> Result<(), Error> {
        let (first, prev_term, end) = {
            let index = self.shared.lock();
            let first = entries.first().map_or(index.terms.last + 1, |entry| entry.index.0);
            let prev = index.terms.term(LogIndex(first - 1)).expect("the batch was checked to continue the log");
            (first, prev.0, entries.last().map_or(index.terms.last, |entry| entry.index.0))
        };
        let header = BatchHeader {
            seal,
            generation: self.active.header.generation,
            number: self.next_batch,
            synced: self.synced,
            hard_state: HardState { commit: hard_state.commit.min(LogIndex(end)), ..hard_state },
            first,
            prev_term,
            entry_count: u32::try_from(entries.len()).expect("the entry count is below the batch size"),
            body_bytes: u32::try_from(entries.iter().map(entry_bytes).sum::<u64>())
                .expect("the batch fits in a segment"),
        };
        let length = usize::try_from(header.disk_bytes()).expect("the batch fits in a segment");
        let cluster = self.shared.cluster;
        let bytes = self.scratch.fill(length, |out| encode_batch(out, cluster, &header, entries));
        assert_eq!(bytes.len(), length, "the encoded batch has the computed length");
        self.active.file.write_through(bytes, self.offset).map_err(Error::io("write", &self.active.path))?;
        self.unsynced = true;
        if seal {
            return Ok(());
        }
        self.shared.lock().add(&header, entries.iter().map(|entry| entry.term.0), self.offset);
        self.offset += header.disk_bytes();
        self.next_batch += 1;
        self.hard_state = header.hard_state;
        Ok(())
    }

    /// Returns how many of `entries` fit in a batch of at most `free_bytes`.
    fn count_fitting(entries: &[LogEntry], free_bytes: u64) -> usize {
        let mut body_bytes = 0;
        entries
            .iter()
            .take_while(|entry| {
                body_bytes += entry_bytes(entry);
                batch_disk_bytes(body_bytes) <= free_bytes
            })
            .count()
    }

    /// Writes a batch, rolling to a new segment if it does not fit in the active one. A batch larger than a segment is
    /// split. Each part is synced before the next is written, so that an intact later part still proves that the
    /// earlier ones were durable.
    fn write_all(&mut self, batch: &AppendBatch) -> Result<(), Error> {
        let mut rest = &batch.entries[..];
        loop {
            let fitting_count = Self::count_fitting(rest, self.free_bytes());
            let all_fit = fitting_count == rest.len() && batch_disk_bytes(0) <= self.free_bytes();
            let segment_is_empty = self.offset == first_batch_offset();
            let next_is_larger = self.active.header.segment_bytes < self.options.segment_bytes;
            if !all_fit && (!segment_is_empty || next_is_larger) {
                self.roll()?;
                continue;
            }
            if fitting_count == 0 && !rest.is_empty() {
                let segment_bytes = self.active.header.segment_bytes;
                return Err(Error::TooBig { bytes: entry_bytes(&rest[0]), segment_bytes });
            }
            self.write_batch(&rest[..fitting_count], batch.hard_state, false)?;
            rest = &rest[fitting_count..];
            if rest.is_empty() {
                return Ok(());
            }
            self.flush()?;
        }
    }

    fn flush(&mut self) -> Result<(), Error> {
        if self.unsynced {
            self.active.file.sync().map_err(Error::io("sync", &self.active.path))?;
            self.synced = self.last();
            self.unsynced = false;
        }
        Ok(())
    }

    /// Switches to a new segment in three steps: the active segment is already synced; the new file gets its header and
    /// name; a seal in the old segment records that the new one exists. `open` recovers from a crash between any two
    /// steps.
    fn roll(&mut self) -> Result<(), Error> {
        assert!(!self.unsynced, "append and write_all sync before rolling");
        let (path, file) = self.spares.take(&self.disk)?;
        let next = {
            let index = self.shared.lock();
            SegmentHeader {
                cluster: self.shared.cluster,
                generation: self.active.header.generation + 1,
                first: index.terms.last + 1,
                base_term: index.terms.term(LogIndex(index.terms.last)).expect("the last term is known").0,
                first_batch: self.next_batch,
                hard_state: self.hard_state,
                segment_bytes: self.options.segment_bytes,
            }
        };
        let segment = Arc::new(activate_spare(&self.disk, &self.dir, path, file, next)?);
        self.write_batch(&[], self.hard_state, true)?;
        self.flush()?;
        self.shared.lock().segments.push_back(segment.clone());
        self.active = segment;
        self.offset = first_batch_offset();
        Ok(())
    }

    /// Runs `step` unless the log is poisoned, and poisons the log if it fails.
    fn poison_on_error(&mut self, step: impl FnOnce(&mut Self) -> Result<(), Error>) -> Result<(), Error> {
        if self.poisoned {
            return Err(Error::Poisoned);
        }
        let result = step(self);
        self.poisoned = result.is_err();
        result
    }
}

/// Turns a spare file into the segment described by `header`. Syncs the header before renaming the file.
fn activate_spare<D: Disk>(
    disk: &D,
    dir: &Path,
    spare: PathBuf,
    file: D::File,
    header: SegmentHeader,
) -> Result<Segment<D::File>, Error> {
    file.write_at(&header.encode(), 0).map_err(Error::io("write the header of", &spare))?;
    file.sync().map_err(Error::io("sync", &spare))?;
    let path = segment_path(dir, header.generation);
    disk.rename(&spare, &path).map_err(Error::io("rename a spare file to", &path))?;
    disk.sync_dir(dir).map_err(Error::io("sync", dir))?;
    Ok(Segment { path, header, file })
}

impl<D: Disk> JournalLog for SegmentLog<D> {
    fn append(&mut self, batch: &AppendBatch) -> Result<(), Error> {
        if self.poisoned {
            return Err(Error::Poisoned);
        }
        check_continues(&self.shared.lock().terms, self.hard_state.commit, batch)?;
        let max_batch_bytes = self.options.segment_bytes
            - SECTOR_BYTES
            - u64::try_from(SEGMENT_HEADER_BYTES).expect("the value is small");
        if let Some(oversized) =
            batch.entries.iter().find(|entry| batch_disk_bytes(entry_bytes(entry)) > max_batch_bytes)
        {
            return Err(Error::TooBig { bytes: entry_bytes(oversized), segment_bytes: self.options.segment_bytes });
        }
        self.poison_on_error(|log| {
            log.flush()?;
            log.write_all(batch)
        })
    }

    fn sync(&mut self) -> Result<(), Error> {
        self.poison_on_error(Self::flush)
    }

    /// Recycles the oldest segments as spares. Each rename is durable before the next, so a crash cannot leave a gap.
    fn purge_below(&mut self, index: LogIndex) -> Result<(), Error> {
        if self.poisoned {
            return Err(Error::Poisoned);
        }
        loop {
            let dropped = {
                let mut segment_index = self.shared.lock();
                let next_first = segment_index.segments.get(1).map(|segment| segment.header.first);
                if next_first.is_none_or(|first| first > index.0) {
                    return Ok(());
                }
                segment_index.drop_oldest()
            };
            if let Some(segment) = dropped {
                self.spares.recycle(&self.disk, &segment.path, segment.header.segment_bytes)?;
            }
        }
    }

    fn reader(&self) -> Arc<dyn LogReader> {
        self.shared.clone()
    }

    /// Prepares the next segment once this one is half full.
    fn prepare(&mut self) -> Result<bool, Error> {
        match self.wants_preparing() {
            true => self.spares.fill_step(&self.disk),
            false => Ok(false),
        }
    }

    fn wants_preparing(&self) -> bool {
        !self.poisoned && self.free_bytes() <= self.active.header.segment_bytes / 2 && self.spares.is_empty()
    }
}
