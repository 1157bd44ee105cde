//! Retries transient failures with jittered exponential backoff.

use crate::error::Error;
use std::future::Future;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use types::{Backoff, Entropy, ErrorKind, OperationId};

/// The number of attempts and the delays between them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetryPolicy {
    /// Maximum number of attempts, including the first.
    pub tries: u32,
    /// Maximum delay after the first failure. It doubles after each further failure.
    pub base: Duration,
    /// Upper bound on any delay.
    pub cap: Duration,
}

impl Default for RetryPolicy {
    fn default() -> RetryPolicy {
        RetryPolicy { tries: 8, base: Duration::from_millis(50), cap: Duration::from_secs(3) }
    }
}

/// The description of one attempt, which is passed to the call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Attempt {
    /// The attempt's number, starting at 0.
    pub number: u32,
    /// The operation id, which is the same in every attempt. A server that already executed the operation returns the
    /// recorded result.
    pub operation: OperationId,
    /// The deadline of the whole operation, not of this attempt.
    pub deadline: Instant,
}

impl RetryPolicy {
    /// Returns the delay after attempt `number` (from 0) failed with `kind`, or `None` if it was the last attempt or a
    /// retry cannot help. `random` selects a point in the upper half of the range, so that callers that failed together
    /// do not retry together.
    pub fn pause(&self, number: u32, kind: ErrorKind, random: u64) -> Option<Duration> {
        if number + 1 >= self.tries {
            return None;
        }
        let max_delay = Backoff::new(self.base, self.cap).delay(number);
        match kind {
            // A new handshake either fixes this immediately or not at all.
            ErrorKind::Unauthenticated => (number == 0).then_some(Duration::ZERO),
            // The outcome of a timeout is unknown, but the operation id prevents a second execution.
            ErrorKind::Busy | ErrorKind::Unavailable | ErrorKind::Timeout => {
                let half_ns = u64::try_from(max_delay.as_nanos() / 2).unwrap_or(u64::MAX);
                Some(Duration::from_nanos(half_ns.saturating_add(random % half_ns.saturating_add(1))))
            }
            ErrorKind::Invalid
            | ErrorKind::NotFound
            | ErrorKind::AlreadyExists
            | ErrorKind::Denied
            | ErrorKind::Precondition
            | ErrorKind::Full
            | ErrorKind::Corrupt
            | ErrorKind::Unimplemented
            | ErrorKind::Internal => None,
        }
    }
}

/// Repeats `call` until it succeeds, fails permanently, or `deadline` passes. The call must be idempotent or send
/// [`Attempt::operation`], and must obtain its connection again for each attempt (from a [`crate::Pool`]).
///
/// Returns the last error on failure. It is as cancel-safe as the call: dropping it leaves the outcome unknown.
pub async fn retry<T, C, F>(
    policy: RetryPolicy,
    operation: OperationId,
    deadline: Instant,
    entropy: &dyn Entropy,
    mut call: C,
) -> Result<T, Error>
where
    C: FnMut(Attempt) -> F,
    F: Future<Output = Result<T, Error>>,
{
    let mut number = 0;
    loop {
        let error = match timeout_at(deadline, call(Attempt { number, operation, deadline })).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => error,
            Err(_) => return Err(Error::Timeout { what: format!("{operation}, try {}", number + 1) }),
        };
        let Some(pause) = policy.pause(number, error.kind(), entropy.next_u64()) else { return Err(error) };
        if Instant::now() + pause >= deadline {
            return Err(error);
        }
        tracing::debug!(%operation, number, ?pause, %error, "retrying");
        sleep(pause).await;
        number += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;
    use tonic::Status;

    struct ZeroEntropy;
    impl Entropy for ZeroEntropy {
        fn next_u64(&self) -> u64 {
            0
        }
    }

    const POLICY: RetryPolicy =
        RetryPolicy { tries: 4, base: Duration::from_millis(100), cap: Duration::from_millis(250) };

    #[test]
    fn delays_double_up_to_the_cap_until_attempts_run_out() {
        let pause = |number, random| POLICY.pause(number, ErrorKind::Unavailable, random);
        assert_eq!(pause(0, 0), Some(Duration::from_millis(50)));
        assert_eq!(pause(1, 0), Some(Duration::from_millis(100)));
        assert_eq!(pause(2, 0), Some(Duration::from_millis(125)), "half of the cap");
        assert_eq!(pause(3, 0), None, "the fourth try was the last");
        for random in [1, 77, u64::MAX, u64::MAX / 2] {
            let jittered = pause(0, random).expect("the attempt is retried");
            assert!((50..=100).contains(&jittered.as_millis()), "{jittered:?}");
        }
        assert_eq!(POLICY.pause(0, ErrorKind::NotFound, 0), None);
        assert_eq!(POLICY.pause(0, ErrorKind::Unauthenticated, 9), Some(Duration::ZERO));
        assert_eq!(POLICY.pause(1, ErrorKind::Unauthenticated, 9), None, "a new handshake did not help");
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_share_the_operation_id_and_deadline() {
        let (deadline, attempts) = (Instant::now() + Duration::from_secs(10), RefCell::new(Vec::new()));
        let result = retry(POLICY, OperationId(7), deadline, &ZeroEntropy, |attempt| {
            attempts.borrow_mut().push(attempt);
            async move {
                match attempt.number {
                    0 => Err(Error::from(Status::unavailable("standby"))),
                    1 => Err(Error::from(Status::deadline_exceeded("slow"))),
                    _ => Ok("done"),
                }
            }
        })
        .await;
        assert_eq!(result.expect("the third attempt succeeds"), "done");
        let expected = [0, 1, 2].map(|number| Attempt { number, operation: OperationId(7), deadline });
        assert_eq!(*attempts.borrow(), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_runs_past_the_deadline() {
        let start = Instant::now();
        let deadline = start + Duration::from_secs(1);
        let hang =
            retry(POLICY, OperationId(1), deadline, &ZeroEntropy, |_| std::future::pending::<Result<(), _>>()).await;
        assert_eq!(hang.expect_err("hangs").kind(), ErrorKind::Timeout);
        assert_eq!(start.elapsed(), Duration::from_secs(1));
        let deadline = Instant::now() + Duration::from_millis(60);
        let busy = || async { Err::<(), _>(Error::from(Status::unavailable("busy"))) };
        let result = retry(POLICY, OperationId(1), deadline, &ZeroEntropy, |_| busy()).await;
        assert_eq!(result.expect_err("busy").kind(), ErrorKind::Unavailable, "no delay extends past the deadline");
    }
}
