//! Serves block reads and writes over the native protocol.

use crate::error::WorkerError;
use crate::read::{BlockRead, ReadSpec, Reads};
use crate::service::cross_zone::Meter;
use crate::service::grpc::{Service, block_of, read_status, status_of};
use crate::service::relay::Relay;
use crate::write::{OnCacheFailure, Target, Write};
use bytes::Bytes;
use futures::future::FutureExt;
use futures::stream::{self, StreamExt, TryStreamExt};
use proto::internal::{ReadBlock, WriteBytes};
use rpc::{Checksums, Part, Parts, ReadPriority, WriteSink, WriteSinkFuture, wire};
use std::sync::Arc;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tonic::Status;
use types::history::Issuer;
use types::{MountId, Principal};

const _: () = assert!(wire::PIECE_BYTES as u64 == tier::PIECE_BYTES, "checksums are sent as stored");

/// Returns the data of one read as a stream. If the read is queued behind others, its missing data is fetched while it
/// waits.
pub fn read(reads: Arc<Reads>, request: &ReadBlock, caller: Arc<Principal>, priority: ReadPriority) -> Parts {
    if request.checked {
        reads.metrics.mistrusted_reads.inc();
    }
    let metrics = Arc::clone(&reads.metrics);
    let may_relay = !request.from_worker;
    let next = move |state| async move {
        let mut read = match state {
            ReadState::Requested(reads, caller, spec) => BlockRead::open(reads, caller, spec?).await?,
            ReadState::Prefetching(read) => read.await.unwrap_or(Err(WorkerError::Stopping))?,
            ReadState::Open(read) => read,
            ReadState::Relayed(relay) => return Box::pin(next_relayed(relay)).await,
        };
        match read.next_part().await {
            // Our clients go to a block's holder by themselves, unless it has moved since they opened the file.
            Err(error @ WorkerError::NotHere { .. }) if may_relay => {
                let (reads, caller, spec) = read.remainder();
                let relay = Box::pin(Relay::open(&reads, &caller, &spec)).await?.ok_or(error)?;
                Box::pin(next_relayed(Box::new(relay))).await
            }
            part => Ok(part?.map(|part| (part, ReadState::Open(read)))),
        }
    };
    let to_status = move |error: WorkerError| {
        metrics.read_failures.inc();
        tracing::debug!(error = %error.sentence(), "read rejected or interrupted");
        read_status(&error)
    };
    let spec = spec_of(request);
    // A block that is not here may have been freed since the grant was issued. Only the master can tell.
    if let Ok(spec) = &spec
        && !request.grant.is_empty()
        && reads.store.resident_bytes(spec.block).is_some()
    {
        reads.resolver.accept_grant(&caller, spec.block.container(), &request.grant);
    }
    let state = match (priority, spec) {
        (ReadPriority::Later, Ok(spec)) => {
            ReadState::Prefetching(AbortOnDropHandle::new(tokio::spawn(BlockRead::open_queued(reads, caller, spec))))
        }
        (ReadPriority::Now, spec) | (ReadPriority::Later, spec @ Err(_)) => ReadState::Requested(reads, caller, spec),
    };
    stream::try_unfold(state, next).map_err(to_status).boxed()
}

#[allow(clippy::large_enum_variant)] // there is only one per read, and it is not moved
enum ReadState {
    Requested(Arc<Reads>, Arc<Principal>, Result<ReadSpec, WorkerError>),
    Prefetching(AbortOnDropHandle<Result<BlockRead, WorkerError>>),
    Open(BlockRead),
    Relayed(Box<Relay>),
}

async fn next_relayed(mut relay: Box<Relay>) -> Result<Option<(Part, ReadState)>, WorkerError> {
    match (relay.next().await, relay.remaining.is_empty()) {
        (Some(data), is_last) => {
            Ok(Some((Part { data: data.into(), crcs: Vec::new(), is_last, is_hit: true }, ReadState::Relayed(relay))))
        }
        (None, true) => Ok(None),
        (None, false) => Err(WorkerError::NotHere { block: relay.block }),
    }
}

fn spec_of(request: &ReadBlock) -> Result<ReadSpec, WorkerError> {
    let ReadBlock { block, offset, length, positioned, passes, checked, from_worker, .. } = *request;
    let block = block_of(Some(i64::try_from(block).unwrap_or(-1)))?;
    let length = Some(length);
    let no_cache = passes;
    let unchecked = !checked;
    let issuer = Issuer::from_wire(request.issuer);
    Ok(ReadSpec {
        issuer,
        offset,
        length,
        positioned,
        no_cache,
        unchecked,
        is_for_peer: from_worker,
        ..ReadSpec::whole(block)
    })
}

/// Opens the sink for one write.
pub fn write(service: &Service, request: WriteBytes, caller: &Principal) -> WriteSinkFuture {
    let writes = Arc::clone(&service.writes);
    let tasks = service.tasks.clone();
    let caller = caller.clone();
    let cross_zone = service.cross_zone.meter(&request.zone);
    async move {
        let opened = async {
            let target = match request.block {
                0 => Target::StoreFile { mount: MountId(request.mount), path: request.store_path },
                block => Target::Block(block_of(Some(block.cast_signed()))?),
            };
            Write::open_for_client(&writes, caller, &target, OnCacheFailure::Fail).await
        };
        let write = opened.await.map_err(write_status)?;
        Ok(Box::new(NativeWrite { write, cross_zone, tasks }) as Box<dyn WriteSink>)
    }
    .boxed()
}

fn write_status(error: WorkerError) -> Status {
    tracing::debug!(error = %error.sentence(), "write rejected or interrupted");
    status_of(&error)
}

struct NativeWrite {
    write: Write,
    cross_zone: Meter,
    /// Runs the commit, so that it finishes even if the connection ends.
    tasks: TaskTracker,
}

#[tonic::async_trait]
impl WriteSink for NativeWrite {
    async fn append(&mut self, data: Bytes, checksums: Checksums) -> Result<(), Status> {
        self.cross_zone.count(data.len());
        self.write.append(data, checksums).await.map_err(write_status)
    }

    fn keep(&mut self) -> Result<(), Status> {
        self.write.cache_next_block().map_err(write_status)
    }

    async fn flush(&mut self) -> Result<u64, Status> {
        self.write.flush().await.map_err(write_status)
    }

    async fn flush_last(&mut self) -> Result<u64, Status> {
        self.write.flush_last().await.map_err(write_status)
    }

    async fn commit(self: Box<Self>) -> Result<u64, Status> {
        let NativeWrite { write, tasks, .. } = *self;
        let committed = tasks.spawn(write.commit()).await;
        committed.unwrap_or(Err(WorkerError::Stopping)).map_err(write_status)
    }

    async fn abort(self: Box<Self>) {
        self.write.abort().await;
    }
}
