//! Block locations: soft state rebuilt from worker reports, indexed by container and by worker.
//!
//! Rows are sorted in chunks of neighbouring containers, and each worker's containers are chunked by their low bits.
//! Dense ids take about 11 bytes per replica. Arrays keep little spare capacity, so deletes release memory.
//!
//! Chunks are spread over separately locked shards, so a large registration does not stall readers. Lock order:
//! sessions, one shard, a session's container list.
//!
//! Invariants: a chunk exists exactly when it has a row; an open session lists exactly the containers for which it has
//! a row; removing a container or a worker takes time proportional to the rows freed; a closed session gains no rows.

use super::read_order::Rotation;
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use types::{BlockId, ContainerId, WorkerId};

/// Number of shards. Consecutive chunks belong to different shards.
const SHARDS: u64 = 64;
/// Log2 of the number of containers in one chunk of rows. With this value, a container's offset in its chunk and a
/// block index fill 32 bits.
const ROW_CHUNK_BITS: u32 = 8;
/// Log2 of the number of containers in one chunk of a session's [`ContainerSet`]. A chunk is small enough for an
/// insertion to move little, and large enough that its overhead stays below its contents with a hundred workers.
const SET_CHUNK_BITS: u32 = 14;
/// An array's spare capacity is at most its length divided by this, plus one.
const SPARE_CAPACITY_DIVISOR: usize = 64;

/// One registration of a worker. Late reports from an earlier registration do not affect it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Session {
    number: u32,
    slot: Slot,
}

/// The compact id of an open session in a row. A slot is reused only after all rows of its previous session are gone.
type Slot = u16;
/// The slot of a session whose reports are not recorded.
const NO_SLOT: Slot = Slot::MAX;

/// One replica of one block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Row {
    /// The container's offset in its chunk, followed by the block index.
    position: u32,
    slot: Slot,
    resident: ApproximateSize,
}

impl Row {
    fn key(&self) -> (u32, Slot) {
        (self.position, self.slot)
    }
}

/// A byte count in 16 bits, rounded up by at most 0.1%. That is precise enough for the displayed percentages, and a
/// whole block stays whole. The maximum is 4 TiB.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ApproximateSize(u16);

impl ApproximateSize {
    /// Number of mantissa bits. The remaining bits hold the exponent.
    const MANTISSA_BITS: u32 = 11;

    fn from_bytes(bytes: u64) -> ApproximateSize {
        let bytes = bytes.min(ApproximateSize(u16::MAX).bytes());
        let shift = (u64::BITS - bytes.leading_zeros()).saturating_sub(ApproximateSize::MANTISSA_BITS);
        let mantissa = bytes.div_ceil(1 << shift);
        // Rounding up may have carried into an extra bit, in which case the low bits are zero.
        let (shift, mantissa) = if mantissa >> ApproximateSize::MANTISSA_BITS == 0 {
            (shift, mantissa)
        } else {
            (shift + 1, mantissa >> 1)
        };
        ApproximateSize(
            u16::try_from(u64::from(shift) << ApproximateSize::MANTISSA_BITS | mantissa)
                .expect("the exponent has five bits and the mantissa eleven"),
        )
    }

    fn bytes(self) -> u64 {
        let mantissa = self.0 & ((1 << ApproximateSize::MANTISSA_BITS) - 1);
        u64::from(mantissa) << (self.0 >> ApproximateSize::MANTISSA_BITS)
    }
}

struct OpenSession {
    session: Session,
    worker: WorkerId,
    containers: Mutex<ContainerSet>,
}

/// The containers for which a session has rows. Maps the upper bits of their ids to the sorted lower bits.
#[derive(Default)]
struct ContainerSet(BTreeMap<u64, Vec<u16>>);

#[derive(Default)]
struct Sessions {
    /// The open sessions, indexed by slot. The entry of a closed session is None.
    by_slot: Vec<Option<OpenSession>>,
    /// Slots that no row refers to.
    free_slots: Vec<Slot>,
    last_number: u32,
}

#[derive(Default)]
struct Shard {
    rows: BTreeMap<u64, Vec<Row>>,
    replicas: usize,
    /// The rows that are extra copies, by chunk and row key. They are too rare to justify a wider row.
    extra: BTreeSet<(u64, (u32, Slot))>,
}

