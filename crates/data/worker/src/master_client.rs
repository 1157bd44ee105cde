//! The client of the masters' internal service.
//!
//! [`MasterLink`] finds the leader, keeps an authenticated session with it, and fails over to the next master. The
//! calls are grouped by purpose in `registration`, `lookups`, `writes` and `tasks`, `resolve` caches file lookups, and
//! `members` follows the membership of the group. This module only sends requests: [`crate::heartbeat`] decides when to
//! register and send heartbeats.

pub(crate) mod dial;
pub(crate) mod discovery;
mod grants;
mod handshake;
mod learned;
mod lookups;
mod members;
pub(crate) mod rates;
pub(crate) mod registration;
pub(crate) mod report_waiters;
pub(crate) mod resolve;
mod resolve_batch;
mod tasks;
pub(crate) mod verifier;
mod writes;

use crate::block_store::Identity;
use crate::error::WorkerError;
use dial::Dial;
use grants::GrantVerifier;
use handshake::Session;
use parking_lot::{Mutex, RwLock};
use rpc::{MasterPort, Roster, WorkerToken};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Request, Response, Status};
use types::{Backoff, ErrorKind, Term};

/// After all masters have failed, calls fail immediately for this long instead of each waiting for the same failure.
const FAIL_FAST_PERIOD: Duration = Duration::from_millis(300);
/// Delays between rounds over several masters while none of them leads. They grow only after [`QUICK_ROUNDS`], which
/// outlast an election.
const ROUND_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
const QUICK_ROUNDS: u32 = 20;
/// How long a handshake may stay unanswered before the next master is contacted as well.
const HEDGE_DELAY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(1600));
/// Attempts of one call to a single master. The first may use an expired session, and the second may reach a master
/// that has just lost its leadership.
const SINGLE_MASTER_ATTEMPTS: usize = 4;

/// A connection to one of a list of masters. All calls are cancel-safe: dropping one only discards its response.
pub struct MasterLink {
    /// The addresses of the masters, which all links of a worker share.
    roster: Arc<Mutex<Roster>>,
    /// The only slot of the roster that this link uses. `None` for the link that follows the leader.
    slot: Option<usize>,
    token: Arc<WorkerToken>,
    /// Time limit of a call, including its retries.
    timeout: Duration,
    dial: Arc<dyn Dial>,
    worker_identity: Arc<Mutex<Identity>>,
    /// All links of a worker share it, and the one to the leader updates it.
    grant_verifier: Arc<RwLock<Option<GrantVerifier>>>,
    state: tokio::sync::Mutex<State>,
}

#[derive(Default)]
struct State {
    session: Option<Arc<Session>>,
    /// The slot to try first, modulo the number of slots.
    first_master: usize,
    /// The term of the last leader that a heartbeat has pointed out.
    leader_term: Term,
    fail_fast_until: Option<Instant>,
    last_error: String,
    /// Set if a master rejected this worker in the last handshake.
    rejection: Option<WorkerError>,
}

/// The master to try after a session has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RetryAt {
    SameMaster,
    NextMaster,
}

impl MasterLink {
    /// Creates the link that follows the leader.
    pub fn new(
        masters: Vec<String>,
        token: Arc<WorkerToken>,
        timeout: Duration,
        dial: Arc<dyn Dial>,
        identity: Identity,
    ) -> MasterLink {
        if masters.len() > 1 {
            dial.enable_pings();
        }
        let roster = Arc::new(Mutex::new(Roster::new(MasterPort::Workers, masters)));
        let worker_identity = Arc::new(Mutex::new(identity));
        MasterLink {
            roster,
            slot: None,
            token,
            timeout,
            dial,
            worker_identity,
            grant_verifier: Arc::default(),
            state: tokio::sync::Mutex::default(),
        }
    }

    /// Returns this worker's identity, which changes when it joins a cluster.
    pub fn identity(&self) -> Identity {
        *self.worker_identity.lock()
    }

    pub fn set_identity(&self, identity: Identity) {
        *self.worker_identity.lock() = identity;
    }

    /// Returns the reason for which a master rejected this worker in the last handshake, if one did.
    pub async fn rejection_reason(&self) -> Option<String> {
        self.state.lock().await.rejection.as_ref().map(WorkerError::sentence)
    }

