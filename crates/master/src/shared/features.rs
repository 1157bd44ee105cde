//! Refuses features until every master of the group can apply their log entries.

use super::Shared;
use crate::error::Error;
use std::time::Duration;

/// How long after its start a master expects the other masters of a new group to connect.
const FIRST_RAISE_WAIT: Duration = Duration::from_secs(10);

impl Shared {
    /// Returns the cluster's feature level, or 0 before the state is opened.
    pub fn feature_level(&self) -> u32 {
        self.counters.read().as_ref().map_or(0, |counters| counters.rules)
    }

    /// Fails unless the cluster has reached the level that `feature` requires. The error ends with `remedy`.
    fn check_level(&self, feature: &str, required: u32, remedy: &str) -> Result<(), Error> {
        if self.feature_level() >= required {
            return Ok(());
        }
        // A new group raises its level within moments. Clients have no fallback for these features, so they should
        // retry.
        if required >= meta::LEVEL_NATIVE && self.group().peers.values().all(|peer| peer.rules >= required) {
            return Err(Error::Starting("it must hear from every other master before it raises the feature level"));
        }
        Err(self.not_yet(feature, required, remedy))
    }

    fn not_yet(&self, feature: &str, required: u32, remedy: &str) -> Error {
        let current = self.feature_level();
        Error::NotYet(format!("{feature} require feature level {required}, but the cluster is at {current}; {remedy}"))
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

    /// A mount works without sessions, so it should not keep retrying while an absent master holds the level back.
    pub fn check_sessions(&self) -> Result<(), Error> {
        let (feature, remedy) = ("sessions and locks", "start and upgrade the other masters first");
        let is_held_back =
            || self.level_limit() < meta::LEVEL_SESSIONS || self.clock.monotonic() - self.started > FIRST_RAISE_WAIT;
        match self.check_level(feature, meta::LEVEL_SESSIONS, remedy) {
            Err(Error::Starting(_)) if is_held_back() => Err(self.not_yet(feature, meta::LEVEL_SESSIONS, remedy)),
            checked => checked,
        }
    }

    pub fn check_placeholders(&self) -> Result<(), Error> {
        self.check_level("conditional removals", meta::LEVEL_SESSIONS, "upgrade the other masters first")
    }

    pub fn has_objects(&self) -> bool {
        self.feature_level() >= meta::LEVEL_OBJECTS
    }

    /// The gateway has a fallback, so it should not wait for the level.
    pub fn check_objects(&self) -> Result<(), Error> {
        if self.has_objects() {
            return Ok(());
        }
        Err(self.not_yet("deletes by key and the store's tags", meta::LEVEL_OBJECTS, "upgrade the other masters first"))
    }

    pub fn check_workers(&self) -> Result<(), Error> {
        self.check_level("drains and removals of workers", meta::LEVEL_WORKERS, "upgrade the other masters first")
    }

    pub fn check_credentials(&self) -> Result<(), Error> {
        let feature = "tokens, revocations and private namespaces";
        self.check_level(feature, meta::LEVEL_CREDENTIALS, "upgrade the other masters first")
    }

    pub fn check_pins(&self) -> Result<(), Error> {
        self.check_level("pins", meta::LEVEL_PINS, "upgrade the other masters first")
    }

    pub fn check_native(&self) -> Result<(), Error> {
        self.check_level("native file operations", meta::LEVEL_NATIVE, "upgrade the other masters first")
    }
}
