//! The on-disk [`Store`]: one RocksDB database with a column family per [`Family`].
//!
//! The write-ahead log is disabled. All families are flushed atomically, so a crash loses only the newest commits, each
//! as a whole. Dropping the store is equivalent to a crash: call [`Store::flush`] for a clean shutdown.

mod options;
mod repair;
mod statistics;

pub use options::{Compression, Filter, RocksConfig, Tables};
pub use repair::{Gap, Repaired};

use crate::error::{check_dir, from_io, from_rocks, in_use};
use crate::{key, marker};
use bytes::Bytes;
use meta::{Changes, Family, Read, Store, StoreError, Usage};
use options::Tuning;
use parking_lot::Mutex;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BottommostLevelCompaction, ColumnFamily, CompactOptions, DB, FlushOptions, ReadOptions, ReadTier,
    WaitForCompactOptions, WriteBatch, WriteOptions, properties,
};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use types::{ClusterId, ErrorKind, LogIndex};

/// Maximum capacity preallocated for the result of a scan.
const SCAN_RESERVE: usize = 64;
/// The log size threshold that tells RocksDB not to flush for a checkpoint. There is no write-ahead log, so a
/// checkpoint contains only flushed data.
const NO_FLUSH: u64 = u64::MAX;

/// Table bytes rewritten by one step of a manual compaction. A step takes a few seconds.
const COMPACTION_BYTES: usize = 256 << 20;

/// An inclusive key range. `None` means unbounded.
type KeyRange = (Option<Vec<u8>>, Option<Vec<u8>>);

/// An on-disk metadata database.
///
/// `applied` is the log index of the last commit, and `flushed` is the one that the last flush covered. The marker file
/// ([`marker`]) identifies the directory's cluster and format.
///
/// Invariants: `flushed <= applied`, the state on disk is at least as new as `flushed`, and `applied` equals the index
/// stored in the database.
pub struct RocksStore {
    db: DB,
    dir: PathBuf,
    cluster: ClusterId,
    no_wal: WriteOptions,
    /// Serialises commits, so that the applied index never decreases.
    commit_lock: Mutex<()>,
    applied: AtomicU64,
    flushed: AtomicU64,
    tuning: Tuning,
}