    /// Sends `message` with `send`, and retries as [`MasterLink::call_with_session`] does.
    async fn call<M: Clone, T, F>(
        &self,
        verb: &'static str,
        message: &M,
        send: impl Fn(handshake::Client, Request<M>) -> F,
    ) -> Result<T, WorkerError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let attempt = |session: Arc<Session>| send(session.client.clone(), session.request(message.clone()));
        self.call_with_session(verb, self.timeout, attempt).await.map(Response::into_inner)
    }

    /// Runs `attempt` until it gets a response or `timeout` has passed. Opens a new session if the current one has
    /// expired, and moves to the next master if the current one does not lead. `verb` describes the call in errors.
    async fn call_with_session<T, F>(
        &self,
        verb: &'static str,
        timeout: Duration,
        attempt: impl Fn(Arc<Session>) -> F,
    ) -> Result<T, WorkerError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let deadline = Instant::now() + timeout;
        let mut last_error = String::new();
        // A group of masters soon elects a new leader, so only the deadline limits its attempts.
        let masters = if self.slot.is_some() { 1 } else { self.roster.lock().in_use().len().max(1) };
        let is_group = masters > 1;
        let attempts_max = if is_group { usize::MAX } else { SINGLE_MASTER_ATTEMPTS };
        for number in 0..attempts_max {
            let round = u32::try_from(number / masters).unwrap_or(u32::MAX);
            if is_group && round > 0 && number % masters == 0 && !back_off(round, deadline).await {
                break;
            }
            // The delay grows with each round, so that a distant leader is not always overtaken by a standby.
            let hedge_delay = HEDGE_DELAY.delay(round);
            let session = match self.session(verb, hedge_delay, deadline).await {
                Err(error @ WorkerError::NoMaster { .. }) if is_group && Instant::now() < deadline => {
                    last_error = error.sentence();
                    continue;
                }
                session => session?,
            };
            let outcome = tokio::select! {
                biased;
                outcome = timeout_at(deadline, attempt(Arc::clone(&session))) => outcome,
                () = session.deposed.cancelled() => Ok(Err(Status::unavailable("another master leads now"))),
            };
            match outcome {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(status)) => match rpc::kind_of(&status) {
                    ErrorKind::Unauthenticated => {
                        self.close_session(&session, RetryAt::SameMaster, status.message()).await;
                    }
                    ErrorKind::Unavailable => {
                        last_error = status.message().to_owned();
                        self.close_session(&session, RetryAt::NextMaster, &last_error).await;
                    }
                    kind => {
                        return Err(WorkerError::Master {
                            verb,
                            kind,
                            reason: rpc::reason_of(&status),
                            words: status.message().to_owned(),
                        });
                    }
                },
                Err(_) => {
                    last_error = format!("no response within {} ms", timeout.as_millis());
                    self.close_session(&session, RetryAt::NextMaster, &last_error).await;
                    break;
                }
            }
        }
        Err(WorkerError::NoMaster { verb, words: last_error })
    }

    /// Discards a failed session, unless another call has already replaced it.
    async fn close_session(&self, session: &Arc<Session>, retry_at: RetryAt, reason: &str) {
        let mut state = self.state.lock().await;
        if state.session.as_ref().is_some_and(|current| Arc::ptr_eq(current, session)) {
            state.session = None;
            state.last_error = reason.to_owned();
            if retry_at == RetryAt::NextMaster {
                state.first_master += 1;
            }
        }
    }

    /// Returns the current session, or opens one with the first master that responds.
    async fn session(
        &self,
        verb: &'static str,
        hedge_delay: Duration,
        deadline: Instant,
    ) -> Result<Arc<Session>, WorkerError> {
        let no_master = |reason: &str| WorkerError::NoMaster { verb, words: reason.to_owned() };
        let mut state = timeout_at(deadline, self.state.lock())
            .await
            .map_err(|_| no_master("timed out waiting for a master connection"))?;
        if let Some(session) = &state.session {
            return Ok(Arc::clone(session));
        }
        if state.fail_fast_until.is_none_or(|until| Instant::now() >= until) {
            state.rejection = None;
            match self.connect(state.first_master, hedge_delay, deadline).await {
                Ok(session) => {
                    let session = Arc::new(session);
                    state.session = Some(Arc::clone(&session));
                    state.first_master = session.slot;
                    state.fail_fast_until = None;
                    return Ok(session);
                }
                Err(WorkerError::NoMaster { words, .. }) => state.last_error = words,
                Err(rejection) => state.rejection = Some(rejection),
            }
            state.fail_fast_until = Some(Instant::now() + FAIL_FAST_PERIOD);
        }
        Err(state.rejection.clone().unwrap_or_else(|| no_master(&state.last_error)))
    }
}

/// Sleeps before an attempt in the given round over all masters. Returns false if that would pass the deadline.
async fn back_off(round: u32, deadline: Instant) -> bool {
    let retry_at = Instant::now() + ROUND_BACKOFF.delay(round.saturating_sub(QUICK_ROUNDS));
    if retry_at >= deadline {
        return false;
    }
    sleep_until(retry_at).await;
    true
}
