//! The source tree of the running test.

use std::path::{Path, PathBuf};

/// Returns the root of the checkout. Panics unless cargo or nextest has started a test of a package in `crates`.
///
/// Checkouts share their build output, so a path from compile time could name another one.
pub fn checkout() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("the test runner names the package's directory");
    let root = Path::new(&package).ancestors().find(|directory| directory.join("Cargo.lock").is_file());
    root.expect("the package is in a workspace").to_owned()
}
