//! The mounted under stores, opened on first use and cached until the mount table changes.

use super::opener::Opener;
use crate::ledger::Ledger;
use crate::rename_lookups::PendingRenames;
use crate::shared_directory::SharedDirectory;
use hashbrown::HashMap;
use master_shared::Shared;
use master_shared::error::Error;
use master_shared::ufs_task::TaskError;
use meta::{Mount, StoreCapabilities};
use parking_lot::Mutex;
use rpc::ClusterKey;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use types::{ErrorKind, Monotonic, MountId, Quirks, Reason, Secret};
use ufs::{LayerOptions, LocalStore, Reachability, StoreUri, UfsError, UnderStore, UploadRecorder};

/// Context under which a mount's secrets are sealed at rest.
pub const SECRET_CONTEXT: &str = "mount-secret";

pub struct Stores {
    pub(super) shared: Arc<Shared>,
    key: Arc<ClusterKey>,
    ledger: Arc<Ledger>,
    open: Mutex<HashMap<MountId, OpenStore>>,
    pub(crate) renames: PendingRenames,
}

#[derive(Clone)]
struct OpenStore {
    store: Arc<dyn UnderStore>,
    /// The same store without retries, queues and rate limits.
    direct: Arc<dyn UnderStore>,
    reachability: Arc<Reachability>,
    /// The revision of the mount's settings with which the store was opened. `None` for a store that a test has set.
    revision: Option<u32>,
    directory: Option<Arc<SharedDirectory>>,
}

impl Stores {
    pub fn new(shared: Arc<Shared>, key: Arc<ClusterKey>, ledger: Arc<Ledger>) -> Stores {
        Stores { shared, key, ledger, open: Mutex::default(), renames: PendingRenames::default() }
    }

    /// Clears the cache after the mounts have changed, so that the next task opens its store again.
    pub fn forget(&self) {
        self.open.lock().clear();
    }

    /// Sets the store of a mount, for tests.
    #[cfg(any(test, feature = "test-support"))]
    pub fn put(&self, id: MountId, store: Arc<dyn UnderStore>) {
        let open =
            OpenStore { direct: store.clone(), store, reachability: Arc::default(), revision: None, directory: None };
        self.open.lock().insert(id, open);
    }

    /// Decrypts the secrets of a mount. Fails if they were encrypted with another key file.
    pub fn unseal(&self, mount: &Mount) -> Result<BTreeMap<String, Secret>, TaskError> {
        let open = |(name, sealed): (&String, &Vec<u8>)| {
            let secret = self.key.open(sealed, SECRET_CONTEXT.as_bytes()).map_err(|err| TaskError {
                kind: ErrorKind::Precondition,
                reason: Reason::Other,
                message: format!("cannot decrypt {name} of {}: {err}", mount.path),
            })?;
            Ok((name.clone(), secret))
        };
        mount.secrets.iter().map(open).collect()
    }

    /// Returns the store of a mount, and opens it on first use.
    pub fn get(&self, id: MountId) -> Result<Arc<dyn UnderStore>, TaskError> {
        self.open_store(id).map(|open| open.store)
    }

    /// Like [`Stores::get`], for a request that must not wait behind this master's other requests.
    pub(crate) fn get_direct(&self, id: MountId) -> Result<Arc<dyn UnderStore>, TaskError> {
        self.open_store(id).map(|open| open.direct)
    }

    /// Returns the mount whose store has been silent the longest, if that is at least `duration`. Its silence then
    /// counts from the next request.
    pub(crate) fn take_silent(&self, duration: Duration) -> Option<MountId> {
        let stores = self.open.lock();
        let (since, id) =
            stores.iter().filter_map(|(id, open)| Some((open.reachability.silent_since()?, *id))).min()?;
        if self.shared.clock.monotonic() - since < duration {
            return None;
        }
        stores.get(&id)?.reachability.record_response();
        Some(id)
    }

    /// Returns whether a store has answered a lookup or listing since `since`, and has left none unanswered for
    /// `latency_max`. Time in this master's own queues does not count.
    pub fn is_responsive(&self, id: MountId, since: Monotonic, latency_max: Duration) -> bool {
        let now = self.shared.clock.monotonic();
        self.open.lock().get(&id).is_some_and(|OpenStore { reachability, .. }| {
            reachability.last_answered_query() >= Some(since)
                && reachability.oldest_open_query().is_none_or(|sent| now < sent + latency_max)
        })
    }

