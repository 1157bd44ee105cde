//! A master at twice its capacity, with mixed light and heavy requests and idle connections. The master and the load
//! generator have one core each.
//!
//! 400 connections send without waiting for responses, and every call must get one. They use the native protocol,
//! because a gRPC client on one core cannot overload the master.

use super::metadata::{IN_FLIGHT, create, path};
use super::open_loop::{LoadGenerator, TIMEOUT};
use super::servers::Servers;
use super::{Figure, Setup, cpu, float, ms, quantile};
use anyhow::{Context, Result, ensure};
use client::{FileSystem, WriteOptions};
use futures::stream::{self, StreamExt};
use goosefs_sdk::client::MasterClient;
use proto::Unary;
use proto::grpc::file::file_system_master_client_service_client::FileSystemMasterClientServiceClient;
use proto::grpc::file::{
    CreateFilePOptions, CreateFilePRequest, GetStatusPRequest, ListStatusPOptions, ListStatusPRequest,
};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::task::LocalSet;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};
use tonic_prost::ProstCodec;
use types::{GfsPath, WriteType};

const AREA: &str = "overload";
const MASTER_CORE: &str = "0";
const GENERATOR_CORE: &str = "1";
const PEAK_DURATION: Duration = Duration::from_secs(5);
/// The duration of the overload. Its first `WARM_UP` is not measured, because the master tolerates a short burst.
const OVERLOAD_DURATION: Duration = Duration::from_secs(20);
const WARM_UP: Duration = Duration::from_secs(5);
/// The offered load as a multiple of the peak rate.
const OVERLOAD_FACTOR: f64 = 2.0;
const TARGET_GOODPUT: f64 = 0.8;
/// The default of `goosefs.master.process.memory.budget`.
const BUDGET_BYTES: u64 = 2 << 30;
const FILES: u64 = 20_000;
/// The number of entries in the listed directory. `LISTERS` clients stop reading its listing, while another makes
/// `LIGHT_CALLS` status calls.
const LISTED_ENTRIES: u64 = 100_000;
const LISTERS: usize = 64;
const LIGHT_CALLS: u64 = 1_000;
const LIST: &str = "/com.qcloud.cos.goosefs.grpc.file.FileSystemMasterClientService/ListStatus";
const MAX_ADDED_LATENCY: Duration = Duration::from_millis(10);
/// The number of idle connections of each kind of client. Together they approach the master's connection limit.
const IDLE_CONNECTIONS: u64 = 4_900;
const IDLE_KIB: f64 = 48.0;
const MIB: f64 = 1024.0 * 1024.0;

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    {
        let servers = start_master(&setup.binary, &setup.directory("overload")?, &[])?;
        let (pid, address) = (servers.master().pid(), servers.master_address());
        figures.extend(on_generator_core(async move || measure_overload(&address, pid)).await?);
    }
    {
        // The status calls use a plain tonic client, which neither retries nor reconnects. NOSASL spares it the
        // handshake.
        let settings = ["goosefs.security.authentication.type=NOSASL", "goosefs.security.login.username=root"];
        let servers = start_master(&setup.binary, &setup.directory("heavy")?, &settings)?;
        let (pid, address, config) = (servers.master().pid(), servers.master_address(), servers.config());
        figures.extend(on_generator_core(async move || measure_interference(&address, config, pid).await).await?);
    }
    let servers = start_master(&setup.binary, &setup.directory("idle")?, &[])?;
    figures.extend(idle(&servers).await?);
    Ok(figures)
}

/// Starts a master that is pinned to one core.
fn start_master(binary: &Path, dir: &Path, settings: &[&str]) -> Result<Servers> {
    let one_thread = ["goosefs.master.rpc.executor.core.pool.size=1"];
    let mut servers = Servers::start(binary, dir, &[&one_thread[..], settings].concat())?;
    servers.stop_worker()?;
    pin(&["-a"], MASTER_CORE, &servers.master().pid().to_string())?;
    Ok(servers)
}

fn measure_overload(address: &str, pid: u32) -> Result<Vec<Figure>> {
    let mut generator = LoadGenerator::connect(address)?;
    let create = |tree: &'static str| move |n| new_file(tree, n);
    let status = |n| GetStatusPRequest { path: Some(path("peak", n % FILES)), ..GetStatusPRequest::default() };
    generator.peak_rate(create("warm-up"), Duration::from_secs(1))?;
    let peak = generator.peak_rate(create("peak"), PEAK_DURATION)?;
    let mut figures = overload(&mut generator, pid, "durable create", peak, create("over"))?;
    let peak = generator.peak_rate(status, PEAK_DURATION)?;
    figures.extend(overload(&mut generator, pid, "GetStatus", peak, status)?);
    Ok(figures)
}

/// Pins the process or thread `id` to one core.
fn pin(flags: &[&str], core: &str, id: &str) -> Result<()> {
    let pinned = Command::new("taskset").args(flags).args(["-c", "-p", core, id]).output();
    let pinned = pinned.context("run taskset (package util-linux)")?;
    ensure!(pinned.status.success(), "taskset: {}", String::from_utf8_lossy(&pinned.stderr));
    Ok(())
}

