//! The leases of file descriptors from a worker on this host. `read` uses them for short-circuit reads.
//!
//! A lease is released when its last reader is dropped. The lease of a partly cached block has a bitmap of its readable
//! pieces. It is short-lived, because the block may grow.

pub(super) mod local_copy;
mod read;

pub(super) use read::ShortCircuitRead;

use super::ReadSpec;
use parking_lot::Mutex;
use proto::internal::{HeldLease, LeasedRange};
use rpc::{LeaseClient, LeaseUse, LeasedFile, Login, MAX_LEASES_PER_REQUEST, ReceivedBytes};
use std::collections::HashMap;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};
use types::BlockId;
use types::history::Issuer;

/// How long a refusal or a bitmap is used. The worker may have cached more of the block by then.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How long [`FdLease::linger`] keeps a lease, and how many leases it keeps at once. Each one holds a descriptor.
const LINGER_TIME: Duration = Duration::from_millis(250);
const LINGERING_MAX: usize = 64;
/// Reads of partly cached blocks are reported with every other message, or once there are this many.
const RANGES_PER_REPORT: usize = 256;
/// Maximum unreported reads, which fit one message. Further ones count only in the totals of their leases.
const UNREPORTED_RANGES_MAX: usize = 2048;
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

/// A block of one history. After the masters' state was put back, open readers of two files can have the same block id.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct LeaseKey {
    pub block: BlockId,
    pub issuer: Option<Issuer>,
}

#[derive(Default)]
struct LeaseTable {
    entries: HashMap<LeaseKey, LeaseEntry>,
    /// The leases of partly cached blocks. A reader may still hold one whose entry has been replaced.
    partial: Vec<Weak<FdLease>>,
    /// The blocks that readers wait for and that have not been requested yet.
    queued: Vec<LeaseKey>,
    /// Whether [`send_requests`] is running.
    has_request_task: bool,
    /// Whether [`expire_leases`] is running.
    has_expiry_task: bool,
}

enum LeaseEntry {
    /// The lease lasts while a reader holds it.
    Leased(Weak<FdLease>),
    /// The worker refused a lease at this time, or a reader needed a piece that its lease lacked.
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
    /// The reads of partly cached blocks that have not been reported yet, oldest first.
    ranges: Mutex<Vec<LeasedRange>>,
    linger_slots: Arc<Semaphore>,
}

/// A lease on the descriptor and checksums of one block file.
pub(crate) struct FdLease {
    connection: Arc<LeaseConnection>,
    key: LeaseKey,
    acquired: Instant,
    is_whole: bool,
    has_lingered: AtomicBool,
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
    fn new(connection: Arc<LeaseConnection>, key: LeaseKey, acquired: Instant, leased: LeasedFile) -> Arc<FdLease> {
        Arc::new(FdLease {
            connection,
            key,
            acquired,
            is_whole: leased.is_whole(),
            has_lingered: AtomicBool::new(false),
            reported_bytes: AtomicU64::new(0),
            unread_bytes: leased.unread_bytes,
            leased: Mutex::new(Some(Arc::new(leased))),
            usage: Mutex::default(),
            has_needed_disk: AtomicBool::new(false),
        })
    }

