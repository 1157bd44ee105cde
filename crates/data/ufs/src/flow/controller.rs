//! Chooses the number of concurrent requests from the measured rate. It does no I/O and reads no clock.
//!
//! A store limits each connection, and the link limits their sum. Neither limit is known, so the controller makes
//! *trials*: it doubles or halves the width, and keeps the greater of the two widths only if the additional requests
//! add throughput. A successful trial is followed by another at once, and a failed one by a pause.
//!
//! It tries to widen while the width holds requests back, and to narrow while connections are slow. A store that
//! throttles needs no trial, because the requests that it accepted show the width that it allows.

use super::Flow;
use super::sample::Sample;
use std::time::Duration;

/// Far more than memory and descriptors allow, which are the real limits.
const WIDTH_MAX: usize = 1 << 14;
/// The least yield at which additional requests are worth having. A yield of 1 means that each is as fast as the
/// earlier ones were. A width that fails this test leaves less than a tenth of the link unused.
const YIELD_MIN: f64 = 0.1;
/// The yield of requests that do not compete with each other. On a shared link, additional requests also gain from
/// other hosts, so a lower yield would start a race between workers.
const INDEPENDENT_YIELD: f64 = 0.8;
/// Starving connections make long samples, so a trial divides their number by this instead of halving it.
const STARVING_DIVISOR: f64 = 8.0;
/// A trial is judged once it has changed the concurrency by this factor.
const CONCLUSIVE_FACTOR: f64 = 1.25;
/// The number of samples for which a trial waits for running requests to end.
const TRIAL_SAMPLES_MAX: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(3);
const PAUSE_MAX: Duration = Duration::from_secs(48);
/// A rate that changes by this factor during a pause means another network, and ends the pause.
const CHANGE_FACTOR: f64 = 2.0;
/// For this long after throttling, the width grows in small steps instead of trials.
const CAUTION: Duration = Duration::from_secs(10);
const CAUTIOUS_STEP_INTERVAL: Duration = Duration::from_secs(1);
/// A small step adds 1/N of the width, and one more.
const CAUTIOUS_STEP_SHARE: usize = 8;

/// The bounds of a controller, in concurrent requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Widths {
    pub initial: usize,
    pub min: usize,
}

/// The number of requests that may run.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    pub width: usize,
    /// The link or the store has nothing to spare, so a request beyond the width only delays the others.
    pub is_narrow: bool,
}

/// Times are sums of the samples' durations, so they do not pass while the flow is idle.
pub(super) struct Controller {
    widths: Widths,
    width: usize,
    now: Duration,
    trial: Option<Trial>,
    /// The width has just changed, so the next sample describes neither the old one nor the new one.
    is_settling: bool,
    widening: Pause,
    narrowing: Pause,
    /// The rate at which the pauses began.
    paused_rate: f64,
    cautious_until: Duration,
    is_queueing: bool,
}

struct Trial {
    previous_width: usize,
    before: Sample,
    samples: u32,
}

/// The time for which no trial in one direction starts.
struct Pause {
    until: Duration,
    next_length: Duration,
}

impl Controller {
    pub fn new(widths: Widths) -> Controller {
        Controller {
            widths,
            width: widths.initial,
            now: Duration::ZERO,
            trial: None,
            is_settling: false,
            widening: Pause::NONE,
            narrowing: Pause::NONE,
            paused_rate: 0.0,
            cautious_until: Duration::ZERO,
            is_queueing: false,
        }
    }

    pub fn width(&self) -> usize {
        self.width
    }

    pub fn limit(&self) -> Limit {
        Limit { width: self.width, is_narrow: self.width < self.widths.initial || self.is_queueing }
    }

    /// Returns the width for one file: its initial share of the width, or all of a narrow one.
    pub fn stream_width(&self) -> usize {
        let share = self.width * Flow::INITIAL_STREAM_WIDTH / self.widths.initial;
        share.max(self.width.min(Flow::INITIAL_STREAM_WIDTH))
    }

    /// Returns how many parts may go beyond the memory budget: as many as the width for one file has gained.
    pub fn overflow_width(&self) -> usize {
        self.stream_width().saturating_sub(Flow::INITIAL_STREAM_WIDTH)
    }

    /// Returns whether an additional request would only delay the others.
    pub fn is_queueing(&self) -> bool {
        self.is_queueing
    }

