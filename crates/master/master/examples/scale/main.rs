//! Measures a master at scale: memory and disk per inode, startup and replay time, and memory per block location.
//!
//! `./x bench --only scale` runs this example and parses its output.

mod blocks;
mod child;
mod clients;
mod fixture;
mod growth;
mod process;
mod replay;

use std::path::PathBuf;
use std::time::Duration;

/// The command-line options.
pub struct Options {
    /// The number of files in the tree.
    pub files: u64,
    pub dir: PathBuf,
}

impl Options {
    fn from_arguments() -> Options {
        let dir = std::env::temp_dir();
        let mut options = Options { files: 10_000_000, dir };
        let mut arguments = std::env::args().skip(1);
        while let Some(name) = arguments.next() {
            let mut value = || arguments.next().unwrap_or_else(|| panic!("{name} takes a value"));
            match name.as_str() {
                "--files" => options.files = value().parse().expect("--files takes a whole number"),
                "--dir" => options.dir = value().into(),
                _ => panic!("unknown option {name}; the options are --files and --dir"),
            }
        }
        options
    }

    /// Returns the size of the small tree that the full one is compared with.
    pub fn small_tree(&self) -> u64 {
        (self.files / 10).max(1)
    }
}

/// Prints one figure as tab-separated fields: workload, result, target, and whether it is met.
pub fn figure(workload: &str, measured: &str, target: Option<(&str, bool)>) {
    let (target, is_met) = target.unwrap_or(("", true));
    println!("{workload}\t{measured}\t{target}\t{is_met}");
}

/// Returns the microseconds per operation.
pub fn us_each(total: Duration, count: u64) -> f64 {
    total.as_secs_f64() * 1e6 / float(count.max(1))
}

pub fn ms(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

#[expect(clippy::cast_precision_loss, reason = "figures are rounded for display")]
pub fn float(count: u64) -> f64 {
    count as f64
}

/// Returns the growth from `before` to `now`, divided by `count`.
pub fn growth_each(before: u64, now: u64, count: u64) -> f64 {
    (float(now) - float(before)) / float(count.max(1))
}

fn main() {
    if std::env::args().nth(1).is_some_and(|first| first == child::NAME) {
        return child::run();
    }
    let options = Options::from_arguments();
    let dir = tempfile::Builder::new().prefix("scale-").tempdir_in(&options.dir).expect("a directory");
    let home = fixture::MasterHome::format(&dir.path().join("master"));
    growth::measure(&options, &home);
    blocks::measure(&options, &home);
    replay::measure(&options, &dir.path().join("replay"));
}
