//! `cargo xtask lint`: rustfmt, clippy, rustdoc, Checkstyle, ShellCheck, the feature sets, ruff, mypy, the shards and tidy.

mod clippy;
mod shared_build;
mod shipped;

use crate::cmd::tidy::Tidy;
use crate::python;
use crate::shards::{self, Shards};
use crate::suite::{self, Report};
use crate::tree::{self, Tree};
use anyhow::{Context, Result, bail};
use clap::Args;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// How long clippy may take on a cold machine, beside the tests.
const CHECK_LIMIT: Duration = Duration::from_secs(90 * 60);
/// The other shell scripts predate the lint.
const SHELL_SCRIPTS: [&str; 7] = [
    "x",
    ".ci/run",
    "packaging/binary-wheel",
    "packaging/image/build",
    "tools/copy-libraries",
    "tools/prerequisites.sh",
    "tools/report-cpu-time",
];

/// Run rustfmt, clippy, rustdoc, Checkstyle, ShellCheck, ruff, mypy and tidy, and check the shards and that no test code is shipped
#[derive(Args, Debug)]
pub struct Lint {}

impl Lint {
    pub fn run(self) -> Result<()> {
        let mut report = Report::default();
        let root = tree::root()?;
        quick_checks(&mut report, &root)?;
        other_checks(&mut report, &root)?;
        release_checks(&mut report, &root)?;
        match report.failed() {
            0 => Ok(()),
            failed => bail!("{failed} of {} checks failed", report.suites.len()),
        }
    }
}

/// Runs the lints of `./x test --quick`.
pub fn quick_checks(report: &mut Report, root: &Path) -> Result<()> {
    report.check("formatting", || cargo(root, &["fmt", "--all", "--check"]))?;
    report.check("ruff", || Ok(ruff(root, &["check"])? & ruff(root, &["format", "--check"])?))?;
    report.check("shards", || {
        let tree = Tree::of_git(root)?;
        let problems = Shards::read(&tree)?.problems(&tree);
        problems.iter().for_each(|problem| println!("{}: {problem}", shards::TABLE));
        Ok(problems.is_empty())
    })?;
    report.check("tidy", || Tidy { write: false }.is_clean(root))
}

/// Runs the remaining lints of `./x test`. Clippy also covers the examples, which the tests do not build.
pub fn other_checks(report: &mut Report, root: &Path) -> Result<()> {
    report.check("clippy", || clippy::is_clean(root))?;
    report.check("shipped features", || {
        let problems = shipped::test_code(root)?;
        problems.iter().for_each(|problem| println!("{problem}"));
        Ok(problems.is_empty())
    })?;
    report.check("shared build", || {
        let rebuilt = shared_build::rebuilt_crates(root)?;
        for name in &rebuilt {
            println!("{name} would be compiled twice; enable its other features in the dev-dependencies of bench");
        }
        Ok(rebuilt.is_empty())
    })?;
    report.check("checkstyle", || {
        let mut command = Command::new(root.join("hadoop/build"));
        command.arg("lint");
        Ok(suite::run(command, CHECK_LIMIT, suite::echo)?.success())
    })?;
    report.check("shellcheck", || shellcheck(root))?;
    report.check("mypy", || mypy(root))
}

/// Runs the lints of the shard `packages`. They compile with other features than the tests, which takes minutes.
pub fn release_checks(report: &mut Report, root: &Path) -> Result<()> {
    // Every other build enables the test features, which would hide a missing `cfg`.
    report.check("clippy without test features", || {
        cargo(root, &["clippy", "--package=goosefs", "--locked", "--", "-D", "warnings"])
    })?;
    report.check("rustdoc of client", || {
        let mut command = Command::new("cargo");
        command.args(["doc", "--package=client", "--no-deps", "--locked"]).current_dir(root);
        command.env("RUSTDOCFLAGS", "-D warnings");
        Ok(suite::run(command, CHECK_LIMIT, suite::echo)?.success())
    })
}

fn shellcheck(root: &Path) -> Result<bool> {
    let program = std::env::var_os("GOOSEFS_TEST_SHELLCHECK")
        .context("cannot run ShellCheck: GOOSEFS_TEST_SHELLCHECK is not set; run this command through ./x")?;
    let mut command = Command::new(program);
    command.args(SHELL_SCRIPTS).current_dir(root);
    Ok(suite::run(command, CHECK_LIMIT, suite::echo)?.success())
}

fn ruff(root: &Path, args: &[&str]) -> Result<bool> {
    let mut command = python::module("ruff")?;
    command.args(args).args(["--no-cache", "packaging", "python", "tests/python"]).current_dir(root);
    Ok(suite::run(command, CHECK_LIMIT, suite::echo)?.success())
}

fn mypy(root: &Path) -> Result<bool> {
    let mut command = python::module("mypy")?;
    command.arg("--cache-dir").arg(tree::target(root).join("mypy")).current_dir(root.join("tests/python"));
    Ok(suite::run(command, CHECK_LIMIT, suite::echo)?.success())
}

/// Returns a line with the name, version and features of each crate that the selected packages reach through `edges`.
fn crates_with_features(root: &Path, edges: &str, selection: &[&str]) -> Result<BTreeSet<String>> {
    let mut cargo = Command::new("cargo");
    cargo.args(["tree", "--locked", "--edges", edges]).args(selection).current_dir(root);
    let tree = suite::output(cargo.args(["--color=never", "--prefix=none", "--format={p} {f}"]))?;
    Ok(tree.lines().map(|line| line.trim_end_matches("(*)").trim_end().to_owned()).collect())
}

fn cargo(root: &Path, args: &[&str]) -> Result<bool> {
    let mut command = Command::new("cargo");
    command.args(args).current_dir(root);
    Ok(suite::run(command, CHECK_LIMIT, suite::echo)?.success())
}
