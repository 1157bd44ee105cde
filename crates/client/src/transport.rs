//! Read and write streams to one worker.
//!
//! Streams use the native protocol if the worker supports it, and gRPC otherwise. Unary calls use gRPC. A dropped write
//! is never mistaken for a finished one. Callers choose workers, set deadlines and retry.

mod abortable;
mod grpc_read;
mod grpc_write;
mod native_read;
mod native_write;
mod pool;
mod short_circuit;

use crate::cluster::link::Service;
use crate::units::signed;
use bytes::Bytes;
use grpc_read::GrpcRead;
use grpc_write::GrpcWrite;
use native_read::NativeRead;
pub(crate) use native_read::{BATCHED_BYTES_MAX, BatchedPart};
use native_write::NativeWrite;
pub(crate) use pool::{ConnectionPool, PooledConnection};
use proto::admin::worker_admin_client::WorkerAdminClient;
use proto::admin::{
    CacheReportRequest, CacheReportResponse, EvictionReportRequest, EvictionReportResponse, HeldBlock,
    HeldBlocksRequest, ReloadSettingsRequest, ReloadSettingsResponse,
};
use proto::grpc::block::block_worker_client::BlockWorkerClient;
use proto::grpc::block::{AsyncCacheRequest, FreeWorkerRequest, SyncCacheRequest};
use proto::shared::dataserver::OpenUfsBlockOptions;
use rpc::Connection;
pub use short_circuit::local_copy::{LocalCopy, VerifiedCopy};
pub(crate) use short_circuit::{FdLease, PendingLease};
use std::sync::Arc;
use tonic::Status;
use types::history::Issuer;
use types::{BlockId, ContainerId, Mode};

/// Maximum size of a message from a worker. It leaves space for the largest allowed read chunk and its framing.
const MAX_MESSAGE_BYTES: usize = 8 << 20;

fn stub(service: Service) -> BlockWorkerClient<Service> {
    BlockWorkerClient::new(service).max_decoding_message_size(MAX_MESSAGE_BYTES)
}

/// A request for a range of one block.
#[derive(Clone, Debug)]
pub(crate) struct ReadSpec {
    pub block: BlockId,
    pub issuer: Option<Issuer>,
    /// The offset within the block.
    pub offset: u64,
    pub length: u64,
    pub chunk_bytes: usize,
    /// Whether the worker serves a cache miss without caching the data.
    pub bypasses_cache: bool,
    /// Whether to ask a worker on this host for the block's descriptor.
    pub may_lease: bool,
    /// The leader's signed permission for this read. May be empty.
    pub grant: Bytes,
    /// For a sequential read, the number of messages that the worker may send ahead. `None` for a positioned read.
    pub prefetch_window: Option<u32>,
}

/// An open read. Dropping it cancels the read on the worker.
pub(crate) struct ReadStream {
    protocol: ReadProtocol,
    has_begun: bool,
}

/// The variants are boxed to keep the stream small. That costs one allocation per stream, not per chunk.
enum ReadProtocol {
    Native(Box<NativeRead>),
    Grpc(Box<GrpcRead>),
}

impl ReadStream {
    /// Creates a native read. The request is sent by the first call of [`ReadStream::next`].
    pub(crate) fn native(pooled: PooledConnection, spec: &ReadSpec) -> ReadStream {
        ReadStream { protocol: ReadProtocol::Native(Box::new(NativeRead::new(pooled, spec))), has_begun: false }
    }

    /// Opens a gRPC read. `store` tells the worker where the under store has the block, if it does.
    pub(crate) async fn grpc(
        connection: Arc<Connection>,
        spec: &ReadSpec,
        store: Option<OpenUfsBlockOptions>,
    ) -> Result<ReadStream, Status> {
        let opened = GrpcRead::open(connection, spec, store).await?;
        Ok(ReadStream { protocol: ReadProtocol::Grpc(Box::new(opened)), has_begun: false })
    }

    /// Returns the gRPC connection, which the caller must report after a failure. Native connections replace
    /// themselves.
    pub(crate) fn connection(&self) -> Option<&Arc<Connection>> {
        match &self.protocol {
            ReadProtocol::Native(_) => None,
            ReadProtocol::Grpc(read) => Some(read.connection()),
        }
    }