/// The position of a scan through the whole table. The scan order has no meaning.
#[derive(Clone, Copy, Default, Debug)]
pub struct Cursor {
    shard: usize,
    chunk: u64,
}

/// The table of all block locations.
pub struct Locations {
    sessions: RwLock<Sessions>,
    shards: Vec<RwLock<Shard>>,
    pub rotation: Rotation,
}

impl Default for Locations {
    fn default() -> Locations {
        Locations {
            sessions: RwLock::default(),
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
            rotation: Rotation::default(),
        }
    }
}

/// Removes the rows of a closed session incrementally. Each step yields the number of rows that it removed, and
/// dropping the iterator removes the rest.
pub struct Closing<'a> {
    locations: &'a Locations,
    /// None if the session was already closed.
    slot: Option<Slot>,
    chunks: Box<dyn Iterator<Item = u64> + Send>,
}

impl Iterator for Closing<'_> {
    type Item = usize;
    fn next(&mut self) -> Option<usize> {
        let (chunk, slot) = (self.chunks.next()?, self.slot?);
        Some(self.locations.shard(chunk).write().retain_in(chunk, |row| row.slot != slot))
    }
}

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        while self.next().is_some() {}
        self.locations.sessions.write().free_slots.extend(self.slot);
    }
}

impl Locations {
    fn shard(&self, chunk: u64) -> &RwLock<Shard> {
        &self.shards[usize::try_from(chunk % SHARDS).expect("a shard number fits in usize")]
    }

    /// Opens a session for `worker`. Earlier sessions remain until they are closed. While 65,535 sessions are open, the
    /// reports of a further one are not recorded.
    pub fn open(&self, worker: WorkerId) -> Session {
        let mut sessions = self.sessions.write();
        sessions.last_number += 1;
        let slot = sessions.take_slot();
        let session = Session { number: sessions.last_number, slot };
        if let Some(entry) = sessions.by_slot.get_mut(usize::from(slot)) {
            *entry = Some(OpenSession { session, worker, containers: Mutex::default() });
        }
        session
    }

    /// Closes a session. Its locations disappear, and its later reports are ignored. The cost is proportional to its
    /// rows.
    pub fn close(&self, session: Session) {
        drop(self.closing(session));
    }

