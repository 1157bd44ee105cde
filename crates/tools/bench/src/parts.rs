//! `bench measure`: the rows that need the Rust clients or the internal protocols.
//!
//! One process measures one row and prints its figures. `tests/python/bench/rust_rows.py` starts it and reads them.

mod advisor;
pub mod baseline;
mod block_reports;
mod cluster;
mod cpu;
mod failover;
mod metadata;
mod open_loop;
mod overload;
mod prober;
mod rebuild;
mod takeover;
mod warm;
mod wire;

use anyhow::Result;
use clap::{Args, ValueEnum};
use std::path::PathBuf;
use std::time::Duration;
use testkit::cluster::Cluster;
use tokio::runtime::Runtime;

/// Measure one row, and print each figure as tab-separated fields: workload, result, target, and whether it is met
#[derive(Args)]
pub struct Measure {
    row: Row,
    #[command(flatten)]
    setup: Setup,
}

#[derive(Clone, Copy, ValueEnum)]
enum Row {
    Advisor,
    BlockReports,
    Group,
    Killed,
    Overload,
    Rebuild,
    Silent,
    Stalled,
    Takeover,
    Warm,
    Wire,
}

impl Measure {
    pub fn run(self) -> Result<()> {
        let runtime = Runtime::new()?;
        let figures = runtime.block_on(measure(self.row, &self.setup));
        // After an error, a client may still be waiting for its cluster.
        runtime.shutdown_background();
        for Figure { workload, measured, target, is_met } in figures? {
            println!("{workload}\t{measured}\t{target}\t{is_met}");
        }
        Ok(())
    }
}

async fn measure(row: Row, setup: &Setup) -> Result<Vec<Figure>> {
    match row {
        Row::Killed | Row::Silent | Row::Stalled if setup.failovers == 0 => Ok(Vec::new()),
        Row::Killed => Box::pin(failover::measure_kills(setup)).await,
        Row::Silent => Box::pin(failover::measure_silences(setup)).await,
        Row::Stalled => Box::pin(failover::measure_stalls(setup)).await,
        Row::Advisor => Box::pin(advisor::measure(setup)).await,
        Row::BlockReports => block_reports::measure(setup),
        Row::Group => Box::pin(wire::measure_group(setup)).await,
        Row::Overload => overload::measure(setup),
        Row::Rebuild => Box::pin(rebuild::measure(setup)).await,
        Row::Takeover => Box::pin(takeover::measure(setup)).await,
        Row::Warm => Box::pin(warm::measure(setup)).await,
        Row::Wire => Box::pin(wire::measure(setup)).await,
    }
}

#[derive(Args, Clone)]
pub struct Setup {
    /// The goosefs binary to run
    #[arg(long, env = "GOOSEFS_BIN")]
    binary: PathBuf,
    /// An empty directory on the disk to be measured
    #[arg(long)]
    dir: PathBuf,
    /// Files of the largest tree, blocks for `takeover`, or cache entries for `block-reports`
    #[arg(long)]
    files: u64,
    /// Number of times to inject a fault
    #[arg(long)]
    failovers: usize,
}

impl Setup {
    /// Describes a cluster with one worker in the subdirectory `name`, for [`cluster::start_masters`].
    fn cluster(&self, name: &str, masters: usize) -> Result<Cluster> {
        let dir = self.dir.join(name);
        std::fs::create_dir_all(&dir)?;
        Ok(Cluster::new(&self.binary, &dir, masters, 1)?)
    }
}

/// One line of the result.
pub struct Figure {
    workload: String,
    measured: String,
    /// Empty if the figure is only informative.
    target: String,
    is_met: bool,
}

impl Figure {
    fn new(workload: impl Into<String>, measured: impl Into<String>) -> Figure {
        Figure { workload: workload.into(), measured: measured.into(), target: String::new(), is_met: true }
    }

    fn with_target(self, target: impl Into<String>, is_met: bool) -> Figure {
        Figure { target: target.into(), is_met, ..self }
    }
}

/// Returns the median. `values` must not be empty.
pub fn median<T: Ord + Copy>(values: &mut [T]) -> T {
    quantile(values, 50)
}

/// Returns the median, over paired rounds, of the measured rate divided by the baseline's rate.
pub fn relative_rate(measured: &[Duration], baseline: &[Duration]) -> f64 {
    let rounds = measured.iter().zip(baseline);
    let mut ratios: Vec<f64> =
        rounds.map(|(measured, baseline)| baseline.as_secs_f64() / measured.as_secs_f64()).collect();
    ratios.sort_by(f64::total_cmp);
    ratios[ratios.len() / 2]
}

/// Returns the value that `percent` percent of the values do not exceed.
pub fn quantile<T: Ord + Copy>(values: &mut [T], percent: usize) -> T {
    values.sort_unstable();
    values[(values.len() * percent / 100).min(values.len() - 1)]
}

#[expect(clippy::cast_precision_loss, reason = "figures are rounded for display")]
pub fn float(count: u64) -> f64 {
    count as f64
}

/// Returns the microseconds per operation.
pub fn us_each(total: Duration, count: u64) -> f64 {
    total.as_secs_f64() * 1e6 / float(count)
}

pub fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_values_that_were_measured() {
        assert_eq!(median(&mut [3, 1, 2]), 2);
        assert_eq!(quantile(&mut [5, 1, 4, 2, 3], 99), 5);
        assert_eq!(quantile(&mut [7], 0), 7);
    }
}
