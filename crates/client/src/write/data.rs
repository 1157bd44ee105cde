//! Sends the content of a new file to workers. The caller creates and publishes the file.
//!
//! This file cuts the data into chunks and finishes the streams. `dispatch` sends each chunk to the open block and to
//! the upload, as the write type requires, and handles failures. `try_cache` moves a TRY_CACHE file to the under store.

mod dispatch;
mod holders;
mod try_cache;

use super::block::BlockWrite;
use super::worker_stream::WorkerStream;
use super::{Transfer, upload};
use crate::transport::Destination;
use crate::transport::Flush;
use crate::units::{length_of, signed_ms, to_usize};
use crate::{Error, FileStatus, FileSystem, Result};
use futures::future::BoxFuture;
use proto::shared::shared::FileLocation;
use rpc::wire::PIECE_BYTES;
use try_cache::Replay;
use types::{ChecksumKind, WorkerId, WriteType};

/// Writes the data of one file generation.
///
/// After the last write, call [`DataWriter::send_remaining`] and then [`DataWriter::commit_streams`]. Dropping it
/// earlier resets the streams, and the workers discard their data.
pub(crate) struct DataWriter {
    fs: FileSystem,
    status: FileStatus,
    write_type: WriteType,
    destination: Destination,
    /// The start of the next chunk.
    buffer: Vec<u8>,
    sent_bytes: u64,
    /// The checksum of the bytes sent. `None` if checksums are off, or if an append's base has none.
    crc32c: Option<u32>,
    /// The block being cached. `None` between blocks, and while the cache is skipped.
    block: Option<OpenBlock>,
    /// The replicas of the last committed block of an ASYNC_THROUGH file.
    last_location: Option<FileLocation>,
    /// The stream to the under store. It is opened for the first chunk.
    upload: Option<WorkerStream>,
    /// Takes the place of the upload if the under store has the content already.
    transfer: Option<Box<Transfer>>,
    /// Whether data goes only to the under store, because of the write type or because the cache has failed.
    skips_cache: bool,
    /// Whether an ASYNC_THROUGH or TRY_CACHE file is uploaded now, because the cache cannot take it.
    fell_back_to_store: bool,
    /// Whether the upload's commit was sent but not confirmed. The object may still appear.
    is_upload_in_doubt: bool,
    /// This is set for the duration of each operation, so that an error or a cancellation makes later calls fail.
    is_broken: bool,
    replay: Replay,
}

/// How the current block reaches the cache.
enum OpenBlock {
    /// The block has streams of its own.
    Streamed(BlockWrite),
    /// The worker that relays the upload also caches the block, so the data is sent only once.
    Teed,
}

/// The properties of the written data that the master records when the file is published.
pub(crate) struct Summary {
    pub checksum_kind: ChecksumKind,
    pub checksum: u32,
    /// The block locations that have not been reported to the master yet.
    pub locations: Vec<FileLocation>,
    /// The delay before the file is persisted. `None` schedules no persist.
    pub persist_wait_ms: Option<i64>,
    pub fell_back_to_store: bool,
}

impl DataWriter {
    pub fn new(fs: FileSystem, status: FileStatus, write_type: WriteType, destination: Destination) -> DataWriter {
        DataWriter {
            crc32c: (fs.config().checksum == ChecksumKind::Crc32c).then_some(0),
            fs,
            status,
            write_type,
            destination,
            buffer: Vec::new(),
            sent_bytes: 0,
            block: None,
            last_location: None,
            upload: None,
            transfer: None,
            skips_cache: write_type == WriteType::Through,
            fell_back_to_store: false,
            is_upload_in_doubt: false,
            is_broken: false,
            replay: Replay::default(),
        }
    }

    /// Has the under store copy `base` as the start of the content, which then counts as sent. Call it before any
    /// write. After an error, the writer is unchanged.
    pub async fn start_after(&mut self, base: &FileStatus) -> Result<()> {
        self.upload = Some(upload::open_after(&self.fs, &self.status, base).await?);
        self.sent_bytes = base.length;
        self.crc32c = self.crc32c.and(base.crc32c());
        // Only a worker that has the start of a block can cache the rest of it.
        self.block = (!base.length.is_multiple_of(self.status.block_bytes)).then_some(OpenBlock::Teed);
        Ok(())
    }

    /// Makes the result of `transfer` the whole content, which has `length` bytes and counts as sent. Call it instead of
    /// any write.
    pub fn adopt(&mut self, transfer: Transfer, length: u64, crc32c: Option<u32>) {
        self.transfer = Some(Box::new(transfer));
        self.sent_bytes = length;
        self.crc32c = self.crc32c.and(crc32c);
    }

    /// Returns the worker that relays the open upload.
    pub fn uploader(&self) -> Option<WorkerId> {
        self.upload.as_ref().map(|upload| upload.worker().worker).or_else(|| Some(self.transfer.as_ref()?.worker()))
    }

    /// Returns whether every byte written was also sent to the cache.
    pub fn has_cached_all(&self) -> bool {
        !self.skips_cache
    }

