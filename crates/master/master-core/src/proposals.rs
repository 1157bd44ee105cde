//! Admits requests, proposes them to the log, and fails those that cannot be committed.

use super::{Core, MAX_REQUESTS, Now, Origin, Proposal, Request};
use journal::Refused;
use master_shared::error::Error;
use meta::{Caller, Done, Entry, Op, Record};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Maximum number of requests that accumulate while earlier entries are being replicated.
const MAX_ACCUMULATED: usize = 64;
/// How long the metastore must fall behind before requests are rejected. The stall from two overlapping flushes is
/// shorter.
const BEHIND_GRACE: Duration = Duration::from_millis(300);

impl Core {
    pub(super) fn admit(&mut self, proposal: Proposal) {
        if self.queue.len() + self.proposals.len() >= MAX_REQUESTS {
            self.reply_to_origin(proposal.origin, Err(Error::Overloaded(MAX_REQUESTS)));
            return;
        }
        if self.is_behind {
            self.reply_to_origin(proposal.origin, Err(Error::Behind));
            return;
        }
        self.queue.push_back(proposal);
    }

    /// Rejects a client request whose deadline has passed. Also reports its queueing delay to admission control, which
    /// rejects excess requests on arrival.
    fn check_deadline(&mut self, now: Now, proposal: &Proposal) -> Result<(), Error> {
        if !proposal.is_from_client() {
            return Ok(());
        }
        let waited = now.mono - proposal.since;
        self.shared.admission.record_delay(waited, proposal.request.among);
        if now.mono >= proposal.request.deadline {
            self.shared.metrics.refused.fetch_add(1, Ordering::Relaxed);
            return Err(Error::Late(waited));
        }
        Ok(())
    }

    /// Queues an internal entry of the core.
    pub(super) fn queue_internal(&mut self, now: Now, origin: Origin, op: Op) {
        let deadline = now.mono + self.config.task_timeout;
        let request = Request { who: Caller::system(), operation: None, op, came: now.mono, among: 1, deadline };
        self.queue.push_back(Proposal::new(origin, request));
    }

    /// Returns whether queued requests should accumulate into one batch. This is the case while earlier entries are
    /// still being replicated, because a message, a sync and an acknowledgement cost the same for one entry as for
    /// many.
    pub fn is_batching(&self) -> bool {
        self.is_leading && !self.is_single_master() && self.node.uncommitted() > 0 && self.queue.len() < MAX_ACCUMULATED
    }

    /// Proposes the queued requests. Returns true if the node accepts no more for now.
    pub(super) fn propose_queued(&mut self, now: Now) -> bool {
        if !self.is_leading {
            self.reject_queued();
            return true;
        }
        while !self.awaits_barrier()
            && let Some(mut proposal) = self.queue.pop_front()
        {
            let feature = proposal.request.op.feature();
            let checked = self.shared.check_feature(feature).and_then(|()| self.check_deadline(now, &proposal));
            if let Err(err) = checked.and_then(|()| self.drop_stale_names(&mut proposal.request.op)) {
                self.reply_to_origin(proposal.origin, Err(err));
                continue;
            }
            let Request { who: caller, operation, op, came: arrived_at, among: queue_length, deadline } =
                proposal.request;
            let age = self.stamper.age(now);
            let ids = self.stamper.allocate_ids(&op);
            let entry = Entry { wall: now.unix, age, who: caller, operation, ids, op };
            let payload = entry.encode();
            proposal.request =
                Request { who: entry.who, operation, op: entry.op, came: arrived_at, among: queue_length, deadline };
            let number = self.next_proposal;
            match self.node.propose(number, &payload) {
                Ok(()) => {
                    self.next_proposal += 1;
                    proposal.since = now.mono;
                    if self.is_barrier(&proposal) {
                        self.barrier_proposal = Some(number);
                    }
                    self.proposals.insert(number, proposal);
                }
                // During a leadership transfer the request waits. It is rejected once the transfer is over, when its
                // client can find the new leader. Official clients make three attempts, and would otherwise spend all
                // of them on this master.
                Err(Refused::Full { .. } | Refused::Transferring) => {
                    self.queue.push_front(proposal);
                    return true;
                }
                Err(Refused::NotLeader { .. }) => {
                    self.reply_to_origin(proposal.origin, Err(Error::NotLeader));
                }
                Err(
                    refused @ (Refused::TooBig { .. }
                    | Refused::Empty
                    | Refused::FullOfReads { .. }
                    | Refused::NotAMember { .. }
                    | Refused::Changing
                    | Refused::Objection { .. }),
                ) => self.reply_to_origin(proposal.origin, Err(Error::Invalid(refused.to_string()))),
            }
        }
        false
    }

