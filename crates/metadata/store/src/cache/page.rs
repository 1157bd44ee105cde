//! Cached pages of directory listings.

use super::statistics::Kind;
use super::{CacheConfig, Cacheable};
use bytes::{BufMut, Bytes, BytesMut};
use meta::Family;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Memory overhead of one page entry besides its key and value: two `Bytes` handles.
const SLICES_BYTES: usize = 2 * size_of::<Bytes>();
/// Number of hashes in [`RecentPages`]. Each new hash overwrites an older one.
const RECENT_PAGES: usize = 8192;
const _: () = assert!(RECENT_PAGES.is_power_of_two());
/// Pages get `1 / PAGE_SHARE_DIVISOR` of the cache's capacity.
const PAGE_SHARE_DIVISOR: usize = 8;

/// The result of a directory scan at one version of the directory, copied into a single buffer.
#[derive(Clone)]
pub(crate) struct Page {
    pub(crate) version: u64,
    pub(crate) entries: Arc<[(Bytes, Bytes)]>,
    bytes: usize,
}

impl Page {
    pub(crate) fn copy(version: u64, scanned: &[(Bytes, Bytes)]) -> Page {
        let bytes = scanned.iter().map(|(key, value)| key.len() + value.len()).sum();
        let mut buffer = BytesMut::with_capacity(bytes);
        let entries = scanned.iter().map(|(key, value)| {
            buffer.put_slice(key);
            let key_copy = buffer.split();
            buffer.put_slice(value);
            (key_copy.freeze(), buffer.split().freeze())
        });
        let entries = entries.collect();
        Page { version, entries, bytes: bytes + scanned.len() * SLICES_BYTES }
    }
}

/// A page with its cache key.
pub(crate) struct StoredPage {
    key: Box<[u8]>,
    family: Family,
    page: Page,
}

impl Cacheable for Page {
    type Stored = StoredPage;

    fn into_stored(self, family: Family, key: &[u8]) -> StoredPage {
        StoredPage { key: key.into(), family, page: self }
    }
    fn family(stored: &StoredPage) -> Family {
        stored.family
    }
    fn key(stored: &StoredPage) -> &[u8] {
        &stored.key
    }
    fn from_stored(stored: &StoredPage) -> Page {
        stored.page.clone()
    }
    fn bytes(stored: &StoredPage) -> usize {
        stored.key.len() + stored.page.bytes
    }
    fn entries(stored: &StoredPage) -> usize {
        // An empty page counts as one entry.
        stored.page.entries.len().max(1)
    }
    fn kind(_: Family) -> Kind {
        Kind::Listing
    }
}

impl CacheConfig {
    /// Splits the capacity between the record cache and the page cache, in that order.
    pub(crate) fn split(&self) -> (CacheConfig, CacheConfig) {
        let pages = self.fraction(1, PAGE_SHARE_DIVISOR);
        let (entries, bytes) = (self.entries - pages.entries, self.bytes - pages.bytes);
        (CacheConfig { entries, bytes, eviction: self.eviction }, pages)
    }
}

/// Returns the cache key of a page. Scans with different arguments have different keys.
pub(crate) fn page_key(start: &[u8], end: &[u8], limit: usize) -> Vec<u8> {
    let mut key = Vec::with_capacity(start.len() + end.len() + 2 * size_of::<u64>());
    for number in [start.len(), limit] {
        key.extend_from_slice(&u64::try_from(number).expect("lengths fit 64 bits").to_be_bytes());
    }
    key.extend_from_slice(start);
    key.extend_from_slice(end);
    key
}

/// An approximate set of recently requested pages, stored as a fixed table of hashes.
pub(crate) struct RecentPages(Box<[AtomicU32]>);

impl RecentPages {
    pub(crate) fn new() -> RecentPages {
        RecentPages((0..RECENT_PAGES).map(|_| AtomicU32::new(0)).collect())
    }

    /// Records a request for the page with this hash, and returns whether it was already requested recently.
    pub(crate) fn check_and_insert(&self, hash: u64) -> bool {
        let index = usize::try_from(hash & 0xFFFF_FFFF).expect("a u32 fits in usize") & (RECENT_PAGES - 1);
        let tag = u32::try_from(hash >> 32).expect("the upper half of a u64 fits in u32") | 1;
        self.0[index].swap(tag, Ordering::Relaxed) == tag
    }
}
