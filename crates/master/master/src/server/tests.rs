//! Tests of an in-process master with a real log, metastore and ports.

mod audits;
mod backup;
mod damage;
mod fsck;
mod fuzz;
mod large_files;
mod official_rpcs;
mod savings;

use super::leadership::ReplayProgress;
use super::*;
use master_shared::config::Metastore;
use meta::{CompleteFile, CreateFile, Done, Op, Remove};
use proto::internal::worker_master_client::WorkerMasterClient;
use proto::internal::{
    BlockReport, HeartbeatRequest, HeartbeatResponse, HelloRequest, HelloResponse, ProveRequest, RegisterBlocks,
    RegisterHead, RegisterRequest, register_request,
};
use rpc::{Side, SystemClock, SystemEntropy, Transcript};
use std::collections::BTreeSet;
use std::path::Path;
use std::task::{Context, Poll, Waker};
use std::time::Instant;
use tonic::Request;
use tonic::metadata::{Binary, MetadataValue};
use tonic::transport::Channel;
use types::{BlockId, ContainerId, GfsPath, LogIndex, Mode, Monotonic, Principal, SessionEpoch, WorkerId, WriteType};

/// Number of files that exist throughout the test.
const PERMANENT_FILES: usize = 10_000;
/// Number of files in each directory.
const FILES_PER_DIRECTORY: usize = 1_000;
/// One in this many files is completed. The others are still being written when they are deleted.
const COMPLETE_EVERY: usize = 10;
/// Number of concurrent requests.
const IN_FLIGHT: usize = 1_024;
/// Number of blocks in one report.
const BLOCKS_PER_REPORT: usize = 10_000;
const BLOCK_BYTES: u64 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(3600);

/// Returns the number of files that each round creates and deletes. The nightly run, which has more rounds, uses a
/// million.
fn files() -> usize {
    usize::try_from(testkit::rounds(20) * 5_000).expect("usize has 64 bits").clamp(10_000, 1_000_000)
}

impl Master {
    /// Returns the handle to the core, for tests of the code that is built on it.
    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }
}

fn config(dir: &Path) -> MasterConfig {
    MasterConfig {
        metastore: Metastore::Rocks,
        backup_dir: "/goosefs_backups".to_owned(),
        segment_bytes: 16 << 20,
        checkpoint_entries: 100_000,
        cache: store::CacheConfig::of_bytes(64 << 20),
        memory_budget_bytes: 256 << 20,
        request_timeout: Duration::from_secs(60),
        worker_timeout: Duration::from_secs(3600),
        ..MasterConfig::for_tests().below(dir)
    }
}

async fn start(config: &MasterConfig) -> Master {
    std::fs::create_dir_all(&config.root_ufs).expect("a root store");
    crate::format(config, &SystemEntropy, false).expect("empty directories");
    Master::start(config.clone(), Arc::new(SystemClock), Arc::new(SystemEntropy)).await.expect("a fresh master")
}

#[test]
fn startup_does_not_time_out_while_the_replay_progresses() {
    let at = |seconds| Monotonic(Duration::from_secs(seconds));
    let mut progress = ReplayProgress { applied: LogIndex(0), since: at(0) };
    assert!(!(1..=100).any(|n| progress.is_stalled(at(20 * n), LogIndex(n))), "a long replay is not a stall");
    assert!(!progress.is_stalled(at(2_030), LogIndex(100)));
    assert!(progress.is_stalled(at(2_031), LogIndex(100)));
}

/// A fake worker that only sends block reports.
struct Reporter {
    client: WorkerMasterClient<Channel>,
    session: MetadataValue<Binary>,
    id: WorkerId,
    epoch: SessionEpoch,
    sequence: u64,
    /// The containers that the master has told this worker to free.
    freed: BTreeSet<ContainerId>,
}

/// Returns a worker's hello request, and the challenge in it.
fn hello() -> (HelloRequest, rpc::Challenge) {
    let challenge = Transcript::challenge();
    let version = master_service::worker_master::VERSION;
    (HelloRequest { version, challenge: challenge.to_vec().into(), ..HelloRequest::default() }, challenge)
}

/// Returns the transcript that a worker signs for the master that answered its hello.
fn transcript(challenge: rpc::Challenge, response: &HelloResponse) -> Transcript {
    Transcript {
        versions: (master_service::worker_master::VERSION, response.version),
        cluster: response.cluster.to_vec(),
        incarnation: response.incarnation,
        worker: challenge,
        master: Transcript::read_challenge(&response.challenge).expect("a challenge"),
    }
}

