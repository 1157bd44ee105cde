//! `cargo xtask sim`: deterministic cluster simulation (design/simulation.md).

use crate::cmd::test::BUILD;
use crate::suite::{self, Report};
use crate::tree;
use anyhow::{Context, Result, bail};
use clap::Args;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

/// Simulate whole clusters: --seeds N, --minutes M, --from SEED, --replay SEED [--shrunk], --plain, --workers N, --changes, --log-rot, --wild-clocks, --bug BUG
#[derive(Args, Debug)]
pub struct Sim {
    /// Optimised, without debug assertions and overflow checks
    #[arg(long)]
    release: bool,
    /// Arguments for the simulator; `--help` lists them
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    rest: Vec<String>,
}

impl Sim {
    pub fn run(self) -> Result<()> {
        let root = tree::root()?;
        match run(&root, self.release, &self.rest)?.success() {
            true => Ok(()),
            false => bail!("the simulator found a failure"),
        }
    }
}

/// Runs `seeds` simulator seeds as one check of `report`, and kills the simulator after `limit`. The seeds follow those
/// of the tests, and cycle through all fault mixes.
pub fn run_seeds(report: &mut Report, root: &Path, release: bool, seeds: u64, limit: Duration) -> Result<()> {
    let count = seeds.to_string();
    let args: Vec<String> = ["--from", "10001", "--seeds", &count].into_iter().map(str::to_owned).collect();
    let mut program = build_simulator(root, release)?;
    program.args(args);
    report.check(&format!("simulator, {seeds} seeds of all mixes"), || {
        Ok(suite::run(program, limit, suite::echo)?.success())
    })
}

fn run(root: &Path, release: bool, args: &[String]) -> Result<ExitStatus> {
    build_simulator(root, release)?.args(args).status().context("start the simulator")
}

/// Builds the simulator and returns its command. It builds like the tests do, so that nothing is rebuilt with other
/// features.
fn build_simulator(root: &Path, release: bool) -> Result<Command> {
    let mut build = Command::new("cargo");
    build.args(BUILD).current_dir(root);
    if release {
        build.arg("--release");
    }
    if !build.status().context("start cargo")?.success() {
        bail!("the simulator does not build");
    }
    let program = tree::target(root).join(if release { "release" } else { "debug" }).join("sim");
    Ok(Command::new(program))
}
