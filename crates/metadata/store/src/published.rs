//! Consistent reads while a single writer applies batches.
//!
//! Readers record the versions ([`stripes`]) of the keys that they read, and retry if one changes. They never see a
//! partial commit or wait for an unrelated one. After repeated conflicts a reader takes a latch, which prevents
//! starvation. This module also maintains the record and page caches and the live-container bitmap.

mod loader;
mod stripes;
mod tracked;

pub use loader::ColdRead;
pub use tracked::Tracked;

use crate::cache::{self, Cache, CacheConfig, CacheStatistics, CachedRecord, Page, RecentPages};
use crate::live::LiveBitmap;
use bytes::Bytes;
use loader::Loader;
use meta::{Changes, Family, Read, Store, StoreError};
use parking_lot::RwLock;
use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use stripes::{Slot, Stripes};
use types::{Clock, ContainerId};

/// Optimistic attempts before a read takes the latch. One conflict is common under load. Three suggest that the reader
/// depends on a record that every batch changes, so waiting for one commit is cheaper than retrying.
const READ_RETRIES: usize = 3;

/// A store with consistent concurrent reads. One writer publishes commits, and any number of threads read.
///
/// Everything that one call of [`Published::read`] observes belongs to the state after a single commit. The proof is in
/// `published/stripes.rs`.
pub struct Published<S: ?Sized> {
    stripes: Stripes,
    /// Held exclusively by the writer while it publishes, and shared by readers whose optimistic attempts failed.
    latch: RwLock<()>,
    /// `None` if caching is disabled.
    caches: Option<Caches>,
    pub(crate) live: LiveBitmap,
    clock: Arc<dyn Clock>,
    /// When a read from the store was last slow, on the monotonic clock.
    last_slow_second: AtomicU64,
    retries: AtomicU64,
    latched: AtomicU64,
    store: Arc<S>,
}

/// Cumulative cache and read counters.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct PublishedStatistics {
    pub cache: CacheStatistics,
    /// Read attempts discarded because of a concurrent commit.
    pub retries: u64,
    /// Reads that fell back to the latch.
    pub latched: u64,
}

impl<S: Store + ?Sized> Published<S> {
    /// Wraps `store` with version counters, caches limited by `config`, and the live-container bitmap. All further
    /// commits must go through the wrapper.
    ///
    /// - `clock`: measures how long store reads and evictions take.
    /// - `seed`: seeds the cache's hasher, and must be secret from users.
    /// - Memory: 512 KiB, the bitmap (at most one bit per allocated container id), and the caches as they fill.
    /// - Errors: the store's, or a malformed bitmap.
    /// - Cost: reads the bitmap, or every container if another program has written to the database.
    pub fn new(
        store: Arc<S>,
        config: &CacheConfig,
        clock: Arc<dyn Clock>,
        seed: u64,
    ) -> Result<Published<S>, StoreError> {
        Ok(Published {
            stripes: Stripes::new(),
            latch: RwLock::new(()),
            caches: config.is_enabled().then(|| Caches::new(config, &clock, seed)),
            live: LiveBitmap::open(&*store)?,
            last_slow_second: AtomicU64::new(clock.monotonic().0.as_secs()),
            clock,
            retries: AtomicU64::new(0),
            latched: AtomicU64::new(0),
            store,
        })
    }

    /// Commits `changes` so that readers see all of them or none. Concurrent calls are serialised.
    ///
    /// Errors: the store's. The master must then stop, and readers see the store's actual contents. Cost: the commit, a
    /// hash and a few atomic stores per change, and one record per chunk of 2048 containers that changed.
    pub fn publish(&self, mut changes: Changes) -> Result<(), StoreError> {
        let _exclusive = self.latch.write();
        let bitmap_update = self.live.prepare(&changes);
        changes.changes.extend(bitmap_update.records(&*self.store, changes.applied)?);
        let slots = Stripes::touched(&changes);
        let _commit_guard = self.stripes.begin_commit(&slots);
        let committed = self.store.commit(&changes);
        if let Some(caches) = &self.caches {
            for change in changes.changes.iter().filter(|change| cache::is_cacheable(change.family)) {
                match &committed {
                    Ok(()) => {
                        caches.records.update(change.family, &change.key, || CachedRecord(change.value.clone()));
                    }
                    // After a failed commit, the stored value is unknown.
                    Err(_) => caches.records.invalidate(change.family, &change.key),
                }
            }
        }
        if committed.is_ok() {
            self.live.apply(bitmap_update);
        }
        committed
    }

