//! The client side of a block write.

use super::bulk::write;
use super::read_client::BlockConnection;
use super::wire::{Header, Kind, LAST, put, put_data_header};
use crate::status::status;
use bytes::Bytes;
use futures::FutureExt;
use prost::Message;
use proto::internal::{WriteBytes, Written};
use tonic::Status;
use types::ErrorKind;

/// Maximum data per call to [`BlockConnection::send`].
pub const SEND_BYTES: usize = 1 << 20;
/// The buffer size for the server's responses to a write.
const RESPONSE_BUFFER_BYTES: usize = 4 << 10;

impl BlockConnection {
    /// Returns whether the server accepts writes on this connection.
    pub fn supports_writes(&self) -> bool {
        self.supports_writes
    }

    /// Returns whether the server has sent nothing since the last response, not even a shutdown notice. Checks only the
    /// local socket.
    pub fn is_quiet(&self) -> bool {
        self.reader.bytes.is_empty() && self.stream.is_quiet()
    }

    /// Starts a write. The request is sent with the first data. Panics unless the connection is idle. It is idle again
    /// once the server responds to [`BlockConnection::commit`]. Until then no data is visible, and dropping the
    /// connection discards the write.
    pub fn write(&mut self, request: &WriteBytes) {
        self.begin(1);
        self.last_call_id += 1;
        self.reader.reserve_bytes = RESPONSE_BUFFER_BYTES;
        self.reader.first_read_bytes = RESPONSE_BUFFER_BYTES;
        self.out.clear();
        put(&mut self.out, Kind::Write, 0, self.last_call_id, &request.encode_to_vec());
    }

    /// In a write to an under store, asks the server to also cache the block that starts with the next data. The
    /// request is sent with that data. It has no response, because the under store receives the data in any case.
    pub fn cache_next_block(&mut self) {
        put(&mut self.out, Kind::Keep, 0, self.last_call_id, &[]);
    }

    /// Sends up to [`SEND_BYTES`] of data without copying, and waits if the server applies backpressure. If the future
    /// is dropped before it completes, the connection is unusable.
    ///
    /// - `crcs`: the CRC32C of each [`super::wire::PIECE_BYTES`] of `data`, which the server verifies and stores.
    ///
    /// Errors: the server's status, which may concern any data sent so far; UNAVAILABLE if the connection failed.
    pub async fn send(&mut self, data: &[u8], crcs: &[u32]) -> Result<(), Status> {
        assert!(data.len() <= SEND_BYTES, "{} bytes exceed the frame size limit", data.len());
        if let Some(early_response) = self.receive().now_or_never() {
            let (header, body) = early_response?;
            return Err(self.fail_write(header, body));
        }
        put_data_header(&mut self.out, self.last_call_id, 0, crcs, data);
        self.send_buffered(data).await
    }

    /// Waits until the server has processed the data sent so far, and returns its length in bytes. The data does not
    /// survive a restart before the commit. Errors: as for [`BlockConnection::send`].
    pub async fn flush(&mut self) -> Result<u64, Status> {
        self.flush_with(0).await
    }

    /// Like [`BlockConnection::flush`], after the last data. The server also does the slow part of the commit.
    pub async fn flush_last(&mut self) -> Result<u64, Status> {
        self.flush_with(LAST).await
    }

    async fn flush_with(&mut self, flags: u16) -> Result<u64, Status> {
        let (header, body) = self.send_control_frame(Kind::Flush, flags).await?;
        if header.kind == Kind::Answer { self.decode_written(header, body) } else { Err(self.fail_write(header, body)) }
    }

    /// Waits until the server has committed all data and made it visible, and returns its length in bytes. Errors: as
    /// for [`BlockConnection::send`]. After an error from the server, no data is visible.
    pub async fn commit(&mut self) -> Result<u64, Status> {
        let (header, body) = self.send_control_frame(Kind::Commit, 0).await?;
        if header.kind != Kind::Answer {
            return Err(self.error_from_frame(header, body));
        }
        let written = self.decode_written(header, body)?;
        self.pending = 0;
        Ok(written)
    }

    async fn send_control_frame(&mut self, kind: Kind, flags: u16) -> Result<(Header, Bytes), Status> {
        put(&mut self.out, kind, flags, self.last_call_id, &[]);
        self.send_buffered(&[]).await?;
        self.receive().await
    }

    fn decode_written(&self, header: Header, body: Bytes) -> Result<u64, Status> {
        let frame = header.into_frame(body).map_err(|error| self.corrupt_frame_error(error))?;
        let written = Written::decode(frame.body).map_err(|error| {
            status(ErrorKind::Internal, format!("cannot decode the write response from {}: {error}", self.address))
        })?;
        Ok(written.bytes)
    }

    /// Sends the content of `out`, followed by `data`.
    async fn send_buffered(&mut self, data: &[u8]) -> Result<(), Status> {
        let sent = write(&mut self.stream, &self.out, data).await;
        self.out.clear();
        let Err(error) = sent else { return Ok(()) };
        // The server may have sent the reason before closing the connection.
        match self.receive().now_or_never() {
            Some(Ok((header, body))) => Err(self.fail_write(header, body)),
            Some(Err(_)) | None => Err(self.connection_error(&error)),
        }
    }

    /// Returns the error that ended a write early, and marks the connection as unusable, because the server could not
    /// distinguish the rest of this write from later requests.
    fn fail_write(&mut self, header: Header, body: Bytes) -> Status {
        let error = self.error_from_frame(header, body);
        self.pending = 1;
        error
    }
}
