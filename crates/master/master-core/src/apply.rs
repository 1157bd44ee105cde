//! Applies committed entries in batches, publishes the new state, and dispatches their effects and outcomes.

use super::{Action, Core, Now, Origin, group};
use journal::Role;
use master_shared::error::Error;
use master_shared::unevictable::PinRules;
use master_shared::workers::pins::is_pinned;
use meta::{Applied, Effect, Entry, Op, Record};
use std::sync::atomic::Ordering;
use types::{ContainerId, LogIndex, WorkerId};

/// Number of changes that are applied and published together. The last entry of a batch may exceed it. This bounds how
/// long a reader may have to retry.
const APPLY_BATCH_CHANGES: usize = 128;
/// Number of committed entries, and their size, that a standby accumulates before it applies them.
const STANDBY_BATCH_ENTRIES: usize = 64;
const STANDBY_BATCH_BYTES: usize = 64 << 10;

impl Core {
    /// Returns whether another turn has work to do immediately. Committed entries are left for the next turn so that
    /// the driver can send this turn's messages first.
    pub fn has_pending_work(&self) -> bool {
        !self.committed.is_empty() && !self.defers_apply()
    }

    /// Returns whether committed entries can wait. A standby applies them in batches, at the next tick at the latest.
    /// No request waits for it to apply them, whereas the leader waits for its acknowledgements and, on a shared
    /// machine, for the processor.
    fn defers_apply(&self) -> bool {
        let is_standby = self.node.role() == Role::Follower && !self.is_single_master();
        let bytes = || self.committed.iter().map(|entry| entry.payload.len()).sum::<usize>();
        let may_wait = is_standby && !self.has_ticked && self.drain_waiters.is_empty();
        may_wait && self.committed.len() < STANDBY_BATCH_ENTRIES && bytes() < STANDBY_BATCH_BYTES
    }

    pub(super) fn apply_committed(&mut self, now: Now) -> Result<(), String> {
        while !self.committed.is_empty() {
            let capacity = self.committed.len().min(APPLY_BATCH_CHANGES);
            let mut batch = Vec::with_capacity(capacity);
            let mut tickets = Vec::with_capacity(capacity);
            let mut last = LogIndex(0);
            let mut members = None;
            let mut changes = 0;
            while changes < APPLY_BATCH_CHANGES {
                let Some(committed) = self.committed.pop_front() else { break };
                last = committed.index;
                self.shared.record_term(committed.index, committed.term);
                if let Some(new_members) = committed.members {
                    self.members_changed(committed.ticket, &new_members);
                    members = Some(new_members);
                    continue;
                }
                if committed.payload.is_empty() {
                    continue;
                }
                let entry = Entry::decode(&committed.payload).map_err(|err| {
                    format!("log entry {}: {err}; the log is damaged or from a newer release", committed.index)
                })?;
                changes += estimated_changes(&entry.op);
                batch.push((committed.index, entry));
                tickets.push(committed.ticket);
            }
            let (mut changes, applied) =
                self.namespace.apply(&self.shared.state.latest(), &batch).map_err(|err| err.to_string())?;
            if batch.iter().any(|(_, entry)| matches!(entry.op, Op::Expire(_))) {
                self.shared.expiry_guards.record_expiry();
            }
            for ((index, _), applied) in batch.iter().zip(&applied) {
                self.record_store_changes(*index, applied, now.mono);
            }
            changes.applied = last;
            changes.changes.extend(members.as_ref().map(group::record));
            let oldest_intent = self.namespace.intents().next().map_or(u64::MAX, |intent| intent.id.0);
            self.shared.oldest_intent.fetch_min(oldest_intent, Ordering::SeqCst);
            self.shared.set_history(self.namespace.leaderships());
            self.shared.state.publish(changes).map_err(|err| err.to_string())?;
            self.shared.note_change();
            self.shared.oldest_intent.store(oldest_intent, Ordering::SeqCst);
            self.shared.groups.set_table(self.namespace.users());
            self.shared.set_counters(self.namespace.counters());
            self.shared.set_applied(last);
            self.node.advance_applied(last);
            // The responses follow the publication, so that a caller's next read sees its own change.
            for (((_, entry), ticket), applied) in batch.into_iter().zip(tickets).zip(applied) {
                self.entry_applied(now, entry, ticket, applied);
            }
        }
        Ok(())
    }

    /// Dispatches the effects of an applied entry, and passes its outcome to the proposer.
    fn entry_applied(&mut self, now: Now, entry: Entry, ticket: Option<u64>, applied: Applied) {
        for effect in applied.effects {
            self.handle_effect(now, effect);
        }
        if matches!(entry.op, Op::Repair(_)) {
            self.stamper.skip_ids(&self.namespace);
        }
        if matches!(entry.op, Op::Format(_)) && self.is_leading {
            self.raise_feature_level(now);
        }
        if matches!(entry.op, Op::RaiseRules(_)) && self.is_leading {
            self.begin_leadership(now);
        }
        let Some(proposal) = ticket.and_then(|ticket| self.proposals.remove(&ticket)) else { return };
        self.shared.metrics.commits.record(now.mono - proposal.since);
        match proposal.origin.clone() {
            Origin::Client(ticket) => self.handle_client_outcome(now, ticket, proposal, applied.outcome),
            Origin::Batch(tickets) => self.handle_batch_outcome(now, tickets, proposal.request, applied.outcome),
            Origin::BeginIntent(id) => self.intent_begun(now, id, applied.outcome),
            Origin::CloseIntent(id) => self.intents.closed(id),
            Origin::TreeStep(id) => self.tree_step_applied(now, id),
            Origin::Collect(inode) => {
                let freed = self.housekeeping.collection_done(inode, &applied.outcome);
                self.shared.metrics.collected.fetch_add(freed, Ordering::Relaxed);
            }
            Origin::BeginPersist(container) => self.persist_begun(now, container, applied.outcome),
            Origin::OpenLoad(inode) => self.load_opened(now, inode, applied.outcome),
            Origin::LoadStep(inode) => self.load_step_applied(now, inode, entry.op, applied.outcome),
            Origin::Lookup(lookup) => self.lookup_applied(lookup, applied.outcome),
            Origin::Incarnation => self.stamper.skip_ids(&self.namespace),
            Origin::RecordAccesses => self.access_entry_done(),
            Origin::Expire => self.expiry_entry_done(&applied.outcome),
            Origin::ForgetOperations => self.housekeeping.forget_done(),
            Origin::DiscardUnheld => self.sessions.discard_done(),
            Origin::Housekeeping | Origin::ExpireSession(_) => {}
        }
    }

