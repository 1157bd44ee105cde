//! Runs clippy on every target of the workspace.
//!
//! CI compiles each crate only once, so it makes clippy the compiler instead of checking every crate a second time.
//! Cargo then keeps each crate's warnings, and repeats them in any later build.

use super::{CHECK_LIMIT, cargo};
use crate::cmd::test::BUILD;
use crate::suite;
use anyhow::Result;
use std::path::Path;
use std::process::Command;

/// The variable with which `.ci/run` makes clippy the compiler of our crates.
const WRAPPER_VARIABLE: &str = "RUSTC_WORKSPACE_WRAPPER";

pub fn is_clean(root: &Path) -> Result<bool> {
    if std::env::var_os(WRAPPER_VARIABLE).is_some_and(|wrapper| Path::new(&wrapper).ends_with("clippy-driver")) {
        builds_without_warnings(Command::new("cargo"), root)
    } else {
        cargo(root, &["clippy", "--workspace", "--all-targets", "--locked", "--", "-D", "warnings"])
    }
}

fn builds_without_warnings(mut cargo: Command, root: &Path) -> Result<bool> {
    cargo.args(BUILD).args(["--lib", "--examples", "--message-format=json"]).current_dir(root);
    let mut has_diagnostics = false;
    let status = suite::run(cargo, CHECK_LIMIT, |line| match serde_json::from_str::<serde_json::Value>(line) {
        Ok(event) => {
            if let Some(diagnostic) = event["message"]["rendered"].as_str() {
                has_diagnostics = true;
                suite::echo(diagnostic);
            }
        }
        Err(_) => suite::echo(line),
    })?;
    Ok(status.success() && !has_diagnostics)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Tree;

    #[test]
    fn a_lint_in_any_target_fails_the_check_also_if_the_target_is_already_built() {
        const CLEAN: &str = "pub fn main() {}";
        const LINTED: &str = "pub fn main() { assert!(std::env::args().collect::<String>().len() != 0); }";
        let (tree, _dir) = Tree::fixture(&[
            ("Cargo.toml", "[package]\nname = 'sample'\nedition = '2024'\n[workspace]\n"),
            ("Cargo.lock", "version = 4\n[[package]]\nname = 'sample'\nversion = '0.0.0'\n"),
            ("src/lib.rs", CLEAN),
        ]);
        let root = tree.root();
        let is_clean = || {
            let mut cargo = Command::new("cargo");
            cargo.env(WRAPPER_VARIABLE, "clippy-driver").env("CARGO_TARGET_DIR", root.join("target"));
            builds_without_warnings(cargo, root).unwrap()
        };
        assert!(is_clean());
        for directory in ["examples", "tests"] {
            let directory = root.join(directory);
            std::fs::create_dir(&directory).unwrap();
            std::fs::write(directory.join("linted.rs"), LINTED).unwrap();
            assert!(!is_clean());
            assert!(!is_clean());
            std::fs::remove_dir_all(directory).unwrap();
        }
    }
}
