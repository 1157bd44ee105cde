//! A master's costs with a large fleet: a failover, the registrations after a restart, and the status of a large file.
//!
//! The workers are simulated: they only register with all masters and send heartbeats, and share one connection to each
//! master. The files are sparse, so they take no space.

use super::cluster::{MASTERS, TIMEOUT, client_config, settle, start_masters};
use super::{Figure, Setup, cpu, median, ms};
use anyhow::{Result, ensure};
use client::{FileSystem, MakeDirectory};
use futures::{StreamExt, TryStreamExt, stream};
use proto::internal::register_request::Part;
use proto::internal::worker_master_client::WorkerMasterClient;
use proto::internal::{
    BlockReport, Directory, HeartbeatRequest, HelloRequest, ProveRequest, RegisterBlocks, RegisterHead, RegisterRequest,
};
use rpc::{ClusterKey, Side, Transcript};
use std::time::{Duration, Instant};
use testkit::cluster::Cluster;
use tonic::Request;
use tonic::metadata::{Binary, MetadataValue};
use tonic::transport::Channel;
use types::{BlockId, ContainerId, GfsPath, Mode};

const WORKERS: u64 = 1_000;
/// The default block size.
const BLOCK_BYTES: u64 = 64 << 20;
const RUNS: usize = 3;
const CONCURRENT_REGISTRATIONS: usize = 64;
const STATUS_BLOCKS: [u64; 2] = [1_600, 16_000];
const STATUS_RUNS: usize = 51;
/// The version of the internal protocol.
const VERSION: u32 = 1;

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let status = Box::pin(measure_status(setup)).await?;
    let mut figures = Box::pin(measure_restarts(setup)).await?;
    figures.push(status);
    Ok(figures)
}

/// Worker `n` holds block `n` of every file.
async fn measure_restarts(setup: &Setup) -> Result<Vec<Figure>> {
    let files = (setup.files / WORKERS).max(1);
    let mut cluster = start_masters(setup.cluster("fleet", MASTERS)?)?;
    let fs = FileSystem::connect(client_config(&cluster)).await?;
    let containers = create_files(&cluster, &fs, &vec![WORKERS; usize::try_from(files)?]).await?;
    let blocks_of = |worker: u64| -> Vec<BlockId> { containers.iter().filter_map(|file| file.block(worker)).collect() };
    let mut heads: Vec<RegisterHead> = (0..WORKERS).map(head).collect();
    let leader = cluster.leader()?;
    for master in (0..MASTERS).map(|n| (leader + n) % MASTERS) {
        register_all(&cluster, master, &mut heads, &blocks_of).await?;
    }
    let mut failovers = Vec::new();
    let mut restarts = Vec::new();
    for run in 0..RUNS {
        let leader = cluster.leader()?;
        let began = Instant::now();
        cluster.masters[leader].kill9()?;
        wait_until_served(&fs, run).await?;
        failovers.push(began.elapsed());
        cluster.spawn_master(leader, &[])?;
        restarts.push(register_all(&cluster, leader, &mut heads, &blocks_of).await?);
    }
    let fleet = format!("{WORKERS} simulated workers of {files} blocks");
    Ok(vec![failover_figure(&fleet, &mut failovers), restart_figure(&fleet, files * WORKERS, median(&mut restarts))])
}

fn failover_figure(fleet: &str, times: &mut [Duration]) -> Figure {
    let p50 = median(times);
    let longest = times[RUNS - 1];
    let workload = format!("killed leader, {fleet}: until a change, all workers and a file's locations");
    let measured = format!("median {:.0} ms, longest {:.0} ms of {RUNS}", ms(p50), ms(longest));
    Figure::new(workload, measured).with_target("≤ 2 s", longest <= Duration::from_secs(2))
}

