//! Makes modification times follow a bucket, from [`LEVEL_STORE_TIMES`] on.
//!
//! An ETag stays the same when another program writes the same bytes or replaces the headers. Only the object's time
//! reveals that write. It is recorded apart from the modification time, which users may set. Times are compared in
//! seconds, the precision of a HEAD, and a reported time never moves back, so a lagging listing cannot undo a lookup.
//!
//! A directory in a bucket has no time of its own. It takes the newest time among its marker and its known entries.
//!
//! An S3 client expects the *key time*: when the content got its key. Unlike the modification time, it advances at a
//! rename, and users cannot set it.

use crate::entry::{LEVEL_KEY_TIMES, LEVEL_STORE_TIMES, UfsEntry};
use crate::record::Inode;
use crate::step::Step;
use crate::store::StoreError;
use crate::walk::{Resolved, ResolvedInode};
use serde::{Deserialize, Serialize};
use types::{Fingerprint, UnixMs};

/// How far the store's time may be from our estimate and still belong to our own write.
const SKEW_SECONDS: u64 = 2;
/// The same for a file whose modification time a user has set, which a mistake would lose for good.
const SET_TIME_SKEW_SECONDS: u64 = 300;

/// The time of an inode in its store, in seconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum StoreTime {
    /// From a lookup or a listing.
    Reported(i64),
    /// The time at which GooseFS wrote the object, because the response to a PUT has none. For a directory, the time at
    /// which it was loaded.
    Estimated(i64),
}

/// The effect of a reported time on an inode whose content is unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TimeChange {
    /// The time corrects an estimate. The modification time stays.
    Corrected,
    /// Another program has written the object, or below the directory.
    Written,
}

impl StoreTime {
    pub(crate) fn reported(time: UnixMs) -> StoreTime {
        StoreTime::Reported(seconds(time))
    }

    pub(crate) fn estimated(time: UnixMs) -> StoreTime {
        StoreTime::Estimated(seconds(time))
    }

    fn seconds(self) -> i64 {
        match self {
            StoreTime::Reported(seconds) | StoreTime::Estimated(seconds) => seconds,
        }
    }
}

impl ResolvedInode {
    /// Returns when the content got its key: by a write, or by a rename of the inode or of a directory above it.
    pub fn key_time(&self) -> UnixMs {
        let own = self.inode.key_time();
        self.renamed_above.map_or(own, |renamed| renamed.max(own))
    }
}

impl Inode {
    /// Returns when the content got this inode's name. Without a recorded time, the other times give the closest one.
    pub(crate) fn key_time(&self) -> UnixMs {
        let extension = self.extension();
        if let Some(recorded) = extension.key_time {
            return recorded;
        }
        let stored = self.modified_in_store();
        // Setting the modification time also sets the change time, and usually the access time.
        let written = match extension.changed {
            Some(changed) if extension.accessed.is_some() => stored.unwrap_or(changed),
            Some(_) => stored.unwrap_or(self.modified),
            None => self.modified,
        };
        // `renamed` may be the late discovery of an overwrite. A bucket has the exact time of both.
        let renamed = if self.has_etag() { extension.renamed.min(stored) } else { extension.renamed };
        renamed.map_or(written, |renamed| renamed.max(written))
    }

    /// Records the key time of a file. It lasts until the content changes.
    pub(crate) fn set_key_time(&mut self, time: UnixMs) {
        if !self.is_directory() {
            self.extend(|extension| extension.key_time = Some(time));
        }
    }

    /// Returns the time of a persisted file's object, or of a directory whose entries only loads have changed.
    pub fn modified_in_store(&self) -> Option<UnixMs> {
        let Some(file) = self.file() else { return self.has_loaded_time().then_some(self.modified) };
        match file.fingerprint.as_ref()? {
            Fingerprint::Stamp { mtime_ns, .. } => from_nanoseconds(*mtime_ns),
            Fingerprint::Etag(_) => Some(UnixMs(self.store_time().seconds().saturating_mul(1_000))),
            Fingerprint::Version(_) => None,
        }
    }