impl RocksStore {
    /// Creates an empty database for `cluster` in `dir`, which is created if missing and must be empty.
    ///
    /// Errors: `AlreadyExists` if the directory is not empty, or the disk's error. Cost: several fsyncs.
    pub fn format(dir: &Path, cluster: ClusterId) -> Result<(), StoreError> {
        let context = format!("cannot format the metadata database at {}", dir.display());
        fs::create_dir_all(dir).map_err(|error| from_io(&context, &error))?;
        let mut entries = fs::read_dir(dir).map_err(|error| from_io(&context, &error))?;
        if !entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == crate::LOST_FOUND)) {
            let context = format!("{context}: the directory is not empty; move its contents elsewhere");
            return Err(StoreError { what: context, kind: ErrorKind::AlreadyExists });
        }
        let store = RocksStore::open_with(dir, Tuning::new(&RocksConfig::default(), true), cluster, |dir, tuning| {
            DB::open_cf_descriptors(&tuning.database(), dir, tuning.families())
                .map_err(|error| from_rocks(&context, &error))
        })?;
        store.commit(&Changes::default())?;
        store.flush()?;
        // Write the marker last, so that its presence implies a complete database.
        durable::write(&dir.join(marker::NAME), &[&marker::encode(marker::Kind::Rocks, cluster)])
            .and_then(|()| durable::sync_parent(dir))
            .map_err(|error| from_io(&context, &error))
    }

    /// Opens and locks the database of `cluster` in `dir`. Cost: a few milliseconds, because files are opened lazily.
    ///
    /// Errors, each with a suggested remedy: `NotFound` if the directory is missing; `Precondition` if it was never
    /// formatted, belongs to another cluster or has a newer format; `Corrupt` if it is damaged; `Busy` if another
    /// process has locked it.
    pub fn open(dir: &Path, config: &RocksConfig, cluster: ClusterId) -> Result<RocksStore, StoreError> {
        RocksStore::open_tuned(dir, Tuning::new(config, false), cluster)
    }

    fn open_tuned(dir: &Path, tuning: Tuning, cluster: ClusterId) -> Result<RocksStore, StoreError> {
        check_dir(dir)?;
        marker::check(dir, fs::read(dir.join(marker::NAME)), marker::Kind::Rocks, cluster)?;
        let store = RocksStore::open_with(dir, tuning, cluster, |dir, tuning| {
            DB::open_cf_descriptors(&tuning.database(), dir, tuning.families()).map_err(|error| open_error(dir, &error))
        })?;
        let applied = store.stored_applied()?;
        store.applied.store(applied.0, Ordering::Release);
        store.flushed.store(applied.0, Ordering::Release);
        Ok(store)
    }

    /// Returns the cluster that owns the database in `dir`, reading only the marker. Errors: see [`RocksStore::open`].
    pub fn cluster_of(dir: &Path) -> Result<ClusterId, StoreError> {
        check_dir(dir)?;
        marker::cluster(dir, fs::read(dir.join(marker::NAME)), marker::Kind::Rocks)
    }

    fn open_with(
        dir: &Path,
        tuning: Tuning,
        cluster: ClusterId,
        open: impl FnOnce(&Path, &Tuning) -> Result<DB, StoreError>,
    ) -> Result<RocksStore, StoreError> {
        let db = open(dir, &tuning)?;
        let mut no_wal = WriteOptions::default();
        no_wal.disable_wal(true);
        Ok(RocksStore {
            db,
            dir: dir.to_owned(),
            cluster,
            no_wal,
            commit_lock: Mutex::new(()),
            applied: AtomicU64::new(0),
            flushed: AtomicU64::new(0),
            tuning,
        })
    }

    /// Waits until no flush or compaction is pending. Benchmarks call this between steps.
    pub fn wait_for_compaction(&self) -> Result<(), StoreError> {
        self.db.wait_for_compact(&WaitForCompactOptions::default()).map_err(|error| {
            let dir = self.dir.display();
            from_rocks(format_args!("cannot wait for the compaction of the metadata database at {dir}"), &error)
        })
    }

    /// Disables or re-enables automatic compaction. Tests use this to simulate compaction that falls behind.
    #[cfg(any(test, feature = "test-support"))]
    pub fn stall_compaction(&self, stalled: bool) -> Result<(), StoreError> {
        let value = if stalled { "true" } else { "false" };
        for family in Family::ALL {
            self.db
                .set_options_cf(self.family(family), &[("disable_auto_compactions", value)])
                .map_err(|error| from_rocks("cannot change the RocksDB compaction options", &error))?;
        }
        Ok(())
    }

    fn background_errors(&self) -> u64 {
        let errors = self.db.property_int_value_cf(self.family(Family::State), properties::BACKGROUND_ERRORS);
        errors.ok().flatten().unwrap_or(0)
    }

    /// Splits a family's key space at table boundaries into consecutive ranges of about [`COMPACTION_BYTES`] each.
    fn compaction_ranges(&self, family: Family) -> Result<Vec<KeyRange>, StoreError> {
        let files =
            self.db.live_files().map_err(|error| from_rocks("cannot list the tables of the database", &error))?;
        let family_files = files.into_iter().filter(|file| file.column_family_name == family.name());
        let mut ends: Vec<(Vec<u8>, usize)> =
            family_files.filter_map(|file| Some((file.end_key?, file.size))).collect();
        ends.sort();
        let (mut ranges, mut start, mut bytes) = (Vec::new(), None, 0);
        for (end, size) in ends {
            bytes += size;
            if bytes >= COMPACTION_BYTES {
                // Start the next range at the following key, so that no table belongs to two ranges.
                let next = [&end[..], &[0]].concat();
                ranges.push((start.replace(next), Some(end)));
                bytes = 0;
            }
        }
        ranges.push((start, None));
        Ok(ranges)
    }

    fn family(&self, family: Family) -> &ColumnFamily {
        self.db.cf_handle(family.name()).expect("the database was opened with every family")
    }

    /// Reads the applied index from the database.
    fn stored_applied(&self) -> Result<LogIndex, StoreError> {
        let value = self.get(Family::State, key::APPLIED_KEY)?.unwrap_or_default();
        key::decode_applied(&value)
    }

    /// Writes a complete copy of the database to the temporary directory `staging`, and returns the copy's applied
    /// index.
    fn write_checkpoint(&self, staging: &Path) -> Result<LogIndex, StoreError> {
        let context = format!("cannot write a checkpoint of the metadata database to {}", staging.display());
        Checkpoint::new(&self.db)
            .and_then(|checkpoint| checkpoint.create_checkpoint_with_log_size(staging, NO_FLUSH))
            .map_err(|error| from_rocks(&context, &error))?;
        // Flushes may have run concurrently, so the applied index must be read from the copy.
        let applied = RocksStore::open_with(
            staging,
            Tuning::new(&RocksConfig::default(), false),
            self.cluster,
            |dir, tuning| {
                DB::open_cf_descriptors_read_only(&tuning.database(), dir, tuning.families(), false)
                    .map_err(|error| from_rocks(&context, &error))
            },
        )?
        .stored_applied()?;
        durable::write(&staging.join(marker::NAME), &[&marker::encode(marker::Kind::Rocks, self.cluster)])
            .map_err(|error| from_io(&context, &error))?;
        Ok(applied)
    }

    fn scan_tier(
        &self,
        tier: ReadTier,
        family: Family,
        start: &[u8],
        end: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        if start >= end || limit == 0 {
            return Ok(Vec::new());
        }
        let mut options = ReadOptions::default();
        options.set_read_tier(tier);
        options.set_iterate_upper_bound(end);
        // Prefix filters are valid only if all keys in the range share one prefix.
        options.set_total_order_seek(key::common_prefix(start, end).is_none());
        let mut cursor = self.db.raw_iterator_cf_opt(self.family(family), options);
        let mut found = Vec::with_capacity(limit.min(SCAN_RESERVE));
        cursor.seek(start);
        while found.len() < limit
            && let Some((key, value)) = cursor.item()
        {
            found.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            cursor.next();
        }
        cursor.status().map_err(|error| self.read_error("list", family, start, &error))?;
        Ok(found)
    }

    fn read_error(&self, verb: &str, family: Family, key: &[u8], error: &rocksdb::Error) -> StoreError {
        let (dir, key) = (self.dir.display(), key.escape_ascii());
        from_rocks(format_args!("cannot {verb} {}/{key} in the metadata database at {dir}", family.name()), error)
    }
}

