//! Works out from the sources which test binaries a filter can match, so that only those are built.
//!
//! A test's name consists of modules and a function that its binary declares, so a scan of the declarations finds a
//! superset of the binaries. nextest and pytest then apply the exact filter.

use super::PYTHON_TESTS;
use crate::tree::Tree;
use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet};

/// Together with their dev-dependencies, these packages enable every feature in the workspace. A cargo command that
/// selects them therefore reuses the workspace build.
pub const FEATURE_PACKAGES: [&str; 2] = ["--package=goosefs", "--package=bench"];
/// The suite name of the documentation tests.
pub const DOCTESTS: &str = "doctests";

/// The tests of one run.
#[derive(Default)]
pub struct Selection {
    /// Arguments for nextest. Empty if no Rust test can match.
    pub nextest: Vec<String>,
    /// Arguments for pytest. Empty if no Python test can match.
    pub pytest: Vec<String>,
    pub doctests: bool,
}

impl Selection {
    pub fn all() -> Selection {
        // Without --tests, cargo would also link the examples.
        let nextest = vec!["--workspace".into(), "--tests".into()];
        Selection { nextest, pytest: vec![PYTHON_TESTS.into()], doctests: true }
    }

    /// Selects the tests whose name or suite name contains one of `filters`.
    pub fn matching(tree: &Tree, filters: &[String]) -> Result<Selection> {
        Ok(Selection {
            nextest: Vec::from_iter(nextest_arguments(tree, filters)?),
            pytest: Vec::from_iter(pytest_arguments(tree, filters)?),
            doctests: filters.iter().any(|filter| filter == DOCTESTS),
        })
    }
}

fn nextest_arguments(tree: &Tree, filters: &[String]) -> Result<BTreeSet<String>> {
    let mut binaries: BTreeMap<Binary, Vec<String>> = BTreeMap::new();
    for file in tree.files() {
        if let Some(binary) = Binary::of(tree, file) {
            binaries.entry(binary).or_default().extend(declared_names(&tree.text(file)?.unwrap_or_default()));
        }
    }
    let mut arguments = BTreeSet::new();
    for (binary, names) in &binaries {
        for filter in filters.iter().filter(|filter| !filter.is_empty()) {
            let declares = |path: &str| path.split("::").all(|part| names.iter().any(|name| name.contains(part)));
            let filterset = if binary.id.contains(filter) {
                format!("binary_id(~{filter})")
            } else if let Some((package, path)) = filter.split_once("::")
                && binary.id == format!("{package}::main")
                && declares(path)
            {
                format!("binary_id(={}) & test(/^{path}/)", binary.id)
            } else if declares(filter) {
                format!("test(~{filter})")
            } else {
                continue;
            };
            arguments.extend(FEATURE_PACKAGES.map(String::from));
            arguments.extend([format!("--package={}", binary.package), binary.flag.clone()]);
            arguments.insert(format!("--filterset={filterset}"));
        }
    }
    Ok(arguments)
}

fn pytest_arguments(tree: &Tree, filters: &[String]) -> Result<BTreeSet<String>> {
    let mut arguments = BTreeSet::new();
    for file in tree.files().filter(|file| file.starts_with(PYTHON_TESTS) && file.contains("/test_")) {
        let names = declared_names(&tree.text(file)?.unwrap_or_default());
        let appears = |word: &str| file.contains(word) || names.iter().any(|name| name.contains(word));
        for filter in filters.iter().filter(|filter| !filter.is_empty()) {
            // Parameter ids, in brackets, are computed at run time.
            if words(filter.split_once('[').map_or(filter, |(name, _)| name)).all(appears) {
                arguments.extend([file.to_owned(), format!("--match={filter}")]);
            }
        }
    }
    Ok(arguments)
}

/// A Rust test binary.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Binary<'a> {
    package: &'a str,
    /// nextest's binary id, which is also the suite name.
    id: String,
    /// The cargo flag that selects it.
    flag: String,
}

impl Binary<'_> {
    /// Returns the binary that contains the tests in `file`.
    fn of<'a>(tree: &Tree, file: &'a str) -> Option<Binary<'a>> {
        let (package, path) = file.strip_prefix("crates/").unwrap_or(file).split_once('/')?;
        let has = |other: &str| tree.has(&format!("{}{other}", &file[..file.len() - path.len()]));
        let (id, flag) = match path.strip_suffix(".rs")?.split_once('/')? {
            ("src", module) if module != "main" && has("src/lib.rs") => (package.to_owned(), "--lib".to_owned()),
            ("src", _) => (format!("{package}::bin/{package}"), format!("--bin={package}")),
            ("tests", _) if has("tests/main.rs") => (format!("{package}::main"), "--test=main".to_owned()),
            ("tests", module) => {
                let name = match module.split_once('/') {
                    Some((dir, _)) => has(&format!("tests/{dir}/main.rs")).then_some(dir)?,
                    None => module,
                };
                (format!("{package}::{name}"), format!("--test={name}"))
            }
            _ => return None,
        };
        Some(Binary { package, id, flag })
    }
}

/// Returns the modules, classes and functions that Rust or Python source declares.
fn declared_names(source: &str) -> Vec<String> {
    let words: Vec<&str> = words(source).collect();
    let declarations = words.windows(2).filter(|pair| matches!(pair[0], "mod" | "fn" | "class" | "def"));
    declarations.map(|pair| pair[1].to_owned()).collect()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the selected packages, binaries and Python files.
    fn select(filter: &str) -> String {
        let (tree, _dir) = Tree::fixture(&[
            ("crates/a/src/lib.rs", "mod tests { mod three; } // only_a_comment"),
            ("crates/a/src/tests/three.rs", "fn evicts() {}"),
            ("crates/a/examples/bench.rs", "fn only_an_example() {}"),
            ("crates/a/tests/one.rs", "fn reads() {}"),
            ("crates/a/tests/two/main.rs", "mod support;"),
            ("crates/a/tests/two/support.rs", "fn writes() {}"),
            ("crates/a/tests/common/mod.rs", "fn writes() {}"),
            ("crates/b/src/main.rs", "mod flags; mod tests { use a::three::evicts; }"),
            ("crates/b/src/flags.rs", "fn parses() {}"),
            ("crates/b/tests/data.json", "reads"),
            ("crates/c/tests/main.rs", "mod group;"),
            ("crates/c/tests/group/mod.rs", "fn elects() {}"),
            ("tests/python/stores/test_io.py", "def test_reads(size): pass"),
        ]);
        let selection = Selection::matching(&tree, &[filter.to_owned()]).unwrap();
        let mut arguments = [selection.nextest, selection.pytest].concat();
        arguments.retain(|flag| !FEATURE_PACKAGES.contains(&flag.as_str()));
        arguments.retain(|flag| !flag.starts_with("--filterset") && !flag.starts_with("--match"));
        arguments.join(" ")
    }

    #[test]
    fn only_binaries_that_can_match_are_built() {
        for (filter, expected) in [
            ("evicts", "--lib --package=a"),
            ("tests::three::evicts", "--lib --package=a"),
            ("writes", "--package=a --test=two"),
            ("a::two", "--package=a --test=two"),
            ("elects", "--package=c --test=main"),
            ("c::group", "--package=c --test=main"),
            ("parses", "--bin=b --package=b"),
            ("reads", "--package=a --test=one tests/python/stores/test_io.py"),
            ("test_io.py::test_reads[4096]", "tests/python/stores/test_io.py"),
            ("stores.test_io", "tests/python/stores/test_io.py"),
            ("only_a", ""),
        ] {
            assert_eq!(select(filter), expected, "{filter}");
        }
    }
}
