//! The metastore directory of a master in ZooKeeper mode: its lock, its marker file, and the replacement of its
//! database.
//!
//! The marker binds the directory to one shared journal. Only a directory with that marker is ever cleared
//! automatically. The database's `FORMAT` file is removed first and moved in last, so an interrupted replacement leaves
//! no database, and the next start repeats it.

use crate::install::{self, INCOMING};
use crate::record_file;
use master_shared::error::Error;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

const MARKER_FILE: &str = "shared-journal";
const MAGIC: &str = "goosefs-shared-metastore-1";
const FORMAT_FILE: &str = "FORMAT";
/// Entries that are not part of a database.
const OTHER_ENTRIES: [&str; 3] = [MARKER_FILE, "shared-journal.tmp", store::LOST_FOUND];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Marker {
    pub journal: u64,
    /// A random id that identifies this master in ZooKeeper across restarts.
    pub instance: u64,
    /// Whether a migration has begun to write the local Raft journal, and may overwrite it.
    pub is_migrating: bool,
}

/// The metastore directory, locked for as long as this value lives.
pub struct LocalMetastore {
    dir: PathBuf,
    _lock: File,
}

impl LocalMetastore {
    /// Returns whether `dir` belongs to a shared journal.
    pub fn is_marked(dir: &Path) -> bool {
        dir.join(MARKER_FILE).exists()
    }

    /// Creates the directory if it is missing, and locks it.
    pub fn lock(dir: &Path) -> Result<LocalMetastore, Error> {
        let lock = fs::create_dir_all(dir).and_then(|()| File::open(dir)).map_err(io_error("create", dir))?;
        match lock.try_lock() {
            Ok(()) => Ok(LocalMetastore { dir: dir.to_owned(), _lock: lock }),
            Err(TryLockError::Error(error)) => Err(io_error("lock", dir)(error)),
            Err(TryLockError::WouldBlock) => {
                Err(Error::Start(format!("{} is in use by another process; stop that master first", dir.display())))
            }
        }
    }

    /// Returns the marker for `journal`. An empty directory gets a new one with this `instance`.
    pub fn bind(&self, journal: u64, instance: u64) -> Result<Marker, Error> {
        let path = self.dir.join(MARKER_FILE);
        let existing = match fs::read(&path) {
            Ok(bytes) => parse(&String::from_utf8_lossy(&bytes)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(io_error("read", &path)(error)),
            Err(_) if self.is_empty()? => {
                let marker = Marker { journal, instance, is_migrating: false };
                return self.mark(marker).map(|()| marker);
            }
            Err(_) => None,
        };
        existing.filter(|marker| marker.journal == journal).ok_or_else(|| {
            Error::Start(format!(
                "{} holds metadata that does not belong to this shared journal; correct goosefs.master.journal.folder \
                 or goosefs.master.metastore.dir, or delete that metadata with `goosefs formatMaster --force`",
                self.dir.display()
            ))
        })
    }

    pub fn mark(&self, marker: Marker) -> Result<(), Error> {
        let (path, Marker { journal, instance, is_migrating }) = (self.dir.join(MARKER_FILE), marker);
        let text = format!("{MAGIC} {journal:016x} {instance:016x} {is_migrating}\n");
        record_file::replace(&path, &text).map_err(io_error("write", &path))
    }

    /// Releases the directory from the shared journal.
    pub fn unmark(&self) -> Result<(), Error> {
        let path = self.dir.join(MARKER_FILE);
        record_file::remove(&path).map_err(io_error("remove", &path))
    }

    pub fn is_empty(&self) -> Result<bool, Error> {
        Ok(database_entries(&self.dir)?.is_empty())
    }

    pub fn has_database(&self) -> bool {
        self.dir.join(FORMAT_FILE).exists()
    }

    /// Deletes the database, which must be closed. Returns a free path at which to stage the next one.
    pub fn clear(&self) -> Result<PathBuf, Error> {
        record_file::remove(&self.dir.join(FORMAT_FILE)).map_err(io_error("clear", &self.dir))?;
        for path in database_entries(&self.dir)? {
            install::remove_all(&path).map_err(|error| Error::Start(error.to_string()))?;
        }
        Ok(self.dir.join(INCOMING))
    }

    /// Moves the staged database into place. Its files must be synced.
    pub fn install(&self) -> Result<(), Error> {
        let staged = self.dir.join(INCOMING);
        let format = staged.join(FORMAT_FILE);
        for path in database_entries(&staged)?.into_iter().filter(|path| *path != format) {
            fs::rename(&path, self.dir.join(path.file_name().unwrap_or_default())).map_err(io_error("move", &path))?;
        }
        durable::sync_parent(&staged).map_err(io_error("sync", &self.dir))?;
        durable::rename(&format, &self.dir.join(FORMAT_FILE)).map_err(io_error("move", &format))?;
        fs::remove_dir(&staged).map_err(io_error("remove", &staged))
    }
}

fn database_entries(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let entries = fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(io_error("list", dir))?;
    let entries = entries.iter().filter(|entry| OTHER_ENTRIES.iter().all(|other| entry.file_name() != *other));
    Ok(entries.map(fs::DirEntry::path).collect())
}

fn parse(text: &str) -> Option<Marker> {
    let words: Vec<&str> = record_file::verify(text)?.split_whitespace().collect();
    let [MAGIC, journal, instance, is_migrating] = words[..] else { return None };
    let hex = |digits| u64::from_str_radix(digits, 16).ok();
    Some(Marker { journal: hex(journal)?, instance: hex(instance)?, is_migrating: is_migrating.parse().ok()? })
}

fn io_error(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |error| Error::Start(format!("cannot {verb} {}: {error}; {}", path.display(), types::remedy(&error)))
}
