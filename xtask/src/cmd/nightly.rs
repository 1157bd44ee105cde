//! `cargo xtask nightly`: the full suite with many random rounds, the simulator and the fuzzers.

use crate::cmd::test::{Run, Scope, Selection};
use crate::cmd::{fuzz, sim};
use crate::machine;
use crate::suite::Report;
use crate::tree::{self, Tree};
use anyhow::{Context, Result, bail};
use clap::Args;
use std::fmt::Write as _;
use std::fs;
use std::time::{Duration, Instant};

/// The time limit for one program of the run.
const SUITE_LIMIT: Duration = Duration::from_secs(12 * 60 * 60);
/// The number of simulator seeds per round.
const SIM_SEEDS_PER_ROUND: u64 = 10;

/// Run the full suite with many random rounds, the simulator and the fuzzers
#[derive(Args, Debug)]
pub struct Nightly {
    /// How often each random test repeats (GOOSEFS_TEST_ROUNDS)
    #[arg(long, default_value_t = 200)]
    rounds: u64,
    /// Test the release build: optimised, without debug assertions and overflow checks
    #[arg(long)]
    release: bool,
    /// Total running time of the fuzz targets
    #[arg(long, default_value_t = 10)]
    fuzz_minutes: u64,
}

impl Nightly {
    pub fn run(self) -> Result<()> {
        let root = tree::root()?;
        let start = Instant::now();
        let mut report = Report::default();
        let run = Run {
            scope: Scope::Nightly { rounds: self.rounds },
            selection: Selection::of(&Tree::of_git(&root)?, &[])?,
            release: self.release,
            limit: SUITE_LIMIT,
        };
        run.build(&mut report, &root)?;
        // Most tests wait for processes and disks, so the CPU-bound simulator and fuzzers run alongside them.
        report.concurrently(&[&|report| run.rust(report, &root), &|report| run.python(report, &root), &|report| {
            sim::run_seeds(report, &root, self.release, self.rounds * SIM_SEEDS_PER_ROUND, run.limit)?;
            fuzz::run_all(report, &root, self.release, self.fuzz_minutes)
        }])?;
        let commit = machine::first_output_line("git", &["describe", "--always", "--dirty", "--abbrev=12"]);
        let date = machine::first_output_line("date", &["-u", "+%Y-%m-%d %H:%M UTC"]);
        let text = self.summary(&report, &date, &commit, &machine::describe(), start.elapsed());
        let file = tree::reports(&root)?.join("nightly.md");
        fs::write(&file, text).with_context(|| format!("write {}", file.display()))?;
        println!("The summary is in {}", file.display());
        report.print(start.elapsed());
        match report.failed() {
            0 => Ok(()),
            failed => bail!("{failed} tests failed"),
        }
    }

    fn summary(&self, report: &Report, date: &str, commit: &str, machine: &str, elapsed: Duration) -> String {
        let rounds = self.rounds;
        let profile = if self.release { "release" } else { "test" };
        let mut out = format!(
            "# The last nightly run\n\nWritten by `cargo xtask nightly --rounds {rounds}`: every test in the {profile} \
             profile, the random ones {rounds} times, and the fuzz targets for {} minutes from a new seed.\n\n\
             | | |\n|---|---|\n| when | {date} |\n| commit | {commit} |\n| machine | {machine} |\n| time | {:.0} min |\n\
             | result | {} |\n\n| suite | time | passed | failed |\n|---|--:|--:|--:|\n",
            self.fuzz_minutes,
            elapsed.as_secs_f64() / 60.0,
            report.totals(),
        );
        for suite in &report.suites {
            let seconds = suite.took.as_secs_f64();
            writeln!(out, "| {} | {seconds:.1} s | {} | {} |", suite.name, suite.passed, suite.failed)
                .expect("writing to a string cannot fail");
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::Suite;

    #[test]
    fn the_summary_includes_the_options_commit_and_results() {
        let suite = Suite {
            name: "tests/crash.rs".into(),
            took: Duration::from_secs(90),
            passed: 7,
            failed: 1,
            ..Suite::default()
        };
        let report = Report { suites: vec![suite], ..Report::default() };
        let nightly = Nightly { rounds: 200, release: false, fuzz_minutes: 10 };
        let text = nightly.summary(&report, "2030-01-02", "abc", "2 × cpu", Duration::from_secs(120));
        for part in [
            "--rounds 200",
            "test profile",
            "fuzz targets for 10 minutes",
            "| commit | abc |",
            "2 min",
            "7 passed, 1 failed",
            "| tests/crash.rs | 90.0 s | 7 | 1 |",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }
}
