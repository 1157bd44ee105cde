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
    for name in ["HEAD", "refs/heads", "packed-refs", "reftable"] {
        // Watching a missing file would make cargo run this script in every build.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
