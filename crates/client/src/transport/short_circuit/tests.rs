//! Tests of the lease table against a server that leases one file.

use super::*;
use bytes::Bytes;
use rpc::{
    AuthType, Channels, Groups, Identify, Identity, IdentityRules, Impersonation, LeaseHolder, LeaseRequest,
    LeaseSocket, NativeService, Routes, Running, Server, ServerConfig, SystemClock,
};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use tempfile::TempDir;
use testkit::eventually_async;
use types::ContainerId;

const TIMEOUT: Duration = Duration::from_secs(20);
const PIECE: u64 = rpc::wire::PIECE_BYTES as u64;

/// What the server has seen.
#[derive(Default)]
struct Log {
    leases: usize,
    ranges: Vec<Range<u64>>,
    positioned_reads: usize,
}

struct Holder(Arc<Mutex<Log>>);

impl LeaseHolder for Holder {
    fn report_range(&mut self, range: &LeasedRange) {
        let mut log = self.0.lock();
        log.ranges.push(range.offset..range.offset + range.length);
        log.positioned_reads += usize::from(range.positioned);
    }
}

struct Fixture {
    leases: FdLeases,
    log: Arc<Mutex<Log>>,
    path: PathBuf,
    _server: Running,
    _dir: TempDir,
}

impl Fixture {
    /// Starts a server that leases a block of three pieces with the bitmap `pieces`.
    async fn start(pieces: Option<Vec<u64>>) -> Fixture {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().canonicalize().expect("the directory exists").join("block");
        let content = b"data".repeat(3 * rpc::wire::PIECE_BYTES / 4);
        std::fs::write(&path, &content).expect("written");
        let rules = IdentityRules { auth: AuthType::Simple, nosasl_user: "guest".to_owned(), strict_channel: false };
        let identify = Identify::new(rules, Channels::in_memory(), Groups::system(Arc::new(SystemClock)));
        let socket = LeaseSocket::bind(None).expect("a free name");
        let address = socket.address().to_owned();
        let log = Arc::<Mutex<Log>>::default();
        let server_log = log.clone();
        let block_path = path.clone();
        let grant = move |request: LeaseRequest, _| {
            server_log.lock().leases += request.blocks.len();
            let lease = || rpc::FdLease {
                file: File::open(&block_path).expect("the file exists").into(),
                sums: rpc::Checksums::of(&content),
                pieces: pieces.clone(),
                hold: Box::new(Holder(server_log.clone())),
            };
            std::future::ready(request.blocks.iter().map(|_| Some(lease())).collect())
        };
        let service = NativeService::new(identify, Impersonation::none());
        let service = service.with_reads(|_, _, _| Box::pin(futures::stream::empty())).with_leases(socket, grant);
        let server = Server::bind("127.0.0.1:0", ServerConfig::default()).expect("a free port").with_native(service);
        let server = server.serve(|_| Routes::new()).expect("threads");
        let identity = Identity { user: "ann".to_owned(), auth: AuthType::Simple, acting_as: None };
        let leases = FdLeases::open(&address, &identity.into()).await.expect("the socket is on this host");
        Fixture { leases, log, path, _server: server, _dir: dir }
    }

    async fn acquire(&self, offset: u64) -> Option<Arc<FdLease>> {
        self.leases.acquire(&[&four_bytes_at(offset)]).await.pop().flatten()
    }

    /// Counts this process's descriptors of the block file.
    fn open_count(&self) -> usize {
        let descriptors = std::fs::read_dir("/proc/self/fd").expect("Linux");
        descriptors
            .filter_map(|entry| entry.ok()?.path().read_link().ok())
            .filter(|target| *target == self.path)
            .count()
    }
}

fn four_bytes_at(offset: u64) -> ReadSpec {
    ReadSpec {
        issuer: None,
        block: ContainerId(7).block(0).expect("a small index"),
        offset,
        length: 4,
        chunk_bytes: 4,
        bypasses_cache: false,
        may_lease: true,
        grant: Bytes::new(),
        prefetch_window: None,
    }
}

async fn read(lease: &Arc<FdLease>, offset: u64) {
    assert_eq!(ShortCircuitRead::new(lease.clone(), true).read(offset, 4).await.expect("read"), &b"data"[..]);
}

/// Stops the clock, also while the runtime waits for the server. The result must be kept for that long.
fn freeze_time() -> std::sync::mpsc::Sender<()> {
    tokio::time::pause();
    let (sender, receiver) = std::sync::mpsc::channel();
    // A paused clock does not advance by itself while a blocking task runs.
    tokio::task::spawn_blocking(move || receiver.recv());
    sender
}

