//! The state that the core shares with request handlers: the published metadata, the leader lease, the clock and the
//! workers.
//!
//! This is the master's lowest layer, so it also defines the configuration and the error type. Most other modules hold
//! the tables through which handlers and the core coordinate. Those are soft state: they are not replicated, and a new
//! leader rebuilds them. Background services keep their own state.

pub mod access_tracking;
pub mod activity;
pub mod admission;
mod authority;
mod cached_bytes;
pub mod change_counter;
mod cold_reads;
mod compat;
pub mod config;
pub mod conventions;
pub mod damage;
pub mod disk_space;
pub mod error;
pub mod expiry_guards;
mod features;
pub mod fitness;
pub mod gateways;
mod group;
pub mod level;
pub mod lock_waiters;
mod master_certificates;
pub mod metrics;
pub mod open_generations;
pub mod persist_backoff;
pub mod rates;
pub mod renames;
pub mod sessions;
pub mod skipped_keys;
pub mod staging;
pub mod statistics;
pub mod stop_requests;
pub mod storage;
pub mod store_changes;
pub mod streams;
pub mod timers;
pub mod ufs_task;
pub mod unevictable;
pub mod uploads;
pub mod workers;
pub mod yielding;

pub use group::{GroupView, Leadership, PeerStatus};
pub use streams::STREAM_LIVE;

use crate::config::MasterConfig;
use crate::error::Error;
use crate::metrics::Metrics;
use crate::workers::addresses::Addresses;
use crate::workers::locations::Locations;
use crate::workers::registry::Registry;
use access_tracking::AccessTracker;
use admission::Admission;
use arc_swap::ArcSwap;
use authority::Authority;
use expiry_guards::ExpiryGuards;
use gateways::Gateways;
use group::GroupStatus;
use lock_waiters::LockWaiters;
use master_certificates::MasterCertificates;
use meta::{Read, StoreError};
use parking_lot::{Mutex, RwLock};
use persist_backoff::PersistBackoff;
use rates::Rates;
use renames::RecentRenames;
use sessions::SessionTable;
use skipped_keys::SkippedKeys;
use statistics::ScanStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use store::Published;
use store_changes::StoreChanges;
use streams::Streams;
use timers::Timers;
use types::history::{self, Issuer};
use types::{Clock, ContainerId, Entropy, LogIndex, Monotonic};
use uploads::Uploads;
use yielding::YieldQueue;

pub struct Shared {
    pub config: MasterConfig,
    pub authority: Authority,
    pub groups: Arc<rpc::Groups>,
    pub metrics: Metrics,
    pub activity: activity::ActivityHistory,

    // The replicated state, as far as this master has applied it.
    pub state: Published<dyn meta::Store>,
    counters: RwLock<Option<Arc<meta::Counters>>>,
    applied: AtomicU64,
    /// All leaderships, oldest first.
    history: ArcSwap<Vec<history::Leadership>>,
    group: GroupStatus,
    pub fitness: Mutex<fitness::Fitness>,
    pub master_certificates: Mutex<MasterCertificates>,

    // Time and scheduling.
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub started: Monotonic,
    pub timers: Timers,
    pub admission: Admission,
    pub rates: Rates,
    pub yield_queue: YieldQueue,

    // The workers and their work in progress.
    pub registry: Mutex<Registry>,
    pub addresses: Arc<Addresses>,
    pub locations: Locations,
    pub streams: Mutex<Streams>,
    pub unevictable: Mutex<unevictable::Ledger>,
    /// Held while files are counted. Lock it before `unevictable`.
    unevictable_count: Mutex<()>,
    pub uploads: Mutex<Uploads>,
    pub persist_backoff: Mutex<PersistBackoff>,

    // The core's loads, scans and expiry.
    pub skipped_keys: Mutex<SkippedKeys>,
    pub store_changes: Mutex<StoreChanges>,
    pub renames: Mutex<RecentRenames>,
    /// No open intent has a lower id. It is `u64::MAX` while none is open.
    pub oldest_intent: AtomicU64,
    pub stop_requests: stop_requests::StopRequests,
    /// Whether intents wait instead of running. It starts as [`MasterConfig::holds_store_changes`].
    pub holds_store_changes: AtomicBool,
    pub statistics: Mutex<ScanStatus>,
    pub access_tracker: AccessTracker,
    pub expiry_guards: ExpiryGuards,

    // The sessions of clients.
    pub sessions: Mutex<SessionTable>,
    pub lock_waiters: LockWaiters,
    pub gateways: Mutex<Gateways>,
}

