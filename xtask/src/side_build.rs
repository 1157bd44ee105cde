//! Builds a variant of `goosefs` without invalidating the test build.

use crate::suite;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Returns a new target directory with copies of the test build's libraries.
pub fn copy_libraries(root: &Path, target: &Path) -> Result<tempfile::TempDir> {
    let copy = tempfile::tempdir_in(target)?;
    let mut script = Command::new(root.join("tools/copy-libraries"));
    suite::output(script.arg(target.join("debug")).arg(copy.path().join("debug")))?;
    Ok(copy)
}

/// Runs `cargo` in the directory `target`, and moves the resulting `goosefs` to `binary`.
pub fn run(cargo: &mut Command, target: &Path, binary: &Path) -> Result<()> {
    let status = cargo.env("CARGO_TARGET_DIR", target).status().context("start cargo")?;
    ensure!(status.success(), "cargo build failed");
    fs::rename(target.join("debug/goosefs"), binary).with_context(|| format!("write {}", binary.display()))
}
