//! Load shedding. Tolerates short bursts, and rejects a fraction of new requests while the average queueing delay stays
//! above the limit.

use std::time::Duration;
use types::Monotonic;

/// The weight of one sample in the moving average. The window is larger than one connection's batch of requests, but
/// covers only a brief time.
const SAMPLE_WEIGHT: f64 = 1.0 / 256.0;

/// Decides which requests to admit, based on their queueing delay.
///
/// An average delay above the limit is first treated as a burst. If it lasts for twice the limit, shedding starts. The
/// shedder then admits the fraction `(limit / 4) / delay` of requests, so the delay settles at a quarter of the limit
/// times the overload factor. Shedding ends when the average falls to a quarter of the limit, at which point all
/// requests are admitted.
#[derive(Clone, Debug)]
pub struct LoadShedder {
    limit: Duration,
    /// The moving average of the delay, in seconds.
    average: f64,
    /// The time at which the average rose above the limit.
    above_limit_since: Option<Monotonic>,
    is_shedding: bool,
    /// Accumulated admission credit. A request is admitted whenever it reaches 1.
    credit: f64,
}

impl LoadShedder {
    /// Creates a shedder. `limit` is the longest queueing delay that is considered normal. Zero disables shedding.
    pub fn new(limit: Duration) -> LoadShedder {
        LoadShedder { limit, average: 0.0, above_limit_since: None, is_shedding: false, credit: 0.0 }
    }

    /// Records a request whose queueing delay is estimated as `delay` at `now`, and returns whether to admit it.
    pub fn admits(&mut self, now: Monotonic, delay: Duration) -> bool {
        if self.limit.is_zero() {
            return true;
        }
        let (delay, limit) = (delay.as_secs_f64(), self.limit.as_secs_f64());
        self.average += (delay - self.average) * SAMPLE_WEIGHT;
        if self.is_shedding {
            self.is_shedding = self.average > limit / 4.0;
        } else {
            self.above_limit_since = if self.average > limit { self.above_limit_since.or(Some(now)) } else { None };
            self.is_shedding = self.above_limit_since.take_if(|since| now - *since >= 2 * self.limit).is_some();
        }
        if !self.is_shedding {
            return true;
        }
        // For some requests the delay is only an upper bound, so cap it at the average.
        self.credit += (limit / 4.0 / delay.min(self.average)).min(1.0);
        let is_admitted = self.credit >= 1.0;
        self.credit -= f64::from(u8::from(is_admitted));
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_millis(100);

    /// Submits one call per millisecond for `duration_ms`, each delayed by `delay_ms`. Returns the percentage admitted.
    fn admitted_percent(shedder: &mut LoadShedder, now_ms: &mut u64, duration_ms: u64, delay_ms: u64) -> u64 {
        let delay = Duration::from_millis(delay_ms);
        let mut call = |_: &u64| {
            *now_ms += 1;
            shedder.admits(Monotonic(Duration::from_millis(*now_ms)), delay)
        };
        let admitted = (0..duration_ms).filter(|n| call(n)).count();
        100 * u64::try_from(admitted).expect("the count is small") / duration_ms
    }

    #[test]
    fn sheds_under_sustained_delay_but_not_in_a_burst() {
        let (mut shedder, mut now) = (LoadShedder::new(LIMIT), 0);
        assert_eq!(admitted_percent(&mut shedder, &mut now, 300, 150), 100, "a burst is admitted");
        assert_eq!(admitted_percent(&mut shedder, &mut now, 300, 10), 100, "the burst is over");
        assert_eq!(admitted_percent(&mut shedder, &mut now, 300, 150), 100, "a second burst is admitted");
        admitted_percent(&mut shedder, &mut now, 1_000, 200);
        let few = admitted_percent(&mut shedder, &mut now, 1_000, 200);
        assert!((12..=13).contains(&few), "expected 25 ms / 200 ms, but {few} % were admitted");
        let half = admitted_percent(&mut shedder, &mut now, 2_000, 50);
        assert!((45..=50).contains(&half), "{half} % were admitted at twice the capacity");
        assert_eq!(admitted_percent(&mut shedder, &mut now, 100, 24), 100, "shedding has ended");
    }

    #[test]
    fn request_without_delay_is_admitted_while_shedding() {
        let (mut shedder, mut now) = (LoadShedder::new(LIMIT), 0);
        admitted_percent(&mut shedder, &mut now, 2_000, 500);
        assert!(admitted_percent(&mut shedder, &mut now, 100, 500) < 10);
        assert_eq!(admitted_percent(&mut shedder, &mut now, 50, 0), 100);
    }

    #[test]
    fn zero_limit_disables_shedding() {
        let (mut shedder, mut now) = (LoadShedder::new(Duration::ZERO), 0);
        assert_eq!(admitted_percent(&mut shedder, &mut now, 1_000, 60_000), 100);
    }
}
