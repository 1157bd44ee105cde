//! Checks that the demo, the quick tests and the other tests can share one build.

use super::crates_with_features;
use crate::cmd::test::FEATURE_PACKAGES;
use anyhow::Result;
use std::collections::BTreeSet;
use std::path::Path;

const EDGES: &str = "normal,dev,no-proc-macro";

/// Returns the crates to which [`FEATURE_PACKAGES`] give fewer features than the whole workspace does.
pub fn rebuilt_crates(root: &Path) -> Result<BTreeSet<String>> {
    let partial = crates_with_features(root, EDGES, &FEATURE_PACKAGES)?;
    let whole = crates_with_features(root, EDGES, &["--workspace"])?;
    Ok(&partial - &whole)
}
