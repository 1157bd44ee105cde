//! Sends each chunk to the cache and to the under store, and decides how a write survives a failed worker.
//!
//! - CACHE_THROUGH continues with the upload alone.
//! - ASYNC_THROUGH becomes an upload if no worker accepts its first chunk, or if it reaches a limit.
//! - TRY_CACHE replays its data to the under store; see `try_cache`.
//!
//! A failed upload always fails the write.

use super::{DataWriter, OpenBlock};
use crate::transport::Chunk;
use crate::units::length_of;
use crate::write::block::{self, BlockWrite};
use crate::write::worker_stream::Admission;
use crate::write::{checksum, upload};
use crate::{Error, Result};
use futures::future::{BoxFuture, join};
use proto::grpc::file::{CommitLocationPOptions, CommitLocationPRequest};
use proto::shared::shared::FileLocation;
use types::{BlockId, ErrorKind, WriteType};

impl DataWriter {
    /// Sends one chunk, which `is_last` marks as the end of the file.
    ///
    /// If the chunk is a whole block or the start of the file, a failed worker loses nothing, because the chunk can be
    /// sent elsewhere.
    pub(super) fn send<'a>(&'a mut self, data: &'a [u8], is_last: bool) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            // One pass over the data serves both streams, every retry and the checksum of the file.
            let crcs = checksum::of_pieces(data);
            let is_whole_block = self.block.is_none() && (is_last || length_of(data) == self.status.block_bytes);
            let mut admission = if is_whole_block { Admission::AtCommit } else { Admission::BeforeData };
            while let Err(error) = self.dispatch(Chunk { data, crcs: &crcs }, is_last, admission).await {
                // An upload is never repeated, because the first attempt could still land later.
                if self.uploads() || !matches!(error.kind(), ErrorKind::Full | ErrorKind::Unavailable) {
                    return Err(error);
                }
                self.block = None;
                let can_upload_instead = self.sent_bytes == 0 && !self.status.ufs_path.is_empty();
                if admission == Admission::AtCommit {
                    // The second attempt waits for the worker's admission, which lets it move on to another worker.
                    admission = Admission::BeforeData;
                } else if self.write_type == WriteType::AsyncThrough && can_upload_instead {
                    tracing::warn!(path = %self.status.path, %error, "no worker can cache the file; writing it to the under store");
                    self.fall_back_to_store();
                } else {
                    Box::pin(self.replay_to_store(error)).await?;
                }
            }
            self.remember_chunk(data);
            self.crc32c = self.crc32c.map(|crc| checksum::append(crc, &crcs, data.len()));
            self.sent_bytes += length_of(data);
            Ok(())
        })
    }

    /// Makes one attempt to send `chunk` to both streams, and commits the block if the chunk completes it.
    async fn dispatch(&mut self, chunk: Chunk<'_>, is_last: bool, admission: Admission) -> Result<()> {
        // These futures are boxed because they are large and rarely have work to do.
        Box::pin(self.open_upload()).await?;
        Box::pin(self.open_block(admission)).await.or_else(|error| self.continue_without_cache(error))?;
        let cached = async {
            let Some(OpenBlock::Streamed(block)) = &mut self.block else { return Ok(()) };
            block.send(chunk).await
        };
        let uploaded = async {
            let Some(upload) = &mut self.upload else { return Ok(()) };
            upload.send(chunk).await
        };
        let (cached, uploaded) = join(cached, uploaded).await;
        cached.or_else(|error| self.continue_without_cache(error))?;
        uploaded?;
        let fills_block = (self.sent_bytes + length_of(chunk.data)).is_multiple_of(self.status.block_bytes);
        // If there is an upload, a short last block is committed only after it.
        if fills_block || (is_last && !self.uploads()) {
            self.commit_block(is_last).await.or_else(|error| self.continue_without_cache(error))?;
        }
        Ok(())
    }

    /// Opens the upload if the file needs one and has none yet.
    pub(super) async fn open_upload(&mut self) -> Result<()> {
        if self.upload.is_none() && self.transfer.is_none() && self.uploads() {
            self.upload = Some(upload::open(&self.fs, &self.status, &self.destination, self.write_type).await?);
        }
        Ok(())
    }

    /// Opens the block that the next chunk belongs to, unless it is open or the cache is skipped.
    async fn open_block(&mut self, admission: Admission) -> Result<()> {
        if self.skips_cache || self.block.is_some() {
            return Ok(());
        }
        let index = self.sent_bytes / self.status.block_bytes;
        let block = self.status.file.container().block(index).ok_or_else(|| Error::Message {
            verb: "write",
            subject: self.status.path.to_string(),
            what: format!("a file has at most 2^24 blocks of {} bytes; use larger blocks", self.status.block_bytes),
        })?;
        if let Some(upload) = &mut self.upload
            && block::preferred_worker(&self.fs, self.status.path.as_str(), block).await?
                == Some(upload.worker().worker)
            && upload.cache_next_block()
        {
            self.block = Some(OpenBlock::Teed);
            return Ok(());
        }
        let opened = BlockWrite::open(&self.fs, &self.status, block, self.write_type, admission).await?;
        self.block = Some(OpenBlock::Streamed(opened));
        Ok(())
    }

    /// Commits the open block, if any. The location of an unpersisted block is reported to the master now, except for
    /// the last block, whose location is sent when the file is published.
    pub(super) async fn commit_block(&mut self, is_last: bool) -> Result<()> {
        let Some(OpenBlock::Streamed(block)) = self.block.take() else { return Ok(()) };
        let id = block.id();
        let replicas = block.locations();
        let location = block.finish(self.status.block_bytes).await?;
        self.remember_block(id, &location, replicas);
        if self.write_type == WriteType::AsyncThrough {
            if !is_last {
                self.report_location(id, location.clone()).await?;
            }
            self.last_location = Some(location);
        }
        Ok(())
    }

    async fn report_location(&self, block: BlockId, location: FileLocation) -> Result<()> {
        let request = CommitLocationPRequest {
            path: Some(self.status.path.to_string()),
            inode_id: Some(self.status.file.to_wire()),
            block_id: Some(block.to_wire()),
            options: Some(CommitLocationPOptions { locations: vec![location] }),
        };
        self.fs.shared.master.call("commit the block locations of", self.status.path.as_str(), request).await.map(drop)
    }

    /// Stops caching a CACHE_THROUGH file after the cache failed with `error`. Returns `error` for other write types.
    pub(super) fn continue_without_cache(&mut self, error: Error) -> Result<()> {
        if self.write_type != WriteType::CacheThrough {
            return Err(error);
        }
        tracing::warn!(path = %self.status.path, %error, "cache write failed; continuing with the under store only");
        self.block = None;
        self.skips_cache = true;
        Ok(())
    }

    /// Turns a write to the cache into an upload.
    pub(super) fn fall_back_to_store(&mut self) {
        self.block = None;
        self.skips_cache = true;
        self.fell_back_to_store = true;
    }
}
