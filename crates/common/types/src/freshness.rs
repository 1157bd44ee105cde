//! The freshness property of a namespace.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// How far the cached metadata of an under store is trusted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub enum FreshnessPolicy {
    /// Known names are rechecked after [`FreshnessPolicy::DEFAULT_AGE`], and missing names on every call.
    #[default]
    Unset,
    /// Every call checks the store.
    Strict,
    /// Known and missing names are rechecked after this many milliseconds.
    WithinMs(u64),
    /// Known names are not rechecked. Missing names are looked up on every call.
    Never,
}

impl FreshnessPolicy {
    /// The age limit of a namespace that has no policy.
    pub const DEFAULT_AGE: Duration = Duration::from_secs(60);

    /// Returns the policy that allows metadata of this age. Less than a millisecond means `Strict`.
    pub fn within(age: Duration) -> FreshnessPolicy {
        match u64::try_from(age.as_millis()).unwrap_or(u64::MAX) {
            0 => FreshnessPolicy::Strict,
            ms => FreshnessPolicy::WithinMs(ms),
        }
    }

    /// Returns the age after which known metadata is rechecked, or `None` if it never is.
    pub fn max_age(self) -> Option<Duration> {
        match self {
            FreshnessPolicy::Unset => Some(FreshnessPolicy::DEFAULT_AGE),
            FreshnessPolicy::Strict => Some(Duration::ZERO),
            FreshnessPolicy::WithinMs(ms) => Some(Duration::from_millis(ms)),
            FreshnessPolicy::Never => None,
        }
    }
}

/// Formats the policy in the syntax of the `--freshness` option.
impl fmt::Display for FreshnessPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNITS: [(u64, &str); 4] = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1_000, "s")];
        match *self {
            FreshnessPolicy::Unset => f.write_str("default"),
            FreshnessPolicy::Strict => f.write_str("strict"),
            FreshnessPolicy::Never => f.write_str("never"),
            FreshnessPolicy::WithinMs(ms) => {
                let (size, unit) = UNITS.into_iter().find(|(size, _)| ms.is_multiple_of(*size)).unwrap_or((1, "ms"));
                write!(f, "{}{unit}", ms / size)
            }
        }
    }
}
