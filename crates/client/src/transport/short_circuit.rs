//! Short-circuit reads from file descriptors leased by a worker on this host.
//!
//! Data is verified against its stored checksums. A lease is released when its last reader is dropped.

pub(super) mod local_copy;

use crate::units::{length_of, to_usize};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use proto::internal::HeldLease;
use rpc::{LeaseClient, LeaseUse, LeasedFile, Login, MAX_LEASES_PER_REQUEST, ReceivedBytes};
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{consume_budget, yield_now};
use tokio::time::{Instant, sleep, timeout};
use types::BlockId;

/// Long reads are split at piece boundaries, so that no piece is verified twice.
const PIECE_BYTES: u64 = rpc::wire::PIECE_BYTES as u64;
/// Maximum size of one read. Half as much stays in the CPU cache for the checksum, but the second system call costs
/// more than that saves.
const READ_BYTES_MAX: u64 = 1 << 20;
/// How long a refusal is remembered. The worker may have cached the whole block by then.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(1);
/// At this size, the table drops its refusals and released leases.
const ENTRIES_MAX: usize = 10_000;
/// Age at which a lease is released even if it is in use, because the worker revokes it after five minutes. A block
/// that is evicted after that would occupy disk space for as long as its descriptor is open here.
const LEASE_LIFETIME: Duration = Duration::from_secs(270);
/// Interval between checks for expired leases, and between reports of the reads of the others.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum leases in one report. The reads of further ones are reported later, at the latest with their release.
const REPORTED_LEASES_MAX: usize = 512;
/// Timeout of a lease request. The worker waits only for its disks and for one call to the master.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The leases from one worker. Concurrent readers of a block share one lease.
pub(super) struct FdLeases {
    connection: Arc<LeaseConnection>,
    table: Arc<Mutex<LeaseTable>>,
}

#[derive(Default)]
struct LeaseTable {
    entries: HashMap<BlockId, LeaseEntry>,
    /// The blocks that readers wait for and that have not been requested yet.
    queued: Vec<BlockId>,
    /// Whether [`send_requests`] is running.
    has_request_task: bool,
    /// Whether [`expire_leases`] is running.
    has_expiry_task: bool,
}

enum LeaseEntry {
    /// The lease lasts while a reader holds it.
    Leased(Weak<FdLease>),
    /// The worker refused a lease at this time.
    Refused(Instant),
    /// These readers wait for the worker's response.
    Requested(Vec<oneshot::Sender<Option<Arc<FdLease>>>>),
}

/// The outcome of a lease request: a lease, or `None` if it was refused. Holding it keeps the block leased.
pub(crate) enum PendingLease {
    Ready(Option<Arc<FdLease>>),
    Waiting(oneshot::Receiver<Option<Arc<FdLease>>>),
}

/// The connection to a worker's lease socket. Every lease holds it, because closing it revokes them all.
struct LeaseConnection {
    client: tokio::sync::Mutex<LeaseClient>,
    /// The ids and usage of released leases that have not been reported to the worker yet.
    released: Mutex<Vec<(u64, LeaseUse)>>,
}

/// A lease on the descriptor and checksums of one block file.
pub(crate) struct FdLease {
    connection: Arc<LeaseConnection>,
    block: BlockId,
    acquired: Instant,
    /// `None` once the lease is released.
    leased: Mutex<Option<Arc<LeasedFile>>>,
    /// The usage that is reported to the worker with the release.
    usage: Mutex<LeaseUse>,
    /// The bytes of `usage` at the last periodic report.
    reported_bytes: AtomicU64,
    /// See [`LeasedFile::unread_bytes`].
    unread_bytes: u64,
    /// Whether a read has missed the page cache.
    has_needed_disk: AtomicBool,
}

impl FdLease {
    fn new(connection: Arc<LeaseConnection>, block: BlockId, acquired: Instant, leased: LeasedFile) -> Arc<FdLease> {
        Arc::new(FdLease {
            connection,
            block,
            acquired,
            reported_bytes: AtomicU64::new(0),
            unread_bytes: leased.unread_bytes,
            leased: Mutex::new(Some(Arc::new(leased))),
            usage: Mutex::default(),
            has_needed_disk: AtomicBool::new(false),
        })
    }

