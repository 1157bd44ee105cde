//! Salvages a corrupt database by copying every readable record into a new one, which then replaces it.
//!
//! A corrupt table block loses only its own records. Without a manifest, the existing table files are assumed to be
//! complete. The repair works in the subdirectories `repairing`, `repaired` and `rescue`, and keeps the old files
//! unchanged in `damaged`. The result may be inconsistent and needs an audit.

use super::{RocksConfig, RocksStore, Tuning};
use crate::error::{check_dir, corrupt, from_io, from_rocks};
use crate::{live, marker};
use meta::{Family, Store as _, StoreError};
use rocksdb::{DB, ReadOptions, WriteBatch};
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use types::{ClusterId, ErrorKind, LogIndex};

/// Subdirectories of a repair, in order: the new database while it is built, the new database once the old files are
/// moved away, the tables opened without a manifest, and the old files.
const REPAIRING: &str = "repairing";
const REPAIRED: &str = "repaired";
const RESCUE: &str = "rescue";
const DAMAGED: &str = "damaged";
/// Number of records per write batch.
const BATCH_RECORDS: usize = 1_000;

/// The outcome of a repair.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Repaired {
    pub applied: LogIndex,
    pub records: u64,
    /// Key ranges that could not be read, in order.
    pub gaps: Vec<Gap>,
    /// The manifest was unusable, so table files that were already obsolete may have been included.
    pub without_manifest: bool,
    /// The directory that holds the old files.
    pub kept: PathBuf,
}

/// An unreadable key range of one family. Both bounds are exclusive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Gap {
    pub family: Family,
    pub after: Vec<u8>,
    /// `None` means that the gap extends to the end of the family.
    pub before: Option<Vec<u8>>,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "records of {} after {}", self.family.name(), DisplayKey(&self.after))?;
        match &self.before {
            Some(before) => write!(f, " and before {}", DisplayKey(before)),
            None => f.write_str(", up to the last"),
        }
    }
}

/// Displays a key as its leading number followed by the remaining bytes.
struct DisplayKey<'a>(&'a [u8]);

impl fmt::Display for DisplayKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.split_first_chunk() {
            Some((number, [])) => write!(f, "{}", u64::from_be_bytes(*number)),
            Some((number, rest)) => write!(f, "{} {}", u64::from_be_bytes(*number), rest.escape_ascii()),
            None => write!(f, "{:?}", self.0.escape_ascii().to_string()),
        }
    }
}

impl RocksStore {
    /// Replaces the database in `dir`, which must not be open, with a new one that contains every readable record.
    /// Calling this again completes a repair that a crash interrupted, but cannot report the gaps that the interrupted
    /// run found.
    ///
    /// Errors: those of [`RocksStore::open`], except for corruption; `AlreadyExists` while the old files of an earlier
    /// repair remain; `Corrupt` if the applied index is unreadable, because the other records are unusable without it.
    /// The database is then unchanged.
    ///
    /// Cost: reads and writes all data once, and needs as much disk space again.
    pub fn repair(dir: &Path, cluster: ClusterId) -> Result<Repaired, StoreError> {
        check_dir(dir)?;
        let dirs = RepairDirs::new(dir);
        let config = RocksConfig::default();
        if dirs.resume_swap()? {
            let store = RocksStore::open(dir, &config, cluster)?;
            let (applied, records) = (store.applied(), store.usage().keys());
            return Ok(Repaired { applied, records, gaps: Vec::new(), without_manifest: false, kept: dirs.damaged });
        }
        if dirs.damaged.exists() {
            let message = format!(
                "{} contains files from an earlier repair; move it to another disk or remove it, then run this again",
                dirs.damaged.display()
            );
            return Err(StoreError { what: message, kind: ErrorKind::AlreadyExists });
        }
        let (old, without_manifest) =
            match RocksStore::open_tuned(dir, Tuning::new(&config, false).without_compaction(), cluster) {
                Ok(old) => (old, false),
                Err(error) if error.kind == ErrorKind::Corrupt => (dirs.rescue(cluster, &error)?, true),
                Err(error) => return Err(error),
            };
        durable::remove_dir(&dirs.repairing).map_err(dirs.io_error("empty", &dirs.repairing))?;
        RocksStore::format(&dirs.repairing, cluster)?;
        let new_store = RocksStore::open(&dirs.repairing, &config, cluster)?;
        let (mut records, mut gaps) = (0, Vec::new());
        for family in Family::ALL {
            records += old.salvage(family, &new_store, &mut gaps)?;
        }
        let applied = new_store.stored_applied()?;
        if applied == LogIndex(0) && records > 0 {
            let message = format!("the applied index of the metadata database at {} is lost", dir.display());
            return Err(corrupt(message));
        }
        new_store.flush()?;
        drop((old, new_store));
        dirs.swap()?;
        Ok(Repaired { applied, records, gaps, without_manifest, kept: dirs.damaged })
    }

