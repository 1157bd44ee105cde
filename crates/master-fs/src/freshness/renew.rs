//! Rechecks metadata in the background: entries in use shortly before they expire, and those of a failing store.

use super::bound::{Bound, Freshness};
use super::cover::ListPlan;
use crate::FileSystem;
use futures::future::join_all;
use hashbrown::HashSet;
use master_shared::error::Error;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Notify;
use types::{InodeId, MountId};

/// Maximum number of queued renewals. Further ones are dropped, and the next reader of that metadata rechecks it.
const QUEUED_MAX: usize = 10_000;
const CONCURRENCY: usize = 16;
/// How long a call waits for a recheck before it uses the last known state.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Renewal {
    /// The page of a directory that starts at a position.
    Range(InodeId, String),
    Inode(InodeId),
}

#[derive(Default)]
pub struct Renewals {
    state: Mutex<State>,
    filled: Notify,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Renewal>,
    /// The queued and the running renewals.
    pending: HashSet<Renewal>,
    /// Mounts whose store is failing. Calls do not wait for these stores until a renewal succeeds.
    failing: HashSet<MountId>,
}

impl Renewals {
    pub fn push(&self, renewal: Renewal) {
        let mut state = self.state.lock();
        if state.queue.len() < QUEUED_MAX && state.pending.insert(renewal.clone()) {
            state.queue.push_back(renewal);
            self.filled.notify_one();
        }
    }

    pub fn record_success(&self, mount: MountId) {
        self.state.lock().failing.remove(&mount);
    }

    async fn next_batch(&self) -> Vec<Renewal> {
        loop {
            {
                let mut state = self.state.lock();
                let count = state.queue.len().min(CONCURRENCY);
                if count > 0 {
                    return state.queue.drain(..count).collect();
                }
                // No queued renewal remains that could detect a recovery, so calls must try the stores again.
                state.failing.clear();
            }
            self.filled.notified().await;
        }
    }
}

/// Processes the renewal queue. Never returns.
pub async fn run(fs: &FileSystem) {
    let renewals = &fs.checks.renewals;
    *renewals.state.lock() = State::default();
    loop {
        let batch = renewals.next_batch().await;
        let results = join_all(batch.iter().map(|renewal| fs.renew(renewal))).await;
        let mut has_failed = false;
        for (renewal, result) in batch.into_iter().zip(results) {
            renewals.state.lock().pending.remove(&renewal);
            if let Err(error) = result {
                tracing::debug!(?renewal, %error, "cannot renew metadata");
                has_failed = true;
                if !error.is_final() {
                    renewals.push(renewal);
                }
            }
        }
        if has_failed {
            fs.shared().sleep(RETRY_DELAY).await;
        }
    }
}

impl FileSystem {
    /// Runs a recheck of known metadata. Returns `None` if the store is slow or failing, so that the caller serves the
    /// last known state.
    pub(super) async fn recheck_or_serve_stale<T>(
        &self,
        mount: MountId,
        renewal: Renewal,
        recheck: impl Future<Output = Result<T, Error>>,
    ) -> Result<Option<T>, Error> {
        let renewals = &self.checks.renewals;
        let is_failing = renewals.state.lock().failing.contains(&mount);
        let outcome = if is_failing { None } else { self.shared().timeout(RECHECK_TIMEOUT, recheck).await };
        match outcome {
            Some(Ok(fresh)) => return Ok(Some(fresh)),
            // A refusal is quick, and may concern only this path.
            Some(Err(error @ Error::UnderStore { .. })) if error.is_final() => {
                tracing::debug!(%mount, %error, "the store refused a recheck; serving the last known metadata");
            }
            Some(Err(error)) if error.is_final() || matches!(error, Error::NotLeader | Error::Stopping) => {
                return Err(error);
            }
            // The master is busy, not the store.
            Some(Err(error)) if !matches!(error, Error::UnderStore { .. }) => renewals.push(renewal),
            Some(Err(_)) | None => {
                if renewals.state.lock().failing.insert(mount) {
                    tracing::warn!(%mount, "the under store is slow or failing; serving the last known metadata");
                }
                renewals.push(renewal);
            }
        }
        self.shared().metrics.stale_answers.fetch_add(1, Ordering::Relaxed);
        Ok(None)
    }

    async fn renew(&self, renewal: &Renewal) -> Result<(), Error> {
        let (Renewal::Range(inode, _) | Renewal::Inode(inode)) = renewal;
        let Some(status) = self.handle.read(|read| meta::by_inode(read, *inode)).await? else { return Ok(()) };
        let Some(due) = self.bound(&status.mount, self.demand(Freshness::Once)).renew_before else { return Ok(()) };
        match renewal {
            Renewal::Range(_, position) => {
                self.cover(&status, position, ListPlan::plain(Bound::since(due))).await.map(drop)
            }
            Renewal::Inode(_) => self.recheck(&status, Bound::since(due)).await.map(drop),
        }
    }
}
