//! Chooses the mode of the adaptive policy by the bytes that a shadow cache of each mode has missed.

use crate::evict::Mode;

/// A mode can fall behind by 1/N of the capacity. This bounds the cost of changing to it when the workload changes.
const LAG_MAX_DIVISOR: u64 = 6;
/// A lag below 1/N of the capacity is a tie.
const TIE_DIVISOR: u64 = 50;
/// Each byte that is read forgives 1/N of a byte of lag, so that modes that do equally well end in a tie.
const FORGIVENESS_DIVISOR: u64 = 100;

/// The mode of the adaptive policy, with the evidence for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ModeChoice {
    pub mode: Mode,
    /// For each of [`Mode::ALL`], how many more bytes it has recently missed than the best one.
    lag_bytes: [u64; Mode::ALL.len()],
}

impl ModeChoice {
    /// Continues in the mode that was in force before a restart, with half of the greatest lead.
    pub(super) fn resumed(mode: Mode, capacity_bytes: u64) -> ModeChoice {
        let lead_bytes = if mode == Mode::default() { 0 } else { capacity_bytes / LAG_MAX_DIVISOR / 2 };
        ModeChoice { mode, lag_bytes: Mode::ALL.map(|other| if other == mode { 0 } else { lead_bytes }) }
    }

    /// Counts a read of `read_bytes`, of which each of [`Mode::ALL`] would have missed `missed_bytes`.
    pub(super) fn record(&mut self, read_bytes: u64, missed_bytes: [u64; Mode::ALL.len()], capacity_bytes: u64) {
        for (lag, missed) in self.lag_bytes.iter_mut().zip(missed_bytes) {
            *lag += missed;
        }
        let forgiven = self.lag_bytes.into_iter().min().unwrap_or(0) + read_bytes / FORGIVENESS_DIVISOR;
        self.lag_bytes = self.lag_bytes.map(|lag| lag.saturating_sub(forgiven).min(capacity_bytes / LAG_MAX_DIVISOR));
        let best = self.lags().find(|(_, lag)| *lag <= capacity_bytes / TIE_DIVISOR);
        self.mode = best.map(|(mode, _)| mode).unwrap_or_default();
    }

    /// Explains the choice to an operator.
    pub fn reason(&self) -> String {
        let behind = self.lags().filter(|(mode, lag)| *mode != self.mode && *lag > 0);
        let behind: Vec<_> =
            behind.map(|(mode, lag)| format!("{} more as {}", types::size(lag), mode.name())).collect();
        if behind.is_empty() {
            return "no other mode would have fetched clearly less for recent reads".to_owned();
        }
        format!("recent reads would have fetched an estimated {}", behind.join(", and "))
    }

    fn lags(&self) -> impl Iterator<Item = (Mode, u64)> {
        Mode::ALL.into_iter().zip(self.lag_bytes)
    }
}
