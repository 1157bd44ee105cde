//! The client side of a block connection, and its reads. `write_client.rs` adds writes.

use super::bulk::{FrameReader, MAX_PART_BYTES, ReadError, write};
use super::client::{Handshaken, connect_and_handshake, decode_fault, handshake};
use super::received::ReceivedBytes;
use super::wire::{FrameError, HEADER_BYTES, HIT, Header, Kind, LAST, NO_CALL, put};
use crate::auth::login::Login;
use crate::error::Error;
use crate::status::{status, transport_error};
use crate::stream::Stream;
use bytes::{Bytes, BytesMut};
use prost::Message;
use proto::internal::ReadBlock;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;
use types::ErrorKind;

/// Maximum bytes read before a frame's length is known. It is small because bytes of the following frame may have to be
/// moved.
const FIRST_READ_BYTES: usize = 16 << 10;
/// Minimum frame size limit, which allows for an error message that is longer than the requested data.
const MAX_ERROR_BYTES: usize = 16 << 10;
/// Maximum stall in the middle of a frame. Servers send each frame in one piece, so a stall means a corrupt length or a
/// hung sender.
const FRAME_STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The UNIX socket of a server on this host, which is faster than TCP.
#[derive(Clone, Debug)]
pub struct LocalSocket {
    /// A path or "@name".
    address: String,
    /// The id that the server must present in its handshake, because servers on other hosts may listen at the same
    /// path.
    socket_id: u64,
}

/// A connection for block reads and writes, which it carries one after another. It is bound to the runtime on which it
/// was opened.
#[derive(Debug)]
pub struct BlockConnection {
    pub(super) address: String,
    pub(super) stream: Stream,
    pub(super) reader: FrameReader,
    /// The address at which the server leases blocks to clients on its host. Empty if it does not.
    lease_address: String,
    /// The id of the socket at `lease_address` if it also accepts block connections, otherwise 0.
    local_socket_id: u64,
    pub(super) supports_writes: bool,
    /// The call id of the most recent read or write.
    pub(super) last_call_id: u32,
    /// The number of unfinished requests, the last of which is `last_call_id`. It stays above 0 after a connection
    /// failure.
    pub(super) pending: u32,
    /// Whether a read's last data was returned, but its end has not been reported yet.
    has_ended: bool,
    /// Encoded frames and headers to send before the next data of a write.
    pub(super) out: BytesMut,
}

impl BlockConnection {
    /// Connects to `address`, a `host:port`, and authenticates, all before `deadline`. Returns `None` if the server
    /// does not support native block reads. Cancel-safe.
    ///
    /// Errors: the address is invalid or unreachable, the server rejects the handshake (its status is the source), or
    /// the deadline passes.
    pub async fn open(
        address: &str,
        login: impl Into<Login>,
        deadline: Instant,
    ) -> Result<Option<BlockConnection>, Error> {
        let login = login.into();
        let timed_out = |_| Error::Timeout { what: format!("connect to {address} as {:?}", login.identity.user) };
        let handshaken = login.connect(|login| connect_and_handshake(address, login, true));
        let handshaken = timeout_at(deadline, handshaken).await.map_err(timed_out)??;
        Ok(handshaken.and_then(|handshaken| BlockConnection::new(address, handshaken)))
    }

    /// Like [`BlockConnection::open`], but uses the UNIX socket returned by [`BlockConnection::local_socket`], which is
    /// cheaper than TCP. Also returns `None` if a different server is listening there.
    ///
    /// - `address`: the server's `host:port`, which the connection reports as its address.
    pub async fn open_local(
        socket: &LocalSocket,
        address: &str,
        login: impl Into<Login>,
        deadline: Instant,
    ) -> Result<Option<BlockConnection>, Error> {
        let login = login.into();
        let open = |login: Login| async move {
            let mut stream = Stream::Plain(login.dialer(address)?.connect_local(&socket.address).await?);
            let handshaken = handshake(&mut stream, &socket.address, Some(&login), true).await?;
            let handshaken = handshaken.filter(|(_, welcome)| welcome.near == socket.socket_id);
            Ok::<_, Error>(handshaken.map(|(input, welcome)| Handshaken { stream, input, welcome }))
        };
        let timed_out =
            |_| Error::Timeout { what: format!("connect to {} as {:?}", socket.address, login.identity.user) };
        let handshaken = timeout_at(deadline, login.connect(open)).await.map_err(timed_out)??;
        Ok(handshaken.and_then(|handshaken| BlockConnection::new(address, handshaken)))
    }

    fn new(address: &str, handshaken: Handshaken) -> Option<BlockConnection> {
        let Handshaken { stream, input, welcome } = handshaken;
        welcome.reads.then(|| BlockConnection {
            address: address.to_owned(),
            stream,
            reader: FrameReader::new(input, FIRST_READ_BYTES),
            lease_address: welcome.lends_at,
            local_socket_id: welcome.near,
            supports_writes: welcome.writes,
            last_call_id: NO_CALL,
            pending: 0,
            has_ended: false,
            out: BytesMut::new(),
        })
    }

    /// Returns the `host:port` for which the connection was opened.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the address for a [`crate::LeaseClient`] on the server's host, or an empty string if the server offers
    /// no leases.
    pub fn lease_address(&self) -> &str {
        &self.lease_address
    }

    /// Returns the socket that clients on the server's host can use with [`BlockConnection::open_local`], if there is
    /// one.
    pub fn local_socket(&self) -> Option<LocalSocket> {
        (self.local_socket_id > 0)
            .then(|| LocalSocket { address: self.lease_address.clone(), socket_id: self.local_socket_id })
    }