    pub(super) fn awaits_barrier(&self) -> bool {
        self.barrier_proposal.is_some_and(|number| self.proposals.contains_key(&number))
    }

    /// Returns whether later entries must wait for this one. After a new incarnation, they get ids above the range that
    /// it skips. After a new feature level, they follow the leadership that it may begin.
    fn is_barrier(&self, proposal: &Proposal) -> bool {
        let may_begin_leadership = matches!(proposal.request.op, Op::RaiseRules(_)) && !self.has_begun_leadership;
        proposal.origin == Origin::Incarnation || may_begin_leadership
    }

    /// Reports the result of a proposal that will not be applied, or whose wait has ended, to its origin.
    pub(super) fn reply_to_origin(&mut self, origin: Origin, result: Result<Done, Error>) {
        match origin {
            Origin::Client(ticket) => self.reply(ticket, result),
            Origin::Batch(tickets) => self.reply_to_batch(tickets, &result),
            // The core's internal tasks check the state again at the next tick.
            Origin::BeginIntent(id) | Origin::CloseIntent(id) => self.intents.retry(id),
            Origin::TreeStep(id) => self.trees.repeat_step(id),
            Origin::Collect(inode) => self.housekeeping.queue_collection(inode),
            Origin::BeginPersist(container) => self.persists.reschedule(container),
            Origin::OpenLoad(inode) | Origin::LoadStep(inode) => {
                self.fail_load(inode, result.err().unwrap_or(Error::NotLeader));
            }
            Origin::Lookup(lookup) => self.fail_lookup(lookup, result.err().unwrap_or(Error::NotLeader)),
            Origin::Incarnation => self.config.recover = true,
            Origin::RecordAccesses => self.access_entry_done(),
            Origin::Expire => self.expiry_entry_done(&Ok(Done::Nothing)),
            Origin::ForgetOperations => self.housekeeping.forget_done(),
            Origin::ExpireSession(id) => self.retry_session_expiry(id),
            Origin::DiscardUnheld => self.sessions.discard_done(),
            Origin::Housekeeping => {}
        }
    }

    pub(super) fn proposal_dropped(&mut self, number: u64) {
        self.change_dropped(number);
        if let Some(proposal) = self.proposals.remove(&number) {
            self.reply_to_origin(proposal.origin, Err(Error::NotLeader));
        }
    }

    /// Starts or stops rejecting new requests, depending on whether metastore compaction keeps up. A stalled commit
    /// blocks the whole core, including heartbeats to other masters. Requests are therefore rejected before that point,
    /// while the admitted ones still fit.
    pub(super) fn check_metastore_backlog(&mut self, now: Now) {
        self.behind_since = match self.shared.state.store().is_behind() {
            true => self.behind_since.or(Some(now.mono)),
            false => None,
        };
        let is_behind = self.behind_since.is_some_and(|since| now.mono - since >= BEHIND_GRACE);
        if is_behind == std::mem::replace(&mut self.is_behind, is_behind) {
            return;
        }
        if is_behind {
            tracing::warn!("metastore compaction is falling behind; rejecting changes until it catches up");
        } else {
            tracing::info!("metastore compaction has caught up; accepting changes again");
        }
    }
}