    /// Returns whether this lease still covers `block`, and all of its reads so far came from memory.
    pub(crate) fn reads_from_memory(&self, block: BlockId) -> bool {
        self.block == block && !self.has_needed_disk.load(Relaxed) && self.leased.lock().is_some()
    }

    /// Counts bytes that a caller received, and the reads that began with them.
    fn record_use(&self, bytes: u64, reads: u64) {
        let mut usage = self.usage.lock();
        let missed_bytes = bytes.min(self.unread_bytes.saturating_sub(usage.bytes));
        ReceivedBytes::count_miss(missed_bytes);
        ReceivedBytes::count_hit(bytes - missed_bytes);
        usage.bytes += bytes;
        usage.reads += reads;
    }

    /// Returns all reads so far, if there have been any since the last call.
    fn take_report(&self) -> Option<HeldLease> {
        let lease = self.leased()?.loan;
        let LeaseUse { bytes, reads } = *self.usage.lock();
        (self.reported_bytes.swap(bytes, Relaxed) != bytes).then_some(HeldLease { lease, read_bytes: bytes, reads })
    }

    fn leased(&self) -> Option<Arc<LeasedFile>> {
        self.leased.lock().clone()
    }

    fn release(&self) {
        if let Some(leased) = self.leased.lock().take() {
            self.connection.release(leased.loan, *self.usage.lock());
        }
    }
}

impl LeaseConnection {
    /// Requests leases on `blocks`. Returns `None` if the request fails or times out.
    async fn request(&self, blocks: &[BlockId]) -> Option<Vec<Option<LeasedFile>>> {
        let call = async {
            let mut client = self.client.lock().await;
            if !client.is_idle() {
                return None;
            }
            let leased = client.acquire(blocks.iter().map(|block| block.to_wire().cast_unsigned()).collect()).await;
            self.send_releases(&mut client);
            leased
                .inspect_err(|status| tracing::debug!(why = status.message(), "short-circuit lease request failed"))
                .ok()
        };
        timeout(REQUEST_TIMEOUT, call).await.ok().flatten()
    }

    fn release(&self, id: u64, usage: LeaseUse) {
        self.released.lock().push((id, usage));
        // If a request holds the lock, it reports the release when it completes.
        if let Ok(mut client) = self.client.try_lock() {
            self.send_releases(&mut client);
        }
    }

    /// Reports the reads of held leases, so that a file that stays open appears in `goosefs top`.
    fn report_usage(&self, leases: &[Arc<FdLease>]) {
        let Ok(mut client) = self.client.try_lock() else { return };
        let held: Vec<_> = leases.iter().filter_map(|lease| lease.take_report()).take(REPORTED_LEASES_MAX).collect();
        if !held.is_empty() {
            // After a failure, the next report or the release includes these reads.
            client.report_usage(held);
        }
        self.send_releases(&mut client);
    }

    fn send_releases(&self, client: &mut LeaseClient) {
        let mut released = self.released.lock();
        if !released.is_empty() && client.release_with_usage(&released) {
            released.clear();
        }
    }
}

impl Drop for FdLease {
    fn drop(&mut self) {
        self.release();
    }
}

impl FdLeases {
    /// Connects to a lease socket. Returns `None` if it is unreachable, as it is from any other host.
    pub(super) async fn open(address: &str, login: &Login) -> Option<FdLeases> {
        let client = LeaseClient::open(address, login, Instant::now() + REQUEST_TIMEOUT).await;
        let client = client.inspect_err(|error| tracing::debug!(%error, "short-circuit reads are unavailable")).ok()?;
        let connection = LeaseConnection { client: tokio::sync::Mutex::new(client), released: Mutex::default() };
        Some(FdLeases { connection: Arc::new(connection), table: Arc::default() })
    }

    /// Requests leases on `blocks` without waiting.
    ///
    /// Cost: nothing for a block that is already leased, and otherwise one request per [`MAX_LEASES_PER_REQUEST`]
    /// blocks, which concurrent callers share.
    pub(super) fn request(&self, blocks: &[BlockId]) -> Vec<PendingLease> {
        let mut table = self.table.lock();
        let pending = blocks.iter().map(|block| table.look_up(*block)).collect();
        if !table.queued.is_empty() && !std::mem::replace(&mut table.has_request_task, true) {
            tokio::spawn(send_requests(self.connection.clone(), self.table.clone()));
        }
        pending
    }

