//! One block on disk: reading verified pieces, filling in missing ones.

use super::CorruptionFlag;
use super::Inner;
use super::disk::FAILOVER_TIMEOUT;
use super::io::BlockFile;
use super::layout::BlockCopy;
use super::sidecar::{Origin, Sidecar};
use crate::budget::BUFFER_BYTES;
use crate::error::WorkerError;
use crate::metrics::namespaces::RemovalCause;
use bytes::Bytes;
use parking_lot::Mutex;
use rpc::{Checksums, Content, ExpectedChecksums};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use tier::{AccessEvent, AccessKind, Class, PIECE_BYTES, Presence};
use tracing::warn;
use types::history::Issuer;
use types::{BlockId, DirIndex, MountId};

/// The in-memory form of a block's sidecar.
pub(super) struct PieceTable {
    pub presence: Presence,
    /// The checksums of missing pieces are arbitrary.
    pub checksums: Checksums,
    pub mount: MountId,
    pub issuer: Option<Issuer>,
    pub origin: Option<Origin>,
    pub class: Class,
    pub is_extra: bool,
    /// Incremented on each change, so that a sidecar writer can detect that its copy is outdated.
    pub version: u64,
}

impl PieceTable {
    pub(super) fn sidecar(&self, block: BlockId) -> Sidecar {
        Sidecar {
            block,
            issuer: self.issuer,
            class: self.class,
            is_extra: self.is_extra,
            mount: self.mount,
            origin: self.origin.clone(),
            presence: self.presence.clone(),
            checksums: self.checksums.clone(),
        }
    }
}

impl From<Sidecar> for PieceTable {
    fn from(Sidecar { issuer, class, is_extra, mount, origin, presence, checksums, .. }: Sidecar) -> PieceTable {
        PieceTable { presence, checksums, mount, issuer, origin, class, is_extra, version: 0 }
    }
}

/// An open block. Its file or slot is created when the first piece is written.
pub(super) struct Block {
    pub copy: BlockCopy,
    pub dir: DirIndex,
    pub length: u64,
    pub file: Mutex<Option<Arc<dyn BlockFile>>>,
    /// Held while the file is created. It is separate from `file`, so that readers do not wait for the disk.
    create_lock: Mutex<()>,
    pub table: Mutex<PieceTable>,
    corruption: CorruptionFlag,
    /// The number of leases that were taken to fill the block.
    fillers: AtomicU32,
}

impl Block {
    pub(super) fn new(copy: BlockCopy, dir: DirIndex, file: Option<Arc<dyn BlockFile>>, table: PieceTable) -> Block {
        let length = table.presence.length();
        Block {
            copy,
            dir,
            length,
            file: Mutex::new(file),
            create_lock: Mutex::default(),
            table: Mutex::new(table),
            corruption: CorruptionFlag::default(),
            fillers: AtomicU32::new(0),
        }
    }
}

/// Closes a block when dropped, unless a lease has taken over.
pub struct OpenGuard {
    inner: Option<Arc<Inner>>,
    copy: BlockCopy,
}

impl OpenGuard {
    pub(super) fn new(inner: Arc<Inner>, copy: BlockCopy) -> OpenGuard {
        OpenGuard { inner: Some(inner), copy }
    }
    /// Leaves the block open, for a lease to close.
    pub(super) fn disarm(mut self) {
        self.inner = None;
    }
}

impl Drop for OpenGuard {
    fn drop(&mut self) {
        if let Some(inner) = self.inner.take() {
            inner.close(self.copy, false);
        }
    }
}

/// Space reserved for a block. It is released on drop unless it was taken.
struct SpaceReservation {
    inner: Arc<Inner>,
    copy: BlockCopy,
    bytes: u64,
}

impl SpaceReservation {
    fn take_bytes(mut self) -> u64 {
        std::mem::take(&mut self.bytes)
    }
}

