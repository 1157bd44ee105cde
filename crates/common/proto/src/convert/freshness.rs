//! A freshness policy, encoded as its maximum age in milliseconds. An absent value means unset, 0 means strict, and a
//! negative number means never.

use types::FreshnessPolicy;

pub fn to_wire(policy: FreshnessPolicy) -> Option<i64> {
    let age_ms = policy.max_age().map_or(-1, |age| i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
    (policy != FreshnessPolicy::Unset).then_some(age_ms)
}

pub fn from_wire(max_age_ms: Option<i64>) -> FreshnessPolicy {
    match max_age_ms.map(u64::try_from) {
        None => FreshnessPolicy::Unset,
        Some(Ok(age_ms)) => FreshnessPolicy::within(std::time::Duration::from_millis(age_ms)),
        Some(Err(_)) => FreshnessPolicy::Never,
    }
}