    pub(crate) fn block(&self) -> BlockId {
        self.key.block
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// Returns whether this lease still covers all of `block`, and all of its reads so far came from memory.
    pub(crate) fn reads_from_memory(&self, block: BlockId) -> bool {
        self.block() == block && self.is_whole && !self.has_needed_disk.load(Relaxed) && self.leased.lock().is_some()
    }

    /// Keeps the lease for a moment, so that the next readers of the block need no request. Only the first call has an
    /// effect, which keeps a busy block from staying leased for ever.
    pub(crate) fn linger(self: Arc<Self>) {
        if !self.has_lingered.swap(true, Relaxed)
            && let Ok(slot) = self.connection.linger_slots.clone().try_acquire_owned()
        {
            tokio::spawn(async move {
                sleep(LINGER_TIME).await;
                drop(self);
                drop(slot);
            });
        }
    }

    fn covers(&self, spec: &ReadSpec) -> bool {
        let range = spec.offset..spec.offset.saturating_add(spec.length);
        self.is_whole || self.leased.lock().as_ref().is_some_and(|leased| leased.covers(&range))
    }

    fn has_expired(&self, now: Instant) -> bool {
        now.duration_since(self.acquired) >= if self.is_whole { LEASE_LIFETIME } else { REFRESH_INTERVAL }
    }

    /// Queues the report of a finished read, if the block is partly cached.
    fn record_range(&self, range: Range<u64>, positioned: bool) {
        if !self.is_whole
            && let Some(leased) = self.leased()
        {
            let length = range.end - range.start;
            self.connection.record_range(LeasedRange { lease: leased.loan, offset: range.start, length, positioned });
        }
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
    /// Sends the queued reports and requests leases on `blocks`. Returns `None` if the request fails or times out.
    async fn request(&self, blocks: &[LeaseKey]) -> Option<Vec<Option<LeasedFile>>> {
        let call = async {
            let mut client = self.client.lock().await;
            if !client.is_idle() {
                return None;
            }
            self.send_reports(&mut client);
            let ids = blocks.iter().map(|key| key.block.to_wire().cast_unsigned()).collect();
            let issuers = blocks.iter().map(|key| Issuer::to_wire(key.issuer)).collect();
            let leased = client.acquire_partial(ids, issuers).await;
            self.send_reports(&mut client);
            leased
                .inspect_err(|status| tracing::debug!(why = status.message(), "short-circuit lease request failed"))
                .ok()
        };
        timeout(REQUEST_TIMEOUT, call).await.ok().flatten()
    }

    fn release(&self, id: u64, usage: LeaseUse) {
        self.released.lock().push((id, usage));
        self.try_send_reports();
    }

    fn record_range(&self, range: LeasedRange) {
        let mut ranges = self.ranges.lock();
        if ranges.len() < UNREPORTED_RANGES_MAX {
            ranges.push(range);
        }
        let is_due = ranges.len() >= RANGES_PER_REPORT;
        drop(ranges);
        if is_due {
            self.try_send_reports();
        }
    }

    fn try_send_reports(&self) {
        // If a request holds the lock, it sends the reports when it completes.
        if let Ok(mut client) = self.client.try_lock() {
            self.send_reports(&mut client);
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
        self.send_reports(&mut client);
    }

    fn send_reports(&self, client: &mut LeaseClient) {
        // The worker ignores the ranges of a released lease, so no release may be queued between the two steps.
        let mut released = self.released.lock();
        let mut ranges = self.ranges.lock();
        if !ranges.is_empty() && client.report_ranges(&ranges) {
            ranges.clear();
        }
        drop(ranges);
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
        let connection = LeaseConnection {
            client: tokio::sync::Mutex::new(client),
            released: Mutex::default(),
            ranges: Mutex::default(),
            linger_slots: Arc::new(Semaphore::new(LINGERING_MAX)),
        };
        Some(FdLeases { connection: Arc::new(connection), table: Arc::default() })
    }

    /// Requests leases on `blocks` without waiting.
    ///
    /// Cost: nothing for a block that is already leased, and otherwise one request per [`MAX_LEASES_PER_REQUEST`]
    /// blocks, which concurrent callers share.
    pub(super) fn request(&self, blocks: &[LeaseKey]) -> Vec<PendingLease> {
        let mut table = self.table.lock();
        let pending = blocks.iter().map(|block| table.look_up(*block)).collect();
        if !table.queued.is_empty() && !std::mem::replace(&mut table.has_request_task, true) {
            tokio::spawn(send_requests(self.connection.clone(), self.table.clone()));
        }
        pending
    }

    /// Returns a lease for each of `reads` that one covers completely. The others must go to the worker.
    pub(super) async fn acquire(&self, reads: &[&ReadSpec]) -> Vec<Option<Arc<FdLease>>> {
        let blocks: Vec<_> = reads.iter().map(|read| LeaseKey { block: read.block, issuer: read.issuer }).collect();
        let mut leases = Vec::with_capacity(reads.len());
        for (pending, read) in self.request(&blocks).into_iter().zip(reads) {
            let mut lease = match pending {
                PendingLease::Ready(lease) => lease,
                PendingLease::Waiting(receiver) => receiver.await.ok().flatten(),
            };
            if let Some(lacking) = lease.take_if(|lease| !lease.covers(read)) {
                self.record_miss(lacking).await;
            }
            leases.push(lease);
        }
        leases
    }

    /// Sends the next reads of the lease's block to the worker too, because they drive its prefetch. It also needs the
    /// earlier reads to size its first fetch, so this waits until it has their report.
    async fn record_miss(&self, lease: Arc<FdLease>) {
        let is_first_miss = self.table.lock().refuse(&lease);
        if is_first_miss && lease.usage.lock().reads > 0 {
            let connection = self.connection.clone();
            // A cancelled request would leave the connection unusable, so it gets a task of its own.
            tokio::spawn(async move { connection.request(&[]).await }).await.ok();
        }
    }

    /// Returns whether the connection has failed, so that no more leases can be acquired.
    pub(super) fn is_closed(&self) -> bool {
        self.connection.client.try_lock().is_ok_and(|client| !client.is_idle())
    }
}

impl LeaseTable {
    fn look_up(&mut self, block: LeaseKey) -> PendingLease {
        match self.entries.get(&block) {
            Some(LeaseEntry::Leased(lease)) => {
                if let Some(lease) =
                    lease.upgrade().filter(|lease| lease.is_whole || !lease.has_expired(Instant::now()))
                {
                    return PendingLease::Ready(Some(lease));
                }
            }
            Some(LeaseEntry::Refused(since)) if since.elapsed() < REFRESH_INTERVAL => return PendingLease::Ready(None),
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

    /// Replaces the entry of `lease` with a refusal. Returns false if it has been replaced already.
    fn refuse(&mut self, lease: &Arc<FdLease>) -> bool {
        let entry = self.entries.get(&lease.key);
        let is_current = matches!(entry, Some(LeaseEntry::Leased(current)) if current.as_ptr() == Arc::as_ptr(lease));
        if is_current {
            self.entries.insert(lease.key, LeaseEntry::Refused(Instant::now()));
        }
        is_current
    }

    /// Records the response to a request for `blocks` and wakes the waiters. `None` means that the request failed.
    fn record_response(
        &mut self,
        connection: &Arc<LeaseConnection>,
        blocks: &[LeaseKey],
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
            self.partial.extend(lease.iter().filter(|lease| !lease.is_whole).map(Arc::downgrade));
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
        let mut remains = |lease: &Weak<FdLease>| {
            let Some(lease) = lease.upgrade() else { return false };
            let is_expired = lease.has_expired(now);
            if is_expired {
                lease.release();
            } else if lease.is_whole {
                // The reads of a partly cached block are reported by their ranges.
                active.push(lease);
            }
            !is_expired
        };
        self.partial.retain(&mut remains);
        self.entries.retain(|_, entry| match entry {
            LeaseEntry::Leased(lease) => remains(lease),
            LeaseEntry::Refused(_) | LeaseEntry::Requested(_) => true,
        });
        if let Some(lease) = active.first() {
            lease.connection.report_usage(&active);
        }
        !active.is_empty() || !self.partial.is_empty()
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
        let blocks: Vec<LeaseKey> = {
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

#[cfg(test)]
mod tests;
