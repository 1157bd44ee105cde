//! Starts and stops the leader's background work, and confirms leadership for reads that have no lease.

use super::{Core, Now, Origin, Ticket};
use journal::Refused;
use master_shared::Leadership;
use master_shared::error::Error;
use meta::{BeginLeadership, Done, LEVEL_LEADERSHIPS, Op};
use types::IntentId;

impl Core {
    /// Starts or stops the leader's background work when the role changes, and publishes the read lease.
    pub(super) fn update_leadership(&mut self, now: Now) {
        let may_stamp = self.node.established().is_some_and(|index| index <= self.node.applied());
        if may_stamp && !self.is_leading {
            self.is_leading = true;
            self.stamper.lead(&self.namespace, now);
            self.shared.uploads.lock().start_leading(&self.shared.state.latest(), self.node.term(), now.mono);
            self.shared.persist_backoff.lock().reset();
            if self.namespace.cluster().is_none() {
                self.stamper.start_at_random(self.shared.entropy.next_u64());
                let format = Op::Format(self.config.format.clone());
                self.queue_internal(now, Origin::Housekeeping, format);
                // The entry goes ahead of queued client requests, because it creates the namespace.
                self.queue.rotate_right(1);
            }
            // This precedes all requests and open intents, so that they run at the newest feature level.
            self.raise_feature_level(now);
            self.start_leader_work(now);
            self.recover_once(now);
            self.has_begun_leadership = false;
            self.begin_leadership(now);
        } else if !may_stamp && self.is_leading {
            self.is_leading = false;
            self.stop_leader_work();
        }
        self.shared.set_leadership(Leadership {
            leads: self.is_leading && self.namespace.cluster().is_some(),
            lease_until: self.node.lease_until().unwrap_or_default(),
        });
        self.publish_group_view(now);
    }

    /// Queues the record of this leadership, once the feature level allows it.
    pub(super) fn begin_leadership(&mut self, now: Now) {
        if self.has_begun_leadership || self.namespace.counters().rules < LEVEL_LEADERSHIPS {
            return;
        }
        self.has_begun_leadership = true;
        let id = self.shared.entropy.next_u64().max(1);
        self.queue_internal(now, Origin::Housekeeping, Op::BeginLeadership(BeginLeadership { id }));
        // The entry goes ahead of all others. If this state is a copy, an id that it issued under the previous
        // leadership could have been issued under that leadership before.
        self.queue.rotate_right(1);
    }

    fn start_leader_work(&mut self, now: Now) {
        let open: Vec<IntentId> = self.namespace.intents().map(|intent| intent.id).collect();
        for id in open {
            self.resume_intent(now, id);
        }
        self.abort_stale_loads(now);
        self.housekeeping.resume();
        self.begin_expiry();
        self.begin_sessions(now);
        self.persists.request_rescan();
    }

    pub(super) fn stop_leader_work(&mut self) {
        for proposal in std::mem::take(&mut self.queue) {
            self.reply_to_origin(proposal.origin, Err(Error::NotLeader));
        }
        self.redirect_waiters();
        // Callers are now redirected to the leader, so the state of this master's metastore no longer matters.
        (self.is_behind, self.behind_since) = (false, None);
        self.intents = Default::default();
        self.trees = Default::default();
        self.persists = Default::default();
        self.housekeeping.reset();
        self.end_scan();
        self.end_expiry();
        self.end_sessions();
        self.drop_loads();
    }

    pub(super) fn confirm_read(&mut self, ticket: Ticket) {
        match self.node.read_index(ticket.0) {
            Ok(()) => {}
            Err(Refused::FullOfReads { waiting }) => self.reply(ticket, Err(Error::Overloaded(waiting))),
            Err(_) => self.reply(ticket, Err(Error::NotLeader)),
        }
    }

    pub(super) fn reply_to_confirmed_reads(&mut self) {
        let applied = self.node.applied();
        let ready: Vec<Ticket> =
            self.confirmed_reads.extract_if(.., |(_, index)| *index <= applied).map(|(ticket, _)| ticket).collect();
        for ticket in ready {
            let created = self.namespace.cluster().map(|_| Done::Nothing);
            self.reply(ticket, created.ok_or(Error::Starting("the namespace is being created")));
        }
    }
}
