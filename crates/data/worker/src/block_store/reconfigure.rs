//! Adds, removes and resizes storage directories while the worker serves requests.
//!
//! New directories are opened first, so a change applies completely or not at all. [`BlockStore::run_migrations`]
//! drains removed directories, which are released only when empty.

use super::batches::BLOCKS_PER_HOLD;
use super::io::DirectoryLock;
use super::layout::Dir;
use super::open::{lock_directory, too_many_directories};
use super::scan::{Scan, scan};
use super::{BlockStore, CurrentCopy, DIRECTORIES_MAX, Inner, RateLimit, State, siblings};
use crate::config::DirectoryConfig;
use crate::error::WorkerError;
use parking_lot::MutexGuard;
use std::sync::atomic::Ordering;
use tier::{Directory, DirectorySpec, DirectoryState, DrainStatus, Settings, Tiers};
use tracing::{info, warn};
use types::{DirIndex, size};

/// A directory that was opened and is not in use yet.
struct OpenedDirectory<'a> {
    config: &'a DirectoryConfig,
    lock: DirectoryLock,
    scan: Scan,
}

impl BlockStore {
    /// Applies changed settings: opens new directories, starts draining removed ones and resizes the rest. A directory
    /// that has failed or was deleted, and is still configured, is tried again. Returns one sentence per change.
    ///
    /// Fails without applying any setting if a new directory is unusable. Blocking; costs as much as opening the new
    /// directories.
    pub fn reconfigure(
        &self,
        configured: &[DirectoryConfig],
        settings: Settings,
        migration_rate: RateLimit,
    ) -> Result<Vec<String>, WorkerError> {
        let inner = &self.inner;
        let _guard = inner.reconfigure_lock.lock();
        // Idle directories and open packs give no error that would reveal a deletion. A closed one's disk may hang.
        for directory in inner.existing_directories().into_iter().filter(Directory::is_writable) {
            inner.abandon_if_deleted(directory.spec.index);
        }
        let existing = inner.existing_directories();
        let opened = inner.open_missing(configured, &existing)?;
        let first_free = inner.dirs.iter().take_while(|dir| dir.get().is_some()).count();
        if first_free + opened.len() > DIRECTORIES_MAX {
            return Err(too_many_directories());
        }
        // Add the new directories to the worker's directory list on disk before they hold any blocks, so that a restart
        // after a crash knows about them.
        inner.write_siblings(&opened.iter().map(|opened| opened.config).collect::<Vec<_>>());
        // Hold the lock, because `save_identity` may be updating the directories concurrently.
        let identity = inner.identity.lock();
        for OpenedDirectory { config, .. } in &opened {
            Dir::new(DirIndex(0), config.path.clone()).set_identity(inner.io.as_ref(), &identity)?;
        }

        let mut state = inner.state.lock();
        let mut changes = Vec::new();
        for directory in &existing {
            let path = &inner.dir(directory.spec.index).root;
            let config = configured.iter().find(|config| config.path == *path);
            let is_replaced = opened.iter().any(|opened| opened.config.path == *path);
            let changed = reconfigure_directory(&mut state.tiers, directory, config, is_replaced);
            changes.extend(changed.into_iter().map(|description| format!("{} {description}", path.display())));
        }
        for (opened, index) in opened.into_iter().zip(first_free..) {
            let index = DirIndex(u16::try_from(index).expect("the index is below DIRECTORIES_MAX"));
            changes.push(inner.add_directory(&mut state, opened, index));
        }
        let old_rate = std::mem::replace(&mut *inner.migration_rate.lock(), migration_rate);
        if state.tiers.update_settings(settings) || old_rate != migration_rate {
            changes.push("settings common to all directories changed".to_owned());
        }
        drop(state);
        changes.iter().for_each(|change| info!(change, "applied a settings change"));
        inner.wake.notify_one();
        Ok(changes)
    }

    /// Returns the progress of draining `dir`.
    pub fn drain_status(&self, dir: DirIndex) -> DrainStatus {
        self.inner.state.lock().tiers.drain_status(dir)
    }
}

