//! `./x bench`: runs the benchmarks, prints the figures, and saves them in the target directory.

use crate::parts::{
    Figure, Setup, advisor, audit_log, cold, failover, fallback, group, load, metadata, native_reads, native_writes,
    overload, random_reads, rebuild, remote, scale, script, slow_readers, start, warm, wire,
};
use anyhow::{Context, Result, bail};
use clap::{Args, ValueEnum};
use comfy_table::{Table, presets};
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use xtask::{machine, tree};

const FILES: u64 = 1_000_000;
const SCALE_FILES: u64 = 10_000_000;
const FAILOVERS: usize = 50;
/// The areas in which a missed target is not a failure, because their targets depend on spare cores for clients, MinIO
/// and the proxy.
const ADVISORY: &[&str] = &[
    remote::AREA,
    "savings",
    "security",
    "kubernetes",
    "spark",
    "fuse",
    "s3",
    "jobs",
    "web",
    "audit log",
    "sync",
    "freshness",
    "hdfs",
    "zookeeper",
    "peers",
    "growth",
];

/// One group of figures.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Part {
    /// Durable creates and warm status: CPU, syncs, latency
    Metadata,
    /// Three masters: replication cost and failover time
    Group,
    /// Pause of write-through files and renames when the leader is killed or goes silent; about 15 minutes
    Failover,
    /// Time until a new leader serves 1,000 simulated workers of 10,000 blocks each; about 3 minutes
    Takeover,
    /// ZooKeeper mode: journal flush latency against Raft, and failover time; about 2 minutes
    Zookeeper,
    /// A warm sequential read against a bare server
    Warm,
    /// Warm reads by the native client, against a plain socket
    #[value(name = "own-reads")]
    NativeReads,
    /// Cache-only and write-through writes by the native client, and a thousand concurrent readers
    #[value(name = "own-writes")]
    NativeWrites,
    /// Cold reads against a direct GET
    Cold,
    /// Transfers and renames on MinIO behind the standard remote store; about 4 minutes
    Remote,
    /// The S3 gateway beside MinIO: warm reads, listings and upload memory
    S3,
    /// Delay until active sync shows an outside change; about 2 minutes
    Sync,
    /// Listings of cold trees, the cost of rechecks, and memory on ten million keys; about 15 minutes
    Freshness,
    /// File-browser pages by directory size; about 2 minutes
    Web,
    /// Metadata throughput with and without the audit log
    AuditLog,
    /// Spark queries and an ETL job on MinIO, against the bare connector; about 6 minutes
    Spark,
    /// Load jobs against rclone, their memory, and their effect on warm reads; about 4 minutes
    Jobs,
    /// Cold reads from HDFS against Hadoop's own client; about 2 minutes
    Hdfs,
    /// Store traffic and cost for a skewed mix of ETL, BI and training reads, at four cache sizes; about 2 minutes
    Savings,
    /// Reads and metadata calls with TLS and authentication, against the same without; about 2 minutes
    Security,
    /// From `helm install` to the first cached read, and warm reads in a pod; needs root, about 5 minutes
    Kubernetes,
    /// Under-store fallback with a hung or slow worker, against a direct GET
    #[value(name = "past")]
    Fallback,
    /// Random reads: bytes fetched when cold, and speed when warm
    #[value(name = "pieces")]
    RandomReads,
    /// Reads through a FUSE mount against a local file and rclone, and its memory; about 4 minutes
    Fuse,
    /// Memory under slow readers
    SlowReaders,
    /// CPU cost of the cache advisor
    Advisor,
    /// Start of a master with many files
    Start,
    /// Requests per CPU-second for official and native clients
    Wire,
    /// Requests per CPU-second inside the master process
    InProcess,
    /// Metadata load of a million objects: CPU, journal size, memory and crash recovery
    Load,
    /// Throughput and load shedding of a one-core master at twice its capacity
    Overload,
    /// Memory, disk and time for ten million files, directory entries and block locations; about 30 minutes
    Scale,
    /// Alluxio, JuiceFS, MinIO and rclone beside GooseFS; about 15 minutes
    Peers,
    /// Cost per operation at ten times the files, directory size and clients, and scaling with workers; about 5 minutes
    Growth,
    /// Memory, descriptors and disk use under a mixed load through all protocols; runs only on request, 30 minutes
    Soak,
    /// Rebuild of an empty master; runs only on request, about 10 minutes with `--files 5000000`
    Rebuild,
}

