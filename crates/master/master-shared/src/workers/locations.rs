//! Block locations: soft state rebuilt from worker reports, indexed by container and by worker.
//!
//! Rows are grouped in chunks of neighbouring containers, and sorted by container, session and block index. Each
//! worker's containers are chunked by their low bits.
//! Dense ids take about 11 bytes per replica. Arrays keep little spare capacity, so deletes release memory.
//!
//! Chunks are spread over separately locked shards, so a large registration does not stall readers. Lock order:
//! retired sessions, sessions, one shard, a session's container list.
//!
//! Invariants: no page is empty or oversized; an open session lists exactly the containers for which it has
//! a row; removing a container or a worker takes time proportional to the rows freed; a closed session gains no rows.

mod shard;

use super::read_order::Rotation;
use parking_lot::{Mutex, RwLock};
use shard::{Key, Shard, Span};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::iter::Peekable;
use types::{BlockId, ContainerId, WorkerId};

/// Number of shards. Consecutive chunks belong to different shards.
const SHARDS: u64 = 64;
/// Log2 of the number of containers in one chunk of rows. With this value, a [`Row`] fills 64 bits.
const ROW_CHUNK_BITS: u32 = 8;
/// Log2 of the number of containers in one chunk of a session's [`ContainerSet`]. A chunk is small enough for an
/// insertion to move little, and large enough that its overhead stays below its contents with a hundred workers.
const SET_CHUNK_BITS: u32 = 14;
/// An array's spare capacity is at most its length divided by this, plus one.
const SPARE_CAPACITY_DIVISOR: usize = 64;
/// Number of pages that [`Locations::retire`] sweeps at once. A partition may retire every worker in one tick.
const PAGES_PER_RETIREMENT: usize = 64;
/// Number of pages that one call of [`Locations::sweep_retired`] sweeps.
const PAGES_PER_SWEEP: usize = 1_024;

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

/// One replica of one block. From the highest bits down: the container's offset in its chunk, the session's slot, the
/// block index and the resident size.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Row(u64);

impl Row {
    fn new(block: BlockId, slot: Slot, resident: ApproximateSize) -> Row {
        Row(key(block.container(), slot, block.index()).row << u16::BITS | u64::from(resident.0))
    }
    fn key(&self) -> u64 {
        self.0 >> u16::BITS
    }
    fn container(&self, chunk: u64) -> ContainerId {
        ContainerId(chunk << ROW_CHUNK_BITS | self.key() >> (Slot::BITS + INDEX_BITS))
    }
    fn slot(&self) -> Slot {
        low_u16(self.key() >> INDEX_BITS)
    }
    fn index(&self) -> u64 {
        self.key() & INDEX_MASK
    }
    fn resident_bytes(&self) -> u64 {
        ApproximateSize(low_u16(self.0)).bytes()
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

/// A closed session whose rows are being removed.
struct ClosedSession {
    slot: Slot,
    /// The containers that may still have rows, in ascending order.
    containers: Peekable<Box<dyn Iterator<Item = ContainerId> + Send>>,
}

/// The position of a scan through the whole table. The scan order has no meaning.
#[derive(Clone, Copy, Default, Debug)]
pub struct Cursor {
    shard: usize,
    page: Key,
}

/// The table of all block locations.
pub struct Locations {
    sessions: RwLock<Sessions>,
    shards: Vec<RwLock<Shard>>,
    retired: Mutex<VecDeque<ClosedSession>>,
    pub rotation: Rotation,
}

impl Default for Locations {
    fn default() -> Locations {
        Locations {
            sessions: RwLock::default(),
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
            retired: Mutex::default(),
            rotation: Rotation::default(),
        }
    }
}

/// Removes the rows of a closed session incrementally. Each step yields the number of rows that it removed, and
/// dropping the iterator removes the rest.
pub struct Closing<'a> {
    locations: &'a Locations,
    /// None once no row is left.
    session: Option<ClosedSession>,
}

impl Iterator for Closing<'_> {
    type Item = usize;
    fn next(&mut self) -> Option<usize> {
        let session = self.session.as_mut()?;
        let slot = session.slot;
        while let Some(&container) = session.containers.peek() {
            let mut shard = self.locations.shard(chunk(container)).write();
            if let Some(swept) = shard.sweep_page(session_span(container, slot), |row| row.slot() == slot) {
                // The rows of the page's last container may continue on the next page.
                let last = swept.last.container(chunk(container));
                while session.containers.next_if(|next| *next < last).is_some() {}
                return Some(swept.removed);
            }
            session.containers.next();
        }
        self.session = None;
        self.locations.sessions.write().free_slots.push(slot);
        None
    }
}

