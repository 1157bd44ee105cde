//! Finds test code in the dependency graph of the shipped binary, without compiling it.

use super::crates_with_features;
use anyhow::Result;
use std::collections::BTreeSet;
use std::path::Path;

/// The features that only tests may enable: `test-support` adds our test doubles, and `test-util` adds tokio's pausable
/// clock.
const TEST_FEATURES: [&str; 2] = ["test-support", "test-util"];
const TEST_CRATES: [&str; 3] = ["proptest", "sim", "testkit"];

/// Returns a message for each test crate or test feature that `./x package` would compile into `goosefs`.
pub fn test_code(root: &Path) -> Result<BTreeSet<String>> {
    let mut problems = BTreeSet::new();
    for line in crates_with_features(root, "normal", &["--package=goosefs"])? {
        let name = name_of(&line);
        if TEST_CRATES.contains(&name) {
            problems.insert(format!("the shipped binary links {name}; make it a dev-dependency"));
        }
    }
    // `./x` selects these packages together, so a feature that one of them enables also reaches goosefs.
    for line in crates_with_features(root, "normal", &["--package=goosefs", "--package=hadoop", "--package=bench"])? {
        let name = name_of(&line);
        for feature in line.split([' ', ',']).filter(|word| TEST_FEATURES.contains(word)) {
            problems.insert(format!("the shipped binary enables {name}/{feature}; enable it only in dev-dependencies"));
        }
    }
    Ok(problems)
}

fn name_of(line: &str) -> &str {
    line.split(' ').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite;
    use crate::tree::Tree;
    use std::process::Command;

    const TESTKIT: &str = "testkit.path = '../testkit'\n";
    const DOUBLES: &str = "store = { path = '../store', features = ['test-support'] }\n";

    /// Checks a workspace in which goosefs and bench have these additional dependencies.
    fn problems(goosefs: &str, bench: &str) -> Vec<String> {
        let manifest = |name, rest| format!("package.name = '{name}'\nlib.path = 'lib.rs'\n[dependencies]\n{rest}");
        let goosefs = format!("store.path = '../store'\n{goosefs}");
        let (tree, _dir) = Tree::fixture(&[
            ("Cargo.toml", "[workspace]\nresolver = '3'\nmembers = ['goosefs', 'hadoop', 'bench']\n"),
            ("goosefs/Cargo.toml", &manifest("goosefs", goosefs.as_str())),
            ("bench/Cargo.toml", &manifest("bench", bench)),
            ("hadoop/Cargo.toml", &manifest("hadoop", "")),
            ("store/Cargo.toml", &manifest("store", "[features]\ntest-support = []\n")),
            ("testkit/Cargo.toml", &manifest("testkit", "")),
        ]);
        suite::output(Command::new("cargo").args(["generate-lockfile", "--offline"]).current_dir(tree.root())).unwrap();
        test_code(tree.root()).unwrap().into_iter().collect()
    }

    #[test]
    fn test_code_is_reported_only_if_it_reaches_the_binary() {
        assert_eq!(problems(&format!("[dev-dependencies]\n{TESTKIT}{DOUBLES}"), TESTKIT), [""; 0]);
        assert_eq!(problems(TESTKIT, ""), ["the shipped binary links testkit; make it a dev-dependency"]);
        assert_eq!(
            problems("", DOUBLES),
            ["the shipped binary enables store/test-support; enable it only in dev-dependencies"]
        );
    }
}
