//! The server side of a block connection, and its reads. `write_server.rs` handles writes.
//!
//! A connection carries one transfer at a time, so TCP provides the flow control.

use super::bulk::{FrameReader, ReadError, write, write_from_file};
use super::server::{Caller, NativeService, put_fault};
use super::wire::{
    Frame, FrameError, HIT, Kind, LAST, NO_CALL, next_is, put, put_data_header, put_pieces_header, take,
};
use crate::server::{Core, send_and_close};
use crate::status::status;
use crate::stream::Stream;
use bytes::{Bytes, BytesMut};
use futures::stream::{BoxStream, StreamExt};
use prost::Message;
use proto::internal::ReadBlock;
use std::collections::VecDeque;
use std::fs::File;
use std::future::{Future, pending};
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::task::yield_now;
use tokio::time::sleep;
use tonic::Status;
use types::{ErrorKind, Principal};

/// Maximum size of a request.
const MAX_REQUEST_BYTES: usize = 4 << 10;
/// Maximum bytes of further requests that are buffered during a read. Beyond it, the socket is not read until the read
/// ends.
const MAX_QUEUED_REQUEST_BYTES: usize = 64 << 10;
/// Maximum number of queued reads that are started in advance.
const MAX_STARTED_READS: usize = 64;
/// Maximum wait for the rest of a partly received request. Clients send each request in one piece, so a stall means a
/// corrupt length.
const REQUEST_STALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Bytes sent after which the connection yields to the thread's other connections.
const YIELD_AFTER_BYTES: usize = 128 << 10;

const STOPPING_MESSAGE: &str = "this server is stopping; read from another server, or retry shortly";

/// The source of a part's data.
#[derive(Clone, Debug)]
pub enum Content {
    Bytes(Bytes),
    /// A range of a file. It is sent without being copied or read by the server, so the part must carry checksums. It
    /// should be in the page cache, because a disk read blocks the thread's other connections.
    File {
        file: Arc<File>,
        offset: u64,
        bytes: usize,
    },
}

impl Content {
    /// Returns the length in bytes.
    pub fn len(&self) -> usize {
        match self {
            Content::Bytes(bytes) => bytes.len(),
            Content::File { bytes, .. } => *bytes,
        }
    }
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl From<Bytes> for Content {
    fn from(bytes: Bytes) -> Content {
        Content::Bytes(bytes)
    }
}

/// One part of the data of a read.
#[derive(Clone, Debug)]
pub struct Part {
    /// At most 1 MiB. Parts other than the last should not be much smaller.
    pub data: Content,
    /// The CRC32C of each [`super::wire::PIECE_BYTES`] of `data`, for the client to verify. The last piece may be
    /// short. Empty if the data is already verified.
    pub crcs: Vec<u32>,
    /// Whether this is the last part of the read.
    pub is_last: bool,
    /// Whether most of the data was a cache hit.
    pub is_hit: bool,
}

/// The stream of a read's parts. An error ends it.
pub type Parts = BoxStream<'static, Result<Part, Status>>;
pub(super) type ReadHandler = Box<dyn Fn(ReadBlock, Arc<Principal>, ReadPriority) -> Parts + Send + Sync>;

/// Whether a read is served immediately or is queued behind others on its connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadPriority {
    /// The connection is waiting for the read's parts.
    Now,
    /// Other reads are served first. The handler may prefetch the data in the meantime.
    Later,
}

/// Serves a block connection until the client disconnects or the server stops.
pub(super) async fn serve(stream: Stream, input: BytesMut, service: Arc<NativeService>, caller: Caller, core: &Core) {
    let reader = FrameReader::new(input, MAX_REQUEST_BYTES);
    let out = BytesMut::new();
    let queued_reads = VecDeque::new();
    let mut session = BlockSession { stream, reader, queued_reads, out, service, caller };
    let stopping = async {
        core.stopping.begun().await;
    };
    let outcome = session.run(stopping).await;
    session.out.clear();
    match outcome {
        Ok(None) => return,
        Ok(Some(reason)) => put(&mut session.out, Kind::Leave, 0, 0, reason.as_bytes()),
        Err(ReadError::Frame(error @ FrameError::Place(_))) => {
            put(&mut session.out, Kind::Leave, 0, 0, error.to_string().as_bytes());
        }
        // The request was corrupted in transit. The client retries it, and marks it as a retry.
        Err(ReadError::Frame(error)) => {
            put_fault(
                &mut session.out,
                session.caller.version,
                NO_CALL,
                &status(ErrorKind::Corrupt, error.to_string()),
            );
        }
        Err(ReadError::Io(error)) => return tracing::debug!(%error, "block connection closed"),
    }
    send_and_close(session.stream, &session.out).await;
}

pub(super) struct BlockSession {
    pub(super) stream: Stream,
    pub(super) reader: FrameReader,
    /// Started reads with their call ids, which are served after the current one.
    queued_reads: VecDeque<(u32, Result<Parts, Status>)>,
    /// Encoded frames and headers to send before the current data.
    pub(super) out: BytesMut,
    pub(super) service: Arc<NativeService>,
    caller: Caller,
}