impl Drop for SpaceReservation {
    fn drop(&mut self) {
        if self.bytes > 0 {
            let mut state = self.inner.state.lock();
            if state.is_current(self.copy) {
                state.tiers.release(self.copy.block, self.bytes);
            }
        }
    }
}

/// Keeps a block cached while it lives. Dropping it never waits.
pub struct Lease {
    pub(super) inner: Arc<Inner>,
    pub(super) block: Arc<Block>,
    /// Whether a client accessed the block through this lease.
    pub(super) is_client_access: AtomicBool,
    is_filler: bool,
}

/// The result of [`Lease::read`].
#[derive(Debug)]
pub enum ReadOutcome {
    /// Exactly the requested bytes, verified.
    Bytes(Bytes),
    /// This piece is not cached, or was corrupt and has just been dropped.
    Missing { piece: u32 },
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.is_filler {
            self.block.fillers.fetch_sub(1, Ordering::Release);
        }
        self.inner.close(self.block.copy, *self.is_client_access.get_mut());
    }
}

impl Lease {
    pub(super) fn new(inner: Arc<Inner>, block: Arc<Block>) -> Lease {
        Lease { inner, block, is_client_access: AtomicBool::new(false), is_filler: false }
    }

    pub(super) fn into_filler(mut self) -> Lease {
        self.block.fillers.fetch_add(1, Ordering::Relaxed);
        self.is_filler = true;
        self
    }

    /// Returns whether anybody holds a lease that was taken to fill the block. A prefetch window holds one until its
    /// reader has passed the prefetched range.
    pub fn has_fillers(&self) -> bool {
        self.block.fillers.load(Ordering::Acquire) > 0
    }

    pub fn id(&self) -> BlockId {
        self.block.copy.block
    }
    /// Returns the length of the whole block in bytes, including missing pieces.
    pub fn length(&self) -> u64 {
        self.block.length
    }
    /// Returns the byte range of `piece` within the block.
    pub fn range_of(&self, piece: u32) -> Range<u64> {
        let start = u64::from(piece) * PIECE_BYTES;
        start..(start + PIECE_BYTES).min(self.block.length)
    }
    /// Returns whether the cached pieces belong to the object at `origin`, and may be combined with its data.
    pub fn is_compatible_with(&self, origin: &Origin) -> bool {
        let table = self.block.table.lock();
        if !table.presence.is_whole() {
            return table.origin.as_ref() == Some(origin);
        }
        // A whole block belongs to the generation that its id and issuer name, wherever the object has moved since.
        // Without an issuer, only the version can show that the id was issued twice.
        let version = table.origin.as_ref().and_then(|cached| cached.fingerprint.as_ref());
        table.issuer.is_some() || version.zip(origin.fingerprint.as_ref()).is_none_or(|(one, other)| one == other)
    }
    /// Returns whether the block is compatible with every origin of its file.
    pub fn is_whole_and_issued(&self) -> bool {
        let table = self.block.table.lock();
        table.presence.is_whole() && table.issuer.is_some()
    }
    pub fn corruption(&self) -> &CorruptionFlag {
        &self.block.corruption
    }
    pub fn is_whole(&self) -> bool {
        self.block.table.lock().presence.is_whole()
    }
    pub fn presence(&self) -> Presence {
        self.block.table.lock().presence.clone()
    }
    pub fn has(&self, piece: u32) -> bool {
        self.block.table.lock().presence.has(piece)
    }
    /// See [`Presence::present_until`].
    pub fn present_until(&self, piece: u32, limit: u32) -> u32 {
        self.block.table.lock().presence.present_until(piece, limit)
    }
    /// See [`Presence::missing_until`].
    pub fn missing_until(&self, piece: u32, limit: u32) -> u32 {
        self.block.table.lock().presence.missing_until(piece, limit)
    }
    pub fn class(&self) -> Class {
        self.block.table.lock().class
    }
    /// Returns the mount of the block's file, or 0 if it is unknown.
    pub fn mount(&self) -> MountId {
        self.block.table.lock().mount
    }

