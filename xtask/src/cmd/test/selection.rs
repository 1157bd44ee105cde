//! Works out from the sources which test binaries a filter can match, so that only those are built.
//!
//! A test's name consists of modules and a function that its binary declares, so a scan of the declarations finds a
//! superset of the binaries. nextest and pytest then apply the exact filter.

use crate::shards::{crate_directory, is_python_test};
use crate::tree::Tree;
use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet};

/// Together with their dev-dependencies, these packages enable every feature in the workspace. A cargo command that
/// selects them therefore reuses the workspace build. It compiles only the targets that it names.
pub const FEATURE_PACKAGES: [&str; 2] = ["--package=goosefs", "--package=bench"];
/// The suite name of the documentation tests.
pub const DOCTESTS: &str = "doctests";

/// The tests of one run.
#[derive(Default)]
pub struct Selection {
    /// Cargo's flags for the Rust test binaries.
    pub targets: BTreeSet<String>,
    /// nextest runs the union of these. Empty if no Rust test can match.
    pub filtersets: BTreeSet<String>,
    /// Arguments for pytest. Empty if no Python test can match.
    pub pytest: BTreeSet<String>,
    /// Cargo's flags for the packages whose doctests run.
    pub doctests: BTreeSet<String>,
}

impl Selection {
    /// Selects the tests in `tree` whose name or suite name contains one of `filters`, or all if there is no filter.
    pub fn of(tree: &Tree, filters: &[String]) -> Result<Selection> {
        let mut selection = if filters.is_empty() { all_tests(tree) } else { matching_tests(tree, filters)? };
        if filters.is_empty() || filters.iter().any(|filter| filter == DOCTESTS) {
            selection.doctests = doctest_packages(tree)?;
        }
        Ok(selection)
    }
}

fn all_tests(tree: &Tree) -> Selection {
    let packages = tree.files().filter_map(crate_directory).filter_map(|dir| dir.rsplit('/').next());
    Selection {
        // Without --tests, cargo would also link the examples.
        targets: ["--workspace".into(), "--tests".into()].into(),
        filtersets: packages.map(|package| format!("package(={package})")).collect(),
        pytest: tree.files().filter(|file| is_python_test(file)).map(str::to_owned).collect(),
        ..Selection::default()
    }
}

/// Selects the libraries whose documentation has code blocks, because rustdoc takes seconds to find none in the others.
fn doctest_packages(tree: &Tree) -> Result<BTreeSet<String>> {
    let mut flags = BTreeSet::new();
    for file in tree.files() {
        let Some(library) = Binary::of(tree, file).filter(|binary| binary.flag == "--lib") else { continue };
        let source = tree.text(file)?.unwrap_or_default();
        let comments = source.lines().filter(|line| line.trim_start().starts_with("//"));
        let mut opening_fences = comments.filter(|line| line.contains("```")).step_by(2);
        if opening_fences.any(|fence| !fence.ends_with("text")) {
            flags.insert(format!("--package={}", library.package));
        }
    }
    Ok(flags)
}

fn matching_tests(tree: &Tree, filters: &[String]) -> Result<Selection> {
    let mut binaries: BTreeMap<Binary, Vec<String>> = BTreeMap::new();
    for file in tree.files() {
        if let Some(binary) = Binary::of(tree, file) {
            binaries.entry(binary).or_default().extend(declared_names(&tree.text(file)?.unwrap_or_default()));
        }
    }
    let mut selection = Selection { pytest: pytest_arguments(tree, filters)?, ..Selection::default() };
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
            selection.targets.extend(FEATURE_PACKAGES.map(String::from));
            selection.targets.extend([format!("--package={}", binary.package), binary.flag.clone()]);
            selection.filtersets.insert(filterset);
        }
    }
    Ok(selection)
}

fn pytest_arguments(tree: &Tree, filters: &[String]) -> Result<BTreeSet<String>> {
    let mut arguments = BTreeSet::new();
    for file in tree.files().filter(|file| is_python_test(file)) {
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
        let directory_end = ["/src/", "/tests/"].into_iter().filter_map(|folder| file.find(folder)).min()?;
        let directory = &file[..directory_end];
        let path = &file[directory_end + 1..];
        let package = directory.rsplit('/').next()?;
        let has = |other: &str| tree.has(&format!("{directory}/{other}"));
        let (id, flag) = match path.strip_suffix(".rs")?.split_once('/')? {
            // The extension module cannot be linked without an interpreter.
            _ if package == "python" => return None,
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
            ("crates/group/b/src/main.rs", "mod flags; mod tests { use a::three::evicts; }"),
            ("crates/group/b/src/flags.rs", "fn parses() {}"),
            ("crates/group/b/tests/data.json", "reads"),
            ("crates/c/src/lib.rs", "//! ```text\n//! ```"),
            ("crates/d/src/lib.rs", "//! ```text\n//! ```\n/// ```\n/// ```"),
            ("crates/c/tests/main.rs", "mod group;"),
            ("crates/c/tests/group/mod.rs", "fn elects() {}"),
            ("tests/python/stores/test_io.py", "def test_reads(size): pass"),
        ]);
        let selection = Selection::of(&tree, &[filter.to_owned()]).unwrap();
        let mut arguments = [selection.targets, selection.pytest, selection.doctests].map(Vec::from_iter).concat();
        arguments.retain(|flag| !FEATURE_PACKAGES.contains(&flag.as_str()));
        arguments.retain(|flag| !flag.starts_with("--match"));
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
            ("doctests", "--package=d"),
            ("only_a", ""),
        ] {
            assert_eq!(select(filter), expected, "{filter}");
        }
    }
}
