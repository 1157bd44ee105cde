//! Classifies the failures of a job's work on one file, and retries the transient ones.

use master_shared::Shared;
use master_shared::error::Error;
use meta::Reject;
use std::time::Duration;
use types::Backoff;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// Transient failures after which a file fails permanently. The store clients also retry each request internally.
const ATTEMPTS_MAX: u32 = 6;
/// A job journals only the text of a failure, so this prefix distinguishes a listing from a file.
const LISTING_PREFIX: &str = "the listing failed: ";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    pub cause: Cause,
    pub reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    Permanent,
    Missing,
    Transient,
    /// An overloaded master or a lost worker. The file is not at fault, so this does not count as an attempt.
    Cluster,
}

impl Failure {
    pub fn new(cause: Cause, reason: impl Into<String>) -> Failure {
        Failure { cause, reason: reason.into() }
    }

    /// Marks this as a failure to list a directory, unless the directory is gone.
    pub fn of_listing(self) -> Failure {
        if self.cause == Cause::Missing || is_listing_failure(&self.reason) {
            return self;
        }
        Failure::new(self.cause, format!("{LISTING_PREFIX}{}", self.reason))
    }
}

/// Returns whether the reason of a job's failure concerns the listing of a directory.
pub fn is_listing_failure(reason: &str) -> bool {
    reason.starts_with(LISTING_PREFIX)
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let cause = match &error {
            Error::Rejected(Reject::NotFound(_)) => Cause::Missing,
            _ if !error.kind().is_transient() => Cause::Permanent,
            // The store may have caused the timeout.
            Error::Timeout(_) => Cause::Transient,
            _ if error.is_master_failure() => Cause::Cluster,
            _ => Cause::Transient,
        };
        Failure::new(cause, error.to_string())
    }
}

impl From<Reject> for Failure {
    fn from(reject: Reject) -> Failure {
        Error::from(reject).into()
    }
}

/// Calls `attempt` with the number of earlier calls until it succeeds or fails permanently.
pub async fn retrying<T, F>(shared: &Shared, attempt: impl Fn(u32) -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let (mut calls, mut attempts) = (0_u32, 1);
    loop {
        match attempt(calls).await {
            Err(Failure { cause: Cause::Cluster, .. }) => {}
            Err(Failure { cause: Cause::Transient, .. }) if attempts < ATTEMPTS_MAX => attempts += 1,
            result => return result,
        }
        shared.sleep(BACKOFF.delay(calls)).await;
        calls = calls.saturating_add(1);
    }
}
