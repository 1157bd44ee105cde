//! Transfers and renames on MinIO behind the standard remote store, each with its baseline from the same run.
//!
//! Every measurement gets a new cluster with default settings, so both data and metadata are cold. Contents are
//! verified after the clock has stopped; rclone, not our own code, checks the bucket.
//!
//! As a baseline, rclone uses 8 streams, 16 MiB upload parts, no whole-file MD5 and a local file in memory. Its time
//! includes process start-up. The baseline for small objects is this project's S3 client without GooseFS.

mod cluster;
mod minio;
mod random;
mod rename;
mod sequential;
mod small;

use super::{Figure, Setup, float};
use anyhow::{Result, anyhow};
use clap::{Args, ValueEnum};
use minio::Minio;
use std::fmt;
use std::num::NonZero;
use std::time::Duration;
use testkit::proxy::Stats;

const AREA: &str = "remote";

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Row {
    /// Cold read of 512 MiB, against rclone with 8 streams
    Read,
    /// Write-through of 512 MiB, against rclone with 8 streams
    Write,
    /// Rename of directories with 500 and 5,000 objects
    Rename,
    /// Cold read of 2,000 objects of 64 KiB by 32 readers, against direct reads
    Small,
    /// Bytes fetched for random cold reads of 4 KiB, against earlier releases
    Random,
}

#[derive(Args, Debug, Default)]
pub struct Options {
    /// For parts that use MinIO: measure only this row (may be repeated), unless --only names rows
    #[arg(long)]
    row: Vec<String>,
    /// For parts that use MinIO: divide sizes and counts by N, for a smoke test
    #[arg(long, value_name = "N")]
    shrink: Option<NonZero<usize>>,
    /// For parts that use MinIO: report the median of N runs of each timed transfer (default: 3)
    #[arg(long, value_name = "N")]
    rounds: Option<NonZero<usize>>,
}

impl Options {
    /// Returns the options for one part. Unless `rows` is empty, it replaces `--row`.
    pub fn with_rows(&self, rows: Vec<String>) -> Options {
        let row = if rows.is_empty() { self.row.clone() } else { rows };
        Options { row, shrink: self.shrink, rounds: self.rounds }
    }

    /// Returns the options as command-line flags.
    pub fn arguments(&self) -> impl Iterator<Item = String> {
        let rows = self.row.iter().map(|row| format!("--row={row}"));
        rows.chain(self.shrink.map(|n| format!("--shrink={n}"))).chain(self.rounds.map(|n| format!("--rounds={n}")))
    }

    /// Returns the chosen rows of `part`, or all of them.
    pub fn rows<R: ValueEnum>(&self, part: &str) -> Result<Vec<R>> {
        if self.row.is_empty() {
            return Ok(R::value_variants().to_vec());
        }
        let values = R::value_variants().iter().filter_map(R::to_possible_value);
        let names: Vec<String> = values.map(|value| value.get_name().to_owned()).collect();
        let unknown = |name| anyhow!("`{part}` has no row {name}; choose from {}", names.join(", "));
        self.row.iter().map(|name| R::from_str(name, false).map_err(|_| unknown(name))).collect()
    }
}

pub async fn measure(setup: &Setup, options: &Options) -> Result<Vec<Figure>> {
    let program = |variable| std::env::var_os(variable).filter(|path| !path.is_empty());
    let (Some(minio), Some(rclone)) = (program("GOOSEFS_TEST_MINIO"), program("GOOSEFS_TEST_RCLONE")) else {
        return Ok(vec![Figure::new(AREA, "all rows", "skipped: put micromamba, or minio and rclone, on PATH")]);
    };
    let scaled = |size: usize| size.div_ceil(options.shrink.map_or(1, NonZero::get));
    let (rounds, large_mib) = (options.rounds.map_or(3, NonZero::get), scaled(512));
    let mut figures = Vec::new();
    for row in options.rows::<Row>("remote")? {
        let store = Minio::start(&minio, &rclone)?;
        let measured = match row {
            Row::Read => Box::pin(sequential::read(setup, &store, large_mib, rounds)).await,
            Row::Write => Box::pin(sequential::write(setup, &store, large_mib, rounds)).await,
            Row::Rename => Box::pin(rename::measure(setup, &store, [500, 5_000].map(scaled))).await,
            Row::Small => Box::pin(small::measure(setup, &store, scaled(2_000), rounds)).await,
            Row::Random => Box::pin(random::measure(setup, &store, large_mib, scaled(200))).await,
        };
        let measured =
            measured.unwrap_or_else(|error| vec![Figure::failure(AREA, format!("{row:?}"), &format!("{error:#}"))]);
        measured.iter().for_each(|figure| eprintln!("  {}: {}", figure.workload, figure.measured));
        figures.extend(measured);
    }
    Ok(figures)
}

/// The time that one run took, and the store traffic that it caused.
struct Sample {
    took: Duration,
    stats: Stats,
}

impl Sample {
    /// Returns the run with the median time.
    fn median(mut samples: Vec<Sample>) -> Sample {
        samples.sort_by_key(|sample| sample.took);
        samples.swap_remove(samples.len() / 2)
    }

    fn requests_per(&self, objects: usize) -> Result<f64> {
        Ok(float(self.stats.total_requests()) / float(objects.try_into()?))
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, requests) = (self.took.as_secs_f64(), self.stats.total_requests());
        write!(f, "{seconds:.2} s ({requests} requests, {} in flight)", self.stats.max_in_flight)
    }
}
