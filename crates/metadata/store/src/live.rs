//! A compressed in-memory bitmap of live containers, meaning those that belong to a file.
//!
//! It is derived from the `containers` family, in chunks of adjacent ids. Each commit stores the chunks it changes.
//!
//! Invariants: after a publish, the bitmap matches `containers` exactly. [`LIVE_KEY`] equals the database's applied
//! index exactly when the stored chunks are current.

mod chunk;

use crate::key;
use bytes::Bytes;
use chunk::{CHUNK_BITS, Chunk};
use hashbrown::HashMap;
use meta::{Change, Changes, Family, KEYS_END, Key, StateKey, Store, StoreError, for_each_between, key_after};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use types::{ContainerId, LogIndex};

/// The key in [`Family::State`] of the applied index that the stored chunks reflect. The value is encoded like the
/// applied index itself.
const LIVE_KEY: &[u8] = StateKey::LiveIndex.bytes();
/// Key prefix of chunks in [`Family::State`]. It is followed by the chunk number (8 bytes, big endian).
const CHUNK_PREFIX: &[u8] = StateKey::LiveChunk.bytes();
/// Number of shards, chosen so that readers rarely contend.
const SHARDS: usize = 16;
const _: () = assert!(SHARDS.is_power_of_two());

/// The set of live containers, as a sharded map from chunk number to chunk.
pub(crate) struct LiveBitmap {
    shards: Box<[RwLock<HashMap<u64, Chunk>>]>,
    /// The stored chunks do not reflect the database's applied index, so the next commit rewrites all of them.
    is_stale: AtomicBool,
}

/// Returns the differences between the stored bitmap and the container records, for a database that is not wrapped in a
/// `Published`. Returns none if the bitmap is stale, because the next start rebuilds it.
///
/// Cost: reads every container. Errors: the store's, or `Corrupt` for a malformed chunk.
pub fn live_drift(store: &(impl Store + ?Sized)) -> Result<Vec<String>, StoreError> {
    let live = LiveBitmap::open(store)?;
    if live.is_stale.load(Ordering::Relaxed) { Ok(Vec::new()) } else { live.drift(store) }
}

/// Returns the change that makes the next start rebuild the bitmap.
pub fn invalidate_live_bitmap() -> Change {
    Change { family: Family::State, key: Key::new(LIVE_KEY), value: None }
}

/// The new contents of the chunks that a commit touches. `None` marks a chunk that became empty.
pub(crate) struct BitmapUpdate {
    chunks: BTreeMap<u64, Option<Chunk>>,
    is_full_rewrite: bool,
}

/// Returns whether the record is derived from other records, and so written only by the store.
pub(crate) fn is_derived(family: Family, key: &[u8]) -> bool {
    family == Family::State && (key == LIVE_KEY || key.starts_with(CHUNK_PREFIX))
}

impl LiveBitmap {
    /// Loads the bitmap from the stored chunks if they are current, and otherwise rebuilds it from the container
    /// records.
    ///
    /// Cost: one record per 2048 allocated container ids, or one per live container for a rebuild. Errors: the store's,
    /// or `Corrupt` for a malformed chunk.
    pub(crate) fn open(store: &(impl Store + ?Sized)) -> Result<LiveBitmap, StoreError> {
        let live =
            LiveBitmap { shards: (0..SHARDS).map(|_| RwLock::default()).collect(), is_stale: AtomicBool::new(false) };
        let bitmap_index = store.get(Family::State, LIVE_KEY)?.map(|value| key::decode_applied(&value)).transpose()?;
        if bitmap_index == Some(store.applied()) {
            live.read_chunks(store)?;
        } else {
            live.read_containers(store)?;
            live.is_stale.store(true, Ordering::Relaxed);
        }
        Ok(live)
    }

    fn read_chunks(&self, store: &(impl Store + ?Sized)) -> Result<(), StoreError> {
        for_each_between(store, Family::State, (CHUNK_PREFIX, &StateKey::LiveChunk.end()), |key, value| {
            let number = decode_u64(&key[CHUNK_PREFIX.len()..])?;
            let chunk = Chunk::decode(value).ok_or_else(|| corrupt_record(key))?;
            self.shard(number).write().insert(number, chunk);
            Ok(())
        })
    }

