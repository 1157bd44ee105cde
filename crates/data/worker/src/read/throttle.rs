//! Delays a client's read to the rate limits of its namespace.
//!
//! A read waits before it takes a chunk, so it holds no buffer meanwhile. Under a low limit the chunks are small, so
//! that the client keeps receiving data.

use super::BlockRead;
use crate::budget::BUFFER_BYTES;
use tier::PIECE_BYTES;
use types::RateKind;

/// A limited namespace delivers at least this many chunks per second, unless they would be smaller than a piece.
const CHUNKS_PER_SECOND: u64 = 16;

pub(super) struct Allowance {
    /// Maximum size of the next chunk: a multiple of a piece.
    pub(super) chunk_bytes: u64,
    /// Offset within the block up to which bandwidth has been acquired.
    end_offset: u64,
    is_request_counted: bool,
}

impl Default for Allowance {
    fn default() -> Allowance {
        Allowance { chunk_bytes: BUFFER_BYTES, end_offset: 0, is_request_counted: false }
    }
}

impl BlockRead {
    /// Waits until the limits allow the next chunk. Cancel-safe.
    pub(super) async fn throttle(&mut self) {
        let rates = &self.reads.rates;
        let mount = self.file.mount;
        if self.spec.is_load || self.spec.is_for_peer || !rates.applies(mount, &RateKind::CLIENT) {
            self.allowance.chunk_bytes = BUFFER_BYTES;
            return;
        }
        if !self.allowance.is_request_counted {
            rates.acquire(mount, RateKind::Requests, 1).await;
            self.allowance.is_request_counted = true;
        }
        let per_second = rates.per_second(mount, RateKind::Bandwidth).unwrap_or(u64::MAX);
        let pieces = per_second / CHUNKS_PER_SECOND / PIECE_BYTES;
        self.allowance.chunk_bytes = (pieces * PIECE_BYTES).clamp(PIECE_BYTES, BUFFER_BYTES);
        let start = self.allowance.end_offset.max(self.next_offset);
        let end = (self.next_offset + self.allowance.chunk_bytes).min(self.end_offset).max(start);
        rates.acquire(mount, RateKind::Bandwidth, end - start).await;
        self.allowance.end_offset = end;
        self.record_limit_wait();
    }
}
