//! Per-namespace statistics: cached bytes, hits, under-store traffic saved and removals by cause.
//!
//! Each mount gets an index that lasts for one run of the worker; blocks on disk record the mount id.
//! [`crate::heartbeat::driver`] supplies the mount descriptions.

use crate::mount_info::MountInfo;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use proto::admin::{LeftBlocks, NamespaceUse};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tier::NamespaceIndex;
use types::{CacheShare, Monotonic, MountId, Usage, UsageMeter};

/// Maximum number of namespaces tracked separately. Later ones are counted together, along with blocks whose namespace
/// is unknown.
const NAMESPACES_MAX: usize = 256;
/// The name of that combined entry. It cannot clash with a namespace, whose path starts with a slash.
const OTHERS: &str = Usage::OTHERS;
/// How long a mount's description is cached.
const DESCRIPTION_TTL: Duration = Duration::from_secs(30);
/// Delay before asking again for a description that the master did not provide.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The reason why a block was removed from the cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemovalCause {
    /// Another block needed its space.
    NoSpace,
    /// Its directory exceeded the high watermark.
    Watermark,
    /// Its namespace exceeded its maximum share.
    Share,
    /// A client, an operator or a master freed it.
    Freed,
    /// The object in the under store has a new version.
    Replaced,
    /// It was corrupt or unreadable.
    Damaged,
    /// Its directory was abandoned.
    Lost,
}

impl RemovalCause {
    const ALL: [RemovalCause; 7] = [
        RemovalCause::NoSpace,
        RemovalCause::Watermark,
        RemovalCause::Share,
        RemovalCause::Freed,
        RemovalCause::Replaced,
        RemovalCause::Damaged,
        RemovalCause::Lost,
    ];

    fn name(self) -> &'static str {
        match self {
            RemovalCause::NoSpace => "room",
            RemovalCause::Watermark => "watermark",
            RemovalCause::Share => "share",
            RemovalCause::Freed => "freed",
            RemovalCause::Replaced => "replaced",
            RemovalCause::Damaged => "damaged",
            RemovalCause::Lost => "lost",
        }
    }
}

/// The statistics of one namespace since the worker started.
#[derive(Default)]
pub struct NamespaceStats {
    /// The usage for the savings report.
    pub usage: Arc<UsageMeter>,
    reads: Counter,
    hit_reads: Counter,
    read_bytes: Counter,
    hit_bytes: Counter,
    store_requests: Counter,
    store_bytes: Counter,
    saved_requests: Gauge,
    saved_bytes: Gauge,
    /// Removed blocks and bytes by cause, in the order of [`RemovalCause::ALL`].
    removals: [(Counter, Counter); RemovalCause::ALL.len()],
}

/// Whether the data that a client read also exists outside the cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Backing {
    /// The data is in an under store, which would have served the read without the cache.
    UnderStore,
    CacheOnly,
}

impl NamespaceStats {
    /// Records `bytes` that a client has received, of which the under store had to send `missed_bytes`.
    pub fn count_bytes(&self, bytes: u64, missed_bytes: u64, backing: Backing) {
        let cached_bytes = bytes - missed_bytes;
        let direct_bytes = if backing == Backing::UnderStore { bytes } else { 0 };
        self.usage.add(Usage { read_bytes: bytes, cached_bytes, direct_bytes, ..Usage::default() });
        self.read_bytes.inc_by(bytes);
        self.hit_bytes.inc_by(cached_bytes);
        self.saved_bytes.inc_by(signed(direct_bytes));
    }

    /// Records completed client reads. `is_hit` tells whether all their bytes were hits.
    pub fn count_reads(&self, reads: u64, is_hit: bool, backing: Backing) {
        self.reads.inc_by(reads);
        if is_hit {
            self.hit_reads.inc_by(reads);
        }
        if backing == Backing::UnderStore {
            self.usage.add(Usage { direct_requests: reads, ..Usage::default() });
            self.saved_requests.inc_by(signed(reads));
        }
    }

    /// Records a request to the under store.
    pub fn record_store_request(&self) {
        self.store_requests.inc();
        self.saved_requests.dec();
    }

