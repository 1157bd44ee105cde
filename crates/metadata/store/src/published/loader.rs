//! Reads the records that the caches lack, and tells a caller that must not block which of them need the disk.
//!
//! Moving a read to another thread costs more than a read from the page cache or a fast disk. Reads are therefore
//! declined only after a start, and while the disk has recently been slow.

use super::Published;
use bytes::Bytes;
use meta::{Family, Read, Store, StoreError};
use std::cell::OnceCell;
use std::sync::atomic::Ordering;
use std::time::Duration;
use types::ErrorKind;

/// A read that takes this long delays the other calls on its thread noticeably.
const SLOW_READ: Duration = Duration::from_micros(500);
/// How long the disk counts as slow after such a read.
const SLOW_PERIOD_SECONDS: u64 = 60;

/// A read that needs the disk. See [`Published::read_resident`].
#[derive(Debug)]
pub enum ColdRead {
    Get { family: Family, key: Vec<u8> },
    Scan { family: Family, start: Vec<u8>, end: Vec<u8>, limit: usize },
}

pub(super) struct Loader<'a, S: ?Sized> {
    pub published: &'a Published<S>,
    /// Receives the first read that was declined. `None` if the caller may block.
    pub declined: Option<&'a OnceCell<ColdRead>>,
}

impl<S: Store + ?Sized> Published<S> {
    /// Brings the data of a declined read into memory. Blocks. Errors: the store's.
    pub fn warm(&self, cold: &ColdRead) -> Result<(), StoreError> {
        let loader = Loader { published: self, declined: None };
        match cold {
            ColdRead::Get { family, key } => loader.get(*family, key).map(drop),
            ColdRead::Scan { family, start, end, limit } => loader.scan(*family, start, end, *limit).map(drop),
        }
    }
}

impl<S: Store + ?Sized> Loader<'_, S> {
    fn load<T>(
        &self,
        blocking: impl FnOnce() -> Result<T, StoreError>,
        resident: impl FnOnce() -> Option<Result<T, StoreError>>,
        describe: impl FnOnce() -> ColdRead,
    ) -> Result<T, StoreError> {
        let Published { clock, last_slow_second, .. } = self.published;
        let start_time = clock.monotonic();
        let is_slow = start_time.0.as_secs() < last_slow_second.load(Ordering::Relaxed) + SLOW_PERIOD_SECONDS;
        if let Some(declined) = self.declined.filter(|_| is_slow) {
            return resident().unwrap_or_else(|| {
                declined.get_or_init(describe);
                Err(StoreError { what: "the records are not in memory; retry".into(), kind: ErrorKind::Busy })
            });
        }
        let result = blocking();
        let now = clock.monotonic();
        if now - start_time >= SLOW_READ {
            last_slow_second.store(now.0.as_secs(), Ordering::Relaxed);
        }
        result
    }
}

impl<S: Store + ?Sized> Read for Loader<'_, S> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let store = &self.published.store;
        self.load(
            || store.get(family, key),
            || store.get_resident(family, key),
            || ColdRead::Get { family, key: key.to_vec() },
        )
    }

    fn scan(&self, family: Family, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let store = &self.published.store;
        self.load(
            || store.scan(family, start, end, limit),
            || store.scan_resident(family, start, end, limit),
            || ColdRead::Scan { family, start: start.to_vec(), end: end.to_vec(), limit },
        )
    }
}
