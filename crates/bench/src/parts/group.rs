//! Replication cost with three masters on one machine.
//!
//! The latency baseline is three concurrent bare appends, of which the slowest counts.

use super::metadata::{BareAppends, IN_FLIGHT, create, create_one, path};
use super::servers::{self, master_metrics, official_config};
use super::{Figure, Setup, cpu, failover, float, median, ms, quantile, us_each};
use anyhow::{Context, Result};
use client::{ClientConfig, FileSystem, WriteOptions};
use goosefs_sdk::client::MasterClient;
use goosefs_sdk::config::GoosefsConfig;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use testkit::cluster::{Cluster, Node};
use testkit::netns::Lan;
use types::{GfsPath, WriteType};

pub const MASTERS: usize = 3;
const SERIAL_CREATES: u64 = 2_000;
/// The number of files in each tree that is created concurrently.
const TREE_FILES: u64 = 25_000;
const TREES: [&str; 4] = ["many-1", "many-2", "many-3", "many-4"];
/// A tree whose file paths are about 64 bytes long.
const LONG_TREE: &str = "sixty-four/bytes/when/prefix/and/suffix/are/all/added";

/// Formats and starts `count` masters, which are the nodes of `lan` if one is given. The worker is not started.
pub fn start_masters(binary: &Path, dir: &Path, count: usize, lan: Option<Lan>) -> Result<Cluster> {
    let mut cluster = Cluster::new(binary, dir, count, 1)?;
    if let Some(lan) = lan {
        cluster = cluster.on_lan(lan);
    }
    cluster.timeout = servers::TIMEOUT;
    cluster.format()?;
    (0..count).try_for_each(|n| cluster.spawn_master(n, &[]))?;
    cluster.leader()?;
    Ok(cluster)
}

/// Waits until every master has applied the entries that the leader has applied now.
pub fn settle(cluster: &Cluster) -> Result<()> {
    Ok(cluster.wait_caught_up(0..cluster.masters.len())?)
}

/// Returns the configuration of a native client for a cluster with one worker.
pub fn client_config(cluster: &Cluster) -> ClientConfig {
    ClientConfig { replicas: 1, replicas_min: 1, ..servers::native_config(cluster) }
}

fn masters_cpu(cluster: &Cluster) -> Result<Duration> {
    cluster.masters.iter().map(|master| cpu::of(master.process().pid())).sum()
}

fn written_bytes(master: &Node) -> Result<u64> {
    cpu::written(master.process().pid())
}

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    let masters = start_masters(&setup.binary, &setup.directory("three")?, MASTERS, None)?;
    let leader = &masters.masters[masters.leader()?];
    let master = Arc::new(MasterClient::connect(&official_config(leader)).await?);
    // Measure the serial client first, because the leader's quantiles cover all calls since it started.
    create(&master, "warm-up", SERIAL_CREATES / 10, 1).await?;
    figures.extend(serial_creates(setup, &masters, leader).await?);
    let single = start_masters(&setup.binary, &setup.directory("one")?, 1, None)?;
    let mut one = ConcurrentCreates::new(&single).await?;
    let mut three = ConcurrentCreates::new(&masters).await?;
    // Alternate, because the machine's speed varies over time.
    for tree in TREES {
        one.create(tree).await?;
        three.create(tree).await?;
    }
    let (single_cpu, group_cpu) = (one.cpu_us(), three.cpu_us());
    let ratio = group_cpu / single_cpu;
    let (rate, batch) = (float(three.created) / three.took.as_secs_f64(), float(three.created) / three.batches);
    figures.push(
        Figure::new(
            "replication",
            format!("durable create, {IN_FLIGHT} in flight: CPU per call, three masters against one"),
            format!("{group_cpu:.0} against {single_cpu:.0} µs: {ratio:.1} × ({rate:.0}/s, {batch:.0} in a batch)"),
        )
        .with_target("≤ 2 ×", ratio <= 2.0),
    );
    figures.push(Figure::new(
        "replication",
        format!("the same, {IN_FLIGHT} in flight, including metastore writes"),
        format!("{:.0}", float(three.written) / float(three.created)),
    ));
    drop(one);
    drop(single);
    drop(three);
    if setup.failovers > 0 {
        figures.extend(failover::measure(masters, setup.failovers).await?);
        figures.push(failover::measure_partitions(setup).await?);
    }
    Ok(figures)
}

