//! Opens the under store of each mount on first use, with retries, timeouts and limits.
//!
//! Mount descriptions are refreshed from the master periodically. Credentials are never logged.

mod proof;

use crate::error::WorkerError;
use crate::master_client::MasterLink;
use crate::metrics::Metrics;
use crate::mount_info::MountInfo;
use hashbrown::HashMap;
use parking_lot::Mutex;
use proto::admin::StoreLoad;
use proto::internal::MountQuirks;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use types::{Clock, Entropy, Monotonic, MountId};
use ufs::{Key, LayerOptions, Layered, RateLimits, Reachability, UfsError, UnderStore, Verb};

/// How long a mount's settings are cached if no master announces a change.
const SETTINGS_TTL: Duration = Duration::from_secs(30);

/// Opens the store of a mount, without retries or deadlines.
pub type OpenStore = dyn Fn(&MountInfo) -> Result<Arc<dyn UnderStore>, UfsError> + Send + Sync;

/// Opens the under store that a master described.
pub fn open_described(info: &MountInfo) -> Result<Arc<dyn UnderStore>, UfsError> {
    ufs::open(&info.uri, &info.properties, &info.secrets)
}

/// An open under store. Clones share it.
#[derive(Clone)]
pub struct Mounted {
    pub store: Arc<dyn UnderStore>,
    /// The same store, for its flows and for reads with a priority.
    pub layered: Arc<Layered>,
    /// The same store without retries, deadlines and queues, for probes.
    pub(super) direct: Arc<dyn UnderStore>,
    pub(super) reachability: Arc<Reachability>,
    pub(super) info: Arc<MountInfo>,
    /// When a local store was last compared with the leader's.
    compared_at: Arc<Mutex<Option<Monotonic>>>,
    /// The object whose read the store has refused last.
    refused_key: Arc<Mutex<Option<Key>>>,
    fetched_at: Monotonic,
    /// The value of [`Mounts::generation`] before the settings were fetched.
    generation: u64,
}

impl Mounted {
    /// Converts an under-store path as shown to clients (the store's URI, a slash and the key) to its key.
    pub fn key_of(&self, store_path: &str) -> Result<Key, WorkerError> {
        let base = self.info.uri.trim_end_matches('/');
        // The caller's permissions are not checked yet, so the error must not name the store.
        let outside = || {
            WorkerError::Invalid(format!(
                "{store_path:?} is outside the under store; a client must use the under-store path of its own file"
            ))
        };
        let relative = store_path.strip_prefix(base).and_then(|rest| rest.strip_prefix('/')).ok_or_else(outside)?;
        parse_key(relative)
    }

    pub fn read_only(&self) -> bool {
        self.info.read_only
    }

    /// Returns whether a transfer has advanced within `duration`.
    pub(super) fn has_advanced_within(&self, duration: Duration) -> bool {
        [self.layered.downloads(), self.layered.uploads()]
            .iter()
            .any(|flow| flow.silence().is_some_and(|silence| silence < duration))
    }

    fn has_settings_of(&self, info: &MountInfo) -> bool {
        *self.info == MountInfo { quirks: self.info.quirks, ..info.clone() }
    }

    fn adopt_quirks(&self) {
        if let Some(learned) = self.store.learned_quirks() {
            learned.add(self.info.quirks);
        }
    }
}

/// Parses a key from a master or a sidecar.
pub fn parse_key(text: &str) -> Result<Key, WorkerError> {
    Key::parse(text).map_err(|source| WorkerError::InvalidKey { key: text.to_owned(), source })
}

/// The cache of open under stores, by mount.
pub struct Mounts {
    /// The rate limits that the leader announced last.
    pub rates: Arc<RateLimits>,
    link: Arc<MasterLink>,
    opener: Arc<OpenStore>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    options: LayerOptions,
    metrics: Arc<Metrics>,
    open: Mutex<HashMap<MountId, Mounted>>,
    /// Counts invalidations.
    generation: AtomicU64,
}

impl Mounts {
    pub fn new(
        link: Arc<MasterLink>,
        opener: Arc<OpenStore>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        options: LayerOptions,
        metrics: Arc<Metrics>,
    ) -> Mounts {
        let rates = Arc::new(RateLimits::with_coordinator(link.clone()));
        Mounts {
            rates,
            link,
            opener,
            clock,
            entropy,
            options,
            metrics,
            open: Mutex::default(),
            generation: AtomicU64::new(0),
        }
    }

