//! The certificates with which other masters are connected. Revoking one by mistake could cost the quorum.

use std::collections::BTreeMap;
use std::time::Duration;
use types::Monotonic;

/// Covers several of the periodic checks of an open connection.
const RECENT: Duration = Duration::from_secs(10);

/// The time of the last use, by serial number.
#[derive(Default)]
pub struct MasterCertificates(BTreeMap<String, Monotonic>);

impl MasterCertificates {
    pub fn record_use(&mut self, serial: &str, now: Monotonic) {
        self.0.retain(|_, used| now < *used + RECENT);
        self.0.insert(serial.to_owned(), now);
    }

    pub fn is_in_use(&self, serial: &str, now: Monotonic) -> bool {
        self.0.get(serial).is_some_and(|used| now < *used + RECENT)
    }
}
