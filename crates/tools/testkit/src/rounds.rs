//! Iteration counts for randomised tests.

/// Returns the value of `GOOSEFS_TEST_ROUNDS`, which the nightly run sets, or `default` if it is unset, as in
/// `./x test`.
pub fn rounds(default: u64) -> u64 {
    std::env::var("GOOSEFS_TEST_ROUNDS").ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}
