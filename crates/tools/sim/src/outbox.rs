//! A worker's outgoing requests to masters and other workers.
//!
//! Implements [`Dial`] and [`Peers`] by queueing requests for the simulated network. Only injected bugs modify them.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::StreamExt;
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use parking_lot::Mutex;
use prost::Message;
use proto::grpc::block::{ReadRequest, ReadResponse};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::oneshot;
use tonic::{Code, Status};
use tower::util::BoxCloneSyncService;
use types::{BlockId, Principal, Proof};
use worker::WorkerError;
use worker::harness::{ChunkStream, CollectedResponse, Dial, MasterChannel, Peers};

pub const READ_BLOCK: &str = "/com.qcloud.cos.goosefs.grpc.block.BlockWorker/ReadBlock";
pub const WRITE_BLOCK: &str = "/com.qcloud.cos.goosefs.grpc.block.BlockWorker/WriteBlock";
pub const REMOVE_BLOCK: &str = "/com.qcloud.cos.goosefs.grpc.block.BlockWorker/RemoveBlock";

/// The server that a request is addressed to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Destination {
    Master(usize),
    Worker(usize),
}

/// Receives the response, or a connection error.
pub type ResponseSender = oneshot::Sender<Result<CollectedResponse, Status>>;

/// A request that is waiting to be sent.
pub struct OutgoingRequest {
    pub to: Destination,
    pub request: http::Request<Bytes>,
    pub respond_to: ResponseSender,
}

/// The queue of a worker's outgoing requests. Clones share the queue.
#[derive(Clone, Default)]
pub struct Outbox(Arc<Mutex<Vec<OutgoingRequest>>>);

impl Outbox {
    pub fn take(&self) -> Vec<OutgoingRequest> {
        std::mem::take(&mut self.0.lock())
    }

    async fn call(&self, to: Destination, request: http::Request<Bytes>) -> Result<CollectedResponse, Status> {
        let (respond_to, receiver) = oneshot::channel();
        self.0.lock().push(OutgoingRequest { to, request, respond_to });
        receiver.await.unwrap_or_else(|_| Err(connection_error()))
    }
}

pub fn connection_error() -> Status {
    Status::unavailable("the connection broke")
}

/// Returns the zero-based server index for an address such as `master-2:19998`.
fn server_index(address: &str) -> Option<usize> {
    let (name, _port) = address.split_once(':')?;
    name.rsplit_once('-')?.1.parse::<usize>().ok()?.checked_sub(1)
}

#[tonic::async_trait]
impl Dial for Outbox {
    async fn dial(&self, address: &str) -> Result<MasterChannel, WorkerError> {
        let unknown_host =
            || WorkerError::NoMaster { verb: "handshake with the master", words: format!("{address}: no such name") };
        let to = Destination::Master(server_index(address).ok_or_else(unknown_host)?);
        let outbox = self.clone();
        let send = move |request: http::Request<rpc::Body>| {
            let outbox = outbox.clone();
            async move {
                let (head, body) = request.into_parts();
                let bytes = body.collect().await?.to_bytes();
                let response = outbox.call(to, http::Request::from_parts(head, bytes)).await?;
                Ok(response.map(rpc::Body::new))
            }
        };
        Ok(BoxCloneSyncService::new(tower::service_fn(send)))
    }
}

#[tonic::async_trait]
impl Peers for Outbox {
    async fn read(
        &self,
        address: &str,
        user: &str,
        block: BlockId,
        range: Range<u64>,
    ) -> Result<ChunkStream, WorkerError> {
        let verb = "read a block from another worker";
        let unknown_host = || WorkerError::NoMaster { verb, words: format!("{address}: no such name") };
        let to = Destination::Worker(server_index(address).ok_or_else(unknown_host)?);
        let request = read_block(user, block, range.start, Some(range.end - range.start));
        let response = self.call(to, request).await.and_then(content_of);
        let content = response.map_err(|status| WorkerError::Master {
            verb,
            kind: rpc::kind_of(&status),
            reason: rpc::reason_of(&status),
            words: format!("worker {address} about {block}: {}", status.message()),
        })?;
        Ok(futures::stream::iter([Ok(content)]).boxed())
    }
}

/// Builds a gRPC request as a server receives it on a connection that is authenticated as `user`.
pub fn request(path: &str, user: &str, body: Bytes) -> http::Request<Bytes> {
    let mut request = http::Request::new(body);
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = path.parse().expect("a valid gRPC method path");
    let content_type = http::HeaderValue::from_static("application/grpc");
    request.headers_mut().insert(http::header::CONTENT_TYPE, content_type);
    let caller = Principal { user: user.to_owned(), groups: Vec::new(), proof: Proof::Claimed };
    request.extensions_mut().insert(Arc::new(caller));
    request
}

/// Builds a request that reads `length` bytes of a block from `offset`, or the rest of the block for `None`.
pub fn read_block(user: &str, block: BlockId, offset: u64, length: Option<u64>) -> http::Request<Bytes> {
    let signed = |value: u64| i64::try_from(value).expect("blocks are small");
    let message = ReadRequest {
        block_id: Some(block.to_wire()),
        offset: Some(signed(offset)),
        length: Some(length.map_or(-1, signed)),
        chunk_size: Some(1 << 20),
        ..ReadRequest::default()
    };
    request(READ_BLOCK, user, frame(&message))
}

/// Encodes a message as a gRPC frame.
pub fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(5 + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).expect("messages are small"));
    message.encode(&mut frame).expect("the buffer grows");
    frame.freeze()
}

/// Returns the status of a response, unless it is OK.
pub fn error_status(response: &CollectedResponse) -> Option<Status> {
    let status = Status::from_header_map(response.headers())
        .or_else(|| response.body().trailers().and_then(Status::from_header_map))
        .unwrap_or_else(|| Status::unavailable("the response is truncated"));
    (status.code() != Code::Ok).then_some(status)
}

/// Decodes the messages of a response. Returns its status as an error unless that is OK.
pub fn messages<M: Message + Default>(response: CollectedResponse) -> Result<Vec<M>, Status> {
    if let Some(status) = error_status(&response) {
        return Err(status);
    }
    let mut bytes = response.into_body().to_bytes();
    let mut messages = Vec::new();
    while bytes.len() >= 5 {
        bytes.advance(1);
        let length = usize::try_from(bytes.get_u32()).expect("32 bits fit a length").min(bytes.len());
        let message = M::decode(bytes.split_to(length));
        messages.push(message.map_err(|error| Status::internal(format!("cannot decode a response: {error}")))?);
    }
    Ok(messages)
}

/// Returns the data of a `ReadBlock` response.
pub fn content_of(response: CollectedResponse) -> Result<Bytes, Status> {
    let mut content = BytesMut::new();
    for message in messages::<ReadResponse>(response)? {
        content.extend_from_slice(&message.chunk.and_then(|chunk| chunk.data).unwrap_or_default());
    }
    Ok(content.freeze())
}

/// Wraps `bytes` in a complete body.
pub fn body(bytes: Bytes) -> rpc::Body {
    rpc::Body::new(Full::new(bytes))
}

/// Returns a body that stops after the first `bytes` of `content`, as if its sender had reset the stream.
pub fn torn_body(content: Bytes, bytes: usize) -> rpc::Body {
    let part = content.slice(..bytes.min(content.len()));
    let frames = futures::stream::iter([Ok::<_, Status>(Frame::data(part))]);
    // Unlike `Full`, a `StreamBody` never reports the end of the stream.
    rpc::Body::new(StreamBody::new(frames))
}