/// Applies the new configuration of an existing directory, or its removal if `config` is `None`. Returns the changes.
///
/// `is_replaced` means that the directory was abandoned and has been reopened under a new index.
fn reconfigure_directory(
    tiers: &mut Tiers,
    directory: &Directory,
    config: Option<&DirectoryConfig>,
    is_replaced: bool,
) -> Vec<String> {
    let index = directory.spec.index;
    let mut changes = Vec::new();
    match config {
        Some(_) if is_replaced => tiers.retire(index),
        Some(_) if directory.is_lost() => {}
        Some(config) => {
            changes.extend(differences(directory, &config.spec(index)));
            tiers.reconfigure_directory(config.spec(index));
            // The disk may have recovered. If not, the next write closes the directory again.
            if directory.shut.as_ref().is_some_and(|reason| !reason.may_pass) {
                tiers.set_read_only(index, None);
                changes.push("accepts writes again".to_owned());
            }
        }
        None if directory.standing == DirectoryState::InUse => {
            tiers.retire(index);
            let description = if directory.is_lost() { "it was already abandoned" } else { "draining it" };
            changes.push(format!("was removed from the settings: {description}"));
        }
        None => {}
    }
    changes
}

/// Describes how `new` differs from a directory's current configuration.
fn differences(directory: &Directory, new: &DirectorySpec) -> Vec<String> {
    let old = &directory.spec;
    let is_restored = directory.standing == DirectoryState::Retiring;
    let mut changes = Vec::new();
    if is_restored {
        changes.push("is configured again: draining stopped".to_owned());
    } else if old.capacity_bytes != new.capacity_bytes {
        changes.push(format!("now has a quota of {} (was {})", size(new.capacity_bytes), size(old.capacity_bytes)));
    }
    if old.tier != new.tier {
        changes.push(format!("is now in {} (was {})", new.tier, old.tier));
    }
    if old.medium != new.medium {
        changes.push(format!("is now {} (was {})", new.medium.name(), old.medium.name()));
    }
    if old.watermarks != new.watermarks && !is_restored {
        changes.push("has new watermarks".to_owned());
    }
    changes
}

impl Inner {
    pub(super) fn existing_directories(&self) -> Vec<Directory> {
        self.state.lock().tiers.directories().filter(|dir| !dir.is_removed()).cloned().collect()
    }

