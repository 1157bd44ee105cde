//! Fuzzes both block streams with mutated, truncated and aborted message sequences.
//!
//! A read must return only the stored bytes. A write must be stored exactly as sent or not at all.

use super::*;
use crate::block_store::ReadOutcome;
use crate::worker::assembly::tests::master::block;
use crate::worker::assembly::tests::{Parts, incomplete_file};
use bytes::{BufMut, Bytes};
use http_body::Frame;
use http_body_util::{BodyExt, Collected};
use prost::Message;
use proto::grpc::block::write_request::Value;
use proto::grpc::block::{
    Chunk, ReadRequest, ReadResponse, RequestType, WriteRequest, WriteRequestCommand, WriteResponse,
};
use proto::shared::dataserver::{CreateUfsFileOptions, OpenUfsBlockOptions};
use std::cell::Cell;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use testkit::data::Data;
use tonic::Code;
use types::{BlockId, Principal, Proof};
use ufs::Key;

/// The file that is read. It has one and a half blocks, of several pieces each.
const FILE: u64 = 1;
const BLOCK_BYTES: u64 = 200_000;
const FILE_BYTES: usize = 300_000;
/// The files that are written, to the cache and to the under store.
const CACHED: u64 = 2;
const STORED: u64 = 3;
const STORED_KEY: &str = "data/written";
const HEADER_BYTES: usize = 5;
/// Maximum number of polls for a stream to stop after its response has ended.
const POLLS_MAX: usize = 1_000;

/// The flag in an input's first byte that ends the stream with a reset. The other bits select the frame size, and the
/// remaining bytes are the request body.
const RESET: u8 = 1;

/// A request body: data frames, followed by a normal end or a reset.
struct RequestBody {
    frames: VecDeque<Bytes>,
    is_reset: bool,
}

impl RequestBody {
    fn new(control: u8, bytes: &[u8]) -> RequestBody {
        let size = 1 + usize::from(control >> 1) * 97;
        RequestBody { frames: bytes.chunks(size).map(Bytes::copy_from_slice).collect(), is_reset: control & RESET != 0 }
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.frames.pop_front().map(|piece| Ok(Frame::data(piece))))
    }

    /// Mimics hyper: after a reset there are no more frames, but the stream does not report a normal end.
    fn is_end_stream(&self) -> bool {
        self.frames.is_empty() && !self.is_reset
    }
}

/// Builds a fuzz input: the control byte, followed by `messages` in gRPC framing.
fn stream(control: u8, messages: &[&dyn ErasedMessage]) -> Vec<u8> {
    let mut bytes = vec![control];
    for message in messages {
        let message = message.bytes();
        bytes.put_u8(0);
        bytes.put_u32(u32::try_from(message.len()).expect("small"));
        bytes.extend_from_slice(&message);
    }
    bytes
}

trait ErasedMessage {
    fn bytes(&self) -> Vec<u8>;
}

impl<M: Message> ErasedMessage for M {
    fn bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
}

/// Decodes the complete messages of a gRPC stream.
fn messages<M: Message + Default>(mut bytes: &[u8]) -> Vec<M> {
    let mut decoded = Vec::new();
    while let Some((head, rest)) = bytes.split_at_checked(HEADER_BYTES) {
        let length = u32::from_be_bytes(head[1..].try_into().expect("four bytes"));
        let Some((body, rest)) = usize::try_from(length).ok().and_then(|length| rest.split_at_checked(length)) else {
            break;
        };
        let Ok(message) = M::decode(body) else { break };
        decoded.push(message);
        bytes = rest;
    }
    decoded
}

/// A worker, and the checks that run after each stream.
struct Checker {
    parts: Parts,
    content: Bytes,
}

impl Checker {
    async fn new() -> Checker {
        let parts = Parts::new(|under| under);
        let content = Data::new(1).bytes(0, FILE_BYTES);
        parts.object(FILE, &content, BLOCK_BYTES).await;
        parts.master.add(CACHED, incomplete_file("", BLOCK_BYTES));
        parts.master.add(STORED, incomplete_file(STORED_KEY, BLOCK_BYTES));
        Checker { parts, content }
    }

    fn request(input: &[u8]) -> http::Request<RequestBody> {
        let (control, bytes) = input.split_first().map_or((0, &[][..]), |(control, bytes)| (*control, bytes));
        let mut request = http::Request::new(RequestBody::new(control, bytes));
        let caller = Principal { user: "ann".to_owned(), groups: Vec::new(), proof: Proof::Claimed };
        request.extensions_mut().insert(Arc::new(caller));
        request
    }

