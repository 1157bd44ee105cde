//! A sans-IO Raft member, built on raft-rs.
//!
//! The caller supplies events ([`Node::tick`], [`Node::propose`], [`Node::step`], [`Node::persisted`]) and collects
//! work from [`Node::drain`]. The node tracks its role, term, vote, lease and pending proposals. It is deterministic:
//! it uses no clock, thread or random source, and reads the log only through its [`LogReader`].

mod catch_up;
mod config;
mod disk_watch;
mod health;
mod lease;
mod logger;
mod output;
mod pipeline;
mod reads;
mod shared;
mod tail;
#[cfg(test)]
mod tests;
mod wire;

pub use config::{Boot, MAX_VOTERS, NodeConfig};
pub use health::{Health, StoreProbe};
pub use output::{Committed, Follower, Outgoing, Output, Refused, Role, RoleChange, SnapshotMark, SnapshotOffer};

use crate::membership::MemberUpdate;
use crate::{BatchSeq, Change, Error, LogEntry, LogReader, MemberId, Membership, Recovered};
use bytes::Bytes;
use config::{MAX_INFLIGHT_MESSAGES, MAX_MESSAGE_BYTES};
use disk_watch::DiskWatch;
use lease::Lease;
use pipeline::Pipeline;
use raft::eraftpb::{ConfChange, ConfChangeType, Entry, EntryType, Message, MessageType};
use raft::{CAMPAIGN_TRANSFER, ProgressState, RawNode, Ready, SnapshotStatus, StateRole};
use reads::ReadIndexQueue;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tail::Tail;
use types::{LogIndex, Monotonic, SeededRng, Term};

/// Time after which the leader repeats a snapshot offer, if the member has not acknowledged the snapshot's index.
const SNAPSHOT_OFFER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time for which the leader retains the entries after an offered snapshot. The member resumes from there,
/// however much is written during the transfer.
const SNAPSHOT_LOG_RETENTION: Duration = Duration::from_secs(600);
/// Upper bound on terms and indexes in messages, so that arithmetic on them cannot overflow.
const MAX_TERM_OR_INDEX: u64 = 1 << 62;
/// The id that raft-rs uses for "no member".
const NO_MEMBER: u64 = 0;

/// A Raft member, driven from one thread. Supply events, then call [`Node::drain`] and process its output in this
/// order: pass `append` to the writer, send `messages`, apply `committed`. Repeat while [`Output::more`] is set.
///
/// Invariants: at most one batch is outstanding; `applied <= committed`; a leader holds a lease only after applying the
/// first entry of its term; pending proposals are in index order.
pub struct Node {
    config: NodeConfig,
    raft: RawNode<Tail>,
    /// The latest clock reading supplied by the caller. It is never ahead of the actual time.
    now: Monotonic,
    started_at: Monotonic,
    ticks: u32,
    /// The member does not vote or campaign before this time, because it may have made a lease promise before it
    /// restarted.
    quarantine_until: Monotonic,
    /// The member does not vote or campaign before this time, because it acknowledged a leader's heartbeat.
    promise_until: Monotonic,
    /// The member does not campaign before this time, because votes may still be on their way to slow disks.
    campaign_after: Monotonic,
    rng: SeededRng,
    election_timeout: usize,
    /// The term and role for which `election_timeout` was drawn.
    election_timeout_for: (u64, StateRole),
    lease: Lease,
    /// When each member last showed that it receives our messages.
    last_contact: BTreeMap<MemberId, Monotonic>,
    pipeline: Pipeline,
    durable_term: Term,
    disk_watch: DiskWatch,
    health: Health,
    /// The latest health report of each other member.
    reports: BTreeMap<MemberId, health::Report>,
    /// Uncommitted proposals of this term, oldest first. `pending_bytes` is their total payload size.
    pending: VecDeque<PendingProposal>,
    pending_bytes: usize,
    /// The newest pending proposals, not yet passed to raft-rs. Batching them yields one message per follower.
    unsubmitted: Vec<Entry>,
    /// Tickets of the proposals that raft-rs did not accept.
    dropped: Vec<u64>,
    reads: ReadIndexQueue,
    messages: Vec<Outgoing>,
    role: RoleChange,
    /// On a leader: the time of the last snapshot offer to each member.
    snapshot_offered_at: BTreeMap<u64, Monotonic>,
    /// On a leader: the last index and the time of the first snapshot offered to each member that has not yet reached
    /// that index. Compaction retains the entries after it.
    snapshot_retention: BTreeMap<u64, (LogIndex, Monotonic)>,
    /// On a follower: the latest snapshot offer, until the next drain.
    received_offer: Option<SnapshotOffer>,
    /// The commit index at startup, until it has been reported to a leader.
    unreported_commit: Option<LogIndex>,
    catch_up: catch_up::CatchUp,
    applied: LogIndex,
}

/// A proposal that is not committed yet.
struct PendingProposal {
    index: u64,
    term: u64,
    ticket: u64,
    bytes: usize,
}