#[tokio::test]
async fn an_expired_lease_closes_its_descriptor() {
    let fixture = Fixture::start(None).await;
    let lease = fixture.acquire(0).await.expect("a lease");
    let reading = ShortCircuitRead::new(lease.clone(), true);
    read(&lease, 0).await;
    assert!(fixture.leases.table.lock().release_expired(lease.acquired + LEASE_LIFETIME / 2) && !reading.is_expired());
    assert!(!fixture.leases.table.lock().release_expired(lease.acquired + LEASE_LIFETIME) && reading.is_expired());
    eventually_async(TIMEOUT, || async { fixture.open_count() == 0 }).await;
    read(&fixture.acquire(0).await.expect("a second lease"), 0).await;
}

#[tokio::test]
async fn after_a_missing_piece_the_worker_has_the_earlier_reads_and_gets_no_lease_request_for_a_second() {
    let fixture = Fixture::start(Some(vec![0b101])).await;
    let _frozen = freeze_time();
    let lease = fixture.acquire(0).await.expect("the first piece is cached");
    read(&lease, 0).await;
    read(&lease, 2 * PIECE).await;
    assert!(fixture.acquire(PIECE - 2).await.is_none(), "the range ends in the missing piece");
    assert_eq!(fixture.log.lock().ranges, [0..4, 2 * PIECE..2 * PIECE + 4]);
    assert!(fixture.acquire(PIECE).await.is_none() && fixture.acquire(0).await.is_none());
    assert_eq!(fixture.log.lock().leases, 1);
    tokio::time::advance(REFRESH_INTERVAL).await;
    assert!(fixture.acquire(0).await.is_some());
    assert_eq!(fixture.log.lock().leases, 2);
    fixture.leases.table.lock().release_expired(Instant::now());
    assert!(lease.leased().is_none(), "a replaced lease expires too");
}

#[tokio::test]
async fn a_read_that_ends_at_damage_is_counted_but_is_no_part_of_a_scan() {
    let fixture = Fixture::start(Some(vec![0b011])).await;
    let _frozen = freeze_time();
    let lease = fixture.acquire(0).await.expect("the first piece is cached");
    read(&lease, 0).await;
    let block = File::options().write(true).open(&fixture.path).expect("the file exists");
    block.write_all_at(b"damage", PIECE).expect("written");
    let mut reading = ShortCircuitRead::new(lease.clone(), true);
    reading.read(0, PIECE).await.expect("the first piece is intact");
    reading.read(PIECE, PIECE).await.expect_err("the second piece is damaged");
    drop(reading);
    assert!(fixture.acquire(2 * PIECE).await.is_none(), "a miss sends the reports");
    let log = fixture.log.lock();
    assert_eq!(log.ranges, [0..4, 0..PIECE]);
    assert_eq!(log.positioned_reads, 1);
}

#[tokio::test]
async fn a_missing_range_of_a_batch_does_not_affect_the_others() {
    let fixture = Fixture::start(Some(vec![0b101])).await;
    let reads = [0, PIECE, 2 * PIECE].map(four_bytes_at);
    let leases = fixture.leases.acquire(&reads.each_ref()).await;
    assert_eq!(Vec::from_iter(leases.iter().map(Option::is_some)), [true, false, true]);
    assert_eq!(fixture.log.lock().leases, 1);
}

#[tokio::test]
async fn a_bitmap_is_shared_for_a_second() {
    let fixture = Fixture::start(Some(vec![0b001])).await;
    let _frozen = freeze_time();
    let first = fixture.acquire(0).await.expect("a lease");
    assert!(fixture.acquire(4).await.is_some_and(|shared| Arc::ptr_eq(&shared, &first)));
    tokio::time::advance(REFRESH_INTERVAL).await;
    assert!(fixture.acquire(4).await.is_some_and(|renewed| !Arc::ptr_eq(&renewed, &first)));
}

#[tokio::test]
async fn a_lingering_lease_serves_later_readers_and_then_ends() {
    let fixture = Fixture::start(None).await;
    let frozen = freeze_time();
    for _ in 0..3 {
        fixture.acquire(0).await.expect("a lease").linger();
    }
    assert_eq!(fixture.log.lock().leases, 1);
    tokio::time::resume();
    drop(frozen);
    eventually_async(TIMEOUT, || async { fixture.open_count() == 0 }).await;
}