    pub fn update(&mut self, sample: &Sample) {
        self.now += sample.duration;
        if sample.is_throttled() {
            return self.back_off(sample);
        }
        if std::mem::take(&mut self.is_settling) {
            return;
        }
        if sample.rate() == 0.0 || sample.is_bounded_locally() {
            if let Some(trial) = self.trial.take() {
                self.undo(&trial);
            }
            return;
        }
        self.is_queueing = sample.is_queueing();
        if let Some(trial) = self.trial.take() {
            self.continue_trial(trial, sample);
        } else if !(1.0 / CHANGE_FACTOR..CHANGE_FACTOR).contains(&(sample.rate() / self.paused_rate))
            && self.now >= self.cautious_until
        {
            self.widening = Pause::NONE;
            self.narrowing = Pause::NONE;
        }
        if self.trial.is_none() && !self.is_settling {
            self.start_trial(sample);
        }
    }

    fn back_off(&mut self, sample: &Sample) {
        self.trial = None;
        self.cautious_until = self.now + CAUTION;
        self.widening.until = self.now + CAUTIOUS_STEP_INTERVAL;
        // A store that refuses everything has an outage, which says nothing about the width.
        if sample.rate() > 0.0 {
            self.set_width((sample.concurrency() as usize).clamp(self.width / 2, self.width - 1));
        }
    }

    fn start_trial(&mut self, sample: &Sample) {
        let previous_width = self.width;
        let may_widen = sample.was_limited && self.now >= self.widening.until;
        if self.now < self.cautious_until {
            if may_widen {
                self.set_width(self.width + self.width / CAUTIOUS_STEP_SHARE + 1);
                self.widening.until = self.now + CAUTIOUS_STEP_INTERVAL;
            }
            return;
        }
        if sample.is_queueing() && self.now >= self.narrowing.until {
            let divisor = if sample.is_starving() { STARVING_DIVISOR } else { 2.0 };
            self.set_width(((sample.concurrency() / divisor).round() as usize).min(self.width));
        }
        if self.width == previous_width && may_widen {
            self.set_width(self.width * 2);
        }
        if self.width != previous_width {
            self.trial = Some(Trial { previous_width, before: sample.clone(), samples: 0 });
            self.is_settling = true;
        }
    }

    fn continue_trial(&mut self, mut trial: Trial, sample: &Sample) {
        trial.samples += 1;
        let is_widening = self.width > trial.previous_width;
        let narrow = if is_widening { &trial.before } else { sample };
        let wide = if is_widening { sample } else { &trial.before };
        let growth = wide.concurrency() / narrow.concurrency();
        if growth < CONCLUSIVE_FACTOR {
            return self.extend(trial, sample);
        }
        let needs_independence = if is_widening { wide.is_queueing() } else { wide.is_starving() };
        let yield_min = if needs_independence { INDEPENDENT_YIELD } else { YIELD_MIN };
        let is_wide_better = wide.rate() / narrow.rate() - 1.0 >= (growth - 1.0) * yield_min;
        if is_wide_better != is_widening {
            return self.undo(&trial);
        }
        // The opposite trial would only repeat this comparison.
        self.paused_rate = sample.rate();
        self.widening = Pause::NONE;
        self.narrowing = Pause::NONE;
        let opposite = if is_widening { &mut self.narrowing } else { &mut self.widening };
        opposite.begin(self.now);
    }

    /// Handles a trial that has not changed the concurrency. If the trial ends here, its width stays.
    fn extend(&mut self, trial: Trial, sample: &Sample) {
        if self.width < trial.previous_width {
            self.trial = (trial.samples < TRIAL_SAMPLES_MAX).then_some(trial);
        } else if sample.was_limited && self.width < WIDTH_MAX {
            // Readers fill the width, or the share of a single file has not grown yet.
            self.set_width(self.width * 2);
            self.trial = Some(trial);
            self.is_settling = true;
        }
    }

    fn undo(&mut self, trial: &Trial) {
        let pause = if self.width < trial.previous_width { &mut self.narrowing } else { &mut self.widening };
        pause.begin(self.now);
        self.width = trial.previous_width;
        self.paused_rate = trial.before.rate();
        self.is_settling = true;
    }

    fn set_width(&mut self, width: usize) {
        self.width = width.clamp(self.widths.min, WIDTH_MAX);
    }
}

impl Pause {
    const NONE: Pause = Pause { until: Duration::ZERO, next_length: PAUSE_MIN };

    fn begin(&mut self, now: Duration) {
        self.until = now + self.next_length;
        self.next_length = (self.next_length * 2).min(PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests;
