//! A master at twice its capacity. The master and the load generator have one core each.
//!
//! 400 connections send without waiting for responses, and every call must get one. They use the native protocol,
//! because a gRPC client on one core cannot overload the master.

use super::cluster::start_masters;
use super::metadata::path;
use super::open_loop::{LoadGenerator, TIMEOUT};
use super::{Figure, Setup, cpu, float, ms, quantile};
use anyhow::{Context, Result, ensure};
use proto::Unary;
use proto::grpc::file::{CreateFilePOptions, CreateFilePRequest, GetStatusPRequest};
use std::process::Command;
use std::time::{Duration, Instant};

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
const MIB: f64 = 1024.0 * 1024.0;

pub fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let one_thread = ["goosefs.master.rpc.executor.core.pool.size=1"];
    let cluster = start_masters(setup.cluster("overload", 1)?.with_settings(&one_thread))?;
    let pid = cluster.masters[0].process().pid();
    pin(pid, MASTER_CORE)?;
    pin(std::process::id(), GENERATOR_CORE)?;
    let mut generator = LoadGenerator::connect(&cluster.masters[0].rpc_addr().to_string())?;
    let create = |tree: &'static str| move |n| new_file(tree, n);
    let status = |n| GetStatusPRequest { path: Some(path("peak", n % FILES)), ..GetStatusPRequest::default() };
    generator.peak_rate(create("warm-up"), Duration::from_secs(1))?;
    let peak = generator.peak_rate(create("peak"), PEAK_DURATION)?;
    let mut figures = overload(&mut generator, pid, "durable create", peak, create("over"))?;
    let peak = generator.peak_rate(status, PEAK_DURATION)?;
    figures.extend(overload(&mut generator, pid, "GetStatus", peak, status)?);
    Ok(figures)
}

/// Pins all threads of a process to one core.
fn pin(pid: u32, core: &str) -> Result<()> {
    let pinned = Command::new("taskset").args(["-a", "-c", "-p", core, &pid.to_string()]).output();
    let pinned = pinned.context("run taskset (package util-linux)")?;
    ensure!(pinned.status.success(), "taskset: {}", String::from_utf8_lossy(&pinned.stderr));
    Ok(())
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
        Figure::new(format!("{workload}, one core, at twice the peak load: goodput"), measured)
            .with_target(format!("≥ {:.0} %", 100.0 * TARGET_GOODPUT), goodput >= TARGET_GOODPUT),
        Figure::new(
            format!("the same: calls without a response for {:.0} s", TIMEOUT.as_secs_f64()),
            format!("{} ({latency_summary})", outcomes.timed_out),
        )
        .with_target("0", outcomes.timed_out == 0),
        Figure::new("the same: master memory", format!("{:.0} MiB", float(memory) / MIB))
            .with_target(format!("≤ {:.0} MiB", float(BUDGET_BYTES) / MIB), memory <= BUDGET_BYTES),
    ])
}