    /// Collects a response, waits for the stream to stop, and returns its status and body.
    async fn collect_response(&self, response: rpc::GrpcResponse) -> (Status, Bytes) {
        let (head, body) = response.into_parts();
        let body: Collected<Bytes> = body.collect().await.expect("a response ends with a status");
        let status =
            Status::from_header_map(&head.headers).or_else(|| body.trailers().and_then(Status::from_header_map));
        let status = status.expect("a response without a status means that its task panicked");
        let metrics = &self.parts.metrics;
        let busy = || metrics.active_writes.get() + metrics.active_reads.get() + metrics.active_fetches.get();
        for _ in 0..POLLS_MAX {
            if busy() == 0 {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_micros(10)).await;
        }
        assert_eq!(busy(), 0, "the stream still runs without a client");
        self.parts.store.check_invariants();
        assert!(!status.message().contains("bug"), "{status}");
        (status, body.to_bytes())
    }

    async fn read(&self, input: &[u8]) -> Code {
        let service = Arc::clone(&self.parts.assembly.service);
        let (status, bytes) = self.collect_response(read_block::serve(service, Self::request(input)).await).await;
        assert_ne!(status.code(), Code::Unknown, "{status}");
        let data = messages::<ReadResponse>(&bytes);
        let data: Vec<Bytes> = data.into_iter().filter_map(|message| message.chunk?.data).collect();
        let data = data.concat();
        let request = messages::<ReadRequest>(input.get(1..).unwrap_or_default()).into_iter().next();
        let Some(request) = request else {
            assert!(data.is_empty() && status.code() != Code::Ok, "a response without a request");
            return status.code();
        };
        let all = request.block_id.and_then(BlockId::from_wire).map_or(&[][..], |id| self.content_of(id));
        let start = usize::try_from(request.offset.unwrap_or_default()).unwrap_or(usize::MAX).min(all.len());
        let length = request.length.and_then(|length| usize::try_from(length).ok()).unwrap_or(usize::MAX);
        let expected = &all[start..start.saturating_add(length).min(all.len())];
        assert!(expected.starts_with(&data), "the read returned wrong bytes");
        assert!(status.code() != Code::Ok || data.len() == expected.len(), "a short read was reported as successful");
        status.code()
    }

    fn content_of(&self, id: BlockId) -> &[u8] {
        if id.container() != types::ContainerId(FILE) {
            return &[];
        }
        let block = usize::try_from(BLOCK_BYTES).expect("small");
        let start = usize::try_from(id.index()).unwrap_or(usize::MAX).saturating_mul(block).min(FILE_BYTES);
        &self.content[start..(start + block).min(FILE_BYTES)]
    }

    async fn write(&self, input: &[u8]) -> Code {
        let service = Arc::clone(&self.parts.assembly.service);
        let (status, bytes) = self.collect_response(write_block::serve(service, Self::request(input)).await).await;
        assert!(!matches!(status.code(), Code::Unknown | Code::Internal), "{status}");
        let sent = messages::<WriteRequest>(input.get(1..).unwrap_or_default());
        let data = sent.iter().filter_map(|message| match &message.value {
            Some(Value::Chunk(chunk)) => chunk.data.clone(),
            Some(Value::Command(_)) | None => None,
        });
        let data = data.collect::<Vec<Bytes>>().concat();
        let responses = messages::<WriteResponse>(&bytes);
        let written = status.code() == Code::Ok;
        if written {
            let last = responses.last().and_then(|message| message.offset).expect("the response has the length");
            assert_eq!(usize::try_from(last), Ok(data.len()), "the acknowledged length differs from the sent length");
        }
        let first = sent.into_iter().find_map(|message| message.value);
        let command = match first {
            Some(Value::Command(command)) => command,
            Some(Value::Chunk(_)) | None => {
                assert!(!written, "written without a command");
                return status.code();
            }
        };
        let to_store = command.r#type == Some(RequestType::UfsFile.into());
        self.check_cached(command.id.and_then(BlockId::from_wire), (written && !to_store).then_some(&data)).await;
        self.check_stored((written && to_store).then_some(&data)).await;
        status.code()
    }

    /// Checks that the block is cached with exactly `data`, or not at all if there is no data, and then removes it.
    async fn check_cached(&self, id: Option<BlockId>, data: Option<&Vec<u8>>) {
        let (store, data) = (&self.parts.store, data.filter(|data| !data.is_empty()));
        let written = store.reports().into_iter().filter(|report| report.block.container().0 != FILE);
        assert_eq!(written.count(), data.iter().count(), "the cached blocks do not match the write's outcome");
        let (Some(id), Some(data)) = (id, data) else { return };
        let length = u64::try_from(data.len()).expect("small");
        let lease = store.lease(id).await.expect("the sidecar is readable").expect("the block was committed");
        assert_eq!(lease.length(), length);
        let mut content = Vec::new();
        while content.len() < data.len() {
            let offset = u64::try_from(content.len()).expect("small");
            match lease.read(offset..length).await.expect("memory") {
                ReadOutcome::Bytes(bytes) => content.extend_from_slice(&bytes),
                ReadOutcome::Missing { piece } => panic!("acknowledged piece {piece} is missing"),
            }
        }
        assert!(content == *data, "the block differs from the sent data");
        drop(lease);
        assert!(store.remove(id), "the block is cached");
        store.run_maintenance().await;
    }

