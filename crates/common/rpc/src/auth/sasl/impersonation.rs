//! Decides which users may impersonate others.

use std::collections::{BTreeSet, HashMap};

/// Impersonation rules, keyed by the connecting user. A user without a rule cannot impersonate other users.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Impersonation {
    rules: HashMap<String, Rule>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Rule {
    users: AllowList,
    groups: AllowList,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum AllowList {
    All,
    Names(BTreeSet<String>),
}

impl Default for AllowList {
    fn default() -> AllowList {
        AllowList::Names(BTreeSet::new())
    }
}

impl AllowList {
    /// Parses a setting: a comma-separated list of names, or `*`.
    fn parse(setting: &str) -> AllowList {
        let names = || setting.split(',').map(str::trim).filter(|name| !name.is_empty());
        if names().any(|name| name == "*") {
            AllowList::All
        } else {
            AllowList::Names(names().map(str::to_owned).collect())
        }
    }

    fn allows(&self, name: &str) -> bool {
        match self {
            AllowList::All => true,
            AllowList::Names(names) => names.contains(name),
        }
    }
}

impl Impersonation {
    /// Returns rules that allow no impersonation.
    pub fn none() -> Impersonation {
        Impersonation::default()
    }

    /// Allows `connected` to impersonate `users`, the value of `…impersonation.<connected>.users`: comma-separated
    /// names, or `*`.
    pub fn for_users(mut self, connected: &str, users: &str) -> Impersonation {
        self.rules.entry(connected.to_owned()).or_default().users = AllowList::parse(users);
        self
    }

    /// Allows `connected` to impersonate the members of `groups`, the value of `…impersonation.<connected>.groups`.
    pub fn for_groups(mut self, connected: &str, groups: &str) -> Impersonation {
        self.rules.entry(connected.to_owned()).or_default().groups = AllowList::parse(groups);
        self
    }

    /// Returns whether `connected` may impersonate `user`, whose groups are `groups`.
    pub fn allows(&self, connected: &str, user: &str, groups: &[String]) -> bool {
        connected == user || self.is_proxy_for(connected, user, groups)
    }

    pub(crate) fn has_rule(&self, connected: &str) -> bool {
        self.rules.contains_key(connected)
    }

    /// Returns whether a rule names `connected` as a proxy for `user`, whose groups are `groups`. A user needs such a
    /// rule even to assert its own groups.
    pub(crate) fn is_proxy_for(&self, connected: &str, user: &str, groups: &[String]) -> bool {
        self.rules.get(connected).is_some_and(|rule| {
            rule.users.allows(user)
                || rule.groups == AllowList::All
                || groups.iter().any(|group| rule.groups.allows(group))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn impersonation_requires_a_rule() {
        let groups = ["staff".to_owned()];
        assert!(!Impersonation::none().allows("ann", "bob", &groups));
        assert!(Impersonation::none().allows("ann", "ann", &[]));
        let rules =
            Impersonation::none().for_users("hue", "bob, cy").for_groups("oozie", "staff").for_users("root", "*");
        assert!(rules.allows("hue", "cy", &[]));
        assert!(!rules.allows("hue", "dan", &groups));
        assert!(rules.allows("oozie", "dan", &groups));
        assert!(!rules.allows("oozie", "dan", &[]));
        assert!(rules.allows("root", "anybody", &[]));
        assert!(!Impersonation::none().for_users("hue", "").allows("hue", "", &groups));
    }
}
