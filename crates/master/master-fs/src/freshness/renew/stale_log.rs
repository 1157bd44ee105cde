//! Logs when the stale answers for one store begin and end.

use std::time::Duration;
use types::{GfsPath, Monotonic};

/// Minimum time between warnings, because a slow store alternates between timeouts and successes.
const WARNING_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct StaleLog {
    has_warned: bool,
    next_warning: Monotonic,
}

impl StaleLog {
    pub fn update(&mut self, now: Monotonic, namespace: &GfsPath, cause: Option<&str>) {
        match cause {
            Some(cause) if !self.has_warned && now >= self.next_warning => {
                tracing::warn!(%namespace, cause, "the under store is slow or failing; serving the last known metadata");
                self.has_warned = true;
                self.next_warning = now + WARNING_INTERVAL;
            }
            None if self.has_warned => {
                tracing::info!(%namespace, "no longer serving stale metadata");
                self.has_warned = false;
            }
            Some(_) | None => {}
        }
    }
}