    /// Returns whether a new read or write can start. After a failure this is true only if the server reported the
    /// failure.
    pub fn is_idle(&self) -> bool {
        self.pending == 0
    }

    /// Releases the buffer memory that is needed only during a transfer.
    pub fn shrink_buffer(&mut self) {
        self.reader.shrink();
    }

    /// Sends a read request. [`BlockConnection::next`] returns the data. Panics unless the connection is idle. If the
    /// future is dropped before it completes, the connection never becomes idle again. Errors: UNAVAILABLE if the
    /// connection failed.
    pub async fn send_read(&mut self, request: &ReadBlock) -> Result<(), Status> {
        self.send_reads(std::slice::from_ref(request)).await
    }

    /// Like [`BlockConnection::send_read`], for up to a few hundred reads. The server responds in order, and
    /// [`BlockConnection::next`] returns `None` or the server's error at the end of each read.
    pub async fn send_reads(&mut self, requests: &[ReadBlock]) -> Result<(), Status> {
        self.begin(u32::try_from(requests.len()).expect("the number of reads fits u32"));
        let longest = requests.iter().map(|request| request.length).max().unwrap_or(0);
        let frame_bytes = usize::try_from(longest).unwrap_or(usize::MAX).saturating_add(64);
        self.reader.reserve_bytes = HEADER_BYTES + MAX_PART_BYTES.min(frame_bytes);
        // If the response is a single frame, nothing follows it, so it can be read in one call.
        let is_single_frame = requests.len() == 1 && frame_bytes <= MAX_PART_BYTES;
        self.reader.first_read_bytes = if is_single_frame { self.reader.reserve_bytes } else { FIRST_READ_BYTES };
        let mut out = BytesMut::new();
        for request in requests {
            self.last_call_id += 1;
            put(&mut out, Kind::Read, 0, self.last_call_id, &request.encode_to_vec());
        }
        write(&mut self.stream, &out, &[]).await.map_err(|error| self.connection_error(&error))
    }

    /// Marks the start of `count` reads or writes.
    pub(super) fn begin(&mut self, count: u32) {
        assert!(self.is_idle(), "the previous request must complete first");
        self.pending = count;
        self.has_ended = false;
        if u32::MAX - self.last_call_id < count {
            self.last_call_id = NO_CALL;
        }
    }

    /// Returns the next data of the current read, which is never empty and at most 1 MiB, or `None` at its end.
    /// Cancel-safe.
    ///
    /// Errors: the server's status, which ends only the current read; DATA_LOSS if the data was corrupted; UNAVAILABLE
    /// if the connection failed or the server is stopping.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if std::mem::take(&mut self.has_ended) {
            return Ok(None);
        }
        while self.pending > 0 {
            let (header, body) = self.receive().await?;
            let pending_before = self.pending;
            let data = self.handle_read_frame(header, body)?;
            if data.is_some() || self.pending < pending_before {
                return Ok(data);
            }
        }
        Ok(None)
    }

    /// Returns the next frame, before its final checksum verification. Cancel-safe.
    pub(super) async fn receive(&mut self) -> Result<(Header, Bytes), Status> {
        let limit = self.reader.reserve_bytes.max(MAX_ERROR_BYTES);
        loop {
            let buffered_before = self.reader.bytes.len();
            let next = match timeout(FRAME_STALL_TIMEOUT, self.reader.next(&mut self.stream, limit)).await {
                Ok(next) => next,
                Err(_) if buffered_before > 0 && buffered_before == self.reader.bytes.len() => {
                    Err(FrameError::Stalled.into())
                }
                Err(_) => continue,
            };
            return next.map_err(|error| match error {
                ReadError::Io(error) => self.connection_error(&error),
                ReadError::Frame(error) => self.corrupt_frame_error(error),
            });
        }
    }

    fn handle_read_frame(&mut self, header: Header, body: Bytes) -> Result<Option<Bytes>, Status> {
        let call = self.last_call_id - (self.pending - 1);
        if header.kind == Kind::Data && header.call == call {
            let is_last = header.number & LAST != 0;
            let count = if header.number & HIT != 0 { ReceivedBytes::count_hit } else { ReceivedBytes::count_miss };
            let (data, _) = header.into_data(body).map_err(|error| self.corrupt_frame_error(error))?;
            count(data.len() as u64);
            if is_last {
                self.pending -= 1;
                self.has_ended = !data.is_empty();
            }
            return Ok(Some(data).filter(|data| !data.is_empty()));
        }
        Err(self.error_from_frame(header, body))
    }

    /// Converts a frame other than the expected response to an error.
    pub(super) fn error_from_frame(&mut self, header: Header, body: Bytes) -> Status {
        let call = self.last_call_id - (self.pending - 1);
        match header.into_frame(body) {
            Ok(frame) if frame.kind == Kind::Fault => {
                if frame.call == call {
                    self.pending -= 1;
                }
                decode_fault(&frame)
            }
            Ok(frame) if frame.kind == Kind::Leave => {
                transport_error(ErrorKind::Unavailable, String::from_utf8_lossy(&frame.body))
            }
            Ok(frame) => self.corrupt_frame_error(FrameError::Place(frame.kind)),
            Err(error) => self.corrupt_frame_error(error),
        }
    }

    pub(super) fn connection_error(&self, error: &io::Error) -> Status {
        transport_error(ErrorKind::Unavailable, format!("the connection to {} failed: {error}", self.address))
    }

    pub(super) fn corrupt_frame_error(&self, error: FrameError) -> Status {
        status(ErrorKind::Corrupt, format!("invalid frame from {}: {error}", self.address))
    }
}