impl Node {
    /// Creates a member that resumes from the `recovered` log state.
    ///
    /// - `reader` reads the same log. The member uses it for entries that are no longer in memory.
    /// - Errors: `Config`; `AppliedBelowLog` or `AppliedBeyondLog` if the applied index is outside the log.
    /// - A single voter is the leader after the first [`Node::drain`] and [`Node::persisted`]. In a larger group, a
    ///   restarted member does not vote or campaign for the maximum lease duration.
    pub fn new(
        config: NodeConfig,
        recovered: Recovered,
        reader: Arc<dyn LogReader>,
        boot: Boot,
    ) -> Result<Node, Error> {
        config.check()?;
        check_applied_in_log(&recovered, boot.applied)?;
        // An unapplied membership change may have added a voter, whose lease this member must honour.
        let all_changes_applied = recovered.changes.iter().all(|change| *change <= boot.applied);
        let is_only_voter = all_changes_applied && is_sole_voter(&config);
        let is_new = recovered.hard_state.term == Term(0);
        let quarantine = if is_only_voter || is_new { Duration::ZERO } else { config.promise() };
        let rng = SeededRng::new(boot.seed);
        let pipeline = Pipeline::new(recovered.last());
        let tail = Tail::new(&config, recovered, reader, boot.applied);
        let raft = RawNode::new(&raft_config(&config, boot.applied), tail, &logger::logger(config.id))
            .map_err(|error| Error::Config { what: error.to_string() })?;
        let (election_timeout, election_timeout_for) = (config.draw_timeout(&rng), (raft.raft.term, raft.raft.state));
        let mut node = Node {
            now: boot.now,
            started_at: boot.now,
            ticks: 0,
            quarantine_until: boot.now + quarantine,
            promise_until: boot.now,
            campaign_after: boot.now,
            rng,
            election_timeout,
            election_timeout_for,
            lease: Lease::default(),
            last_contact: BTreeMap::new(),
            pipeline,
            durable_term: Term(raft.raft.term),
            disk_watch: DiskWatch::default(),
            health: Health::default(),
            reports: BTreeMap::new(),
            pending: VecDeque::new(),
            pending_bytes: 0,
            unsubmitted: Vec::new(),
            dropped: Vec::new(),
            reads: ReadIndexQueue::default(),
            messages: Vec::new(),
            role: RoleChange { role: Role::Follower, term: Term(raft.raft.term), leader: None },
            snapshot_offered_at: BTreeMap::new(),
            snapshot_retention: BTreeMap::new(),
            received_offer: None,
            unreported_commit: Some(LogIndex(raft.raft.raft_log.committed)).filter(|committed| committed.0 > 0),
            catch_up: catch_up::CatchUp::default(),
            applied: boot.applied,
            config,
            raft,
        };
        node.after_raft_call();
        if is_only_voter {
            node.raft.campaign().expect("a single voter wins its election");
            node.after_raft_call();
        }
        Ok(node)
    }

    // --- Events ---

    /// Advances the member's clock. Ticks are counted from the start time, so the caller may call this at any rate and
    /// the ticks never run ahead of the clock. After a long pause, at most one election timeout of missed ticks is
    /// replayed.
    pub fn tick(&mut self, now: Monotonic) {
        self.now = self.now.max(now);
        let elapsed_ticks = (self.now - self.started_at).as_nanos() / self.config.tick.as_nanos();
        let elapsed_ticks = u32::try_from(elapsed_ticks).unwrap_or(u32::MAX);
        let missed = elapsed_ticks.saturating_sub(self.ticks).min(self.config.election_ticks);
        self.ticks = elapsed_ticks;
        self.expire_snapshot_offers();
        for _ in 0..missed {
            if self.may_tick() {
                self.raft.tick();
                self.step_down_after_failed_transfer();
                self.after_raft_call();
            }
        }
    }

    /// Proposes an entry. `ticket` is returned with the committed entry, or in [`Output::dropped`]. All proposals
    /// between two drains are sent to each follower in one message. The payload is copied three times.
    pub fn propose(&mut self, ticket: u64, payload: &Bytes) -> Result<(), Refused> {
        if self.raft.raft.state != StateRole::Leader {
            return Err(Refused::NotLeader { leader: self.leader() });
        }
        if self.raft.raft.lead_transferee.is_some() {
            return Err(Refused::Transferring);
        }
        if payload.is_empty() {
            return Err(Refused::Empty);
        }
        if payload.len() > self.config.max_entry_bytes {
            return Err(Refused::TooBig { bytes: payload.len(), max_bytes: self.config.max_entry_bytes });
        }
        let full = self.pending.len() >= self.config.max_pending_entries
            || self.pending_bytes + payload.len() > self.config.max_pending_bytes;
        if full {
            return Err(Refused::Full { entries: self.pending.len(), bytes: self.pending_bytes });
        }
        let index = self.raft.raft.raft_log.last_index() + self.unsubmitted.len() as u64 + 1;
        self.unsubmitted.push(Entry { data: payload.to_vec(), ..Entry::default() });
        self.pending.push_back(PendingProposal { index, term: self.raft.raft.term, ticket, bytes: payload.len() });
        self.pending_bytes += payload.len();
        Ok(())
    }

    /// Passes the proposals in `unsubmitted` to raft-rs, or drops them if this member has lost leadership.
    fn submit_proposals(&mut self) {
        let entries = std::mem::take(&mut self.unsubmitted);
        let Some(first) = self.pending.len().checked_sub(entries.len()).filter(|_| !entries.is_empty()) else { return };
        let is_leader = self.raft.raft.state == StateRole::Leader && self.raft.raft.term == self.pending[first].term;
        let mut message = Message { from: self.raft.raft.id, entries, ..Message::default() };
        message.set_msg_type(MessageType::MsgPropose);
        if !is_leader || self.raft.raft.step(message).is_err() {
            for proposal in self.pending.drain(first..) {
                self.pending_bytes -= proposal.bytes;
                self.dropped.push(proposal.ticket);
            }
        }
    }

