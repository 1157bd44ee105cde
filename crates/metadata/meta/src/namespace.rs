//! The state machine: applies journal entries, and returns their record changes and outcomes.

use crate::audit::{Fault, repair::repair};
use crate::effect::{Applied, Done};
use crate::entry::{Batch, Entry, FIRST_FEATURE_LEVEL, Ids, LEVEL_BATCHES, MAX_BATCH_ITEMS, MAX_FEATURE_LEVEL, Op};
use crate::index::Index;
use crate::key::StateKey;
use crate::op;
use crate::outcomes::AgedOutcome;
use crate::permission::Caller;
use crate::record::{Counters, Intent, Load, Mount, OperationRecord, WorkerRecord};
use crate::reject::Reject;
use crate::session::{Session, SessionId};
use crate::step::{Outcome, Step};
use crate::store::{Changes, Family, Read, StoreError};
use crate::txn::{Txn, fetch};
use crate::walk::split_rejection;
use std::collections::BTreeMap;
use std::sync::Arc;
use types::{
    AgeMs, ClusterId, ContainerId, ErrorKind, Incarnation, InodeId, IntentId, LogIndex, MountId, OperationId, UnixMs,
    UserTable, WorkerId,
};

/// The result of repairing one fault.
pub type RepairOutcome = Result<(), Reject>;

/// The in-memory part of the state: the counters and an index of the small families. All other records are read from
/// the database.
///
/// Invariants: the value equals the result of [`Namespace::open`] on the committed records, and the open intents of a
/// mount cover disjoint keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Namespace {
    counters: Counters,
    index: Index,
}

impl Namespace {
    /// Rebuilds the in-memory state from the records. Fails on a database error, or if the feature level is higher than
    /// this release supports.
    ///
    /// Cost: a scan of the mounts, intents, load sessions, workers, pending persists and recorded outcomes.
    pub fn open(read: &dyn Read) -> Result<Namespace, StoreError> {
        let counters = fetch(read, Family::State, StateKey::Counters)?.unwrap_or(Counters {
            cluster: None,
            incarnation: Incarnation(0),
            rules: FIRST_FEATURE_LEVEL,
            applied: LogIndex(0),
            wall: UnixMs(0),
            age: AgeMs(0),
            next_inode: InodeId(1),
            next_container: ContainerId(1),
            inode_offset: 0,
        });
        if counters.rules > MAX_FEATURE_LEVEL {
            let message = Reject::Rules(counters.rules, MAX_FEATURE_LEVEL).to_string();
            return Err(StoreError { what: message, kind: ErrorKind::Invalid });
        }
        Ok(Namespace { counters, index: Index::open(read)? })
    }

    /// Applies entries in order, so that each sees the changes of the earlier ones. `read` is the state before the
    /// first entry, and the caller must commit the changes before it applies more. A rejected entry changes only the
    /// counters and the record of clock jumps.
    ///
    /// Returns the changes to commit, in key order with at most one per key, and the outcome of each entry. After a
    /// database error this value is unusable, and the member must stop.
    ///
    /// Cost: a few point lookups per path component.
    pub fn apply(
        &mut self,
        read: &dyn Read,
        batch: &[(LogIndex, Entry)],
    ) -> Result<(Changes, Vec<Applied>), StoreError> {
        let mut txn = Txn::new(read, batch.len());
        let mut outcomes = Vec::with_capacity(batch.len());
        for (log_index, entry) in batch {
            outcomes.push(self.apply_one(&mut txn, *log_index, entry)?);
        }
        if !batch.is_empty() {
            txn.put(Family::State, StateKey::Counters, &self.counters);
            txn.accept_entry(|_, _, _| Ok::<_, StoreError>(()))?;
        }
        Ok((Changes { applied: self.counters.applied, changes: txn.into_changes() }, outcomes))
    }

