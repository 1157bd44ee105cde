//! TRY_CACHE writes: the fallback to the under store when a file does not fit the cache.
//!
//! Workers keep the blocks of an incomplete file and refuse new ones when they are full. The writer
//! then reads its committed blocks back, sends them to the store, and continues as a write-through.
//! A refused block is discarded by its worker, so the writer keeps a copy of the open block in memory.
//!
//! An ASYNC_THROUGH file takes the same path when it reaches a limit. It needs no copy, because a limit refuses it only at
//! the start of a block.

use super::DataWriter;
use crate::status::BlockStatus;
use crate::transport::Chunk;
use crate::write::checksum;
use crate::{Error, FileStatus, Location, Result};
use proto::shared::shared::FileLocation;
use types::{BlockId, ErrorKind, Reason, WriteType};

/// Size of the messages that resend data to the store.
const RESEND_BYTES: usize = 1 << 20;

/// The state that is needed to replay a TRY_CACHE file: its committed blocks and a copy of the open one.
#[derive(Default)]
pub(super) struct Replay {
    /// Kept for every file that is not being uploaded.
    pub committed: Vec<BlockStatus>,
    open_block: Vec<u8>,
}

impl DataWriter {
    fn may_replay(&self) -> bool {
        self.write_type == WriteType::TryCache && !self.fell_back_to_store
    }

    /// Keeps a copy of `data`, which was just sent, until its block is committed.
    pub(super) fn remember_chunk(&mut self, data: &[u8]) {
        if self.may_replay() && self.block.is_some() {
            self.replay.open_block.extend_from_slice(data);
        }
    }

    /// Records where a committed block can be read back.
    pub(super) fn remember_block(&mut self, block: BlockId, location: &FileLocation, locations: Vec<Location>) {
        if !self.uploads() {
            let offset = location.offset().cast_unsigned();
            let length = location.length().cast_unsigned();
            self.replay.committed.push(BlockStatus { block, offset, length, locations });
            self.replay.open_block.clear();
        }
    }

    /// Sends everything written so far to the under store, if `error` means that the cache cannot take a TRY_CACHE
    /// file, or that an ASYNC_THROUGH file has reached a limit. Returns `error` otherwise.
    pub(super) async fn replay_to_store(&mut self, error: Error) -> Result<()> {
        let is_refusal = matches!(error.kind(), ErrorKind::Full | ErrorKind::Unavailable);
        let length: u64 = self.replay.committed.iter().map(|block| block.length).sum();
        let is_at_limit = self.write_type == WriteType::AsyncThrough
            && error.reason() == Reason::QuotaExceeded
            && length == self.sent_bytes;
        let can_replay = is_at_limit || (is_refusal && self.may_replay());
        if !can_replay || self.status.ufs_path.is_empty() {
            return Err(error);
        }
        tracing::warn!(path = %self.status.path, %error, "the cache cannot take the file; writing it to the under store");
        self.fall_back_to_store();
        self.open_upload().await?;
        let Replay { committed: blocks, open_block } = std::mem::take(&mut self.replay);
        let cached = FileStatus { completed: true, length, blocks, ufs_path: String::new(), ..self.status.clone() };
        let mut reader = self.fs.open_status(cached)?;
        while let Some(chunk) = reader.next_chunk().await? {
            self.resend(&chunk).await?;
        }
        self.resend(&open_block).await
    }

    async fn resend(&mut self, data: &[u8]) -> Result<()> {
        let upload = self.upload.as_mut().expect("the fallback opened the stream");
        for data in data.chunks(RESEND_BYTES) {
            let crcs = checksum::of_pieces(data);
            upload.send(Chunk { data, crcs: &crcs }).await?;
        }
        Ok(())
    }

    /// Fails if a committed block is gone, which a worker restart or a disk failure can cause.
    pub(super) async fn check_blocks_remain(&self) -> Result<()> {
        let committed = &self.replay.committed;
        if !self.may_replay() || committed.is_empty() || self.sent_bytes < self.status.block_bytes {
            return Ok(());
        }
        let mut cached_bytes = 0;
        for worker in self.fs.workers().await? {
            let is_here =
                |block: &&BlockStatus| block.locations.iter().any(|location| location.worker == worker.worker);
            let blocks: Vec<BlockId> = committed.iter().filter(is_here).map(|block| block.block).collect();
            for page in blocks.chunks(crate::op::load::BLOCKS_PER_CHECK) {
                let cached = self.fs.cached_blocks_at(&worker, page).await;
                cached_bytes += cached.iter().map(|(_, part)| part.bytes).sum::<u64>();
            }
        }
        if cached_bytes == self.sent_bytes {
            return Ok(());
        }
        let message = format!("workers hold only {cached_bytes} of its {} bytes; write it again", self.sent_bytes);
        Err(Error::Refused {
            verb: "close",
            subject: self.status.path.to_string(),
            kind: ErrorKind::Unavailable,
            message,
        })
    }
}
