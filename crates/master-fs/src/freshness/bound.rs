//! Combines the freshness that a call requests with the policy of the namespace.

use crate::FileSystem;
use meta::Mount;
use std::time::Duration;
use types::{FreshnessPolicy, Monotonic};

/// A hit in the last tenth of an entry's lifetime renews the entry in the background.
pub(super) const RENEWAL_DIVISOR: u32 = 10;

/// How fresh a call needs metadata to be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Freshness {
    /// Use the namespace as it is, without store requests.
    Never,
    /// Load unknown paths, and recheck known ones according to the namespace's policy.
    Once,
    /// Check everything against the store.
    Always,
    /// Recheck metadata whose last check is older than this.
    Within(Duration),
}

/// The freshness requirement of one call or one walk.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    pub fresh: Freshness,
    /// Store requests that were sent after this moment are current.
    pub began: Monotonic,
    /// The call is an S3 listing. Its client may delete anything that the listing omits.
    pub is_key_listing: bool,
}

/// The oldest store response that a call accepts in one mount.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bound {
    /// `None` accepts any age.
    pub since: Option<Monotonic>,
    /// Set if the bound comes from the namespace's policy. Metadata checked before this time is then renewed in the
    /// background, and a failing store does not fail the call.
    pub renew_before: Option<Monotonic>,
    /// A name is missing if a listing within the bound lacks it.
    pub trusts_absence: bool,
}

impl Bound {
    pub const ANY_AGE: Bound = Bound { since: None, renew_before: None, trusts_absence: false };

    pub fn since(since: Monotonic) -> Bound {
        Bound { since: Some(since), ..Bound::ANY_AGE }
    }

    pub fn accepts(self, checked: Monotonic) -> bool {
        self.since.is_none_or(|since| checked >= since)
    }

    pub fn tolerates_failure(self) -> bool {
        self.renew_before.is_some()
    }

    pub fn wants_renewal(self, checked: Monotonic) -> bool {
        self.renew_before.is_some_and(|before| checked < before)
    }
}

impl Demand {
    fn bound(self, policy: FreshnessPolicy) -> Bound {
        let before = |age: Duration| Monotonic(self.began.0.saturating_sub(age));
        match (self.fresh, policy.max_age()) {
            (Freshness::Never, _) | (Freshness::Once, None) => Bound::ANY_AGE,
            (Freshness::Always, _) | (Freshness::Once, Some(Duration::ZERO)) => Bound::since(self.began),
            (Freshness::Once | Freshness::Within(_), Some(_)) if self.is_key_listing => Bound::since(self.began),
            (Freshness::Within(age), _) => Bound::since(before(age)),
            (Freshness::Once, Some(age)) => Bound {
                since: Some(before(age)),
                renew_before: Some(before(age - age / RENEWAL_DIVISOR)),
                trusts_absence: policy != FreshnessPolicy::Unset,
            },
        }
    }
}

impl FileSystem {
    /// Returns the freshness requirement for a call that starts now.
    pub fn demand(&self, fresh: Freshness) -> Demand {
        Demand { fresh, began: self.checks.now(self.shared()), is_key_listing: false }
    }

    pub fn bound(&self, mount: &Mount, demand: Demand) -> Bound {
        let policy = self.freshness_policy(mount);
        // Rechecks by policy need loads by key range.
        let is_in_force = policy == FreshnessPolicy::Strict || self.loads_ranges();
        demand.bound(if is_in_force { policy } else { FreshnessPolicy::Never })
    }

    /// Returns the policy in effect for a mount. A consistent read policy means strict.
    pub fn freshness_policy(&self, mount: &Mount) -> FreshnessPolicy {
        if mount.read_policy.is_some_and(types::ReadPolicy::is_consistent) {
            FreshnessPolicy::Strict
        } else if mount.path.is_root() {
            self.shared().config.root_freshness
        } else {
            mount.freshness
        }
    }

    /// Returns whether the cluster has reached [`meta::LEVEL_FRESHNESS`].
    pub fn loads_ranges(&self) -> bool {
        self.shared().feature_level() >= meta::LEVEL_FRESHNESS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use FreshnessPolicy::{Never, Strict, Unset, WithinMs};

    #[test]
    fn call_overrides_the_policy_but_no_interval_relaxes_a_key_listing() {
        let began = Monotonic(Duration::from_secs(1000));
        let hour = Freshness::Within(Duration::from_secs(3600));
        let five = Freshness::Within(Duration::from_secs(5));
        for (fresh, is_key_listing, policy, age) in [
            (Freshness::Once, false, Unset, Some(60)),
            (Freshness::Once, false, WithinMs(7000), Some(7)),
            (Freshness::Once, false, Strict, Some(0)),
            (Freshness::Once, false, Never, None),
            (Freshness::Never, false, Strict, None),
            (Freshness::Always, false, Never, Some(0)),
            (five, false, Strict, Some(5)),
            (Freshness::Once, true, WithinMs(7000), Some(0)),
            (hour, true, Unset, Some(0)),
            (Freshness::Once, true, Never, None),
            (five, true, Never, Some(5)),
        ] {
            let bound = Demand { fresh, began, is_key_listing }.bound(policy);
            assert_eq!(bound.since.map(|since| (began - since).as_secs()), age, "{fresh:?} {is_key_listing} {policy}");
        }
    }
}
