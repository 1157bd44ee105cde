//! The master's deterministic state machine: events in, actions out.
//!
//! The core wraps the Raft node and the namespace. It assigns times and ids, orders proposals, answers requests, and
//! runs the leader's background work: intents, persists, loads, garbage collection and expiry. It requests all IO
//! through [`Action`], except that it reaches the metastore through a trait.
//!
//! The submodules share these terms:
//!
//! - A *turn* is one call of [`Core::turn`], which does the work that the events since the previous turn have caused.
//! - To *stamp* an entry is to add the time and newly allocated ids to it before it is proposed.
//! - An *intent* is a journaled under-store mutation, which stays open until a later entry closes it.
//! - A *persist* uploads a cache-only file to its under store, and a *load* reads metadata from an under store.
//! - A new *incarnation* of the cluster begins after a forced recovery. It skips ids that lost masters may have used.
//!
//! Invariant: a request is answered only after its entry is committed, applied and published.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod apply;
mod batches;
mod compat;
mod event;
mod expiry;
mod fitness;
mod flush;
mod group;
mod housekeeping;
mod intents;
mod leadership;
mod loads;
pub mod neighbours;
mod persists;
mod proposals;
mod ranges;
mod retries;
mod scan;
mod sessions;
mod stamp;
mod sweep;
mod trees;
mod waiters;

pub use event::{Action, Event, Now, Request, Ticket};
pub use group::{MEMBERS_KEY, members, record};
pub use loads::LoadRequest;
pub use master_shared::PeerStatus;
pub use master_shared::config::{ExpiryConfig, WalkConfig};
pub use master_shared::ufs_task::{ListFrom, TaskError, TaskId, TaskOutput, TreeTask, UfsTask};
pub use persists::{PersistPlace, RETRY_MS};

use journal::Node;
use master_shared::Shared;
use master_shared::error::Error;
use meta::Namespace;
use stamp::Stamper;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use types::{ContainerId, InodeId, IntentId, LogIndex, Monotonic};

#[doc(hidden)]
pub use compat::*;

#[cfg(test)]
mod tests;

/// Maximum number of queued and proposed requests. Further requests are rejected with Busy.
pub const MAX_REQUESTS: usize = 65_536;

/// The client or background task that waits for a proposal's outcome.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Origin {
    Client(Ticket),
    /// One ticket for each item of a batch.
    Batch(Vec<Ticket>),
    BeginIntent(IntentId),
    CloseIntent(IntentId),
    TreeStep(IntentId),
    Collect(InodeId),
    BeginPersist(ContainerId),
    OpenLoad(InodeId),
    LoadStep(InodeId),
    Lookup(u64),
    Incarnation,
    ForgetOperations,
    Housekeeping,
    RecordAccesses,
    Expire,
    ExpireSession(meta::SessionId),
    /// Discards retired generations that no session has open.
    DiscardUnheld,
}

struct Proposal {
    origin: Origin,
    request: Request,
    /// When the proposal was queued or, once it has been passed to the Raft node, when it was proposed.
    since: Monotonic,
}

impl Proposal {
    fn new(origin: Origin, request: Request) -> Proposal {
        Proposal { origin, since: request.came, request }
    }

    /// Returns whether a client, which can retry, submitted this proposal.
    fn is_from_client(&self) -> bool {
        matches!(self.origin, Origin::Client(_) | Origin::Batch(_))
    }
}

/// The core's static configuration.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    pub checkpoint_entries: u64,
    pub intent_wait: Duration,
    pub operation_retention: Duration,
    pub incomplete_expiry: Duration,
    pub persist_concurrency: Option<usize>,
    pub worker_timeout: Duration,
    /// Timeout of the core's internal proposals.
    pub task_timeout: Duration,
    /// The first entry of a cluster. A leader proposes it if the namespace is empty.
    pub format: meta::Format,
    /// How long a new leader waits before it resumes open intents, because the previous leader's requests may still
    /// reach the under stores.
    pub intent_rest: Duration,
    /// The background scan of all inodes. None turns it off.
    pub walk: Option<WalkConfig>,
    /// Expiry of unused metadata. None turns it off.
    pub expiry: Option<ExpiryConfig>,
    /// Whether this member is recovering from a lost quorum. Once it leads, it logs that it is the only member and
    /// begins a new incarnation.
    pub recover: bool,
}

