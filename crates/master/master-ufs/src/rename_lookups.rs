//! Passes the lookups that precede the rename of a file to its listing step, which then need not repeat them.
//!
//! Only requests that were sent during the call count, and their results end with it.

use crate::stores::Stores;
use meta::{ResolvedInode, TreeOperation};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use types::MountId;
use ufs::ObjectVersion;

/// The store's responses about both keys of one rename.
pub struct RenameLookups {
    source: ResolvedInode,
    target_key: String,
    source_version: OnceLock<ObjectVersion>,
    is_target_absent: AtomicBool,
}

impl RenameLookups {
    pub(crate) fn source_version(&self) -> Option<&ObjectVersion> {
        self.source_version.get()
    }

    pub(crate) fn is_target_absent(&self) -> bool {
        self.is_target_absent.load(Ordering::SeqCst)
    }

    pub(crate) fn record_target(&self, is_absent: bool) {
        self.is_target_absent.store(is_absent, Ordering::SeqCst);
    }
}

/// The lookups of the renames whose callers are waiting.
#[derive(Default)]
pub(crate) struct PendingRenames(Mutex<Vec<Weak<RenameLookups>>>);

impl PendingRenames {
    pub fn with_target(&self, mount: MountId, key: &str) -> Vec<Arc<RenameLookups>> {
        let renames = self.0.lock();
        renames.iter().filter_map(Weak::upgrade).filter(|it| it.source.mount == mount && it.target_key == key).collect()
    }
}

impl Stores {
    /// Records the result of each [`Stores::stat`] of the target that starts from now on, until the returned value is
    /// dropped. Returns `None` unless the store renames by copying.
    pub fn watch_rename(&self, source: &ResolvedInode, target_key: &str) -> Option<Arc<RenameLookups>> {
        if self.get(source.mount).ok()?.capabilities().rename {
            return None;
        }
        let lookups = Arc::new(RenameLookups {
            source: source.clone(),
            target_key: target_key.to_owned(),
            source_version: OnceLock::new(),
            is_target_absent: AtomicBool::new(false),
        });
        let mut renames = self.renames.0.lock();
        renames.retain(|rename| rename.strong_count() > 0);
        renames.push(Arc::downgrade(&lookups));
        Some(lookups)
    }

    /// Looks up the source of a rename. After a failure, the listing step repeats the request and reports the error.
    pub async fn look_up_source(&self, lookups: &RenameLookups) {
        let Ok(store) = self.get(lookups.source.mount) else { return };
        if let Ok(Some(version)) = store.stat_version(&lookups.source.key).await {
            lookups.source_version.set(version).ok();
        }
    }

    /// Returns the lookups that preceded a rename, unless its file has changed since.
    pub(crate) fn lookups_of(&self, mount: MountId, tree: &TreeOperation) -> Option<Arc<RenameLookups>> {
        let candidates = self.renames.with_target(mount, &tree.target()?.key);
        // The lookups of another call may be older than this call.
        let [lookups] = candidates.as_slice() else { return None };
        let current = self.shared.read_any(|read| meta::by_inode(read, tree.inode)).ok()??.spot;
        (current.path == lookups.source.path && current.inode == lookups.source.inode).then(|| Arc::clone(lookups))
    }
}