    fn apply_one(&mut self, txn: &mut Txn<'_>, log_index: LogIndex, entry: &Entry) -> Result<Applied, StoreError> {
        assert!(
            log_index > self.counters.applied,
            "entry {log_index} is out of order: the applied index is {}",
            self.counters.applied
        );
        let counters = &mut self.counters;
        counters.applied = log_index;
        crate::clock::advance(txn, counters, entry)?;
        let reserved = u64::from(entry.ids.count);
        if reserved > 0 {
            counters.next_inode = counters.next_inode.max(InodeId(entry.ids.inode.0 + reserved));
            counters.next_container = counters.next_container.max(ContainerId(entry.ids.container.0 + reserved));
        }
        if self.counters.cluster.is_none() && !matches!(entry.op, Op::Format(_)) {
            let unformatted = Reject::Refused("this cluster is not formatted yet".to_owned());
            return Ok(Applied { outcome: Err(unformatted), effects: Vec::new() });
        }
        if let Op::Batch(batch) = &entry.op {
            return self.apply_batch(txn, log_index, entry, batch);
        }
        let mut ids = entry.ids;
        self.apply_atomically(txn, log_index, entry, 0, &mut ids, |step| {
            run_once(step, entry.operation, |step| op::apply(step, &entry.op))
        })
    }

    /// Applies each item as if it were a separate entry. An item sees the changes of earlier items, and its rejection
    /// discards only its own changes.
    fn apply_batch(
        &mut self,
        txn: &mut Txn<'_>,
        log_index: LogIndex,
        entry: &Entry,
        batch: &Batch,
    ) -> Result<Applied, StoreError> {
        if self.counters.rules < LEVEL_BATCHES {
            let reason = format!(
                "batches require feature level {LEVEL_BATCHES}, but the cluster is at {}; send the requests one at a \
                     time",
                self.counters.rules
            );
            return Ok(Applied { outcome: Err(Reject::Refused(reason)), effects: Vec::new() });
        }
        if batch.items.len() > MAX_BATCH_ITEMS {
            let reason =
                format!("a batch of {} items exceeds the limit of {MAX_BATCH_ITEMS}; split it", batch.items.len());
            return Ok(Applied { outcome: Err(Reject::Invalid(reason)), effects: Vec::new() });
        }
        let mut ids = entry.ids;
        let mut outcomes = Vec::with_capacity(batch.items.len());
        let mut effects = Vec::new();
        for (item, number) in batch.items.iter().zip(0..=u16::MAX) {
            let operation = entry.operation.map(|operation| operation.of_item(item.number));
            let mutation = |step: &mut Step<'_, '_>| run_once(step, operation, |step| op::apply_item(step, &item.op));
            let applied = self.apply_atomically(txn, log_index, entry, number, &mut ids, mutation)?;
            outcomes.push(applied.outcome);
            effects.extend(applied.effects);
        }
        Ok(Applied { outcome: Ok(Done::Batch(outcomes)), effects })
    }

    /// Runs `mutation`, and keeps its changes unless it is rejected.
    ///
    /// `ids` holds the entry's remaining ids. Ids that the mutation takes are consumed even if it is rejected.
    fn apply_atomically(
        &mut self,
        txn: &mut Txn<'_>,
        log_index: LogIndex,
        entry: &Entry,
        item: u16,
        ids: &mut Ids,
        mutation: impl FnOnce(&mut Step<'_, '_>) -> Outcome,
    ) -> Result<Applied, StoreError> {
        let counters = &mut self.counters;
        let mut step = Step {
            wall: counters.wall,
            age: counters.age,
            txn: &mut *txn,
            index: &self.index,
            counters,
            log_index,
            item,
            caller: &entry.who,
            operation: None,
            ids: *ids,
            effects: Vec::new(),
            cleanup_progress: None,
        };
        let outcome = split_rejection(mutation(&mut step))?;
        *ids = step.ids;
        let effects = std::mem::take(&mut step.effects);
        let cleanup_progress = step.cleanup_progress.take();
        match outcome {
            Ok(done) => {
                txn.accept_entry(|family, key, value| self.index.apply_change(family, key, value))?;
                cleanup_progress.into_iter().for_each(|cleanup_progress| self.index.cleanup.advance(cleanup_progress));
                Ok(Applied { outcome: Ok(done), effects })
            }
            Err(reject) => {
                txn.discard_entry();
                Ok(Applied { outcome: Err(reject), effects: Vec::new() })
            }
        }
    }