impl Reporter {
    async fn join(master: &Master, key_file: &Path, blocks: Vec<BlockReport>) -> Reporter {
        let address = format!("http://{}", master.internal_addr());
        let mut client = WorkerMasterClient::connect(address).await.expect("the internal port");
        let token = ClusterKey::load(key_file).expect("the cluster's key").token();
        let (hello, challenge) = hello();
        let response = client.hello(hello).await.expect("a hello").into_inner();
        let proof = token.prove(Side::Worker, &transcript(challenge, &response)).to_vec().into();
        client.prove(ProveRequest { session: response.session.clone(), proof }).await.expect("the same key");
        let session = MetadataValue::from_bytes(&response.session);
        let head = RegisterHead {
            identity: vec![7; 16].into(),
            host: "worker".into(),
            rpc_port: 1,
            web_port: 2,
            ..RegisterHead::default()
        };
        let mut parts = vec![RegisterRequest { part: Some(register_request::Part::Head(head)) }];
        parts.extend(blocks.chunks(BLOCKS_PER_REPORT).map(|blocks| RegisterRequest {
            part: Some(register_request::Part::Blocks(RegisterBlocks { blocks: blocks.to_vec() })),
        }));
        let mut request = Request::new(tokio_stream::iter(parts));
        request.metadata_mut().insert_bin(master_service::worker_master::SESSION, session.clone());
        let response = client.register(request).await.expect("a registration").into_inner();
        let (id, epoch) = (WorkerId(response.worker), SessionEpoch(response.epoch));
        Reporter { client, session, id, epoch, sequence: 0, freed: BTreeSet::new() }
    }

    /// Sends one heartbeat. The blocks that it reports may be long out of date.
    async fn heartbeat(&mut self, added: &[BlockReport]) -> HeartbeatResponse {
        self.sequence += 1;
        let (worker, epoch, sequence) = (self.id.0, self.epoch.0, self.sequence);
        let heartbeat =
            HeartbeatRequest { worker, epoch, sequence, added: added.to_vec(), ..HeartbeatRequest::default() };
        let mut request = Request::new(heartbeat);
        request.metadata_mut().insert_bin(master_service::worker_master::SESSION, self.session.clone());
        let response = self.client.heartbeat(request).await.expect("a heartbeat").into_inner();
        assert!(!response.register, "the session is current");
        self.freed.extend(response.free.iter().copied().map(ContainerId));
        response
    }

    async fn report(&mut self, blocks: &[BlockReport]) {
        for blocks in blocks.chunks(BLOCKS_PER_REPORT) {
            self.heartbeat(blocks).await;
        }
    }
}

async fn submit(handle: &Handle, op: Op) -> Done {
    handle.submit(&Principal::system(), None, op).await.expect("the operation succeeds")
}

/// Creates single-block files below `top`, and returns their worker's block reports.
async fn create_files(master: &Master, top: &str, worker: Option<WorkerId>, count: usize) -> Vec<BlockReport> {
    let mut tasks = tokio::task::JoinSet::new();
    for first in 0..IN_FLIGHT.min(count) {
        let (handle, top) = (master.handle.clone(), top.to_owned());
        tasks.spawn(async move {
            let mut reports = Vec::new();
            for n in (first..count).step_by(IN_FLIGHT) {
                let path = GfsPath::parse(&format!("{top}/{}/{n}", n / FILES_PER_DIRECTORY)).expect("a path");
                let op = CreateFile {
                    path: path.clone(),
                    block_bytes: BLOCK_BYTES,
                    recursive: true,
                    mode: Mode::new(0o644),
                    write_type: Some(WriteType::MustCache),
                };
                let done = submit(&handle, Op::CreateFile(op)).await;
                let Done::Inode(inode) = done else { panic!("{done:?}") };
                let status = handle
                    .read(|read| meta::by_inode(read, inode))
                    .await
                    .expect("the master leads")
                    .expect("the file was just created");
                let container = status.spot.inode.container;
                let block = container.block(0).expect("a small index");
                if n.is_multiple_of(COMPLETE_EVERY) {
                    let op = CompleteFile {
                        path,
                        file: Some(container.file()),
                        length: 1,
                        checksum: None,
                        locations: worker.map(|worker| (block, vec![worker])).into_iter().collect(),
                        persist_after_ms: None,
                        force_persisted: false,
                    };
                    submit(&handle, Op::CompleteFile(op)).await;
                }
                reports.push(report(block));
            }
            reports
        });
    }
    let mut all: Vec<BlockReport> = tasks.join_all().await.into_iter().flatten().collect();
    all.sort_by_key(|report| report.block);
    all
}

