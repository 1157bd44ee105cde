//! Refuses features until every master of the group can apply their log entries.

use super::Shared;
use crate::error::Error;

impl Shared {
    /// Returns the cluster's feature level, or 0 before the state is opened.
    pub fn feature_level(&self) -> u32 {
        self.counters.read().as_ref().map_or(0, |counters| counters.rules)
    }

    /// Fails unless the cluster has reached the level that `feature` requires. The error ends with `remedy`.
    fn check_level(&self, feature: &str, required: u32, remedy: &str) -> Result<(), Error> {
        let current = self.feature_level();
        if current >= required {
            return Ok(());
        }
        // A new group raises its level within moments. Clients have no fallback for these features, so they should
        // retry.
        if required >= meta::LEVEL_NATIVE && self.group().peers.values().all(|peer| peer.rules >= required) {
            return Err(Error::Starting("it must hear from every other master before it raises the feature level"));
        }
        Err(Error::NotYet(format!(
            "{feature} require feature level {required}, but the cluster is at {current}; {remedy}"
        )))
    }

    pub fn check_batches(&self) -> Result<(), Error> {
        self.check_level("batches", meta::LEVEL_BATCHES, "send one request for each change")
    }

    pub fn check_cache_rules(&self) -> Result<(), Error> {
        self.check_level("cache rules", meta::LEVEL_CACHE_RULES, "upgrade the other masters first")
    }

    pub fn check_jobs(&self, feature: &str) -> Result<(), Error> {
        self.check_level(feature, meta::LEVEL_JOBS, "upgrade the other masters first")
    }

    pub fn check_usage(&self) -> Result<(), Error> {
        self.check_level("usage records", meta::LEVEL_USAGE, "upgrade the other masters first")
    }

    pub fn check_freshness(&self) -> Result<(), Error> {
        self.check_level("freshness policies", meta::LEVEL_FRESHNESS, "upgrade the other masters first")
    }

    pub fn check_sessions(&self) -> Result<(), Error> {
        self.check_level("sessions and locks", meta::LEVEL_SESSIONS, "upgrade the other masters first")
    }

    pub fn check_pins(&self) -> Result<(), Error> {
        self.check_level("pins", meta::LEVEL_PINS, "upgrade the other masters first")
    }

    pub fn check_native(&self) -> Result<(), Error> {
        self.check_level("native file operations", meta::LEVEL_NATIVE, "upgrade the other masters first")
    }
}