    /// Proposes a membership change. `ticket` is returned as for [`Node::propose`].
    ///
    /// Only one change can be pending, and the leader must first have applied all entries of earlier terms. The change
    /// is validated again when it commits, and has no effect if it is invalid by then.
    pub fn propose_change(&mut self, ticket: u64, change: &Change) -> Result<(), Refused> {
        if self.raft.raft.state != StateRole::Leader {
            return Err(Refused::NotLeader { leader: self.leader() });
        }
        if self.raft.raft.lead_transferee.is_some() {
            return Err(Refused::Transferring);
        }
        if let Some(why) = self.config.members.rejection_reason(change) {
            return Err(Refused::Objection { why });
        }
        if *change == Change::Remove(self.config.id) {
            let why = format!("{} is the leader and cannot remove itself; transfer leadership first", self.config.id);
            return Err(Refused::Objection { why });
        }
        // Until it applies an entry of its own term, a leader may be unaware of an earlier committed change.
        let established = self.established().is_some_and(|index| index <= self.applied);
        if !established || self.raft.raft.has_pending_conf() {
            return Err(Refused::Changing);
        }
        self.submit_proposals();
        let payload = change.encode();
        let bytes = payload.len();
        // The payload is interpreted at commit. Until then, raft-rs only needs to know that the entry is a
        // configuration change.
        let placeholder = ConfChange::default();
        if self.raft.propose_conf_change(payload, placeholder).is_err() {
            return Err(Refused::NotLeader { leader: None });
        }
        let (index, term) = (self.raft.raft.raft_log.last_index(), self.raft.raft.term);
        self.pending.push_back(PendingProposal { index, term, ticket, bytes });
        self.pending_bytes += bytes;
        Ok(())
    }

    /// Requests a read index: the index from which the state reflects every write acknowledged before this call. The
    /// result appears in [`Output::reads`], or the ticket in [`Output::dropped_reads`]. All waiting reads share one
    /// round of heartbeats.
    pub fn read_index(&mut self, ticket: u64) -> Result<(), Refused> {
        if self.raft.raft.state != StateRole::Leader {
            return Err(Refused::NotLeader { leader: self.leader() });
        }
        self.reads.push(ticket)
    }

    /// Processes a message from another member. `now` must be read after the message arrived, because the lease promise
    /// is measured from it.
    ///
    /// Errors: `BadMessage` (nothing changed), `LostEntries` (the member must stop).
    pub fn step(&mut self, now: Monotonic, message: &[u8]) -> Result<(), Error> {
        self.now = self.now.max(now);
        let mut message = wire::decode(message)?;
        self.check_sender(&message)?;
        self.validate_message(&message)?;
        let from = MemberId(message.from);
        if self.config.members.member(from).is_some() {
            // A member that can send but not receive asks for votes all the time.
            if !matches!(message.get_msg_type(), MessageType::MsgRequestVote | MessageType::MsgRequestPreVote) {
                self.last_contact.insert(from, self.now);
            }
            self.record_health(&message);
        }
        if message.term >= self.raft.raft.term {
            self.catch_up.observe(&message);
        }
        match message.get_msg_type() {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote if !self.may_vote(&message) => return Ok(()),
            MessageType::MsgTimeoutNow if self.now < self.quarantine_until => return Ok(()),
            MessageType::MsgHeartbeat => self.on_heartbeat(&message)?,
            MessageType::MsgHeartbeatResponse => self.on_heartbeat_response(&mut message)?,
            // A response from a later term only announces that term, and must reach raft-rs unfiltered.
            MessageType::MsgAppendResponse if message.term > self.raft.raft.term => {}
            MessageType::MsgAppendResponse if self.is_stale_rejection(&message) => return Ok(()),
            MessageType::MsgAppendResponse if self.is_ack_before_log_start(&message) => return Ok(()),
            MessageType::MsgSnapshot if self.record_snapshot_offer(&message) => return Ok(()),
            _ => {}
        }
        let from = message.from;
        // raft-rs returns an error, without changing state, for a message that it cannot use (a stale or unknown
        // sender).
        let _unused = self.raft.step(message);
        self.after_raft_call();
        self.report_commit_index(from);
        Ok(())
    }

    /// Reports that batch `seq` is durable. Releases the messages that depend on it, and may advance the commit index.
    pub fn persisted(&mut self, seq: BatchSeq) {
        let completed = self.pipeline.finish(seq);
        self.raft.mut_store().persisted_to(completed.last_index);
        self.raft.on_persist_ready(completed.last_ready);
        self.messages.extend(completed.messages);
        self.durable_term = Term(completed.term);
        let write_time = self.disk_watch.write_finished(self.now, self.raft.raft.raft_log.persisted);
        self.wait_for_slow_voters(write_time);
        self.after_raft_call();
    }