    /// Like [`Locations::close`], but removes the rows in steps of a few hundred.
    pub fn closing(&self, session: Session) -> Closing<'_> {
        let open_session = self.sessions.write().close(session);
        let slot = open_session.as_ref().map(|_| session.slot);
        let sets = open_session.into_iter().flat_map(|open_session| open_session.containers.into_inner().0);
        let chunks = sets.flat_map(|(upper, lowers)| chunks_of(upper, &lowers));
        Closing { locations: self, slot, chunks: Box::new(chunks) }
    }

    /// Records that the worker of `session` holds `resident_bytes` of `block`, replacing any earlier report.
    pub fn add(&self, session: Session, block: BlockId, resident_bytes: u64) {
        self.add_copy(session, block, resident_bytes, false);
    }

    /// Like [`Locations::add`], for a copy that may be an extra one.
    pub fn add_copy(&self, session: Session, block: BlockId, resident_bytes: u64, is_extra: bool) {
        let container = block.container();
        let sessions = self.sessions.read();
        let Some(open_session) = sessions.open_session(session) else { return };
        let row = Row {
            position: row_position(container, block.index()),
            slot: session.slot,
            resident: ApproximateSize::from_bytes(resident_bytes),
        };
        let mut shard = self.shard(chunk(container)).write();
        if is_extra {
            shard.extra.insert((chunk(container), row.key()));
        } else {
            shard.extra.remove(&(chunk(container), row.key()));
        }
        let rows = shard.rows.entry(chunk(container)).or_default();
        match rows.binary_search_by_key(&row.key(), Row::key) {
            Ok(index) => rows[index] = row,
            Err(index) => {
                insert(rows, index, row);
                shard.replicas += 1;
                open_session.containers.lock().add(container);
            }
        }
    }

    /// Removes one replica, if it is known. Returns whether the session now has no block of the container.
    pub fn remove(&self, session: Session, block: BlockId) -> bool {
        let container = block.container();
        let position = row_position(container, block.index());
        let sessions = self.sessions.read();
        let Some(open_session) = sessions.open_session(session) else { return true };
        let mut shard = self.shard(chunk(container)).write();
        shard.retain_in(chunk(container), |row| row.key() != (position, session.slot));
        let is_last = !shard.rows_of(container).any(|row| row.slot == session.slot);
        if is_last {
            open_session.containers.lock().remove(container);
        }
        is_last
    }

    /// Removes a container, and returns the workers that held parts of it, each with its number of blocks.
    pub fn remove_container(&self, container: ContainerId) -> Vec<(WorkerId, usize)> {
        let sessions = self.sessions.read();
        let mut shard = self.shard(chunk(container)).write();
        let slots = shard.slots_of(container);
        if slots.is_empty() {
            return Vec::new();
        }
        let blocks = |slot| shard.rows_of(container).filter(|row| row.slot == slot).count();
        let counts: Vec<usize> = slots.iter().map(|slot| blocks(*slot)).collect();
        let range = position_range(container);
        shard.retain_in(chunk(container), |row| !range.contains(&row.position));
        let mut workers = BTreeMap::new();
        for (slot, count) in slots.into_iter().zip(counts) {
            if let Some(open_session) = &sessions.by_slot[usize::from(slot)] {
                open_session.containers.lock().remove(container);
                *workers.entry(open_session.worker).or_default() += count;
            }
        }
        workers.into_iter().collect()
    }

    /// Returns (block index, worker, resident bytes) for every replica of a container, sorted by index and worker.
    pub fn of(&self, container: ContainerId) -> Vec<(u64, WorkerId, u64)> {
        let sessions = self.sessions.read();
        let to_replica =
            |row: &Row| Some((u64::from(row.position) & INDEX_MASK, sessions.worker(row.slot)?, row.resident.bytes()));
        let mut out: Vec<_> = self.shard(chunk(container)).read().rows_of(container).filter_map(to_replica).collect();
        out.sort_unstable();
        out
    }

    /// Returns the block index and the worker of each extra copy of a container.
    pub fn extra_copies(&self, container: ContainerId) -> BTreeSet<(u64, WorkerId)> {
        let sessions = self.sessions.read();
        let shard = self.shard(chunk(container)).read();
        let extra = shard.rows_of(container).filter(|row| shard.extra.contains(&(chunk(container), row.key())));
        extra.filter_map(|row| Some((u64::from(row.position) & INDEX_MASK, sessions.worker(row.slot)?))).collect()
    }

    /// Returns whether any worker holds a block of a container.
    pub fn has(&self, container: ContainerId) -> bool {
        self.shard(chunk(container)).read().rows_of(container).next().is_some()
    }

    /// Returns the containers of which the worker of `session` holds blocks, in ascending order.
    pub fn containers_of(&self, session: Session) -> Vec<ContainerId> {
        let sessions = self.sessions.read();
        sessions.open_session(session).map(|open| open.containers.lock().iter().collect()).unwrap_or_default()
    }

    /// Returns the workers that hold any block of a container.
    pub fn holders(&self, container: ContainerId) -> Vec<WorkerId> {
        let sessions = self.sessions.read();
        let slots = self.shard(chunk(container)).read().slots_of(container);
        let mut out: Vec<_> = slots.into_iter().filter_map(|slot| sessions.worker(slot)).collect();
        out.sort_unstable();
        out.dedup();
        out
    }

    /// Returns the containers of at most `chunks` chunks, and the cursor at which to continue, or None at the end of
    /// the table. A locked shard is left for the next call, so that the caller never waits for a registration.
    pub fn containers(&self, mut cursor: Cursor, mut chunks: usize) -> (Vec<ContainerId>, Option<Cursor>) {
        let mut out = Vec::new();
        while let Some(shard) = self.shards.get(cursor.shard) {
            let (shard, from) = (shard.try_read(), cursor.chunk);
            let mut remaining = shard.iter().flat_map(|shard| shard.rows.range(from..));
            for (upper, rows) in remaining.by_ref().take(chunks) {
                out.extend(
                    rows.iter().map(|row| ContainerId(upper << ROW_CHUNK_BITS | u64::from(row.position >> INDEX_BITS))),
                );
                (cursor.chunk, chunks) = (upper + 1, chunks - 1);
            }
            if remaining.next().is_some() || shard.is_none() {
                break;
            }
            cursor = Cursor { shard: cursor.shard + 1, chunk: 0 };
        }
        out.dedup();
        (out, (cursor.shard < self.shards.len()).then_some(cursor))
    }

    /// Returns the number of known replicas.
    pub fn count(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().replicas).sum()
    }

    /// Returns the table's size in memory, without allocator overhead. Visits every chunk.
    pub fn memory_bytes(&self) -> usize {
        let shard_bytes = |shard: &RwLock<Shard>| {
            let shard = shard.read();
            let rows: usize = shard.rows.values().map(|rows| rows.capacity() * size_of::<Row>()).sum();
            rows + tree_bytes::<u64, Vec<Row>>(shard.rows.len())
                + tree_bytes::<(u64, (u32, Slot)), ()>(shard.extra.len())
        };
        let shards: usize = self.shards.iter().map(shard_bytes).sum();
        let session_bytes = |open_session: &OpenSession| {
            let containers = open_session.containers.lock();
            let lowers: usize = containers.0.values().map(|lowers| lowers.capacity() * size_of::<u16>()).sum();
            lowers + tree_bytes::<u64, Vec<u16>>(containers.0.len())
        };
        shards + self.sessions.read().by_slot.iter().flatten().map(session_bytes).sum::<usize>()
    }

    /// Asserts the invariants of the module documentation by recounting the whole table. The table must not change
    /// meanwhile, and no session may be closing.
    pub fn check_invariants(&self) {
        let sessions = self.sessions.read();
        let mut in_rows = 0;
        for (number, shard) in (0..).zip(&self.shards) {
            let shard = shard.read();
            let replicas: usize = shard.rows.values().map(Vec::len).sum();
            assert_eq!(replicas, shard.replicas, "the count of replicas has drifted");
            for (upper, rows) in &shard.rows {
                assert_eq!(upper % SHARDS, number, "chunk {upper} is in the wrong shard");
                assert!(!rows.is_empty(), "chunk {upper} has no row");
                assert!(rows.is_sorted_by_key(Row::key), "chunk {upper} is not sorted");
                assert!(
                    rows.capacity() <= max_capacity(rows.len()),
                    "chunk {upper} holds {} for {}",
                    rows.capacity(),
                    rows.len()
                );
                let mut pairs: Vec<_> = rows.iter().map(|row| (row.position >> INDEX_BITS, row.slot)).collect();
                pairs.sort_unstable();
                pairs.dedup();
                in_rows += pairs.len();
                for (low, slot) in pairs {
                    let container = ContainerId(upper << ROW_CHUNK_BITS | u64::from(low));
                    let open_session = &sessions.by_slot[usize::from(slot)];
                    let open_session =
                        open_session.as_ref().unwrap_or_else(|| panic!("{container} has a row of a closed session"));
                    assert!(
                        open_session.containers.lock().contains(container),
                        "{container} is not listed under {}",
                        open_session.worker
                    );
                }
            }
        }
        let open_sessions = sessions.by_slot.iter().flatten();
        let in_sessions: usize = open_sessions
            .map(|open_session| open_session.containers.lock().0.values().map(Vec::len).sum::<usize>())
            .sum();
        assert_eq!(in_sessions, in_rows, "a worker's index lists a container that it does not hold");
    }
}

