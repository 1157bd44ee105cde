//! Skipping a test at run time, which Rust's test harness does not support.

use std::io::Write;

/// Precedes the reason in a test's standard error. `./x test` counts such a test as skipped instead of passed.
pub const SKIP_MARKER: &str = "TEST SKIPPED: ";

/// Reports that the running test lacks a prerequisite. Write `return testkit::skip("needs root");`.
pub fn skip(reason: &str) {
    // Unlike `eprintln!`, this bypasses output capture, so plain `cargo test` shows the reason too.
    writeln!(std::io::stderr(), "{SKIP_MARKER}{reason}").expect("standard error is open");
}

/// Returns the reason that a test gave to [`skip`], if its standard error contains one.
pub fn skip_reason(stderr: &str) -> Option<&str> {
    stderr.lines().find_map(|line| Some(line.split_once(SKIP_MARKER)?.1))
}
