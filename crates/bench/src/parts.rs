//! The benchmarks of `./x bench`. Each runs real processes, and either compares them with a minimal baseline
//! server or measures CPU time.

pub mod advisor;
pub mod audit_log;
pub mod baseline;
pub mod cold;
pub mod cpu;
pub mod driver;
mod example;
pub mod failover;
pub mod fallback;
pub mod group;
pub mod load;
pub mod metadata;
pub mod native_reads;
pub mod native_writes;
mod open_loop;
pub mod overload;
pub mod random_reads;
pub mod rebuild;
pub mod remote;
pub mod scale;
pub mod script;
pub mod servers;
pub mod slow_readers;
pub mod start;
pub mod warm;
pub mod wire;

use anyhow::Result;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

/// The options and the directory that every benchmark receives.
pub struct Setup {
    pub binary: PathBuf,
    /// A directory on the disk to be measured, which belongs to this run.
    pub dir: PathBuf,
    /// The number of files in the largest tree.
    pub files: u64,
    /// The number of files in the `scale` benchmark.
    pub scale_files: u64,
    /// The number of times that the leader is killed.
    pub failovers: usize,
}

impl Setup {
    /// Creates a directory for one measurement.
    pub fn directory(&self, name: &str) -> Result<PathBuf> {
        let dir = self.dir.join(name);
        std::fs::create_dir_all(&dir)?;
        Ok(dir)
    }
}

/// Creates a temporary directory in memory, for data that must not compete for the measured disk.
fn in_memory() -> Result<TempDir> {
    Ok(tempfile::Builder::new().prefix("goosefs-bench-").tempdir_in("/dev/shm")?)
}

/// One line of the result.
pub struct Figure {
    /// The area, shown in the first column.
    pub area: String,
    pub workload: String,
    pub measured: String,
    /// The target and whether it is met, or `None` if the figure is only informative.
    pub target: Option<(String, bool)>,
    /// Whether the workload ended with an error. `measured` is then the cause.
    pub has_failed: bool,
}

impl Figure {
    pub fn new(area: &str, workload: impl Into<String>, measured: impl Into<String>) -> Figure {
        Figure {
            area: area.into(),
            workload: workload.into(),
            measured: measured.into(),
            target: None,
            has_failed: false,
        }
    }

    /// Records a workload that could not be measured, with the first line of the cause.
    pub fn failure(area: &str, workload: impl Into<String>, cause: &str) -> Figure {
        Figure { has_failed: true, ..Figure::new(area, workload, cause.lines().next().unwrap_or_default()) }
    }

    pub fn with_target(mut self, target: impl Into<String>, is_met: bool) -> Figure {
        self.target = Some((target.into(), is_met));
        self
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

/// Runs client code on a runtime thread, which also polls the sockets. On any other thread, each response would cost an
/// extra wake-up.
pub async fn as_task<T: Send + 'static>(work: impl Future<Output = Result<T>> + Send + 'static) -> Result<T> {
    tokio::spawn(work).await?
}

/// Returns the total size of the files in `dir`, without the trailing zeros of preallocated space.
pub fn used_bytes(dir: &Path) -> Result<u64> {
    let mut bytes_used = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            let bytes = std::fs::read(entry.path())?;
            bytes_used += u64::try_from(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1))?;
        }
    }
    Ok(bytes_used)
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
