//! `cargo xtask test`: the lints, the Rust tests under cargo-nextest, and the Python tests under pytest.

mod quick;
mod run;
mod selection;

pub use run::{Run, Scope};
pub use selection::{FEATURE_PACKAGES, Selection};

use crate::cmd::lint;
use crate::shards::Shards;
use crate::suite::Report;
use crate::tree::{self, Tree};
use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

/// Time limit for one build, or for one runner of the default tests or of a shard.
const SUITE_LIMIT: Duration = Duration::from_secs(90 * 60);
/// The cargo command that builds everything the tests use.
pub const BUILD: [&str; 5] = ["build", "--workspace", "--bins", "--tests", "--locked"];
/// Work beside the Python tests uses only the CPU time that they leave idle.
const BACKGROUND_NICENESS: i32 = 19;

/// Run the lints and the tests, and print the time and counts per suite
#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  ./x test --quick\n  ./x test\n  ./x test rename\n  ./x test goosefs::cluster\n  \
                        ./x test --shard fuse\n  ./x test --full upgrade")]
pub struct Test {
    /// Run only the fast lints, the core crates' unit tests, and real clients on each access path that needs no Java
    #[arg(long, exclusive = true)]
    quick: bool,
    /// Run the default lints and tests that --quick leaves out
    #[arg(long, exclusive = true)]
    skip_quick: bool,
    /// Run only the default tests that are written in this language, and no lints
    #[arg(long, exclusive = true, value_name = "LANGUAGE")]
    only: Option<Language>,
    /// Run every shard after the default tests
    #[arg(long)]
    full: bool,
    /// Run only the heavy tests of this shard; can be repeated
    #[arg(long = "shard", value_name = "NAME", conflicts_with = "full")]
    shards: Vec<String>,
    /// Print the names of the shards
    #[arg(long)]
    list_shards: bool,
    /// Run only the Rust and Python tests whose name or suite contains one of these strings, and no lints
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Language {
    Python,
    Rust,
}

impl Language {
    /// Returns the tests of `selection` that are written in this language.
    fn tests_of(self, selection: Selection) -> Selection {
        match self {
            Language::Python => Selection { pytest: selection.pytest, ..Selection::default() },
            Language::Rust => Selection { pytest: BTreeSet::new(), ..selection },
        }
    }
}

impl Test {
    pub fn run(self) -> Result<()> {
        let start = Instant::now();
        let root = tree::root()?;
        let tree = Tree::of_git(&root)?;
        let shards = Shards::read(&tree)?;
        if self.list_shards {
            shards.names().for_each(|name| println!("{name}"));
            return Ok(());
        }
        let mut report = Report::default();
        for run in self.plan(&tree, &shards)? {
            if run.scope == Scope::Default && self.filters.is_empty() {
                // The Rust tests take long to compile, and can use the CPU time that the Python tests leave idle.
                run.build_programs(&mut report, &root)?;
                beside_python_tests(&run, &mut report, &root, |report| {
                    // The build comes last because, unlike most lints, it uses every core once pytest has finished.
                    self.lint(&run.scope, report, &root)?;
                    run.build_rust_tests(report, &root)
                })?;
                run.rust(&mut report, &root)?;
            } else {
                run.build(&mut report, &root)?;
                run.rust(&mut report, &root)?;
                beside_python_tests(&run, &mut report, &root, |report| self.lint(&run.scope, report, &root))?;
            }
        }
        let hint = if self.full { "" } else { ", or use --full to search all tests" };
        ensure!(!report.suites.is_empty(), "no test matches {}; check the spelling{hint}", self.filters.join(" or "));
        report.print(start.elapsed());
        ensure!(report.failed() == 0, "{} tests or checks failed", report.failed());
        Ok(())
    }

    /// Runs the lints that accompany the tests of `scope`.
    fn lint(&self, scope: &Scope, report: &mut Report, root: &Path) -> Result<()> {
        if !self.filters.is_empty() || self.only.is_some() {
            return Ok(());
        }
        match scope {
            Scope::Quick => lint::quick_checks(report, root),
            Scope::Default => {
                if !self.skip_quick {
                    lint::quick_checks(report, root)?;
                }
                lint::other_checks(report, root)
            }
            Scope::Shard { name, .. } if name == "packages" => lint::release_checks(report, root),
            Scope::Shard { .. } | Scope::Nightly { .. } => Ok(()),
        }
    }

    /// Returns the default run, unless only shards are requested, and one run per requested shard.
    fn plan(&self, tree: &Tree, shards: &Shards) -> Result<Vec<Run>> {
        let run = |scope, selection| Run { scope, selection, release: false, limit: SUITE_LIMIT };
        let mut runs = Vec::new();
        if self.quick {
            runs.push(run(Scope::Quick, quick::tests()));
        } else if self.skip_quick {
            runs.push(run(Scope::Default, quick::other_tests(tree)?));
        } else if let Some(language) = self.only {
            runs.push(run(Scope::Default, language.tests_of(Selection::of(tree, &[])?)));
        } else if self.shards.is_empty() {
            runs.push(run(Scope::Default, Selection::of(tree, &self.filters)?));
        }
        let names: BTreeSet<&str> =
            if self.full { shards.names().collect() } else { self.shards.iter().map(String::as_str).collect() };
        for name in names {
            let scope = Scope::Shard { name: name.to_owned(), workers: shards.get(name)?.workers };
            runs.push(run(scope, Selection::of(&shards.files(tree, name), &self.filters)?));
        }
        Ok(runs)
    }
}

/// Runs the Python tests, and concurrently `work` at the lowest priority.
///
/// Nothing runs beside the Rust tests: they need cargo's lock on the target directory, and some measure elapsed time.
fn beside_python_tests(
    run: &Run,
    report: &mut Report,
    root: &Path,
    work: impl Fn(&mut Report) -> Result<()> + Sync,
) -> Result<()> {
    report.concurrently(&[&|report| run.python(report, root), &|report| {
        // On Linux, this affects only the calling thread and its child processes.
        rustix::process::nice(BACKGROUND_NICENESS)?;
        work(report)
    }])
}