    /// Copies the readable records of a family, and returns their number.
    fn salvage(&self, family: Family, target: &RocksStore, gaps: &mut Vec<Gap>) -> Result<u64, StoreError> {
        let (mut from, mut records) = (Vec::new(), 0);
        loop {
            let (mut last, mut batch) = (from.clone(), WriteBatch::default());
            let mut cursor = self.db.raw_iterator_cf_opt(self.family(family), full_scan_options());
            cursor.seek(&from);
            while let Some((key, value)) = cursor.item() {
                // Skip derived records, which are rebuilt later.
                if !live::is_derived(family, key) {
                    batch.put_cf(target.family(family), key, value);
                    records += 1;
                }
                last.clear();
                last.extend_from_slice(key);
                if batch.len() >= BATCH_RECORDS {
                    target.write(std::mem::take(&mut batch))?;
                }
                cursor.next();
            }
            target.write(batch)?;
            let Err(error) = cursor.status() else { return Ok(records) };
            tracing::warn!(family = family.name(), after = %last.escape_ascii(), %error, "skipping unreadable records");
            let next = self.readable_after(family, &last)?;
            gaps.push(Gap { family, after: last, before: next.clone() });
            match next {
                Some(next) => from = next,
                None => return Ok(records),
            }
        }
    }

    /// Finds where reading can resume after the corrupt block that follows `key`. Picks the first table boundary that
    /// is readable, then searches backwards from it by bisection.
    fn readable_after(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let files =
            self.db.live_files().map_err(|error| from_rocks("cannot list the tables of the database", &error))?;
        let family_files = files.into_iter().filter(|file| file.column_family_name == family.name());
        let bounds = family_files.flat_map(|file| [file.start_key, file.end_key.map(|end| [&end[..], &[0]].concat())]);
        let mut bounds: Vec<Vec<u8>> = bounds.flatten().filter(|bound| bound.as_slice() > key).collect();
        bounds.sort();
        let Some(bound) = bounds.into_iter().find(|bound| self.is_readable_from(family, bound)) else {
            return Ok(None);
        };
        // All keys between `key` and `bound` share their common prefix. Bisect the remaining bytes as a number.
        let common = key.iter().zip(&bound).take_while(|(one, other)| one == other).count();
        let key_at = |number: u128| [&bound[..common], &number.to_be_bytes()].concat();
        let (mut low, mut high) = (leading_u128(&key[common..]), leading_u128(&bound[common..]));
        let mut next = bound.clone();
        while high.saturating_sub(low) > 1 {
            let middle = low + (high - low) / 2;
            if self.is_readable_from(family, &key_at(middle)) {
                (high, next) = (middle, key_at(middle));
            } else {
                low = middle;
            }
        }
        Ok(Some(next))
    }

    fn is_readable_from(&self, family: Family, key: &[u8]) -> bool {
        let mut cursor = self.db.raw_iterator_cf_opt(self.family(family), full_scan_options());
        cursor.seek(key);
        cursor.status().is_ok()
    }

    fn write(&self, batch: WriteBatch) -> Result<(), StoreError> {
        let dir = self.dir.display();
        self.db
            .write_opt(batch, &self.no_wal)
            .map_err(|error| from_rocks(format_args!("cannot write the repaired metadata database at {dir}"), &error))
    }
}

fn full_scan_options() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_total_order_seek(true);
    options.fill_cache(false);
    options
}

/// Interprets the first 16 bytes as a big-endian number, padding with zeros.
fn leading_u128(bytes: &[u8]) -> u128 {
    let mut first = [0; size_of::<u128>()];
    let length = bytes.len().min(first.len());
    first[..length].copy_from_slice(&bytes[..length]);
    u128::from_be_bytes(first)
}

/// The directories of a repair.
struct RepairDirs<'a> {
    dir: &'a Path,
    damaged: PathBuf,
    repairing: PathBuf,
    repaired: PathBuf,
    rescue: PathBuf,
}

