//! ReadBlock: receives one request followed by acknowledgements, and sends chunks.

use super::service::Service;
use super::{block_of, read_status};
use crate::budget::BUFFER_BYTES;
use crate::error::WorkerError;
use crate::read::{BlockRead, ReadSpec};
use crate::service::relay::Relay;
use bytes::Bytes;
use http::Request;
use http_body::Body;
use proto::grpc::block::ReadRequest;
use rpc::GrpcResponse;
use rpc::block::{BlockBody, BlockFeed, Requests};
use std::fmt::Display;
use std::future::pending;
use std::sync::Arc;
use tonic::Status;
use types::Principal;

/// Size limit of a request, which holds an under-store path and a few numbers.
const REQUEST_BYTES_MAX: usize = 64 * 1024;
/// The smallest chunk size that is honoured. Below it, headers would outweigh the data.
const CHUNK_BYTES_MIN: u64 = 64;

/// Serves one read stream. The response body owns the work, so the lease and any fetch are dropped when the client
/// resets the stream or disconnects.
pub async fn serve<B>(service: Arc<Service>, request: Request<B>) -> GrpcResponse
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Display,
{
    let caller = match rpc::caller(request.extensions()) {
        Ok(caller) => Principal::clone(caller),
        Err(status) => return status.into_http(),
    };
    let mut requests = Requests::<ReadRequest, B>::new(request.into_body(), REQUEST_BYTES_MAX);
    let first = match requests.next().await {
        Ok(Some(first)) => first,
        Ok(None) => return Status::invalid_argument("the stream ended without a read request").into_http(),
        Err(status) => return status.into_http(),
    };
    let body = BlockBody::produce(chunk_bytes_of(&first), |feed| async move {
        let acks = async {
            // Acknowledgements are advisory. A half-close means that the client sends no more of them, not that it
            // stops reading.
            while let Ok(Some(_)) = requests.next().await {}
            pending::<()>().await;
        };
        let metrics = Arc::clone(&service.reads.metrics);
        let result = tokio::select! {
            biased;
            result = send(service, caller, &first, feed) => result,
            () = acks => Ok(()),
        };
        // The acknowledgement of the last chunk arrives after the response has ended.
        tokio::spawn(requests.drain());
        match result {
            Ok(()) => Status::ok(""),
            Err(error) => {
                metrics.read_failures.inc();
                tracing::debug!(block = first.block_id, error = %error.sentence(), "read rejected or interrupted");
                read_status(&error)
            }
        }
    });
    body.into_response()
}

async fn send(
    service: Arc<Service>,
    caller: Principal,
    request: &ReadRequest,
    mut feed: BlockFeed,
) -> Result<(), WorkerError> {
    let mut spec = spec_of(request)?;
    // Official clients read only from the workers in their list.
    if let Some(mut relay) = Box::pin(Relay::open(&service.reads, &caller, &spec)).await? {
        feed.wait_for_demand().await;
        while let Some(bytes) = Box::pin(relay.next()).await {
            feed.send(bytes).await;
            feed.wait_for_demand().await;
        }
        if relay.remaining.is_empty() {
            return Ok(());
        }
        spec.offset = relay.remaining.start;
        spec.length = Some(relay.remaining.end - relay.remaining.start);
    }
    let mut read = BlockRead::open(Arc::clone(&service.reads), caller, spec).await?;
    while !read.is_finished() {
        feed.wait_for_demand().await;
        if let Some(bytes) = read.next().await? {
            feed.send(bytes).await;
        }
    }
    Ok(())
}

fn chunk_bytes_of(request: &ReadRequest) -> usize {
    let wanted = request.chunk_size.and_then(|size| u64::try_from(size).ok()).filter(|size| *size > 0);
    let bytes = wanted.map_or(BUFFER_BYTES, |size| size.clamp(CHUNK_BYTES_MIN, BUFFER_BYTES));
    usize::try_from(bytes).expect("at most a MiB")
}

fn spec_of(request: &ReadRequest) -> Result<ReadSpec, WorkerError> {
    let block = block_of(request.block_id)?;
    let offset = request.offset.unwrap_or_default();
    let offset = u64::try_from(offset)
        .map_err(|_| WorkerError::Invalid(format!("{block} cannot be read at {offset}; offsets begin at 0")))?;
    let no_cache = request.open_ufs_block_options.as_ref().and_then(|options| options.no_cache).unwrap_or(false);
    // A negative length means the rest of the block.
    let length = request.length.and_then(|length| u64::try_from(length).ok());
    let positioned = request.position_short.unwrap_or(false);
    Ok(ReadSpec { offset, length, positioned, no_cache, ..ReadSpec::whole(block) })
}