    fn handle_effect(&mut self, now: Now, effect: Effect) {
        match effect {
            Effect::FreeContainer(container) => {
                self.shared.unevictable.lock().forget(container);
                self.shared.streams.lock().forget(container);
                for (worker, blocks) in self.shared.locations.remove_container(container) {
                    self.shared.registry.lock().queue_free(worker, container, blocks);
                }
            }
            Effect::Evictable(container) => {
                self.shared.unevictable.lock().forget(container);
                self.persist_ended(container);
                self.shared.persist_backoff.lock().forget(container);
                for worker in self.shared.locations.holders(container) {
                    self.shared.registry.lock().queue_evictable(worker, container);
                }
            }
            Effect::PinsChanged => self.shared.registry.lock().pins_changed(),
            Effect::Repinned(container) => self.send_pin_state(container),
            Effect::OpenedIntent(id) => {
                if self.is_leading && !self.start_tree(id, None) {
                    self.start_intent(now, id);
                }
            }
            Effect::DecidedIntent(id, outcome) => self.intents.set_outcome(id, outcome.map_err(Error::from)),
            Effect::ClosedIntent(id) => self.intent_closed(now, id),
            // A new leader finds both kinds of work by scanning the state.
            Effect::Collect(_) | Effect::Persist(_) if !self.is_leading => {}
            Effect::Collect(inode) => self.housekeeping.queue_collection(inode),
            Effect::Persist(container) => self.persists.reschedule(container),
            Effect::CancelPersist(container) => self.cancel_persist(container),
            Effect::StoreChanged { .. } | Effect::ObjectDeleted { .. } | Effect::Renamed { .. } => {}
            Effect::MountsChanged => self.actions.push(Action::MountsChanged),
            Effect::SessionOpened(id) => self.session_opened(now, id),
            Effect::SessionEnded(id) => self.session_ended(id),
            Effect::LocksChanged(inode) => self.shared.lock_waiters.wake(inode),
            Effect::Retained(container) => self.generation_retained(container),
            Effect::WorkerChanged(id) => self.worker_changed(now, id),
        }
    }

    /// Makes the registry follow the log, so that a master also misses a worker that has never contacted it.
    fn worker_changed(&mut self, now: Now, id: WorkerId) {
        let Some(record) = self.namespace.workers().get(&id) else {
            let session = self.shared.registry.lock().remove(id);
            return self.worker_lost(id, session);
        };
        let orders = meta::worker_orders(&self.shared.state.latest()).map(|orders| orders.of(id));
        let mut registry = self.shared.registry.lock();
        registry.add_expected(record, now.mono);
        match orders {
            Ok(orders) => {
                registry.set_orders(id, orders, now.mono);
                if orders.shutdown == Some(meta::Shutdown::Stopped) {
                    self.persists.worker_lost(id);
                }
            }
            Err(error) => tracing::error!(worker = %id, %error, "cannot read the worker's orders"),
        }
    }

    /// Tells each worker that holds blocks of the file whether it may evict them.
    fn send_pin_state(&self, container: ContainerId) {
        let state = self.shared.state.latest();
        let Ok(rules) = PinRules::read(&state) else { return };
        let Ok(Some(is_covered)) = is_pinned(&state, &rules.pins, container) else { return };
        let is_non_evictable = is_covered
            && self.shared.locations.has(container)
            && self.shared.admit_pinned(&state, &rules, container).unwrap_or(false);
        if !is_non_evictable {
            self.shared.unevictable.lock().forget(container);
        }
        for worker in self.shared.locations.holders(container) {
            let mut registry = self.shared.registry.lock();
            if is_non_evictable {
                registry.queue_pin(worker, container)
            } else {
                registry.queue_evictable(worker, container)
            }
        }
    }
}

/// Estimates how many inodes or other records an entry may change.
fn estimated_changes(op: &Op) -> usize {
    let to_usize = |limit: u32| usize::try_from(limit).unwrap_or(APPLY_BATCH_CHANGES);
    let count = if let Op::Batch(batch) = op {
        batch.items.len()
    } else if let Op::LoadPage(page) = op {
        page.items.len()
    } else if let Op::Freshness(meta::FreshnessOp::Rights(_)) = op {
        APPLY_BATCH_CHANGES / 4
    } else if let Op::Freshness(op) = op {
        op.id_count()
    } else if let Op::Collect(collect) = op {
        to_usize(collect.limit)
    } else if let Op::ForgetOperations(forget) = op {
        to_usize(forget.limit)
    } else if let Op::Expire(expire) = op {
        expire.inodes.len()
    } else if let Op::Native(meta::NativeOp::Discard(containers)) = op {
        containers.len()
    } else if let Op::AdvanceTree(_) = op {
        APPLY_BATCH_CHANGES / 4
    } else if let Op::NoteUse(note) = op {
        note.containers.len()
    } else {
        1
    };
    count.max(1)
}
