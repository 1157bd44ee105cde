//! Has the leader judge the worker's blocks before a response of another leadership is used.
//!
//! A response from a deposed leader is treated like one from a new leader. The current leader then finds that nothing
//! has changed, so a late response never shortens the list.

use super::{CACHED_FILES, CACHED_HOLDERS, CACHED_PERMISSIONS, CACHED_SUCCESSORS, HELD_PREVIEWS};
use super::{ResolvedFile, Resolver};
use crate::block_store::{BlockStore, Verdict};
use crate::error::WorkerError;
use crate::recent::Recent;
use crate::sharded::SHARDS;
use parking_lot::RwLock;
use proto::convert::leadership;
use proto::internal::{JudgeHistoryRequest, ResolveResponse};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;
use types::{ContainerId, ErrorKind};

const VERB: &str = "compare the worker's history with the leader's";

/// The lowest container that a verdict has distrusted since some files were resolved. Those files share it.
#[derive(Clone, Debug)]
pub struct Trust(Arc<AtomicU64>);

impl Default for Trust {
    fn default() -> Trust {
        Trust(Arc::new(AtomicU64::new(u64::MAX)))
    }
}

impl Trust {
    pub fn covers(&self, container: ContainerId) -> bool {
        container.0 < self.0.load(Ordering::Acquire)
    }
}

#[derive(Default)]
struct Accepted {
    /// The newest leadership of the last verdict that was applied.
    leadership: Option<u64>,
    trust: Trust,
}

pub(super) struct HistoryCheck {
    store: BlockStore,
    accepted: Arc<RwLock<Accepted>>,
    /// The highest container among the files that share the current [`Trust`].
    highest_resolved: AtomicU64,
    /// Held from the reading of the lists until their verdict is applied.
    judging: Arc<Mutex<()>>,
}

impl HistoryCheck {
    pub fn new(store: BlockStore) -> HistoryCheck {
        HistoryCheck { store, accepted: Arc::default(), highest_resolved: AtomicU64::new(0), judging: Arc::default() }
    }

    /// Returns whether a response that names this leadership needs no judgement.
    pub fn is_current(&self, named: Option<u64>) -> bool {
        named.is_some() && named == self.accepted.read().leadership
    }

    /// Converts a response whose leadership has been accepted.
    pub fn file_from_wire(&self, response: ResolveResponse) -> Result<ResolvedFile, WorkerError> {
        let highest = response.successor.as_ref().map_or(response.container, |successor| successor.container);
        self.highest_resolved.fetch_max(highest, Ordering::AcqRel);
        let trust = self.accepted.read().trust.clone();
        ResolvedFile::from_wire(response, &trust)
    }
}

impl Resolver {
    /// Returns once the worker has only blocks of the history to which the `named` leadership belongs. A master of an
    /// earlier release names none. Cancel-safe.
    pub async fn accept_leadership(&self, named: Option<u64>) -> Result<(), WorkerError> {
        if self.history.is_current(named) {
            return Ok(());
        }
        // A response without a leadership waits too. A verdict that is under way may distrust its new container.
        let guard = self.lock_judging().await?;
        let Some(id) = named.filter(|_| !self.history.is_current(named)) else { return Ok(()) };
        Box::pin(self.judge(guard)).await?;
        if self.history.store.knows_leadership(id) {
            return Ok(());
        }
        Err(WorkerError::NoMaster { verb: VERB, words: "a master that no longer leads has responded".to_owned() })
    }

    /// Asks the leader for a verdict, and applies it. Cancel-safe.
    pub async fn judge_history(&self) -> Result<(), WorkerError> {
        self.judge(self.lock_judging().await?).await
    }

    async fn lock_judging(&self) -> Result<OwnedMutexGuard<()>, WorkerError> {
        let locked = timeout(self.link.timeout, Arc::clone(&self.history.judging).lock_owned()).await;
        locked.map_err(|_| WorkerError::NoMaster { verb: VERB, words: "an earlier comparison still runs".to_owned() })
    }

    async fn judge(&self, guard: OwnedMutexGuard<()>) -> Result<(), WorkerError> {
        let store = self.history.store.clone();
        // A directory without a list is trusted up to the next container, so this one asks for that.
        let lists: Vec<_> = store.leadership_lists().into_iter().chain([Vec::new()]).collect();
        let message = JudgeHistoryRequest { lists: lists.iter().map(|list| leadership::to_wire(list)).collect() };
        let call =
            self.link.call(VERB, &message, |mut client, request| async move { client.judge_history(request).await });
        let mut response = match call.await {
            // The leader is of an earlier release.
            Err(error) if error.kind() == ErrorKind::Unimplemented => return Ok(()),
            response => response?,
        };
        let next = response.judgements.pop().and_then(|judgement| judgement.distrusted_from);
        let next = next.ok_or_else(|| WorkerError::Bug("the leader has not judged the empty list".to_owned()))?;
        let judged = lists.into_iter().zip(response.judgements);
        let verdict = Verdict {
            distrusted_from: judged.filter_map(|(list, it)| Some((list, ContainerId(it.distrusted_from?)))).collect(),
            newest: leadership::from_wire(&response.newest.unwrap_or_default()),
            next: ContainerId(next),
            quarantined: response.quarantined.iter().map(|it| ContainerId(it.from)..ContainerId(it.to)).collect(),
        };
        if let Some(from) = verdict.distrusted_from.values().min() {
            self.distrust_files(*from);
        }
        let accepted = Arc::clone(&self.history.accepted);
        let apply = async move {
            let newest = verdict.newest.last().map(|newest| newest.id);
            store.apply_verdict(verdict).await;
            accepted.write().leadership = newest;
            drop(guard);
        };
        tokio::spawn(apply).await.map_err(|_| WorkerError::Stopping)
    }

    /// Discards all cached responses, if any may be about a container from `from` on. After an ordinary election none is.
    fn distrust_files(&self, from: ContainerId) {
        if self.history.highest_resolved.load(Ordering::Acquire) < from.0 {
            return;
        }
        let ended = std::mem::take(&mut *self.history.accepted.write());
        ended.trust.0.store(from.0, Ordering::Release);
        self.history.highest_resolved.store(0, Ordering::Release);
        self.files.shards().for_each(|shard| *shard.lock() = Recent::new(CACHED_FILES / SHARDS));
        self.permissions.shards().for_each(|shard| *shard.lock() = Recent::new(CACHED_PERMISSIONS / SHARDS));
        *self.successors.lock() = Recent::new(CACHED_SUCCESSORS);
        *self.holders.lock() = Recent::new(CACHED_HOLDERS);
        *self.previews.lock() = Recent::new(HELD_PREVIEWS);
    }
}
