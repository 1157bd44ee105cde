//! The client side of short-circuit reads: leases block file descriptors from a server on the same host.

use super::checksums::Checksums;
use super::client::{decode_fault, handshake};
use super::lease_server::{LeaseUse, MAX_LEASES_PER_REQUEST, is_in_memory};
use super::wire::{Kind, NO_CALL, PIECE_BYTES, put, take};
use crate::auth::login::Login;
use crate::error::Error;
use crate::server::MAX_MESSAGE_BYTES;
use crate::status::status;
use bytes::BytesMut;
use prost::Message;
use proto::internal::{BorrowBlocks, HeldLease, LeasedRange, LentBlock, LentBlocks};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::OwnedFd;
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use types::ErrorKind;

const READ_BYTES: usize = 64 << 10;

/// A connection that leases block files, one request at a time. A lease lasts until it is released or the connection is
/// dropped. The connection is bound to the runtime on which it was opened.
#[derive(Debug)]
pub struct LeaseClient {
    address: String,
    /// A UNIX socket; see [`super::as_tcp`].
    stream: TcpStream,
    input: BytesMut,
    /// The buffer for one read.
    read_buffer: Vec<u8>,
    /// Received descriptors, in order.
    files: VecDeque<OwnedFd>,
    last_call_id: u32,
    /// Whether a request is in progress. It stays set after a connection failure.
    is_busy: bool,
}

/// A leased file that holds exactly one block.
#[derive(Debug)]
pub struct LeasedFile {
    /// The lease id, which is needed to release the lease.
    pub loan: u64,
    pub file: File,
    /// The result of [`is_in_memory`] for the file.
    pub is_in_memory: bool,
    /// The checksums of the whole file. The reader must verify the data against them.
    pub sums: Checksums,
    /// This many bytes were fetched and have not been read yet, so their first read is no hit.
    pub unread_bytes: u64,
    /// The bitmap of [`crate::FdLease::pieces`]. It is empty for a whole block.
    pieces: Vec<u64>,
}

impl LeasedFile {
    pub fn is_whole(&self) -> bool {
        self.pieces.is_empty()
    }

    /// Returns whether the lease allows a read of these bytes of the block. Bytes past its end are ignored.
    pub fn covers(&self, range: &Range<u64>) -> bool {
        let piece_bytes = PIECE_BYTES as u64;
        let word_bits = u64::from(u64::BITS);
        let has_piece = |piece: u64| {
            let word = usize::try_from(piece / word_bits).ok().and_then(|index| self.pieces.get(index));
            word.is_some_and(|word| word & (1 << (piece % word_bits)) != 0)
        };
        let end = range.end.min(self.sums.bytes());
        self.is_whole() || (range.start / piece_bytes..end.div_ceil(piece_bytes)).all(has_piece)
    }
}

impl LeaseClient {
    /// Connects to `address`, a path or "@name" advertised by a server, and authenticates, all before `deadline`.
    ///
    /// Errors: the socket is unreachable, as it is from any other host; the server rejects the handshake; the deadline
    /// passes.
    pub async fn open(address: &str, login: impl Into<Login>, deadline: Instant) -> Result<LeaseClient, Error> {
        let login = login.into();
        let open = |login: Login| async move {
            let mut stream = login.dialer(address)?.connect_local(address).await?;
            let ended = || Error::HandshakeEnded { address: address.to_owned() };
            let (input, _) = handshake(&mut stream, address, Some(&login), false).await?.ok_or_else(ended)?;
            let (read_buffer, files) = (vec![0; READ_BYTES], VecDeque::new());
            Ok(LeaseClient {
                address: address.to_owned(),
                stream,
                input,
                read_buffer,
                files,
                last_call_id: NO_CALL,
                is_busy: false,
            })
        };
        let timed_out = |_| Error::Timeout { what: format!("connect to {address} as {:?}", login.identity.user) };
        timeout_at(deadline, login.connect(open)).await.map_err(timed_out)?
    }

    /// Returns whether a new request can be sent. After a failure this is true only if the server reported the failure.
    pub fn is_idle(&self) -> bool {
        !self.is_busy
    }

    /// Leases up to [`MAX_LEASES_PER_REQUEST`] whole blocks. Returns `None` for each block that is not leased. Panics
    /// unless the connection is idle. If the future is dropped before it completes, the connection never becomes idle
    /// again.
    ///
    /// Errors: the server's status, or UNAVAILABLE if the connection failed.
    pub async fn acquire(&mut self, blocks: Vec<u64>) -> Result<Vec<Option<LeasedFile>>, Status> {
        self.request(blocks, Vec::new(), false).await
    }

    /// Like [`LeaseClient::acquire`], but also accepts partly cached blocks, whose reads the caller must report with
    /// [`LeaseClient::report_ranges`]. `issuers` has the issuer of each block's id.
    ///
    /// A request for no blocks waits until the server has processed all earlier reports. Send it only to a server that
    /// has leased a partly cached block, because servers before 0.7.0 do not respond to it.
    pub async fn acquire_partial(
        &mut self,
        blocks: Vec<u64>,
        issuers: Vec<u32>,
    ) -> Result<Vec<Option<LeasedFile>>, Status> {
        self.request(blocks, issuers, true).await
    }