    /// Returns the lease of a short-circuit read. While it is held, opening the block again needs no request.
    pub(crate) fn lease(&self) -> Option<&Arc<FdLease>> {
        match &self.protocol {
            ReadProtocol::Native(read) => read.lease(),
            ReadProtocol::Grpc(_) => None,
        }
    }

    /// Requests a lease on the file's `block` in advance, if this is a short-circuit read. While the result is held, opening
    /// `block` does not wait for the worker.
    pub(crate) fn request_lease(&self, block: BlockId) -> Option<PendingLease> {
        match &self.protocol {
            ReadProtocol::Native(read) => read.request_lease(block),
            ReadProtocol::Grpc(_) => None,
        }
    }

    /// Returns whether the stream has delivered any data.
    pub(crate) fn has_begun(&self) -> bool {
        self.has_begun
    }

    /// Returns the next chunk, which is never empty. Returns `None` at the end, or if the worker ended the stream
    /// early.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let received = match &mut self.protocol {
            ReadProtocol::Native(read) => read.next().await,
            ReadProtocol::Grpc(read) => read.next().await,
        };
        self.has_begun |= matches!(received, Ok(Some(_)));
        received
    }
}

/// The destination of a write stream.
#[derive(Clone, Debug)]
pub(crate) enum WriteTarget {
    Block { block: BlockId, reserve_bytes: u64, unpersisted: bool },
    Upload(Box<Upload>),
}

/// A file that a worker relays to the under store.
#[derive(Clone, Debug)]
pub(crate) struct Upload {
    pub destination: Destination,
    pub mount_id: i64,
    pub owner: String,
    pub group: String,
    pub mode: Mode,
}

/// How a worker identifies the file that an upload belongs to.
#[derive(Clone, Debug)]
pub(crate) enum Destination {
    /// The under-store path of an incomplete file.
    Object(String),
    /// The id of an uncommitted generation. Its path would be ambiguous, because several drafts can share one.
    Draft(ContainerId),
    /// Like `Draft`, for an append whose base the under store copies. The stream carries only the new bytes.
    Append(ContainerId),
}

impl Destination {
    /// Encodes the destination for the path field, which is the only one that released workers read.
    fn to_wire(&self) -> String {
        match self {
            Destination::Object(path) => path.clone(),
            Destination::Draft(container) => proto::convert::draft::to_wire(*container),
            Destination::Append(container) => proto::convert::draft::append_to_wire(*container),
        }
    }
}

/// A chunk of data to write, with its checksums.
#[derive(Clone, Copy)]
pub(crate) struct Chunk<'a> {
    pub data: &'a [u8],
    /// The CRC32C of each 64 KiB piece. The last piece may be shorter.
    pub crcs: &'a [u32],
}

/// The point up to which a flush waits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flush {
    /// The worker has received everything sent.
    Received,
    /// No more data follows, and the commit will be brief because the under store has all that it can take before it.
    /// Workers before 0.6.0, and gRPC streams, wait only as for `Received`.
    BeforeCommit,
}

/// An open write. The worker discards the data unless [`WriteStream::finish`] commits it.
pub(crate) struct WriteStream {
    protocol: WriteProtocol,
}

enum WriteProtocol {
    Native(Box<NativeWrite>),
    Grpc(Box<GrpcWrite>),
}

impl WriteStream {
    /// Creates a native write. With either protocol, a later call reports whether the worker rejects `target`.
    pub(crate) fn native(pooled: PooledConnection, target: &WriteTarget) -> WriteStream {
        WriteStream { protocol: WriteProtocol::Native(Box::new(NativeWrite::new(pooled, target))) }
    }

    pub(crate) fn grpc(connection: Arc<Connection>, target: WriteTarget) -> WriteStream {
        WriteStream { protocol: WriteProtocol::Grpc(Box::new(GrpcWrite::new(connection, target))) }
    }

    /// See [`ReadStream::connection`].
    pub(crate) fn connection(&self) -> Option<&Arc<Connection>> {
        match &self.protocol {
            WriteProtocol::Native(_) => None,
            WriteProtocol::Grpc(write) => Some(write.connection()),
        }
    }

    /// Makes the worker also cache the block of an upload that starts with the next chunk. Returns false if the
    /// protocol does not support that.
    pub(crate) fn cache_next_block(&mut self) -> bool {
        match &mut self.protocol {
            WriteProtocol::Native(write) => {
                write.cache_next_block();
                true
            }
            WriteProtocol::Grpc(_) => false,
        }
    }

