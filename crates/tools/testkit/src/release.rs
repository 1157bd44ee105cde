//! The binaries of earlier releases, for upgrade tests.

use crate::checkout;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The exit code of `./x prepare` if this machine cannot provide the prerequisite.
const EXIT_UNAVAILABLE: i32 = 69;
/// Prefixes of the variables that describe the test's own package. They would make a nested cargo rerun build scripts.
const PACKAGE_VARIABLES: [&str; 4] = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR", "BUILT_FROM_COMMIT"];

/// An earlier release. Its first use takes minutes, so only heavy tests may use one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Release {
    /// The latest release.
    Previous,
    /// Release 0.2.0.
    Second,
    /// Release 0.1.0.
    First,
    /// Release 0.3.0.
    Third,
    /// Release 0.4.0.
    Fourth,
    /// Release 0.5.0.
    Fifth,
}

impl Release {
    /// Returns the release's binary, which is built on first use. If this clone lacks the commit, reports the test as
    /// skipped and returns `None`. Panics if the build fails.
    pub fn binary(self) -> Option<PathBuf> {
        let name = match self {
            Release::Previous => "previous-release",
            Release::Fifth => "fifth-release",
            Release::Fourth => "fourth-release",
            Release::Third => "third-release",
            Release::Second => "second-release",
            Release::First => "first-release",
        };
        let mut command = Command::new(checkout().join("x"));
        for (variable, _) in std::env::vars_os() {
            if PACKAGE_VARIABLES.iter().any(|prefix| variable.to_string_lossy().starts_with(prefix)) {
                command.env_remove(variable);
            }
        }
        let output = command.args(["prepare", name]).stderr(Stdio::inherit()).output().expect("./x starts");
        if output.status.code() == Some(EXIT_UNAVAILABLE) {
            crate::skip("this clone lacks the release's commit; run `git fetch --unshallow`");
            return None;
        }
        assert!(output.status.success(), "./x prepare {name} failed");
        Some(String::from_utf8_lossy(&output.stdout).trim_end().into())
    }
}