    /// Reports that the state machine has applied all entries up to `index`. `index` must not decrease or exceed the
    /// last entry returned in [`Output::committed`].
    pub fn advance_applied(&mut self, index: LogIndex) {
        assert!(index >= self.applied && index <= self.committed(), "applied {index}, committed {}", self.committed());
        self.applied = index;
        self.raft.advance_apply_to(index.0);
        self.after_raft_call();
    }

    /// Records the latest snapshot of the state machine. [`Node::compact`] can then discard the entries that it covers.
    pub fn set_snapshot(&mut self, mark: SnapshotMark) {
        assert!(mark.index <= self.applied, "a snapshot at {} of a state at {}", mark.index, self.applied);
        self.raft.mut_store().set_snapshot(mark);
    }

    /// Discards entries that are no longer needed: those at or below both `flushed` (the applied index that is durable
    /// in the metastore) and the latest snapshot. Retains up to `retained_entries` that other members lack, and the
    /// entries after a snapshot that is being transferred. Returns the index below which to purge the log, if it
    /// advanced.
    ///
    /// - `replicated`: an index that the logs of all other members are known to reach, regardless of which member
    ///   leads.
    pub fn compact(&mut self, flushed: LogIndex, replicated: LogIndex) -> Option<LogIndex> {
        let raft = &self.raft.raft;
        let others = raft.prs().iter().filter(|(id, _)| raft.state == StateRole::Leader && **id != raft.id);
        let acknowledged = others.map(|(_, progress)| progress.matched).min().unwrap_or(u64::MAX);
        let follower_limit =
            acknowledged.min(replicated.0).max(self.applied.0.saturating_sub(self.config.retained_entries));
        let snapshot = self.raft.store().snapshot_mark()?;
        let (now, is_leader) = (self.now, raft.state == StateRole::Leader);
        self.snapshot_retention.retain(|id, (end, since)| {
            let caught_up = raft.prs().get(*id).is_none_or(|progress| progress.matched >= end.0);
            is_leader && !caught_up && now - *since < SNAPSHOT_LOG_RETENTION
        });
        let transfer_limit = self.snapshot_retention.values().map(|(end, _)| end.0).min().unwrap_or(u64::MAX);
        let keep_from = flushed.min(snapshot.index).min(self.applied).0.min(follower_limit).min(transfer_limit) + 1;
        self.raft.mut_store().drop_below(keep_from).then_some(LogIndex(keep_from))
    }

    /// Transfers leadership to `to` as soon as it has the whole log. This leader holds no lease for the rest of its
    /// term.
    pub fn transfer_leadership(&mut self, to: MemberId) -> Result<(), Refused> {
        if self.raft.raft.state != StateRole::Leader {
            return Err(Refused::NotLeader { leader: self.leader() });
        }
        if to == self.config.id || !self.config.members.is_voter(to) {
            return Err(Refused::NotAMember { member: to });
        }
        self.submit_proposals();
        self.lease.relinquish();
        self.raft.transfer_leader(to.0);
        self.after_raft_call();
        Ok(())
    }

    /// Reports that the transport could not deliver to `to`. The leader then probes that member instead of streaming to
    /// it.
    pub fn unreachable(&mut self, to: MemberId) {
        self.raft.report_unreachable(to.0);
    }

    // --- Queries ---

    /// Returns the replication status of the other members, sorted by id. Empty unless this member is the leader.
    pub fn followers(&self) -> Vec<Follower> {
        let raft = &self.raft.raft;
        if raft.state != StateRole::Leader {
            return Vec::new();
        }
        // Activity is tracked here because raft-rs resets its own flags at every quorum check.
        let activity_window = self.config.tick * self.config.election_ticks;
        let is_active =
            |id| self.last_contact.get(&id).is_some_and(|contacted_at| self.now - *contacted_at < activity_window);
        let others = raft.prs().iter().filter(|(id, _)| **id != raft.id);
        let mut followers: Vec<Follower> = others
            .map(|(id, progress)| Follower {
                id: MemberId(*id),
                acknowledged: LogIndex(progress.matched),
                active: is_active(MemberId(*id)),
                voter: self.config.members.is_voter(MemberId(*id)),
                needs_snapshot: progress.state == ProgressState::Snapshot,
                health: self.health_of(MemberId(*id)),
            })
            .collect();
        followers.sort_by_key(|follower| follower.id);
        followers
    }

    /// Returns the highest index that is durable on every member, including this one. `None` unless this member is the
    /// leader.
    pub fn replicated_to_all(&self) -> Option<LogIndex> {
        let raft = &self.raft.raft;
        let matched = raft.prs().iter().map(|(_, progress)| progress.matched).min();
        matched.filter(|_| raft.state == StateRole::Leader).map(LogIndex)
    }

    /// Returns whether this member may serve a linearisable read from its applied state without contacting a quorum.
    /// `now` must be read *after* the state was read.
    pub fn lease_valid(&self, now: Monotonic) -> bool {
        let established = self.established().is_some_and(|index| index <= self.applied);
        established && (is_sole_voter(&self.config) || self.lease.is_valid(now, self.config.lease))
    }

    /// Returns the time until which [`Node::lease_valid`] is currently known to hold, for readers on other threads.
    /// Returns `None` if there is no lease.
    pub fn lease_until(&self) -> Option<Monotonic> {
        let established = self.established().is_some_and(|index| index <= self.applied);
        match (established, is_sole_voter(&self.config)) {
            (false, _) => None,
            (true, true) => Some(Monotonic(std::time::Duration::MAX)),
            (true, false) => self.lease.expires_at(self.config.lease),
        }
    }

