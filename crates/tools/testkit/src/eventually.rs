//! Polls a condition until it holds or a deadline passes. Use this instead of sleeping in tests.

use std::fmt;
use std::future::Future;
use std::panic::Location;
use std::time::{Duration, Instant};

/// The first pause between two polls. It doubles up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(50);

/// A result that a condition may return: a `bool`, an `Option` or a `Result`.
pub trait Verdict {
    /// The value that a successful wait returns.
    type Value;
    /// Returns the value if the condition holds, and otherwise the reason, which may be empty.
    fn settle(self) -> Result<Self::Value, String>;
}

impl Verdict for bool {
    type Value = ();
    fn settle(self) -> Result<(), String> {
        if self { Ok(()) } else { Err(String::new()) }
    }
}

impl<T> Verdict for Option<T> {
    type Value = T;
    fn settle(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: fmt::Display> Verdict for Result<T, E> {
    type Value = T;
    fn settle(self) -> Result<T, String> {
        self.map_err(|error| error.to_string())
    }
}

/// The error for a condition that did not hold before the deadline.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TimedOut {
    pub deadline: Duration,
    /// The number of times that the condition was polled.
    pub looks: u64,
    /// The reason that the last poll returned, which may be empty.
    pub last: String,
}

impl fmt::Display for TimedOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "not within {:?} ({} polls)", self.deadline, self.looks)?;
        if self.last.is_empty() { Ok(()) } else { write!(f, "; the last poll returned: {}", self.last) }
    }
}

impl std::error::Error for TimedOut {}

/// Waits until `condition` holds and returns its value.
///
/// Panics with the caller's location and the condition's last reason if `deadline` passes first.
#[track_caller]
pub fn eventually<V: Verdict>(deadline: Duration, condition: impl FnMut() -> V) -> V::Value {
    match try_eventually(deadline, condition) {
        Ok(value) => value,
        Err(timed_out) => panic!("{timed_out}"),
    }
}

/// Like [`eventually`], but returns an error instead of panicking.
pub fn try_eventually<V: Verdict>(deadline: Duration, mut condition: impl FnMut() -> V) -> Result<V::Value, TimedOut> {
    let mut wait = Wait::new(deadline);
    loop {
        match condition().settle() {
            Ok(value) => return Ok(value),
            Err(reason) => std::thread::sleep(wait.pause_after(reason)?),
        }
    }
}

/// Like [`eventually`], for an async condition. A poll that is still running at the deadline is cancelled. Cancel-safe
/// if `condition` is.
#[track_caller]
pub fn eventually_async<V: Verdict, F: Future<Output = V>>(
    deadline: Duration,
    condition: impl FnMut() -> F,
) -> impl Future<Output = V::Value> {
    let caller = Location::caller();
    let waiting = try_eventually_async(deadline, condition);
    async move {
        match waiting.await {
            Ok(value) => value,
            Err(timed_out) => panic!("{caller}: {timed_out}"),
        }
    }
}

/// Like [`eventually_async`], but returns an error instead of panicking.
pub async fn try_eventually_async<V: Verdict, F: Future<Output = V>>(
    deadline: Duration,
    mut condition: impl FnMut() -> F,
) -> Result<V::Value, TimedOut> {
    let mut wait = Wait::new(deadline);
    loop {
        let remaining = deadline.saturating_sub(wait.start.elapsed()).max(FIRST_PAUSE);
        let reason = match tokio::time::timeout(remaining, condition()).await {
            Ok(verdict) => match verdict.settle() {
                Ok(value) => return Ok(value),
                Err(reason) => reason,
            },
            Err(_) => "the poll itself did not return".to_owned(),
        };
        tokio::time::sleep(wait.pause_after(reason)?).await;
    }
}

struct Wait {
    start: Instant,
    deadline: Duration,
    pause: Duration,
    polls: u64,
}

impl Wait {
    fn new(deadline: Duration) -> Wait {
        Wait { start: Instant::now(), deadline, pause: FIRST_PAUSE, polls: 0 }
    }

    fn pause_after(&mut self, last: String) -> Result<Duration, TimedOut> {
        self.polls += 1;
        let remaining = self.deadline.saturating_sub(self.start.elapsed());
        if remaining.is_zero() {
            return Err(TimedOut { deadline: self.deadline, looks: self.polls, last });
        }
        let pause = self.pause.min(remaining);
        self.pause = (self.pause * 2).min(LONGEST_PAUSE);
        Ok(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(10);
    const SHORT: Duration = Duration::from_millis(20);

    #[test]
    fn returns_the_value_of_the_first_successful_poll() {
        let mut polls = 0;
        let value = eventually(LONG, || {
            polls += 1;
            (polls == 3).then_some("third")
        });
        assert_eq!((value, polls), ("third", 3));
    }

    #[test]
    fn timeout_reports_the_last_reason() {
        let error =
            try_eventually(SHORT, || Err::<(), _>("the door is closed")).expect_err("the condition never holds");
        assert!(error.to_string().ends_with("the last poll returned: the door is closed"), "{error}");
        assert!(try_eventually(Duration::ZERO, || false).expect_err("the condition never holds").looks == 1);
    }

    #[tokio::test]
    async fn hanging_poll_is_cancelled_at_the_deadline() {
        let error =
            try_eventually_async(SHORT, std::future::pending::<bool>).await.expect_err("the condition never returns");
        assert_eq!(error.last, "the poll itself did not return");
    }
}