impl Shared {
    pub fn new(
        config: MasterConfig,
        state: Published<dyn meta::Store>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Shared {
        let authority = Authority { superusers: config.superusers(), enabled: config.permission_enabled };
        let new_groups = if config.system_groups { rpc::Groups::system } else { rpc::Groups::none };
        let applied = state.store().applied();
        let registry = Registry::default();
        Shared {
            authority,
            groups: new_groups(clock.clone()),
            metrics: Metrics::default(),
            activity: activity::ActivityHistory::default(),
            state,
            counters: RwLock::default(),
            applied: AtomicU64::new(applied.0),
            history: ArcSwap::default(),
            group: GroupStatus::default(),
            master_certificates: Mutex::default(),
            started: clock.monotonic(),
            clock,
            entropy,
            timers: Timers::default(),
            fitness: Mutex::default(),
            admission: Admission::new(config.late),
            rates: Rates::default(),
            yield_queue: YieldQueue::new(config.rpc_threads),
            addresses: registry.addresses.clone(),
            registry: Mutex::new(registry),
            locations: Locations::default(),
            streams: Mutex::default(),
            unevictable: Mutex::default(),
            unevictable_count: Mutex::default(),
            uploads: Mutex::default(),
            persist_backoff: Mutex::default(),
            skipped_keys: Mutex::default(),
            renames: Mutex::default(),
            oldest_intent: AtomicU64::new(0),
            stop_requests: stop_requests::StopRequests::default(),
            holds_store_changes: AtomicBool::new(config.holds_store_changes),
            store_changes: Mutex::new(StoreChanges::new(applied)),
            statistics: Mutex::default(),
            access_tracker: AccessTracker::default(),
            expiry_guards: ExpiryGuards::default(),
            sessions: Mutex::default(),
            lock_waiters: LockWaiters::default(),
            gateways: Mutex::default(),
            config,
        }
    }

    /// Returns the index of the last entry that readers can see.
    pub fn applied(&self) -> LogIndex {
        LogIndex(self.applied.load(Ordering::Acquire))
    }

    pub fn set_applied(&self, index: LogIndex) {
        self.applied.store(index.0, Ordering::Release);
    }

    /// Returns the id of the newest leadership, which is never older than the published state.
    pub fn leadership_id(&self) -> u64 {
        self.history.load().last().map_or(0, |newest| newest.id)
    }

    /// Returns the leadership that issued a container of the published state.
    pub fn issuer_of(&self, container: ContainerId) -> Option<Issuer> {
        Issuer::of(container, &self.history.load())
    }

    pub fn set_history(&self, leaderships: &[history::Leadership]) {
        if self.history.load().last() != leaderships.last() {
            self.history.store(Arc::new(leaderships.to_vec()));
        }
    }

    /// Returns the namespace's counters, which are never newer than the published state. Returns `None` before the
    /// state is opened.
    pub fn counters(&self) -> Option<Arc<meta::Counters>> {
        self.counters.read().clone()
    }

    pub fn holds_store_changes(&self) -> bool {
        self.holds_store_changes.load(Ordering::Acquire)
    }

    /// Returns the open intents. Unlike [`meta::intents`], it does not scan the tombstones of the older ones.
    pub fn intents(&self, read: &dyn Read) -> Result<Vec<meta::Intent>, StoreError> {
        match self.oldest_intent.load(Ordering::SeqCst) {
            u64::MAX => Ok(Vec::new()),
            oldest => meta::intents_from(read, types::IntentId(oldest)),
        }
    }

    pub fn set_counters(&self, counters: &meta::Counters) {
        *self.counters.write() = Some(Arc::new(counters.clone()));
    }

    /// Returns the number that clients of this incarnation know an inode by.
    pub fn inode_number(&self, inode: types::InodeId) -> u64 {
        inode.0 + self.inode_offset()
    }

    /// Returns `None` for a number of an earlier incarnation.
    pub fn numbered_inode(&self, number: u64) -> Option<types::InodeId> {
        number.checked_sub(self.inode_offset()).map(types::InodeId)
    }

    fn inode_offset(&self) -> u64 {
        self.counters.read().as_ref().map_or(0, |counters| counters.inode_offset)
    }

    /// Reads a consistent state without checking the lease, so the result may be stale. A standby reads this way.
    pub fn read_any<R>(&self, mut read: impl FnMut(&dyn Read) -> Result<R, StoreError>) -> Result<R, Error> {
        self.state.read(|view| read(view)).map_err(Error::from)
    }
}