    fn read_containers(&self, store: &(impl Store + ?Sized)) -> Result<(), StoreError> {
        for_each_between(store, Family::Containers, (&[], KEYS_END), |key, _| {
            let (number, offset) = split(ContainerId(decode_u64(key)?));
            self.shard(number).write().entry(number).or_default().set(offset, true);
            Ok(())
        })
    }

    /// Returns whether a file owns `container`. Cost: one read lock and one chunk lookup.
    pub(crate) fn contains(&self, container: ContainerId) -> bool {
        let (number, offset) = split(container);
        self.shard(number).read().get(&number).is_some_and(|chunk| chunk.contains(offset))
    }

    /// Compares the bitmap with all container records of `store`, and describes the differences.
    pub(crate) fn drift(&self, store: &(impl Store + ?Sized)) -> Result<Vec<String>, StoreError> {
        let (mut mismatches, mut records) = (Vec::new(), 0usize);
        for_each_between(store, Family::Containers, (&[], KEYS_END), |key, _| {
            let container = ContainerId(decode_u64(key)?);
            records += 1;
            if !self.contains(container) {
                mismatches.push(format!("{container} has a file but is missing from the live-container bitmap"));
            }
            Ok(())
        })?;
        let live = self.count();
        if live != records - mismatches.len() {
            mismatches.push(format!("the bitmap has {live} live containers, but {records} have a file"));
        }
        Ok(mismatches)
    }

    /// Returns the number of live containers. Cost: visits every chunk.
    pub(crate) fn count(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().values().map(Chunk::count).sum::<usize>()).sum()
    }

    /// Compares up to `chunks` chunks, starting at number `from`, with the records of `store`, which must not change
    /// during the call. Returns descriptions of the mismatches and the chunk number to resume from. With `repair`,
    /// mismatched chunks are rebuilt from the records, and the next commit rewrites all chunks.
    ///
    /// Cost: reads the records of these chunks, and visits every chunk number.
    pub(crate) fn compare(
        &self,
        store: &(impl Store + ?Sized),
        from: u64,
        chunks: usize,
        repair: bool,
    ) -> Result<(Vec<String>, Option<u64>), StoreError> {
        let (mut mismatches, mut cursor) = (Vec::new(), from);
        for _ in 0..chunks {
            let Some(number) = self.next_chunk_number(store, cursor)? else { return Ok((mismatches, None)) };
            let start = number << CHUNK_BITS;
            let last = start | ((1 << CHUNK_BITS) - 1);
            let (first, end) = (start.to_be_bytes(), key_after(&last.to_be_bytes()));
            let mut expected = Chunk::default();
            for_each_between(store, Family::Containers, (&first[..], &end[..]), |key, _| {
                expected.set(split(ContainerId(decode_u64(key)?)).1, true);
                Ok::<_, StoreError>(())
            })?;
            let actual = self.shard(number).read().get(&number).cloned().unwrap_or_default();
            if !expected.has_same_offsets(&actual) {
                let (from, to) = (ContainerId(start), ContainerId(last));
                mismatches.push(format!(
                    "from {from} to {to}, the bitmap has {} live containers but {} have a record",
                    actual.count(),
                    expected.count()
                ));
                if repair {
                    let mut shard = self.shard(number).write();
                    match expected.is_empty() {
                        true => shard.remove(&number),
                        false => shard.insert(number, expected),
                    };
                    self.is_stale.store(true, Ordering::Relaxed);
                }
            }
            cursor = number + 1;
            if last == u64::MAX {
                return Ok((mismatches, None));
            }
        }
        Ok((mismatches, Some(cursor)))
    }

    /// Returns the lowest chunk number at or above `from` that is in the bitmap or has a container record.
    fn next_chunk_number(&self, store: &(impl Store + ?Sized), from: u64) -> Result<Option<u64>, StoreError> {
        let in_bitmap = self
            .shards
            .iter()
            .filter_map(|shard| shard.read().keys().copied().filter(|number| *number >= from).min())
            .min();
        let start = from << CHUNK_BITS;
        let page = store.scan(Family::Containers, &start.to_be_bytes(), KEYS_END, 1)?;
        let recorded = page.first().map(|(key, _)| decode_u64(key)).transpose()?.map(|id| split(ContainerId(id)).0);
        Ok(in_bitmap.into_iter().chain(recorded).min())
    }

    /// Returns the memory used by the chunks, excluding allocator overhead. Cost: visits every chunk.
    pub(crate) fn memory_bytes(&self) -> usize {
        let shard_bytes = |shard: &RwLock<HashMap<u64, Chunk>>| {
            let shard = shard.read();
            shard.allocation_size() + shard.values().map(Chunk::heap_bytes).sum::<usize>()
        };
        self.shards.iter().map(shard_bytes).sum()
    }

    /// Computes the effect of `changes` on the chunks without applying it. Only the single writer calls this.
    pub(crate) fn prepare(&self, changes: &Changes) -> BitmapUpdate {
        let mut chunks: BTreeMap<u64, Option<Chunk>> = BTreeMap::new();
        let is_full_rewrite = self.is_stale.load(Ordering::Relaxed);
        if is_full_rewrite {
            for shard in &self.shards {
                chunks.extend(shard.read().iter().map(|(number, chunk)| (*number, Some(chunk.clone()))));
            }
        }
        for change in changes.changes.iter().filter(|change| change.family == Family::Containers) {
            let Some(container) = change.key[..].try_into().ok().map(u64::from_be_bytes) else { continue };
            let (number, offset) = split(ContainerId(container));
            let current_chunk = || Some(self.shard(number).read().get(&number).cloned().unwrap_or_default());
            let chunk = chunks.entry(number).or_insert_with(current_chunk).get_or_insert_default();
            chunk.set(offset, change.value.is_some());
        }
        for chunk in chunks.values_mut() {
            if chunk.as_ref().is_some_and(Chunk::is_empty) {
                *chunk = None;
            }
        }
        BitmapUpdate { chunks, is_full_rewrite }
    }

    /// Makes an update visible to readers, after its commit has succeeded.
    pub(crate) fn apply(&self, update: BitmapUpdate) {
        for (number, chunk) in update.chunks {
            let mut shard = self.shard(number).write();
            match chunk {
                Some(chunk) => shard.insert(number, chunk),
                None => shard.remove(&number),
            };
        }
        if update.is_full_rewrite {
            self.is_stale.store(false, Ordering::Relaxed);
        }
    }

    fn shard(&self, number: u64) -> &RwLock<HashMap<u64, Chunk>> {
        &self.shards[usize::try_from(number & 0xFFFF).expect("16 bits fit in usize") & (SHARDS - 1)]
    }
}