    /// Returns whether a file owns `container`, as of the last commit or, during a publish, the commit before it. Never
    /// reads the store or its caches.
    pub fn is_live(&self, container: ContainerId) -> bool {
        self.live.contains(container)
    }

    /// Compares the bitmap with all container records, and describes the differences. Nothing may be published during
    /// the call. Any difference indicates a bug.
    pub fn live_drift(&self) -> Result<Vec<String>, StoreError> {
        self.live.drift(&*self.store)
    }

    /// Like [`Published::live_drift`], for up to `chunks` chunks of 2048 containers starting at number `from`. Blocks
    /// commits while it runs. Also returns the chunk number to resume from, if any. With `repair`, mismatched chunks
    /// are rebuilt from the records.
    pub fn compare_live(
        &self,
        from: u64,
        chunks: usize,
        repair: bool,
    ) -> Result<(Vec<String>, Option<u64>), StoreError> {
        let _shared = self.latch.read();
        self.live.compare(&*self.store, from, chunks, repair)
    }

    /// Returns the number of containers that belong to an inode, including inodes that await garbage collection. Cost:
    /// visits every chunk of 2048 containers.
    pub fn live_count(&self) -> usize {
        self.live.count()
    }

    /// Returns the memory used by the live-container bitmap, in bytes.
    pub fn live_bytes(&self) -> usize {
        self.live.memory_bytes()
    }