    /// Records bytes received from the under store.
    pub fn record_store_bytes(&self, bytes: u64) {
        self.store_bytes.inc_by(bytes);
        self.saved_bytes.dec_by(signed(bytes));
    }

    /// Records the removal of a block of `bytes`.
    pub fn record_removal(&self, cause: RemovalCause, bytes: u64) {
        let index = RemovalCause::ALL.iter().position(|reason| *reason == cause).expect("ALL lists every cause");
        self.removals[index].0.inc();
        self.removals[index].1.inc_by(bytes);
    }

    fn report(&self, path: &str, uri: &str, held_bytes: u64) -> NamespaceUse {
        let removals = RemovalCause::ALL.iter().zip(&self.removals).filter(|(_, (blocks, _))| blocks.get() > 0);
        let removals = removals.map(|(cause, (blocks, bytes))| LeftBlocks {
            reason: cause.name().to_owned(),
            blocks: blocks.get(),
            bytes: bytes.get(),
        });
        NamespaceUse {
            path: path.to_owned(),
            ufs_uri: uri.to_owned(),
            held_bytes,
            reads: self.reads.get(),
            found_reads: self.hit_reads.get(),
            read_bytes: self.read_bytes.get(),
            found_bytes: self.hit_bytes.get(),
            store_requests: self.store_requests.get(),
            store_bytes: self.store_bytes.get(),
            spared_requests: self.saved_requests.get(),
            spared_bytes: self.saved_bytes.get(),
            left: removals.collect(),
        }
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

struct Description {
    path: String,
    uri: String,
    share: Option<CacheShare>,
}

/// The state of one tracked namespace.
#[derive(Default)]
struct NamespaceEntry {
    mount: MountId,
    stats: Arc<NamespaceStats>,
    /// The latest description from a master.
    description: Option<Description>,
    refresh_at: Monotonic,
}

/// All namespaces that this worker has seen since it started.
pub struct Namespaces {
    table: Mutex<Table>,
    /// Each tracked mount's statistics in the order of `table`, for readers to find without its lock.
    published: Vec<OnceLock<(MountId, Arc<NamespaceStats>)>>,
}

struct Table {
    indexes: BTreeMap<MountId, NamespaceIndex>,
    /// Indexed by [`NamespaceIndex`]. The first entry combines the untracked namespaces.
    entries: Vec<NamespaceEntry>,
}

impl Default for Namespaces {
    fn default() -> Namespaces {
        let others = NamespaceEntry {
            description: Some(Description { path: OTHERS.to_owned(), uri: String::new(), share: None }),
            ..NamespaceEntry::default()
        };
        let mut published = vec![OnceLock::from((others.mount, Arc::clone(&others.stats)))];
        published.resize_with(NAMESPACES_MAX, OnceLock::new);
        Namespaces { published, table: Mutex::new(Table { indexes: BTreeMap::new(), entries: vec![others] }) }
    }
}

impl Namespaces {
    /// Returns the index of a mount, assigning one if necessary. Mount 0, which means unknown, maps to the combined
    /// entry.
    pub fn index_of(&self, mount: MountId) -> NamespaceIndex {
        let Table { indexes, entries } = &mut *self.table.lock();
        if mount == MountId::default() || (entries.len() == NAMESPACES_MAX && !indexes.contains_key(&mount)) {
            return NamespaceIndex::default();
        }
        *indexes.entry(mount).or_insert_with(|| {
            let entry = NamespaceEntry { mount, ..NamespaceEntry::default() };
            self.published[entries.len()].get_or_init(|| (mount, Arc::clone(&entry.stats)));
            entries.push(entry);
            NamespaceIndex(u16::try_from(entries.len() - 1).expect("NAMESPACES_MAX fits in u16"))
        })
    }

    pub fn stats_of_mount(&self, mount: MountId) -> Arc<NamespaceStats> {
        let known = self.published.iter().map_while(OnceLock::get).find(|(other, _)| *other == mount);
        known.map_or_else(|| self.stats(self.index_of(mount)), |(_, stats)| Arc::clone(stats))
    }

    pub fn stats(&self, index: NamespaceIndex) -> Arc<NamespaceStats> {
        Arc::clone(&self.table.lock().entries[usize::from(index.0)].stats)
    }

    /// Returns the mounts whose description should be fetched now, and schedules their next refresh.
    pub fn mounts_to_refresh(&self, now: Monotonic) -> Vec<MountId> {
        let mut table = self.table.lock();
        let due = table.entries.iter_mut().skip(1).filter(|entry| entry.refresh_at <= now);
        due.map(|entry| {
            entry.refresh_at = now + if entry.description.is_some() { DESCRIPTION_TTL } else { RETRY_DELAY };
            entry.mount
        })
        .collect()
    }

    /// Stores a master's description of a mount.
    pub fn describe(&self, mount: MountId, info: &MountInfo) {
        if info.path.is_empty() {
            return;
        }
        let Table { indexes, entries } = &mut *self.table.lock();
        let Some(index) = indexes.get(&mount) else { return };
        // If two mounts have the same path, the earlier one no longer exists.
        for entry in entries.iter_mut() {
            entry.description.take_if(|description| description.path == info.path);
        }
        entries[usize::from(index.0)].description =
            Some(Description { path: info.path.clone(), uri: info.uri.clone(), share: info.share });
    }

    /// Marks a mount as deleted.
    pub fn mark_deleted(&self, mount: MountId) {
        let Table { indexes, entries } = &mut *self.table.lock();
        if let Some(index) = indexes.get(&mount) {
            let entry = &mut entries[usize::from(index.0)];
            (entry.description, entry.refresh_at) = (None, Monotonic(Duration::MAX));
        }
    }

    /// Returns the namespaces that have their own cache share.
    pub fn shares(&self) -> Vec<(NamespaceIndex, CacheShare)> {
        let table = self.table.lock();
        let share = |entry: &NamespaceEntry| entry.description.as_ref()?.share;
        (0..)
            .map(NamespaceIndex)
            .zip(&table.entries)
            .filter_map(|(index, entry)| Some((index, share(entry)?)))
            .collect()
    }

    /// Returns each mount's usage since the worker started.
    pub fn usage(&self) -> BTreeMap<MountId, Usage> {
        self.table.lock().entries.iter().map(|entry| (entry.mount, entry.stats.usage.total())).collect()
    }

    /// Returns the clients' reads in all namespaces since the worker started.
    pub fn read_count(&self) -> u64 {
        self.table.lock().entries.iter().map(|entry| entry.stats.reads.get()).sum()
    }

    /// Charges each namespace for holding its blocks for `seconds`, and the others for the rest of the capacity.
    pub fn charge(&self, seconds: u64, capacity_bytes: u64, held_bytes: impl Fn(NamespaceIndex) -> u64) {
        let table = self.table.lock();
        let charge = |entry: &NamespaceEntry, mebibytes: u64| {
            entry.stats.usage.add(Usage { cache_mebibyte_seconds: mebibytes * seconds, ..Usage::default() });
        };
        let mut rest = capacity_bytes >> 20;
        for (index, entry) in (0..).map(NamespaceIndex).zip(&table.entries).skip(1) {
            let held = rest.min(held_bytes(index) >> 20);
            charge(entry, held);
            rest -= held;
        }
        charge(&table.entries[0], rest);
    }

    /// Returns the statistics of all described namespaces, sorted by path. `held_bytes` returns a namespace's cached
    /// bytes.
    pub fn report(&self, held_bytes: impl Fn(NamespaceIndex) -> u64) -> Vec<NamespaceUse> {
        let table = self.table.lock();
        let named = (0..).map(NamespaceIndex).zip(&table.entries).filter_map(|(index, entry)| {
            let Description { path, uri, .. } = entry.description.as_ref()?;
            Some(entry.stats.report(path, uri, held_bytes(index)))
        });
        let is_used =
            |usage: &NamespaceUse| usage.path != OTHERS || usage.held_bytes + usage.reads + usage.store_requests > 0;
        let mut all: Vec<NamespaceUse> = named.filter(is_used).collect();
        all.sort_by(|a, b| a.path.cmp(&b.path));
        all
    }
}
