//! Waits for leadership at startup, and transfers it before a clean shutdown.

use super::Master;
use master_shared::Shared;
use master_shared::error::Error;
use std::time::Duration;
use tokio::sync::watch;
use types::{LogIndex, Monotonic};

/// How long a starting master may go without applying an entry before it gives up waiting for leadership.
const LEADERSHIP_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between progress messages during a long replay.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for the leadership transfer at a clean shutdown. Afterwards the master stops as the leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a stopping leader waits for its intents. It exceeds the time after which a new leader resumes them.
const INTENTS_TIMEOUT: Duration = Duration::from_secs(4);
/// Interval between checks whether the intents or the transfer have finished.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// Delay after which an unsuccessful transfer is attempted again.
const TRANSFER_RETRY_DELAY: Duration = Duration::from_millis(700);

impl Master {
    /// Lets the leader of a group finish its renames and deletes in the stores, for a limited time.
    ///
    /// A successor would resume them only after a delay. If it were stopped during that delay too, one call would meet
    /// several transfers, and official clients retry only twice.
    pub(super) async fn wait_for_intents(&self) {
        let shared = &self.handle.shared;
        let deadline = shared.clock.monotonic() + INTENTS_TIMEOUT;
        while shared.group().successor.is_some()
            && shared.clock.monotonic() < deadline
            && self.handle.read(|read| shared.intents(read)).await.is_ok_and(|intents| !intents.is_empty())
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Transfers leadership to the best successor, if this master leads a group. Requests in progress continue at the
    /// new leader. Returns whether another master has taken over.
    pub(super) async fn transfer_leadership(&self) -> bool {
        let shared = &self.handle.shared;
        let started_at = shared.clock.monotonic();
        let mut requested_at: Option<Monotonic> = None;
        loop {
            let (group, now) = (shared.group(), shared.clock.monotonic());
            if !shared.leads() && requested_at.is_none() {
                return false;
            }
            if let Some(to) = group.leader.filter(|leader| requested_at.is_some() && Some(*leader) != group.own_id) {
                tracing::info!(%to, took = ?(now - started_at), "leadership transferred");
                return true;
            }
            if now - started_at > TRANSFER_TIMEOUT {
                tracing::warn!("leadership transfer timed out; stopping as the leader");
                return false;
            }
            // A member that has just started abstains from elections for a moment, so the transfer is repeated,
            // possibly to another member.
            if requested_at.is_none_or(|at| now - at > TRANSFER_RETRY_DELAY) && shared.leads() {
                let Some(successor) = group.successor else { return false };
                if let Err(why) = self.handle.transfer_leadership(successor).await {
                    tracing::debug!(to = %successor, %why, "cannot transfer leadership yet");
                }
                requested_at = Some(now);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

pub(super) async fn wait_for_leadership(
    shared: &Shared,
    mut fatal: watch::Receiver<Option<String>>,
) -> Result<(), Error> {
    let mut logged_at = shared.clock.monotonic();
    let mut progress = ReplayProgress { applied: shared.applied(), since: logged_at };
    loop {
        if shared.leads() {
            return Ok(());
        }
        if let Some(why) = fatal.borrow_and_update().clone() {
            return Err(Error::Start(why));
        }
        let (now, applied) = (shared.clock.monotonic(), shared.applied());
        if progress.is_stalled(now, applied) {
            return Err(Error::Start(format!("this master did not become the leader within {LEADERSHIP_TIMEOUT:?}")));
        }
        if now - logged_at > PROGRESS_LOG_INTERVAL {
            logged_at = now;
            tracing::info!(%applied, "replaying the journal");
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Tracks the progress of a log replay at startup. A replay can outlast any fixed timeout, so only a stall is an error.
pub(super) struct ReplayProgress {
    pub applied: LogIndex,
    /// When `applied` last changed.
    pub since: Monotonic,
}

impl ReplayProgress {
    /// Records the applied index, and returns whether it has not changed for [`LEADERSHIP_TIMEOUT`].
    pub fn is_stalled(&mut self, now: Monotonic, applied: LogIndex) -> bool {
        if applied != self.applied {
            *self = ReplayProgress { applied, since: now };
        }
        now - self.since > LEADERSHIP_TIMEOUT
    }
}
