//! Checks that the demo, the quick tests and the other tests can share one build.

use crate::cmd::test::FEATURE_PACKAGES;
use crate::suite;
use anyhow::Result;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

/// Returns the crates to which [`FEATURE_PACKAGES`] give fewer features than the whole workspace does.
pub fn rebuilt_crates(root: &Path) -> Result<BTreeSet<String>> {
    let partial = crates_with_features(root, &FEATURE_PACKAGES)?;
    let whole = crates_with_features(root, &["--workspace"])?;
    Ok(&partial - &whole)
}

fn crates_with_features(root: &Path, selection: &[&str]) -> Result<BTreeSet<String>> {
    let mut cargo = Command::new("cargo");
    cargo.args(["tree", "--locked", "--edges=normal,dev,no-proc-macro"]).args(selection).current_dir(root);
    let tree = suite::output(cargo.args(["--color=never", "--prefix=none", "--format={p} {f}"]))?;
    Ok(tree.lines().map(|line| line.trim_end_matches("(*)").trim_end().to_owned()).collect())
}