    /// Returns the index of the first entry of this leader's term, once it is committed. The leader may assign ids
    /// after applying it. Returns `None` on other members.
    pub fn established(&self) -> Option<LogIndex> {
        let is_leader = self.raft.raft.state == StateRole::Leader && self.lease.term() == self.raft.raft.term;
        self.lease.first_index().filter(|&first| is_leader && first <= self.raft.raft.raft_log.committed).map(LogIndex)
    }

    /// Returns whether this is the group's only member, in which case no other member waits for its writes.
    pub fn is_single_member(&self) -> bool {
        is_sole_voter(&self.config) && self.config.members.iter().count() == 1
    }

    /// Returns the number of uncommitted proposals.
    pub fn uncommitted(&self) -> usize {
        self.pending.len()
    }

    /// Returns the membership as of the last entry returned in [`Output::committed`].
    pub fn members(&self) -> &Membership {
        &self.config.members
    }

    /// Returns the term of an entry in the log, or of the last purged entry.
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        raft::Storage::term(self.raft.store(), index.0).ok().map(Term)
    }

    pub fn id(&self) -> MemberId {
        self.config.id
    }
    /// Returns how long a member withholds its vote from other candidates after a restart or after acknowledging a
    /// heartbeat.
    pub fn promise(&self) -> Duration {
        self.config.promise()
    }

    pub fn role(&self) -> Role {
        output::role_of(self.raft.raft.state)
    }
    /// Returns the leader of the current term, if this member knows it.
    pub fn leader(&self) -> Option<MemberId> {
        output::member(self.raft.raft.leader_id)
    }
    pub fn term(&self) -> Term {
        Term(self.raft.raft.term)
    }
    /// Returns whether this Raft follower has yet to apply entries that were committed before it started.
    pub fn is_catching_up(&self) -> bool {
        !self.is_shared() && self.role() != Role::Leader && !self.catch_up.is_complete(self.applied)
    }
    /// Returns the highest index known to be committed.
    pub fn committed(&self) -> LogIndex {
        LogIndex(self.raft.raft.raft_log.committed)
    }
    /// Returns the last index of the log, including entries that are not durable yet.
    pub fn last_index(&self) -> LogIndex {
        LogIndex(self.raft.raft.raft_log.last_index())
    }
    pub fn applied(&self) -> LogIndex {
        self.applied
    }

    // --- Output ---

    /// Returns the work that the caller must do now. Each call returns at most about `max_committed_bytes` of committed
    /// entries. Errors: the log could not be read, and the member must stop.
    pub fn drain(&mut self) -> Result<Output, Error> {
        let mut out = Output::default();
        self.submit_proposals();
        self.start_reads();
        if self.raft.has_ready() {
            let ready = self.raft.ready();
            self.handle_ready(ready, &mut out)?;
        }
        if let Some(error) = self.raft.store().take_failure() {
            return Err(error);
        }
        self.drop_stale_requests(&mut out);
        let hard_state = self.raft.raft.hard_state();
        let is_leader = self.role() == Role::Leader;
        self.disk_watch.observe(self.now, is_leader.then_some(hard_state.commit));
        out.append = self.pipeline.start(&hard_state);
        if out.append.is_some() {
            self.disk_watch.write_started(self.now);
        }
        if self.config.is_shared {
            self.messages.clear();
        }
        out.messages = std::mem::take(&mut self.messages);
        out.snapshots_wanted = self.raft.store().take_snapshots_wanted();
        out.snapshot_offered = self.received_offer.take();
        out.role = self.role_change();
        out.more = self.raft.has_ready();
        Ok(out)
    }

    fn handle_ready(&mut self, mut ready: Ready, out: &mut Output) -> Result<(), Error> {
        for state in ready.take_read_states() {
            self.reads.complete(&state.request_ctx, state.index, &mut out.reads);
        }
        let committed = ready.take_committed_entries();
        out.committed.reserve_exact(committed.len());
        for entry in committed {
            out.committed.push(self.commit(entry)?);
        }
        let mut deferred_messages = ready.take_persisted_messages();
        let mut immediate_messages = ready.take_messages();
        immediate_messages.extend(self.take_heartbeat_responses(&mut deferred_messages));
        let immediate_messages = self.encode_messages(immediate_messages);
        self.messages.extend(immediate_messages);
        let deferred_messages = self.encode_messages(deferred_messages);
        let entries: Vec<LogEntry> = ready.take_entries().into_iter().map(tail::from_raft).collect();
        self.raft.mut_store().append(&entries);
        if let Some(last) = entries.last()
            && self.role() == Role::Leader
        {
            self.disk_watch.appended(self.now, last.index.0);
        }
        let (number, must_sync) = (ready.number(), ready.must_sync());
        self.raft.advance_append_async(ready);
        let released = self.pipeline.add(number, must_sync, entries, deferred_messages);
        if out.committed.iter().any(|committed| committed.members.is_some()) {
            self.pipeline.force_commit_write(number);
        }
        if let Some(messages) = released {
            // There is nothing to write and no write in progress, so the Ready counts as persisted without breaking the
            // order.
            self.raft.on_persist_ready(number);
            self.messages.extend(messages);
        }
        self.after_raft_call();
        Ok(())
    }

    fn commit(&mut self, entry: Entry) -> Result<Committed, Error> {
        let was_proposed_here =
            self.pending.front().is_some_and(|next| (next.index, next.term) == (entry.index, entry.term));
        let ticket = if was_proposed_here { self.pending.pop_front() } else { None };
        self.pending_bytes -= ticket.as_ref().map_or(0, |pending| pending.bytes);
        let (index, term, ticket) = (LogIndex(entry.index), Term(entry.term), ticket.map(|pending| pending.ticket));
        Ok(match entry.get_entry_type() {
            EntryType::EntryNormal => Committed { index, term, ticket, payload: entry.data.into(), members: None },
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                let members = self.change_members(&Change::decode(&entry.context)?);
                Committed { index, term, ticket, payload: Bytes::new(), members: Some(members) }
            }
        })
    }

    /// Applies a committed membership change. Validation is deterministic, so all members ignore the same invalid
    /// changes.
    fn change_members(&mut self, change: &Change) -> Membership {
        for update in self.config.members.apply(change) {
            self.raft.apply_conf_change(&conf_change(update)).expect("a validated single-step change applies");
            self.after_raft_call();
        }
        self.snapshot_offered_at.retain(|id, _| self.config.members.member(MemberId(*id)).is_some());
        // An earlier leader proposed this member's removal. Step down, because raft-rs panics if the leader is not a
        // member.
        let raft = &mut self.raft.raft;
        if raft.state == StateRole::Leader && self.config.members.member(self.config.id).is_none() {
            raft.become_follower(raft.term, NO_MEMBER);
            self.after_raft_call();
        }
        self.config.members.clone()
    }

    /// Encodes outgoing messages and records snapshot offers. Heartbeats get a sequence number so that their responses
    /// can extend the lease, and the commit index for [`catch_up`].
    fn encode_messages(&mut self, messages: Vec<Message>) -> Vec<Outgoing> {
        let mut heartbeat_seq = None;
        let encode = |mut message: Message| {
            self.attach_health(&mut message);
            if message.get_msg_type() == MessageType::MsgHeartbeat {
                let heartbeat_seq = *heartbeat_seq.get_or_insert_with(|| self.lease.next_heartbeat(self.now));
                lease::prepend_seq(&mut message, heartbeat_seq);
                message.index = self.raft.raft.raft_log.committed;
            }
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.snapshot_offered_at.insert(message.to, self.now);
                let end = LogIndex(message.get_snapshot().get_metadata().index);
                self.snapshot_retention.entry(message.to).or_insert((end, self.now));
            }
            Outgoing { to: MemberId(message.to), bytes: wire::encode(&message) }
        };
        messages.into_iter().map(encode).collect()
    }

    /// Drops the proposals and reads of terms that this member no longer leads.
    fn drop_stale_requests(&mut self, out: &mut Output) {
        out.dropped.append(&mut self.dropped);
        let leader_term = (self.raft.raft.state == StateRole::Leader).then_some(self.raft.raft.term);
        while self.pending.front().is_some_and(|pending| Some(pending.term) != leader_term) {
            let proposal = self.pending.pop_front().expect("the queue is not empty");
            self.pending_bytes -= proposal.bytes;
            out.dropped.push(proposal.ticket);
        }
        self.reads.drop_stale(leader_term, &mut out.dropped_reads);
    }

    fn role_change(&mut self) -> Option<RoleChange> {
        let role = RoleChange { role: self.role(), term: self.term(), leader: self.leader() };
        (role != self.role).then(|| {
            self.role = role;
            role
        })
    }

    fn start_reads(&mut self) {
        let raft = &self.raft.raft;
        // raft-rs confirms a single voter at once. Over a shared log, reads wait for the store to renew the lease.
        let may_confirm = !self.config.is_shared || self.lease.is_valid(self.now, self.config.lease);
        if raft.state == StateRole::Leader
            && may_confirm
            && raft.commit_to_current_term()
            && let Some(round) = self.reads.start(raft.term)
        {
            self.raft.read_index(round);
        }
    }

    // --- Extensions to raft-rs ---

    /// Must be called after every raft-rs call that can change the role or term. Replaces the random election timeout
    /// of raft-rs with a seeded one, and resets the lease when this member becomes the leader.
    fn after_raft_call(&mut self) {
        let term_and_role = (self.raft.raft.term, self.raft.raft.state);
        if term_and_role != self.election_timeout_for {
            self.election_timeout_for = term_and_role;
            self.election_timeout = self.config.draw_timeout(&self.rng);
        }
        self.raft.raft.set_randomized_election_timeout(self.election_timeout);
        if self.raft.raft.state == StateRole::Leader && self.lease.term() != self.raft.raft.term {
            self.lease.begin(self.raft.raft.term, self.raft.raft.raft_log.last_index());
        }
    }

    /// Steps down after a failed leadership transfer, to force a new term. The leader gave up its lease for the rest of
    /// this term, so operations that need a lease would otherwise wait forever.
    fn step_down_after_failed_transfer(&mut self) {
        let raft = &mut self.raft.raft;
        let lease_relinquished = self.lease.is_relinquished() && self.lease.term() == raft.term;
        if raft.state == StateRole::Leader && lease_relinquished && raft.lead_transferee.is_none() {
            raft.become_follower(raft.term, NO_MEMBER);
        }
    }

    /// Returns whether raft-rs may be ticked. A tick that would start a campaign is withheld while a lease promise is
    /// in force or a write is outstanding.
    fn may_tick(&self) -> bool {
        let raft = &self.raft.raft;
        if self.config.is_shared {
            return false;
        }
        let would_campaign = raft.state != StateRole::Leader && raft.election_elapsed + 1 >= self.election_timeout;
        let blocked_until = self.quarantine_until.max(self.promise_until).max(self.campaign_after);
        let is_blocked = self.now < blocked_until || !self.pipeline.is_idle();
        !(would_campaign && is_blocked)
    }

    /// Enforces the promise on which the lease depends: a member does not vote for the maximum lease duration after it
    /// starts or acknowledges a heartbeat, even if the term has changed since. A campaign for a leadership transfer is
    /// exempt from the heartbeat promise, because the leader has given up its lease.
    fn may_vote(&self, message: &Message) -> bool {
        let is_transfer = message.get_msg_type() == MessageType::MsgRequestVote && message.context == CAMPAIGN_TRANSFER;
        self.now >= self.quarantine_until && (is_transfer || self.now >= self.promise_until)
    }

    /// Handles a heartbeat: checks that this member's disk has not lost acknowledged entries, and renews the lease
    /// promise.
    fn on_heartbeat(&mut self, message: &Message) -> Result<(), Error> {
        if message.term < self.raft.raft.term {
            return Ok(());
        }
        let last = self.raft.raft.raft_log.last_index();
        if message.commit > last {
            let (leader, claimed) = (MemberId(message.from), LogIndex(message.commit));
            return Err(Error::LostEntries { leader, claimed, last: LogIndex(last) });
        }
        self.promise_until = self.promise_until.max(self.now + self.config.promise());
        Ok(())
    }

    /// Handles a heartbeat response. Extends the lease once a quorum has acknowledged that heartbeat or a later one.
    fn on_heartbeat_response(&mut self, message: &mut Message) -> Result<(), Error> {
        let heartbeat_seq = lease::strip_seq(message)?;
        let raft = &self.raft.raft;
        if raft.state == StateRole::Leader && message.term == raft.term && self.lease.term() == raft.term {
            let own_id = self.config.id.0;
            self.lease.record_ack(message.from, heartbeat_seq, |members| {
                raft.prs().has_quorum(&members.iter().copied().chain([own_id]).collect())
            });
        }
        Ok(())
    }

    /// Returns whether `message` is a delayed rejection that contradicts a later acknowledgement from the follower.
    /// raft-rs would probe from the rejected index, and make no progress if the log has been purged there.
    fn is_stale_rejection(&self, message: &Message) -> bool {
        let matched = self.raft.raft.prs().get(message.from).map_or(0, |progress| progress.matched);
        message.reject && message.request_snapshot == 0 && (message.index <= matched || message.reject_hint < matched)
    }

    /// Returns whether `message` acknowledges an index before the start of this leader's log. The follower may have
    /// more entries than it knows to be committed, but raft-rs would conclude that it needs a snapshot. If the message
    /// is ignored, the rejection of the next probe reports the follower's real position.
    fn is_ack_before_log_start(&self, message: &Message) -> bool {
        !message.reject && message.index + 1 < self.raft.raft.raft_log.first_index()
    }

    /// Records a snapshot offer for the driver to fetch, and returns true. Returns false if the offer is stale, or its
    /// index is already committed or in this member's log. raft-rs then responds with this member's position.
    fn record_snapshot_offer(&mut self, message: &Message) -> bool {
        let mark = message.get_snapshot().get_metadata();
        let log = &self.raft.raft.raft_log;
        if message.term < self.raft.raft.term || mark.index <= log.committed || log.match_term(mark.index, mark.term) {
            return false;
        }
        let mark = SnapshotMark { index: LogIndex(mark.index), term: Term(mark.term) };
        self.received_offer = Some(SnapshotOffer { from: MemberId(message.from), mark });
        true
    }

    /// Reports the startup commit index on first contact with a leader. The member may have advanced by other means,
    /// such as a snapshot, and this saves the leader from probing.
    fn report_commit_index(&mut self, from: u64) {
        let raft = &self.raft.raft;
        if raft.leader_id == from
            && raft.id != from
            && let Some(committed) = self.unreported_commit.take()
        {
            let mut response =
                Message { to: from, from: raft.id, term: raft.term, index: committed.0, ..Message::default() };
            response.set_msg_type(MessageType::MsgAppendResponse);
            response.commit = committed.0;
            self.messages.push(Outgoing { to: MemberId(from), bytes: wire::encode(&response) });
        }
    }

    /// Reports expired snapshot offers as failed. raft-rs then probes the member again, and repeats the offer if
    /// necessary.
    fn expire_snapshot_offers(&mut self) {
        while let Some((to, _)) =
            self.snapshot_offered_at.iter().find(|(_, offered_at)| self.now - **offered_at >= SNAPSHOT_OFFER_TIMEOUT)
        {
            let to = *to;
            self.snapshot_offered_at.remove(&to);
            self.raft.report_snapshot(to, SnapshotStatus::Failure);
            self.after_raft_call();
        }
    }

    fn check_sender(&self, message: &Message) -> Result<(), Error> {
        let from = MemberId(message.from);
        // Accept unknown senders, which may have joined in a change that this member has not applied. Reject removed
        // members.
        if message.to != self.config.id.0 || from == self.config.id || self.config.members.was_removed(from) {
            let why =
                format!("it is addressed from {from} to {}, but this is {}", MemberId(message.to), self.config.id);
            return Err(Error::BadMessage { why });
        }
        Ok(())
    }

    /// Rejects messages that no correct member sends, and that raft-rs would panic on or trust.
    fn validate_message(&self, message: &Message) -> Result<(), Error> {
        let log = &self.raft.raft.raft_log;
        let mark = message.get_snapshot().get_metadata();
        let numbers = [message.term, message.log_term, message.index, message.commit, message.commit_term];
        let more_numbers = [message.reject_hint, message.request_snapshot, mark.index, mark.term];
        let terms = || std::iter::once(message.log_term).chain(message.entries.iter().map(|entry| entry.term));
        let why = if numbers.into_iter().chain(more_numbers).any(|number| number > MAX_TERM_OR_INDEX) {
            "a term or index is out of range"
        } else if message.request_snapshot != 0 {
            "it requests a snapshot, which this release does not support"
        } else if !terms().is_sorted() || terms().any(|term| term > message.term) {
            "the terms of its entries are out of order"
        } else if message.get_msg_type() == MessageType::MsgAppend && (message.index == 0) != (message.log_term == 0) {
            // raft-rs uses term 0 for an entry that it does not have.
            "the entry preceding its entries has no term"
        } else if message.get_msg_type() == MessageType::MsgAppendResponse
            && !message.reject
            && message.term == self.raft.raft.term
            && message.index > log.last_index()
        {
            "it acknowledges entries that do not exist"
        } else if message.get_msg_type() == MessageType::MsgSnapshot
            && mark.index == log.committed
            && !log.match_term(mark.index, mark.term)
        {
            "its snapshot conflicts with this member's log"
        } else {
            return Ok(());
        };
        Err(Error::BadMessage { why: why.to_owned() })
    }

    /// Panics if an invariant of the type is violated.
    pub fn check_invariants(&self) {
        let raft = &self.raft.raft;
        assert!(self.applied.0 <= raft.raft_log.committed);
        assert!(raft.raft_log.committed <= raft.raft_log.last_index());
        assert!(self.pending.iter().zip(self.pending.iter().skip(1)).all(|(a, b)| a.index < b.index));
        assert_eq!(self.pending_bytes, self.pending.iter().map(|pending| pending.bytes).sum::<usize>());
        self.raft.store().check_invariants();
        self.config.members.check_invariants();
        let conf = raft.prs().conf().to_conf_state();
        let voters = conf.voters.iter().copied().collect::<std::collections::BTreeSet<_>>();
        assert_eq!(voters, self.config.members.voters().map(|id| id.0).collect(), "raft-rs has the same voters");
    }
}