pub struct Core {
    config: CoreConfig,
    node: Node,
    namespace: Namespace,
    shared: Arc<Shared>,
    stamper: Stamper,
    /// Whether this master leads and has applied an entry of its own term. Only then may it stamp entries.
    is_leading: bool,
    next_proposal: u64,
    /// The number of the last proposal that later ones must wait for.
    barrier_proposal: Option<u64>,
    /// Whether this master has queued the entry that begins its leadership.
    has_begun_leadership: bool,
    /// Proposals that were passed to the Raft node and are not applied yet, by number.
    proposals: BTreeMap<u64, Proposal>,
    /// Proposals that were admitted but not yet passed to the Raft node.
    queue: VecDeque<Proposal>,
    /// Total number of batch items in `proposals` and `queue`.
    batched_items: usize,
    /// Retries of operations that are still in progress or were just rejected.
    retries: retries::Retries,
    /// Committed entries that are not applied yet.
    committed: VecDeque<journal::Committed>,
    /// Whether a tick occurred since the last turn. A standby then stops delaying its committed entries.
    has_ticked: bool,
    waiters: waiters::Waiters,
    trees: trees::Trees,
    intents: intents::Intents,
    persists: persists::Persists,
    loads: loads::Loads,
    housekeeping: housekeeping::Housekeeping,
    scan: scan::Scan,
    expiry: expiry::Expiry,
    sessions: sessions::Sessions,
    next_task_id: u64,
    /// Callers that wait for the final flush of a clean shutdown.
    drain_waiters: Vec<Ticket>,
    /// Reads whose leadership check succeeded, with the index that must be applied before they are answered.
    confirmed_reads: Vec<(Ticket, LogIndex)>,
    is_flushing: bool,
    /// The time at which the metastore's compaction began to fall behind, if it is behind now.
    behind_since: Option<Monotonic>,
    /// Whether the metastore has been behind for so long that new requests are rejected.
    is_behind: bool,
    group: group::GroupState,
    fitness_timers: fitness::FitnessTimers,
    actions: Vec<Action>,
}

impl Core {
    /// Creates a core from a recovered Raft node and an opened namespace.
    pub fn new(config: CoreConfig, node: Node, namespace: Namespace, shared: Arc<Shared>) -> Core {
        let stamper = Stamper::new(&namespace);
        shared.groups.set_table(namespace.users());
        shared.set_counters(namespace.counters());
        shared.set_history(namespace.leaderships());
        if let Some(term) = node.term_at(node.applied()) {
            shared.record_term(node.applied(), term);
        }
        let group = group::GroupState::new(node.members());
        Core {
            config,
            node,
            namespace,
            shared,
            stamper,
            is_leading: false,
            next_proposal: 1,
            barrier_proposal: None,
            has_begun_leadership: false,
            proposals: BTreeMap::new(),
            queue: VecDeque::new(),
            batched_items: 0,
            retries: Default::default(),
            committed: VecDeque::new(),
            has_ticked: false,
            waiters: Default::default(),
            trees: Default::default(),
            intents: Default::default(),
            persists: Default::default(),
            loads: Default::default(),
            housekeeping: Default::default(),
            scan: Default::default(),
            expiry: Default::default(),
            sessions: Default::default(),
            next_task_id: 1,
            drain_waiters: Vec::new(),
            confirmed_reads: Vec::new(),
            is_flushing: false,
            behind_since: None,
            is_behind: false,
            group,
            fitness_timers: Default::default(),
            actions: Vec::new(),
        }
    }

    /// Processes one event. The driver must call [`Core::turn`] after one or more events.
    pub fn step(&mut self, now: Now, event: Event) {
        match event {
            Event::Tick => {
                self.has_ticked = true;
                self.tick(now);
            }
            Event::Request(ticket, request) => {
                if self.is_first_attempt(request.operation, ticket) {
                    self.admit(Proposal::new(Origin::Client(ticket), request));
                }
            }
            Event::Refused(ticket, request, refusal) => self.reject_unless_executed(ticket, request, refusal),
            Event::Batch(tickets, request) => self.admit_batch(tickets, request),
            Event::Want(ticket, request, deadline) => self.request_load(now, ticket, request, deadline),
            Event::Confirm(ticket) => self.confirm_read(ticket),
            Event::HasRun(ticket, operation) => self.has_run(ticket, operation),
            Event::Sleep(ticket, until) => self.wake_at(ticket, until),
            Event::Persisted(batch) => self.node.persisted(batch),
            Event::JobDone(task_id, result) => self.ufs_task_done(now, task_id, result),
            Event::Flushed(index) => self.flush_done(index),
            Event::Drain(ticket) => self.drain_waiters.push(ticket),
            // The worker has a new session, so the uploads assigned to its old session may no longer be running.
            Event::WorkerReady(worker) => self.persists.worker_lost(worker),
            Event::PeerMessage { from, message, everywhere } => {
                self.handle_peer_message(now, from, &message, everywhere)
            }
            Event::Unreachable(member) => self.node.unreachable(member),
            Event::Met(member, status) => self.group.peer_connected(now, member, status),
            Event::ShortOfRoom(is_full) => self.set_disk_full(is_full),
            Event::HandOver(ticket, to) => self.transfer_leadership(ticket, to),
            Event::Change(ticket, change) => self.change_members(ticket, &change),
            Event::Checkpoint(ticket) => self.checkpoint(ticket),
            Event::Follow(entries) => self.node.follow(&entries),
            Event::Lead => self.node.lead(),
            Event::Confirmed(since) => self.node.confirm(since),
        }
    }