impl<'a> RepairDirs<'a> {
    fn new(dir: &'a Path) -> RepairDirs<'a> {
        let [damaged_dir, repairing, repaired, rescue] =
            [DAMAGED, REPAIRING, REPAIRED, RESCUE].map(|name| dir.join(name));
        RepairDirs { dir, damaged: damaged_dir, repairing, repaired, rescue }
    }

    /// Completes a swap that a crash interrupted, and returns whether there was one.
    fn resume_swap(&self) -> Result<bool, StoreError> {
        if !self.repaired.exists() {
            let has_marker = |dir: &Path| dir.join(marker::NAME).exists();
            if has_marker(self.dir) || !has_marker(&self.repairing) || !has_marker(&self.damaged) {
                return Ok(false);
            }
            self.archive_old_files()?;
        }
        self.install_new_files()?;
        Ok(true)
    }

    fn io_error(&self, verb: &'static str, path: &Path) -> impl Fn(std::io::Error) -> StoreError {
        let context = format!("cannot {verb} {} for the repair of the metadata database", path.display());
        move |error| from_io(&context, &error)
    }

    /// Opens the table files without their unusable manifest.
    fn rescue(&self, cluster: ClusterId, why: &StoreError) -> Result<RocksStore, StoreError> {
        marker::check(self.dir, fs::read(self.dir.join(marker::NAME)), marker::Kind::Rocks, cluster)?;
        tracing::warn!(%why, "the manifest of the metadata database is unusable; recovering from the table files");
        durable::remove_dir(&self.rescue).map_err(self.io_error("empty", &self.rescue))?;
        fs::create_dir(&self.rescue).map_err(self.io_error("make", &self.rescue))?;
        for path in self.files(self.dir)? {
            let name = path.file_name().expect("a file path has a file name");
            if path.extension().is_some_and(|kind| kind == "sst") {
                fs::hard_link(&path, self.rescue.join(name)).map_err(self.io_error("link", &path))?;
            }
        }
        let context = format!("cannot read the tables of the metadata database at {}", self.dir.display());
        let tuning = Tuning::new(&RocksConfig::default(), false).without_compaction();
        DB::repair(&tuning.database(), &self.rescue).map_err(|error| from_rocks(&context, &error))?;
        RocksStore::open_with(&self.rescue, tuning, cluster, |dir, tuning| {
            let mut options = tuning.database();
            // A family without table files leaves no trace, so it must be recreated.
            options.create_missing_column_families(true);
            DB::open_cf_descriptors(&options, dir, tuning.families()).map_err(|error| from_rocks(&context, &error))
        })
    }

    fn files(&self, dir: &Path) -> Result<Vec<PathBuf>, StoreError> {
        let list_error = self.io_error("list", dir);
        let entries = fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>).map_err(&list_error)?;
        let mut files: Vec<PathBuf> =
            entries.into_iter().map(|entry| entry.path()).filter(|path| path.is_file()).collect();
        files.sort();
        Ok(files)
    }

    /// Replaces the old database with the new one. The old marker is moved first and the new marker last. In between,
    /// the directory cannot be opened, and [`RepairDirs::resume_swap`] can complete the swap.
    fn swap(&self) -> Result<(), StoreError> {
        durable::remove_dir(&self.rescue).map_err(self.io_error("remove", &self.rescue))?;
        fs::create_dir(&self.damaged).map_err(self.io_error("make", &self.damaged))?;
        let marker = self.dir.join(marker::NAME);
        durable::rename(&marker, &self.damaged.join(marker::NAME)).map_err(self.io_error("move", &marker))?;
        self.archive_old_files()?;
        self.install_new_files()
    }

    /// Moves the old files into `damaged`, then renames `repairing` to `repaired`.
    fn archive_old_files(&self) -> Result<(), StoreError> {
        for path in self.files(self.dir)? {
            let name = path.file_name().expect("a file path has a file name");
            fs::rename(&path, self.damaged.join(name)).map_err(self.io_error("move", &path))?;
        }
        durable::sync_parent(&self.damaged.join(marker::NAME)).map_err(self.io_error("sync", &self.damaged))?;
        durable::rename(&self.repairing, &self.repaired).map_err(self.io_error("move", &self.repairing))
    }

    /// Moves the new files into the database directory, the marker last.
    fn install_new_files(&self) -> Result<(), StoreError> {
        let marker = self.repaired.join(marker::NAME);
        for path in self.files(&self.repaired)?.into_iter().filter(|path| *path != marker) {
            let name = path.file_name().expect("a file path has a file name");
            fs::rename(&path, self.dir.join(name)).map_err(self.io_error("move", &path))?;
        }
        if marker.exists() {
            durable::rename(&marker, &self.dir.join(marker::NAME)).map_err(self.io_error("move", &marker))?;
        }
        durable::remove_dir(&self.repaired).map_err(self.io_error("remove", &self.repaired))
    }
}

#[cfg(test)]
mod tests;