    /// Returns the under-store object from which the block can be fetched again, if it is known.
    pub fn origin(&self) -> Option<Origin> {
        self.block.table.lock().origin.clone()
    }

    /// Returns a file descriptor and the checksums for a short-circuit read. Returns `None` if the block is packed, or
    /// its disk hangs or has no descriptors.
    pub fn short_circuit_file(&self) -> Option<(OwnedFd, Checksums)> {
        let file = self.block.file.lock().clone().filter(|_| !self.inner.dir(self.block.dir).disk.is_hung())?;
        let descriptor = file.lend().inspect_err(
            |error| tracing::debug!(block = %self.id(), %error, "cannot lease the block for a short-circuit read"),
        );
        Some((descriptor.ok()?, self.block.table.lock().checksums.clone()))
    }

    /// Keeps the block from eviction while the guard lives, without keeping its file open.
    ///
    /// Drops the block and fails as full if the data that cannot be evicted from its directory exceeds the
    /// high watermark, with no lower tier to take it: the block would be evicted as soon as it is released.
    pub fn protect(&self) -> Result<OpenGuard, WorkerError> {
        let block = self.id();
        let mut state = self.inner.state.lock();
        let Some(dir) = state.tiers.directory(self.block.dir).filter(|_| state.is_current(self.block.copy)) else {
            return Err(tier::AllocationError::Gone { block }.into());
        };
        let tier = dir.spec.tier;
        let evictable_bytes = dir.evictable_bytes;
        let is_lowest = !state.tiers.directories().any(|other| other.is_writable() && other.spec.tier > tier);
        if is_lowest && dir.used_bytes - evictable_bytes > dir.spec.watermarks.high.of(dir.usable_bytes()) {
            self.inner.remove_block(&mut state, block, RemovalCause::NoSpace);
            return Err(tier::AllocationError::NoRoom {
                block,
                need_bytes: self.length(),
                tier,
                free_bytes: 0,
                evictable_bytes,
            }
            .into());
        }
        state.blocks.detach_if_unshared(block);
        state.blocks.open(block);
        Ok(OpenGuard::new(Arc::clone(&self.inner), self.block.copy))
    }

    /// Changes the block's class. A pin is ignored if there is no capacity for more non-evictable blocks.
    pub fn set_class(&self, class: Class) {
        let mut state = self.inner.state.lock();
        if !state.is_current(self.block.copy) {
            return;
        }
        if class == Class::Pinned && !state.tiers.can_pin(self.id()) {
            tracing::debug!(block = %self.id(), "cannot pin the block: no capacity left for non-evictable blocks");
            return;
        }
        state.tiers.set_class(self.id(), class);
        if class == Class::Evictable {
            state.corrupt.remove(self.id(), 0..u32::MAX);
        }
        let mut table = self.block.table.lock();
        table.class = class;
        table.version += 1;
        drop(table);
        state.mark_dirty(self.id());
        state.changed.insert(self.id());
        drop(state);
        // The advisor does not track non-evictable blocks.
        match class {
            Class::Evictable => self.record_access(AccessKind::Written, 0),
            Class::Pinned | Class::Unpersisted => self.inner.record_event(AccessEvent::freed(self.id())),
        }
        self.inner.wake.notify_one();
    }

    /// Reads and verifies `range`. Rounded out to whole pieces, the range must fit in one buffer (1 MiB).
    ///
    /// Verification reads at most 16 KiB around a small range. A corrupt piece is counted, dropped and reported as
    /// `Missing`. If the block has no other source, the piece is kept and the read fails with `Damaged`. Waits for the
    /// memory budget. Cancel-safe.
    pub async fn read(&self, range: Range<u64>) -> Result<ReadOutcome, WorkerError> {
        let (file, expected) = match self.locate(&range) {
            Ok(located) => located,
            Err(piece) => return Ok(ReadOutcome::Missing { piece }),
        };
        let skip = usize::try_from(range.start - expected.range.start).expect("within a buffer");
        match self.load(file, expected, true).await? {
            Ok((bytes, _)) => {
                let length = usize::try_from(range.end - range.start).expect("within a buffer");
                Ok(ReadOutcome::Bytes(bytes.slice(skip..skip + length)))
            }
            Err(bad) => self.handle_corrupt_piece(bad),
        }
    }

