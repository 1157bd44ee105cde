//! Sends the start of an open-ended range no faster than its client takes it. See `design/prefetching.md`.
//!
//! Programs such as htslib seek by requesting `bytes=N-`, and close the connection when they have enough. A stream
//! would fill the buffers on its way with several MiB, and request the uncached ones from the store on every run.

use crate::call::Call;
use crate::content::{Content, STREAM_BYTES};
use crate::error::to_s3;
use crate::socket::ClientSocket;
use bytes::Bytes;
use client::Reader;
use client::files::Entry;
use client::read_ahead::{RangePolicy, RangeReader};
use futures::{StreamExt, TryStreamExt, stream};
use s3s::{S3Error, S3Result};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// The size of one read, and of the unsent bytes that the socket may hold.
const SLICE_BYTES: u32 = 128 << 10;
/// A client that has taken this much is scanning, and gets a stream.
const PACED_BYTES: u64 = 8 << 20;
/// A shorter range is a footer, which one read serves.
const RANGE_BYTES_MIN: u64 = 1 << 20;
/// The parts of a download start at multiples of this size. The AWS CLI and boto3 leave the last one open-ended.
const PART_ALIGNMENT_BYTES: u64 = 1 << 20;
const STREAM: RangePolicy = RangePolicy { tail_bytes_max: 0, inner_bytes_max: 0 };

/// Like [`Call::read`], but paces an open-ended range that may need the store.
pub(super) async fn read(call: &Call, entry: &Entry, range: Range<u64>) -> S3Result<Option<Content>> {
    // A range from the start is a download, whose single response is verified against the store's checksum.
    let is_download = range.start < u64::from(SLICE_BYTES) || range.start.is_multiple_of(PART_ALIGNMENT_BYTES);
    let is_seek = !is_download && range.end - range.start > RANGE_BYTES_MIN;
    let Some(socket) = call.socket.clone().filter(|_| is_seek && entry.status.cached_percent < 100) else {
        return call.read(entry, range).await;
    };
    call.exchange.reserve(STREAM_BYTES).await?;
    let first_end = slice_end(range.start);
    let Some(first) = Box::pin(call.read(entry, range.start..first_end)).await? else { return Ok(None) };
    let open = || call.fs.with_read_retries().open_pinned(entry.status.clone()).map_err(to_s3);
    let paced_end = (first_end + PACED_BYTES).min(range.end);
    socket.limit_unsent(SLICE_BYTES);
    let slices =
        Slices { file: Arc::new(open()?), remaining: first_end..paced_end, turn: Arc::default(), _socket: socket };
    let rest = Box::new(RangeReader::new(open()?, paced_end..range.end, &STREAM));
    let rest = stream::try_unfold(rest, |mut reader| async move {
        Ok::<_, client::Error>(reader.next_chunk().await?.map(|chunk| (chunk, reader)))
    });
    Ok(Some(first.chain(stream::try_unfold(slices, Slices::next)).chain(rest.map_err(to_s3)).boxed()))
}

fn slice_end(start: u64) -> u64 {
    (start + 1).next_multiple_of(SLICE_BYTES.into())
}

struct Slices {
    file: Arc<Reader>,
    remaining: Range<u64>,
    /// Locked from the read of a slice until the socket has accepted it.
    turn: Arc<Mutex<()>>,
    /// Keeps the socket's limit in force.
    _socket: Arc<ClientSocket>,
}

struct Slice {
    data: Bytes,
    _turn: OwnedMutexGuard<()>,
}

impl AsRef<[u8]> for Slice {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Slices {
    async fn next(mut self) -> S3Result<Option<(Bytes, Slices)>> {
        if self.remaining.is_empty() {
            return Ok(None);
        }
        let turn = self.turn.clone().lock_owned().await;
        let start = self.remaining.start;
        let end = slice_end(start).min(self.remaining.end);
        let file = self.file.clone();
        // The task outlives a client that leaves. A cancelled fetch would cache nothing, and start again on the next run.
        let read = tokio::spawn(async move { file.read_at(start, end - start).await });
        let data = read.await.map_err(S3Error::internal_error)?.map_err(to_s3)?;
        self.remaining.start = end;
        Ok(Some((Bytes::from_owner(Slice { data, _turn: turn }), self)))
    }
}
