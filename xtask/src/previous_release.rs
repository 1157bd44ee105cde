//! Builds earlier releases once, for the upgrade tests and as a benchmark baseline.

use crate::{side_build, suite, tree};
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use toml::Table;

/// An earlier release.
pub struct Release {
    commit: &'static str,
    /// The environment variable that names an existing build to use instead.
    variable: &'static str,
}

/// Release 0.7.0, the starting point of the upgrade tests.
pub const PREVIOUS: Release = Release { commit: "b954a460d20d", variable: "GOOSEFS_OLD_BIN" };
/// Release 0.6.0, for tests of servers and mounts that lack the features of 0.7.0.
pub(crate) const SIXTH: Release = Release { commit: "9dc69249a0e1", variable: "GOOSEFS_SIXTH_BIN" };
/// Release 0.5.0, for tests of the faults that 0.6.0 fixed, and of a cluster at a lower feature level.
pub(crate) const FIFTH: Release = Release { commit: "260d8260ca49", variable: "GOOSEFS_FIFTH_BIN" };
/// Release 0.4.0, for tests of the files and behaviour that 0.5.0 replaced.
pub(crate) const FOURTH: Release = Release { commit: "821c63cc6967", variable: "GOOSEFS_FOURTH_BIN" };
/// Release 0.3.0, for tests of a cluster that lacks the features of 0.4.0.
pub(crate) const THIRD: Release = Release { commit: "256f532342de", variable: "GOOSEFS_THIRD_BIN" };
/// Release 0.2.0, for tests of the formats and requests that 0.3.0 replaced.
pub const SECOND: Release = Release { commit: "db06b11b74ff", variable: "GOOSEFS_SECOND_BIN" };
/// Release 0.1.0. Its unfinished store operations take a separate upgrade path.
pub(crate) const FIRST: Release = Release { commit: "b08809da23e0", variable: "GOOSEFS_FIRST_BIN" };

impl Release {
    /// Returns the release's binary, or `None` if this clone lacks its commit.
    pub fn binary(&self, root: &Path) -> Result<Option<PathBuf>> {
        let Release { commit, variable } = self;
        match std::env::var_os(variable) {
            Some(path) => Ok(Some(std::path::absolute(path)?)),
            None => cached_build(root, &tree::target(root), commit)
                .with_context(|| format!("build the release at {commit} (or set {variable} to its binary)")),
        }
    }
}

fn cached_build(root: &Path, target: &Path, commit: &str) -> Result<Option<PathBuf>> {
    let binary = target.join(format!("goosefs-{commit}"));
    if binary.is_file() {
        return Ok(Some(binary));
    }
    // The releases share most of their dependencies with each other, so they take turns in one target directory.
    let old_target = target.join("releases");
    let lock = fs::File::create(old_target.with_extension("lock"))?;
    lock.lock()?;
    if binary.is_file() {
        return Ok(Some(binary));
    }
    if run(Command::new("git").args(["cat-file", "-e", commit]).current_dir(root)).is_err() {
        eprintln!("this clone lacks the release at {commit}; run `git fetch --unshallow`");
        return Ok(None);
    }
    eprintln!("--- building the release at {commit} once, into {}", binary.display());
    let checkout = tempfile::tempdir_in(target)?;
    let archive = checkout.path().join("source.tar");
    run(Command::new("git").args(["archive", commit, "--output"]).arg(&archive).current_dir(root))?;
    // --touch makes the sources newer than the artifacts of other releases, so cargo rebuilds all workspace crates.
    run(Command::new("tar").args(["--extract", "--touch", "--file"]).arg(&archive).current_dir(&checkout))?;
    adapt_manifest(root, checkout.path())?;

    let mut cargo = Command::new("cargo");
    // Selecting the examples enables the features of dev-dependencies, as in our own test build.
    cargo.args(["build", "--locked", "--workspace", "--bin=goosefs", "--examples"]);
    // CI lints the workspace while it compiles it.
    cargo.env_remove("RUSTC_WORKSPACE_WRAPPER");
    for package in workspace_packages(checkout.path())? {
        cargo.arg(format!("--config=profile.dev.package.{package}.opt-level=0"));
    }
    side_build::run(cargo.env("CARGO_INCREMENTAL", "0").current_dir(&checkout), &old_target, &binary)?;
    Ok(Some(binary))
}

/// Gives an old checkout today's profiles, because cargo reuses a library only if it has the same settings. Removes its
/// denied lints, because a later compiler finds more.
fn adapt_manifest(root: &Path, checkout: &Path) -> Result<()> {
    let read = |dir: &Path| -> Result<Table> { Ok(fs::read_to_string(dir.join("Cargo.toml"))?.parse()?) };
    let mut manifest = read(checkout)?;
    manifest.insert("profile".into(), read(root)?.remove("profile").context("Cargo.toml has no profiles")?);
    let workspace = manifest.get_mut("workspace").and_then(toml::Value::as_table_mut);
    workspace.context("Cargo.toml has no workspace")?.insert("lints".into(), Table::new().into());
    Ok(fs::write(checkout.join("Cargo.toml"), manifest.to_string())?)
}

fn workspace_packages(checkout: &Path) -> Result<Vec<String>> {
    let mut cargo = Command::new("cargo");
    cargo.args(["metadata", "--no-deps", "--format-version=1"]).current_dir(checkout);
    let metadata: serde_json::Value = serde_json::from_str(&suite::output(&mut cargo)?)?;
    let packages = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    Ok(packages.iter().filter_map(|package| package["name"].as_str()).map(str::to_owned).collect())
}

fn run(command: &mut Command) -> Result<()> {
    suite::output(command).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Tree;

    #[test]
    fn the_old_commit_is_built_once_and_never_mixed_with_the_current_build() {
        let manifest = "[package]\nname = 'goosefs'\nedition = '2024'\n[lints]\nworkspace = true\n\
                        [workspace.lints.rust]\nunused_must_use = 'deny'\n\
                        [profile.dev]\ndebug = false\nincremental = false\n";
        let (tree, _dir) = Tree::fixture(&[
            ("Cargo.toml", manifest),
            ("src/lib.rs", r#"pub const AGE: &str = "old";"#),
            ("src/main.rs", r#"fn main() { print!("{}", goosefs::AGE); Ok::<_, ()>(()); }"#),
        ]);
        let (root, target) = (tree.root(), tree.root().join("target"));
        let script = "cargo generate-lockfile --offline; git init; git add .
            git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -m old
            sed -i s/old/new/ src/lib.rs; sed -i s/deny/allow/ Cargo.toml; cargo build";
        run(Command::new("sh").args(["-ec", script]).current_dir(root).env("CARGO_TARGET_DIR", &target)).unwrap();

        let old = cached_build(root, &target, "HEAD").unwrap().unwrap();
        assert_eq!(suite::output(&mut Command::new(&old)).unwrap(), "old");
        assert_eq!(suite::output(&mut Command::new(target.join("debug/goosefs"))).unwrap(), "new");
        assert_eq!(cached_build(root, &target, "0123456789ab").unwrap(), None);
        fs::remove_dir_all(root.join(".git")).unwrap();
        assert_eq!(cached_build(root, &target, "HEAD").unwrap(), Some(old));
    }
}