    /// Like [`Lease::read`], but reads whole pieces and returns their checksums for the receiver to verify. Data in the
    /// page cache is not copied until it is sent. The inner `Err` is a missing piece.
    pub async fn read_unchecked(&self, pieces: Range<u64>) -> Result<Result<(Content, Vec<u32>), u32>, WorkerError> {
        let is_boundary = |end: u64| end.is_multiple_of(PIECE_BYTES) || end == self.block.length;
        assert!(pieces.start.is_multiple_of(PIECE_BYTES) && is_boundary(pieces.end), "{pieces:?} are whole pieces");
        let (file, expected) = match self.locate(&pieces) {
            Ok(located) => located,
            Err(missing) => return Ok(Err(missing)),
        };
        let offset = file.start_offset() + pieces.start;
        if let Some(file) = file.to_send(&pieces) {
            let bytes = usize::try_from(pieces.end - pieces.start).expect("within a buffer");
            return Ok(Ok((Content::File { file, offset, bytes }, expected.crcs)));
        }
        match self.load(file, expected, false).await? {
            Ok((bytes, crcs)) => Ok(Ok((bytes.into(), crcs))),
            Err(bad) => self.handle_corrupt_piece(bad).map(|_| Err(bad)),
        }
    }

    /// Returns the block's file and the checksums that cover `range`, or the first missing piece as the error.
    fn locate(&self, range: &Range<u64>) -> Result<(Arc<dyn BlockFile>, ExpectedChecksums), u32> {
        assert!(range.end <= self.block.length && range.start < range.end, "{range:?} lies within the block");
        let pieces = pieces_of(range);
        let expected = {
            let table = self.block.table.lock();
            let until = table.presence.present_until(pieces.start, pieces.end);
            if until < pieces.end {
                return Err(until);
            }
            table.checksums.covering(range)
        };
        let file = self.block.file.lock().clone().ok_or(pieces.start)?;
        Ok((file, expected))
    }

    /// Reads the range of `expected`, and returns the data with its checksums. The inner `Err` is a piece that is
    /// unreadable or corrupt.
    async fn load(
        &self,
        file: Arc<dyn BlockFile>,
        expected: ExpectedChecksums,
        verifies: bool,
    ) -> Result<Result<(Bytes, Vec<u32>), u32>, WorkerError> {
        let Range { start, end } = expected.range;
        let first = pieces_of(&expected.range).start;
        assert!(end - start <= BUFFER_BYTES, "{start}..{end} fits one buffer");
        let mut buffer = self.inner.budget.buffer(end - start).await;
        let immediate_bytes = file.read_now(buffer.bytes_mut(), start).unwrap_or(0);
        let verify =
            move |data: &[u8], expected: &ExpectedChecksums| if verifies { expected.verify(data) } else { Ok(()) };
        let loaded = if immediate_bytes == buffer.bytes_mut().len() {
            verify(buffer.bytes_mut(), &expected).map(|()| (buffer.freeze(immediate_bytes), expected.crcs))
        } else {
            let inner = Arc::clone(&self.inner);
            let dir = self.block.dir;
            let read = move || {
                let skip = u64::try_from(immediate_bytes).unwrap_or(0);
                match file.read_at(&mut buffer.bytes_mut()[immediate_bytes..], start + skip) {
                    Ok(()) => verify(buffer.bytes_mut(), &expected),
                    Err(error) => {
                        inner.read_failed(dir, &error);
                        read_piece_by_piece(file.as_ref(), buffer.bytes_mut(), &expected)
                    }
                }
                .map(|()| {
                    let length = buffer.bytes_mut().len();
                    (buffer.freeze(length), expected.crcs)
                })
            };
            self.inner.on_disk(dir, FAILOVER_TIMEOUT, read).await?
        };
        Ok(loaded.map_err(|bad| first + u32::try_from(bad).expect("at most 16 pieces a buffer")))
    }