/// The accumulated cost of concurrent creates on one cluster.
struct ConcurrentCreates<'a> {
    masters: &'a Cluster,
    leader: &'a Node,
    client: Arc<MasterClient>,
    created: u64,
    /// The CPU time of all masters, until the followers have caught up.
    cpu: Duration,
    took: Duration,
    /// The number of the leader's journal syncs.
    batches: f64,
    /// The bytes that the leader wrote to its disk.
    written: u64,
}

impl ConcurrentCreates<'_> {
    async fn new(masters: &Cluster) -> Result<ConcurrentCreates<'_>> {
        let leader = &masters.masters[masters.leader()?];
        let client = Arc::new(MasterClient::connect(&official_config(leader)).await?);
        create(&client, "warm-up-many", 2_000, IN_FLIGHT).await?;
        let (cpu, took) = (Duration::ZERO, Duration::ZERO);
        Ok(ConcurrentCreates { masters, leader, client, created: 0, cpu, took, batches: 0.0, written: 0 })
    }

    fn sync_count(&self) -> Result<f64> {
        master_metrics(self.leader)?.get("Master.JournalSyncs").copied().context("the leader counts its syncs")
    }

    async fn create(&mut self, tree: &'static str) -> Result<()> {
        settle(self.masters)?;
        let (synced, written) = (self.sync_count()?, written_bytes(self.leader)?);
        let (cpu, began) = (masters_cpu(self.masters)?, Instant::now());
        create(&self.client, tree, TREE_FILES, IN_FLIGHT).await?;
        self.took += began.elapsed();
        self.batches += self.sync_count()? - synced;
        settle(self.masters)?;
        self.cpu += masters_cpu(self.masters)?.saturating_sub(cpu);
        self.written += written_bytes(self.leader)? - written;
        self.created += TREE_FILES;
        Ok(())
    }

    fn cpu_us(&self) -> f64 {
        us_each(self.cpu, self.created)
    }
}

/// Compares the latency of serial creates with that of three concurrent bare appends.
async fn serial_creates(setup: &Setup, masters: &Cluster, leader: &Node) -> Result<Vec<Figure>> {
    let before = master_metrics(leader)?;
    let written = written_bytes(leader)?;
    let (official, native) = (official_config(leader), client_config(masters));
    let dir = setup.directory("bare")?;
    let mut took = tokio::task::spawn_blocking(move || interleaved_latencies(&official, native, &dir)).await??;
    let after = master_metrics(leader)?;
    let increase = |name: &str| after.get(name).copied().unwrap_or(0.0) - before.get(name).copied().unwrap_or(0.0);
    let entries = increase("Master.JournalEntries");
    let bytes = increase("Master.JournalEntryBytes") / entries;
    let on_disk = float(written_bytes(leader)? - written) / entries;
    let micros = |name: &str| Duration::from_micros(after.get(name).map_or(0, |us| *us as u64));
    let (bare_p50, round_trip) = (median(&mut took.bare), median(&mut took.round_trips));
    let ratio_to_bare = |time: Duration| time.as_secs_f64() / bare_p50.as_secs_f64();
    let commit = micros("Master.JournalFlushTimer.P50Us");
    let commit_ratio = ratio_to_bare(commit.saturating_sub(round_trip));
    let client_figure = |client: &str, calls: &mut CallLatencies| {
        let p50 = median(&mut calls.creates);
        let ratio = ratio_to_bare(p50);
        let figure = Figure::new(
            "replication",
            format!("durable create by one {client}: p50 against three concurrent bare appends + fdatasync"),
            format!(
                "{:.2} ms against {:.2} ms: {ratio:.1} × (p99 {:.2} ms; a GetStatus takes {:.2} ms)",
                ms(p50),
                ms(bare_p50),
                ms(quantile(&mut calls.creates, 99)),
                ms(median(&mut calls.statuses))
            ),
        );
        (figure, ratio)
    };
    let (native, native_ratio) = client_figure("native client", &mut took.native);
    let (official, _) = client_figure("official client", &mut took.official);
    Ok(vec![
        native.with_target("≤ 3 ×", native_ratio <= 3.0),
        official,
        Figure::new(
            "replication",
            "the same from proposal to commit within the leader, less a bare round trip",
            format!("{:.2} ms less {:.3} ms: {commit_ratio:.1} ×", ms(commit), ms(round_trip)),
        )
        .with_target("≤ 2 ×", commit_ratio <= 2.0),
        Figure::new("replication", "encoded bytes of a create with a path of 64 bytes", format!("{bytes:.0}"))
            .with_target("≤ 300", bytes <= 300.0),
        Figure::new("replication", "leader disk bytes written per create, one client", format!("{on_disk:.0}")),
    ])
}

