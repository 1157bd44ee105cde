//! Decides which changes the guard refuses, without I/O and in bounded memory.
//!
//! - A client that opened an already replaced version may not delete or replace that name until it opens the file
//!   again, or until [`REFUSAL_PERIOD`] after its first refusal.
//! - The process that opened it may not unlink the file or rename over it until that process opens it again.
//! - The second rule also holds for each user of an S3 gateway.

use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::time::Duration;
use types::{FileId, GfsPath, InodeId, Monotonic, RecentMap, UnixMs};

/// At least this many opens are remembered, and at most twice as many.
const REMEMBERED_OPENS: usize = 100_000;
/// Linux repeats a call after `ESTALE` by itself, so a single refusal would go unnoticed.
const REFUSAL_PERIOD: Duration = Duration::from_secs(2);
/// How far the store's clock may be ahead of this host's. Only the rule for a process allows for that.
const CLOCK_SKEW_MS: i64 = 5_000;
/// Stands for the inode of a file that was read without it.
pub(super) const UNKNOWN_INODE: InodeId = InodeId(0);

/// A change of a name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Deletes the file, or renames another one over it.
    Remove { process: Option<u32> },
    /// Replaces or truncates the content.
    Overwrite,
    /// Takes the name only if it is free.
    Create,
    /// Renames the file. This destroys nothing and is never refused: vim would make its backup by copying instead,
    /// and thereby open the current version without showing it.
    Move,
}

/// One generation of a file.
#[derive(Clone, Copy)]
pub(super) struct Version {
    pub mount: i64,
    pub inode: InodeId,
    pub file: FileId,
    /// A hash of the object's fingerprint.
    pub fingerprint: u64,
    /// The store's time of another program's write. `None` for a write through GooseFS, which no open can miss.
    pub written_outside: Option<UnixMs>,
    /// The master has loaded the file under this name, and no client has created, renamed or changed it.
    pub is_as_loaded: bool,
}

/// The state of a guard. The keys are hashes of a path, and for `process_opens` also of a process id or user.
pub(super) struct ServedVersions {
    hasher: RandomState,
    /// The last open of each name, until it has been checked.
    opens: RecentMap<u64, Open>,
    process_opens: RecentMap<u64, Open>,
    unseen: RecentMap<u64, Unseen>,
    /// The names that this client has renamed from or to.
    directories: RecentMap<u64, Directory>,
}

/// The seed of the keys of a directory's entries. It moves with the directory, so a rename changes none of those keys.
#[derive(Clone, Copy)]
struct Directory {
    seed: u64,
    /// The last rename of the directory or an ancestor.
    moved: UnixMs,
}

#[derive(Clone, Copy)]
struct Open {
    mount: i64,
    inode: InodeId,
    file: FileId,
    fingerprint: u64,
    time: UnixMs,
    last_served: UnixMs,
}

/// A version that an open has missed.
#[derive(Clone, Copy)]
struct Unseen {
    file: FileId,
    first_refusal: Option<Monotonic>,
    /// The key of the file's new name. The old name stays guarded, because editors rename a file and then create it.
    moved_to: Option<u64>,
}

impl Default for ServedVersions {
    fn default() -> ServedVersions {
        ServedVersions::new(REMEMBERED_OPENS)
    }
}

impl ServedVersions {
    fn new(capacity: usize) -> ServedVersions {
        ServedVersions {
            hasher: RandomState::new(),
            opens: RecentMap::new(capacity),
            process_opens: RecentMap::new(capacity),
            unseen: RecentMap::new(capacity),
            directories: RecentMap::new(capacity),
        }
    }

    pub fn record_open(&mut self, process: Option<u32>, path: &GfsPath, version: Version, time: UnixMs) {
        let key = self.key(path);
        let open = Open::new(version, time);
        self.unseen.remove(&key);
        self.opens.insert(key, open);
        if let Some(key) = self.process_key(process, path) {
            self.process_opens.insert(key, open);
        }
    }

    pub fn record_user_open(&mut self, user: &str, path: &GfsPath, version: Version, time: UnixMs) {
        self.process_opens.insert(self.user_key(user, path), Open::new(version, time));
    }

    pub fn forget_user_open(&mut self, user: &str, path: &GfsPath) {
        self.process_opens.remove(&self.user_key(user, path));
    }

    pub fn record_user_progress(&mut self, user: &str, path: &GfsPath, last_served: UnixMs) {
        let key = self.user_key(user, path);
        if let Some(open) = self.process_opens.remove(&key) {
            self.process_opens.insert(key, Open { last_served, ..open });
        }
    }

    pub fn user_read_time(&self, user: &str, path: &GfsPath) -> Option<UnixMs> {
        self.process_opens.peek(&self.user_key(user, path)).map(|open| open.last_served)
    }

    pub fn has_user_missed(&self, user: &str, path: &GfsPath, current: Version) -> bool {
        self.process_opens.peek(&self.user_key(user, path)).is_some_and(|open| open.has_missed(current, CLOCK_SKEW_MS))
    }

    /// Moves the records below `from`, if it has any, to `to`.
    pub fn move_entries(&mut self, from: &GfsPath, to: &GfsPath, time: UnixMs) {
        if from == to {
            return;
        }
        let seed = self.directory(from.as_str()).seed;
        let unused = self.hasher.hash_one((seed, from.as_str(), time.0));
        self.directories.insert(self.key(to), Directory { seed, moved: time });
        self.directories.insert(self.key(from), Directory { seed: unused, moved: UnixMs(0) });
    }

    /// Stops guarding a name, except against other processes that have opened it.
    pub fn forget(&mut self, process: Option<u32>, path: &GfsPath) {
        let key = self.key(path);
        self.unseen.remove(&key);
        self.opens.remove(&key);
        if let Some(key) = self.process_key(process, path) {
            self.process_opens.remove(&key);
        }
    }

