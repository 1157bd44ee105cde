//! `cargo xtask lint`: rustfmt, clippy, Checkstyle, the shipped feature set, ruff, mypy, the shards and tidy.

mod shipped;

use crate::cmd::tidy::Tidy;
use crate::python;
use crate::shards::{self, Shards};
use crate::suite::{self, Report};
use crate::tree::{self, Tree};
use anyhow::{Result, bail};
use clap::Args;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// How long clippy may take on a cold machine, beside the tests.
const CHECK_LIMIT: Duration = Duration::from_secs(90 * 60);

/// Run rustfmt, clippy, Checkstyle, ruff, mypy and tidy, and check the shards and that no test code is shipped
#[derive(Args, Debug)]
pub struct Lint {}

impl Lint {
    pub fn run(self) -> Result<()> {
        let mut report = Report::default();
        checks(&mut report, &tree::root()?)?;
        match report.failed() {
            0 => Ok(()),
            failed => bail!("{failed} of {} checks failed", report.suites.len()),
        }
    }
}

/// Runs every lint. Clippy also covers the examples, which the tests do not build.
pub fn checks(report: &mut Report, root: &Path) -> Result<()> {
    report.check("formatting", || cargo(root, &["fmt", "--all", "--check"]))?;
    report.check("clippy", || {
        cargo(root, &["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"])
    })?;
    report.check("shipped features", || {
        let problems = shipped::test_code(root)?;
        problems.iter().for_each(|problem| println!("{problem}"));
        // Every other build in the test run enables the test features, and would hide a missing `cfg`.
        Ok(problems.is_empty() && cargo(root, &["clippy", "--package=goosefs", "--locked", "--", "-D", "warnings"])?)
    })?;
    report.check("checkstyle", || {
        let mut command = Command::new(root.join("hadoop/build"));
        command.arg("lint");
        Ok(suite::run(command, CHECK_LIMIT, suite::echo)?.success())
    })?;
    report.check("ruff", || Ok(ruff(root, &["check"])? & ruff(root, &["format", "--check"])?))?;
    report.check("mypy", || mypy(root))?;
    report.check("shards", || {
        let tree = Tree::of_git(root)?;
        let problems = Shards::read(&tree)?.problems(&tree);
        problems.iter().for_each(|problem| println!("{}: {problem}", shards::TABLE));
        Ok(problems.is_empty())
    })?;
    report.check("tidy", || Tidy { write: false }.is_clean(root))
}

fn ruff(root: &Path, args: &[&str]) -> Result<bool> {
    let mut command = python::module("ruff")?;
    command.args(args).args(["--no-cache", "python", "tests/python"]).current_dir(root);
    Ok(suite::run(command, CHECK_LIMIT, suite::echo)?.success())
}

fn mypy(root: &Path) -> Result<bool> {
    let mut command = python::module("mypy")?;
    command.arg("--cache-dir").arg(tree::target(root).join("mypy")).current_dir(root.join("tests/python"));
    Ok(suite::run(command, CHECK_LIMIT, suite::echo)?.success())
}

fn cargo(root: &Path, args: &[&str]) -> Result<bool> {
    let mut command = Command::new("cargo");
    command.args(args).current_dir(root);
    Ok(suite::run(command, CHECK_LIMIT, suite::echo)?.success())
}