fn report(block: BlockId) -> BlockReport {
    BlockReport { block: block.to_wire().cast_unsigned(), resident_bytes: 1, unpersisted: true, is_extra: false }
}

async fn remove(master: &Master, path: String) {
    let path = GfsPath::parse(&path).expect("a path");
    submit(&master.handle, Op::Remove(Remove { path, recursive: true, goosefs_only: false })).await;
}

#[test]
fn file_churn_leaks_no_block_locations() {
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let dir = tempfile::tempdir().expect("a directory");
        let config = config(dir.path());
        let master = start(&config).await;
        let shared = master.handle.shared.clone();
        let permanent = create_files(&master, "/standing", None, PERMANENT_FILES).await;
        let mut worker = Reporter::join(&master, &config.key_file, permanent).await;
        let start_bytes = shared.locations.memory_bytes();
        assert_eq!(shared.locations.count(), PERMANENT_FILES);
        let files = files();
        for round in 0..3 {
            let started_at = Instant::now();
            let top = format!("/churn-{round}");
            let reports = create_files(&master, &top, Some(worker.id), files).await;
            worker.report(&reports).await;
            assert_eq!(shared.locations.count(), PERMANENT_FILES + files, "every block is reported");

            // The worker keeps reporting the blocks while their files are deleted, like a worker that learns of the
            // deletes late.
            for (directory, blocks) in reports.chunks(FILES_PER_DIRECTORY).enumerate() {
                tokio::join!(remove(&master, format!("{top}/{directory}")), worker.heartbeat(blocks));
            }
            remove(&master, top).await;
            let deleted: BTreeSet<ContainerId> = reports
                .iter()
                .filter_map(|r| BlockId::from_wire(r.block.cast_signed()))
                .map(BlockId::container)
                .collect();
            while !deleted.is_subset(&worker.freed) {
                worker.heartbeat(&[]).await;
                assert!(started_at.elapsed() < TIMEOUT, "the worker is told to free {} of {files}", worker.freed.len());
            }
            // Deliver reports that were produced before the deletes.
            assert_eq!(shared.locations.count(), PERMANENT_FILES, "every file is gone");
            worker.report(&reports).await;
            while !worker.heartbeat(&[]).await.free.is_empty() {}

            shared.locations.check_invariants();
            assert_eq!(shared.locations.count(), PERMANENT_FILES, "no location reappeared");
            let bytes = shared.locations.memory_bytes();
            let drift = bytes.abs_diff(start_bytes) * 100;
            assert!(drift <= start_bytes * 2, "round {round}: {start_bytes} bytes before, {bytes} after");
        }
        let metrics = master_service::monitoring::values(&master.services);
        assert_eq!(metrics["Master.BlockLocationDrift"], 0.0);
        master.stop(Duration::from_secs(10)).await.expect("a clean stop");
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn uncontended_request_completes_on_the_calling_thread() {
    // The journal is in memory, because writes to a slow disk are left to the log thread.
    let dir = tempfile::tempdir_in("/dev/shm").expect("a directory in memory");
    let master = start(&config(dir.path())).await;
    let create = |n: usize| {
        let path = GfsPath::parse(&format!("/alone-{n}")).expect("a path");
        let op = meta::CreateDirectory { path, recursive: false, allow_exists: false, mode: Mode::new(0o755) };
        (Principal::system(), Op::CreateDirectory(op))
    };
    // A tick may be driving the core at that moment, so retry until one request is uncontended.
    let mut directories = 0..100_000;
    loop {
        let (caller, op) = create(directories.next().expect("an idle core answers an uncontended caller immediately"));
        let mut response = std::pin::pin!(master.handle.submit(&caller, None, op));
        if let Poll::Ready(done) = response.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            done.expect("a directory");
            break;
        }
        response.await.expect("a directory");
    }

    let handle = master.handle.clone();
    master.stop(Duration::from_secs(10)).await.expect("a clean stop");
    let (caller, op) = create(directories.next().expect("an unused directory number"));
    let error = handle.submit(&caller, None, op).await.expect_err("the master has stopped");
    assert!(matches!(error, Error::Stopping), "{error}");
}
