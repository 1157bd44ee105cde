//! Builds a variant of `goosefs` without invalidating the test build.

use crate::suite;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Copies compiled libraries and cargo's records of them to a new target directory, keeping modification times.
/// Cargo then compiles only the crates that differ.
pub fn copy_libraries(target: &Path) -> Result<tempfile::TempDir> {
    let copy = tempfile::tempdir_in(target)?;
    if target.join("debug/build").is_dir() {
        // Cargo's lock keeps a concurrent build from replacing files during the copy.
        let script = r#"mkdir "$0" && flock .cargo-build-lock \
            find build ! -type d \( ! -executable -o -name 'lib*' -o -name 'build_script*' \) \
            -exec cp --archive --reflink=auto --parents --target-directory "$0" {} +"#;
        let mut shell = Command::new("sh");
        suite::output(shell.args(["-c", script]).arg(copy.path().join("debug")).current_dir(target.join("debug")))?;
    }
    Ok(copy)
}

/// Runs `cargo` in the directory `target`, and moves the resulting `goosefs` to `binary`.
pub fn run(cargo: &mut Command, target: &Path, binary: &Path) -> Result<()> {
    let status = cargo.env("CARGO_TARGET_DIR", target).status().context("start cargo")?;
    ensure!(status.success(), "cargo build failed");
    fs::rename(target.join("debug/goosefs"), binary).with_context(|| format!("write {}", binary.display()))
}