    /// Makes the next use of each mount fetch its settings from the master.
    pub fn invalidate(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns the stores that have learned quirks since the master last described them.
    pub fn unrecorded_quirks(&self) -> Vec<MountQuirks> {
        let report = |(mount, mounted): (&MountId, &Mounted)| {
            let quirks = mounted.store.learned_quirks()?.get();
            let report = MountQuirks { mount: mount.0, revision: mounted.info.revision, quirks: quirks.bits() };
            (quirks != mounted.info.quirks).then_some(report)
        };
        self.open.lock().iter().filter_map(report).collect()
    }

    /// Returns the mounts whose stores have left all requests without a useful response for `duration`.
    pub(super) fn silent_for(&self, duration: Duration) -> Vec<MountId> {
        let now = self.clock.monotonic();
        let is_silent = |mounted: &Mounted| {
            let is_unanswered = mounted.reachability.silent_since().is_some_and(|since| now - since >= duration);
            is_unanswered && !mounted.has_advanced_within(duration)
        };
        self.open.lock().iter().filter(|(_, mounted)| is_silent(mounted)).map(|(mount, _)| *mount).collect()
    }

    /// Returns how long no upload, or no download, of a mount has advanced. Returns `None` if none ever has.
    pub fn silence(&self, mount: MountId, is_upload: bool) -> Option<Duration> {
        let store = Arc::clone(&self.open.lock().get(&mount)?.layered);
        if is_upload { store.uploads() } else { store.downloads() }.silence()
    }

    /// Returns the read requests of each store since the last call.
    pub fn take_loads(&self) -> Vec<StoreLoad> {
        let take = |(mount, mounted): (&MountId, &Mounted)| {
            let load = mounted.layered.metrics().take_read_load();
            StoreLoad { mount: mount.0, reads: load.reads, throttled_reads: load.throttled_reads }
        };
        self.open.lock().iter().map(take).filter(|load| load.reads > 0).collect()
    }

    /// Drops the store of a deleted mount.
    pub(super) fn forget(&self, mount: MountId) {
        self.open.lock().remove(&mount);
    }

    /// Returns the store of a mount. Fails as Unavailable if this worker is cut off from it, so that the client turns to
    /// another worker before it sends data.
    pub async fn get(&self, mount: MountId) -> Result<Mounted, WorkerError> {
        let mounted = self.get_unchecked(mount).await?;
        let Some(failure) = mounted.reachability.refusal() else { return Ok(mounted) };
        // The caller's permissions may not be checked yet, so the error must not name the store.
        Err(WorkerError::StoreOpen { mount: mount.0, source: UfsError::new(Verb::Open, "the store", None, failure) })
    }

    /// Returns the store of a mount. An open store remains in use while no master responds.
    pub(super) async fn get_unchecked(&self, mount: MountId) -> Result<Mounted, WorkerError> {
        let cached = self.open.lock().get(&mount).cloned();
        let now = self.clock.monotonic();
        let generation = self.generation.load(Ordering::Acquire);
        let is_current =
            |mounted: &&Mounted| mounted.generation == generation && now - mounted.fetched_at < SETTINGS_TTL;
        if let Some(mounted) = cached.as_ref().filter(is_current) {
            return Ok(mounted.clone());
        }
        let fetched = self.link.mount(mount).await;
        // Concurrent callers must share one store: it holds the connection pool and the concurrency limits.
        let mut open = self.open.lock();
        let info = match (fetched, open.get(&mount).cloned()) {
            (Ok(info), Some(mounted)) if mounted.has_settings_of(&info) => {
                let mounted = Mounted { info: Arc::new(info), fetched_at: now, generation, ..mounted };
                mounted.adopt_quirks();
                open.insert(mount, mounted.clone());
                return Ok(mounted);
            }
            (Ok(info), _) => info,
            (Err(error), Some(mounted)) if error.kind().is_transient() => {
                tracing::warn!(%mount, %error, "cannot refresh the mount; using its previous under-store settings");
                return Ok(mounted);
            }
            (Err(error), _) => return Err(error),
        };
        let direct = (self.opener)(&info).map_err(|source| WorkerError::StoreOpen { mount: mount.0, source })?;
        let layered = match open.get(&mount) {
            Some(previous) => previous.layered.successor(Arc::clone(&direct)),
            None => Layered::new(Arc::clone(&direct), self.options.clone(), self.clock.clone(), self.entropy.clone()),
        };
        let layered = layered.metered(Arc::clone(&self.metrics.spaces.stats_of_mount(mount).usage));
        let layered = Arc::new(layered.rate_limited(Arc::clone(&self.rates), mount));
        let reachability = Arc::clone(layered.reachability());
        let mounted = Mounted {
            store: layered.clone(),
            layered,
            direct,
            reachability,
            info: Arc::new(info),
            compared_at: Arc::default(),
            refused_key: Arc::default(),
            fetched_at: now,
            generation,
        };
        mounted.adopt_quirks();
        open.insert(mount, mounted.clone());
        Ok(mounted)
    }
}
