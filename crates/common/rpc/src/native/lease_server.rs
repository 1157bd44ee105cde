//! The server side of short-circuit reads: leases descriptors of cached blocks over a UNIX socket.
//!
//! A lease ends on release, on disconnect, or after [`LEASE_DURATION`]. The block can then be evicted, but the
//! descriptor stays readable. The socket also accepts ordinary read and write connections.

use super::checksums::Checksums;
use super::server::{Caller, MAX_HELLO_BYTES, NativeService, accept_handshake, put_fault};
use super::wire::{FrameError, Kind, PREFACE, put, take};
use crate::clock::SystemEntropy;
use crate::server::{ACCEPT_RETRY_DELAY, Accepted, Core, Dispatcher, Opened, open_local};
use crate::status::status;
use crate::stream::Stream;
use bytes::BytesMut;
use futures::future::BoxFuture;
use prost::Message;
use proto::internal::{BorrowBlocks, FramesHello, LeasedRange, LentBlock, LentBlocks};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{SocketAddr, UnixListener as StdListener, UnixStream as StdStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::Status;
use types::{Entropy, ErrorKind, Principal};

/// Maximum blocks per request. The kernel passes at most 253 descriptors in one message.
pub const MAX_LEASES_PER_REQUEST: usize = 128;
/// The time after which a lease expires, in case its client hangs.
const LEASE_DURATION: Duration = Duration::from_secs(300);
/// Maximum leases per connection. Further ones are refused.
const MAX_LEASES_PER_CONNECTION: usize = 4096;
const MAX_CONNECTIONS: usize = 1024;
/// Maximum size of a request, which lists the blocks to lease and the leases to release.
const MAX_REQUEST_BYTES: usize = 64 << 10;

/// The blocks that a client asks to lease.
pub struct LeaseRequest {
    pub blocks: Vec<u64>,
    /// The issuer of each block's id, as far as the client has named them.
    pub issuers: Vec<u32>,
    /// Whether the client understands [`FdLease::pieces`]. Any other client may get only whole blocks.
    pub accepts_partial: bool,
}

/// A block file that is leased to a client.
pub struct FdLease {
    /// The descriptor to pass to the client. It must be read-only.
    pub file: OwnedFd,
    /// The checksums of the block, which starts at the start of the file.
    pub sums: Checksums,
    /// The bitmap of the pieces that the client may read, or `None` for the whole block. Piece 0 is the lowest bit of
    /// the first word.
    pub pieces: Option<Vec<u64>>,
    /// A guard that is dropped when the lease ends.
    pub hold: Box<dyn LeaseHolder>,
}

/// Keeps a block leased until it is dropped.
pub trait LeaseHolder: Send {
    /// Receives the client's reads so far. Never called for a client of an earlier release, which reports none.
    fn report(&mut self, _usage: LeaseUse) {}

    /// Receives one read of a partly cached block, before the [`LeaseHolder::report`] that includes it. The range comes
    /// from the client, and may lie outside the block.
    fn report_range(&mut self, _range: &LeasedRange) {}

    /// Returns the bytes of the block that were fetched and have not been read yet.
    fn unread_bytes(&self) -> u64 {
        0
    }
}

impl LeaseHolder for () {}

/// A client's reads of a leased block.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LeaseUse {
    pub bytes: u64,
    pub reads: u64,
}

/// Returns whether a file is on tmpfs. Reads of such a file never wait for a disk, but tmpfs rejects `RWF_NOWAIT`.
pub fn is_in_memory(file: impl AsFd) -> bool {
    rustix::fs::fstatfs(file).is_ok_and(|stats| stats.f_type == libc::TMPFS_MAGIC)
}

pub(super) type LeaseHandler =
    Box<dyn Fn(LeaseRequest, Arc<Principal>) -> BoxFuture<'static, Vec<Option<FdLease>>> + Send + Sync>;

pub(super) struct LeaseService {
    pub(super) socket: LeaseSocket,
    pub(super) handler: LeaseHandler,
}

/// A bound UNIX socket that is not serving yet.
#[derive(Debug)]
pub struct LeaseSocket {
    listener: StdListener,
    address: String,
    /// A random, non-zero id that identifies this socket, because servers on many hosts may listen at the same path.
    pub(super) id: u64,
    /// The socket file, which is removed on drop.
    path: Option<PathBuf>,
}

impl LeaseSocket {
    /// Binds `path`, replacing a stale socket that has no listener. With `None`, binds an abstract name, which is
    /// visible only in this network namespace and needs no shared file system. Blocks.
    pub fn bind(path: Option<&Path>) -> io::Result<LeaseSocket> {
        let (listener, address) = match path {
            Some(path) => (bind_path(path)?, path.to_string_lossy().into_owned()),
            None => {
                let name = format!("goosefs-{:032x}", SystemEntropy.next_u128());
                (StdListener::bind_addr(&SocketAddr::from_abstract_name(&name)?)?, format!("@{name}"))
            }
        };
        listener.set_nonblocking(true)?;
        let id = SystemEntropy.next_u64() | 1;
        Ok(LeaseSocket { listener, address, id, path: path.map(Path::to_owned) })
    }