    /// Returns whether [`Inode::modified_in_store`] is only the time at which GooseFS wrote the file's object.
    pub fn is_store_time_estimated(&self) -> bool {
        self.has_etag() && matches!(self.store_time(), StoreTime::Estimated(_))
    }

    /// Returns whether this is a loaded directory for which the store has reported no time yet.
    pub fn is_undated(&self) -> bool {
        self.is_directory() && self.has_loaded_time() && matches!(self.store_time(), StoreTime::Estimated(_))
    }

    /// Returns whether the modification time is the initial one, or has only followed the store since.
    pub(crate) fn has_loaded_time(&self) -> bool {
        self.created == self.modified || self.extension().follows_time
    }

    /// Returns the effect of the store's entry for this inode. A directory that GooseFS created ignores its marker.
    pub(crate) fn time_change(&self, found: &UfsEntry) -> Option<TimeChange> {
        let ignores_marker = self.is_directory() && !(self.has_loaded_time() && self.extension().store_time.is_some());
        self.time_change_to(found.modified.filter(|_| !ignores_marker)?)
    }

    /// Applies a time that the store reported for the same content.
    pub(crate) fn follow_time(&mut self, time: UnixMs) {
        let Some(change) = self.time_change_to(time) else { return };
        if self.is_directory() {
            // The change time stays, or `tar` would report that its own listing has changed the directory.
            let changed = self.last_change();
            self.adopt_time(time);
            self.extend(|extension| extension.changed = Some(changed));
        } else if seconds(time) > self.store_time().seconds() {
            self.extend(|extension| extension.headers = None);
            if change == TimeChange::Written {
                self.adopt_time(time);
            }
        }
        self.extend(|extension| extension.store_time = Some(StoreTime::reported(time)));
    }

    /// Records the time of a file's object. Any fingerprint but an ETag already includes it.
    pub(crate) fn set_store_time(&mut self, time: StoreTime) {
        let time = self.has_etag().then_some(time);
        self.extend(|extension| extension.store_time = time);
    }

    /// Prepares for a user's change of the modification time, after which it no longer implies the store's.
    pub(crate) fn detach_time(&mut self) {
        if self.has_etag() && self.has_loaded_time() {
            self.set_store_time(self.store_time());
        }
        self.extend(|extension| extension.follows_time = false);
    }

    fn adopt_time(&mut self, time: UnixMs) {
        let follows_time = self.has_loaded_time();
        self.touch(time);
        self.extend(|extension| extension.follows_time = follows_time);
    }

    fn time_change_to(&self, time: UnixMs) -> Option<TimeChange> {
        if self.is_directory() {
            let known = if self.has_loaded_time() { self.modified } else { self.modified.max(self.last_change()) };
            return (self.is_undated() || seconds(time) > seconds(known)).then_some(TimeChange::Written);
        }
        if !self.has_etag() {
            return None;
        }
        let known = self.store_time();
        let is_later = seconds(time) > known.seconds();
        let distance = seconds(time).abs_diff(known.seconds());
        match known {
            StoreTime::Reported(_) => is_later.then_some(TimeChange::Written),
            StoreTime::Estimated(_) if is_later && distance > self.skew_seconds() => Some(TimeChange::Written),
            // The time is earlier if the store's clock is behind, or if it dates a multipart upload by its start.
            StoreTime::Estimated(_) => (is_later || distance > SKEW_SECONDS).then_some(TimeChange::Corrected),
        }
    }

    fn skew_seconds(&self) -> u64 {
        let is_time_set = self.extension().accessed.is_some()
            || seconds(self.modified).abs_diff(seconds(self.last_change())) > SKEW_SECONDS;
        match self.extension().store_time {
            _ if !is_time_set => SKEW_SECONDS,
            Some(_) => SET_TIME_SKEW_SECONDS,
            // An earlier release may have uploaded or renamed the file at any later time.
            None => u64::MAX,
        }
    }

