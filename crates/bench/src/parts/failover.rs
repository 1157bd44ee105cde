//! The interruption that a leader change causes for a writer and for a reader of cached data.
//!
//! A write pause is the longest gap between responses to a native client that creates directories serially. Hangs and
//! partitions last 4 s. For partitions, each master has its own network namespace.

pub mod fleet;
mod write_through;

use super::group::{MASTERS, client_config, settle, start_masters};
use super::servers::TIMEOUT;
use super::{Figure, Setup, median, ms, quantile};
use anyhow::{Context, Result};
use clap::ValueEnum;
use client::{FileSystem, MakeDirectory, WriteOptions};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use testkit::cluster::{Cluster, lan_node};
use testkit::netns::{self, Lan};
use tokio::runtime::Handle;
use types::{GfsPath, Mode, WriteType};

const TRANSFERS: usize = 10;
const OUTAGES: usize = 10;
/// How long the leader stays frozen or partitioned.
const OUTAGE_DURATION: Duration = Duration::from_secs(4);
/// The operations that a client completes before and after each leader change, so that the group has settled.
const SETTLE_OPERATIONS: usize = 100;
const SECOND: Duration = Duration::from_secs(1);
/// The size of the cached file that is read during failovers.
const CACHED_BYTES: usize = 1 << 20;

/// The completion times of a client's operations, in ascending order.
#[derive(Default)]
struct Completions(Mutex<Vec<Instant>>);

impl Completions {
    fn all(&self) -> MutexGuard<'_, Vec<Instant>> {
        self.0.lock().expect("the lock is not poisoned")
    }

    fn count(&self) -> usize {
        self.all().len()
    }

    /// Returns the longest gap between completions, starting at the last completion before `since`.
    fn longest_gap(&self, since: Instant) -> Duration {
        let all = self.all();
        let from = all.partition_point(|at| *at < since).saturating_sub(1);
        all[from..].windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }
}

/// A client that repeats one operation serially, and records each completion.
struct Prober {
    done: Arc<Completions>,
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<Result<()>>,
}

impl Prober {
    fn start(mut operation: impl AsyncFnMut() -> Result<()> + Send + 'static) -> Prober {
        let (done, stop): (Arc<Completions>, Arc<AtomicBool>) = Default::default();
        let (completions, stopped, runtime) = (done.clone(), stop.clone(), Handle::current());
        let repeat = async move || {
            while !stopped.load(Ordering::Relaxed) {
                operation().await?;
                completions.all().push(Instant::now());
            }
            Ok(())
        };
        // A dedicated thread keeps other tasks of this process from adding to the gaps.
        let task = tokio::task::spawn_blocking(move || runtime.block_on({ repeat }()));
        Prober { done, stop, task }
    }