    /// Extends the protection of an unseen version to its new name.
    pub fn record_rename(&mut self, from: &GfsPath, to: &GfsPath) {
        let old_key = self.key(from);
        let new_key = self.key(to);
        let Some(unseen) = self.unseen.remove(&old_key) else { return };
        if self.was_moved(to, from) {
            let first_refusal = self.unseen.peek(&new_key).and_then(|original| original.first_refusal);
            self.unseen.insert(new_key, Unseen { first_refusal, ..unseen });
        } else {
            self.unseen.insert(old_key, Unseen { moved_to: Some(new_key), ..unseen });
            self.unseen.insert(new_key, unseen);
        }
    }

    /// Returns whether an unseen version was renamed in this way. Renaming it back needs no check.
    pub fn was_moved(&self, from: &GfsPath, to: &GfsPath) -> bool {
        self.unseen.peek(&self.key(from)).is_some_and(|unseen| unseen.moved_to == Some(self.key(to)))
    }

    /// Returns whether the action depends on the current version of `path`.
    pub fn needs_check(&self, path: &GfsPath, action: Action) -> bool {
        let key = self.key(path);
        self.unseen.peek(&key).is_some()
            || (action != Action::Create && self.opens.peek(&key).is_some())
            || self.process_open(path, action).is_some()
    }

    /// Decides an action. `current` is the result of a lookup in the store, which ran during `lookup`.
    pub fn allows(
        &mut self,
        path: &GfsPath,
        action: Action,
        current: Option<Version>,
        lookup: Range<Monotonic>,
    ) -> bool {
        let key = self.key(path);
        let moved = self.parent(path).moved;
        self.observe(key, current, moved);
        if action == Action::Move || (action == Action::Create && current.is_some()) {
            return true;
        }
        if let Some(mut unseen) = self.unseen.remove(&key) {
            // The lookups do not count towards the period, or a slow store would let the kernel's retry through.
            let first_refusal = *unseen.first_refusal.get_or_insert(lookup.end);
            if lookup.start < first_refusal + REFUSAL_PERIOD {
                self.unseen.insert(key, unseen);
                return false;
            }
        }
        if let (Some(open), Some(current)) = (self.process_open(path, action), current)
            && open.after_move(moved).has_missed(current, CLOCK_SKEW_MS)
        {
            return false;
        }
        self.forget(action.process(), path);
        true
    }

    /// Compares the last open of a name with its current version, and drops a finding that no longer applies.
    fn observe(&mut self, key: u64, current: Option<Version>, moved: UnixMs) {
        if let (Some(open), Some(current)) = (self.opens.remove(&key), current)
            && open.after_move(moved).has_missed(current, 0)
        {
            self.unseen.insert(key, Unseen { file: current.file, first_refusal: None, moved_to: None });
        }
        let applies = self.unseen.peek(&key).is_some_and(|unseen| match current {
            Some(current) => current.file == unseen.file,
            None => unseen.moved_to.is_some_and(|new_key| self.unseen.peek(&new_key).is_some()),
        });
        if !applies {
            self.unseen.remove(&key);
        }
    }

    fn process_open(&self, path: &GfsPath, action: Action) -> Option<Open> {
        self.process_opens.peek(&self.process_key(action.process(), path)?).copied()
    }

    fn key(&self, path: &GfsPath) -> u64 {
        self.hasher.hash_one((self.parent(path).seed, path.file_name()))
    }

    fn parent(&self, path: &GfsPath) -> Directory {
        self.directory(path.as_str().rsplit_once('/').map_or("", |(parent, _)| parent))
    }

    fn directory(&self, path: &str) -> Directory {
        path.split('/').skip(1).fold(Directory { seed: 0, moved: UnixMs(0) }, |parent, name| {
            let key = self.hasher.hash_one((parent.seed, name));
            match self.directories.peek(&key) {
                Some(renamed) => Directory { seed: renamed.seed, moved: renamed.moved.max(parent.moved) },
                None => Directory { seed: key, ..parent },
            }
        })
    }

    fn user_key(&self, user: &str, path: &GfsPath) -> u64 {
        self.hasher.hash_one((user, path.as_str()))
    }

    fn process_key(&self, process: Option<u32>, path: &GfsPath) -> Option<u64> {
        process.map(|process| self.hasher.hash_one((process, self.key(path))))
    }
}

impl Action {
    fn process(self) -> Option<u32> {
        match self {
            Action::Remove { process } => process,
            Action::Overwrite | Action::Create | Action::Move => None,
        }
    }
}

impl Open {
    fn new(version: Version, time: UnixMs) -> Open {
        Open {
            mount: version.mount,
            inode: version.inode,
            file: version.file,
            fingerprint: version.fingerprint,
            time,
            last_served: time,
        }
    }

    /// A rename gives each object a new time in a bucket, so any version from before it may be one that the open missed.
    fn after_move(self, moved: UnixMs) -> Open {
        Open { time: self.time.max(moved), ..self }
    }

    /// Returns whether `current` had replaced the opened version by then. Another inode counts only if it may be the
    /// same key, which the master has forgotten and loaded again.
    fn has_missed(self, current: Version, skew_ms: i64) -> bool {
        let may_be_same_key = self.inode == UNKNOWN_INODE || (current.inode.0 > self.inode.0 && current.is_as_loaded);
        (current.inode == self.inode || (may_be_same_key && current.fingerprint != self.fingerprint))
            && current.mount == self.mount
            && current.file != self.file
            && current.written_outside.is_some_and(|written| written.0 <= self.time.0 + skew_ms)
    }
}

#[cfg(test)]
mod tests;
