//! An in-memory [`Store`] with the same crash guarantees as the RocksDB one.
//!
//! A flush writes the changes since the previous flush to a `heap-…` file, and these files are merged periodically. A
//! crash loses unflushed commits. Only `open`, `flush` and `checkpoint` do IO, without blocking reads or commits.

mod disk;
mod file;
#[cfg(any(test, feature = "test-support"))]
mod memory_disk;

pub use disk::{DirDisk, HeapDisk};
#[cfg(any(test, feature = "test-support"))]
pub use memory_disk::MemoryDisk;

use crate::error::{corrupt, from_io};
use crate::{key, marker};
use bytes::Bytes;
use file::{Header, Image, Records};
use meta::{Change, Changes, Family, FamilyUsage, Key, MemoryStore, Read, Store, StoreError, Usage};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use types::{ClusterId, ErrorKind, LogIndex};

/// Number of delta files that triggers a merge.
const MAX_DELTAS: usize = 64;
/// The files other than the largest may total this many bytes without triggering a merge, however small the largest is.
const MERGE_BYTES_MIN: u64 = 1 << 20;

/// An in-memory metadata database.
///
/// Invariants: the files describe the state at `flushed`. Applying `unflushed` to that state yields `records` at
/// `applied`.
pub struct HeapStore {
    disk: Arc<dyn HeapDisk>,
    cluster: ClusterId,
    state: RwLock<State>,
    /// The lock also serialises flushes.
    files: Mutex<Files>,
    flushed: AtomicU64,
}

struct State {
    records: MemoryStore,
    applied: LogIndex,
    /// The changes for the next flush, in commit order. They are not deduplicated, because most keys change only once.
    unflushed: Records,
}

/// A summary of the files on disk.
struct Files {
    next_number: u64,
    deltas: usize,
    bytes: u64,
    largest_bytes: u64,
}

impl Files {
    fn from_snapshot(number: u64, bytes: u64) -> Files {
        Files { next_number: number + 1, deltas: 0, bytes, largest_bytes: bytes }
    }

    fn add(&mut self, number: u64, bytes: u64) {
        self.next_number = number + 1;
        self.deltas += 1;
        self.bytes += bytes;
        self.largest_bytes = self.largest_bytes.max(bytes);
    }

    /// Returns whether a single file would be much smaller or faster to load. The other files may have overwritten most
    /// of the largest one.
    fn should_merge(&self) -> bool {
        self.deltas >= MAX_DELTAS || self.bytes - self.largest_bytes > self.largest_bytes.max(MERGE_BYTES_MIN)
    }
}

impl HeapStore {
    /// Creates an empty database for `cluster` on `disk`, which must be empty.
    ///
    /// Errors: `AlreadyExists` if the disk has any file, or the disk's error.
    pub fn format(disk: &dyn HeapDisk, cluster: ClusterId) -> Result<(), StoreError> {
        let context = format!("cannot format the metadata database at {}", disk.place().display());
        if !disk.list().map_err(|error| from_io(&context, &error))?.is_empty() {
            let context = format!("{context}: the directory is not empty; move its contents elsewhere");
            return Err(StoreError { what: context, kind: ErrorKind::AlreadyExists });
        }
        let applied = applied_record(LogIndex(0));
        // Write the marker last, so that its presence implies a complete database.
        let empty = Records::encode(|| [&applied].into_iter());
        disk.replace(&file::name(0, true), &empty.to_file(Header::snapshot(LogIndex(0))).parts())
            .and_then(|()| disk.replace(marker::NAME, &[&marker::encode(marker::Kind::Heap, cluster)]))
            .map_err(|error| from_io(&context, &error))
    }

    /// Loads the database of `cluster` from `disk` into memory. Cost: reads all files.
    ///
    /// Errors: `Precondition` if the disk was never formatted, belongs to another cluster or has a newer format;
    /// `Corrupt` if it is damaged.
    pub fn open(disk: Arc<dyn HeapDisk>, cluster: ClusterId) -> Result<HeapStore, StoreError> {
        marker::check(disk.place(), disk.read(marker::NAME), marker::Kind::Heap, cluster)?;
        let (image, files) = load(&*disk)?;
        let state = State { records: image.records, applied: image.applied, unflushed: Records::default() };
        let flushed = AtomicU64::new(state.applied.0);
        Ok(HeapStore { disk, cluster, state: RwLock::new(state), files: Mutex::new(files), flushed })
    }

    /// Returns the cluster that owns the database on `disk`, reading only the marker. Errors: see [`HeapStore::open`].
    pub fn cluster_of(disk: &dyn HeapDisk) -> Result<ClusterId, StoreError> {
        marker::cluster(disk.place(), disk.read(marker::NAME), marker::Kind::Heap)
    }

    /// Returns the number of records in all families. Cost: one addition per family.
    pub fn count(&self) -> usize {
        let state = self.state.read();
        Family::ALL.into_iter().map(|family| state.records.count(family)).sum()
    }

    fn io_error(&self, verb: &str, error: &std::io::Error) -> StoreError {
        from_io(format_args!("cannot {verb} the metadata database at {}", self.disk.place().display()), error)
    }

    /// Merges all files on the disk into one snapshot, and removes the others.
    fn merge(&self, files: &mut Files) -> Result<(), StoreError> {
        let (image, _) = load(&*self.disk)?;
        let (header, records) = (Header::snapshot(image.applied), image.into_records());
        let parts = records.to_file(header);
        let parts = parts.parts();
        self.disk
            .replace(&file::name(files.next_number, true), &parts)
            .map_err(|error| self.io_error("merge", &error))?;
        *files = Files::from_snapshot(files.next_number, total_length(&parts));
        // If a crash leaves old files behind, loading ignores them because they precede the snapshot.
        remove_older_files(&*self.disk, files.next_number - 1).map_err(|error| self.io_error("merge", &error))
    }
}