    /// Like [`FdLeases::request`], but waits for the outcomes.
    pub(super) async fn acquire(&self, blocks: &[BlockId]) -> Vec<Option<Arc<FdLease>>> {
        let mut leases = Vec::with_capacity(blocks.len());
        for pending in self.request(blocks) {
            leases.push(match pending {
                PendingLease::Ready(lease) => lease,
                PendingLease::Waiting(receiver) => receiver.await.ok().flatten(),
            });
        }
        leases
    }

    /// Returns whether the connection has failed, so that no more leases can be acquired.
    pub(super) fn is_closed(&self) -> bool {
        self.connection.client.try_lock().is_ok_and(|client| !client.is_idle())
    }
}

impl LeaseTable {
    fn look_up(&mut self, block: BlockId) -> PendingLease {
        match self.entries.get(&block) {
            Some(LeaseEntry::Leased(lease)) => {
                if let Some(lease) = lease.upgrade() {
                    return PendingLease::Ready(Some(lease));
                }
            }
            Some(LeaseEntry::Refused(since)) if since.elapsed() < REFUSAL_LIFETIME => return PendingLease::Ready(None),
            Some(LeaseEntry::Requested(_) | LeaseEntry::Refused(_)) | None => {}
        }
        let (sender, receiver) = oneshot::channel();
        if let Some(LeaseEntry::Requested(waiters)) = self.entries.get_mut(&block) {
            waiters.push(sender);
        } else {
            self.entries.insert(block, LeaseEntry::Requested(vec![sender]));
            self.queued.push(block);
        }
        PendingLease::Waiting(receiver)
    }

    /// Records the response to a request for `blocks` and wakes the waiters. `None` means that the request failed.
    fn record_response(
        &mut self,
        connection: &Arc<LeaseConnection>,
        blocks: &[BlockId],
        response: Option<Vec<Option<LeasedFile>>>,
    ) {
        if self.entries.len() >= ENTRIES_MAX {
            self.entries.retain(|_, entry| match entry {
                LeaseEntry::Leased(lease) => lease.strong_count() > 0,
                LeaseEntry::Requested(_) => true,
                LeaseEntry::Refused(_) => false,
            });
        }
        let Some(files) = response else {
            // Dropping the senders wakes the waiters.
            blocks.iter().for_each(|block| drop(self.entries.remove(block)));
            return;
        };
        for (block, leased) in blocks.iter().zip(files) {
            let lease = leased.map(|leased| FdLease::new(connection.clone(), *block, Instant::now(), leased));
            let entry = match &lease {
                Some(lease) => LeaseEntry::Leased(Arc::downgrade(lease)),
                None => LeaseEntry::Refused(Instant::now()),
            };
            if let Some(LeaseEntry::Requested(waiters)) = self.entries.insert(*block, entry) {
                // A waiter may have been cancelled.
                waiters.into_iter().for_each(|sender| drop(sender.send(lease.clone())));
            }
        }
    }

    /// Releases the leases that have expired at `now`, and reports the reads of the others. Returns whether any remain.
    fn release_expired(&mut self, now: Instant) -> bool {
        let mut active = Vec::new();
        self.entries.retain(|_, entry| {
            let LeaseEntry::Leased(lease) = entry else { return true };
            let Some(lease) = lease.upgrade() else { return false };
            let is_expired = now.duration_since(lease.acquired) >= LEASE_LIFETIME;
            if is_expired {
                lease.release();
            } else {
                active.push(lease);
            }
            !is_expired
        });
        if let Some(lease) = active.first() {
            lease.connection.report_usage(&active);
        }
        !active.is_empty()
    }
}

/// Releases leases as they expire, until none remain.
async fn expire_leases(table: Weak<Mutex<LeaseTable>>) {
    loop {
        sleep(EXPIRY_INTERVAL).await;
        let Some(table) = table.upgrade() else { return };
        let mut table = table.lock();
        table.has_expiry_task = table.release_expired(Instant::now());
        if !table.has_expiry_task {
            return;
        }
    }
}