fn restart_figure(fleet: &str, blocks: u64, cost: RegistrationCost) -> Figure {
    let measured = format!(
        "{:.1} CPU-seconds in {:.1} s, {} bytes per block; median of {RUNS}",
        cost.cpu.as_secs_f64(),
        cost.elapsed.as_secs_f64(),
        cost.memory_bytes / blocks
    );
    Figure::new(format!("restarted master, {fleet}: all registrations"), measured)
        .with_target("≤ 1 CPU-second per million blocks", cost.cpu <= Duration::from_micros(blocks))
}

/// Compares two files that one worker has cached. The calls alternate, so that noise affects both alike.
async fn measure_status(setup: &Setup) -> Result<Figure> {
    let cluster = start_masters(setup.cluster("status", 1)?)?;
    let fs = FileSystem::connect(client_config(&cluster)).await?;
    let files = create_files(&cluster, &fs, &STATUS_BLOCKS).await?.into_iter().zip(STATUS_BLOCKS);
    let blocks: Vec<BlockId> = files.flat_map(|(file, count)| (0..count).filter_map(move |n| file.block(n))).collect();
    register_all(&cluster, 0, &mut [head(0)], &|_: u64| blocks.clone()).await?;
    let mut times: [Vec<Duration>; 2] = Default::default();
    for _ in 0..STATUS_RUNS {
        for (number, times) in times.iter_mut().enumerate() {
            let path = GfsPath::parse(&format!("/{number}"))?;
            let began = Instant::now();
            let status = fs.status(&path).await?;
            times.push(began.elapsed());
            let located = status.blocks.iter().filter(|block| !block.locations.is_empty()).count();
            ensure!(u64::try_from(located)? == STATUS_BLOCKS[number], "only {located} blocks of {path} are cached");
        }
    }
    let [small, large] = times.map(|mut times| ms(median(&mut times)));
    let workload = format!("status of a cached file of {} and of {} blocks", STATUS_BLOCKS[0], STATUS_BLOCKS[1]);
    let measured = format!("median {small:.1} ms and {large:.1} ms: {:.1}×", large / small);
    Ok(Figure::new(workload, measured).with_target("≤ 12×", large <= 12.0 * small))
}

/// Creates and loads the files `/0`, `/1` and so on, with these numbers of blocks.
async fn create_files(cluster: &Cluster, fs: &FileSystem, block_counts: &[u64]) -> Result<Vec<ContainerId>> {
    std::fs::create_dir_all(cluster.root_store())?;
    for (number, blocks) in block_counts.iter().enumerate() {
        std::fs::File::create(cluster.root_store().join(number.to_string()))?.set_len(blocks * BLOCK_BYTES)?;
    }
    let mut containers = Vec::new();
    for number in 0..block_counts.len() {
        containers.push(fs.status(&GfsPath::parse(&format!("/{number}"))?).await?.file.container());
    }
    Ok(containers)
}

