//! Refuses features until every master of the group can apply their log entries.

use super::Shared;
use crate::error::Error;
use meta::Feature;
use std::time::Duration;

/// How long after its start a master expects the other masters of a new group to connect.
const FIRST_RAISE_WAIT: Duration = Duration::from_secs(10);

impl Shared {
    /// Returns the cluster's feature level, or 0 before the state is opened.
    pub fn feature_level(&self) -> u32 {
        self.counters.read().as_ref().map_or(0, |counters| counters.rules)
    }

    pub fn has_objects(&self) -> bool {
        self.feature_level() >= meta::LEVEL_OBJECTS
    }

    /// Fails unless the cluster has reached the level that `feature` requires.
    pub fn check_feature(&self, feature: Feature) -> Result<(), Error> {
        let Feature { name, level, .. } = feature;
        let current = self.feature_level();
        if current >= level {
            return Ok(());
        }
        let is_held = self.level_hold().is_some_and(|hold| hold < level);
        if !is_held && self.should_wait_for(feature) && self.group().peers.values().all(|peer| peer.rules >= level) {
            return Err(Error::Starting("it must hear from every other master before it raises the feature level"));
        }
        let remedy = match feature {
            _ if is_held => "the level is held until you run goosefs fsadmin upgrade finalize",
            Feature::BATCHES => "send one request for each change",
            Feature::SESSIONS => "start and upgrade the other masters first",
            _ => "upgrade the other masters first",
        };
        Err(Error::NotYet(format!("{name} require feature level {level}, but the cluster is at {current}; {remedy}")))
    }

    /// Returns whether a client should retry while a new group raises its level, which takes moments.
    fn should_wait_for(&self, feature: Feature) -> bool {
        match feature {
            // The gateway has a fallback.
            Feature::OBJECTS => false,
            // A mount works without sessions, so it should stop retrying if an absent master holds the level back.
            Feature::SESSIONS => {
                self.level_limit() >= feature.level && self.clock.monotonic() - self.started <= FIRST_RAISE_WAIT
            }
            // Clients have no fallback for the other features from this level on.
            _ => feature.level >= meta::LEVEL_NATIVE,
        }
    }
}
