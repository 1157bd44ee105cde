//! Keeps the slow uploads of a rate-limited namespace from occupying all of the cluster's upload slots.

use crate::Core;
use std::collections::BTreeSet;
use types::{ContainerId, RateKind};

/// A namespace with a limit towards its store may use 1/N of the slots.
const SLOT_DIVISOR: usize = 8;

/// The due uploads of one rate-limited namespace.
#[derive(Default)]
pub(super) struct ThrottledUploads {
    running: BTreeSet<ContainerId>,
    deferred: BTreeSet<ContainerId>,
}

impl Core {
    /// Returns whether the upload must wait for another one of its namespace. Otherwise it counts as running.
    pub(super) fn defer_if_throttled(&mut self, container: ContainerId) -> bool {
        let limits = &self.shared.rates.limits;
        if limits.is_empty() {
            return false;
        }
        let status = meta::by_container(&self.shared.state.latest(), container).ok().flatten();
        let mount = status.map(|status| status.mount.id);
        let Some(mount) = mount.filter(|mount| limits.has_own(*mount, &RateKind::STORE)) else { return false };
        let slots = self.persist_slots().div_ceil(SLOT_DIVISOR);
        let uploads = self.persists.throttled.entry(mount).or_default();
        let is_full = uploads.running.len() >= slots;
        let set = if is_full { &mut uploads.deferred } else { &mut uploads.running };
        set.insert(container);
        is_full
    }

    /// Schedules as many deferred uploads again as their namespaces have free slots.
    pub(super) fn resume_throttled_persists(&mut self) {
        let slots = self.persist_slots().div_ceil(SLOT_DIVISOR);
        let persists = &mut self.persists;
        for (mount, uploads) in &mut persists.throttled {
            uploads.running.retain(|container| persists.runs.contains_key(container));
            let is_limited = self.shared.rates.limits.has_own(*mount, &RateKind::STORE);
            let free_slots = if is_limited { slots.saturating_sub(uploads.running.len()) } else { usize::MAX };
            persists.unread.extend(std::iter::from_fn(|| uploads.deferred.pop_first()).take(free_slots));
        }
        persists.throttled.retain(|_, uploads| !uploads.running.is_empty() || !uploads.deferred.is_empty());
    }
}