/// Requests the queued blocks in batches, until the queue is empty.
async fn send_requests(connection: Arc<LeaseConnection>, table: Arc<Mutex<LeaseTable>>) {
    loop {
        let blocks: Vec<BlockId> = {
            let mut table = table.lock();
            let count = table.queued.len().min(MAX_LEASES_PER_REQUEST);
            table.has_request_task = count > 0;
            table.queued.drain(..count).collect()
        };
        if blocks.is_empty() {
            return;
        }
        let response = connection.request(&blocks).await;
        let has_expiry_task = {
            let mut table = table.lock();
            table.record_response(&connection, &blocks, response);
            std::mem::replace(&mut table.has_expiry_task, true)
        };
        if !has_expiry_task {
            tokio::spawn(expire_leases(Arc::downgrade(&table)));
        }
    }
}

/// Reads one leased block.
pub(super) struct ShortCircuitRead {
    lease: Arc<FdLease>,
    /// The buffer of the last read. It is reused if the caller has dropped that data.
    spare_buffer: Bytes,
    has_read: bool,
}

impl ShortCircuitRead {
    pub(super) fn new(lease: Arc<FdLease>) -> ShortCircuitRead {
        ShortCircuitRead { lease, spare_buffer: Bytes::new(), has_read: false }
    }

    pub(super) fn lease(&self) -> &Arc<FdLease> {
        &self.lease
    }

    /// Returns whether the lease has expired, so that the caller must acquire a new one.
    pub(super) fn is_expired(&self) -> bool {
        self.lease.leased.lock().is_none()
    }

    /// Reads up to `bytes_max` bytes at `offset`, and at most [`READ_BYTES_MAX`]. The range is widened to checksum
    /// boundaries for verification. A read that must wait for the disk runs on a blocking thread.
    ///
    /// Errors: I/O errors, `InvalidData` for a checksum mismatch, and `NotConnected` if the lease has expired.
    pub(super) async fn read(&mut self, offset: u64, bytes_max: u64) -> io::Result<Bytes> {
        let data = self.read_uncounted(offset, bytes_max).await?;
        self.lease.record_use(length_of(&data), u64::from(!self.has_read));
        self.has_read = true;
        Ok(data)
    }

    async fn read_uncounted(&mut self, offset: u64, bytes_max: u64) -> io::Result<Bytes> {
        let leased = self.lease.leased().ok_or(io::ErrorKind::NotConnected)?;
        let read_limit = offset / PIECE_BYTES * PIECE_BYTES + READ_BYTES_MAX;
        let end = offset.saturating_add(bytes_max).min(leased.sums.bytes()).min(read_limit);
        if offset >= end {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let expected = leased.sums.covering(&(offset..end));
        let start = expected.range.start;
        let bytes = to_usize(expected.range.end - start);
        let mut buffer = std::mem::take(&mut self.spare_buffer).try_into_mut().unwrap_or_default();
        buffer.clear();
        let flags = if leased.is_in_memory { 0 } else { libc::RWF_NOWAIT };
        // An error recurs in the blocking read below, which reports it.
        let _ = read_into(&leased.file, &mut buffer, bytes, start, flags);
        if buffer.len() < bytes {
            self.lease.has_needed_disk.store(true, Relaxed);
            let leased = leased.clone();
            let read_rest = move || {
                if bytes >= to_usize(READ_BYTES_MAX / 2) {
                    advise_sequential(&leased.file);
                }
                while buffer.len() < bytes {
                    if read_into(&leased.file, &mut buffer, bytes, start, 0)? == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                }
                io::Result::Ok(buffer)
            };
            buffer = tokio::task::spawn_blocking(read_rest).await.map_err(io::Error::other)??;
        }
        expected.verify(&buffer).map_err(|_| io::ErrorKind::InvalidData)?;
        let whole = buffer.freeze();
        let data = whole.slice(to_usize(offset - start)..to_usize(end - start));
        // Only large buffers are reused, because a small result would pin all of a large one. Both branches can yield,
        // so that a reader that never waits does not monopolise its thread.
        if bytes > to_usize(READ_BYTES_MAX / 4) {
            self.spare_buffer = whole;
            yield_now().await;
        } else {
            consume_budget().await;
        }
        Ok(data)
    }
}

/// Doubles the kernel's read-ahead for a scan of a file that is not in the page cache.
fn advise_sequential(file: &File) {
    // SAFETY: the call takes no pointer, and the descriptor is open.
    unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_SEQUENTIAL) };
}