    /// Opens the `configured` directories that are not in use. If a previously abandoned one fails again, the error is
    /// only logged.
    fn open_missing<'a>(
        &self,
        configured: &'a [DirectoryConfig],
        existing: &[Directory],
    ) -> Result<Vec<OpenedDirectory<'a>>, WorkerError> {
        let mut opened = Vec::new();
        for (n, config) in configured.iter().enumerate() {
            let path = config.path.display();
            if configured[..n].iter().any(|earlier| earlier.path == config.path) {
                return Err(WorkerError::Layout {
                    why: format!("storage directory {path} is configured twice; list it once"),
                });
            }
            match existing.iter().find(|dir| self.dir(dir.spec.index).root == config.path) {
                None => opened.push(self.open_new(config)?),
                Some(directory) if directory.is_lost() => {
                    self.locks.lock().remove(&directory.spec.index);
                    match self.open_new(config) {
                        Ok(reopened) => opened.push(reopened),
                        Err(error) => {
                            warn!(dir = %path, error = %error.sentence(), "storage directory is still unusable")
                        }
                    }
                }
                Some(_) => {}
            }
        }
        Ok(opened)
    }

    /// Locks a directory for this worker and scans its blocks.
    fn open_new<'a>(&self, config: &'a DirectoryConfig) -> Result<OpenedDirectory<'a>, WorkerError> {
        let io = self.io.as_ref();
        let dir = Dir::new(DirIndex(0), config.path.clone());
        let lock = lock_directory(io, &dir)?;
        let identity = *self.identity.lock();
        if dir.identity(io)?.is_some_and(|owner| !owner.is_same_worker(&identity)) {
            return Err(WorkerError::Layout {
                why: format!(
                    "storage directory {} belongs to another worker or cluster; give this worker only its own directories, or \
                     empty that one",
                    dir.root.display()
                ),
            });
        }
        let mut scanned = scan(io, &dir)?;
        self.check_history(&dir, &scanned)?;
        scanned.blocks.sort_by_key(|block| block.copy.serial);
        Ok(OpenedDirectory { config, lock, scan: scanned })
    }

    /// Puts an opened directory and its blocks into use. Returns a description of the change.
    fn add_directory(&self, state: &mut MutexGuard<'_, State>, opened: OpenedDirectory<'_>, index: DirIndex) -> String {
        let OpenedDirectory { config, lock, scan: Scan { blocks, packs, serial_max, damaged, quarantined, .. } } =
            opened;
        let dir = self.dirs[usize::from(index.0)].get_or_init(|| Dir::new(index, config.path.clone()));
        // Compaction would mistake the blocks of later batches for removed ones.
        let _guard = dir.disk.maintenance_lock.try_lock();
        self.locks.lock().insert(index, lock);
        self.serial.fetch_max(serial_max + 1, Ordering::Relaxed);
        self.metrics.damaged_blocks.inc_by(damaged);
        state.tiers.add_directory(config.spec(index));
        state.read_failures.push(0);
        state.packs.insert(index, packs);
        let contents = if blocks.is_empty() { String::new() } else { format!(", with {} blocks in it", blocks.len()) };
        for (position, block) in blocks.into_iter().enumerate() {
            if (position + 1).is_multiple_of(BLOCKS_PER_HOLD) {
                self.state.bump(state);
            }
            // The files of a directory that was abandoned meanwhile must not be deleted as duplicates.
            if state.tiers.directory(index).is_none_or(Directory::is_lost) {
                break;
            }
            state.changed.insert(block.copy.block);
            state.corrupt.remove(block.copy.block, 0..u32::MAX);
            let namespace = self.metrics.spaces.index_of(block.mount);
            if !state.adopt(dir, block, namespace) {
                state.discard_duplicate(
                    dir,
                    block.copy.block,
                    CurrentCopy { serial: block.copy.serial, slot: block.slot },
                );
            }
        }
        state.corrupt.add_quarantined(quarantined, &self.blocks);
        let (medium, quota) = (config.medium.name(), size(config.quota_bytes));
        format!("{} was added: {medium}, {quota}{contents}", config.path.display())
    }

    /// Releases the directories that have been drained.
    pub(super) fn release_drained(&self) {
        // A concurrent reconfiguration may put one of them back into use.
        let Some(_guard) = self.reconfigure_lock.try_lock() else { return };
        let drained: Vec<Directory> = {
            let mut state = self.state.lock();
            let is_clean = |dir: &DirIndex| state.trash.get(dir).is_none_or(Vec::is_empty);
            let clean: Vec<DirIndex> = state.tiers.drained_directories().into_iter().filter(is_clean).collect();
            clean.iter().for_each(|dir| state.tiers.finish_retirement(*dir));
            clean.iter().filter_map(|dir| state.tiers.directory(*dir)).cloned().collect()
        };
        if drained.is_empty() {
            return;
        }
        self.write_siblings(&[]);
        for directory in drained {
            let (index, root) = (directory.spec.index, &self.dir(directory.spec.index).root);
            // An abandoned directory is left untouched for manual recovery.
            let names = if directory.lost.is_some() { &[][..] } else { &["identity.json", siblings::NAME][..] };
            for path in names.iter().map(|name| root.join(name)) {
                if let Err(error) = self.io.remove(&path) {
                    warn!(file = %path.display(), %error, "cannot delete an ownership file of a drained directory");
                }
            }
            self.locks.lock().remove(&index);
            info!(dir = %root.display(), "storage directory is empty and no longer used");
        }
    }
}
