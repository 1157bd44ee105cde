//! How long a response of the under store replaces a repeated request.

use std::time::Duration;

/// Set to `1`, this variable of test builds gives every window [`LONG_WINDOW`].
#[cfg(feature = "test-support")]
const LONG_WINDOWS_VARIABLE: &str = "GOOSEFS_TEST_LONG_WINDOWS";
/// Longer than the pauses of a busy machine, so that a test can count requests exactly.
#[cfg(feature = "test-support")]
const LONG_WINDOW: Duration = Duration::from_secs(10);

/// The ages up to which responses are reused. They are not settings, because the guarantees depend on them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ReuseWindows {
    /// How long the result of a lookup stays valid for the operation that follows it, such as a mount's `create`.
    pub same_operation: Duration,
    /// A store request of at most this age is taken as an earlier step of the same query.
    pub same_query: Duration,
    /// A rename that has waited longer than this since a response asks the store again.
    pub same_rename: Duration,
}

impl ReuseWindows {
    pub(crate) const STANDARD: ReuseWindows = ReuseWindows {
        same_operation: Duration::from_secs(1),
        same_query: Duration::from_secs(1),
        same_rename: Duration::from_secs(2),
    };

    /// Returns the standard windows, unless this is a test build whose environment asks for long ones.
    pub fn for_this_process() -> ReuseWindows {
        #[cfg(feature = "test-support")]
        if std::env::var_os(LONG_WINDOWS_VARIABLE).is_some_and(|value| value == "1") {
            return ReuseWindows { same_operation: LONG_WINDOW, same_query: LONG_WINDOW, same_rename: LONG_WINDOW };
        }
        ReuseWindows::STANDARD
    }
}
