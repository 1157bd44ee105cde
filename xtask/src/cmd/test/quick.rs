//! Divides the default tests into those of `./x test --quick` and the rest.

use super::selection::{FEATURE_PACKAGES, Selection};
use crate::tree::Tree;
use anyhow::Result;

/// The crates whose unit tests are quick.
const CRATES: [&str; 7] = ["journal", "master-core", "meta", "placement", "store", "tier", "types"];
/// Real clients on shared clusters, for every access path that needs no Java.
const PYTHON_FILES: [&str; 8] = [
    "tests/python/freshness/test_changes.py",
    "tests/python/fuse/test_writes.py",
    "tests/python/package/test_reads.py",
    "tests/python/package/test_writes.py",
    "tests/python/s3/test_objects.py",
    "tests/python/stores/test_quick_start.py",
    "tests/python/stores/test_transfers.py",
    "tests/python/test_official_client.py",
];

/// Selects the quick tests.
pub fn tests() -> Selection {
    let mut selection = Selection {
        targets: CRATES.map(|name| format!("--package={name}")).into(),
        filtersets: [filterset()].into(),
        pytest: PYTHON_FILES.map(String::from).into(),
        ..Selection::default()
    };
    selection.targets.extend(FEATURE_PACKAGES.map(String::from));
    selection.targets.insert("--lib".into());
    selection
}

/// Selects every test that [`tests`] leaves out.
pub fn other_tests(tree: &Tree) -> Result<Selection> {
    let mut selection = Selection::of(tree, &[])?;
    selection.filtersets = [format!("not {}", filterset())].into();
    selection.pytest.retain(|file| !PYTHON_FILES.contains(&file.as_str()));
    Ok(selection)
}

fn filterset() -> String {
    format!("({})", CRATES.map(|name| format!("binary_id(={name})")).join(" | "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_python_file_runs_exactly_once() {
        let tree = Tree::of_git(&crate::tree::root().unwrap()).unwrap();
        let mut files = Vec::from_iter(tests().pytest);
        files.extend(other_tests(&tree).unwrap().pytest);
        files.sort();
        assert_eq!(files, Vec::from_iter(Selection::of(&tree, &[]).unwrap().pytest));
    }
}