/// Measure speed and memory
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  ./x bench\n  ./x bench --only cold --only warm\n  ./x bench --only remote --row rename"
)]
pub struct Bench {
    /// Measure only this part (may be repeated)
    #[arg(long, value_enum)]
    only: Vec<Part>,
    /// Files of the largest tree (default: 1000000, and 10000000 for `scale`), or blocks for `takeover`
    #[arg(long)]
    files: Option<u64>,
    /// Number of times to kill the leader; 0 skips the failover measurements
    #[arg(long, default_value_t = FAILOVERS)]
    failovers: usize,
    /// Directory on the disk to be measured (default: the system's temporary directory)
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The goosefs binary to run
    #[arg(long, env = "GOOSEFS_BIN")]
    binary: PathBuf,
    #[command(flatten)]
    remote: remote::Options,
}

impl Bench {
    pub fn run(self) -> Result<()> {
        let began = Instant::now();
        let mut builder = tempfile::Builder::new();
        builder.prefix("goosefs-bench-");
        let parent = self.dir.clone().unwrap_or_else(std::env::temp_dir);
        let dir = builder.tempdir_in(&parent).with_context(|| format!("make a directory in {}", parent.display()))?;
        let setup = Setup {
            binary: self.binary.clone(),
            dir: dir.path().to_owned(),
            files: self.files.unwrap_or(FILES),
            scale_files: self.files.unwrap_or(SCALE_FILES),
            failovers: self.failovers,
        };
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let mut figures = Vec::new();
        for part in Part::value_variants() {
            let is_default = !matches!(part, Part::Rebuild | Part::Soak);
            let is_selected = if self.only.is_empty() { is_default } else { self.only.contains(part) };
            if !is_selected {
                continue;
            }
            eprintln!("measuring {} …", part.to_possible_value().expect("no part is hidden").get_name());
            let measured = runtime.block_on(async {
                match part {
                    Part::Metadata => Box::pin(metadata::measure(&setup)).await,
                    Part::Group => Box::pin(group::measure(&setup)).await,
                    Part::Failover => Box::pin(failover::measure_writes(&setup)).await,
                    Part::Takeover => Box::pin(failover::fleet::measure(&setup)).await.map(|figure| vec![figure]),
                    Part::Warm => Box::pin(warm::measure(&setup)).await,
                    Part::NativeReads => Box::pin(native_reads::measure(&setup)).await,
                    Part::NativeWrites => Box::pin(native_writes::measure(&setup)).await,
                    Part::Cold => Box::pin(cold::measure(&setup)).await,
                    Part::Remote => Box::pin(remote::measure(&setup, &self.remote)).await,
                    Part::S3 => script::measure("s3", &setup, &self.remote),
                    Part::Zookeeper => script::measure("zookeeper", &setup, &self.remote),
                    Part::Sync => script::measure("sync", &setup, &self.remote),
                    Part::Freshness => script::measure("freshness", &setup, &self.remote),
                    Part::Web => script::measure("web", &setup, &self.remote),
                    Part::AuditLog => Box::pin(audit_log::measure(&setup)).await,
                    Part::Spark => script::measure("spark", &setup, &self.remote),
                    Part::Jobs => script::measure("jobs", &setup, &self.remote),
                    Part::Hdfs => script::measure("hdfs", &setup, &self.remote),
                    Part::Savings => script::measure("savings", &setup, &self.remote),
                    Part::Security => script::measure("security", &setup, &self.remote),
                    Part::Kubernetes => script::measure("kubernetes", &setup, &self.remote),
                    Part::Fallback => Box::pin(fallback::measure(&setup)).await,
                    Part::RandomReads => Box::pin(random_reads::measure(&setup)).await,
                    Part::Fuse => script::measure("fuse", &setup, &self.remote),
                    Part::SlowReaders => Box::pin(slow_readers::measure(&setup)).await,
                    Part::Advisor => Box::pin(advisor::measure(&setup)).await,
                    Part::Start => Box::pin(start::measure(&setup)).await,
                    Part::Wire => Box::pin(wire::measure(&setup)).await,
                    Part::InProcess => Box::pin(wire::in_process(&setup)).await,
                    Part::Load => Box::pin(load::measure(&setup)).await,
                    Part::Overload => Box::pin(overload::measure(&setup)).await,
                    Part::Scale => Box::pin(scale::measure(&setup)).await,
                    Part::Peers => script::measure("peers", &setup, &self.remote),
                    Part::Growth => script::measure("growth", &setup, &self.remote),
                    Part::Soak => script::measure("soak", &setup, &self.remote),
                    Part::Rebuild => Box::pin(rebuild::measure(&setup)).await,
                }
            });
            figures.extend(measured.with_context(|| format!("measure {part:?}"))?);
            // Free the disk for the next benchmark.
            for entry in std::fs::read_dir(dir.path())? {
                std::fs::remove_dir_all(entry?.path())?;
            }
        }
        println!("{}", table(&figures));
        let date = machine::first_output_line("date", &["-u", "+%Y-%m-%dT%H%M%SZ"]);
        let commit = machine::first_output_line("git", &["describe", "--always", "--dirty", "--abbrev=12"]);
        let text = document(&figures, &date, &commit, &machine::describe(), began.elapsed());
        let file = tree::reports(&tree::root()?)?.join(format!("bench-{date}.md"));
        std::fs::write(&file, text).with_context(|| format!("write {}", file.display()))?;
        println!("The figures are saved in {}", file.display());
        let required = figures.iter().filter(|figure| !ADVISORY.contains(&figure.area));
        match required.filter(|figure| figure.target.as_ref().is_some_and(|(_, holds)| !holds)).count() {
            0 => Ok(()),
            missed => bail!("{missed} figures miss their target"),
        }
    }
}

