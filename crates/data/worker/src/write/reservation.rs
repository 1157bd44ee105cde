//! Reserves a block's bytes at the master before they are stored, if a limit on unevictable bytes applies.

use crate::error::WorkerError;
use crate::master_client::MasterLink;
use crate::master_client::resolve::ResolvedFile;
use proto::internal::ReserveBlockRequest;
use types::{BlockId, WriteType};

/// A reservation doubles, but grows by at most this many bytes beyond the need.
const HEADROOM_BYTES_MAX: u64 = 8 << 20;

pub(super) struct Reservation {
    block: BlockId,
    block_bytes: u64,
    reserved_bytes: u64,
}

impl Reservation {
    pub async fn open(link: &MasterLink, file: &ResolvedFile, block: BlockId) -> Result<Reservation, WorkerError> {
        let reserved_bytes = if file.has_quota { 0 } else { u64::MAX };
        let mut reservation = Reservation { block, block_bytes: file.block_bytes, reserved_bytes };
        // Such a writer can switch to the under store only between blocks.
        if file.write_type == WriteType::AsyncThrough {
            reservation.cover(link, file.block_bytes).await?;
        }
        Ok(reservation)
    }

    /// Fails unless the block may grow to `needed_bytes`.
    pub async fn cover(&mut self, link: &MasterLink, needed_bytes: u64) -> Result<(), WorkerError> {
        if needed_bytes <= self.reserved_bytes {
            return Ok(());
        }
        let headroom_bytes = self.reserved_bytes.min(HEADROOM_BYTES_MAX);
        let wanted_bytes = needed_bytes.saturating_add(headroom_bytes).min(self.block_bytes);
        let request = ReserveBlockRequest { block: self.block.to_wire().cast_unsigned(), needed_bytes, wanted_bytes };
        self.reserved_bytes = match Box::pin(link.reserve_block(request)).await {
            Ok(reserved_bytes) => reserved_bytes,
            // An open stream outlasts an outage of the masters. They count the block when it is reported.
            Err(error) if error.kind().is_transient() => u64::MAX,
            Err(error) => return Err(error),
        };
        Ok(())
    }
}