    async fn check_stored(&self, data: Option<&Vec<u8>>) {
        let (under, key) = (&self.parts.under, Key::parse(STORED_KEY).expect("a key"));
        let object = under.stat(&key).await.expect("memory");
        assert_eq!(object.is_some(), data.is_some(), "the object's existence does not match the write's outcome");
        if let (Some(info), Some(data)) = (object, data) {
            let stream = under.read(&key, 0..info.length, None).await.expect("memory");
            assert!(stream.collect().await.expect("memory") == *data, "the object differs from the sent data");
            under.delete(&key, None).await.expect("memory");
        }
        let mut state = self.parts.master.state.lock();
        state.closed.clear();
        state.announced.clear();
    }
}

fn read_samples(_: &Checker) -> Vec<Vec<u8>> {
    let read_request = |index| ReadRequest {
        block_id: Some(block(FILE, index).to_wire()),
        offset: Some(0),
        length: Some(i64::try_from(BLOCK_BYTES).expect("small")),
        chunk_size: Some(70_000),
        ..ReadRequest::default()
    };
    let ack = ReadRequest { offset_received: Some(70_000), ..ReadRequest::default() };
    let options = OpenUfsBlockOptions { no_cache: Some(true), ..OpenUfsBlockOptions::default() };
    let uncached = ReadRequest { open_ufs_block_options: Some(options), offset: Some(99_000), ..read_request(0) };
    let positioned =
        ReadRequest { position_short: Some(true), offset: Some(65_530), length: Some(20), ..read_request(1) };
    vec![
        stream(0xFE, &[&read_request(0), &ack, &ack]),
        stream(0xFE, &[&read_request(1)]),
        stream(0xFE | RESET, &[&read_request(1), &ack]),
        stream(0x02, &[&uncached]),
        stream(0xFE, &[&positioned]),
    ]
}

fn write_samples(checker: &Checker) -> Vec<Vec<u8>> {
    let command = |command| WriteRequest { value: Some(Value::Command(command)) };
    let chunk = |length| {
        let data = Some(Data::new(2).bytes(0, length));
        WriteRequest { value: Some(Value::Chunk(Chunk { data })) }
    };
    let flush = command(WriteRequestCommand { flush: Some(true), ..WriteRequestCommand::default() });
    let to_cache = command(WriteRequestCommand {
        r#type: Some(RequestType::GoosefsBlock.into()),
        id: Some(block(CACHED, 0).to_wire()),
        offset: Some(0),
        ..WriteRequestCommand::default()
    });
    let options = CreateUfsFileOptions {
        ufs_path: Some(format!("{}/{STORED_KEY}", checker.parts.under.uri())),
        mount_id: Some(1),
        ..CreateUfsFileOptions::default()
    };
    let to_store = command(WriteRequestCommand {
        r#type: Some(RequestType::UfsFile.into()),
        id: Some(-1),
        offset: Some(0),
        create_ufs_file_options: Some(options),
        ..WriteRequestCommand::default()
    });
    vec![
        stream(0xFE, &[&to_cache, &chunk(30), &flush, &chunk(5_000)]),
        stream(0x02, &[&to_cache, &chunk(30), &chunk(1)]),
        stream(0xFE | RESET, &[&to_cache, &chunk(300), &flush]),
        stream(0xFE, &[&to_store, &chunk(3_000), &flush, &chunk(30)]),
        stream(0xFE | RESET, &[&to_store, &chunk(30)]),
    ]
}

/// Fuzzes one kind of stream. Some inputs must succeed and some must fail, or the test proves nothing.
fn campaign(name: &str, samples: fn(&Checker) -> Vec<Vec<u8>>, serve: impl AsyncFn(&Checker, &[u8]) -> Code) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let _entered = runtime.enter();
    let checker = runtime.block_on(Checker::new());
    let (succeeded, rejected) = (Cell::new(0_u64), Cell::new(0_u64));
    testkit::fuzz::fuzz(name, &samples(&checker), |input| {
        let count = if runtime.block_on(serve(&checker, input)) == Code::Ok { &succeeded } else { &rejected };
        count.set(count.get() + 1);
    });
    assert!(
        succeeded.get() > 0 && rejected.get() > 0,
        "{} inputs succeeded, {} were rejected",
        succeeded.get(),
        rejected.get()
    );
}

#[test]
fn fuzz_read_stream() {
    campaign("read_stream", read_samples, Checker::read);
}

#[test]
fn fuzz_write_stream() {
    campaign("write_stream", write_samples, Checker::write);
}
