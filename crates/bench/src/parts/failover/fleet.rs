//! The time until a new leader serves a large fleet. The workers are simulated: they only register with all masters and
//! send heartbeats, and share one connection to each master.
//!
//! Every file has a block on every worker, so the registrations dominate the set-up time.

use super::SECOND;
use crate::parts::group::{MASTERS, client_config, settle, start_masters};
use crate::parts::servers::TIMEOUT;
use crate::parts::{Figure, Setup, median, ms};
use anyhow::{Context, Result, ensure};
use client::{FileSystem, MakeDirectory};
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
use types::{ContainerId, GfsPath, Mode};

const WORKERS: u64 = 1_000;
/// The default block size.
const BLOCK_BYTES: u64 = 64 << 20;
const RUNS: usize = 3;
/// The version of the internal protocol.
const VERSION: u32 = 1;

/// Worker `n` holds block `n` of every file. The files are sparse, so they take no space.
pub async fn measure(setup: &Setup) -> Result<Figure> {
    let files = (setup.scale_files / WORKERS).max(1);
    let mut cluster = start_masters(&setup.binary, &setup.directory("fleet")?, MASTERS, None)?;
    let fs = FileSystem::connect(client_config(&cluster)).await?;
    let mut containers = Vec::new();
    std::fs::create_dir_all(cluster.root_store())?;
    for n in 0..files {
        std::fs::File::create(cluster.root_store().join(n.to_string()))?.set_len(WORKERS * BLOCK_BYTES)?;
    }
    for n in 0..files {
        containers.push(fs.status(&GfsPath::parse(&format!("/{n}"))?).await?.file.container());
    }
    let mut heads: Vec<RegisterHead> = (0..WORKERS).map(head).collect();
    let leader = cluster.leader()?;
    for master in (0..MASTERS).map(|n| (leader + n) % MASTERS) {
        register_all(&cluster, master, &mut heads, &containers).await?;
    }
    let mut times = Vec::new();
    for run in 0..RUNS {
        let (leader, began) = (cluster.leader()?, Instant::now());
        cluster.masters[leader].kill9()?;
        wait_until_served(&fs, run).await?;
        times.push(began.elapsed());
        if run + 1 < RUNS {
            cluster.spawn_master(leader, &[])?;
            register_all(&cluster, leader, &mut heads, &containers).await?;
        }
    }
    let (p50, longest) = (median(&mut times), times[RUNS - 1]);
    let workload = format!(
        "killed leader, {WORKERS} simulated workers of {files} blocks: until a change, all workers and a file's locations"
    );
    let measured = format!("median {:.0} ms, longest {:.0} ms of {RUNS}", ms(p50), ms(longest));
    Ok(Figure::new("failover", workload, measured).with_target("≤ 2 s", longest <= 2 * SECOND))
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

/// Registers every worker with one master, and sends their heartbeats until it dies. The leader must be the first,
/// because it grants the sessions.
async fn register_all(
    cluster: &Cluster,
    master: usize,
    heads: &mut [RegisterHead],
    containers: &[ContainerId],
) -> Result<()> {
    settle(cluster)?;
    let session = Session::open(cluster, master).await?;
    for (number, head) in (0..).zip(heads) {
        let report = |container: &ContainerId| {
            let block = container.block(number)?.to_wire().cast_unsigned();
            Some(BlockReport { block, resident_bytes: BLOCK_BYTES, unpersisted: false, is_extra: false })
        };
        let blocks = containers.iter().map(report).collect::<Option<_>>().context("the files have too many blocks")?;
        let parts = [Part::Head(head.clone()), Part::Blocks(RegisterBlocks { blocks })];
        let parts = tokio_stream::iter(parts.map(|part| RegisterRequest { part: Some(part) }));
        let response = session.client.clone().register(session.request(parts)).await?.into_inner();
        (head.worker, head.epoch) = (response.worker, response.epoch);
        let interval = Duration::from_millis(response.heartbeat_interval_ms.into());
        tokio::spawn(session.clone().send_heartbeats(head.clone(), interval));
    }
    Ok(())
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