impl Sessions {
    /// Returns an unused slot, or [`NO_SLOT`] if there is none.
    fn take_slot(&mut self) -> Slot {
        if let Some(slot) = self.free_slots.pop() {
            return slot;
        }
        let next = Slot::try_from(self.by_slot.len()).unwrap_or(NO_SLOT);
        if next != NO_SLOT {
            self.by_slot.push(None);
        }
        next
    }

    /// Removes and returns an open session. Its rows stay in the table.
    fn close(&mut self, session: Session) -> Option<OpenSession> {
        let entry = self.by_slot.get_mut(usize::from(session.slot))?;
        entry.take_if(|open_session| open_session.session == session)
    }

    /// Returns the session's entry, or None if the session is closed.
    fn open_session(&self, session: Session) -> Option<&OpenSession> {
        self.by_slot.get(usize::from(session.slot))?.as_ref().filter(|open_session| open_session.session == session)
    }

    fn worker(&self, slot: Slot) -> Option<WorkerId> {
        self.by_slot[usize::from(slot)].as_ref().map(|open_session| open_session.worker)
    }
}

impl Shard {
    fn rows_of(&self, container: ContainerId) -> impl Iterator<Item = &Row> {
        let range = position_range(container);
        let rows = self.rows.get(&chunk(container)).map_or(&[][..], Vec::as_slice);
        let first = rows.partition_point(|row| row.position < *range.start());
        rows[first..].iter().take_while(move |row| range.contains(&row.position))
    }