    /// Proposes queued requests, drains the Raft node, applies committed entries, and returns the actions to perform.
    ///
    /// Errors are fatal to this member: its disk or its metastore failed, or the log holds an entry that it cannot
    /// decode.
    pub fn turn(&mut self, now: Now) -> Result<Vec<Action>, String> {
        self.group.check_fatal()?;
        // A group applies the previous turn's entries here, now that the messages and the log write of that turn have
        // been started.
        if self.has_pending_work() {
            self.apply_committed(now)?;
        }
        self.has_ticked = false;
        loop {
            self.node.tick(now.mono);
            let is_blocked = !self.is_batching() && self.propose_queued(now);
            let output = self.node.drain().map_err(|err| types::sentence(&err))?;
            if let Some(batch) = output.append {
                self.actions.push(Action::Append(batch));
            }
            self.send_messages(output.messages, &output.snapshots_wanted);
            self.actions.extend(output.snapshot_offered.map(Action::Fetch));
            for number in output.dropped {
                self.proposal_dropped(number);
            }
            self.confirmed_reads.extend(output.reads.into_iter().map(|(ticket, index)| (Ticket(ticket), index)));
            for ticket in output.dropped_reads {
                self.reply(Ticket(ticket), Err(Error::NotLeader));
            }
            self.committed.extend(output.committed);
            if self.is_single_master() {
                self.apply_committed(now)?;
            }
            self.reply_to_confirmed_reads();
            self.update_leadership(now);
            let must_wait = is_blocked || self.awaits_barrier() || self.is_batching();
            let may_propose = self.is_leading && !must_wait && !self.queue.is_empty();
            if !may_propose && (self.has_pending_work() || !output.more) {
                break;
            }
        }
        self.flush_if_draining();
        self.publish_journal_fitness();
        Ok(std::mem::take(&mut self.actions))
    }

    /// Returns whether no other master waits for this one's log entries.
    pub fn is_single_master(&self) -> bool {
        self.node.is_single_member()
    }

    /// Returns the term of a log entry, whether or not the entry is durable yet.
    #[cfg(feature = "test-support")]
    pub fn term_at(&self, index: types::LogIndex) -> Option<types::Term> {
        self.node.term_at(index)
    }

    /// Returns the namespace, for tests and audits.
    pub fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    fn start_ufs_task(&mut self, task: UfsTask) -> TaskId {
        let id = TaskId(self.next_task_id);
        self.next_task_id += 1;
        self.actions.push(Action::Job(id, task));
        id
    }

    fn ufs_task_done(&mut self, now: Now, id: TaskId, result: Result<TaskOutput, TaskError>) {
        if let Some(intent) = self.intents.take_task(id) {
            return self.intent_task_done(now, intent, result);
        }
        if let Some(intent) = self.trees.take_task(id) {
            return self.tree_task_done(now, intent, result);
        }
        self.load_task_done(now, id, result);
    }

    /// Drops the block locations of a worker, and takes back its persists.
    fn worker_lost(&mut self, worker: types::WorkerId, session: Option<master_shared::workers::locations::Session>) {
        session.into_iter().for_each(|session| self.shared.locations.retire(session));
        self.persists.worker_lost(worker);
    }

    fn tick(&mut self, now: Now) {
        self.shared.timers.fire(now.mono);
        let lost = self.shared.registry.lock().expire(now.mono, self.config.worker_timeout);
        for (worker, session) in lost {
            self.worker_lost(worker, session);
        }
        self.shared.locations.sweep_retired();
        self.flush_if_due();
        self.update_session_gauges();
        self.tick_fitness(now);
        if !self.is_leading {
            return;
        }
        self.check_metastore_backlog(now);
        self.tick_waiters(now);
        self.tick_trees(now);
        self.tick_intents(now);
        self.tick_persists(now);
        self.tick_loads(now);
        self.tick_housekeeping(now);
        self.tick_scan(now);
        self.tick_expiry(now);
        self.tick_sessions(now);
        self.tick_members();
        self.raise_feature_level(now);
        self.transfer_to_higher_priority(now);
        self.transfer_if_disk_full(now);
    }
}
