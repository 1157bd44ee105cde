//! Runs the checks of `fsadmin doctor` for the overview, on demand and at a bounded rate.

use master_shared::Shared;
use master_shared::config::ui::{Doctor, Findings};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use types::{Clock, Monotonic};

/// A result is reused for this long, because each run sends a request to every under store.
const RESULT_LIFETIME: Duration = Duration::from_secs(10);
/// A page waits this long for a new result, and then reports that the checks are running.
const PAGE_WAIT: Duration = Duration::from_secs(2);
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Checkup {
    pub ended: Monotonic,
    pub findings: Findings,
}

pub struct Health {
    doctor: Option<Doctor>,
    clock: Arc<dyn Clock>,
    requested: Notify,
    latest: watch::Sender<Option<Arc<Checkup>>>,
}

impl Health {
    pub fn new(shared: &Shared) -> Health {
        let (doctor, clock) = (shared.config.ui.doctor.clone(), shared.clock.clone());
        Health { doctor, clock, requested: Notify::new(), latest: watch::Sender::new(None) }
    }

    /// Runs the checks whenever a page needs a newer result. Never returns.
    pub async fn run(self: Arc<Self>, rpc_address: SocketAddr) {
        loop {
            self.requested.notified().await;
            if self.is_fresh(self.latest.borrow().as_deref()) {
                continue;
            }
            let findings = match &self.doctor {
                Some(Doctor(check)) => tokio::time::timeout(CHECK_TIMEOUT, check(rpc_address))
                    .await
                    .unwrap_or_else(|_| Err(format!("the checks did not finish within {CHECK_TIMEOUT:?}"))),
                None => Err("this master was started without checks".to_owned()),
            };
            self.latest.send_replace(Some(Arc::new(Checkup { ended: self.clock.monotonic(), findings })));
        }
    }

    /// Returns the newest result, or `None` while the first run is in progress. Cancel-safe.
    pub async fn checkup(&self) -> Option<Arc<Checkup>> {
        self.requested.notify_one();
        let mut latest = self.latest.subscribe();
        // After a timeout the run continues, for the next page.
        let _ = tokio::time::timeout(PAGE_WAIT, latest.wait_for(|checkup| self.is_fresh(checkup.as_deref()))).await;
        latest.borrow().clone()
    }

    /// Returns whether a result is recent enough to describe the present.
    pub fn is_fresh(&self, checkup: Option<&Checkup>) -> bool {
        checkup.is_some_and(|checkup| self.clock.monotonic() - checkup.ended < RESULT_LIFETIME)
    }
}
