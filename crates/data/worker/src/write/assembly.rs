//! Caches a completed multipart upload by copying its cached parts into the object's blocks.
//!
//! Parts have any length, so their blocks cannot simply be renamed. The copy runs after the completion has been
//! acknowledged. It removes each block of a part once it is copied, and leaves a gap where one is missing.

use super::Writes;
use super::transfer::container_of;
use crate::block_store::{BlockStore, Lease, Origin, ReadOutcome, pieces_of};
use crate::budget::BUFFER_BYTES;
use crate::error::WorkerError;
use crate::master_client::resolve::ResolvedFile;
use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use proto::admin::UploadedPart;
use std::sync::Arc;
use tier::{Class, PIECE_BYTES};
use types::{ContainerId, Principal};

/// Makes reads of `draft`, whose upload is complete, wait for the returned future. `None` if there is nothing to copy.
pub(super) async fn start(
    writes: Arc<Writes>,
    caller: Principal,
    draft: ContainerId,
    parts: Vec<UploadedPart>,
) -> Option<BoxFuture<'static, ()>> {
    let is_cached =
        |part: &UploadedPart| container_of(part.file).is_ok_and(|id| !writes.store.blocks_of(id).is_empty());
    if !parts.iter().any(is_cached) {
        return None;
    }
    let file = writes.resolver.for_write(&caller, draft).await.ok().filter(|file| file.cacheable)?;
    let (fingerprint, length) = file.draft.as_ref()?.uploaded.clone()?;
    let file = ResolvedFile { fingerprint, length, ..ResolvedFile::clone(&file) };
    let (origin, progress) = (file.origin()?, writes.store.announce_assembly(draft, file.block_bytes));
    Some(Box::pin(async move {
        let mut target = Target { store: &writes.store, file, origin, position: 0, pending: Bytes::new(), lease: None };
        let mut offset = 0;
        for part in parts {
            if let Err(error) =
                copy_part(&writes, &caller, &part, offset, &mut target, |end| progress.advance(end)).await
            {
                tracing::debug!(%draft, error = %error.sentence(), "cannot cache the rest of a completed upload");
                break;
            }
            offset += part.length;
        }
    }))
}

/// Copies the cached blocks of a part that starts at `offset` of the object.
async fn copy_part(
    writes: &Writes,
    caller: &Principal,
    part: &UploadedPart,
    offset: u64,
    target: &mut Target<'_>,
    report: impl Fn(u64),
) -> Result<(), WorkerError> {
    let container = container_of(part.file)?;
    let mut blocks = writes.store.blocks_of(container);
    if blocks.is_empty() {
        return Ok(());
    }
    // The caller must be allowed to read the blocks, and only those of an empty file may be removed.
    let staged = writes.resolver.for_read(caller, container).await;
    let Some(staged) = staged.ok().filter(|file| file.complete && file.length == 0) else { return Ok(()) };
    blocks.sort_unstable();
    for block in blocks {
        let start = block.index().saturating_mul(staged.block_bytes);
        let length = part.length.saturating_sub(start).min(staged.block_bytes);
        let is_usable = |lease: &Lease| lease.length() == length && lease.class() == Class::Evictable;
        let Some(source) = writes.store.lease(block).await?.filter(is_usable) else { continue };
        let mut copied = 0;
        while copied < length {
            let end = length.min(copied + BUFFER_BYTES);
            let ReadOutcome::Bytes(bytes) = source.read(copied..end).await? else { break };
            target.write(offset + start + copied, bytes).await?;
            report(target.position);
            copied = end;
        }
        writes.store.remove(block);
    }
    Ok(())
}

/// The object's blocks, which are filled in ascending order, in whole pieces.
struct Target<'a> {
    store: &'a BlockStore,
    file: ResolvedFile,
    origin: Origin,
    /// The start of the next piece, as an offset in the object.
    position: u64,
    /// The bytes from `position` on.
    pending: Bytes,
    lease: Option<Lease>,
}

impl Target<'_> {
    /// Adds the bytes at `offset`. After a gap, it continues with the next piece.
    async fn write(&mut self, offset: u64, mut data: Bytes) -> Result<(), WorkerError> {
        let block_bytes = self.file.block_bytes;
        if offset > self.end() {
            let within = offset % block_bytes;
            self.position = offset - within + within.next_multiple_of(PIECE_BYTES).min(block_bytes);
            self.pending.clear();
        }
        data.advance(to_usize(self.end() - offset).min(data.len()));
        self.pending = if self.pending.is_empty() { data } else { [&self.pending[..], &data[..]].concat().into() };
        while let Some(block) = self.file.container.block(self.position / block_bytes) {
            let range = self.file.range_of(block);
            let (start, length) = (self.position.saturating_sub(range.start), range.end - range.start);
            let available = self.end().saturating_sub(range.start);
            let end = if available >= length { length } else { available / PIECE_BYTES * PIECE_BYTES };
            if end <= start {
                break;
            }
            let lease = match self.lease.take().filter(|lease| lease.id() == block) {
                Some(lease) => lease,
                None => self.store.lease_to_fill(block, length, &self.origin).await?,
            };
            lease.fill(pieces_of(&(start..end)).start, self.pending.split_to(to_usize(end - start))).await?;
            self.position += end - start;
            self.lease = Some(lease);
        }
        // The remainder must not keep the read buffer, for which the next read may wait.
        self.pending = Bytes::copy_from_slice(&self.pending);
        Ok(())
    }

    fn end(&self) -> u64 {
        self.position + u64::try_from(self.pending.len()).expect("a buffer is smaller than 2^64")
    }
}

fn to_usize(bytes: u64) -> usize {
    usize::try_from(bytes).expect("usize has 64 bits")
}
