//! Finds out whether an under store is unreachable only from the leader.
//!
//! The leader probes a store that has failed a call or stays silent. While the probes fail, the standbys probe it too,
//! and the core compares the results. A healthy cluster sends no probes.

use crate::stores::Stores;
use master_shared::fitness::StoreProbe;
use std::time::Duration;
use types::{ErrorKind, MountId};
use ufs::Key;

const INTERVAL: Duration = Duration::from_secs(1);
/// A store is reachable if it responds within `RESPONSE_TIME`, and unreachable after `TIMEOUT`. The gap keeps a store
/// that is equally slow for all masters from being both.
const RESPONSE_TIME: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// The number of failed probes after which the leader gives up, unless a standby has reached the store.
const MAX_PROBES: u64 = 20;
/// The key that a probe looks up. It need not exist.
const KEY: &str = "goosefs-probe";

impl Stores {
    /// Probes stores as needed, on the leader and on standbys. Never returns.
    pub async fn probe_forever(&self) {
        loop {
            self.shared.sleep(INTERVAL).await;
            let suspected = self.shared.fitness.lock().suspected_store.take();
            if let Some(mount) = suspected.or_else(|| self.take_silent(TIMEOUT))
                && !self.shared.group().followers.is_empty()
            {
                self.probe_while_unreachable(mount).await;
            }
            let requested = self.shared.fitness.lock().requested_probe;
            let probe = match requested {
                Some(mount) => self.probe(mount).await,
                None => None,
            };
            self.shared.fitness.lock().probe = probe;
        }
    }

    pub(crate) fn record_failure(&self, mount: MountId, kind: ErrorKind) {
        if is_outage(kind) {
            self.shared.fitness.lock().suspected_store = Some(mount);
        }
    }

    async fn probe_while_unreachable(&self, mount: MountId) {
        let mut count = 0;
        while let Some(probe) = self.probe(mount).await.filter(|probe| !probe.is_reachable) {
            self.shared.fitness.lock().probe = Some(probe);
            if count == 0
                && let Ok(store) = self.get(mount)
            {
                tracing::warn!(store = store.uri(), "cannot reach an under store; asking the standbys to try");
            }
            count += 1;
            if count >= MAX_PROBES && self.shared.fitness.lock().cut_off_from.is_none() {
                return;
            }
            self.shared.sleep(INTERVAL).await;
        }
    }

    /// Returns `None` if the result is inconclusive.
    async fn probe(&self, mount: MountId) -> Option<StoreProbe> {
        let store = self.get_direct(mount).ok()?;
        let key = Key::parse(KEY).ok()?;
        let started = self.shared.clock.monotonic();
        let is_cut_off = self.shared.fitness.lock().cut_off_from.is_some();
        // Each abandoned call to a hung directory would keep a thread, and a cut-off master probes without end.
        let response = if is_cut_off && self.capabilities(mount).is_some_and(|it| !it.is_remote) {
            Some(store.stat(&key).await)
        } else {
            self.shared.timeout(TIMEOUT, store.stat(&key)).await
        };
        let is_reachable = match response {
            Some(Ok(_)) if self.shared.clock.monotonic() - started <= RESPONSE_TIME => true,
            Some(Err(error)) if is_outage(error.kind()) => false,
            Some(_) => return None,
            None => false,
        };
        Some(StoreProbe { mount, is_reachable })
    }
}

fn is_outage(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::Unavailable | ErrorKind::Timeout)
}
