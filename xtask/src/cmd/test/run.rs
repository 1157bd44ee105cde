//! Builds a selection of tests, and starts nextest and pytest on it.

use super::selection::{DOCTESTS, FEATURE_PACKAGES, Selection};
use crate::suite::{self, Report};
use crate::{python, tree};
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// `.config/nextest.toml` defines how many of these slots each test takes.
const NEXTEST_SLOTS_PER_CORE: usize = 3;
const PYTEST_WORKERS_PER_CORE: usize = 2;
/// Limits the pytest workers, because each starts its own S3 server.
const PYTEST_WORKERS_MAX: usize = 8;

/// Which of the selected tests are eligible.
#[derive(PartialEq, Eq)]
pub enum Scope {
    /// All but the heavy tests.
    Default,
    /// Like `Default`, for the selection of `--quick`, which needs no Hadoop library.
    Quick,
    /// Only the heavy tests, with at most `workers` pytest processes.
    Shard { name: String, workers: Option<usize> },
    /// All tests. Randomised ones repeat `rounds` times.
    Nightly { rounds: u64 },
}

/// Options shared by the test runners.
pub struct Run {
    pub scope: Scope,
    pub selection: Selection,
    pub release: bool,
    /// Time limit for one runner.
    pub limit: Duration,
}

impl Run {
    /// Builds the selected Rust tests, and the programs for the Python tests.
    pub fn build(&self, report: &mut Report, root: &Path) -> Result<()> {
        self.build_rust_tests(report, root)?;
        self.build_programs(report, root)
    }

    /// Builds the selected Rust tests.
    pub fn build_rust_tests(&self, report: &mut Report, root: &Path) -> Result<()> {
        if self.selection.filtersets.is_empty() {
            return Ok(());
        }
        let mut cargo = self.cargo(root, &["test", "--no-run"]);
        cargo.args(&self.selection.targets);
        self.compile(report, "build of the Rust tests", cargo)
    }

    /// Builds the server, the two native libraries and the remote store for the Python tests.
    pub fn build_programs(&self, report: &mut Report, root: &Path) -> Result<()> {
        if self.selection.pytest.is_empty() {
            return Ok(());
        }
        // These packages have no examples: the flag only enables the features of their dev-dependencies.
        let mut cargo = self.cargo(root, &["build", "--bin=goosefs", "--lib", "--examples"]);
        cargo.arg("--package=python").args(FEATURE_PACKAGES);
        if self.scope != Scope::Quick {
            cargo.args(["--package=hadoop", "--bin=bench"]);
        }
        self.compile(report, "build of the programs", cargo)
    }

    fn compile(&self, report: &mut Report, phase: &str, cargo: Command) -> Result<()> {
        let status = report.phase(&self.title(phase), || suite::run(cargo, self.limit, suite::echo))?;
        ensure!(status.success(), "the {phase} failed");
        Ok(())
    }

    /// Runs the selected Rust tests.
    pub fn rust(&self, report: &mut Report, root: &Path) -> Result<()> {
        if !self.selection.filtersets.is_empty() {
            self.nextest(report, root)?;
        }
        if !self.selection.doctests.is_empty() && !matches!(self.scope, Scope::Shard { .. }) {
            // nextest cannot run doctests.
            let mut cargo = self.cargo(root, &["test", "--doc", "--no-fail-fast"]);
            cargo.args(FEATURE_PACKAGES).args(&self.selection.doctests);
            report.run_as_one(DOCTESTS, cargo, self.limit)?;
        }
        Ok(())
    }

