//! Keeps a client that was served an outdated version of a file from destroying the current one. Mounts, the Hadoop
//! client, the Python package and the S3 gateway share this module. It is not part of the stable API.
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
use std::time::Duration;
use types::{Clock, ErrorKind, GfsPath, PersistenceState};
use versions::{ServedVersions, UNKNOWN_INODE, Version};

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
            let version = Version {
                mount: status.mount_id,
                inode: UNKNOWN_INODE,
                file: status.file,
                fingerprint,
                written_outside: None,
                is_as_loaded: false,
            };
            self.versions.lock().record_open(None, &status.path, version, SystemClock.unix());
        }
    }

    /// Records that a file was opened at a version that the store has just confirmed.
    pub fn record_verified_open(&self, process: Option<u32>, path: &GfsPath) {
        self.versions.lock().forget(process, path);
    }

    /// Records a successful rename, which must follow [`Guard::check_rename`].
    pub fn record_rename(&self, from: &GfsPath, to: &GfsPath) {
        let mut versions = self.versions.lock();
        versions.record_rename(from, to);
        versions.move_entries(from, to, SystemClock.unix());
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
        let current = match current_entry(fs, path, freshness).await {
            Ok(current) => current.as_ref().map(version_of),
            Err(error) if is_reported_by_change(&error) => return Ok(()),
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

/// A gateway serves unrelated clients, so only the reads of the same user count there, and only for deletes.
impl Guard {
    pub fn record_user_read(&self, user: &str, entry: &Entry) {
        if entry.status.persistence == PersistenceState::Persisted && !entry.status.folder {
            self.versions.lock().record_user_open(user, &entry.status.path, version_of(entry), SystemClock.unix());
        }
    }

    /// Records that a read is still going on.
    pub fn record_user_progress(&self, user: &str, path: &GfsPath) {
        self.versions.lock().record_user_progress(user, path, SystemClock.unix());
    }

    /// Stops guarding a name whose current version the user has copied, replaced or deleted.
    pub fn forget_user_read(&self, user: &str, path: &GfsPath) {
        self.versions.lock().forget_user_open(user, path);
    }

    /// Returns the time since the user's last recorded read of `path`.
    pub fn user_read_age(&self, user: &str, path: &GfsPath) -> Option<Duration> {
        let time = self.versions.lock().user_read_time(user, path)?;
        Some(Duration::from_millis(u64::try_from(SystemClock.unix().0 - time.0).unwrap_or(0)))
    }

    /// Like [`Guard::check`], for a delete by `user`. Always costs a lookup in the store.
    pub async fn check_user_delete(&self, fs: &FileSystem, user: &str, path: &GfsPath) -> Result<()> {
        let has_missed = |current: &Entry| self.versions.lock().has_user_missed(user, path, version_of(current));
        match current_entry(fs, path, Freshness::CURRENT).await {
            Ok(Some(current)) if has_missed(&current) => Err(refusal(path)),
            Err(error) if !is_reported_by_change(&error) => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

async fn current_entry(fs: &FileSystem, path: &GfsPath, freshness: Freshness) -> Result<Option<Entry>> {
    let lookup = Lookup { freshness: Some(freshness), ..Lookup::default() };
    match Box::pin(fs.files().entry_with(path, lookup)).await {
        Ok(entry) => Ok(Some(entry)),
        Err(error) if error.reason() == Reason::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Recognises a denial or an invalid path, which the guarded change reports by itself.
fn is_reported_by_change(error: &FileError) -> bool {
    matches!(error.reason(), Reason::Denied | Reason::NotDirectory)
}

fn version_of(entry: &Entry) -> Version {
    let status = &entry.status;
    let is_stored_file =
        status.persistence == PersistenceState::Persisted && !status.folder && status.symlink.is_none();
    // A write through GooseFS sets a checksum or an ETag, or is an append.
    let is_own_write = status.crc32c().is_some() || entry.etag.is_some() || entry.origin != status.file;
    let stored = entry.stored.unwrap_or(status.modified);
    let written_outside = (is_stored_file && !is_own_write).then_some(stored);
    // A load gives all times the store's value, of which `stored` may have only the seconds.
    let is_as_loaded = entry.changed == status.created && stored.0 / 1_000 == status.created.0 / 1_000;
    Version {
        mount: status.mount_id,
        inode: entry.inode,
        file: status.file,
        fingerprint: fingerprint_of(status),
        written_outside,
        is_as_loaded,
    }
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
