//! Passes the lookups of a rename to its later steps, which then need not repeat them.
//!
//! Only requests that were sent during the call count, and their results end with it.

use crate::stores::Stores;
use crate::tasks::lookup::folder_marker;
use meta::{Read, ReservedKeys, ResolvedInode, StoreError, TreeOperation};
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;
use types::{InodeId, Monotonic, MountId, PersistenceState};
use ufs::{CopySource, Key, ObjectVersion, VERSION_BATCH_MAX, VersionPage};

/// A directory with more known entries is not listed ahead. Its rename would hardly notice one round trip.
const SNAPSHOT_INODES_MAX: usize = 256;

/// The store's responses about both names of one rename.
pub struct RenameLookups {
    source: ResolvedInode,
    /// The source and the inodes below it, before the first request. `None` if their objects may be changing.
    snapshot: Option<Vec<ResolvedInode>>,
    /// Without a trailing slash.
    target_key: String,
    file: Response<CopySource>,
    directory: Response<FirstListing>,
    is_target_absent: Response<bool>,
}

/// The first page of a directory's objects, as the store has listed it.
#[derive(Clone)]
pub(crate) struct FirstListing {
    pub page: VersionPage,
    pub folder_marker: Option<ObjectVersion>,
}

/// The responses that a step may use instead of its own requests.
#[derive(Default)]
pub(crate) struct KnownResponses {
    pub file: Option<CopySource>,
    pub directory: Option<FirstListing>,
    pub is_target_absent: bool,
}

/// The latest response to one question, and the time of its arrival.
struct Response<T>(Mutex<Option<(T, Monotonic)>>);

impl<T: Clone> Response<T> {
    fn none() -> Response<T> {
        Response(Mutex::new(None))
    }

    fn record(&self, value: T, now: Monotonic) {
        *self.0.lock() = Some((value, now));
    }

    fn recent(&self, now: Monotonic, age_max: Duration) -> Option<T> {
        self.0.lock().as_ref().filter(|(_, arrived)| now <= *arrived + age_max).map(|(value, _)| value.clone())
    }
}

impl RenameLookups {
    pub(crate) fn record_target(&self, is_absent: bool, now: Monotonic) {
        self.is_target_absent.record(is_absent, now);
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
            snapshot: self.settled_snapshot(source),
            target_key: target_key.to_owned(),
            file: Response::none(),
            directory: Response::none(),
            is_target_absent: Response::none(),
        });
        let mut renames = self.renames.0.lock();
        renames.retain(|rename| rename.strong_count() > 0);
        renames.push(Arc::downgrade(&lookups));
        Some(lookups)
    }

    /// Looks up or lists the source of a rename. After a failure, the listing step repeats the request and reports the
    /// error.
    pub async fn look_up_source(&self, lookups: &RenameLookups) {
        let Ok(store) = self.get(lookups.source.mount) else { return };
        let Ok(key) = Key::parse(&lookups.source.key) else { return };
        if lookups.snapshot.is_none() {
            return;
        }
        if key.is_dir() {
            let listing = store.list_versions(&key, None, VERSION_BATCH_MAX);
            if let (Ok(page), Ok(folder_marker)) = futures::join!(listing, folder_marker(&*store, key.as_str())) {
                lookups.directory.record(FirstListing { page, folder_marker }, self.shared.clock.monotonic());
            }
        } else if let Ok(Some(file)) = store.stat_copy_source(key.as_str()).await {
            lookups.file.record(file, self.shared.clock.monotonic());
        }
    }

    /// Keeps the listing step's own lookup of a file for the copy.
    pub(crate) fn record_source(&self, mount: MountId, tree: &TreeOperation, file: &CopySource) {
        if let Some(lookups) = self.lookups_of(mount, tree) {
            lookups.file.record(file.clone(), self.shared.clock.monotonic());
        }
    }

    /// Returns the recent responses of a rename's call. Those about its source count only if no inode there has changed
    /// since, because the requests may have preceded the intent that keeps other changes out.
    pub(crate) fn known_responses(&self, mount: MountId, tree: &TreeOperation) -> KnownResponses {
        let Some(lookups) = self.lookups_of(mount, tree) else { return KnownResponses::default() };
        let current = self.shared.read_any(|read| snapshot(read, tree.inode)).ok().flatten();
        let is_unchanged = current.zip(lookups.snapshot.as_ref()).is_some_and(|(current, earlier)| {
            current.iter().map(|it| (&it.path, &it.inode)).eq(earlier.iter().map(|it| (&it.path, &it.inode)))
        });
        let now = self.shared.clock.monotonic();
        let age_max = self.shared.config.reuse_windows.same_rename;
        KnownResponses {
            file: lookups.file.recent(now, age_max).filter(|_| is_unchanged),
            directory: lookups.directory.recent(now, age_max).filter(|_| is_unchanged),
            is_target_absent: lookups.is_target_absent.recent(now, age_max) == Some(true),
        }
    }

    fn lookups_of(&self, mount: MountId, tree: &TreeOperation) -> Option<Arc<RenameLookups>> {
        let candidates = self.renames.with_target(mount, tree.target()?.key.trim_end_matches('/'));
        // The lookups of another call may be older than this call.
        let [lookups] = candidates.as_slice() else { return None };
        (lookups.source.inode.id == tree.inode && lookups.source.path == tree.source.path).then(|| Arc::clone(lookups))
    }

    /// Takes a snapshot of `source`, unless GooseFS could change one of its objects without changing an inode.
    fn settled_snapshot(&self, source: &ResolvedInode) -> Option<Vec<ResolvedInode>> {
        if self.shared.uploads.lock().may_complete(source.mount, &source.key, self.shared.clock.monotonic()) {
            return None;
        }
        let take = |read: &dyn Read| {
            let reserved = ReservedKeys::among(&self.shared.intents(read)?, source.mount);
            let is_settled = |entry: &ResolvedInode| {
                entry.inode.file().is_none_or(|file| file.complete && file.persistence == PersistenceState::Persisted)
                    && !reserved.covers(&entry.key)
            };
            let is_source = |entry: &ResolvedInode| entry.path == source.path;
            let inodes = snapshot(read, source.inode.id)?;
            Ok(inodes.filter(|inodes| inodes.first().is_some_and(is_source) && inodes.iter().all(is_settled)))
        };
        self.shared.read_any(take).ok().flatten()
    }
}

/// Returns an inode and all inodes below it, or `None` if there are too many.
fn snapshot(read: &dyn Read, top: InodeId) -> Result<Option<Vec<ResolvedInode>>, StoreError> {
    let mut pending = Vec::from_iter(meta::by_inode(read, top)?);
    let mut inodes = Vec::new();
    while let Some(status) = pending.pop() {
        if status.spot.inode.is_directory() {
            pending.extend(meta::entries_from(read, &status, "", SNAPSHOT_INODES_MAX)?);
        }
        inodes.push(status.spot);
        if inodes.len() + pending.len() > SNAPSHOT_INODES_MAX {
            return Ok(None);
        }
    }
    Ok(Some(inodes))
}
