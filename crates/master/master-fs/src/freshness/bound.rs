//! Combines the freshness that a call requests with the policy of the namespace, the conventions of table formats,
//! and the changes that have made older knowledge due.

use super::due::directory_of;
use crate::FileSystem;
use master_shared::conventions::{holds_log, may_hold_log, table_of};
use meta::{Mount, Status};
use std::time::Duration;
use types::{FreshnessPolicy, GfsPath, Monotonic};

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
    /// The call is an S3 listing, or a revalidation, which has the same bound. Its client may delete anything that the
    /// response does not mention.
    pub is_key_listing: bool,
    /// Several lookups in one directory may be replaced by a listing of it.
    pub may_list_neighbours: bool,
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
    /// The bound is too tight for a listing to pay, so a due entry is looked up by itself.
    pub needs_lookup: bool,
}

impl Bound {
    pub const ANY_AGE: Bound = Bound { since: None, renew_before: None, trusts_absence: false, needs_lookup: false };

    pub fn since(since: Monotonic) -> Bound {
        Bound { since: Some(since), ..Bound::ANY_AGE }
    }

    pub fn accepts(self, checked: Monotonic) -> bool {
        self.since.is_none_or(|since| checked >= since)
    }

    pub fn tolerates_failure(self) -> bool {
        self.renew_before.is_some()
    }

    pub(super) fn not_before(self, due: Option<Monotonic>) -> Bound {
        Bound { since: self.since.max(due), renew_before: self.renew_before.and(self.renew_before.max(due)), ..self }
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
                needs_lookup: false,
            },
        }
    }
}

impl FileSystem {
    /// Returns the freshness requirement for a call that starts now.
    pub fn demand(&self, fresh: Freshness) -> Demand {
        Demand { fresh, began: self.checks.now(self.shared()), is_key_listing: false, may_list_neighbours: true }
    }

    /// Returns the bound that holds everywhere in a mount.
    pub fn bound(&self, mount: &Mount, demand: Demand) -> Bound {
        self.bound_in(mount, demand, || false)
    }

    /// Returns the bound for the status of a known entry.
    pub fn entry_bound(&self, entry: &Status, demand: Demand) -> Bound {
        let bound = self.bound_in(&entry.mount, demand, || self.is_in_log(entry));
        match bound.since {
            Some(since) if since < demand.began => bound.not_before(self.entry_due(&entry.spot.path)),
            Some(_) | None => bound,
        }
    }

    /// Returns the bound for the listing of a directory.
    pub fn listing_bound(&self, directory: &Status, demand: Demand) -> Bound {
        let bound = self.bound_in(&directory.mount, demand, || self.is_in_log(directory));
        if demand.fresh == Freshness::Never || !self.loads_ranges() {
            return bound;
        }
        let due = self.checks.due.read().of(directory.spot.path.as_str());
        match bound.since {
            Some(since) if since < demand.began => bound.not_before(due.listing),
            Some(_) | None => bound.not_before(due.contradicted),
        }
    }

    /// Returns whether only a new store request can show that `path`, which lies below `directory`, is missing.
    pub(crate) fn needs_current_absence(&self, directory: &Status, path: &GfsPath, demand: Demand) -> bool {
        let is_log = || table_of(path).is_some() || self.is_in_log(directory);
        self.bound_in(&directory.mount, demand, is_log).since == Some(demand.began)
    }

    /// Returns when a lookup last contradicted the listing of a directory.
    pub(crate) fn contradicted_at(&self, directory: &GfsPath) -> Option<Monotonic> {
        self.checks.due.read().of(directory.as_str()).contradicted
    }

    pub(super) fn entry_due(&self, path: &GfsPath) -> Option<Monotonic> {
        self.checks.due.read().of(directory_of(path)).entries
    }

    /// Returns whether an entry is checked on each call because it belongs to the log of a table.
    pub(super) fn is_strict_by_convention(&self, status: &Status) -> bool {
        self.freshness_policy(&status.mount) != FreshnessPolicy::Never && self.is_in_log(status)
    }

    fn bound_in(&self, mount: &Mount, demand: Demand, is_log: impl FnOnce() -> bool) -> Bound {
        demand.bound(match self.freshness_policy(mount) {
            policy @ (FreshnessPolicy::Strict | FreshnessPolicy::Never) => policy,
            // Rechecks by policy need loads by key range.
            _ if !self.loads_ranges() => FreshnessPolicy::Never,
            _ if is_log() => FreshnessPolicy::Strict,
            policy => policy,
        })
    }

    fn is_in_log(&self, Status { spot: entry, .. }: &Status) -> bool {
        let is_log = |name: &str, directory| {
            may_hold_log(name) && self.shared().read_any(|read| holds_log(read, name, directory)).unwrap_or(true)
        };
        table_of(&entry.path).is_some()
            || match entry.inode.is_directory() {
                true => is_log(entry.path.file_name(), entry.inode.id),
                false => directory_of(&entry.path).rsplit('/').next().is_some_and(|name| is_log(name, entry.parent)),
            }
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
            let bound = Demand { fresh, began, is_key_listing, may_list_neighbours: true }.bound(policy);
            assert_eq!(bound.since.map(|since| (began - since).as_secs()), age, "{fresh:?} {is_key_listing} {policy}");
        }
    }
}
