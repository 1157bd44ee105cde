//! Describes and reads the blocks of files that the masters do not know, for `fsadmin quarantine`.

use crate::block_store::{BlockStore, Lease, ReadOutcome};
use crate::error::WorkerError;
use crate::read::Reads;
use proto::admin::{BlockDescription, ExportBlockResponse};
use tier::{Class, PIECE_BYTES};
use types::{BlockId, ContainerId, ErrorKind};

/// Maximum number of pieces in one response. They fill one buffer of the block store.
const PIECES_PER_READ: u32 = 16;

/// Describes the cached blocks of one file generation.
pub async fn describe(store: &BlockStore, container: ContainerId) -> Vec<BlockDescription> {
    let (mut descriptions, mut has_key) = (Vec::new(), false);
    for id in store.blocks_of(container) {
        let block = id.to_wire().cast_unsigned();
        match store.lease(id).await {
            Ok(None) => {}
            Ok(Some(lease)) => {
                let origin = lease.origin().filter(|_| !has_key);
                has_key |= origin.is_some();
                descriptions.push(BlockDescription {
                    block,
                    length: lease.length(),
                    resident_bytes: store.resident_bytes(id).unwrap_or(0),
                    unpersisted: lease.class() != Class::Evictable && lease.origin().is_none(),
                    mount_id: lease.mount().0,
                    key: origin.map(|origin| origin.key).unwrap_or_default(),
                    error: String::new(),
                });
            }
            Err(error) => descriptions.push(BlockDescription { block, error: error.sentence(), ..Default::default() }),
        }
    }
    descriptions
}

/// Reads verified data from `offset` on, or reports the gap at that offset.
pub async fn read(reads: &Reads, block: BlockId, offset: u64) -> Result<ExportBlockResponse, WorkerError> {
    match reads.resolver.for_worker(block.container()).await {
        Ok(_) => return Err(WorkerError::Refused(format!("{block} belongs to a live file; read that file instead"))),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    let lease = reads.store.lease(block).await?.ok_or(WorkerError::NotHere { block })?;
    let first = u32::try_from(offset / PIECE_BYTES).ok().filter(|_| offset < lease.length()).ok_or_else(|| {
        WorkerError::Invalid(format!("offset {offset} is beyond the {} bytes of {block}", lease.length()))
    })?;
    let pieces = u32::try_from(lease.length().div_ceil(PIECE_BYTES)).unwrap_or(u32::MAX);
    let gap_until =
        |end: u32| ExportBlockResponse { gap_bytes: lease.range_of(end - 1).end - offset, ..Default::default() };
    if !lease.has(first) {
        return Ok(gap_until(lease.missing_until(first, pieces).max(first + 1)));
    }
    let end = lease.present_until(first, pieces.min(first + PIECES_PER_READ)).max(first + 1);
    // A corrupt piece fails the whole read, but must not cost the intact pieces before it.
    for end in [end, first + 1] {
        if let Some(response) = read_intact(&lease, offset, end).await? {
            return Ok(response);
        }
    }
    Ok(gap_until(first + 1))
}

/// Reads from `offset` to the start of piece `end`. Returns `None` if a piece is corrupt or missing.
async fn read_intact(lease: &Lease, offset: u64, end: u32) -> Result<Option<ExportBlockResponse>, WorkerError> {
    match lease.read(offset..lease.range_of(end - 1).end).await {
        Ok(ReadOutcome::Bytes(data)) => {
            Ok(Some(ExportBlockResponse { crc32c: rpc::crc32c(&data), data, gap_bytes: 0 }))
        }
        Ok(ReadOutcome::Missing { .. }) | Err(WorkerError::Damaged { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}