    fn slots_of(&self, container: ContainerId) -> Vec<Slot> {
        let mut out: Vec<_> = self.rows_of(container).map(|row| row.slot).collect();
        out.sort_unstable();
        out.dedup();
        out
    }

    fn retain_in(&mut self, chunk: u64, keep: impl Fn(&Row) -> bool) -> usize {
        let Some(rows) = self.rows.get_mut(&chunk) else { return 0 };
        let before = rows.len();
        rows.retain(|row| {
            let is_kept = keep(row);
            if !is_kept {
                self.extra.remove(&(chunk, row.key()));
            }
            is_kept
        });
        let removed = before - rows.len();
        self.replicas -= removed;
        if rows.is_empty() {
            self.rows.remove(&chunk);
        } else {
            trim(rows);
        }
        removed
    }
}

impl ContainerSet {
    fn split(container: ContainerId) -> (u64, u16) {
        let low = container.0 & ((1 << SET_CHUNK_BITS) - 1);
        (container.0 >> SET_CHUNK_BITS, u16::try_from(low).expect("the lower bits fit in u16"))
    }
    fn add(&mut self, container: ContainerId) {
        let (upper, low) = ContainerSet::split(container);
        let lowers = self.0.entry(upper).or_default();
        if let Err(index) = lowers.binary_search(&low) {
            insert(lowers, index, low);
        }
    }
    fn remove(&mut self, container: ContainerId) {
        let (upper, low) = ContainerSet::split(container);
        let Some(lowers) = self.0.get_mut(&upper) else { return };
        if let Ok(index) = lowers.binary_search(&low) {
            lowers.remove(index);
            trim(lowers);
        }
        if lowers.is_empty() {
            self.0.remove(&upper);
        }
    }
    fn iter(&self) -> impl Iterator<Item = ContainerId> {
        let id = |upper: u64, low: u16| ContainerId(upper << SET_CHUNK_BITS | u64::from(low));
        self.0.iter().flat_map(move |(upper, lowers)| lowers.iter().map(move |low| id(*upper, *low)))
    }
    fn contains(&self, container: ContainerId) -> bool {
        let (upper, low) = ContainerSet::split(container);
        self.0.get(&upper).is_some_and(|lowers| lowers.binary_search(&low).is_ok())
    }
}

const INDEX_BITS: u32 = 32 - ROW_CHUNK_BITS;
const INDEX_MASK: u64 = (1 << INDEX_BITS) - 1;

fn chunk(container: ContainerId) -> u64 {
    container.0 >> ROW_CHUNK_BITS
}

fn row_position(container: ContainerId, index: u64) -> u32 {
    let low = container.0 & ((1 << ROW_CHUNK_BITS) - 1);
    u32::try_from(low << INDEX_BITS | index).expect("block indexes have 24 bits")
}

/// Returns the row positions of all blocks of a container.
fn position_range(container: ContainerId) -> std::ops::RangeInclusive<u32> {
    row_position(container, 0)..=row_position(container, INDEX_MASK)
}

/// Returns the row chunks of the containers that have these upper and lower bits.
fn chunks_of(upper: u64, lowers: &[u16]) -> Vec<u64> {
    let mut chunks: Vec<u64> =
        lowers.iter().map(|low| chunk(ContainerId(upper << SET_CHUNK_BITS | u64::from(*low)))).collect();
    chunks.dedup();
    chunks
}

/// Returns the maximum capacity of an array of this length.
fn max_capacity(len: usize) -> usize {
    len + len / SPARE_CAPACITY_DIVISOR + 1
}

fn insert<T>(array: &mut Vec<T>, index: usize, item: T) {
    if array.len() == array.capacity() {
        array.reserve_exact(max_capacity(array.len()) - array.len());
    }
    array.insert(index, item);
}

fn trim<T>(array: &mut Vec<T>) {
    if array.capacity() > max_capacity(array.len()) {
        array.shrink_to_fit();
    }
}

/// Estimates the size of a B-tree, whose nodes are between half full and full.
fn tree_bytes<K, V>(entries: usize) -> usize {
    entries * (size_of::<K>() + size_of::<V>()) * 3 / 2
}

#[cfg(test)]
mod tests;