impl BlockSession {
    /// Serves requests. Returns `None` if the client disconnected, or the reason to send if the server closes the
    /// connection.
    async fn run(&mut self, stopping: impl Future<Output = ()>) -> Result<Option<&'static str>, ReadError> {
        let mut stopping = pin!(stopping);
        loop {
            if let Some((call, parts)) = self.queued_reads.pop_front() {
                if !self.send_read_response(call, parts).await? {
                    return Ok(None);
                }
                continue;
            }
            let input = &mut self.reader.bytes;
            let Some(frame) = take(input, MAX_REQUEST_BYTES)? else {
                let has_partial_request = !input.is_empty();
                input.reserve(MAX_REQUEST_BYTES);
                let read = tokio::select! {
                    biased;
                    read = self.reader.poll.read(&mut self.stream, input) => read?,
                    () = &mut stopping => return Ok(Some(STOPPING_MESSAGE)),
                    () = sleep(REQUEST_STALL_TIMEOUT), if has_partial_request => return Err(FrameError::Stalled.into()),
                };
                if read == 0 {
                    return Ok(None);
                }
                continue;
            };
            match frame.kind {
                Kind::Read => {
                    let parts = self.start_read(frame.body, ReadPriority::Now).await;
                    self.queued_reads.push_back((frame.call, parts));
                }
                Kind::Write => self.serve_write(frame).await?,
                other => return Err(FrameError::Place(other).into()),
            }
        }
    }

    /// Starts the buffered read requests that follow the current read.
    async fn start_queued_reads(&mut self) -> Result<(), FrameError> {
        while self.queued_reads.len() < MAX_STARTED_READS && next_is(&self.reader.bytes, Kind::Read) {
            let Some(Frame { call, body, .. }) = take(&mut self.reader.bytes, MAX_REQUEST_BYTES)? else { break };
            let parts = self.start_read(body, ReadPriority::Later).await;
            self.queued_reads.push_back((call, parts));
        }
        Ok(())
    }

    /// Sends all parts of one read. Returns false if the client disconnected before the end.
    async fn send_read_response(&mut self, call: u32, parts: Result<Parts, Status>) -> Result<bool, ReadError> {
        let mut parts = match parts {
            Ok(parts) => parts,
            Err(error) => return Ok(self.send_fault(call, &error).await.map(|()| true)?),
        };
        let mut sent = 0;
        loop {
            let part = loop {
                // The queued reads start now, so that their fetches overlap with this read. Watching the socket also
                // reveals a disconnect, which ends the wait for a slow fetch.
                self.start_queued_reads().await?;
                tokio::select! {
                    biased;
                    part = parts.next() => break part,
                    is_connected = receive_more(&mut self.stream, &mut self.reader.bytes) => if !is_connected? { return Ok(false) },
                }
            };
            let part = match part {
                Some(Ok(part)) => part,
                Some(Err(error)) => return Ok(self.send_fault(call, &error).await.map(|()| true)?),
                // The client waits for a frame that is marked as the last, even if no data remains.
                None => Part { data: Bytes::new().into(), crcs: Vec::new(), is_last: true, is_hit: false },
            };
            self.out.clear();
            let flags = if part.is_last { LAST } else { 0 } | if part.is_hit { HIT } else { 0 };
            match &part.data {
                Content::Bytes(bytes) => {
                    put_data_header(&mut self.out, call, flags, &part.crcs, bytes);
                    self.send(bytes).await?;
                }
                Content::File { file, offset, bytes } => {
                    assert!(!part.crcs.is_empty(), "zero-copy data must have checksums");
                    put_pieces_header(&mut self.out, call, flags, &part.crcs, *bytes);
                    write_from_file(&mut self.stream, &self.out, file, *offset, *bytes).await?;
                }
            }
            if part.is_last {
                return Ok(true);
            }
            sent += part.data.len();
            if sent >= YIELD_AFTER_BYTES {
                sent = 0;
                yield_now().await;
            }
        }
    }

    async fn start_read(&mut self, body: Bytes, priority: ReadPriority) -> Result<Parts, Status> {
        let mut request = ReadBlock::decode(body)
            .map_err(|error| status(ErrorKind::Invalid, format!("cannot decode the read request: {error}")))?;
        // Reads between workers are exempt from rate limits.
        request.from_worker &= self.caller.may_be_worker();
        let caller = self.caller().await?;
        let handler = self.service.reads.as_ref();
        let handler =
            handler.ok_or_else(|| status(ErrorKind::Unimplemented, "this server does not serve block reads"))?;
        Ok(handler(request, caller, priority))
    }

    /// Returns the caller's principal. Errors: the caller must authenticate, or this port does not identify callers.
    pub(super) async fn caller(&mut self) -> Result<Arc<Principal>, Status> {
        let auth = self.service.auth.as_ref();
        let auth =
            auth.ok_or_else(|| status(ErrorKind::Unimplemented, "block access requires an authenticated user"))?;
        self.caller.block_principal(&auth.identify).await
    }

    pub(super) async fn send_fault(&mut self, call: u32, error: &Status) -> io::Result<()> {
        self.out.clear();
        put_fault(&mut self.out, self.caller.version, call, error);
        self.send(&[]).await
    }

    /// Sends the content of `out`, followed by `data`.
    pub(super) async fn send(&mut self, data: &[u8]) -> io::Result<()> {
        write(&mut self.stream, &self.out, data).await
    }
}

/// Waits for more data from the client and appends it to `input`. Returns false if the client disconnected.
/// Cancel-safe.
async fn receive_more(stream: &mut Stream, input: &mut BytesMut) -> io::Result<bool> {
    if input.len() < MAX_QUEUED_REQUEST_BYTES {
        stream.readable().await?;
        input.reserve(MAX_REQUEST_BYTES);
        return Ok(stream.read_buf(input).await? > 0);
    }
    pending().await
}