    /// Returns the recorded time. Without one, the inode is as it was loaded, or an earlier release wrote it.
    fn store_time(&self) -> StoreTime {
        match self.extension().store_time {
            Some(time) => time,
            None if self.has_loaded_time() => StoreTime::reported(self.modified),
            None => StoreTime::estimated(self.last_change()),
        }
    }

    fn last_change(&self) -> UnixMs {
        self.extension().changed.unwrap_or(self.modified)
    }

    fn has_etag(&self) -> bool {
        self.file().is_some_and(|file| matches!(file.fingerprint, Some(Fingerprint::Etag(_))))
    }
}

impl Step<'_, '_> {
    /// Returns whether the feature level is at least [`LEVEL_STORE_TIMES`].
    pub fn has_store_times(&self) -> bool {
        self.counters.rules >= LEVEL_STORE_TIMES
    }

    /// Returns whether the feature level is at least [`LEVEL_KEY_TIMES`].
    pub fn has_key_times(&self) -> bool {
        self.counters.rules >= LEVEL_KEY_TIMES
    }

    /// Applies a time that the store reported. A directory's first time also replaces the time of its load as the
    /// change time.
    pub fn follow_time(&mut self, target: &ResolvedInode, time: UnixMs) -> Result<(), StoreError> {
        let has_key_times = self.has_key_times();
        self.edit(target, |inode| {
            let is_first = has_key_times && inode.is_undated() && inode.extension().changed.is_none();
            inode.follow_time(time);
            if is_first {
                inode.extend(|extension| extension.changed = None);
            }
        })
    }

    /// Dates the directory `resolved` after a load has added names to it. `resolved` has its state from before the load.
    ///
    /// If the directory was fully loaded, another program has created the names. Programs that cache a listing notice
    /// that only by the directory's times, so both move, even if the store reports no later time.
    pub fn date_new_names(&mut self, resolved: &Resolved, newest: Option<UnixMs>) -> Result<(), StoreError> {
        self.date_directories(resolved, newest)?;
        let before = resolved.last();
        if !self.has_key_times() || !before.inode.directory().is_some_and(|directory| directory.loaded) {
            return Ok(());
        }
        let next = UnixMs(before.inode.modified.0.saturating_add(1));
        self.edit_attributes(before, |inode| inode.adopt_time(inode.modified.max(newest.unwrap_or(next)).max(next)))
    }

    /// Records the time of a file's new object: the one that the store `reported`, or else the current time.
    pub fn record_store_time(&mut self, file: &ResolvedInode, reported: Option<UnixMs>) -> Result<(), StoreError> {
        if !self.has_store_times() {
            return Ok(());
        }
        let time = reported.map_or(StoreTime::estimated(self.wall), StoreTime::reported);
        self.edit(file, |inode| inode.set_store_time(time))
    }

    /// Passes the time of another program's object up through the directories of `resolved`, as far as it is news.
    pub fn date_directories(&mut self, resolved: &Resolved, time: Option<UnixMs>) -> Result<(), StoreError> {
        let Some(time) = time.filter(|_| self.has_store_times() && !resolved.mount.has_modes()) else { return Ok(()) };
        for directory in resolved.spots.iter().rev().filter(|it| it.inode.is_directory()) {
            if directory.mount != resolved.mount.id || directory.inode.time_change_to(time).is_none() {
                break;
            }
            self.follow_time(directory, time)?;
        }
        Ok(())
    }
}

pub(crate) fn from_nanoseconds(time_ns: i128) -> Option<UnixMs> {
    i64::try_from(time_ns.div_euclid(1_000_000)).ok().map(UnixMs)
}

fn seconds(time: UnixMs) -> i64 {
    time.0.div_euclid(1_000)
}