/// Returns whether no other master can become the leader. With a shared log others can, although they are not voters.
fn is_sole_voter(config: &NodeConfig) -> bool {
    !config.is_shared && config.members.voters().eq([config.id])
}

/// Converts a membership update to a raft-rs configuration change.
fn conf_change(update: MemberUpdate) -> ConfChange {
    let (kind, id) = match update {
        MemberUpdate::AddLearner(id) => (ConfChangeType::AddLearnerNode, id),
        MemberUpdate::AddVoter(id) => (ConfChangeType::AddNode, id),
        MemberUpdate::Remove(id) => (ConfChangeType::RemoveNode, id),
    };
    let mut change = ConfChange { node_id: id.0, ..ConfChange::default() };
    change.set_change_type(kind);
    change
}

/// Checks that the log overlaps the applied state: it must contain every unapplied entry, and must not end before
/// `applied`.
fn check_applied_in_log(recovered: &Recovered, applied: LogIndex) -> Result<(), Error> {
    let (first, last) = (recovered.first(), recovered.last());
    if applied.0 + 1 < first.0 {
        return Err(Error::AppliedBelowLog { applied, first });
    }
    if applied > last {
        return Err(Error::AppliedBeyondLog { applied, last });
    }
    Ok(())
}

fn raft_config(config: &NodeConfig, applied: LogIndex) -> raft::Config {
    let ticks = |ticks: u32| usize::try_from(ticks).expect("u32 fits usize");
    raft::Config {
        id: config.id.0,
        election_tick: ticks(config.election_ticks),
        heartbeat_tick: ticks(config.heartbeat_ticks),
        max_election_tick: ticks(config.max_election_ticks()),
        applied: applied.0,
        max_size_per_msg: MAX_MESSAGE_BYTES,
        max_inflight_msgs: MAX_INFLIGHT_MESSAGES,
        max_committed_size_per_ready: u64::try_from(config.max_committed_bytes).expect("usize is at most 64 bits"),
        check_quorum: true,
        pre_vote: true,
        // With batching, raft-rs merges entries into an empty append that has a different previous index, which moves
        // committed entries.
        batch_append: false,
        // The commit index is sent with the next append or heartbeat, because no request waits for a follower to apply
        // an entry.
        skip_bcast_commit: true,
        ..raft::Config::default()
    }
}
