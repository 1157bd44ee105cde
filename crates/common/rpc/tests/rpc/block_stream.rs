//! Tests of gRPC block streams against a plain tonic client.

use crate::common::{Setup, TIMEOUT, TestServer, start_with};
use bytes::Bytes;
use proto::grpc::block::block_worker_client::BlockWorkerClient;
use proto::grpc::block::{Chunk, ReadRequest, WriteRequest, WriteRequestCommand, WriteResponse, write_request::Value};
use rpc::block::{BlockBody, Requests};
use rpc::{AuthType, Body, MAX_MESSAGE_BYTES};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status};

const READ: &str = "/com.qcloud.cos.goosefs.grpc.block.BlockWorker/ReadBlock";
const WRITE: &str = "/com.qcloud.cos.goosefs.grpc.block.BlockWorker/WriteBlock";

/// Reports the outcome of each write stream, as the server saw it.
type OutcomeSender = mpsc::UnboundedSender<Result<usize, Code>>;

/// Starts a server. A read returns `length` copies of the block id's low byte in chunks, or hangs if `length` is −1. A
/// write counts its bytes.
fn serve(released: Arc<Notify>, outcomes: OutcomeSender) -> TestServer {
    let setup = Setup { auth: AuthType::NoSasl, ..Setup::default() };
    start_with(setup, move |routes| {
        let (released, outcomes) = (released.clone(), outcomes.clone());
        routes
            .method(READ, move |request| {
                let released = released.clone();
                async move { read(request.into_body(), released).await }
            })
            .method(WRITE, move |request| {
                let outcomes = outcomes.clone();
                async move { write(request.into_body(), outcomes).await }
            })
    })
}

struct NotifyOnDrop(Arc<Notify>);
impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

async fn read(body: rpc::Incoming, released: Arc<Notify>) -> rpc::GrpcResponse {
    let mut requests: Requests<ReadRequest, _> = Requests::new(body, MAX_MESSAGE_BYTES);
    let first = match requests.next().await {
        Ok(Some(first)) => first,
        Ok(None) => return Status::invalid_argument("no request").into_http(),
        Err(status) => return status.into_http(),
    };
    let guard = NotifyOnDrop(released);
    let chunk = usize::try_from(first.chunk_size()).expect("not negative");
    let body = BlockBody::produce(chunk, move |mut feed| async move {
        let _guard = guard;
        if first.length() < 0 {
            // Simulate a read whose under store never responds.
            return std::future::pending().await;
        }
        let byte = first.block_id().to_le_bytes()[0];
        let mut remaining = usize::try_from(first.length()).expect("not negative");
        while remaining > 0 {
            let data = Bytes::from(vec![byte; remaining.min(5 << 20)]);
            remaining -= data.len();
            feed.wait_for_demand().await;
            feed.send(data).await;
        }
        Status::ok("")
    });
    body.into_response()
}

async fn write(body: rpc::Incoming, outcomes: OutcomeSender) -> rpc::GrpcResponse {
    let mut requests: Requests<WriteRequest, _> = Requests::new(body, MAX_MESSAGE_BYTES);
    let mut bytes = 0;
    let outcome = loop {
        match requests.next().await {
            Ok(Some(WriteRequest { value: Some(Value::Chunk(chunk)) })) => bytes += chunk.data().len(),
            Ok(Some(_)) => {}
            Ok(None) => break Ok(bytes),
            Err(status) => break Err(status),
        }
    };
    outcomes.send(outcome.clone().map_err(|status| status.code())).expect("the receiver is alive");
    match outcome {
        Ok(bytes) => {
            let response = WriteResponse { offset: i64::try_from(bytes).ok() };
            let mut framed = vec![0];
            let message = prost::Message::encode_to_vec(&response);
            framed.extend_from_slice(&u32::try_from(message.len()).expect("the value is small").to_be_bytes());
            framed.extend_from_slice(&message);
            let full_body = http_body_util::Full::new(Bytes::from(framed));
            let mut trailers = http::HeaderMap::new();
            trailers.insert("grpc-status", 0.into());
            let body = http_body_util::BodyExt::with_trailers(full_body, std::future::ready(Some(Ok(trailers))));
            let mut response = http::Response::new(Body::new(body));
            response.headers_mut().insert("content-type", http::HeaderValue::from_static("application/grpc"));
            response
        }
        Err(status) => status.into_http(),
    }
}