    /// Calls `f` with a consistent view, retries if a commit invalidates the view, and returns the last result.
    ///
    /// `f` must do bounded work and have no side effects. It runs up to four times, and its result, even an error, is
    /// discarded if a record that it read changed before its last read. Once the view is invalid, every read returns a
    /// `Busy` error, which `f` should propagate. The last attempt blocks the writer. Calling `read` or `publish` from
    /// within `f` can deadlock.
    pub fn read<R>(&self, f: impl FnMut(&Tracked<'_, S>) -> R) -> R {
        self.read_with(None, f)
    }

    /// Like [`Published::read`], but discards the result instead of waiting for a slow disk. The caller passes the error
    /// to [`Published::warm`] on a thread that may block, and tries again.
    pub fn read_resident<R>(&self, f: impl FnMut(&Tracked<'_, S>) -> R) -> Result<R, ColdRead> {
        let declined = OnceCell::new();
        let result = self.read_with(Some(&declined), f);
        declined.into_inner().map_or(Ok(result), Err)
    }

    fn read_with<R>(&self, declined: Option<&OnceCell<ColdRead>>, mut f: impl FnMut(&Tracked<'_, S>) -> R) -> R {
        let loader = || Loader { published: self, declined };
        for _ in 0..READ_RETRIES {
            let view = Tracked::new(loader());
            let result = f(&view);
            if !view.has_conflict() {
                return result;
            }
            self.retries.fetch_add(1, Ordering::Relaxed);
            std::thread::yield_now();
        }
        self.latched.fetch_add(1, Ordering::Relaxed);
        let _shared = self.latch.read();
        f(&Tracked::latched(loader()))
    }

    /// Returns the writer's view of the newest state. It needs no validation, because only the writer changes the
    /// state.
    pub fn latest(&self) -> Latest<'_, S> {
        Latest(self)
    }

    /// Returns the underlying store, for flushes, checkpoints and statistics. Never commit to it directly.
    pub fn store(&self) -> &Arc<S> {
        &self.store
    }

    pub fn statistics(&self) -> PublishedStatistics {
        let mut cache = CacheStatistics::default();
        if let Some(caches) = &self.caches {
            caches.records.add_to(&mut cache);
            caches.pages.iter().for_each(|pages| pages.add_to(&mut cache));
        }
        PublishedStatistics {
            cache,
            retries: self.retries.load(Ordering::Relaxed),
            latched: self.latched.load(Ordering::Relaxed),
        }
    }

    /// Reads one record from the cache or the store. `version` is the version of `slot`, loaded before this call.
    fn look_up(
        &self,
        store: &(impl Read + ?Sized),
        family: Family,
        key: &[u8],
        slot: Slot,
        version: u64,
    ) -> Result<Option<Bytes>, StoreError> {
        let Some(caches) = self.caches.as_ref().filter(|_| cache::is_cacheable(family)) else {
            return store.get(family, key);
        };
        if let Some(CachedRecord(value)) = caches.records.get(family, key) {
            return Ok(value);
        }
        let start_time = self.clock.monotonic();
        let value = store.get(family, key)?;
        let load_time = self.clock.monotonic() - start_time;
        caches.records.fill(family, key, CachedRecord(value.clone()), load_time, || self.is_unchanged(slot, version));
        Ok(value)
    }

    /// Reads a page of edges from the cache or the store. A page is cached only if it was requested recently. `version`
    /// is the version of the directory's `slot`, loaded before this call.
    fn page(
        &self,
        store: &impl Read,
        (start, end): (&[u8], &[u8]),
        limit: usize,
        slot: Slot,
        version: u64,
    ) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let Some(caches) = &self.caches else { return store.scan(Family::Edges, start, end, limit) };
        let Some(pages) = &caches.pages else { return store.scan(Family::Edges, start, end, limit) };
        let key = cache::page_key(start, end, limit);
        if let Some(page) = pages.get_if(Family::Edges, &key, |page: &Page| page.version == version) {
            return Ok(page.entries.to_vec());
        }
        let start_time = self.clock.monotonic();
        let found = store.scan(Family::Edges, start, end, limit)?;
        let load_time = self.clock.monotonic() - start_time;
        if caches.recent_pages.check_and_insert(pages.hash(Family::Edges, &key)) {
            let page = Page::copy(version, &found);
            pages.fill(Family::Edges, &key, page, load_time, || self.is_unchanged(slot, version));
        } else {
            pages.record_load(Family::Edges, &key, load_time);
        }
        Ok(found)
    }

    /// Returns whether `slot` still has `version` and no commit to it is in progress.
    fn is_unchanged(&self, slot: Slot, version: u64) -> bool {
        stripes::is_stable(version) && self.stripes.version(slot) == version
    }
}

/// The record and page caches.
struct Caches {
    records: Cache<CachedRecord>,
    /// `None` if the pages' share of the capacity is zero.
    pages: Option<Cache<Page>>,
    recent_pages: RecentPages,
}

impl Caches {
    fn new(config: &CacheConfig, clock: &Arc<dyn Clock>, seed: u64) -> Caches {
        let (records, pages) = config.split();
        Caches {
            records: Cache::new(&records, clock.clone(), seed),
            pages: pages.is_enabled().then(|| Cache::new(&pages, clock.clone(), !seed)),
            recent_pages: RecentPages::new(),
        }
    }
}

/// Reads the latest committed records individually, through the cache. See [`Published::latest`].
///
/// Several reads are mutually consistent only on the thread that publishes.
pub struct Latest<'a, S: ?Sized>(&'a Published<S>);

impl<S: Store + ?Sized> Read for Latest<'_, S> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let slot = Stripes::of_key(family, key);
        self.0.look_up(&*self.0.store, family, key, slot, self.0.stripes.version(slot))
    }

    fn scan(&self, family: Family, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        self.0.store.scan(family, start, end, limit)
    }
}

#[cfg(test)]
mod tests;