    /// Waits for `count` further completions.
    async fn wait_for_more(&self, count: usize) -> Result<()> {
        let (target, began) = (self.done.count() + count, Instant::now());
        while self.done.count() < target {
            anyhow::ensure!(!self.task.is_finished() && began.elapsed() < TIMEOUT, "the client made no progress");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }

    async fn finish(self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await?
    }
}

/// Starts a client that creates directories.
fn start_writer(fs: &FileSystem, prefix: &str, n: usize) -> Prober {
    let (fs, name, mut created) = (fs.clone(), format!("{prefix}-{n}"), 0_u64);
    let options = MakeDirectory { recursive: true, allow_exists: true, mode: Mode::new(0o755) };
    Prober::start(async move || {
        fs.make_directory(&GfsPath::parse(&format!("/{name}/d{created}"))?, options).await?;
        created += 1;
        Ok(())
    })
}

/// Starts a client that reads one cached file repeatedly.
async fn start_reader(fs: &FileSystem) -> Result<Prober> {
    let path = GfsPath::parse("/cached")?;
    let options = WriteOptions { write_type: Some(WriteType::MustCache), ..WriteOptions::default() };
    let mut writer = fs.create(&path, options).await?;
    writer.write(&vec![7; CACHED_BYTES]).await?;
    writer.close().await?;
    let (fs, status) = (fs.clone(), fs.status(&path).await?);
    Ok(Prober::start(async move || {
        let mut reader = fs.open_status(status.clone())?;
        let mut bytes = 0;
        while let Some(chunk) = reader.next_chunk().await? {
            bytes += chunk.len();
        }
        anyhow::ensure!(bytes == CACHED_BYTES, "read {bytes} of {CACHED_BYTES} bytes");
        Ok(())
    }))
}

/// Measures the pauses caused by leadership transfers, killed leaders and frozen leaders.
pub async fn measure(mut masters: Cluster, failovers: usize) -> Result<Vec<Figure>> {
    masters.start_worker(0)?;
    let fs = FileSystem::connect(client_config(&masters)).await?;
    let (mut killed, mut transferred, mut hung) = (Vec::new(), Vec::new(), Vec::new());
    for n in 0..TRANSFERS {
        let prober = start_writer(&fs, "transferred", n);
        prober.wait_for_more(SETTLE_OPERATIONS).await?;
        let to = (masters.leader()? + 1) % MASTERS;
        let began = Instant::now();
        fs.elect(&masters.masters[to].journal_addr().to_string()).await?;
        prober.wait_for_more(SETTLE_OPERATIONS).await?;
        transferred.push(prober.done.longest_gap(began));
        prober.finish().await?;
        settle(&masters)?;
    }
    let reader = start_reader(&fs).await?;
    reader.wait_for_more(SETTLE_OPERATIONS).await?;
    let reading = Instant::now();
    for n in 0..failovers {
        let prober = start_writer(&fs, "killed", n);
        prober.wait_for_more(SETTLE_OPERATIONS).await?;
        let leader = masters.leader()?;
        let began = Instant::now();
        masters.masters[leader].kill9()?;
        prober.wait_for_more(SETTLE_OPERATIONS).await?;
        killed.push(prober.done.longest_gap(began));
        prober.finish().await?;
        masters.spawn_master(leader, &[])?;
        settle(&masters)?;
    }
    let (read, longest_read) = (reader.done.count(), reader.done.longest_gap(reading));
    reader.finish().await.context("read cached data during failovers")?;
    for n in 0..OUTAGES {
        let inject = |leader: usize| Ok(masters.masters[leader].process().pause()?);
        let restore = |leader: usize| Ok(masters.masters[leader].process().resume()?);
        hung.push(measure_outage(&masters, start_writer(&fs, "hung", n), inject, restore).await?);
    }
    Ok(vec![
        summarize("kill −9 of the leader: longest write pause", &mut killed, SECOND, 48)
            .into_figure(|longest| longest <= 3 * SECOND, "48 of 50 ≤ 1 s, none > 3 s"),
        Figure::new(
            "failover",
            "kill −9 of the leader: longest pause between warm 1 MiB reads",
            format!("{:.0} ms, of {read} reads; no error", ms(longest_read)),
        ),
        summarize("frozen leader: longest write pause, native client", &mut hung, 2 * SECOND, 50)
            .into_figure(|_| true, "≤ 2 s"),
        summarize("leadership transfer: longest write pause", &mut transferred, Duration::from_millis(100), 50)
            .into_figure(|_| true, "≤ 100 ms"),
    ])
}

/// What happens to the leader.
#[derive(Clone, Copy, ValueEnum)]
pub enum Fault {
    Killed,
    Silent,
    Stalled,
}

/// Measures the pauses of write-through files and renames, for a leader that is killed, silent or stalled.
pub async fn measure_writes(setup: &Setup, faults: Vec<Fault>) -> Result<Vec<Figure>> {
    if setup.failovers == 0 {
        return Ok(Vec::new());
    }
    let mut figures = Vec::new();
    for fault in faults {
        figures.extend(match fault {
            Fault::Killed => write_through::measure_kills(setup).await?,
            Fault::Silent => write_through::measure_silences(setup).await?,
            Fault::Stalled => write_through::measure_stalls(setup).await?,
        });
    }
    Ok(figures)
}

/// Makes the leader unreachable for [`OUTAGE_DURATION`], and returns the client's longest write pause.
async fn measure_outage(
    masters: &Cluster,
    prober: Prober,
    inject: impl Fn(usize) -> Result<()>,
    restore: impl Fn(usize) -> Result<()>,
) -> Result<Duration> {
    prober.wait_for_more(SETTLE_OPERATIONS).await?;
    let leader = masters.leader()?;
    let began = Instant::now();
    inject(leader)?;
    let progress = prober.wait_for_more(SETTLE_OPERATIONS).await;
    tokio::time::sleep(OUTAGE_DURATION.saturating_sub(began.elapsed())).await;
    restore(leader)?;
    progress?;
    let longest = prober.done.longest_gap(began);
    prober.finish().await?;
    settle(masters)?;
    Ok(longest)
}

/// Measures the pause caused by a partitioned leader. Each master has its own network namespace.
pub async fn measure_partitions(setup: &Setup) -> Result<Figure> {
    let workload = "partitioned leader: longest write pause, native client";
    if !netns::available() || !Lan::available() {
        return Ok(Figure::new("failover", workload, "not measured: requires root and iproute2's `ip`"));
    }
    let (binary, dir) = (setup.binary.clone(), setup.directory("cut")?);
    let measured = move || {
        netns::isolated(|| {
            let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
            runtime.block_on(partition_pauses(&binary, &dir))
        })
    };
    let mut times = tokio::task::spawn_blocking(measured).await???;
    Ok(summarize(workload, &mut times, 2 * SECOND, 50).into_figure(|_| true, "≤ 2 s"))
}

async fn partition_pauses(binary: &Path, dir: &Path) -> Result<Vec<Duration>> {
    let lan = Lan::new(u8::try_from(MASTERS)?)?;
    let masters = start_masters(binary, dir, MASTERS, Some(lan))?;
    let fs = FileSystem::connect(client_config(&masters)).await?;
    let (lan, mut times) = (masters.lan().context("the masters are on a LAN")?, Vec::new());
    for n in 0..OUTAGES {
        let inject = |leader| Ok(lan.cut(lan_node(leader))?);
        let restore = |leader| Ok(lan.repair(lan_node(leader))?);
        times.push(measure_outage(&masters, start_writer(&fs, "cut", n), inject, restore).await?);
    }
    Ok(times)
}

/// A summary of the pauses for one kind of fault.
struct Pauses {
    workload: &'static str,
    summary: String,
    longest: Duration,
    enough_within_limit: bool,
}

/// Summarises `times`, of which `required_of_50` in every 50 must not exceed `limit`.
fn summarize(workload: &'static str, times: &mut [Duration], limit: Duration, required_of_50: usize) -> Pauses {
    let (p50, p96, longest) = (median(times), quantile(times, 95), quantile(times, 100));
    let in_time = times.iter().filter(|time| **time <= limit).count();
    let summary = format!(
        "{in_time} of {} within {:.1} s: p50 {:.0} ms, p96 {:.0} ms, longest {:.0} ms",
        times.len(),
        limit.as_secs_f64(),
        ms(p50),
        ms(p96),
        ms(longest)
    );
    Pauses { workload, summary, longest, enough_within_limit: in_time * 50 >= required_of_50 * times.len() }
}

impl Pauses {
    fn into_figure(self, holds: impl Fn(Duration) -> bool, target: &str) -> Figure {
        let holds = self.enough_within_limit && holds(self.longest);
        Figure::new("failover", self.workload, self.summary).with_target(target, holds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_allows_two_slow_failovers_of_fifty_but_none_over_three_seconds() {
        let mut times = vec![Duration::from_millis(600); 48];
        times.extend([Duration::from_millis(2_000); 2]);
        let figure = |times: &mut [Duration]| {
            summarize("kills", times, SECOND, 48).into_figure(|longest| longest <= 3 * SECOND, "48 of 50")
        };
        let met = figure(&mut times);
        assert!(met.measured.starts_with("48 of 50 within 1.0 s: p50 600 ms"), "{}", met.measured);
        assert!(met.target.is_some_and(|(_, holds)| holds));
        times[0] = Duration::from_millis(1_001);
        assert!(figure(&mut times).target.is_some_and(|(_, holds)| !holds), "three failovers exceed 1 s");
        times[0] = SECOND;
        times[1] = Duration::from_millis(3_001);
        assert!(figure(&mut times).target.is_some_and(|(_, holds)| !holds), "one failover exceeds 3 s");
    }
}
