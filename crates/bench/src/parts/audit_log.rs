//! The cost of the audit log: metadata throughput of two masters, with and without it, in alternating rounds.
//!
//! In each of nine rounds, a master gets durable creates and `GetStatus` calls from the official client, and
//! `GetStatus` calls from the native client, 64 at a time. The figure is the throughput lost in the median round. No
//! record may be missing.

use super::metadata::{IN_FLIGHT, create_one, path, run_concurrently};
use super::servers::Servers;
use super::{Figure, Setup, cpu, float, median, relative_rate, us_each};
use anyhow::{Result, ensure};
use client::FileSystem;
use goosefs_sdk::client::MasterClient;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use types::GfsPath;

const AREA: &str = "audit log";
const ROUNDS: u64 = 9;
/// A round creates this fraction of `--files`.
const FILES_DIVISOR: u64 = 100;
const TARGET_PERCENT: f64 = 10.0;
const TREE: &str = "audited";

#[derive(Clone, Copy)]
enum Workload {
    OfficialCreate,
    OfficialStatus,
    NativeStatus,
}

/// Each workload, with its calls per created file.
const WORKLOADS: [(Workload, &str, u64); 3] = [
    (Workload::OfficialCreate, "durable create, official client", 1),
    (Workload::OfficialStatus, "GetStatus, official client", 2),
    (Workload::NativeStatus, "GetStatus, native client", 10),
];

struct Side {
    servers: Servers,
    official: Arc<MasterClient>,
    native: FileSystem,
}

impl Side {
    async fn start(setup: &Setup, name: &str, settings: &[&str]) -> Result<Side> {
        let mut servers = Servers::start(&setup.binary, &setup.directory(name)?, settings)?;
        servers.stop_worker()?;
        let official = Arc::new(MasterClient::connect(&servers.official()).await?);
        Ok(Side { native: FileSystem::connect(servers.config()).await?, official, servers })
    }

    /// Makes `calls` calls on the `files` files of a round. Returns the elapsed time and the master's CPU time.
    async fn run(&self, workload: Workload, round: u64, files: u64, calls: u64) -> Result<(Duration, Duration)> {
        let (official, native, pid) = (self.official.clone(), self.native.clone(), self.servers.master().pid());
        let call = move |number: u64| {
            let (official, native, file) = (official.clone(), native.clone(), round * files + number % files);
            async move {
                match workload {
                    Workload::OfficialCreate => create_one(&official, TREE, file).await?,
                    Workload::OfficialStatus => drop(official.get_status(&path(TREE, file)).await?),
                    Workload::NativeStatus => drop(native.status(&GfsPath::parse(&path(TREE, file))?).await?),
                }
                Ok(())
            }
        };
        let (cpu_before, began) = (cpu::of(pid)?, Instant::now());
        run_concurrently(calls, IN_FLIGHT, call).await?;
        Ok((began.elapsed(), cpu::of(pid)?.saturating_sub(cpu_before)))
    }
}

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let logs = setup.directory("audit-log")?;
    let file = format!("goosefs.master.audit.logging.file={}", logs.join("audit.log").display());
    let plain = Side::start(setup, "plain", &[]).await?;
    let audited = Side::start(setup, "audited", &["goosefs.master.audit.logging.enabled=true", &file]).await?;
    let (sides, files) = ([plain, audited], (setup.files / FILES_DIVISOR).max(IN_FLIGHT));
    let (mut figures, mut all_calls) = (Vec::new(), 0);
    for (workload, label, calls_per_file) in WORKLOADS {
        let calls = files * calls_per_file;
        let (mut times, mut cpu) = ([Vec::new(), Vec::new()], [Duration::ZERO; 2]);
        for round in 0..ROUNDS {
            for side in if round.is_multiple_of(2) { [0, 1] } else { [1, 0] } {
                let (elapsed, spent) = sides[side].run(workload, round, files, calls).await?;
                times[side].push(elapsed);
                cpu[side] += spent;
            }
        }
        all_calls += calls * ROUNDS;
        let cost = 100.0 * (1.0 - relative_rate(&times[1], &times[0]));
        let [off, on] = times.map(|mut times| float(calls) / median(&mut times).as_secs_f64());
        let [cpu_off, cpu_on] = cpu.map(|cpu| us_each(cpu, calls * ROUNDS));
        let measured =
            format!("{cost:.1}% ({on:.0}/s against {off:.0}/s; master CPU {cpu_on:.1} against {cpu_off:.1} µs)");
        let figure = Figure::new(AREA, format!("{label}, {IN_FLIGHT} in flight: throughput lost"), measured);
        figures.push(figure.with_target(format!("≤ {TARGET_PERCENT}%"), cost <= TARGET_PERCENT));
    }
    let is_complete = || lines_in(&logs).is_ok_and(|lines| lines >= all_calls);
    ensure!(testkit::try_eventually(Duration::from_secs(30), is_complete).is_ok(), "the audit log lacks records");
    Ok(figures)
}

fn lines_in(directory: &Path) -> Result<u64> {
    let mut lines = 0;
    for file in std::fs::read_dir(directory)? {
        lines += std::fs::read_to_string(file?.path())?.lines().count();
    }
    Ok(u64::try_from(lines)?)
}