impl Read for HeapStore {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.state.read().records.get(family, key)
    }

    fn scan(&self, family: Family, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        self.state.read().records.scan(family, start, end, limit)
    }
}

impl Store for HeapStore {
    fn commit(&self, changes: &Changes) -> Result<(), StoreError> {
        let applied_change = applied_record(changes.applied);
        let all_changes = || changes.changes.iter().chain([&applied_change]);
        let encoded = Records::encode(all_changes);
        let mut state = self.state.write();
        key::assert_commit(changes, state.applied);
        for Change { family, key, value } in all_changes() {
            // Copy the value, so that the record does not keep a larger source buffer alive.
            let value = value.as_ref().map(|value| Bytes::copy_from_slice(value));
            state.records.change(Change { family: *family, key: key.clone(), value });
        }
        state.unflushed.append(encoded);
        state.applied = changes.applied;
        Ok(())
    }

    fn applied(&self) -> LogIndex {
        self.state.read().applied
    }

    fn flush(&self) -> Result<LogIndex, StoreError> {
        let mut files = self.files.lock();
        let (applied, unflushed) = {
            let mut state = self.state.write();
            (state.applied, std::mem::take(&mut state.unflushed))
        };
        if unflushed.count == 0 {
            return Ok(applied);
        }
        let file = unflushed.to_file(Header { is_snapshot: false, from: self.flushed(), applied });
        let bytes = total_length(&file.parts());
        if let Err(error) = self.disk.replace(&file::name(files.next_number, false), &file.parts()) {
            // The file may or may not have been written. If it was, the next flush replaces it with a superset.
            let mut state = self.state.write();
            let newer = std::mem::replace(&mut state.unflushed, unflushed);
            state.unflushed.append(newer);
            return Err(self.io_error("flush", &error));
        }
        let number = files.next_number;
        files.add(number, bytes);
        self.flushed.store(applied.0, Ordering::Release);
        if files.should_merge() {
            self.merge(&mut files)?;
        }
        Ok(applied)
    }

    fn flushed(&self) -> LogIndex {
        LogIndex(self.flushed.load(Ordering::Acquire))
    }

    /// Reports only key counts, because disk usage is not tracked per family.
    fn usage(&self) -> Usage {
        let state = self.state.read();
        let family_usage = |family| {
            FamilyUsage::with_key_count(family, u64::try_from(state.records.count(family)).unwrap_or(u64::MAX))
        };
        Usage { families: Family::ALL.map(family_usage).to_vec(), ..Usage::default() }
    }

    fn checkpoint(&self, dir: &Path) -> Result<LogIndex, StoreError> {
        let (image, _) = {
            let _files_guard = self.files.lock();
            load(&*self.disk)?
        };
        let applied = image.applied;
        let snapshot = image.into_records().to_file(Header::snapshot(applied)).parts().concat();
        let marker = marker::encode(marker::Kind::Heap, self.cluster);
        self.disk.create_dir(dir, &[(&file::name(0, true), &snapshot), (marker::NAME, &marker)]).map_err(|error| {
            from_io(format_args!("cannot write a checkpoint of the metadata database to {}", dir.display()), &error)
        })?;
        Ok(applied)
    }
}

fn applied_record(applied: LogIndex) -> Change {
    Change { family: Family::State, key: Key::new(key::APPLIED_KEY), value: Some(key::encode_applied(applied)) }
}

/// Loads the state from `disk`: the newest snapshot and the deltas after it.
fn load(disk: &dyn HeapDisk) -> Result<(Image, Files), StoreError> {
    let context = format!("cannot read the metadata database at {}", disk.place().display());
    let read = |number, is_snapshot| {
        let name = file::name(number, is_snapshot);
        let bytes = disk.read(&name).map_err(|error| from_io(format_args!("{context}: {name}"), &error))?;
        let contents = file::decode(&bytes).map_err(|reason| corrupt(format_args!("{context}: {name} {reason}")))?;
        Ok((contents, total_length(&[&bytes])))
    };
    let names = disk.list().map_err(|error| from_io(&context, &error))?;
    let numbered_files: BTreeSet<(u64, bool)> = names.iter().filter_map(|name| file::parse_name(name)).collect();
    let first = numbered_files.iter().filter(|(_, is_snapshot)| *is_snapshot).map(|(number, _)| *number).max();
    let first = first.ok_or_else(|| corrupt(format_args!("{context}: it contains no full snapshot file")))?;
    let (contents, snapshot_bytes) = read(first, true)?;
    let mut image = Image::new(contents);
    let mut files = Files::from_snapshot(first, snapshot_bytes);
    // A failed merge may have left a snapshot with the same number as the delta that follows it.
    for (number, _) in numbered_files.range((first, false)..).filter(|(_, is_snapshot)| !*is_snapshot) {
        let (contents, bytes) = read(*number, false)?;
        if contents.header.from != image.applied {
            let name = file::name(*number, false);
            return Err(corrupt(format_args!("{context}: the file before {name} is missing")));
        }
        files.add(*number, bytes);
        image.apply(contents);
    }
    Ok((image, files))
}

/// Removes the files numbered below `first`.
fn remove_older_files(disk: &dyn HeapDisk, first: u64) -> std::io::Result<()> {
    for name in disk.list()? {
        if file::parse_name(&name).is_some_and(|(number, _)| number < first) {
            disk.remove(&name)?;
        }
    }
    Ok(())
}

fn total_length(parts: &[&[u8]]) -> u64 {
    u64::try_from(parts.iter().map(|part| part.len()).sum::<usize>()).expect("no file is longer than 2^64 bytes")
}

#[cfg(test)]
mod tests;