impl Read for RocksStore {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let value = self.db.get_pinned_cf(self.family(family), key);
        let value = value.map_err(|error| self.read_error("read", family, key, &error))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, family: Family, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        self.scan_tier(ReadTier::All, family, start, end, limit)
    }
}

impl Store for RocksStore {
    // RocksDB reports a block that is not in memory as an error. Any other error recurs in the ordinary read.
    fn get_resident(&self, family: Family, key: &[u8]) -> Option<Result<Option<Bytes>, StoreError>> {
        let mut options = ReadOptions::default();
        options.set_read_tier(ReadTier::BlockCache);
        let value = self.db.get_pinned_cf_opt(self.family(family), key, &options).ok()?;
        Some(Ok(value.map(|value| Bytes::copy_from_slice(&value))))
    }

    fn scan_resident(
        &self,
        family: Family,
        start: &[u8],
        end: &[u8],
        limit: usize,
    ) -> Option<Result<Vec<(Bytes, Bytes)>, StoreError>> {
        self.scan_tier(ReadTier::BlockCache, family, start, end, limit).ok().map(Ok)
    }

    fn commit(&self, changes: &Changes) -> Result<(), StoreError> {
        let _commit_guard = self.commit_lock.lock();
        key::assert_commit(changes, self.applied());
        let mut batch = WriteBatch::default();
        // The changes of a family are adjacent. Group them, because each column family lookup is by name.
        for family_changes in changes.changes.chunk_by(|change, next| change.family == next.family) {
            let family = self.family(family_changes[0].family);
            for change in family_changes {
                match &change.value {
                    Some(value) => batch.put_cf(family, &change.key, value),
                    None => batch.delete_cf(family, &change.key),
                }
            }
        }
        batch.put_cf(self.family(Family::State), key::APPLIED_KEY, key::encode_applied(changes.applied));
        self.db.write_opt(batch, &self.no_wal).map_err(|error| {
            let (dir, applied) = (self.dir.display(), changes.applied);
            from_rocks(format_args!("cannot commit {applied} to the metadata database at {dir}"), &error)
        })?;
        self.applied.store(changes.applied.0, Ordering::Release);
        Ok(())
    }

