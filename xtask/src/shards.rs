//! The table that divides the heavy tests into shards.
//!
//! It assigns every crate and Python test file, whether or not that has heavy tests. The check therefore needs no build,
//! and also holds for tests that macros or parameters generate.

use crate::tree::Tree;
use anyhow::{Context, Result};
use serde::Deserialize;
use std::collections::BTreeMap;

pub const TABLE: &str = "tests/shards.toml";
const PYTHON_TESTS: &str = "tests/python";

/// The shards, by name.
#[derive(Deserialize)]
#[serde(transparent)]
pub struct Shards(BTreeMap<String, Shard>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shard {
    paths: Vec<String>,
    /// The maximum number of pytest processes.
    pub workers: Option<usize>,
}

impl Shards {
    pub fn read(tree: &Tree) -> Result<Shards> {
        toml::from_str(&tree.text(TABLE)?.unwrap_or_default()).with_context(|| format!("parse {TABLE}"))
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub fn get(&self, name: &str) -> Result<&Shard> {
        self.0.get(name).with_context(|| format!("there is no shard named '{name}'; see ./x test --list-shards"))
    }

    /// Returns the files of `tree` that belong to the shard `name`.
    pub fn files(&self, tree: &Tree, name: &str) -> Tree {
        tree.filtered(|file| self.owners(file).contains(&name))
    }

    /// Returns a message for each gap, overlap and unused path.
    pub fn problems(&self, tree: &Tree) -> Vec<String> {
        let crates = tree.files().filter_map(crate_directory);
        let suites: Vec<&str> = crates.chain(tree.files().filter(|file| is_python_test(file))).collect();
        let mut problems = Vec::new();
        for suite in &suites {
            match self.owners(suite).as_slice() {
                [] => problems.push(format!("{suite} is in no shard")),
                [_] => {}
                owners => problems.push(format!("{suite} is in several shards: {}", owners.join(", "))),
            }
        }
        for path in self.0.values().flat_map(|shard| &shard.paths) {
            if !suites.iter().any(|suite| contains(path, suite)) {
                problems.push(format!("{path} contains no whole crate and no Python test file"));
            }
        }
        problems
    }

    /// Returns the shards that list the longest path containing `file`.
    fn owners(&self, file: &str) -> Vec<&str> {
        let paths = self.0.values().flat_map(|shard| &shard.paths);
        let longest = paths.filter(|path| contains(path, file)).max_by_key(|path| path.len());
        self.names().filter(|name| longest.is_some_and(|path| self.0[*name].paths.contains(path))).collect()
    }
}

/// Returns the directory of a workspace crate if `file` is its manifest.
pub fn crate_directory(file: &str) -> Option<&str> {
    file.strip_suffix("/Cargo.toml")
}

/// Returns whether pytest collects `file`, according to `python_files` in `pytest.ini`.
pub fn is_python_test(file: &str) -> bool {
    contains(PYTHON_TESTS, file) && file.contains("/test_") && file.ends_with(".py")
}

fn contains(path: &str, file: &str) -> bool {
    std::path::Path::new(file).starts_with(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPLETE: &str = "a.paths = ['crates', 'tests/python/s3']\nb.paths = ['tests/python/s3/test_b.py']\n";

    fn fixture(table: &str, extra_file: &str) -> (Tree, tempfile::TempDir) {
        Tree::fixture(&[
            (TABLE, table),
            ("crates/a/Cargo.toml", ""),
            ("tests/python/s3/test_a.py", ""),
            ("tests/python/s3/test_b.py", ""),
            (extra_file, ""),
        ])
    }

    fn problems(extra_row: &str, extra_file: &str) -> Vec<String> {
        let (tree, _dir) = fixture(&format!("{COMPLETE}{extra_row}"), extra_file);
        Shards::read(&tree).unwrap().problems(&tree)
    }

    #[test]
    fn a_file_belongs_to_the_longest_path() {
        let (tree, _dir) = fixture(COMPLETE, "tests/python/conftest.py");
        let shards = Shards::read(&tree).unwrap();
        let files = |name| shards.files(&tree, name).files().collect::<Vec<_>>().join(" ");
        assert_eq!(files("a"), "crates/a/Cargo.toml tests/python/s3/test_a.py");
        assert_eq!(files("b"), "tests/python/s3/test_b.py");
        assert_eq!(shards.problems(&tree), [""; 0]);
    }

    #[test]
    fn a_gap_is_reported() {
        assert_eq!(problems("", "tests/python/s3a/test_c.py"), ["tests/python/s3a/test_c.py is in no shard"]);
        assert_eq!(problems("", "xtask/Cargo.toml"), ["xtask is in no shard"]);
    }

    #[test]
    fn an_overlap_is_reported() {
        let found = problems("c.paths = ['tests/python/s3']", "README.md");
        assert_eq!(found, ["tests/python/s3/test_a.py is in several shards: a, c"]);
    }

    #[test]
    fn a_part_of_a_crate_is_rejected() {
        let found = problems("c.paths = ['crates/a/src']", "crates/a/src/lib.rs");
        assert_eq!(found, ["crates/a/src contains no whole crate and no Python test file"]);
    }
}