    /// Repairs audit findings without the journal. This is valid only for a stopped single master, whose records no
    /// journal entry will change in a conflicting way. Each fault is checked again, and a stale or unrepairable fault
    /// changes nothing.
    ///
    /// `read` is the state that this value was opened from, and the caller must commit the changes before it repairs
    /// more. `highest_allocated` is an upper bound on the allocated ids, including the ids in journal entries.
    ///
    /// Fails only on a database error. Cost: the same as one entry per fault.
    pub fn repair(
        &mut self,
        read: &dyn Read,
        faults: &[Fault],
        highest_allocated: (InodeId, ContainerId),
    ) -> Result<(Changes, Vec<RepairOutcome>), StoreError> {
        let mut txn = Txn::new(read, faults.len());
        let caller = Caller::system();
        let mut outcomes = Vec::with_capacity(faults.len());
        for fault in faults {
            let counters = &mut self.counters;
            let ids = Ids {
                inode: counters.next_inode.max(InodeId(highest_allocated.0.0.saturating_add(1))),
                container: counters.next_container.max(ContainerId(highest_allocated.1.0.saturating_add(1))),
                count: 1,
            };
            let mut step = Step {
                wall: counters.wall,
                age: counters.age,
                log_index: counters.applied,
                txn: &mut txn,
                index: &self.index,
                counters,
                item: 0,
                caller: &caller,
                operation: None,
                ids,
                effects: Vec::new(),
                cleanup_progress: None,
            };
            let outcome = split_rejection(repair(&mut step, fault))?;
            let took_ids = step.ids.count == 0;
            match outcome {
                Ok(_) => {
                    if took_ids {
                        self.counters.next_inode = InodeId(ids.inode.0 + 1);
                        self.counters.next_container = ContainerId(ids.container.0 + 1);
                    }
                    txn.accept_entry(|family, key, value| self.index.apply_change(family, key, value))?;
                    outcomes.push(Ok(()));
                }
                Err(reject) => {
                    txn.discard_entry();
                    outcomes.push(Err(reject));
                }
            }
        }
        txn.put(Family::State, StateKey::Counters, &self.counters);
        txn.accept_entry(|_, _, _| Ok::<_, StoreError>(()))?;
        Ok((Changes { applied: self.counters.applied, changes: txn.into_changes() }, outcomes))
    }

    // ---- queries