/// Waits until the leader has made a change, lists every worker, and knows where every block of a file is.
async fn wait_until_served(fs: &FileSystem, run: usize) -> Result<()> {
    let options = MakeDirectory { recursive: true, allow_exists: true, mode: Mode::new(0o755) };
    fs.make_directory(&GfsPath::parse(&format!("/after-{run}"))?, options).await?;
    let (path, began) = (GfsPath::parse("/0")?, Instant::now());
    loop {
        let live = fs.worker_report().await?.iter().filter(|worker| worker.alive).count();
        let located = fs.status(&path).await?.blocks.iter().filter(|block| !block.locations.is_empty()).count();
        if [live, located] == [usize::try_from(WORKERS)?; 2] {
            return Ok(());
        }
        ensure!(began.elapsed() < TIMEOUT, "the leader knows {live} live workers and {located} blocks of {path}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn head(worker: u64) -> RegisterHead {
    let directory = Directory { tier_alias: "SSD".to_owned(), capacity_bytes: 1 << 40, ..Directory::default() };
    RegisterHead {
        identity: u128::from(worker + 1).to_be_bytes().to_vec().into(),
        host: format!("worker-{worker}.invalid"),
        rpc_port: 1,
        web_port: 2,
        directories: vec![directory],
        ..RegisterHead::default()
    }
}

/// A master's cost of all registrations, and of the heartbeats during them. Ordered by CPU time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RegistrationCost {
    cpu: Duration,
    elapsed: Duration,
    memory_bytes: u64,
}

/// Registers every worker with one master, and sends their heartbeats until it dies. The leader must be the first,
/// because it grants the sessions.
async fn register_all(
    cluster: &Cluster,
    master: usize,
    heads: &mut [RegisterHead],
    blocks_of: &impl Fn(u64) -> Vec<BlockId>,
) -> Result<RegistrationCost> {
    settle(cluster)?;
    let session = Session::open(cluster, master).await?;
    let pid = cluster.masters[master].process().pid();
    let cpu_before = cpu::of(pid)?;
    let memory_before = cpu::memory(pid)?;
    let began = Instant::now();
    let registrations = (0..).zip(heads).map(|(number, head)| session.register(head, blocks_of(number)));
    stream::iter(registrations).buffer_unordered(CONCURRENT_REGISTRATIONS).try_collect::<()>().await?;
    Ok(RegistrationCost {
        cpu: cpu::of(pid)? - cpu_before,
        elapsed: began.elapsed(),
        memory_bytes: cpu::memory(pid)?.saturating_sub(memory_before),
    })
}

/// An authenticated connection to a master's port for workers.
#[derive(Clone)]
struct Session {
    client: WorkerMasterClient<Channel>,
    id: MetadataValue<Binary>,
}

impl Session {
    async fn open(cluster: &Cluster, master: usize) -> Result<Session> {
        let address = format!("http://{}", cluster.masters[master].internal_addr());
        let mut client = WorkerMasterClient::new(Channel::from_shared(address)?.connect().await?);
        let challenge = Transcript::challenge();
        let hello = HelloRequest { version: VERSION, challenge: challenge.to_vec().into(), ..HelloRequest::default() };
        let response = client.hello(hello).await?.into_inner();
        let transcript = Transcript {
            versions: (VERSION, response.version),
            cluster: response.cluster.to_vec(),
            incarnation: response.incarnation,
            worker: challenge,
            master: Transcript::read_challenge(&response.challenge)?,
        };
        let proof = ClusterKey::load(&cluster.dir.join("secret.key"))?.token().prove(Side::Worker, &transcript);
        client.prove(ProveRequest { session: response.session.clone(), proof: proof.to_vec().into() }).await?;
        Ok(Session { client, id: MetadataValue::from_bytes(&response.session) })
    }

    async fn register(&self, head: &mut RegisterHead, blocks: Vec<BlockId>) -> Result<()> {
        let report = |block: BlockId| BlockReport {
            block: block.to_wire().cast_unsigned(),
            resident_bytes: BLOCK_BYTES,
            ..BlockReport::default()
        };
        let blocks = blocks.into_iter().map(report).collect();
        let parts = [Part::Head(head.clone()), Part::Blocks(RegisterBlocks { blocks })];
        let parts = tokio_stream::iter(parts.map(|part| RegisterRequest { part: Some(part) }));
        let response = self.client.clone().register(self.request(parts)).await?.into_inner();
        head.worker = response.worker;
        head.epoch = response.epoch;
        let interval = Duration::from_millis(response.heartbeat_interval_ms.into());
        tokio::spawn(self.clone().send_heartbeats(head.clone(), interval));
        Ok(())
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert_bin("goosefs-session-bin", self.id.clone());
        request
    }

    async fn send_heartbeats(mut self, head: RegisterHead, interval: Duration) {
        let RegisterHead { worker, epoch, directories, .. } = head;
        for sequence in 1.. {
            let directories = directories.clone();
            let request = self.request(HeartbeatRequest { worker, epoch, sequence, directories, ..Default::default() });
            if self.client.heartbeat(request).await.is_err() {
                return;
            }
            tokio::time::sleep(interval).await;
        }
    }
}
