//! Runs the benchmarks in `tests/python/bench`, and provides them with the standard remote store.

use super::remote::Options;
use super::{Figure, Setup};
use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::json;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use testkit::proxy::FaultProxy;
use xtask::{python, tree};

/// A `Figure` of `harness.py`.
#[derive(serde::Deserialize)]
struct Reported {
    #[serde(rename = "what")]
    workload: String,
    measured: String,
    target: String,
    holds: bool,
    has_failed: bool,
}

/// Runs the module `bench.AREA`. If it fails, the figures that it has saved are kept.
pub fn measure(area: &str, setup: &Setup, options: &Options) -> Result<Vec<Figure>> {
    if std::env::var_os("GOOSEFS_TEST_MINIO").is_none_or(|path| path.is_empty()) {
        return Ok(vec![Figure::new(area, "all rows", "skipped: put micromamba or minio on PATH")]);
    }
    let dir = setup.directory(area)?;
    let output = dir.join("figures.json");
    let mut script = command(&area.replace('-', "_"), &setup.binary)?;
    script.args(options.arguments()).arg("--dir").arg(&dir).arg("--output").arg(&output);
    let status = script.status().context("start Python")?;
    ensure!(output.exists(), "Python measured nothing ({status}); see the error above");
    let reported: Vec<Reported> = serde_json::from_slice(&std::fs::read(&output)?)?;
    let figures = reported.into_iter().map(|Reported { workload, measured, target, holds, has_failed }| {
        let figure = Figure { has_failed, ..Figure::new(area, workload, measured) };
        if target.is_empty() { figure } else { figure.with_target(target, holds) }
    });
    let mut figures: Vec<Figure> = figures.collect();
    if !status.success() && !figures.iter().any(|figure| figure.has_failed) {
        figures.push(Figure::failure(area, "remaining rows", &format!("Python ended early ({status})")));
    }
    Ok(figures)
}

/// Returns the command that runs the module `bench.NAME` against `binary`.
fn command(name: &str, binary: &Path) -> Result<Command> {
    let mut command = python::module(&format!("bench.{name}"))?;
    command
        .env("PYTHONPATH", tree::root()?.join("tests/python"))
        .env("GOOSEFS_BIN", binary)
        .env("GOOSEFS_BENCH_TOOL", std::env::current_exe()?)
        .env("AWS_EC2_METADATA_DISABLED", "true");
    Ok(command)
}

/// Run TPC-H queries in Spark, for `./x demo --spark`
#[derive(Args, Debug)]
pub struct SparkDemo {
    /// The goosefs binary to run
    binary: PathBuf,
}

impl SparkDemo {
    pub fn run(self) -> Result<()> {
        Err(command("spark_demo", &self.binary)?.exec()).context("start Python")
    }
}

/// Serve the standard remote store: print its port, then print and reset its counters for each line of input
#[derive(Args, Debug)]
pub struct RemoteStore {
    /// Loopback port of the object store
    upstream_port: u16,
}

impl RemoteStore {
    pub fn run(self) -> Result<()> {
        let proxy = FaultProxy::standard_remote_store(([127, 0, 0, 1], self.upstream_port).into())?;
        println!("{}", proxy.addr().port());
        for line in std::io::stdin().lines() {
            line?;
            let stats = proxy.stats();
            proxy.reset_stats();
            let traffic = json!({
                "requests": stats.requests,
                "up_bytes": stats.up_bytes,
                "down_bytes": stats.down_bytes,
                "max_in_flight": stats.max_in_flight,
            });
            println!("{traffic}");
        }
        Ok(())
    }
}
