//! The source tree of the running test.

use std::path::PathBuf;

/// Returns the root of the checkout. Panics unless cargo or nextest has started a test of a package in `crates`.
///
/// Checkouts share their build output, so a path from compile time could name another one.
pub fn checkout() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("the test runner names the package's directory");
    PathBuf::from(package).join("../..")
}
