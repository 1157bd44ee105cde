//! A master's directories during snapshot installation.
//!
//! [`SnapshotStaging`] stages an incoming snapshot, and [`MasterDirs`] performs the file operations that install it.

use crate::metastore::FileDisk;
use journal::disk::SimDisk;
use master::harness::{Files, InstallError, SENT, SnapshotSink};
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};
use store::HeapDisk;

/// The directory of the log.
pub const JOURNAL_DIR: &str = "/journal";
/// The file that records an installation in progress. It is the only file in the journal directory apart from the log.
const INSTALL_FILE: &str = "install";

/// The directories of one master. Clones share the files.
#[derive(Clone)]
pub struct MasterDirs {
    pub log: SimDisk,
    pub metastore: FileDisk,
    incoming: FileDisk,
    records: FileDisk,
}

impl MasterDirs {
    /// Creates the directories of one machine, given its log disk and its metastore directory.
    pub fn new(log: SimDisk, metastore: FileDisk) -> MasterDirs {
        let incoming = metastore.open_or_create_dir(&metastore.place().join("incoming"));
        let records = metastore.open_or_create_dir(Path::new(JOURNAL_DIR));
        MasterDirs { log, metastore, incoming, records }
    }

    /// Returns a staging area for a snapshot download.
    pub fn staging(&self) -> SnapshotStaging {
        SnapshotStaging { incoming: self.incoming.clone(), unsynced: BTreeMap::new(), current_file: String::new() }
    }

    /// Returns the directory of the outgoing checkpoint `id`.
    pub fn checkpoint_dir(&self, id: &str) -> PathBuf {
        self.metastore.place().join(SENT).join(id)
    }

    /// Returns all directories except the log's, so that a crash can be applied to them.
    pub fn file_disks(&self) -> [&FileDisk; 3] {
        [&self.metastore, &self.incoming, &self.records]
    }

    /// Returns whether an installation has started but not finished.
    pub fn is_installing(&self) -> bool {
        self.records.read(INSTALL_FILE).is_ok()
    }
}

fn io_error(verb: &'static str, disk: &FileDisk, name: &str) -> impl FnOnce(io::Error) -> InstallError {
    let path = disk.place().join(name);
    move |source| InstallError::Io { verb, path, source }
}

fn length(disk: &FileDisk, name: &str) -> Result<Option<u64>, InstallError> {
    match disk.read(name) {
        Ok(bytes) => Ok(Some(u64::try_from(bytes.len()).expect("the length fits"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error("look at", disk, name)(error)),
    }
}

fn remove_all(disk: &FileDisk) -> Result<(), InstallError> {
    let names = disk.list().map_err(io_error("list", disk, ""))?;
    names.iter().try_for_each(|name| disk.remove(name).map_err(io_error("remove", disk, name)))
}

impl Files for MasterDirs {
    type Disk = SimDisk;

    fn log(&self) -> (SimDisk, &Path) {
        (self.log.clone(), Path::new(JOURNAL_DIR))
    }

    fn record(&self) -> Result<Option<String>, InstallError> {
        match self.records.read(INSTALL_FILE) {
            Ok(bytes) => Ok(Some(String::from_utf8(bytes).expect("the record was written as UTF-8"))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error("read", &self.records, INSTALL_FILE)(error)),
        }
    }

    fn set_record(&self, text: &str) -> Result<(), InstallError> {
        self.records.replace(INSTALL_FILE, &[text.as_bytes()]).map_err(io_error("write", &self.records, INSTALL_FILE))
    }

    fn forget_record(&self) -> Result<(), InstallError> {
        if self.is_installing() {
            self.records.remove(INSTALL_FILE).map_err(io_error("remove", &self.records, INSTALL_FILE))?;
        }
        self.records.sync();
        Ok(())
    }

    fn arrived(&self, name: &str) -> Result<Option<u64>, InstallError> {
        length(&self.incoming, name)
    }

    fn placed(&self, name: &str) -> Result<Option<u64>, InstallError> {
        length(&self.metastore, name)
    }

    fn move_up(&self, name: &str) -> Result<(), InstallError> {
        let bytes = match self.incoming.read(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            read => read.map_err(io_error("read", &self.incoming, name))?,
        };
        self.metastore.replace(name, &[&bytes]).map_err(io_error("move", &self.incoming, name))?;
        self.incoming.remove(name).map_err(io_error("move", &self.incoming, name))
    }

    fn settle(&self) -> Result<(), InstallError> {
        self.metastore.sync();
        Ok(())
    }

    fn clear(&self) -> Result<(), InstallError> {
        remove_all(&self.metastore)?;
        self.settle()
    }

    fn drop_arrived(&self) -> Result<(), InstallError> {
        remove_all(&self.incoming)
    }

    /// Does nothing. Checkpoints have unique names that only the process that created them knew, so old ones are never
    /// accessed.
    fn drop_sent(&self) -> Result<(), InstallError> {
        Ok(())
    }
}

/// The downloaded part of a snapshot. Unsynced data is lost with the process, which is harmless because start-up
/// discards a partial download anyway.
pub struct SnapshotStaging {
    incoming: FileDisk,
    unsynced: BTreeMap<String, Vec<u8>>,
    current_file: String,
}

impl SnapshotStaging {
    fn file(&mut self) -> &mut Vec<u8> {
        self.unsynced.get_mut(&self.current_file).expect("a file was opened")
    }
}

impl SnapshotSink for SnapshotStaging {
    fn clear(&mut self) -> impl Future<Output = io::Result<()>> + Send {
        self.unsynced.clear();
        let names = self.incoming.list();
        let removed = names.and_then(|names| names.iter().try_for_each(|name| self.incoming.remove(name)));
        std::future::ready(removed)
    }

    fn open(&mut self, name: &str) -> impl Future<Output = io::Result<u64>> + Send {
        name.clone_into(&mut self.current_file);
        let existing = self.incoming.read(name).unwrap_or_default();
        let file = self.unsynced.entry(name.to_owned()).or_insert(existing);
        std::future::ready(Ok(u64::try_from(file.len()).expect("the length fits")))
    }

    fn append(&mut self, bytes: &[u8]) -> impl Future<Output = io::Result<()>> + Send {
        self.file().extend_from_slice(bytes);
        std::future::ready(Ok(()))
    }

    fn sync(&mut self) -> impl Future<Output = io::Result<()>> + Send {
        let bytes = self.file().clone();
        std::future::ready(self.incoming.replace(&self.current_file, &[&bytes]))
    }

    fn settle(&mut self) -> impl Future<Output = io::Result<()>> + Send {
        self.incoming.sync();
        std::future::ready(Ok(()))
    }
}
