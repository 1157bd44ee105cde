//! Read and write streams to one worker.
//!
//! Streams use the native protocol if the worker supports it, and gRPC otherwise. Unary calls use gRPC. A dropped write
//! is never mistaken for a finished one. Callers choose workers and retry.

mod breakable;
mod native;
mod native_write;
mod official;
mod official_write;
mod short_circuit;

use crate::cluster::link::Service;
use bytes::Bytes;
use native::NativeRead;
pub(crate) use native::{Came, ConnectionPool, PooledConnection, TOGETHER_BYTES};
use native_write::NativeWrite;
use official::OfficialRead;
use official_write::OfficialWrite;
use proto::admin::worker_admin_client::WorkerAdminClient;
use proto::admin::{
    CacheReportRequest, CacheReportResponse, HeldBlock, HeldBlocksRequest, ReloadSettingsRequest,
    ReloadSettingsResponse,
};
use proto::grpc::block::block_worker_client::BlockWorkerClient;
use proto::grpc::block::{AsyncCacheRequest, FreeWorkerRequest, SyncCacheRequest};
use proto::shared::dataserver::{CreateUfsFileOptions, OpenUfsBlockOptions};
use rpc::Connection;
pub use short_circuit::local_copy::{LocalCopy, VerifiedCopy};
pub(crate) use short_circuit::{Answer, FdLease};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;
use types::{BlockId, ErrorKind};

/// A read chunk of the largest allowed size and its frame fit.
const MAX_MESSAGE_BYTES: usize = 8 << 20;

fn stub(service: Service) -> BlockWorkerClient<Service> {
    BlockWorkerClient::new(service).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// The wire counts in signed numbers; ours are lengths and offsets far below their end.
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// A part of a block to be read.
#[derive(Clone, Debug)]
pub(crate) struct ReadSpec {
    pub block: BlockId,
    /// Within the block.
    pub offset: u64,
    pub length: u64,
    pub chunk_bytes: usize,
    /// What the worker must fetch for it is not kept there.
    pub passes: bool,
    /// Some: the reader goes on from here, and the worker may send this many messages ahead.
    pub prefetch_window: Option<u32>,
}

/// An open read. Dropping it ends it at the worker.
pub(crate) struct ReadStream {
    by: By,
    patience: Duration,
    has_begun: bool,
}

/// Boxed: one is made for a whole block, or for a small part of one.
enum By {
    Frames(Box<NativeRead>),
    Grpc(Box<OfficialRead>),
}

impl ReadStream {
    /// By frames, on a connection that knows them. The worker is asked when the first bytes are wanted.
    pub(crate) fn framed(line: PooledConnection, spec: &ReadSpec, patience: Duration) -> ReadStream {
        ReadStream { by: By::Frames(Box::new(NativeRead::new(line, spec))), patience, has_begun: false }
    }

    /// - `store`: where the worker may find the content if it has none; None: in no store.
    pub(crate) async fn open(
        connection: Arc<Connection>,
        spec: &ReadSpec,
        store: Option<OpenUfsBlockOptions>,
        patience: Duration,
    ) -> Result<ReadStream, Status> {
        let opened =
            timeout(patience, OfficialRead::open(connection, spec, store)).await.map_err(|_| silent(patience))??;
        Ok(ReadStream { by: By::Grpc(Box::new(opened)), patience, has_begun: false })
    }

    /// The connection that would be opened anew after a failure; None: that sees to it by itself.
    pub(crate) fn connection(&self) -> Option<&Arc<Connection>> {
        match &self.by {
            By::Frames(_) => None,
            By::Grpc(read) => Some(read.connection()),
        }
    }

    /// The block, if it is lent: as long as somebody has this, it is opened again at no price.
    pub(crate) fn loan(&self) -> Option<&Arc<FdLease>> {
        match &self.by {
            By::Frames(read) => read.loan(),
            By::Grpc(_) => None,
        }
    }

    /// Has `block` lent as well, if this one is: who opens it while the answer is kept does not wait.
    pub(crate) fn borrow_too(&self, block: BlockId) -> Option<Answer> {
        match &self.by {
            By::Frames(read) => read.borrow_too(block),
            By::Grpc(_) => None,
        }
    }

    /// Whether bytes have come.
    pub(crate) fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// The next bytes, never empty; None after all of them came or the worker ended the stream early.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let next = async {
            match &mut self.by {
                By::Frames(read) => read.next().await,
                By::Grpc(read) => read.next().await,
            }
        };
        let came = timeout(self.patience, next).await.map_err(|_| silent(self.patience))?;
        self.has_begun |= matches!(came, Ok(Some(_)));
        came
    }
}

fn silent(patience: Duration) -> Status {
    rpc::unanswered(ErrorKind::Unavailable, format!("the worker did not respond for {} s", patience.as_secs()))
}

/// What a write stream fills.
#[derive(Clone, Debug)]
pub(crate) enum WriteTarget {
    Block { block: BlockId, reserve_bytes: u64, unpersisted: bool },
    StoreFile(Box<CreateUfsFileOptions>),
}

/// Bytes on their way to a worker.
#[derive(Clone, Copy)]
pub(crate) struct Part<'a> {
    pub data: &'a [u8],
    /// CRC32C of each piece of 64 KiB, the last one perhaps short.
    pub crcs: &'a [u32],
}

