//! Admission control for mutations.
//!
//! The expected queueing delay is the latest time per mutation multiplied by the queue length, which reacts sooner than
//! a measured delay. Excess requests are rejected before any work is done for them.

use crate::error::Error;
use parking_lot::Mutex;
use rpc::LoadShedder;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use types::Monotonic;

#[derive(Debug)]
pub struct Admission {
    /// The latest queueing delay per queued mutation, in nanoseconds.
    delay_per_request_ns: AtomicU64,
    shedder: Mutex<LoadShedder>,
}

impl Admission {
    pub fn new(delay_limit: Duration) -> Admission {
        Admission { delay_per_request_ns: AtomicU64::new(0), shedder: Mutex::new(LoadShedder::new(delay_limit)) }
    }

    /// Records that a mutation waited for `waited` in a queue of `queue_length` requests.
    pub fn record_delay(&self, waited: Duration, queue_length: u32) {
        let delay_per_request = waited / queue_length.max(1);
        self.delay_per_request_ns
            .store(u64::try_from(delay_per_request.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Admits a mutation to a queue of `queue_length` requests, or returns [`Error::Late`] with the expected delay.
    pub fn admit(&self, now: Monotonic, queue_length: u32) -> Result<(), Error> {
        let expected_delay =
            Duration::from_nanos(self.delay_per_request_ns.load(Ordering::Relaxed)).saturating_mul(queue_length);
        if self.shedder.lock().admits(now, expected_delay) { Ok(()) } else { Err(Error::Late(expected_delay)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::ErrorKind;

    /// Offers one request per millisecond for three seconds, and returns the percentage that is admitted.
    fn admitted_percent(admission: &Admission, from_s: u64, queue_length: u32) -> usize {
        let at = |ms| Monotonic(Duration::from_millis(from_s * 1_000 + ms));
        let results = (0..3_000).map(|ms| admission.admit(at(ms), queue_length));
        let admitted = results.filter(|result| match result {
            Ok(()) => true,
            Err(error) => {
                assert!(matches!(error, Error::Late(_)) && error.kind() == ErrorKind::Busy, "{error}");
                false
            }
        });
        admitted.count() / 30
    }

    #[test]
    fn sheds_a_fraction_of_requests_while_the_expected_delay_is_too_long() {
        let admission = Admission::new(Duration::from_millis(500));
        assert_eq!(admitted_percent(&admission, 0, 10_000), 100, "no delay has been recorded yet");
        admission.record_delay(Duration::from_millis(200), 1_000);
        assert_eq!(admitted_percent(&admission, 10, 2_000), 100, "the expected delay is 400 ms");
        let percent = admitted_percent(&admission, 20, 5_000);
        assert!(
            (35..=60).contains(&percent),
            "the burst is admitted at first, then one request in eight: {percent} of 100"
        );
        assert!(admitted_percent(&admission, 30, 5_000) < 15);
        admission.record_delay(Duration::from_millis(2), 1_000);
        assert_eq!(admitted_percent(&admission, 40, 5_000), 100, "the delay is negligible again");
    }
}
