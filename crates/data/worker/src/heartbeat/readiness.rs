//! Whether a master accepts this worker, and the reason if none does.

use crate::error::WorkerError;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// The control loop writes this, and `/readyz` and the metrics read it.
#[derive(Default)]
pub struct Readiness {
    is_accepted: AtomicBool,
    last_failure: Mutex<Option<String>>,
}

impl Readiness {
    pub fn is_accepted(&self) -> bool {
        self.is_accepted.load(Ordering::Relaxed)
    }

    pub fn set_accepted(&self, is_accepted: bool) {
        self.is_accepted.store(is_accepted, Ordering::Relaxed);
    }

    /// Records the error of a registration or heartbeat.
    pub fn record_failure(&self, error: &WorkerError) {
        *self.last_failure.lock() = Some(error.sentence());
    }

    /// Returns why no master accepts this worker, or `None` if one does.
    pub fn problem(&self) -> Option<String> {
        (!self.is_accepted()).then(|| match &*self.last_failure.lock() {
            Some(cause) => format!("no master accepts this worker: {cause}"),
            None => "no master has accepted this worker yet".to_owned(),
        })
    }
}