/// Runs `work` on a new thread that is pinned to the load generator's core.
async fn on_generator_core<T: Send + 'static>(work: impl AsyncFnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let thread = std::thread::Builder::new().name("load-generator".to_owned()).spawn(move || {
        let thread_id = std::fs::read_link("/proc/thread-self").context("find the thread id")?;
        let thread_id =
            thread_id.file_name().and_then(|number| number.to_str()).context("parse a thread id")?.to_owned();
        pin(&[], GENERATOR_CORE, &thread_id)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        LocalSet::new().block_on(&runtime, work())
    })?;
    let joined = tokio::task::spawn_blocking(move || thread.join()).await?;
    joined.map_err(|_| anyhow::anyhow!("the load generator panicked"))?
}

fn new_file(tree: &str, n: u64) -> CreateFilePRequest {
    let options = CreateFilePOptions { block_size_bytes: Some(64 << 20), recursive: Some(true), ..Default::default() };
    CreateFilePRequest { path: Some(path(tree, n)), options: Some(options) }
}

/// Offers [`OVERLOAD_FACTOR`] times the peak rate, and measures goodput, latency and memory.
fn overload<M: Unary>(
    generator: &mut LoadGenerator,
    pid: u32,
    workload: &str,
    peak: f64,
    request: impl Fn(u64) -> M,
) -> Result<Vec<Figure>> {
    let mut memory = 0;
    let mut sample_memory = || {
        memory = memory.max(cpu::memory(pid)?);
        Ok(())
    };
    generator.send_at_rate(peak * OVERLOAD_FACTOR, WARM_UP, &request, &mut sample_memory)?;
    generator.take_outcomes();
    let (began, cpu_before, own_before) = (Instant::now(), cpu::of(pid)?, cpu::own());
    generator.send_at_rate(
        peak * OVERLOAD_FACTOR,
        OVERLOAD_DURATION - WARM_UP,
        |n| request((1 << 32) + n),
        &mut sample_memory,
    )?;
    let elapsed = began.elapsed();
    let percent_of_core = |spent: Duration| 100.0 * spent.as_secs_f64() / elapsed.as_secs_f64();
    let spent = percent_of_core(cpu::of(pid)?.saturating_sub(cpu_before));
    let generator_cpu = percent_of_core(cpu::own().saturating_sub(own_before));
    let per_second = |count: u64| float(count) / elapsed.as_secs_f64();
    let (mut outcomes, pending) = (generator.take_outcomes(), generator.in_flight());
    generator.drain()?;
    outcomes.timed_out += generator.take_outcomes().timed_out;
    let goodput = per_second(outcomes.done) / peak;
    let times = per_second(outcomes.sent) / peak;
    let measured = format!(
        "{:.0} % of {peak:.0}/s at {times:.1} × that load; {:.0}/s rejected; \
         master CPU {spent:.0} %, load generator CPU {generator_cpu:.0} %",
        100.0 * goodput,
        per_second(outcomes.rejected),
    );
    let quantiles = |times: &mut Vec<Duration>| {
        if times.is_empty() {
            return "none".to_owned();
        }
        format!("p50 {:.0} ms, p99 {:.0} ms", ms(quantile(times, 50)), ms(quantile(times, 99)))
    };
    let latency_summary = format!(
        "completed in {}; rejected in {}; {pending} still in flight",
        quantiles(&mut outcomes.latencies),
        quantiles(&mut outcomes.rejection_latencies)
    );
    Ok(vec![
        Figure::new(AREA, format!("{workload}, one core, at twice the peak load: goodput"), measured)
            .with_target(format!("≥ {:.0} %", 100.0 * TARGET_GOODPUT), goodput >= TARGET_GOODPUT),
        Figure::new(
            AREA,
            format!("the same: calls without a response for {:.0} s", TIMEOUT.as_secs_f64()),
            format!("{} ({latency_summary})", outcomes.timed_out),
        )
        .with_target("0", outcomes.timed_out == 0),
        Figure::new(AREA, "the same: master memory", format!("{:.0} MiB", float(memory) / MIB))
            .with_target(format!("≤ {:.0} MiB", float(BUDGET_BYTES) / MIB), memory <= BUDGET_BYTES),
    ])
}

type Master = FileSystemMasterClientServiceClient<Channel>;

