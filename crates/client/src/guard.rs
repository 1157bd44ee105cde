//! Keeps a client that was served an outdated version of a file from destroying the current one. Mounts, the Hadoop
//! client and the Python package share this module. It is not part of the stable API.
//!
//! `cp f x && rm f` and `FileUtil.copy` read and delete in separate calls. The guard therefore remembers the version
//! that each name had when it was opened, and compares it with the current one before the name is changed. That costs
//! one lookup, and none for a name that has not been read. The decisions are made in `versions`.

mod versions;

pub use versions::Action;

use crate::files::{Entry, FileError, Lookup, Reason, Result};
use crate::{Error, FileStatus, FileSystem, Freshness};
use parking_lot::Mutex;
use rpc::SystemClock;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use types::{Clock, ErrorKind, GfsPath, InodeId, PersistenceState};
use versions::{ServedVersions, Version};

/// The versions that one client has been served.
#[derive(Default)]
pub struct Guard {
    versions: Mutex<ServedVersions>,
}

impl Guard {
    /// Records that a file was opened for reading. Only a mount names the `process`.
    pub fn record_open(&self, process: Option<u32>, entry: &Entry) {
        if entry.status.persistence == PersistenceState::Persisted {
            self.versions.lock().record_open(process, &entry.status.path, version_of(entry), SystemClock.unix());
        }
    }

    /// Like [`Guard::record_open`], for a file whose inode is unknown. Its versions are told apart by fingerprint.
    pub fn record_read(&self, status: &FileStatus) {
        if status.persistence == PersistenceState::Persisted {
            let fingerprint = fingerprint_of(status);
            let version = Version { inode: InodeId(0), file: status.file, fingerprint, written_outside: None };
            self.versions.lock().record_open(None, &status.path, version, SystemClock.unix());
        }
    }

    /// Records that a file was opened at a version that the store has just confirmed.
    pub fn record_verified_open(&self, process: Option<u32>, path: &GfsPath) {
        self.versions.lock().forget(process, path);
    }

    /// Records a successful rename, which must follow [`Guard::check_rename`].
    pub fn record_rename(&self, from: &GfsPath, to: &GfsPath) {
        self.versions.lock().record_rename(from, to);
    }

    /// Checks that the client may change `path`. The `freshness` is [`Freshness::CURRENT`], unless the caller has just
    /// had the path compared with the store. Cancel-safe.
    ///
    /// Errors: `Stale` for a refusal, and the lookup's error if the master or the store fails.
    pub async fn check(&self, fs: &FileSystem, path: &GfsPath, action: Action, freshness: Freshness) -> Result<()> {
        if !self.versions.lock().needs_check(path, action) {
            return Ok(());
        }
        let began = SystemClock.monotonic();
        let files = fs.files();
        let lookup = Lookup { freshness: Some(freshness), ..Lookup::default() };
        let current = match Box::pin(files.entry_with(path, lookup)).await {
            Ok(entry) => Some(version_of(&entry)),
            Err(error) if error.reason() == Reason::NotFound => None,
            // The change itself reports a denial or an invalid path.
            Err(error) if matches!(error.reason(), Reason::Denied | Reason::NotDirectory) => return Ok(()),
            Err(error) => return Err(error),
        };
        let is_allowed = self.versions.lock().allows(path, action, current, began..SystemClock.monotonic());
        if is_allowed { Ok(()) } else { Err(refusal(path)) }
    }

    /// Like [`Guard::check`], for both names of a rename. The `action` and the `freshness` apply to the target.
    pub async fn check_rename(
        &self,
        fs: &FileSystem,
        from: &GfsPath,
        to: &GfsPath,
        action: Action,
        freshness: Freshness,
    ) -> Result<()> {
        self.check(fs, from, Action::Move, Freshness::CURRENT).await?;
        if self.versions.lock().was_moved(to, from) {
            return Ok(());
        }
        self.check(fs, to, action, freshness).await
    }
}

fn version_of(entry: &Entry) -> Version {
    let status = &entry.status;
    // A write through GooseFS sets a checksum, or is an append.
    let is_loaded =
        status.persistence == PersistenceState::Persisted && status.crc32c().is_none() && entry.origin == status.file;
    let written_outside = is_loaded.then_some(entry.stored.unwrap_or(status.modified));
    Version { inode: entry.inode, file: status.file, fingerprint: fingerprint_of(status), written_outside }
}

fn fingerprint_of(status: &FileStatus) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(&status.fingerprint)
}

fn refusal(path: &GfsPath) -> FileError {
    let error = Error::Refused {
        verb: "delete or replace",
        subject: path.to_string(),
        kind: ErrorKind::Precondition,
        message: "this client read a version that another program had replaced in the store; read it again".to_owned(),
    };
    FileError::new(Reason::Stale, error)
}
