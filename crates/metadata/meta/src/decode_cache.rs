//! A per-thread cache of decoded records.
//!
//! Most path lookups visit the same few directories and mounts. The metastore returns the same buffer for an unchanged
//! record, and holding the buffer prevents its reuse, so its address identifies its contents.

use crate::record::Record;
use crate::store::StoreError;
use bytes::Bytes;
use std::cell::RefCell;
use std::sync::Arc;

/// The number of slots per thread and record type.
const SLOTS: usize = 256;
const _: () = assert!(SLOTS.is_power_of_two());
/// The number of low address bits that the slot index ignores. Buffers are at least this power of two apart.
const ALIGNMENT_BITS: u32 = 4;

pub(crate) struct DecodeCache<R>(RefCell<Vec<Slot<R>>>);

/// The most recent buffer that mapped to this slot, and its decoded record.
type Slot<R> = Option<(Bytes, Arc<R>)>;

impl<R: Record> DecodeCache<R> {
    pub const fn new() -> DecodeCache<R> {
        DecodeCache(RefCell::new(Vec::new()))
    }

    /// Decodes `bytes`, or returns the cached record. A decoded record is cached if `should_cache` returns `true`.
    ///
    /// Cost: one comparison on a hit, and one decode on a miss.
    pub fn decode(&self, bytes: Bytes, should_cache: impl FnOnce(&R) -> bool) -> Result<Arc<R>, StoreError> {
        let mut slots = self.0.borrow_mut();
        if slots.is_empty() {
            slots.resize_with(SLOTS, || None);
        }
        let slot = &mut slots[slot_index(&bytes)];
        let is_same_buffer = |buffer: &Bytes| (buffer.as_ptr(), buffer.len()) == (bytes.as_ptr(), bytes.len());
        if let Some((_, record)) = slot.as_ref().filter(|(buffer, _)| is_same_buffer(buffer)) {
            return Ok(record.clone());
        }
        let record = Arc::new(R::decode(&bytes)?);
        if should_cache(&record) {
            *slot = Some((bytes, record.clone()));
        }
        Ok(record)
    }

    /// Caches a record that was just encoded as `bytes` and will be read soon.
    pub fn insert(&self, bytes: Bytes, record: Arc<R>) {
        let mut slots = self.0.borrow_mut();
        if let Some(slot) = slots.get_mut(slot_index(&bytes)) {
            *slot = Some((bytes, record));
        }
    }
}

fn slot_index(bytes: &Bytes) -> usize {
    bytes.as_ptr().addr() >> ALIGNMENT_BITS & (SLOTS - 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Detached;
    use types::AgeMs;

    #[test]
    fn same_buffer_is_decoded_once_and_a_new_buffer_again() {
        let cache = DecodeCache::new();
        let (one, other) = (Detached { since: AgeMs(1) }, Detached { since: AgeMs(2) });
        let (first, second) = (one.encode(), other.encode());
        let read = |bytes: &Bytes| cache.decode(bytes.clone(), |_| true).expect("the record is valid");
        let cached = read(&first);
        assert!(Arc::ptr_eq(&cached, &read(&first)));
        assert_eq!((&*cached, &*read(&second), &*read(&first)), (&one, &other, &one));
        drop(first);
        for since in 0..10_000 {
            let record = Detached { since: AgeMs(since) };
            assert_eq!(*read(&record.encode()), record, "a reused address does not return a stale record");
        }
        assert!(cache.decode(Bytes::from_static(&[9]), |_| true).is_err());
    }
}