    /// Returns the mounts whose stores are open, in order.
    pub fn open_mounts(&self) -> Vec<MountId> {
        let mut mounts: Vec<MountId> = self.open.lock().keys().copied().collect();
        mounts.sort_unstable();
        mounts
    }

    /// Returns the capabilities to record for a mount, or `None` if its store cannot be opened.
    pub fn capabilities(&self, id: MountId) -> Option<StoreCapabilities> {
        let OpenStore { store, revision, .. } = self.open_store(id).ok()?;
        Some(StoreCapabilities {
            revision: revision?,
            has_modes: store.capabilities().modes,
            is_remote: StoreUri::parse(store.uri()).ok()?.scheme.is_remote(),
            quirks: store.learned_quirks().map_or(Quirks::NONE, ufs::LearnedQuirks::get),
        })
    }

    /// Returns the identity of a local store's directory, if this master uses it and the namespace records another.
    pub fn unrecorded_directory(&self, id: MountId) -> Result<Option<u64>, Error> {
        let directory = self.open.lock().get(&id).and_then(|open| open.directory.clone());
        directory.map_or(Ok(None), |directory| directory.unrecorded())
    }

    /// Returns the recorded quirks of a mount, and those that this master has yet to record.
    pub fn quirks(&self, mount: &Mount) -> Quirks {
        let recorded = mount.store_capabilities();
        let stores = self.open.lock();
        let open = stores.get(&mount.id).filter(|open| open.revision == Some(recorded.revision));
        let learned = open.and_then(|open| open.store.learned_quirks());
        recorded.quirks.union(learned.map_or(Quirks::NONE, ufs::LearnedQuirks::get))
    }

    /// Adds quirks that another server has learned, unless the mount's settings have another revision.
    pub fn add_quirks(&self, id: MountId, revision: u32, quirks: Quirks) {
        if let Ok(open) = self.open_store(id)
            && open.revision == Some(revision)
            && let Some(learned) = open.store.learned_quirks()
        {
            learned.add(quirks);
        }
    }

    fn open_store(&self, id: MountId) -> Result<OpenStore, TaskError> {
        // The lock is held throughout, so that a store opened with old settings is not cached after `forget`.
        let mut open = self.open.lock();
        if let Some(store) = open.get(&id) {
            return Ok(store.clone());
        }
        let mount = self
            .shared
            .read_any(|read| meta::mount(read, id))
            .map_err(|err| TaskError { kind: err.kind(), reason: err.reason(), message: err.to_string() })?
            .ok_or_else(|| TaskError {
                kind: ErrorKind::NotFound,
                reason: Reason::Other,
                message: format!("{id} is no longer mounted"),
            })?;
        let opener = Opener { clock: self.shared.clock.clone(), entropy: self.shared.entropy.clone() };
        let directory = SharedDirectory::of(&self.shared, &mount).map(Arc::new);
        let store: Arc<dyn UnderStore> = match &directory {
            Some(guard) => Arc::new(LocalStore::guarded(&guard.directory, guard.clone())),
            None => ufs::open(&mount.uri, &mount.properties, &self.unseal(&mount)?).map_err(store_error)?,
        };
        let recorded = mount.store_capabilities();
        if let Some(learned) = store.learned_quirks() {
            learned.add(recorded.quirks);
        }
        let meter = self.ledger.meter(&self.shared, id);
        let options = LayerOptions {
            calls_max: self.shared.config.store_calls_max,
            streams_max: self.shared.config.store_calls_max,
            limit_setting: Some("goosefs.master.ufs.request.concurrency"),
            copy_log: Some(Arc::new(UploadRecorder::new(self.copy_records_dir(), id))),
            ..LayerOptions::default()
        };
        let layered =
            opener.layered(store.clone(), options).metered(meter).rate_limited(self.shared.rates.limits.clone(), id);
        let reachability = Arc::clone(layered.reachability());
        let store = OpenStore {
            store: Arc::new(layered),
            direct: store,
            reachability,
            revision: Some(recorded.revision),
            directory,
        };
        open.insert(id, store.clone());
        Ok(store)
    }
}

/// Converts an under-store error to a task error.
pub fn store_error(err: UfsError) -> TaskError {
    TaskError { kind: err.kind(), reason: err.reason(), message: err.to_string() }
}