    fn applied(&self) -> LogIndex {
        LogIndex(self.applied.load(Ordering::Acquire))
    }

    fn flush(&self) -> Result<LogIndex, StoreError> {
        // Read the index first. The flush certainly covers earlier commits, but may not cover concurrent ones.
        let covered = self.applied();
        let families = Family::ALL.map(|family| self.family(family));
        self.db.flush_cfs_opt(&families, &FlushOptions::default()).map_err(|error| {
            let dir = self.dir.display();
            from_rocks(format_args!("cannot flush the metadata database at {dir}"), &error)
        })?;
        self.flushed.fetch_max(covered.0, Ordering::AcqRel);
        Ok(covered)
    }

    fn flushed(&self) -> LogIndex {
        LogIndex(self.flushed.load(Ordering::Acquire))
    }

    fn usage(&self) -> Usage {
        statistics::collect(&self.db, &self.tuning, &Family::ALL.map(|family| (family, self.family(family))))
    }

    fn is_behind(&self) -> bool {
        // A property that RocksDB does not report counts as zero, so it never signals a backlog.
        let property =
            |family, name| self.db.property_int_value_cf(self.family(family), name).ok().flatten().unwrap_or(0);
        let is_behind = |family| {
            let level0 = statistics::level0_files(&self.db, self.family(family));
            property(family, properties::NUM_IMMUTABLE_MEM_TABLE)
                >= u64::from(options::WAITING_MEMTABLES.unsigned_abs())
                || level0 >= u64::from(options::LEVEL0_BEHIND.unsigned_abs())
        };
        property(Family::State, properties::IS_WRITE_STOPPED) > 0 || Family::ALL.into_iter().any(is_behind)
    }

    fn compact(&self, should_continue: &mut dyn FnMut() -> bool) -> Result<bool, StoreError> {
        let errors_before = self.background_errors();
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        // Let automatic compactions continue, so that a long manual compaction does not stall them.
        options.set_exclusive_manual_compaction(false);
        for family in Family::ALL {
            for (start, end) in self.compaction_ranges(family)? {
                if !should_continue() {
                    return Ok(false);
                }
                self.db.compact_range_cf_opt(self.family(family), start.as_deref(), end.as_deref(), &options);
                // The call returns no status, so a failure shows only in the background error count.
                if self.background_errors() > errors_before {
                    let message = format!(
                        "cannot compact the metadata database at {}: RocksDB reported an error; check this \
                         master's log, and the health and free space of its disk",
                        self.dir.display()
                    );
                    return Err(StoreError { what: message, kind: ErrorKind::Unavailable });
                }
            }
        }
        Ok(true)
    }

    fn samples(&self) -> Vec<types::Sample> {
        statistics::samples(&self.usage())
    }

    fn checkpoint(&self, dir: &Path) -> Result<LogIndex, StoreError> {
        let context = format!("cannot write a checkpoint of the metadata database to {}", dir.display());
        if dir.exists() {
            let context = format!("{context}: the path already exists; name a directory that does not exist");
            return Err(StoreError { what: context, kind: ErrorKind::AlreadyExists });
        }
        let staging = durable::partial(dir);
        durable::remove_dir(&staging).map_err(|error| from_io(&context, &error))?;
        let applied = self.write_checkpoint(&staging)?;
        durable::rename(&staging, dir).map_err(|error| from_io(&context, &error))?;
        Ok(applied)
    }
}

/// Converts the error from opening a formatted database.
fn open_error(dir: &Path, error: &rocksdb::Error) -> StoreError {
    let context = format!("cannot open the metadata database at {}", dir.display());
    let message: &str = error.as_ref();
    if message.contains("lock hold by current process") || message.contains("While lock file") {
        return in_use(dir);
    }
    match error.kind() {
        // The marker exists, so any file or column family that RocksDB cannot find was lost.
        rocksdb::ErrorKind::InvalidArgument | rocksdb::ErrorKind::NotFound => {
            crate::error::corrupt(format_args!("{context}: {message}"))
        }
        _ if message.contains("No such file") => crate::error::corrupt(format_args!("{context}: {message}")),
        _ => from_rocks(context, error),
    }
}

#[cfg(test)]
mod tests;