    /// Sends `chunk`, and waits while the worker is behind. Fails with the status that ended the stream.
    pub(crate) async fn send(&mut self, chunk: Chunk<'_>) -> Result<(), Status> {
        match &mut self.protocol {
            WriteProtocol::Native(write) => write.send(chunk).await,
            WriteProtocol::Grpc(write) => write.send(chunk.data).await,
        }
    }

    /// Waits until the worker has received everything sent.
    pub(crate) async fn flush(&mut self, flush: Flush) -> Result<(), Status> {
        match &mut self.protocol {
            WriteProtocol::Native(write) => write.flush(flush).await,
            WriteProtocol::Grpc(write) => write.flush().await,
        }
    }

    /// Commits the write, and waits for the worker's confirmation.
    pub(crate) async fn finish(&mut self) -> Result<(), Status> {
        match &mut self.protocol {
            WriteProtocol::Native(write) => write.finish().await,
            WriteProtocol::Grpc(write) => write.finish().await,
        }
    }
}

/// Returns those of `blocks` of which the worker caches at least one byte.
pub(crate) async fn cached_blocks(service: Service, blocks: &[BlockId]) -> Result<Vec<(BlockId, HeldBlock)>, Status> {
    let blocks = blocks.iter().map(|block| block.to_wire().cast_unsigned()).collect();
    let mut stub = WorkerAdminClient::new(service).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let response = stub.held_blocks(HeldBlocksRequest { blocks }).await?.into_inner();
    let with_id = |cached: HeldBlock| Some((BlockId::from_wire(cached.block.cast_signed())?, cached));
    Ok(response.blocks.into_iter().filter_map(with_id).filter(|(_, cached)| cached.resident_bytes > 0).collect())
}

/// Makes the worker give its blocks of an append's base to `draft`, or drop them if the draft `is_cached` already.
pub(crate) async fn link_blocks(service: Service, draft: types::FileId, is_cached: bool) -> Result<(), Status> {
    let request = proto::admin::LinkBlocksRequest { file: draft.to_wire(), is_cached };
    WorkerAdminClient::new(service).link_blocks(request).await.map(drop)
}

/// Returns the worker's recent cache hits, with estimates for other policies and capacities.
pub(crate) async fn cache_report(service: Service) -> Result<CacheReportResponse, Status> {
    Ok(WorkerAdminClient::new(service).cache_report(CacheReportRequest {}).await?.into_inner())
}

pub(crate) async fn eviction_report(service: Service) -> Result<EvictionReportResponse, Status> {
    Ok(WorkerAdminClient::new(service).eviction_report(EvictionReportRequest {}).await?.into_inner())
}

pub(crate) async fn reload_settings(service: Service) -> Result<ReloadSettingsResponse, Status> {
    Ok(WorkerAdminClient::new(service).reload_settings(ReloadSettingsRequest {}).await?.into_inner())
}

/// Makes the worker drop all evictable blocks.
pub(crate) async fn free_worker(service: Service) -> Result<(), Status> {
    stub(service).free_worker(FreeWorkerRequest {}).await.map(drop)
}

/// Makes the worker load a block in the background. The worker responds at once and never reports the outcome.
pub(crate) async fn async_cache(service: Service, block: BlockId, length: u64) -> Result<(), Status> {
    let request = AsyncCacheRequest {
        block_id: Some(block.to_wire()),
        offset: Some(0),
        length: Some(signed(length)),
        ..AsyncCacheRequest::default()
    };
    stub(service).async_cache(request).await.map(drop)
}

/// Makes the worker keep an extra copy of a block that `source` holds, without waiting for it.
pub(crate) async fn cache_from(service: Service, block: BlockId, source: &crate::WorkerStatus) -> Result<(), Status> {
    let request = AsyncCacheRequest {
        block_id: Some(block.to_wire()),
        source_host: Some(source.host.clone()),
        source_port: Some(i32::from(source.port)),
        ..AsyncCacheRequest::default()
    };
    stub(service).async_cache(request).await.map(drop)
}

/// Makes the worker load a block, and waits. Returns false if the load failed; the protocol gives no cause.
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