/// Measures the latency of status calls, first alone and then during stalled listings and a continuous one.
async fn measure_interference(address: &str, config: client::ClientConfig, pid: u32) -> Result<Vec<Figure>> {
    let fs = FileSystem::connect(config).await?;
    let files =
        (0..LISTED_ENTRIES).map(|n| Ok(GfsPath::parse(&format!("/listed/file-{n}"))?)).collect::<Result<Vec<_>>>()?;
    let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
    fs.create_many(stream::iter(files), options).for_each(async |(_, created)| drop(created)).await;
    let master = Master::new(connect(address).await?);
    let mut baseline = status_latencies(&master).await?;
    let before = cpu::memory(pid)?;
    let mut stalled = Vec::new();
    for _ in 0..LISTERS {
        let mut listing = listing(&connect(address).await?).await?;
        ensure!(listing.message().await?.is_some(), "a listing has a first message");
        stalled.push(listing);
    }
    let stalled_bytes = cpu::memory(pid)?.saturating_sub(before);
    let (stop, stopped) = oneshot::channel::<()>();
    let heavy = tokio::task::spawn_local(on_generator_core({
        let address = address.to_owned();
        async move || {
            let (master, mut messages, began) = (connect(&address).await?, 0, Instant::now());
            tokio::select! {
                _ = stopped => Ok(float(messages) / began.elapsed().as_secs_f64()),
                outcomes = list_repeatedly(&master, &mut messages) => outcomes,
            }
        }
    }));
    let mut loaded = status_latencies(&master).await?;
    drop(stop);
    let messages = heavy.await??;
    drop(stalled);
    let excess = quantile(&mut loaded, 99).saturating_sub(quantile(&mut baseline, 99));
    let summary = |times: &mut [Duration]| {
        let (p50, p99, longest) = (quantile(times, 50), quantile(times, 99), quantile(times, 100));
        format!("p50 {:.2} ms, p99 {:.2} ms, longest {:.1} ms", ms(p50), ms(p99), ms(longest))
    };
    let loaded_workload = format!(
        "the same while one client repeatedly lists {LISTED_ENTRIES} entries ({messages:.0} messages/s) \
         and {LISTERS} listings are stalled"
    );
    let each = float(stalled_bytes) / MIB / float(u64::try_from(LISTERS)?);
    Ok(vec![
        Figure::new(AREA, "GetStatus, one core, one client", summary(&mut baseline)),
        Figure::new(AREA, loaded_workload, summary(&mut loaded))
            .with_target(format!("p99 ≤ {:.0} ms more", ms(MAX_ADDED_LATENCY)), excess <= MAX_ADDED_LATENCY),
        Figure::new(AREA, "master memory per stalled listing", format!("{each:.2} MiB")),
    ])
}

async fn connect(address: &str) -> Result<Channel> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?.connect().await?)
}

/// Starts a listing whose entries are not decoded, because decoding would cost the client more than the master spends.
async fn listing(master: &Channel) -> Result<Streaming<()>> {
    let options = Some(ListStatusPOptions::default());
    let request = ListStatusPRequest { path: Some("/listed".to_owned()), options, ..ListStatusPRequest::default() };
    let mut grpc = Grpc::new(master.clone());
    grpc.ready().await?;
    let codec = ProstCodec::<ListStatusPRequest, ()>::default();
    Ok(grpc.server_streaming(Request::new(request), PathAndQuery::from_static(LIST), codec).await?.into_inner())
}

/// Lists the directory repeatedly, and counts the messages. Returns only with an error.
async fn list_repeatedly(master: &Channel, messages: &mut u64) -> Result<f64> {
    loop {
        let mut listing = listing(master).await?;
        while listing.message().await?.is_some() {
            *messages += 1;
        }
    }
}

async fn status_latencies(master: &Master) -> Result<Vec<Duration>> {
    let (mut master, mut times) = (master.clone(), Vec::new());
    for n in 0..LIGHT_CALLS {
        let began = Instant::now();
        let path = Some(format!("/listed/file-{}", n % LISTED_ENTRIES));
        master.get_status(GetStatusPRequest { path, ..GetStatusPRequest::default() }).await?;
        times.push(began.elapsed());
    }
    Ok(times)
}

/// Measures the master's memory per idle connection.
async fn idle(servers: &Servers) -> Result<Vec<Figure>> {
    let pid = servers.master().pid();
    let master = Arc::new(MasterClient::connect(&servers.official()).await?);
    create(&master, "warm-up", 2_000, IN_FLIGHT).await?;
    let before = cpu::memory(pid)?;
    let mut official = Vec::new();
    for _ in 0..IDLE_CONNECTIONS {
        official.push(MasterClient::connect(&servers.official()).await?);
    }
    let with_official = cpu::memory(pid)?;
    let mut native = Vec::new();
    for _ in 0..IDLE_CONNECTIONS {
        let fs = FileSystem::connect(servers.config()).await?;
        fs.status(&GfsPath::parse("/warm-up")?).await?;
        native.push(fs);
    }
    let with_native = cpu::memory(pid)?;
    let figure = |clients: &str, from: u64, to: u64| {
        let each = float(to.saturating_sub(from)) / 1024.0 / float(IDLE_CONNECTIONS);
        let workload =
            format!("{IDLE_CONNECTIONS} idle connections of {clients}: master resident memory per connection");
        Figure::new(AREA, workload, format!("{each:.1} KiB"))
            .with_target(format!("≤ {IDLE_KIB:.0} KiB"), each <= IDLE_KIB)
    };
    Ok(vec![figure("official clients", before, with_official), figure("native clients", with_official, with_native)])
}