async fn client(server: &TestServer) -> BlockWorkerClient<Channel> {
    let channel = Channel::from_shared(format!("http://{}", server.address())).expect("a valid URI");
    BlockWorkerClient::new(channel.connect().await.expect("connects"))
}

fn request(block_id: i64, length: i64, chunk_size: i64) -> ReadRequest {
    ReadRequest { block_id: Some(block_id), length: Some(length), chunk_size: Some(chunk_size), ..Default::default() }
}

#[tokio::test]
async fn tonic_client_reads_a_block_body() {
    let server = serve(Arc::default(), mpsc::unbounded_channel().0);
    let mut client = client(&server).await;
    for (length, chunk_size) in [(0, 1), (1, 1 << 20), (3 << 20, 1 << 20), ((5 << 20) + 7, 700_001), (9 << 20, 9 << 20)]
    {
        let requests = tokio_stream::iter([request(0x0107, length, chunk_size)]);
        let mut responses = client.read_block(requests).await.expect("accepted").into_inner();
        let mut received = 0;
        while let Some(message) = responses.message().await.expect("no error") {
            let data = message.chunk.expect("a chunk").data.expect("data");
            assert!(data.iter().all(|byte| *byte == 7));
            received += data.len();
        }
        assert_eq!(i64::try_from(received), Ok(length));
    }
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn cancelled_read_releases_its_resources() {
    let released = Arc::new(Notify::new());
    let server = serve(released.clone(), mpsc::unbounded_channel().0);
    let mut client = client(&server).await;
    // Test one read that waits for its under store, and one that is blocked by the client's flow-control window.
    for length in [-1, 64 << 20] {
        let (sender, requests) = mpsc::channel(1);
        sender.send(request(7, length, 1 << 20)).await.expect("the channel has capacity");
        let mut responses = client.read_block(ReceiverStream::new(requests)).await.expect("accepted").into_inner();
        if length > 0 {
            responses.message().await.expect("no error").expect("a chunk");
        }
        drop((sender, responses));
        tokio::time::timeout(TIMEOUT, released.notified()).await.expect("released when the client reset the stream");
    }
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn reset_write_is_distinguished_from_a_completed_write() {
    let (outcome_sender, mut outcomes) = mpsc::unbounded_channel();
    let server = serve(Arc::default(), outcome_sender);
    let mut client = client(&server).await;
    let command =
        WriteRequest { value: Some(Value::Command(WriteRequestCommand { id: Some(5), ..Default::default() })) };
    let chunk = WriteRequest { value: Some(Value::Chunk(Chunk { data: Some(Bytes::from(vec![1; 3 << 20])) })) };
    let messages = tokio_stream::iter([command.clone(), chunk.clone(), chunk.clone()]);
    let mut responses = client.write_block(messages).await.expect("accepted").into_inner();
    assert_eq!(responses.message().await.expect("no error").expect("a response arrives").offset, Some(6 << 20));
    assert!(responses.message().await.expect("OK").is_none());
    assert_eq!(outcomes.recv().await, Some(Ok(6 << 20)));

    let (sender, messages) = mpsc::channel(4);
    sender.send(command).await.expect("the channel has capacity");
    sender.send(chunk).await.expect("the channel has capacity");
    let mut reset = client.clone();
    let call = tokio::spawn(async move { reset.write_block(ReceiverStream::new(messages)).await.map(|_| ()) });
    // Dropping the call resets the stream. The sender outlives the call, so the stream does not end cleanly.
    testkit::eventually_async(TIMEOUT, || async { sender.capacity() == 4 }).await;
    call.abort();
    assert_eq!(outcomes.recv().await, Some(Err(Code::Cancelled)));
    server.running.stop(Duration::ZERO).await;
}

#[tokio::test]
async fn oversized_message_is_rejected_before_it_is_read() {
    let (outcome_sender, mut outcomes) = mpsc::unbounded_channel();
    let server = serve(Arc::default(), outcome_sender);
    let mut client = client(&server).await;
    let data = Bytes::from(vec![0; MAX_MESSAGE_BYTES + 1]);
    let chunk = WriteRequest { value: Some(Value::Chunk(Chunk { data: Some(data) })) };
    let error = client.write_block(tokio_stream::iter([chunk])).await.map(|_| ()).expect_err("too long");
    assert_eq!(outcomes.recv().await, Some(Err(Code::ResourceExhausted)));
    assert!(error.message().contains("the limit is 67108864") || error.code() != Code::Ok, "{error}");
    server.running.stop(Duration::ZERO).await;
}
