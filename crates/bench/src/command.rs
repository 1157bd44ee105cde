//! `./x bench`: runs the benchmarks, prints the figures, and saves them in the target directory.

use crate::parts::{
    Figure, Setup, advisor, audit_log, cold, failover, fallback, group, load, metadata, native_reads, native_writes,
    overload, random_reads, rebuild, remote, scale, script, slow_readers, start, warm, wire,
};
use crate::report::{Report, Section};
use crate::selection::{Part, Selection, SelectionParser, script_parts};
use anyhow::{Context, Result, anyhow};
use clap::Args;
use futures::FutureExt;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::time::Instant;
use xtask::{machine, tree};

const FILES: u64 = 1_000_000;
const SCALE_FILES: u64 = 10_000_000;
const FAILOVERS: usize = 50;

/// Measure speed and memory
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  ./x bench\n  ./x bench --only cold --only warm\n  ./x bench --only fuse:sequential,small"
)]
pub struct Bench {
    /// Measure only this part or these rows of it (may be repeated; parts run in the order given)
    #[arg(long, value_name = "PART[:ROW,...]", value_parser = SelectionParser)]
    only: Vec<Selection>,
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
    /// Saves the report after every part. A part that fails does not stop the others.
    pub fn run(self) -> Result<()> {
        let mut report = Report {
            date: machine::first_output_line("date", &["-u", "+%Y-%m-%dT%H%M%SZ"]),
            commit: machine::first_output_line("git", &["describe", "--always", "--dirty", "--abbrev=12"]),
            machine: machine::describe(),
            sections: Vec::new(),
        };
        let file = tree::reports(&tree::root()?)?.join(format!("bench-{}.md", report.date));
        let selections = if self.only.is_empty() { Selection::defaults() } else { self.only.clone() };
        for Selection { part, rows } in selections {
            let (name, began) = (part.name(), Instant::now());
            eprintln!("measuring {name} …");
            let figures = self.run_part(part, rows).unwrap_or_else(|error| {
                eprintln!("  failed: {error:#}");
                vec![Figure::failure(&name, "all rows", &format!("{error:#}"))]
            });
            report.sections.push(Section { part, took: began.elapsed(), figures });
            std::fs::write(&file, report.document()).with_context(|| format!("write {}", file.display()))?;
            eprintln!("{name} took {} s", began.elapsed().as_secs());
        }
        println!("{}\nThe figures are saved in {}", report.table(), file.display());
        report.outcome()
    }

    /// Gives the part its own directory and runtime, so that it leaves no files or tasks to the next one.
    fn run_part(&self, part: Part, rows: Vec<String>) -> Result<Vec<Figure>> {
        let parent = self.dir.clone().unwrap_or_else(std::env::temp_dir);
        let dir = tempfile::Builder::new().prefix("goosefs-bench-").tempdir_in(&parent);
        let dir = dir.with_context(|| format!("make a directory in {}", parent.display()))?;
        let setup = Setup {
            binary: self.binary.clone(),
            dir: dir.path().to_owned(),
            files: self.files.unwrap_or(FILES),
            scale_files: self.files.unwrap_or(SCALE_FILES),
            failovers: self.failovers,
        };
        let options = self.remote.with_rows(rows);
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let measured = runtime.block_on(AssertUnwindSafe(measure(part, &setup, &options)).catch_unwind());
        runtime.shutdown_background();
        measured.map_err(|_| anyhow!("the benchmark panicked"))?
    }
}

async fn measure(part: Part, setup: &Setup, options: &remote::Options) -> Result<Vec<Figure>> {
    match part {
        Part::Metadata => Box::pin(metadata::measure(setup)).await,
        Part::Group => Box::pin(group::measure(setup)).await,
        Part::Failover => Box::pin(failover::measure_writes(setup, options.rows("failover")?)).await,
        Part::Takeover => Box::pin(failover::fleet::measure(setup)).await,
        Part::Warm => Box::pin(warm::measure(setup)).await,
        Part::NativeReads => Box::pin(native_reads::measure(setup)).await,
        Part::NativeWrites => Box::pin(native_writes::measure(setup)).await,
        Part::Cold => Box::pin(cold::measure(setup)).await,
        Part::Remote => Box::pin(remote::measure(setup, options)).await,
        Part::AuditLog => Box::pin(audit_log::measure(setup)).await,
        Part::Fallback => Box::pin(fallback::measure(setup)).await,
        Part::RandomReads => Box::pin(random_reads::measure(setup)).await,
        Part::SlowReaders => Box::pin(slow_readers::measure(setup)).await,
        Part::Advisor => Box::pin(advisor::measure(setup)).await,
        Part::Start => Box::pin(start::measure(setup)).await,
        Part::Wire => Box::pin(wire::measure(setup)).await,
        Part::InProcess => Box::pin(wire::in_process(setup)).await,
        Part::Load => Box::pin(load::measure(setup)).await,
        Part::Overload => Box::pin(overload::measure(setup)).await,
        Part::Scale => Box::pin(scale::measure(setup)).await,
        Part::Rebuild => Box::pin(rebuild::measure(setup)).await,
        script_parts!() => script::measure(&part.name(), setup, options),
    }
}