impl BitmapUpdate {
    /// Returns the records to add to the commit at `applied`. A full rewrite also scans `store` for chunks that are now
    /// empty, and deletes them.
    pub(crate) fn records(&self, store: &(impl Store + ?Sized), applied: LogIndex) -> Result<Vec<Change>, StoreError> {
        let record = |key: &[u8], value| Change { family: Family::State, key: Key::new(key), value };
        let mut records: Vec<Change> = self
            .chunks
            .iter()
            .map(|(number, chunk)| record(&chunk_key(*number), chunk.as_ref().map(Chunk::encode)))
            .collect();
        if self.is_full_rewrite {
            for_each_between(store, Family::State, (CHUNK_PREFIX, &StateKey::LiveChunk.end()), |key, _| {
                let number = decode_u64(&key[CHUNK_PREFIX.len()..])?;
                if !self.chunks.contains_key(&number) {
                    records.push(record(key, None));
                }
                Ok(())
            })?;
        }
        records.push(record(LIVE_KEY, Some(key::encode_applied(applied))));
        Ok(records)
    }
}

fn split(container: ContainerId) -> (u64, u16) {
    let offset = container.0 & ((1 << CHUNK_BITS) - 1);
    (container.0 >> CHUNK_BITS, u16::try_from(offset).expect("11 bits fit in u16"))
}

fn chunk_key(number: u64) -> Bytes {
    [CHUNK_PREFIX, &number.to_be_bytes()].concat().into()
}

fn decode_u64(key: &[u8]) -> Result<u64, StoreError> {
    key.try_into().map(u64::from_be_bytes).map_err(|_| corrupt_record(key))
}

fn corrupt_record(key: &[u8]) -> StoreError {
    crate::error::corrupt(format_args!("the record {} of the live-container bitmap cannot be read", key.escape_ascii()))
}

#[cfg(test)]
mod tests;