/// Continues to fill `buffer` with the `bytes` bytes of the file at `start`. Returns the number of bytes appended.
fn read_into(file: &File, buffer: &mut BytesMut, bytes: usize, start: u64, flags: i32) -> io::Result<usize> {
    let filled = buffer.len();
    rpc::reserve_for_read(buffer, bytes - filled);
    let spare = &mut buffer.spare_capacity_mut()[..bytes - filled];
    let vector = libc::iovec { iov_base: spare.as_mut_ptr().cast(), iov_len: spare.len() };
    let offset = libc::off_t::try_from(start).map_err(io::Error::other)?
        + libc::off_t::try_from(filled).map_err(io::Error::other)?;
    // SAFETY: `vector` points to spare capacity of `buffer`, which outlives the call and is not read before it.
    let read = unsafe { libc::preadv2(file.as_raw_fd(), &raw const vector, 1, offset, flags) };
    let Ok(read) = usize::try_from(read) else { return Err(io::Error::last_os_error()) };
    // SAFETY: the kernel has initialised `read` more bytes.
    unsafe { buffer.set_len(filled + read) };
    Ok(read)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rpc::{
        AuthType, Channels, Groups, Identify, Identity, IdentityRules, Impersonation, LeaseSocket, NativeService,
        Routes, Server, ServerConfig, SystemClock,
    };
    use std::path::Path;
    use testkit::eventually_async;
    use types::ContainerId;

    const TIMEOUT: Duration = Duration::from_secs(20);

    /// Counts this process's descriptors of `path`.
    fn open_count(path: &Path) -> usize {
        let open =
            std::fs::read_dir("/proc/self/fd").expect("Linux").filter_map(|entry| entry.ok()?.path().read_link().ok());
        open.filter(|target| target == path).count()
    }

    #[tokio::test]
    async fn an_expired_lease_closes_its_descriptor() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().canonicalize().expect("the directory exists").join("block");
        std::fs::write(&path, b"data").expect("written");
        let rules = IdentityRules { auth: AuthType::Simple, nosasl_user: "guest".to_owned(), strict_channel: false };
        let identify = Identify::new(rules, Channels::in_memory(), Groups::system(Arc::new(SystemClock)));
        let (socket, block_path) = (LeaseSocket::bind(None).expect("a free name"), path.clone());
        let address = socket.address().to_owned();
        let service = NativeService::new(identify, Impersonation::none());
        let service =
            service.with_reads(|_, _, _| Box::pin(futures::stream::empty())).with_leases(socket, move |blocks, _| {
                let lease = || rpc::FdLease {
                    file: File::open(&block_path).expect("the file exists").into(),
                    sums: rpc::Checksums::of(b"data"),
                    hold: Box::new(()),
                };
                let leases = blocks.iter().map(|_| Some(lease())).collect();
                async move { leases }
            });
        let server = Server::bind("127.0.0.1:0", ServerConfig::default()).expect("a free port").with_native(service);
        let _running = server.serve(|_| Routes::new()).expect("threads");

        let identity = Identity { user: "ann".to_owned(), auth: AuthType::Simple, acting_as: None };
        let leases = FdLeases::open(&address, &identity.into()).await.expect("the socket is on this host");
        let block = ContainerId(7).block(0).expect("a small index");
        let lease = leases.acquire(&[block]).await.pop().flatten().expect("a lease");
        let mut read = ShortCircuitRead::new(lease.clone());
        assert_eq!(read.read(0, 4).await.expect("read"), &b"data"[..]);
        assert!(leases.table.lock().release_expired(lease.acquired + LEASE_LIFETIME / 2) && !read.is_expired());
        assert!(!leases.table.lock().release_expired(lease.acquired + LEASE_LIFETIME) && read.is_expired());
        eventually_async(TIMEOUT, || async { open_count(&path) == 0 }).await;
        let again = leases.acquire(&[block]).await.pop().flatten().expect("a second lease");
        assert_eq!(ShortCircuitRead::new(again).read(0, 4).await.expect("read"), &b"data"[..]);
    }
}