impl Closing<'_> {
    /// Sweeps at most `pages` pages, and returns the session if it may have more rows.
    fn suspend_after(mut self, pages: usize) -> Option<ClosedSession> {
        self.by_ref().take(pages).for_each(drop);
        self.session.take()
    }
}

impl Drop for Closing<'_> {
    fn drop(&mut self) {
        while self.next().is_some() {}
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
        let closed = open_session.map(|open_session| ClosedSession {
            slot: session.slot,
            containers: open_session.containers.into_inner().into_ids().peekable(),
        });
        Closing { locations: self, session: closed }
    }

    /// Like [`Locations::close`], but leaves most rows of a large session to [`Locations::sweep_retired`]. Lookups
    /// ignore them meanwhile.
    pub fn retire(&self, session: Session) {
        let unfinished = self.closing(session).suspend_after(PAGES_PER_RETIREMENT);
        self.retired.lock().extend(unfinished);
    }

    /// Removes a bounded number of the rows that retired sessions have left.
    pub fn sweep_retired(&self) {
        let mut retired = self.retired.lock();
        let closing = Closing { locations: self, session: retired.pop_front() };
        retired.extend(closing.suspend_after(PAGES_PER_SWEEP));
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
        let row = Row::new(block, session.slot, ApproximateSize::from_bytes(resident_bytes));
        let mut shard = self.shard(chunk(container)).write();
        if shard.put(chunk(container), row, is_extra) {
            open_session.containers.lock().add(container);
        }
    }

    /// Removes one replica, if it is known. Returns whether the session now has no block of the container.
    pub fn remove(&self, session: Session, block: BlockId) -> bool {
        let container = block.container();
        let first = key(container, session.slot, block.index());
        let sessions = self.sessions.read();
        let Some(open_session) = sessions.open_session(session) else { return true };
        let mut shard = self.shard(chunk(container)).write();
        shard.remove(Span { first, last_row: first.row });
        let is_last = shard.rows(session_span(container, session.slot)).next().is_none();
        if is_last {
            open_session.containers.lock().remove(container);
        }
        is_last
    }

    /// Removes a container, and returns the workers that held parts of it, each with its number of blocks.
    pub fn remove_container(&self, container: ContainerId) -> Vec<(WorkerId, usize)> {
        let sessions = self.sessions.read();
        let mut shard = self.shard(chunk(container)).write();
        let slots: Vec<Slot> = shard.rows(container_span(container)).map(Row::slot).collect();
        shard.remove(container_span(container));
        let mut workers = BTreeMap::new();
        for run in slots.chunk_by(|one, other| one == other) {
            if let Some(open_session) = &sessions.by_slot[usize::from(run[0])] {
                open_session.containers.lock().remove(container);
                *workers.entry(open_session.worker).or_default() += run.len();
            }
        }
        workers.into_iter().collect()
    }

    /// Returns (block index, worker, resident bytes) for every replica of a container, sorted by index and worker.
    pub fn of(&self, container: ContainerId) -> Vec<(u64, WorkerId, u64)> {
        let mut out: Vec<_> = {
            let sessions = self.sessions.read();
            let shard = self.shard(chunk(container)).read();
            let rows = shard.rows(container_span(container));
            rows.filter_map(|row| Some((row.index(), sessions.worker(row.slot())?, row.resident_bytes()))).collect()
        };
        // The stable sort merges the workers' sorted runs.
        out.sort();
        out
    }

    /// Like [`Locations::of`], for one block. Costs two searches per worker that holds a part of the file.
    pub fn of_block(&self, block: BlockId) -> Vec<(u64, WorkerId, u64)> {
        let container = block.container();
        let sessions = self.sessions.read();
        let shard = self.shard(chunk(container)).read();
        let replica = |slot: Slot| {
            let first = key(container, slot, block.index());
            let row = shard.rows(Span { first, last_row: first.row }).next()?;
            Some((row.index(), sessions.worker(slot)?, row.resident_bytes()))
        };
        let mut out: Vec<_> = slots_of(&shard, container).filter_map(replica).collect();
        out.sort_unstable();
        out
    }

    /// Returns the block index and the worker of each extra copy of a container.
    pub fn extra_copies(&self, container: ContainerId) -> BTreeSet<(u64, WorkerId)> {
        let sessions = self.sessions.read();
        let shard = self.shard(chunk(container)).read();
        let keys = key(container, 0, 0)..=key(container, Slot::MAX, INDEX_MASK);
        let extra = shard.extra.range(keys).map(|key| Row(key.row << u16::BITS));
        extra.filter_map(|row| Some((row.index(), sessions.worker(row.slot())?))).collect()
    }

    /// Returns whether any worker holds a block of a container.
    pub fn has(&self, container: ContainerId) -> bool {
        let sessions = self.sessions.read();
        let shard = self.shard(chunk(container)).read();
        slots_of(&shard, container).any(|slot| sessions.worker(slot).is_some())
    }

    /// Returns the containers of which the worker of `session` holds blocks, in ascending order.
    pub fn containers_of(&self, session: Session) -> Vec<ContainerId> {
        let sessions = self.sessions.read();
        sessions.open_session(session).map(|open| open.containers.lock().iter().collect()).unwrap_or_default()
    }

    /// Returns the workers that hold any block of a container.
    pub fn holders(&self, container: ContainerId) -> Vec<WorkerId> {
        let sessions = self.sessions.read();
        let shard = self.shard(chunk(container)).read();
        let mut out: Vec<_> = slots_of(&shard, container).filter_map(|slot| sessions.worker(slot)).collect();
        out.sort_unstable();
        out.dedup();
        out
    }

    /// Returns the containers of at most `pages` pages, and the cursor at which to continue, or None at the end of
    /// the table. A locked shard is left for the next call, so that the caller never waits for a registration.
    /// Consecutive calls may both return a container that spans pages.
    pub fn containers(&self, mut cursor: Cursor, mut pages: usize) -> (Vec<ContainerId>, Option<Cursor>) {
        let mut out = Vec::new();
        while let Some(shard) = self.shards.get(cursor.shard) {
            let Some(shard) = shard.try_read() else { break };
            let mut remaining = shard.pages.range(cursor.page..);
            for (bound, page) in remaining.by_ref().take(pages) {
                out.extend(page.iter().map(|row| row.container(bound.chunk)));
                pages -= 1;
            }
            if let Some((bound, _)) = remaining.next() {
                cursor.page = *bound;
                break;
            }
            cursor = Cursor { shard: cursor.shard + 1, page: Key::default() };
        }
        out.dedup();
        (out, (cursor.shard < self.shards.len()).then_some(cursor))
    }

    /// Returns the number of known replicas.
    pub fn count(&self) -> usize {
        self.shards.iter().map(|shard| shard.read().replicas).sum()
    }

    /// Returns the table's size in memory, without allocator overhead. Visits every page.
    pub fn memory_bytes(&self) -> usize {
        let shards: usize = self.shards.iter().map(|shard| shard.read().memory_bytes()).sum();
        let session_bytes = |open_session: &OpenSession| {
            let containers = open_session.containers.lock();
            let lowers: usize = containers.0.values().map(|lowers| lowers.capacity() * size_of::<u16>()).sum();
            lowers + tree_bytes::<u64, Vec<u16>>(containers.0.len())
        };
        shards + self.sessions.read().by_slot.iter().flatten().map(session_bytes).sum::<usize>()
    }

    /// Asserts the invariants of the module documentation by recounting the whole table. The table must not change
    /// meanwhile, and no session may be closing or awaiting its sweep.
    pub fn check_invariants(&self) {
        let sessions = self.sessions.read();
        let mut in_rows = 0;
        for (number, shard) in (0..).zip(&self.shards) {
            let shard = shard.read();
            shard.check_invariants();
            let mut pairs = Vec::new();
            for (bound, page) in &shard.pages {
                assert_eq!(bound.chunk % SHARDS, number, "page {bound:?} is in the wrong shard");
                pairs.extend(page.iter().map(|row| (row.container(bound.chunk), row.slot())));
            }
            pairs.dedup();
            in_rows += pairs.len();
            for (container, slot) in pairs {
                let open_session = sessions.by_slot[usize::from(slot)].as_ref();
                let open_session = open_session.unwrap_or_else(|| panic!("{container} has a row of a closed session"));
                let is_listed = open_session.containers.lock().contains(container);
                assert!(is_listed, "{container} is not listed under {}", open_session.worker);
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

impl ContainerSet {
    fn split(container: ContainerId) -> (u64, u16) {
        let low = container.0 & ((1 << SET_CHUNK_BITS) - 1);
        (container.0 >> SET_CHUNK_BITS, u16::try_from(low).expect("the lower bits fit in u16"))
    }
    fn join(upper: u64, low: u16) -> ContainerId {
        ContainerId(upper << SET_CHUNK_BITS | u64::from(low))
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
        self.0.iter().flat_map(|(upper, lowers)| lowers.iter().map(|low| ContainerSet::join(*upper, *low)))
    }
    fn into_ids(self) -> Box<dyn Iterator<Item = ContainerId> + Send> {
        let sets = self.0.into_iter();
        Box::new(sets.flat_map(|(upper, lowers)| lowers.into_iter().map(move |low| ContainerSet::join(upper, low))))
    }
    fn contains(&self, container: ContainerId) -> bool {
        let (upper, low) = ContainerSet::split(container);
        self.0.get(&upper).is_some_and(|lowers| lowers.binary_search(&low).is_ok())
    }
}

const INDEX_BITS: u32 = 24;
const INDEX_MASK: u64 = (1 << INDEX_BITS) - 1;

fn chunk(container: ContainerId) -> u64 {
    container.0 >> ROW_CHUNK_BITS
}

fn key(container: ContainerId, slot: Slot, index: u64) -> Key {
    let offset = container.0 & ((1 << ROW_CHUNK_BITS) - 1);
    Key { chunk: chunk(container), row: (offset << Slot::BITS | u64::from(slot)) << INDEX_BITS | index }
}

fn container_span(container: ContainerId) -> Span {
    Span { first: key(container, 0, 0), last_row: key(container, Slot::MAX, INDEX_MASK).row }
}

/// Returns the span of one session's blocks of a container.
fn session_span(container: ContainerId, slot: Slot) -> Span {
    Span { first: key(container, slot, 0), last_row: key(container, slot, INDEX_MASK).row }
}

/// Returns the slots that have rows of a container, with one search for each.
fn slots_of(shard: &Shard, container: ContainerId) -> impl Iterator<Item = Slot> {
    let first_from = move |slot: Slot| {
        shard.rows(Span { first: key(container, slot, 0), ..container_span(container) }).next().map(Row::slot)
    };
    std::iter::successors(first_from(0), move |slot| first_from(slot.checked_add(1)?))
}

fn low_u16(bits: u64) -> u16 {
    u16::try_from(bits & u64::from(u16::MAX)).expect("the mask leaves 16 bits")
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
