//! The core's part in a group: peer messages, leadership transfer, log retention and membership changes.

use super::{Action, Core, Now, Origin, Ticket};
use bytes::Bytes;
use journal::{Change, Follower, MemberId, Membership, Outgoing, Refused, Role};
use master_shared::GroupView;
use master_shared::PeerStatus;
use master_shared::error::Error;
use meta::{BeginIncarnation, Done, Family, MAX_FEATURE_LEVEL, Op, RaiseRules, Read, StoreError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use types::{LogIndex, Monotonic, Term};

/// The key of the membership record in `Family::State`.
pub const MEMBERS_KEY: &[u8] = meta::StateKey::Members.bytes();
/// A member has caught up when it lags by at most this many entries.
const CAUGHT_UP_LAG_ENTRIES: u64 = 1000;
/// Minimum interval between leadership transfers by a leader whose disk is full. If leadership comes back, it may be
/// that no other member can hold it.
const DISK_FULL_TRANSFER_INTERVAL: Duration = Duration::from_secs(10);
/// How long a master of higher priority must be available before it gets the leadership. A master that has just started
/// may stop again.
const PRIORITY_TRANSFER_DELAY: Duration = Duration::from_secs(5);

/// Returns the membership as of the applied index, or None if it has not changed since the group was founded.
pub fn members(state: &(impl Read + ?Sized)) -> Result<Option<Membership>, StoreError> {
    let Some(bytes) = state.get(Family::State, MEMBERS_KEY)? else { return Ok(None) };
    let members = Membership::decode(&bytes);
    members.map(Some).map_err(|err| StoreError { what: err.to_string(), kind: types::ErrorKind::Corrupt })
}

/// Returns the metastore change that stores this membership.
pub fn record(members: &Membership) -> meta::Change {
    let key = meta::Key::new(MEMBERS_KEY);
    meta::Change { family: Family::State, key, value: Some(members.encode()) }
}

/// The core's state about its group.
pub struct GroupState {
    /// The index that every member's log is known to reach. It never decreases.
    replicated_index: LogIndex,
    /// The leader and term that were last written to the server log.
    logged_leader: (Option<MemberId>, Term),
    /// The reason why this member must stop.
    fatal_error: Option<String>,
    members: Arc<Membership>,
    /// Whether the journal disk lacks space for the next log segment.
    is_disk_full: bool,
    /// When leadership was last transferred because of the full disk.
    disk_full_transfer_at: Option<Monotonic>,
    /// The status that each peer has reported since this master started.
    peers: Arc<BTreeMap<MemberId, PeerStatus>>,
    /// When the latest connection to each peer was established.
    connected_at: BTreeMap<MemberId, Monotonic>,
    /// The time since which a master of higher priority has been able to lead.
    outranked_since: Option<Monotonic>,
    /// When a higher feature level was last proposed.
    level_proposed_at: Option<Monotonic>,
    /// The callers of pending membership changes, by proposal number.
    change_waiters: BTreeMap<u64, Ticket>,
    /// The checkpoint requests that wait for the running flush, and those that wait for the next one.
    checkpoint_waiters: [Vec<Ticket>; 2],
}

/// Returns whether the follower could become the leader.
fn can_lead(follower: &Follower) -> bool {
    follower.voter && follower.active && !follower.needs_snapshot
}

impl GroupState {
    pub fn new(members: &Membership) -> GroupState {
        GroupState {
            replicated_index: LogIndex(0),
            logged_leader: (None, Term(0)),
            fatal_error: None,
            members: Arc::new(members.clone()),
            is_disk_full: false,
            disk_full_transfer_at: None,
            peers: Arc::default(),
            connected_at: BTreeMap::new(),
            outranked_since: None,
            level_proposed_at: None,
            change_waiters: BTreeMap::new(),
            checkpoint_waiters: Default::default(),
        }
    }

    pub fn peer_connected(&mut self, now: Now, member: MemberId, status: PeerStatus) {
        Arc::make_mut(&mut self.peers).insert(member, status);
        self.connected_at.insert(member, now.mono);
    }

    pub fn check_fatal(&mut self) -> Result<(), String> {
        self.fatal_error.take().map_or(Ok(()), Err)
    }
}

impl Core {
    pub(super) fn handle_peer_message(
        &mut self,
        now: Now,
        from: MemberId,
        message: &Bytes,
        replicated_index: LogIndex,
    ) {
        self.group.replicated_index = self.group.replicated_index.max(replicated_index);
        match self.node.step(now.mono, message) {
            Ok(()) => {}
            Err(error) if error.is_fatal() => self.group.fatal_error = Some(types::sentence(&error)),
            Err(error) => tracing::warn!(%from, %error, "rejected a message from another master"),
        }
    }

    pub(super) fn send_messages(&mut self, messages: Vec<Outgoing>, snapshots_wanted: &[MemberId]) {
        if !snapshots_wanted.is_empty() {
            // A flush produces a snapshot mark that the node can offer.
            self.flush();
        }
        if messages.is_empty() {
            return;
        }
        if let Some(replicated_index) = self.node.replicated_to_all() {
            self.group.replicated_index = self.group.replicated_index.max(replicated_index);
        }
        let replicated_index = self.group.replicated_index;
        self.actions.extend(messages.into_iter().map(|message| Action::Send(message, replicated_index)));
    }

    /// Rejects the queued requests if this master is not the Raft leader. A newly elected leader keeps them, because it
    /// applies the first entry of its term within milliseconds.
    pub(super) fn reject_queued(&mut self) {
        if self.is_single_master() || self.node.role() == Role::Leader {
            return;
        }
        for proposal in std::mem::take(&mut self.queue) {
            self.reply_to_origin(proposal.origin, Err(Error::NotLeader));
        }
    }

    /// Returns the index from which the log is retained for lagging members, in case this master leads them later.
    pub(super) fn retained_from(&self) -> LogIndex {
        if self.is_single_master() { LogIndex(u64::MAX) } else { self.group.replicated_index }
    }

    /// Warns about the members that prevent log truncation. Called at each checkpoint.
    pub(super) fn warn_about_lagging_members(&self, flushed: LogIndex) {
        for follower in self.node.followers() {
            let lag = flushed.0.saturating_sub(follower.acknowledged.0);
            if lag >= self.config.checkpoint_entries {
                tracing::warn!(member = %follower.id, entries = lag, active = follower.active, "a master is far behind or unreachable; it will need a snapshot once its lag exceeds \
                     goosefs.master.embedded.journal.retained.entries");
            }
        }
    }

    /// Publishes this member's view of the group to the services, and logs leader changes.
    pub(super) fn publish_group_view(&mut self, now: Now) {
        if self.is_single_master() && self.shared.config.group.is_none() {
            return;
        }
        let followers = self.node.followers();
        let view = GroupView {
            successor: self.successor(now, &followers),
            own_id: Some(self.node.id()),
            members: (!self.node.is_shared()).then(|| self.group.members.clone()),
            leader: self.node.leader(),
            term: self.node.term(),
            committed: self.node.committed(),
            is_catching_up: self.node.is_catching_up(),
            followers,
            peers: self.group.peers.clone(),
        };
        // With a shared journal, member ids do not identify masters.
        if self.group.logged_leader != (view.leader, view.term) && !self.node.is_shared() {
            self.group.logged_leader = (view.leader, view.term);
            let leader = view.leader.map_or_else(|| "none".to_owned(), |leader| leader.to_string());
            tracing::info!(%leader, term = %view.term, applied = %self.node.applied(), "leader changed");
        }
        self.shared.set_group(view);
    }

    /// Asks another member to take over as soon as it has the whole log.
    pub(super) fn transfer_leadership(&mut self, ticket: Ticket, to: MemberId) {
        let result = match self.node.transfer_leadership(to) {
            Ok(()) => Ok(Done::Nothing),
            Err(Refused::NotLeader { .. }) => Err(Error::NotLeader),
            Err(refused) => Err(Error::Refused(refused.to_string())),
        };
        self.reply(ticket, result);
    }

    /// Returns the best successor: the active voter with the longest log. A member that has just started abstains from
    /// elections for a while, so it ranks only above members that are unfit or lag far behind.
    pub(super) fn successor(&self, now: Now, followers: &[Follower]) -> Option<MemberId> {
        let last = self.node.last_index().0;
        let is_caught_up = |follower: &Follower| follower.acknowledged.0 + CAUGHT_UP_LAG_ENTRIES >= last;
        let connected_at = |follower: &Follower| self.group.connected_at.get(&follower.id).copied().unwrap_or_default();
        let may_campaign = |follower: &Follower| now.mono - connected_at(follower) > self.node.promise();
        let candidates = followers.iter().filter(|follower| can_lead(follower));
        candidates
            .max_by_key(|f| (is_caught_up(f), self.is_fit(f), may_campaign(f), f.acknowledged))
            .map(|follower| follower.id)
    }

    /// Transfers leadership to a master of higher priority, once that master has been active and caught up for
    /// [`PRIORITY_TRANSFER_DELAY`].
    pub(super) fn transfer_to_higher_priority(&mut self, now: Now) {
        let own_priority = self.shared.config.group.as_ref().map_or(0, |group| group.priority);
        let priority = |follower: &Follower| self.group.peers.get(&follower.id).map_or(0, |status| status.priority);
        let last = self.node.last_index().0;
        let followers = self.node.followers().into_iter().filter(|f| can_lead(f) && self.is_fit(f));
        let candidates =
            followers.filter(|f| priority(f) > own_priority && f.acknowledged.0 + CAUGHT_UP_LAG_ENTRIES >= last);
        let Some(best) = candidates.max_by_key(|follower| (priority(follower), follower.acknowledged)) else {
            self.group.outranked_since = None;
            return;
        };
        if now.mono - *self.group.outranked_since.get_or_insert(now.mono) < PRIORITY_TRANSFER_DELAY {
            return;
        }
        self.group.outranked_since = None;
        match self.node.transfer_leadership(best.id) {
            Ok(()) => tracing::info!(to = %best.id, "transferring leadership to a master of higher priority"),
            Err(why) => tracing::debug!(to = %best.id, %why, "cannot transfer leadership yet"),
        }
    }

    pub(super) fn set_disk_full(&mut self, is_full: bool) {
        if self.group.is_disk_full == is_full || self.is_single_master() {
            return;
        }
        self.group.is_disk_full = is_full;
        if is_full {
            tracing::warn!(
                "the journal disk has no space for the next segment: this master avoids leadership, and stops when \
                 the current segment is full; free space"
            );
        } else {
            self.group.disk_full_transfer_at = None;
            tracing::info!("the journal disk has free space again");
        }
    }

    /// Transfers leadership if the journal disk is full, while the current segment still has space for the transfer.
    pub(super) fn transfer_if_disk_full(&mut self, now: Now) {
        let tried_recently =
            self.group.disk_full_transfer_at.is_some_and(|at| now.mono - at < DISK_FULL_TRANSFER_INTERVAL);
        if !self.group.is_disk_full || tried_recently {
            return;
        }
        let Some(to) = self.successor(now, &self.node.followers()) else { return };
        self.group.disk_full_transfer_at = Some(now.mono);
        match self.node.transfer_leadership(to) {
            Ok(()) => {
                tracing::warn!(%to, "transferring leadership: the journal disk has no space for the next segment")
            }
            Err(why) => tracing::debug!(%to, %why, "cannot transfer leadership yet"),
        }
    }

    /// Transfers leadership after a fatal error, and returns the messages to send. The driver calls it repeatedly, and
    /// sets `is_started` after the first call.
    ///
    /// Nothing is written or applied any more, and messages that depend on a local write are withheld. Returns None if
    /// this master does not lead or no other member could.
    pub fn step_down(&mut self, is_started: bool) -> Option<Vec<(Outgoing, LogIndex)>> {
        if self.is_single_master() || self.node.role() != Role::Leader {
            return None;
        }
        if !is_started {
            self.node.transfer_leadership(self.shared.group().successor?).ok()?;
        }
        let output = self.node.drain().ok()?;
        let replicated_index = self.group.replicated_index;
        Some(output.messages.into_iter().map(|message| (message, replicated_index)).collect())
    }

    /// Proposes a membership change. The caller gets its reply when the change is committed.
    pub(super) fn change_members(&mut self, ticket: Ticket, change: &Change) {
        let number = self.next_proposal;
        match self.node.propose_change(number, change) {
            Ok(()) => {
                self.next_proposal += 1;
                self.group.change_waiters.insert(number, ticket);
            }
            Err(Refused::NotLeader { .. } | Refused::Transferring) => self.reply(ticket, Err(Error::NotLeader)),
            Err(refused) => self.reply(ticket, Err(Error::Refused(refused.to_string()))),
        }
    }

    pub(super) fn change_dropped(&mut self, number: u64) {
        if let Some(ticket) = self.group.change_waiters.remove(&number) {
            self.reply(ticket, Err(Error::NotLeader));
        }
    }

    /// Handles a committed membership change.
    pub(super) fn members_changed(&mut self, number: Option<u64>, members: &Membership) {
        if let Some(ticket) = number.and_then(|number| self.group.change_waiters.remove(&number)) {
            self.reply(ticket, Ok(Done::Nothing));
        }
        if *self.group.members == *members {
            return;
        }
        tracing::info!(voters = ?members.voters().collect::<Vec<_>>(), learners = ?members.learners().collect::<Vec<_>>(), "group membership changed");
        self.group.members = Arc::new(members.clone());
        self.actions.push(Action::Members(self.group.members.clone()));
        let own_id = self.node.id();
        if members.was_removed(own_id) {
            self.group.fatal_error = Some(format!(
                "this master ({own_id}) was removed from the group; to rejoin, format it with `goosefs formatMaster \
                 --force --join`"
            ));
        }
    }

    /// Logs a forced recovery, once. Replaying the log then shrinks the group at the same point, and never allocates an
    /// id twice.
    pub(super) fn recover_once(&mut self, now: Now) {
        if !std::mem::take(&mut self.config.recover) {
            return;
        }
        let reduce = Change::Reduce(self.node.id());
        if let Err(why) = self.node.propose_change(self.next_proposal, &reduce) {
            self.group.fatal_error = Some(format!(
                "cannot write the recovery to the log: {why}; restart this master with --recover-from-quorum-loss"
            ));
            return;
        }
        self.next_proposal += 1;
        let after = self.namespace.counters().incarnation;
        tracing::warn!(member = %self.node.id(), %after, "RECOVERED FROM A LOST QUORUM: continuing as a single master in a new incarnation");
        self.queue_internal(now, Origin::Incarnation, Op::BeginIncarnation(BeginIncarnation { after }));
        // The entry goes ahead of all others, because the lost masters may already have used the ids that are allocated
        // before it.
        self.queue.rotate_right(1);
    }

    /// Proposes a higher feature level once every member supports it and none holds it. The entry makes all members
    /// switch at the same index.
    pub(super) fn raise_feature_level(&mut self, now: Now) {
        let (own_id, in_force) = (self.node.id(), self.namespace.counters().rules);
        let supported_level = |id| {
            if id == own_id {
                MAX_FEATURE_LEVEL
            } else {
                self.group.peers.get(&id).map_or(in_force, |status| status.rules)
            }
        };
        let version = self
            .group
            .members
            .iter()
            .map(|(id, _)| supported_level(id))
            .min()
            .map_or(0, |lowest| lowest.min(MAX_FEATURE_LEVEL));
        if !self.node.is_shared() {
            let holds = self.group.members.iter().filter_map(|(id, _)| self.group.peers.get(&id)?.level_hold);
            self.shared.set_peer_hold(holds.min());
        }
        let version = version.min(self.shared.level_limit()).min(self.shared.level_hold().unwrap_or(u32::MAX));
        let is_proposed = self.group.level_proposed_at.is_some_and(|at| now.mono - at < self.config.task_timeout);
        if version <= in_force || is_proposed || self.namespace.cluster().is_none() {
            return;
        }
        self.group.level_proposed_at = Some(now.mono);
        tracing::info!(version, in_force, "raising the feature level: every master supports it");
        self.queue_internal(now, Origin::Housekeeping, Op::RaiseRules(RaiseRules { version }));
        // Queued requests must not take ids before the leadership that the new level may begin.
        self.queue.rotate_right(1);
    }

    /// Returns whether a member has reported that it does not support this feature level.
    pub(super) fn has_member_below(&self, level: u32) -> bool {
        self.group.members.iter().any(|(id, _)| self.group.peers.get(&id).is_some_and(|status| status.rules < level))
    }

    /// Promotes a learner that has caught up. If the learner replaces another member, that member is removed first.
    pub(super) fn tick_members(&mut self) {
        if self.group.members.learners().next().is_none() {
            return;
        }
        let last = self.node.last_index();
        let is_caught_up = |id: MemberId| {
            let followers = self.node.followers();
            let follower = followers.iter().find(|follower| follower.id == id);
            follower.is_some_and(|f| {
                let is_close = f.acknowledged.0 > 0 && f.acknowledged.0 + CAUGHT_UP_LAG_ENTRIES >= last.0;
                is_close && f.active && !f.needs_snapshot
            })
        };
        let Some(learner) = self.group.members.learners().find(|id| is_caught_up(*id)) else { return };
        let replaced = self.group.members.member(learner).and_then(|member| member.replaces);
        let change = match replaced.filter(|old| self.group.members.member(*old).is_some()) {
            Some(old) => Change::Remove(old),
            None => Change::Promote(learner),
        };
        // A rejected change is proposed again at the next tick.
        if self.node.propose_change(self.next_proposal, &change).is_ok() {
            self.next_proposal += 1;
        }
    }

    /// Starts a flush for a checkpoint request. A flush that is already running began before the request, so the
    /// request waits for the next one.
    pub(super) fn checkpoint(&mut self, ticket: Ticket) {
        let [current, next] = &mut self.group.checkpoint_waiters;
        if self.is_flushing {
            next.push(ticket);
        } else {
            current.push(ticket);
            self.flush();
        }
    }

    /// Replies to the checkpoint requests of the finished flush, and starts another flush if more requests wait.
    pub(super) fn finish_checkpoints(&mut self) {
        let [current, next] = &mut self.group.checkpoint_waiters;
        let done = std::mem::replace(current, std::mem::take(next));
        let has_waiters = !current.is_empty();
        for ticket in done {
            self.reply(ticket, Ok(Done::Nothing));
        }
        if has_waiters {
            self.flush();
        }
    }
}