fn verdict(figure: &Figure) -> (&str, &str) {
    match &figure.target {
        Some((target, true)) => (target, "holds"),
        Some((target, false)) => (target, "MISSED"),
        None => ("", ""),
    }
}

fn table(figures: &[Figure]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_BORDERS_ONLY).set_header(vec!["area", "workload", "measured", "target", ""]);
    for figure in figures {
        let (target, holds) = verdict(figure);
        table.add_row(vec![figure.area, &figure.workload, &figure.measured, target, holds]);
    }
    table
}

fn document(figures: &[Figure], date: &str, commit: &str, machine: &str, took: Duration) -> String {
    let mut out = format!(
        "# Benchmarks\n\nWritten by `./x bench`: one run, everything on one machine, master, worker, client and store on \
         its loopback. Ratios compare with a bare probe in the same run; CPU is that of the processes named, user and \
         system. Nothing here says how fast another machine is.\n\n\
         | | |\n|---|---|\n| when | {date} |\n| commit | {commit} |\n| machine | {machine} |\n| time | {:.0} min |\n\n\
         | area | workload | measured | target | |\n|---|---|---|---|---|\n",
        took.as_secs_f64() / 60.0
    );
    for figure in figures {
        let (target, holds) = verdict(figure);
        writeln!(out, "| {} | {} | {} | {target} | {holds} |", figure.area, figure.workload, figure.measured)
            .expect("writing to a string cannot fail");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_has_the_commit_the_figures_and_their_verdicts() {
        let figures = [
            Figure::new("metadata", "create", "90 µs").with_target("≤ 120 µs", true),
            Figure::new("warm", "read", "80 %").with_target("≥ 90 %", false),
            Figure::new("start", "replay", "1 s"),
        ];
        let text = document(&figures, "2030-01-02", "abc", "2 × cpu", Duration::from_secs(600));
        for part in [
            "| commit | abc |",
            "10 min",
            "| metadata | create | 90 µs | ≤ 120 µs | holds |",
            "≥ 90 % | MISSED |",
            "| start | replay | 1 s |  |  |",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }
}