    /// Returns the address advertised to clients: the path, or "@name".
    pub fn address(&self) -> &str {
        &self.address
    }
}

impl Drop for LeaseSocket {
    fn drop(&mut self) {
        if let Some(path) = &self.path {
            // If the removal fails, the next start replaces the socket.
            let _ = fs::remove_file(path);
        }
    }
}

fn bind_path(path: &Path) -> io::Result<StdListener> {
    let listener = match StdListener::bind(path) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse && StdStream::connect(path).is_err() => {
            fs::remove_file(path)?;
            StdListener::bind(path)?
        }
        bound => bound?,
    };
    // Allow all users to connect. Clients identify themselves in the handshake, as on every port.
    fs::set_permissions(path, Permissions::from_mode(0o666))?;
    Ok(listener)
}

/// Accepts connections until the server stops.
pub(crate) async fn serve(service: Arc<NativeService>, core: Core, dispatcher: Dispatcher) {
    let Some(lease_service) = &service.leases else { return };
    let listener = match lease_service.socket.listener.try_clone().and_then(UnixListener::from_std) {
        Ok(listener) => listener,
        Err(error) => return tracing::warn!(%error, "short-circuit reads are unavailable"),
    };
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            biased;
            _ = core.stopping.begun() => return,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, _)) => {
                let service = service.clone();
                let allows_leases = connections.len() < MAX_CONNECTIONS;
                connections.spawn(serve_connection(stream, service, allows_leases, core.clone(), dispatcher.clone()));
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept local connections; retrying");
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn serve_connection(
    stream: UnixStream,
    service: Arc<NativeService>,
    allows_leases: bool,
    core: Core,
    dispatcher: Dispatcher,
) -> Option<()> {
    let mut opened = open_local(OwnedFd::from(stream.into_std().ok()?).into(), &core).await?;
    let mut input = BytesMut::from(&opened.buffered[..]);
    if timeout(core.config.opening_timeout, is_block_connection(&mut opened.stream, &mut input)).await.ok()?.ok()? {
        // At the connection limit, just close. The client then falls back to TCP, where it gets an explanation.
        if !dispatcher.is_full() {
            let socket = opened.stream.into_socket().into_std().ok()?;
            let buffered = [PREFACE, &input].concat();
            dispatcher.dispatch(Accepted { socket, buffered, identity: opened.identity }).await;
        }
    } else if allows_leases {
        core.supervised(opened, |opened, core| serve_leases(opened, input, service, core)).await;
    }
    Some(())
}

async fn serve_leases(opened: Opened, mut input: BytesMut, service: Arc<NativeService>, core: Core) {
    let mut stream = opened.stream.into_socket();
    let handshake = accept_handshake(&mut stream, &mut input, &service, opened.identity);
    let Ok(Ok(Some(caller))) = timeout(core.config.opening_timeout, handshake).await else { return };
    let mut session = LeaseSession { stream, input, service, caller, last_lease_id: 0, leases: BTreeMap::new() };
    tokio::select! {
        biased;
        served = session.serve() => if let Err(error) = served {
            tracing::debug!(%error, "short-circuit connection closed");
        },
        _ = core.stopping.begun() => {}
    }
}

/// Returns whether the client's hello requests a block connection. The bytes that were read stay in `input`.
async fn is_block_connection(stream: &mut Stream, input: &mut BytesMut) -> io::Result<bool> {
    loop {
        match take(&mut input.clone(), MAX_HELLO_BYTES) {
            Ok(Some(frame)) => return Ok(FramesHello::decode(frame.body).is_ok_and(|hello| hello.reads)),
            Ok(None) if stream.read_buf(input).await? > 0 => {}
            Ok(None) | Err(_) => return Ok(false),
        }
    }
}

/// The state of one lease connection.
struct LeaseSession {
    /// A UNIX socket; see [`super::as_tcp`].
    stream: TcpStream,
    input: BytesMut,
    service: Arc<NativeService>,
    caller: Caller,
    /// The id of the most recent lease.
    last_lease_id: u64,
    /// The active leases with their start times, by id and therefore oldest first.
    leases: BTreeMap<u64, (Instant, Box<dyn LeaseHolder>)>,
}

impl LeaseSession {
    /// Serves requests until the client disconnects or sends an invalid frame.
    async fn serve(&mut self) -> io::Result<()> {
        loop {
            let frame = match take(&mut self.input, MAX_REQUEST_BYTES) {
                Ok(Some(frame)) if frame.kind == Kind::Borrow => frame,
                Ok(Some(frame)) => return Err(io::Error::other(FrameError::Place(frame.kind))),
                Ok(None) => {
                    if self.receive().await? == 0 {
                        return Ok(());
                    }
                    continue;
                }
                Err(error) => return Err(io::Error::other(error)),
            };
            let BorrowBlocks {
                blocks,
                returned,
                by_part,
                reports_reads,
                read_bytes,
                reads,
                held,
                accepts_partial,
                issuers,
                ranges,
            } = BorrowBlocks::decode(frame.body).map_err(io::Error::other)?;
            for range in &ranges {
                if let Some((_, holder)) = self.leases.get_mut(&range.lease) {
                    holder.report_range(range);
                }
            }
            let mut usages = read_bytes.into_iter().zip(reads).map(|(bytes, reads)| LeaseUse { bytes, reads });
            for lease_id in &returned {
                if let (Some((_, mut holder)), Some(usage)) = (self.leases.remove(lease_id), usages.next()) {
                    holder.report(usage);
                }
            }
            for report in held {
                if let Some((_, holder)) = self.leases.get_mut(&report.lease) {
                    holder.report(LeaseUse { bytes: report.read_bytes, reads: report.reads });
                }
            }
            if !blocks.is_empty() || accepts_partial {
                let request = LeaseRequest { blocks, issuers, accepts_partial };
                self.handle_lease_request(frame.call, request, by_part, reports_reads).await?;
            }
        }
    }

    /// Waits for data from the client, expiring old leases in the meantime.
    async fn receive(&mut self) -> io::Result<usize> {
        loop {
            let Some(expires_at) = self.leases.first_key_value().map(|(_, (since, _))| *since + LEASE_DURATION) else {
                return self.stream.read_buf(&mut self.input).await;
            };
            tokio::select! {
                biased;
                read = self.stream.read_buf(&mut self.input) => return read,
                () = sleep_until(expires_at) => drop(self.leases.pop_first()),
            }
        }
    }

    async fn handle_lease_request(
        &mut self,
        call: u32,
        request: LeaseRequest,
        by_part: bool,
        reports_reads: bool,
    ) -> io::Result<()> {
        let mut out = BytesMut::new();
        let mut leases = match self.open_leases(request).await {
            Ok(leases) => leases,
            Err(error) => {
                put_fault(&mut out, self.caller.version, call, &error);
                return self.stream.write_all(&out).await;
            }
        };
        if reports_reads {
            leases.iter_mut().flatten().for_each(|lease| lease.hold.report(LeaseUse::default()));
        }
        let mut files = Vec::new();
        let mut response = LentBlocks::default();
        for lease in leases {
            let Some(FdLease { file, sums: checksums, pieces, hold: holder }) =
                lease.filter(|_| self.leases.len() < MAX_LEASES_PER_CONNECTION)
            else {
                response.blocks.push(LentBlock::default());
                continue;
            };
            let unread_bytes = holder.unread_bytes();
            self.last_lease_id += 1;
            self.leases.insert(self.last_lease_id, (Instant::now(), holder));
            files.push(file);
            let length = checksums.bytes();
            let crcs = if by_part { checksums.crcs().to_vec() } else { checksums.covering(&(0..length)).crcs };
            let pieces = pieces.unwrap_or_default();
            response.blocks.push(LentBlock { loan: self.last_lease_id, length, crcs, unread_bytes, pieces });
        }
        put(&mut out, Kind::Lent, 0, call, &response.encode_to_vec());
        let sent = send_with_descriptors(&self.stream, &out, &files).await?;
        self.stream.write_all(&out[sent..]).await
    }

    async fn open_leases(&mut self, request: LeaseRequest) -> Result<Vec<Option<FdLease>>, Status> {
        let (Some(lease_service), Some(auth)) = (&self.service.leases, &self.service.auth) else {
            return Err(status(ErrorKind::Unimplemented, "this server does not offer short-circuit reads"));
        };
        let count = request.blocks.len();
        if count > MAX_LEASES_PER_REQUEST {
            let why = format!("{count} blocks in one lease request exceed the limit of {MAX_LEASES_PER_REQUEST}");
            return Err(status(ErrorKind::Invalid, why));
        }
        let principal = self.caller.block_principal(&auth.identify).await?;
        Ok((lease_service.handler)(request, principal).await)
    }
}

/// Sends the first part of `bytes` together with all descriptors. Returns the number of bytes sent.
async fn send_with_descriptors(stream: &TcpStream, bytes: &[u8], files: &[OwnedFd]) -> io::Result<usize> {
    let files: Vec<BorrowedFd<'_>> = files.iter().map(AsFd::as_fd).collect();
    let mut space = vec![MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_LEASES_PER_REQUEST))];
    let try_send = || {
        let mut control = SendAncillaryBuffer::new(&mut space);
        assert!(
            files.is_empty() || control.push(SendAncillaryMessage::ScmRights(&files)),
            "the control buffer holds all descriptors"
        );
        Ok(sendmsg(stream, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?)
    };
    stream.async_io(Interest::WRITABLE, try_send).await
}