    fn nextest(&self, report: &mut Report, root: &Path) -> Result<()> {
        let profile = if matches!(self.scope, Scope::Nightly { .. }) { "nightly" } else { "default" };
        let eligible = if matches!(self.scope, Scope::Shard { .. }) { "not default()" } else { "default()" };
        // Only a configuration file can move nextest's reports out of the checkout.
        let reports = self.reports(root)?;
        let config = reports.join("nextest.toml");
        let dir = toml::Value::from(reports.display().to_string());
        let junit = "{ path = 'nextest.xml', store-success-output = true }";
        std::fs::write(&config, format!("store.dir = {dir}\nprofile.{profile}.junit = {junit}\n"))
            .with_context(|| format!("write {}", config.display()))?;

        let runner = toml::Value::from(root.join("tools/report-cpu-time").display().to_string());
        let mut nextest = Command::new(std::env::var_os("GOOSEFS_TEST_NEXTEST").unwrap_or("cargo-nextest".into()));
        nextest
            .args(["nextest", "run", "--locked", "--no-tests=pass", "--color=never", "--profile", profile])
            .arg(format!("--tool-config-file=xtask:{}", config.display()))
            .arg(format!("--config=target.'cfg(unix)'.runner=[{runner}]"))
            .arg(format!("--test-threads={}", cores() * NEXTEST_SLOTS_PER_CORE))
            .args(self.release.then_some("--release"))
            .args(&self.selection.targets)
            .arg("--ignore-default-filter")
            .args(self.selection.filtersets.iter().map(|set| format!("--filterset=({eligible}) & {set}")));
        self.configure(&mut nextest, root);
        report.run_junit(&self.title("Rust tests"), nextest, &reports.join(profile).join("nextest.xml"), self.limit)
    }

    /// Runs the selected Python tests against the programs from [`Run::build_programs`].
    pub fn python(&self, report: &mut Report, root: &Path) -> Result<()> {
        if self.selection.pytest.is_empty() {
            return Ok(());
        }
        let mut pytest = python::module("pytest")?;
        let mut workers_max = PYTEST_WORKERS_MAX;
        match self.scope {
            Scope::Default | Scope::Quick => {}
            Scope::Shard { workers, .. } => {
                pytest.arg("--heavy-only");
                workers_max = workers.unwrap_or(workers_max);
            }
            Scope::Nightly { .. } => {
                pytest.arg("--full");
            }
        }
        let junit = self.reports(root)?.join("pytest.xml");
        let programs = tree::target(root).join(if self.release { "release" } else { "debug" });
        pytest
            .args(["--quiet", "--color=no", "--allow-no-tests", "--dist=worksteal"])
            .arg(format!("--numprocesses={}", (cores() * PYTEST_WORKERS_PER_CORE).min(workers_max)))
            .arg(format!("--junitxml={}", junit.display()))
            .args(&self.selection.pytest)
            .env("GOOSEFS_JNI_LIB", programs.join("libgoosefs_hadoop.so"))
            .env("GOOSEFS_PYTHON_LIB", programs.join("libgoosefs_io.so"))
            .env("GOOSEFS_BENCH_TOOL", programs.join("bench"))
            .env("GOOSEFS_BIN", programs.join("goosefs"));
        self.configure(&mut pytest, root);
        report.run_junit(&self.title("Python tests"), pytest, &junit, self.limit)
    }

    fn title(&self, phase: &str) -> String {
        match &self.scope {
            Scope::Shard { name, .. } => format!("shard {name}: {phase}"),
            Scope::Default | Scope::Quick | Scope::Nightly { .. } => phase.to_owned(),
        }
    }

    /// Creates and returns the directory for reports. Each shard has its own, so that shards can run concurrently.
    fn reports(&self, root: &Path) -> Result<PathBuf> {
        let mut dir = tree::reports(root)?;
        match &self.scope {
            Scope::Shard { name, .. } => dir.extend(["shards", name.as_str()]),
            Scope::Quick => dir.push("quick"),
            Scope::Default | Scope::Nightly { .. } => {}
        }
        std::fs::create_dir_all(&dir).with_context(|| format!("create {}", dir.display()))?;
        Ok(dir)
    }

    fn cargo(&self, root: &Path, args: &[&str]) -> Command {
        let mut cargo = Command::new("cargo");
        cargo.args(args).arg("--locked").args(self.release.then_some("--release"));
        self.configure(&mut cargo, root);
        cargo
    }

    fn configure(&self, command: &mut Command, root: &Path) {
        // No test may fall back to the credentials of the machine that it runs on.
        command.current_dir(root).env("AWS_EC2_METADATA_DISABLED", "true");
        if let Scope::Nightly { rounds } = self.scope {
            command.env("GOOSEFS_TEST_ROUNDS", rounds.to_string());
        }
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
