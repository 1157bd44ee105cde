//! Records the git commit for `goosefs version`. A build outside a git checkout records none.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // An unpacked source archive may lie inside an unrelated repository.
    if !Path::new("../../.git").exists() {
        return;
    }
    if let Some(commit) = git(&["rev-parse", "--short=12", "HEAD"]) {
        println!("cargo::rustc-env=BUILT_FROM_COMMIT={commit}");
    }
    // A commit to another branch must not cause a rebuild. A packed branch has no file until its next commit.
    let branch = git(&["symbolic-ref", "HEAD"]).and_then(|name| git_path(&name).or_else(|| git_path("refs/heads")));
    for path in ["HEAD", "packed-refs", "reftable"].into_iter().filter_map(git_path).chain(branch) {
        println!("cargo::rerun-if-changed={path}");
    }
}

/// Returns `None` for a missing file, because watching it would make cargo run this script in every build.
fn git_path(name: &str) -> Option<String> {
    git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists())
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
