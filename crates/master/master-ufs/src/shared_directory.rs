//! Keeps a master from using a directory of its own in place of a local store that the other masters share.
//!
//! Its listings would look like deletions, and the namespace would forget every file. Neither of two signs suffices
//! alone: the identity of a directory changes when it is copied or seen through another file system, and other
//! programs may remove all known entries. A directory is therefore refused only if it shows both.

use master_shared::Shared;
use master_shared::error::Error;
use meta::{Caller, Inode, Mount, Read, StoreError};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::UNIX_EPOCH;
use types::{GfsPath, Name};
use ufs::{DirectoryGuard, Marker};

/// The number of entries of the store's root that are looked for.
const ENTRIES_MAX: usize = 1_000;

pub(crate) struct SharedDirectory {
    shared: Arc<Shared>,
    mount_path: GfsPath,
    pub directory: PathBuf,
    /// The identity of this master's directory, once it is known to be the store.
    accepted: OnceLock<u64>,
}

impl SharedDirectory {
    /// Returns `None` unless the store is a local directory, and other masters must see it too.
    pub fn of(shared: &Arc<Shared>, mount: &Mount) -> Option<SharedDirectory> {
        let directory = Marker::directory_of(&mount.uri).filter(|_| shared.config.has_peers())?;
        let mount_path = mount.path.clone();
        Some(SharedDirectory { shared: Arc::clone(shared), mount_path, directory, accepted: OnceLock::new() })
    }

    /// Returns the identity of the accepted directory, unless it is the recorded one.
    pub fn unrecorded(&self) -> Result<Option<u64>, Error> {
        let Some(&identity) = self.accepted.get() else { return Ok(None) };
        Ok((self.recorded()? != Some(identity)).then_some(identity))
    }

    fn recorded(&self) -> Result<Option<u64>, Error> {
        let root = self.shared.read_any(|read| meta::status(read, &Caller::system(), &self.mount_path))?;
        Ok(root.ok().and_then(|root| root.spot.inode.extension().store_directory))
    }

    /// Accepts the directory if it can. Returns an entry that it lacks, if it must be refused.
    fn compare(&self, identity: u64) -> Result<Option<Name>, Error> {
        let is_expected = self.recorded()?.is_none_or(|recorded| recorded == identity);
        if !is_expected {
            let names = self.shared.read_any(|read| stored_names(read, &self.mount_path))?;
            // Without a known entry there is nothing to lose yet, and the next call compares again.
            if !names.iter().any(|name| self.directory.join(name.as_str()).symlink_metadata().is_ok()) {
                return Ok(names.into_iter().next());
            }
        }
        self.accepted.get_or_init(|| identity);
        Ok(None)
    }
}

impl DirectoryGuard for SharedDirectory {
    fn check(&self, directory: &Path) -> Result<(), String> {
        if self.accepted.get().is_some() {
            return Ok(());
        }
        // The call itself meets the same error, and reports it.
        let Ok(metadata) = directory.metadata() else { return Ok(()) };
        match self.compare(identity_of(&metadata)).map_err(|error| error.to_string())? {
            None => Ok(()),
            Some(name) => Err(format!(
                "this master sees another directory than the last leader, with none of the entries of {}; mount the \
                 shared file system at that path, or create {name} there if the directory was replaced on purpose",
                self.mount_path
            )),
        }
    }
}

/// Returns the names in the root of a mount that are known to be in its store.
fn stored_names(read: &dyn Read, mount_path: &GfsPath) -> Result<Vec<Name>, StoreError> {
    let Ok(root) = meta::status(read, &Caller::system(), mount_path)? else { return Ok(Vec::new()) };
    let is_stored = |inode: &Inode| {
        let is_mount_point = inode.directory().is_some_and(|directory| directory.mount.is_some());
        inode.is_in_store() && !is_mount_point && !inode.extension().hidden && !inode.extension().presumed
    };
    let entries = meta::children(read, root.spot.inode.id, None, ENTRIES_MAX)?;
    Ok(entries.into_iter().filter(|(_, inode)| is_stored(inode)).map(|(name, _)| name).collect())
}

/// Combines the inode number with the creation time, because the roots of all disks have the same number. The device
/// number would differ between the clients of one export.
fn identity_of(directory: &Metadata) -> u64 {
    let created = directory.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    directory.ino() ^ created.as_secs().rotate_left(32) ^ u64::from(created.subsec_nanos())
}