    /// Handles a piece that is unreadable or failed verification.
    fn handle_corrupt_piece(&self, piece: u32) -> Result<ReadOutcome, WorkerError> {
        let block = self.id();
        let mut state = self.inner.state.lock();
        let is_current = state.is_current(self.block.copy);
        let mut table = self.block.table.lock();
        // A block with an origin can be fetched again, even if it is pinned.
        if table.class != Class::Evictable && table.origin.is_none() {
            if is_current {
                self.inner.record_corrupt_piece(&mut state, block, piece);
            }
            return Err(WorkerError::Damaged { block, offset: u64::from(piece) * PIECE_BYTES });
        }
        self.inner.metrics.damaged_pieces.inc();
        if table.presence.remove(piece) {
            table.version += 1;
            warn!(%block, piece, "dropped a corrupt piece; it will be fetched again from the under store");
            let bytes = table.presence.bytes_of(piece);
            if is_current {
                state.tiers.shrink(block, bytes);
                state.mark_dirty(block);
                state.changed.insert(block);
            }
        }
        Ok(ReadOutcome::Missing { piece })
    }

    /// Stores missing pieces, and returns the number of new bytes. `data` starts at piece `first` and ends at a piece
    /// boundary or at the end of the block. If there is no space or the disk fails, the block is unchanged.
    pub async fn fill(&self, first: u32, data: Bytes) -> Result<u64, WorkerError> {
        let start = u64::from(first) * PIECE_BYTES;
        let end = start + u64::try_from(data.len()).unwrap_or(u64::MAX);
        assert!(end == self.block.length || end.is_multiple_of(PIECE_BYTES), "fills end with whole pieces");
        let block = self.id();
        let wanted_bytes = missing_bytes(&self.block.table.lock().presence, pieces_of(&(start..end)));
        let (new_bytes, evicted) = {
            let mut state = self.inner.lock_after_demotions(self.block.dir, wanted_bytes).await;
            if !state.is_current(self.block.copy) {
                return Err(tier::AllocationError::Gone { block }.into());
            }
            let new_bytes = missing_bytes(&self.block.table.lock().presence, pieces_of(&(start..end)));
            let moves = state.tiers.place_more(block, new_bytes)?;
            let evicted = self.inner.apply_evictions(&mut state, self.block.dir, &moves);
            state.tiers.reserve(block, new_bytes);
            if state.tiers.has_just_filled(self.block.dir, new_bytes) {
                self.inner.wake.notify_one();
            }
            state.blocks.open(block);
            (new_bytes, evicted)
        };
        // The caller can be cancelled at any time, so the write itself keeps the block open and holds the reservation
        // until it ends.
        let guard = OpenGuard::new(Arc::clone(&self.inner), self.block.copy);
        let reservation = SpaceReservation { inner: Arc::clone(&self.inner), copy: self.block.copy, bytes: new_bytes };
        let inner = Arc::clone(&self.inner);
        let open = Arc::clone(&self.block);
        let fill = move || {
            let _guard = guard;
            evicted.remove();
            let class = open.table.lock().class;
            inner.guard_reserve(open.dir, new_bytes, class)?;
            inner.fill(&open, start, &data, reservation)
        };
        self.inner.on_disk(self.block.dir, FAILOVER_TIMEOUT, fill).await?
    }
}