#[derive(Default)]
struct CallLatencies {
    creates: Vec<Duration>,
    statuses: Vec<Duration>,
}

#[derive(Default)]
struct Latencies {
    official: CallLatencies,
    native: CallLatencies,
    bare: Vec<Duration>,
    round_trips: Vec<Duration>,
}

async fn timed<T>(work: impl Future<Output = Result<T>>) -> Result<Duration> {
    let began = Instant::now();
    work.await?;
    Ok(began.elapsed())
}

fn interleaved_latencies(official: &GoosefsConfig, native: ClientConfig, dir: &Path) -> Result<Latencies> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut files = Vec::new();
    for n in 0..MASTERS {
        let directory = dir.join(n.to_string());
        std::fs::create_dir_all(&directory)?;
        files.push(BareAppends::new(&directory, 512)?);
    }
    let mut echo = echo()?;
    runtime.block_on(async {
        let master = MasterClient::connect(official).await?;
        let fs = FileSystem::connect(native).await?;
        let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
        let mut took = Latencies::default();
        for n in 0..SERIAL_CREATES {
            let native = GfsPath::parse(&format!("{}-own", path(LONG_TREE, n)))?;
            // Swap the order in each round, so that neither client benefits from the other's cache and disk state.
            for is_native in [n % 2 == 0, n % 2 != 0] {
                match is_native {
                    true => took.native.creates.push(timed(async { Ok(fs.create(&native, options).await?) }).await?),
                    false => took.official.creates.push(timed(create_one(&master, LONG_TREE, n)).await?),
                }
                took.bare.push(concurrent_appends(&mut files)?);
                let began = Instant::now();
                round_trip(&mut echo)?;
                took.round_trips.push(began.elapsed());
            }
            took.official.statuses.push(timed(async { Ok(master.get_status(&path(LONG_TREE, n)).await?) }).await?);
            took.native.statuses.push(timed(async { Ok(fs.status(&native).await?) }).await?);
        }
        Ok(took)
    })
}

/// The approximate size of a Raft message for one entry.
const MESSAGE_BYTES: usize = 256;

/// Starts an echo server on loopback, and returns a connection to it.
fn echo() -> Result<TcpStream> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (mut server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    std::thread::spawn(move || {
        let mut message = [0; MESSAGE_BYTES];
        // The thread exits when the client closes the connection.
        while server.read_exact(&mut message).and_then(|()| server.write_all(&message)).is_ok() {}
    });
    Ok(client)
}

fn round_trip(echo: &mut TcpStream) -> Result<()> {
    let mut message = [0; MESSAGE_BYTES];
    echo.write_all(&message)?;
    Ok(echo.read_exact(&mut message)?)
}

/// Appends to each file from its own thread, starting together, and returns the longest latency.
fn concurrent_appends(files: &mut [BareAppends]) -> Result<Duration> {
    let barrier = std::sync::Barrier::new(files.len());
    std::thread::scope(|scope| {
        let barrier = &barrier;
        let writers: Vec<_> = files
            .iter_mut()
            .map(|file| {
                scope.spawn(move || {
                    barrier.wait();
                    file.append()
                })
            })
            .collect();
        let mut longest = Duration::ZERO;
        for writer in writers {
            longest = longest.max(writer.join().expect("an append does not panic")?);
        }
        Ok(longest)
    })
}
