//! The server side of a block write. Data is streamed in, and takes effect only when the client commits.
//!
//! A write has exclusive use of its connection, so TCP provides the backpressure.

use super::bulk::{MAX_PART_BYTES, ReadError};
use super::checksums::Checksums;
use super::read_server::BlockSession;
use super::wire::{Frame, FrameError, HEADER_BYTES, Header, Kind, LAST, put};
use crate::status::status;
use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use proto::internal::{WriteBytes, Written};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::yield_now;
use tokio::time::timeout;
use tonic::Status;
use types::{ErrorKind, Principal};

/// Minimum size of a socket read.
const MIN_READ_BYTES: usize = 16 << 10;
/// Idle time after which a connection releases its buffer.
const IDLE_SHRINK_AFTER: Duration = Duration::from_secs(1);
/// Maximum wait for the rest of a partly received frame, after which the connection is closed.
const FRAME_STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The destination of one write. If it is dropped before its commit, none of the data becomes visible.
#[tonic::async_trait]
pub trait WriteSink: Send {
    /// Appends data. After an error, only [`WriteSink::abort`] may be called.
    ///
    /// - `checksums`: the verified checksums of `data`. May be empty.
    async fn append(&mut self, data: Bytes, checksums: Checksums) -> Result<(), Status>;

    /// In a write to an under store, caches the block that starts at the current position, if possible. Errors: the
    /// position is not a block boundary.
    fn keep(&mut self) -> Result<(), Status>;

    /// Waits until the appended data has been processed, and returns its length in bytes. The data need not survive a
    /// restart before the commit.
    async fn flush(&mut self) -> Result<u64, Status>;

    /// Like [`WriteSink::flush`], after the last data. Also does all that can be done without making the data visible.
    async fn flush_last(&mut self) -> Result<u64, Status> {
        self.flush().await
    }

    /// Makes all data visible, and returns its length in bytes. A commit that has started completes even if the future
    /// is dropped.
    async fn commit(self: Box<Self>) -> Result<u64, Status>;

    /// Aborts the write, and waits until its data has been discarded.
    async fn abort(self: Box<Self>);
}

/// A future that opens the sink of a write.
pub type WriteSinkFuture = BoxFuture<'static, Result<Box<dyn WriteSink>, Status>>;
pub(super) type WriteHandler = Box<dyn Fn(WriteBytes, Arc<Principal>) -> WriteSinkFuture + Send + Sync>;

impl BlockSession {
    /// Serves one write to its end. A failure is reported to the client immediately, and the rest of the write is then
    /// read and discarded. Errors: the connection failed, which aborts the write.
    pub(super) async fn serve_write(&mut self, frame: Frame) -> Result<(), ReadError> {
        let call = frame.call;
        let mut sink = match self.open_sink(frame.body).await {
            Ok(sink) => Some(sink),
            Err(error) => {
                self.send_fault(call, &error).await?;
                None
            }
        };
        let result = loop {
            match self.handle_write_frame(call, &mut sink).await {
                Ok(true) => {}
                Ok(false) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        if let Some(sink) = sink {
            sink.abort().await;
        }
        self.reader.shrink();
        result
    }

    async fn open_sink(&mut self, body: Bytes) -> Result<Box<dyn WriteSink>, Status> {
        let request = WriteBytes::decode(body)
            .map_err(|error| status(ErrorKind::Invalid, format!("cannot decode the write request: {error}")))?;
        let caller = self.caller().await?;
        let Some(handler) = &self.service.writes else {
            return Err(status(ErrorKind::Unimplemented, "this server does not accept writes"));
        };
        handler(request, caller).await
    }

    /// Receives and processes the next frame of a write. Returns false if the frame ended the write.
    ///
    /// - `sink`: `None` after a failure.
    async fn handle_write_frame(
        &mut self,
        call: u32,
        sink: &mut Option<Box<dyn WriteSink>>,
    ) -> Result<bool, ReadError> {
        let (header, body) = self.next_write_frame().await?;
        if header.call != call {
            return Err(FrameError::Place(header.kind).into());
        }
        let outcome = match (header.kind, &mut *sink) {
            (Kind::Data, write) => match (header.into_data(body), write) {
                (Ok((data, checksums)), Some(write)) => write.append(data, checksums).await.map(|()| None),
                (Err(error @ FrameError::Piece(_)), Some(_)) => Err(status(ErrorKind::Corrupt, error.to_string())),
                (Ok(_) | Err(FrameError::Piece(_)), None) => Ok(None),
                // The frame's length may be corrupt, so the start of the next frame is unknown.
                (Err(error), _) => return Err(error.into()),
            },
            (Kind::Flush, write) => {
                let is_last = header.into_frame(body)?.number & LAST != 0;
                match write {
                    Some(write) if is_last => write.flush_last().await.map(Some),
                    Some(write) => write.flush().await.map(Some),
                    None => Ok(None),
                }
            }
            (Kind::Keep, write) => {
                header.into_frame(body)?;
                write.as_mut().map_or(Ok(()), |write| write.keep()).map(|()| None)
            }
            (Kind::Commit, _) => {
                header.into_frame(body)?;
                if let Some(write) = sink.take() {
                    let outcome = write.commit().await;
                    self.send_write_response(call, outcome).await?;
                }
                return Ok(false);
            }
            (other, _) => return Err(FrameError::Place(other).into()),
        };
        match outcome {
            Ok(None) => {}
            Ok(Some(bytes)) => self.send_write_response(call, Ok(bytes)).await?,
            Err(error) => {
                if let Some(write) = sink.take() {
                    write.abort().await;
                }
                self.send_fault(call, &error).await?;
            }
        }
        // Yield, because data that never requires waiting would otherwise monopolise the thread.
        yield_now().await;
        Ok(true)
    }

    async fn next_write_frame(&mut self) -> Result<(Header, Bytes), ReadError> {
        let reader = &mut self.reader;
        let next = match timeout(IDLE_SHRINK_AFTER, reader.next(&mut self.stream, MAX_PART_BYTES)).await {
            Ok(next) => next?,
            Err(_) if reader.bytes.is_empty() => {
                reader.shrink();
                self.stream.readable().await?;
                reader.next(&mut self.stream, MAX_PART_BYTES).await?
            }
            // A partly received frame will complete, unless its length was corrupted.
            Err(_) => {
                let next = timeout(FRAME_STALL_TIMEOUT, reader.next(&mut self.stream, MAX_PART_BYTES));
                next.await.map_err(|_| FrameError::Stalled)??
            }
        };
        // The next frame usually has the same length.
        reader.first_read_bytes = (HEADER_BYTES + next.1.len()).max(MIN_READ_BYTES);
        reader.reserve_bytes = reader.first_read_bytes;
        Ok(next)
    }

    async fn send_write_response(&mut self, call: u32, outcome: Result<u64, Status>) -> Result<(), ReadError> {
        match outcome {
            Ok(bytes) => {
                self.out.clear();
                put(&mut self.out, Kind::Answer, 0, call, &Written { bytes }.encode_to_vec());
                Ok(self.send(&[]).await?)
            }
            Err(error) => Ok(self.send_fault(call, &error).await?),
        }
    }
}