    pub fn status(&self) -> &FileStatus {
        &self.status
    }

    pub fn write_type(&self) -> WriteType {
        self.write_type
    }

    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    /// Returns the number of bytes written, including those that are still buffered.
    pub fn accepted_bytes(&self) -> u64 {
        self.sent_bytes + length_of(&self.buffer)
    }

    /// Returns whether the data goes to the under store before the file is published.
    pub fn uploads(&self) -> bool {
        self.write_type.is_through() || self.fell_back_to_store
    }

    pub fn is_upload_in_doubt(&self) -> bool {
        self.is_upload_in_doubt
    }

    pub fn summary(&self) -> Summary {
        let config = self.fs.config();
        let (checksum_kind, checksum) = self.crc32c.map_or((ChecksumKind::Null, 0), |crc| (ChecksumKind::Crc32c, crc));
        let persists_later = self.write_type == WriteType::AsyncThrough && !self.fell_back_to_store;
        Summary {
            checksum_kind,
            checksum,
            locations: self.last_location.iter().cloned().collect(),
            persist_wait_ms: config.persist_wait.filter(|_| persists_later).map(signed_ms),
            fell_back_to_store: self.fell_back_to_store,
        }
    }

    /// Appends `data`. Whole chunks are sent from the caller's buffer, without a copy.
    pub async fn write(&mut self, mut data: &[u8]) -> Result<()> {
        self.begin_operation()?;
        while !data.is_empty() {
            let missing_bytes = self.bytes_to_chunk_end();
            let (head, tail) = data.split_at(data.len().min(missing_bytes));
            data = tail;
            if head.len() < missing_bytes {
                self.buffer.extend_from_slice(head);
            } else if self.buffer.is_empty() {
                self.send(head, false).await?;
            } else {
                self.buffer.extend_from_slice(head);
                self.send_buffer(false).await?;
            }
        }
        self.is_broken = false;
        Ok(())
    }

    /// Sends the buffered bytes, and waits until all workers have received everything.
    pub fn flush(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.begin_operation()?;
            self.send_buffer(false).await?;
            if let Some(OpenBlock::Streamed(block)) = &mut self.block {
                let flushed = block.flush().await;
                if let Err(error) = flushed.or_else(|error| self.continue_without_cache(error)) {
                    Box::pin(self.replay_to_store(error)).await?;
                }
            }
            self.flush_upload(Flush::Received).await?;
            self.is_broken = false;
            Ok(())
        })
    }

    /// Waits until the worker that relays the upload, if there is one, has received everything sent.
    pub async fn flush_upload(&mut self, flush: Flush) -> Result<()> {
        let Some(upload) = &mut self.upload else { return Ok(()) };
        upload.flush(flush).await
    }

    /// Sends the last chunk. Nothing is visible in the under store yet, and no more data can be written.
    pub async fn send_remaining(&mut self) -> Result<()> {
        self.begin_operation()?;
        self.send_buffer(true).await?;
        if !self.uploads()
            && let Err(error) = self.commit_block(true).await
        {
            Box::pin(self.replay_to_store(error)).await?;
        }
        Box::pin(self.check_blocks_remain()).await?;
        // An empty file has no block, but it still needs an object in the under store.
        self.open_upload().await
    }

    /// Commits the upload, then the last block.
    pub async fn commit_streams(&mut self) -> Result<()> {
        if let Some(transfer) = self.transfer.take() {
            Box::pin(transfer.finish(bytes::Bytes::new())).await?;
        }
        if let Some(mut upload) = self.upload.take() {
            self.is_upload_in_doubt = true;
            upload.finish().await?;
            self.is_upload_in_doubt = false;
        }
        self.commit_block(true).await.or_else(|error| self.continue_without_cache(error))
    }

    /// Drops the unfinished streams, which makes their workers discard the data.
    pub fn reset_streams(&mut self) {
        self.block = None;
        self.upload = None;
    }

    fn begin_operation(&mut self) -> Result<()> {
        if self.is_broken {
            return Err(Error::WriterBroken { path: self.status.path.to_string() });
        }
        self.is_broken = true;
        Ok(())
    }

    /// Returns how many more bytes complete the buffered chunk. A chunk ends at a piece boundary or with its block.
    fn bytes_to_chunk_end(&self) -> usize {
        let chunk_bytes = self.fs.config().write_chunk_bytes.max(1).next_multiple_of(PIECE_BYTES);
        let offset_in_block = self.sent_bytes % self.status.block_bytes;
        let to_block_end = to_usize(self.status.block_bytes - offset_in_block);
        let to_chunk_end = chunk_bytes - to_usize(offset_in_block) % chunk_bytes;
        to_chunk_end.min(to_block_end) - self.buffer.len()
    }

    async fn send_buffer(&mut self, is_last: bool) -> Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let mut buffer = std::mem::take(&mut self.buffer);
        self.send(&buffer, is_last).await?;
        buffer.clear();
        self.buffer = buffer;
        Ok(())
    }
}
