//! Detects whether a store enforces exclusive creation, by refusing to overwrite an existing object.
//!
//! Some stores ignore that condition, as COS does in a versioned bucket, so a writer first checks with a HEAD request.
//! After several exclusive creates, a probe repeats the last one. If the store refuses the probe because the object
//! exists, writers skip the HEAD request for a while. The probe has the same bytes and a wrong digest, so it changes
//! nothing either way.

use super::condition::Mutation;
use super::request::Call;
use crate::error::Failure;
use crate::store::Condition;
use http::HeaderName;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Number of HEAD checks after which a probe is worth its extra request.
const CHECKS_BEFORE_PROBE: u32 = 3;
/// How long the result of a probe is trusted. It must expire, because versioning can be enabled at any time.
const RESULT_LIFETIME: Duration = Duration::from_secs(60);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_BYTES_MAX: u64 = 1 << 20;
const CONTENT_MD5: HeaderName = HeaderName::from_static("content-md5");
const WRONG_DIGEST: &str = "AAAAAAAAAAAAAAAAAAAAAA==";

#[derive(Default)]
pub(super) struct ExclusiveCreates(Mutex<State>);

#[derive(Default)]
struct State {
    checks: u32,
    probed: Option<Instant>,
    is_enforced: bool,
}

impl State {
    fn is_known(&self) -> bool {
        self.probed.is_some_and(|probed| probed.elapsed() < RESULT_LIFETIME)
    }
}

impl ExclusiveCreates {
    pub fn are_enforced(&self) -> bool {
        let state = self.0.lock();
        state.is_enforced && state.is_known()
    }

    /// Records that `put` has just created an object of `length` bytes, and probes the store if that is due.
    pub async fn record_create(&self, put: &Call<'_>, length: u64) {
        {
            let mut state = self.0.lock();
            if state.is_known() || length > PROBE_BYTES_MAX {
                return;
            }
            state.checks += 1;
            if state.checks < CHECKS_BEFORE_PROBE {
                return;
            }
            *state = State { probed: Some(Instant::now()), ..State::default() };
        }
        let probe = put.clone().header(CONTENT_MD5, WRONG_DIGEST);
        let outcome = tokio::time::timeout(PROBE_TIMEOUT, probe.send_guarded(Mutation::Put, &Condition::Absent)).await;
        self.0.lock().is_enforced =
            matches!(outcome, Ok(Err(error)) if matches!(error.failure(), Failure::Changed { .. }));
    }
}