impl Inner {
    /// The blocking half of [`Lease::fill`]. Uses or releases the reservation even if the caller was cancelled.
    fn fill(&self, open: &Block, start: u64, data: &[u8], reservation: SpaceReservation) -> Result<u64, WorkerError> {
        let path = self.dir(open.dir).data(open.copy);
        let checksums = Checksums::of(data);
        let written = self
            .get_or_create_file(open, &path)
            .and_then(|file| file.write_at(data, start).map_err(|error| WorkerError::disk("write", &path, error)));
        written.inspect_err(|error| self.write_failed(open.dir, error))?;
        let block = open.copy.block;
        let mut state = self.state.lock();
        if !state.is_current(open.copy) {
            drop(state);
            let _ = self.io.remove(&path);
            return Err(tier::AllocationError::Gone { block }.into());
        }
        let mut new_bytes = 0;
        let mut table = open.table.lock();
        table.checksums.replace(start, &checksums);
        for piece in pieces_of(&(start..start + checksums.bytes())) {
            if table.presence.insert(piece) {
                new_bytes += table.presence.bytes_of(piece);
            }
        }
        table.version += 1;
        drop(table);
        state.tiers.fill(block, new_bytes);
        state.tiers.release(block, reservation.take_bytes().saturating_sub(new_bytes));
        state.mark_dirty(block);
        state.changed.insert(block);
        Ok(new_bytes)
    }

    fn get_or_create_file(&self, open: &Block, path: &std::path::Path) -> Result<Arc<dyn BlockFile>, WorkerError> {
        let _guard = open.create_lock.lock();
        let existing = open.file.lock().clone();
        if let Some(file) = existing {
            return Ok(file);
        }
        let dir = self.dir(open.dir);
        let created = match self.allocate_slot(open)? {
            None => self.create(dir, path)?,
            Some(slot) => {
                let file = self.open_slot(open.dir, slot).inspect_err(|_| self.state.lock().release_slot(dir, slot))?;
                if !self.state.lock().assign_slot(dir, open.copy, slot) {
                    return Err(tier::AllocationError::Gone { block: open.copy.block }.into());
                }
                file
            }
        };
        *open.file.lock() = Some(Arc::clone(&created));
        Ok(created)
    }
}

/// Returns the pieces that overlap `range`.
pub(crate) fn pieces_of(range: &Range<u64>) -> Range<u32> {
    let piece = |number: u64| u32::try_from(number).expect("a block has at most 2^18 pieces");
    piece(range.start / PIECE_BYTES)..piece(range.end.div_ceil(PIECE_BYTES))
}

/// Returns the cached byte ranges of a block in order, each of at most `max_pieces` pieces.
pub(super) fn present_ranges(presence: &Presence, max_pieces: u32) -> impl Iterator<Item = Range<u64>> {
    let mut piece = 0;
    std::iter::from_fn(move || {
        let first = presence.missing_until(piece, presence.pieces());
        piece = presence.present_until(first, first + max_pieces);
        let range = u64::from(first) * PIECE_BYTES..(u64::from(piece) * PIECE_BYTES).min(presence.length());
        (!range.is_empty()).then_some(range)
    })
}

fn missing_bytes(presence: &Presence, pieces: Range<u32>) -> u64 {
    pieces.filter(|piece| !presence.has(*piece)).map(|piece| presence.bytes_of(piece)).sum()
}

/// Retries a failed read piece by piece, because a single failure does not prove corruption. The error is the index of
/// the first piece that is unreadable or corrupt.
fn read_piece_by_piece(file: &dyn BlockFile, buffer: &mut [u8], expected: &ExpectedChecksums) -> Result<(), usize> {
    let mut offset = expected.range.start;
    for (number, (range, matches_checksum)) in expected.pieces().enumerate() {
        let piece = &mut buffer[range];
        if file.read_at(piece, offset).is_err() || !matches_checksum(piece) {
            return Err(number);
        }
        offset += u64::try_from(piece.len()).expect("usize fits in u64");
    }
    Ok(())
}