    async fn request(
        &mut self,
        blocks: Vec<u64>,
        issuers: Vec<u32>,
        accepts_partial: bool,
    ) -> Result<Vec<Option<LeasedFile>>, Status> {
        assert!(!self.is_busy, "one request at a time");
        self.is_busy = true;
        self.last_call_id = self.last_call_id.checked_add(1).unwrap_or(NO_CALL + 1);
        let count = blocks.len();
        let request = BorrowBlocks {
            blocks,
            issuers,
            by_part: true,
            reports_reads: true,
            accepts_partial,
            ..BorrowBlocks::default()
        };
        let mut out = BytesMut::new();
        put(&mut out, Kind::Borrow, 0, self.last_call_id, &request.encode_to_vec());
        self.stream.write_all(&out).await.map_err(|error| self.connection_error(&error))?;
        let frame = loop {
            match take(&mut self.input, MAX_MESSAGE_BYTES) {
                Ok(Some(frame)) => break frame,
                Ok(None) => {}
                Err(error) => return Err(self.connection_error(&error)),
            }
            if self.receive().await.map_err(|error| self.connection_error(&error))? == 0 {
                return Err(self.connection_error(&io::Error::from(io::ErrorKind::UnexpectedEof)));
            }
        };
        if frame.call != self.last_call_id || !matches!(frame.kind, Kind::Lent | Kind::Fault) {
            return Err(self.connection_error(&"the server sent an unexpected frame"));
        }
        self.is_busy = false;
        if frame.kind == Kind::Fault {
            return Err(decode_fault(&frame));
        }
        let response = LentBlocks::decode(frame.body).map_err(|error| self.connection_error(&error))?;
        if response.blocks.len() != count {
            return Err(self.connection_error(&format!(
                "requested {count} blocks, but the response covers {}",
                response.blocks.len()
            )));
        }
        Ok(response.blocks.into_iter().map(|block| self.leased_file(block)).collect())
    }

    /// Pairs `block` with the next received descriptor. If the process reached its descriptor limit, the last
    /// descriptors are missing.
    fn leased_file(&mut self, block: LentBlock) -> Option<LeasedFile> {
        let LentBlock { loan: lease_id, length, crcs, unread_bytes, pieces } = block;
        let file = if lease_id == 0 { None } else { self.files.pop_front() }?;
        // Reject a file whose checksums do not cover its length.
        let checksums = Checksums::parse(length, crcs)?;
        Some(LeasedFile {
            loan: lease_id,
            is_in_memory: is_in_memory(&file),
            file: file.into(),
            sums: checksums,
            unread_bytes,
            pieces,
        })
    }

    /// Releases leases without blocking. Returns false if the message could not be sent, in which case the caller must
    /// retry.
    pub fn release(&mut self, leases: &[u64]) -> bool {
        self.release_with_usage(&leases.iter().map(|lease_id| (*lease_id, LeaseUse::default())).collect::<Vec<_>>())
    }

    /// Like [`LeaseClient::release`], but also reports the reads of each lease.
    pub fn release_with_usage(&mut self, leases: &[(u64, LeaseUse)]) -> bool {
        self.try_send(&BorrowBlocks {
            returned: leases.iter().map(|(lease_id, _)| *lease_id).collect(),
            read_bytes: leases.iter().map(|(_, usage)| usage.bytes).collect(),
            reads: leases.iter().map(|(_, usage)| usage.reads).collect(),
            ..BorrowBlocks::default()
        })
    }

    /// Reports all reads so far of leases that are still held. Returns false if the message could not be sent at once.
    pub fn report_usage(&mut self, held: Vec<HeldLease>) -> bool {
        self.try_send(&BorrowBlocks { held, ..BorrowBlocks::default() })
    }

    /// Reports reads of partly cached blocks, oldest first. Returns false if the message could not be sent at once.
    pub fn report_ranges(&mut self, ranges: &[LeasedRange]) -> bool {
        self.try_send(&BorrowBlocks { ranges: ranges.to_vec(), ..BorrowBlocks::default() })
    }

    fn try_send(&mut self, message: &BorrowBlocks) -> bool {
        if self.is_busy {
            return false;
        }
        let mut out = BytesMut::new();
        put(&mut out, Kind::Borrow, 0, NO_CALL, &message.encode_to_vec());
        match self.stream.try_write(&out) {
            Ok(sent) if sent == out.len() => true,
            Ok(_) => {
                // A partial frame was written, so the connection is unusable.
                self.is_busy = true;
                false
            }
            Err(_) => false,
        }
    }

    async fn receive(&mut self) -> io::Result<usize> {
        let stream = &self.stream;
        let read_buffer = &mut self.read_buffer;
        let files = &mut self.files;
        let try_receive = || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_LEASES_PER_REQUEST))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let received = recvmsg(stream, &mut [IoSliceMut::new(read_buffer)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
            for message in control.drain() {
                if let RecvAncillaryMessage::ScmRights(descriptors) = message {
                    files.extend(descriptors);
                }
            }
            Ok(received.bytes)
        };
        let count = stream.async_io(Interest::READABLE, try_receive).await?;
        self.input.extend_from_slice(&self.read_buffer[..count]);
        Ok(count)
    }

    fn connection_error(&self, why: &dyn std::fmt::Display) -> Status {
        status(ErrorKind::Unavailable, format!("the connection to {} failed: {why}", self.address))
    }
}