/// An open write. Only [`WriteStream::finish`] commits: dropped before, the worker discards.
pub(crate) struct WriteStream {
    by: WriteBy,
    patience: Duration,
}

enum WriteBy {
    Frames(Box<NativeWrite>),
    Grpc(Box<OfficialWrite>),
}

impl WriteStream {
    /// By frames, on a connection that knows writes. What the worker says to the target comes with a later answer, here and below.
    pub(crate) fn framed(line: PooledConnection, target: &WriteTarget, patience: Duration) -> WriteStream {
        WriteStream { by: WriteBy::Frames(Box::new(NativeWrite::new(line, target))), patience }
    }

    pub(crate) fn open(connection: Arc<Connection>, target: WriteTarget, patience: Duration) -> WriteStream {
        WriteStream { by: WriteBy::Grpc(Box::new(OfficialWrite::new(connection, target))), patience }
    }

    /// As of [`ReadStream::connection`].
    pub(crate) fn connection(&self) -> Option<&Arc<Connection>> {
        match &self.by {
            WriteBy::Frames(_) => None,
            WriteBy::Grpc(write) => Some(write.connection()),
        }
    }

    /// Has the worker's cache keep the block of a store file that begins with the next part. False: it knows no such wish.
    pub(crate) fn keep(&mut self) -> bool {
        match &mut self.by {
            WriteBy::Frames(write) => {
                write.keep();
                true
            }
            WriteBy::Grpc(_) => false,
        }
    }

    /// Sends `part`, waiting while the worker is behind. Error: how the stream ended.
    pub(crate) async fn send(&mut self, part: Part<'_>) -> Result<(), Status> {
        let sent = async {
            match &mut self.by {
                WriteBy::Frames(write) => write.send(part).await,
                WriteBy::Grpc(write) => write.send(part.data).await,
            }
        };
        timeout(self.patience, sent).await.map_err(|_| silent(self.patience))?
    }

    /// Waits until the worker has received everything sent.
    pub(crate) async fn flush(&mut self) -> Result<(), Status> {
        let flushed = async {
            match &mut self.by {
                WriteBy::Frames(write) => write.flush().await,
                WriteBy::Grpc(write) => write.flush().await,
            }
        };
        timeout(self.patience, flushed).await.map_err(|_| silent(self.patience))?
    }

    /// Commits: returns when the worker has answered that all is in place.
    pub(crate) async fn finish(&mut self) -> Result<(), Status> {
        let finished = async {
            match &mut self.by {
                WriteBy::Frames(write) => write.finish().await,
                WriteBy::Grpc(write) => write.finish().await,
            }
        };
        timeout(self.patience, finished).await.map_err(|_| silent(self.patience))?
    }
}

/// Those of `blocks` the worker has.
pub(crate) async fn held_blocks(service: Service, blocks: &[BlockId]) -> Result<Vec<(BlockId, HeldBlock)>, Status> {
    let blocks = blocks.iter().map(|block| block.to_wire().cast_unsigned()).collect();
    let mut stub = WorkerAdminClient::new(service).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let answer = stub.held_blocks(HeldBlocksRequest { blocks }).await?.into_inner();
    let named = |held: HeldBlock| Some((BlockId::from_wire(held.block.cast_signed())?, held));
    Ok(answer.blocks.into_iter().filter_map(named).filter(|(_, held)| held.resident_bytes > 0).collect())
}

/// What the worker's cache found lately, and what others would have found.
pub(crate) async fn cache_report(service: Service) -> Result<CacheReportResponse, Status> {
    Ok(WorkerAdminClient::new(service).cache_report(CacheReportRequest {}).await?.into_inner())
}

/// Has the worker follow its settings of now.
pub(crate) async fn reload_settings(service: Service) -> Result<ReloadSettingsResponse, Status> {
    Ok(WorkerAdminClient::new(service).reload_settings(ReloadSettingsRequest {}).await?.into_inner())
}

/// Has the worker drop what it can.
pub(crate) async fn free_worker(service: Service) -> Result<(), Status> {
    stub(service).free_worker(FreeWorkerRequest {}).await.map(drop)
}

/// Has the worker fetch a whole block from the store. It answers before that is done, and says no more.
pub(crate) async fn async_cache(service: Service, block: BlockId, length: u64) -> Result<(), Status> {
    let request = AsyncCacheRequest {
        block_id: Some(block.to_wire()),
        offset: Some(0),
        length: Some(signed(length)),
        ..AsyncCacheRequest::default()
    };
    stub(service).async_cache(request).await.map(drop)
}

/// Makes the worker fetch a whole block from the store. False: it could not, and says no more.
pub(crate) async fn sync_cache(
    service: Service,
    block: BlockId,
    length: u64,
    store: OpenUfsBlockOptions,
) -> Result<bool, Status> {
    let request = SyncCacheRequest {
        block_id: Some(block.to_wire()),
        offset: Some(0),
        length: Some(signed(length)),
        open_ufs_block_options: Some(store),
        ..SyncCacheRequest::default()
    };
    Ok(stub(service).sync_cache(request).await?.into_inner().result.unwrap_or(false))
}