    /// Returns the counters as of the last applied entry.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }
    /// Returns the cluster id, or `None` before the first [`crate::Format`].
    pub fn cluster(&self) -> Option<ClusterId> {
        self.counters.cluster
    }
    /// Returns all leaderships, oldest first.
    pub fn leaderships(&self) -> &[types::history::Leadership] {
        &self.index.leaderships
    }
    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> LogIndex {
        self.counters.applied
    }
    /// Returns the open intent that reserves `key` or one of its ancestors or, if `key` is a directory's (it is empty
    /// or ends in `/`), one of its descendants. Cost: one lookup per level.
    pub fn covering(&self, mount: MountId, key: &str) -> Option<IntentId> {
        self.index.covering(mount, key)
    }
    /// Returns whether a persist of this container has been granted and may complete at any time.
    pub fn is_granted(&self, container: ContainerId) -> bool {
        self.index.grants.contains_key(&container)
    }
    pub fn intent(&self, id: IntentId) -> Option<&Intent> {
        self.index.intents.get(&id)
    }
    /// Returns the open intents, oldest first.
    pub fn intents(&self) -> impl Iterator<Item = &Intent> {
        self.index.intents.values()
    }
    pub fn load(&self, directory: InodeId) -> Option<&Load> {
        self.index.loads.get(&directory)
    }
    /// Returns the open load sessions with their directories.
    pub fn loads(&self) -> impl Iterator<Item = (InodeId, &Load)> {
        self.index.loads.iter().map(|(directory, load)| (*directory, load))
    }
    /// Returns the recorded outcome of an operation. Callers should check it before they reject a request, which may be
    /// a retry. Cost: only an in-memory lookup for an operation that never ran.
    pub fn operation(&self, read: &dyn Read, id: OperationId) -> Result<Option<OperationRecord>, StoreError> {
        Ok(self.index.outcome(read, id)?.map(|(_, record)| record))
    }
    /// Returns the age of the oldest recorded outcome. Cost: one lookup.
    pub fn oldest_operation(&self, read: &dyn Read) -> Result<Option<AgeMs>, StoreError> {
        let first = AgedOutcome::oldest(read, &self.index.cleanup.outcomes_from(), 1)?;
        Ok(first.first().map(|(_, outcome)| outcome.age))
    }
    pub fn mounts(&self) -> &BTreeMap<MountId, Mount> {
        &self.index.mounts
    }
    pub fn workers(&self) -> &BTreeMap<WorkerId, WorkerRecord> {
        &self.index.workers
    }
    pub fn users(&self) -> &Arc<UserTable> {
        &self.index.users
    }
    pub fn sessions(&self) -> &BTreeMap<SessionId, Session> {
        &self.index.sessions.open
    }
    /// Returns the number of locks of all sessions.
    pub fn lock_count(&self) -> usize {
        self.index.sessions.lock_count
    }
}

/// Runs a mutation and records its outcome. If the operation has already run, returns the recorded outcome instead.
fn run_once<'s, 'r>(
    step: &mut Step<'s, 'r>,
    operation: Option<OperationId>,
    apply: impl FnOnce(&mut Step<'s, 'r>) -> Outcome,
) -> Outcome {
    step.operation = operation;
    let Some(operation) = operation else { return apply(step) };
    step.check_operation_id(operation)?;
    if let Some((_, recorded)) = step.index.outcome(step.txn, operation)? {
        return Ok(recorded.outcome()?);
    }
    let done = apply(step)?;
    if let Some(record) = OperationRecord::from_done(&done, step.age) {
        step.record_outcome(operation, &record);
    }
    Ok(done)
}

impl OperationRecord {
    /// Returns the response to a retry of the operation.
    pub fn outcome(&self) -> Result<Done, Reject> {
        self.failure.clone().map_or_else(|| Ok(self.done()), |failure| Err(Reject::UnderStore(failure)))
    }

    /// Returns the result of an operation that did not fail.
    pub fn done(&self) -> Done {
        match (self.pending, self.mount, self.inode) {
            (Some(intent), _, _) => Done::Pending(intent),
            (None, Some(mount), _) => Done::Mount(mount),
            (None, None, Some(inode)) => Done::Inode(inode),
            (None, None, None) => Done::Nothing,
        }
    }

    /// Converts a result to its record. Returns `None` for results of the cluster's internal entries, which have no
    /// operation id.
    fn from_done(done: &Done, age: AgeMs) -> Option<OperationRecord> {
        let record = OperationRecord { inode: None, mount: None, pending: None, age, failure: None };
        match done {
            Done::Nothing => Some(record),
            Done::Inode(inode) => Some(OperationRecord { inode: Some(*inode), ..record }),
            Done::Mount(mount) => Some(OperationRecord { mount: Some(*mount), ..record }),
            Done::Pending(intent) => Some(OperationRecord { pending: Some(*intent), ..record }),
            Done::Collected { .. } | Done::Load(_) | Done::Worker { .. } | Done::Batch(_) => None,
        }
    }
}
