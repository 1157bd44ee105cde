//! Unit tests of one member, without disk or network. `tests/journal/node_sim.rs` tests whole groups.

use super::*;
use crate::log::conformance::batch;
use crate::{AppendBatch, HardState, JournalLog, MemLog};
use std::sync::Mutex;
use std::time::Duration;
use types::{ClusterId, ErrorKind};

const ME: MemberId = MemberId(1);
/// A replicated index which means that all members have every entry.
const FULLY_REPLICATED: LogIndex = LogIndex(u64::MAX);

fn at(ms: u64) -> Monotonic {
    Monotonic(Duration::from_millis(ms))
}

fn config(voters: u64) -> NodeConfig {
    NodeConfig {
        tick: Duration::from_millis(10),
        heartbeat_ticks: 2,
        election_ticks: 20,
        lease: Duration::from_millis(150),
        max_entry_bytes: 100,
        max_pending_entries: 8,
        max_pending_bytes: 400,
        max_committed_bytes: 300,
        cache_bytes: 500,
        ..NodeConfig::new(ME, (1..=voters).map(MemberId).collect())
    }
}

fn boot(applied: u64) -> Boot {
    Boot { applied: LogIndex(applied), now: at(0), seed: 1 }
}

/// A member with an in-memory log.
struct Harness {
    node: Node,
    log: MemLog,
    applied: Vec<Committed>,
}

impl Harness {
    fn start(config: NodeConfig, log: MemLog, applied: u64) -> Result<Harness, Error> {
        let node = Node::new(config, log.recovered(), log.reader(), boot(applied))?;
        Ok(Harness { node, log, applied: Vec::new() })
    }

    /// Returns a single-member group that has committed the first entry of its term.
    fn single_member() -> Harness {
        let mut harness = Harness::start(config(1), MemLog::new(ClusterId(1)), 0).expect("a new member starts");
        harness.run_until_idle();
        harness
    }

    fn drain(&mut self) -> Output {
        let output = self.node.drain().expect("the log is intact");
        self.node.check_invariants();
        output
    }

    fn persist(&mut self, batch: &AppendBatch) {
        self.log.append(batch).expect("the batch continues the log");
        self.log.sync().expect("the in-memory log does not fail");
        self.node.persisted(batch.seq);
    }

    fn apply(&mut self, output: &Output) {
        self.applied.extend(output.committed.iter().cloned());
        if let Some(last) = output.committed.last() {
            self.node.advance_applied(last.index);
        }
    }

    /// Processes the member's output until it is idle.
    fn run_until_idle(&mut self) -> Vec<Output> {
        self.try_run_until_idle().expect("the log is intact")
    }

    /// Like `run_until_idle`, but returns the first error.
    fn try_run_until_idle(&mut self) -> Result<Vec<Output>, Error> {
        let mut outputs = Vec::new();
        for _ in 0..1000 {
            let output = self.node.drain()?;
            self.node.check_invariants();
            self.apply(&output);
            if let Some(batch) = &output.append {
                self.persist(batch);
            } else if !output.more {
                outputs.push(output);
                return Ok(outputs);
            }
            outputs.push(output);
        }
        panic!("the member never became idle");
    }

    fn propose(&mut self, ticket: u64, payload: &'static str) -> Result<(), Refused> {
        self.node.propose(ticket, &Bytes::from_static(payload.as_bytes()))
    }
}

/// Returns a log with the committed entries `1..=last`, all of term 1.
fn long_log(last: u64, bytes: usize) -> MemLog {
    let mut log = MemLog::new(ClusterId(1));
    let payload = vec![7; bytes];
    let entries: Vec<_> = (1..=last).map(|index| (index, 1, &payload[..])).collect();
    log.append(&batch(1, None, &entries, last)).expect("the append succeeds");
    log.sync().expect("the in-memory log does not fail");
    log
}

#[test]
fn single_member_leads_immediately_and_reports_when_established() {
    let mut harness = Harness::start(config(1), MemLog::new(ClusterId(1)), 0).expect("a new member starts");
    let first = harness.drain();
    let role = first.role.expect("the role changed");
    assert_eq!((role.role, role.term, role.leader), (Role::Leader, Term(1), Some(ME)));
    let opening = first.append.expect("a batch holds the vote and the term's first entry");
    assert_eq!(opening.hard_state, HardState { term: Term(1), vote: Some(ME), commit: LogIndex(0) });
    assert!(opening.entries[0].payload.is_empty());
    assert_eq!((harness.node.established(), harness.node.lease_valid(at(0))), (None, false));
    harness.persist(&opening);
    let output = harness.drain();
    assert_eq!(output.committed.len(), 1);
    assert_eq!(harness.node.established(), Some(LogIndex(1)));
    assert!(!harness.node.lease_valid(at(0)), "the term's first entry is not applied yet");
    harness.apply(&output);
    assert!(harness.node.lease_valid(at(1_000_000)), "a single member needs no heartbeats");
}

#[test]
fn entries_commit_in_order_and_only_after_they_are_persisted() {
    let mut harness = Harness::single_member();
    harness.propose(70, "a").unwrap();
    harness.propose(71, "b").unwrap();
    let output = harness.drain();
    assert!(output.committed.is_empty());
    let batch = output.append.expect("a batch holds both entries");
    assert_eq!(batch.entries.len(), 2);
    assert!(harness.drain().append.is_none(), "one batch at a time");
    harness.persist(&batch);
    let committed = harness.drain().committed;
    let actual: Vec<_> = committed.iter().map(|entry| (entry.index.0, entry.ticket, &entry.payload[..])).collect();
    assert_eq!(actual, [(2, Some(70), &b"a"[..]), (3, Some(71), b"b")]);
}

#[test]
fn proposals_during_a_write_join_the_next_batch() {
    let mut harness = Harness::single_member();
    harness.propose(1, "first").unwrap();
    let first = harness.drain().append.expect("a batch");
    for ticket in 2..=6 {
        harness.propose(ticket, "later").unwrap();
        assert!(harness.drain().append.is_none());
    }
    harness.persist(&first);
    let second = harness.drain().append.expect("the next batch");
    assert_eq!(second.entries.len(), 5);
    assert_eq!(second.seq.0, first.seq.0 + 1);
    assert_eq!(second.hard_state.commit, LogIndex(2), "the batch stores the commit index");
    harness.persist(&second);
    let last = harness.run_until_idle();
    assert!(last.iter().all(|output| output.append.is_none()), "a new commit index alone causes no write");
}

#[test]
fn invalid_or_excess_proposals_are_rejected() {
    let mut harness = Harness::single_member();
    let long = Bytes::from(vec![0; 101]);
    let refused = harness.node.propose(1, &long).expect_err("too big");
    assert_eq!(refused, Refused::TooBig { bytes: 101, max_bytes: 100 });
    assert_eq!(harness.propose(1, "").expect_err("empty").kind(), ErrorKind::Invalid);
    let full = (0..20).find_map(|ticket| harness.propose(ticket, "x").err()).expect("the limit is reached");
    assert_eq!((full.kind(), full), (ErrorKind::Busy, Refused::Full { entries: 8, bytes: 8 }));
    harness.run_until_idle();
    harness.propose(9, "x").expect("committing frees capacity");

    let mut follower = Harness::start(config(3), MemLog::new(ClusterId(1)), 0).expect("a new member starts");
    let refused = follower.propose(1, "x").expect_err("no leader");
    assert_eq!(refused.to_string(), "this master is not the leader; no leader is known yet");
    assert_eq!(follower.node.read_index(1), Err(Refused::NotLeader { leader: None }));
}

#[test]
fn pending_bytes_are_bounded() {
    let mut harness = Harness::single_member();
    let large = Bytes::from(vec![0; 90]);
    let refused = (0..8).find_map(|ticket| harness.node.propose(ticket, &large).err()).expect("the limit is reached");
    assert_eq!(refused, Refused::Full { entries: 4, bytes: 360 });
}

#[test]
fn reads_wait_for_the_first_entry_of_the_term_and_share_rounds() {
    let mut harness = Harness::start(config(1), MemLog::new(ClusterId(1)), 0).expect("a new member starts");
    harness.node.read_index(5).expect("the member is the leader");
    harness.node.read_index(6).expect("the member is the leader");
    let opening = harness.drain();
    assert!(opening.reads.is_empty());
    harness.persist(&opening.append.expect("a batch holds the term's first entry"));
    let reads: Vec<_> = harness.run_until_idle().into_iter().flat_map(|output| output.reads).collect();
    assert_eq!(reads, [(5, LogIndex(1)), (6, LogIndex(1))]);
}

#[test]
fn restart_replays_in_bounded_chunks() {
    /// A reader that counts its calls and panics on large reads.
    struct LimitedReader(Arc<dyn LogReader>, Mutex<usize>);
    impl LogReader for LimitedReader {
        fn read(&self, from: LogIndex, to: LogIndex, max_bytes: usize) -> Result<Vec<LogEntry>, Error> {
            assert!(max_bytes <= 300, "requested {max_bytes} bytes in one read");
            *self.1.lock().unwrap() += 1;
            self.0.read(from, to, max_bytes)
        }
    }
    let log = long_log(200, 50);
    let reader = Arc::new(LimitedReader(log.reader(), Mutex::new(0)));
    let node = Node::new(config(1), log.recovered(), reader.clone(), boot(40)).expect("the log is intact");
    let mut harness = Harness { node, log, applied: Vec::new() };
    let outputs = harness.run_until_idle();
    assert!(outputs.iter().all(|output| output.committed.len() <= 7), "at most 300 bytes per drain");
    let indexes: Vec<_> = harness.applied.iter().map(|entry| entry.index.0).collect();
    assert_eq!(indexes, (41..=201).collect::<Vec<_>>(), "each unapplied entry is applied once, in order");
    assert!(*reader.1.lock().unwrap() >= 160 / 7);
    assert_eq!(harness.node.established(), Some(LogIndex(201)));
}

#[test]
fn applied_index_outside_the_log_is_rejected() {
    let mut log = long_log(20, 10);
    log.purge_below(LogIndex(11)).expect("the in-memory log does not fail");
    let start = |applied| Node::new(config(1), log.recovered(), log.reader(), boot(applied)).err();
    assert!(start(10).is_none() && start(15).is_none() && start(20).is_none());
    let below = start(9).expect("the applied index is before the log");
    assert!(matches!(below, Error::AppliedBelowLog { applied: LogIndex(9), first: LogIndex(11) }));
    assert!(below.to_string().contains("has applied log-9, but the journal begins at log-11"), "{below}");
    let beyond = start(21).expect("the applied index is after the log");
    assert!(beyond.to_string().contains("committed entries are missing from the journal"), "{beyond}");
    assert_eq!(beyond.kind(), ErrorKind::Corrupt);
}

#[test]
fn compaction_stays_below_the_flushed_index_and_the_snapshot() {
    let mut harness = Harness::single_member();
    for ticket in 0..30 {
        harness.propose(ticket, "entry").unwrap();
        harness.run_until_idle();
    }
    assert_eq!(harness.node.compact(LogIndex(20), FULLY_REPLICATED), None, "there is no snapshot");
    harness.node.set_snapshot(SnapshotMark { index: LogIndex(10), term: Term(1) });
    assert_eq!(harness.node.compact(LogIndex(20), FULLY_REPLICATED), Some(LogIndex(11)));
    assert_eq!(harness.node.compact(LogIndex(20), FULLY_REPLICATED), None, "the first index did not advance");
    harness.node.set_snapshot(SnapshotMark { index: LogIndex(25), term: Term(1) });
    assert_eq!(harness.node.compact(LogIndex(20), FULLY_REPLICATED), Some(LogIndex(21)));
    harness.log.purge_below(LogIndex(21)).expect("the in-memory log does not fail");
    harness.propose(99, "after").unwrap();
    harness.run_until_idle();
    assert_eq!(harness.applied.last().and_then(|entry| entry.ticket), Some(99));
    let restarted = Harness::start(config(1), harness.log, 22).expect("applied above the start of the log");
    assert_eq!(restarted.node.applied(), LogIndex(22));
}

#[test]
fn log_read_error_is_returned_from_drain() {
    struct FailingReader;
    impl LogReader for FailingReader {
        fn read(&self, index: LogIndex, _: LogIndex, _: usize) -> Result<Vec<LogEntry>, Error> {
            Err(Error::Purged { index, first: LogIndex(9) })
        }
    }
    let log = long_log(5, 10);
    let mut node =
        Node::new(config(1), log.recovered(), Arc::new(FailingReader), boot(0)).expect("nothing is read yet");
    assert!(matches!(node.drain(), Err(Error::Purged { .. })));
}

/// Ticks the member from `from_ms` to `to_ms` in steps of `step_ms`, and returns whether it sent any message.
fn campaigns_within(harness: &mut Harness, from_ms: u64, to_ms: u64, step_ms: usize) -> bool {
    (from_ms..=to_ms).step_by(step_ms).any(|ms| {
        harness.node.tick(at(ms));
        !harness.drain().messages.is_empty()
    })
}

#[test]
fn ticks_never_run_ahead_of_the_clock() {
    let mut often = Harness::start(config(3), MemLog::new(ClusterId(1)), 0).expect("a new member starts");
    assert!(
        !campaigns_within(&mut often, 0, 199, 1),
        "twenty 10 ms ticks have not elapsed, however often tick is called"
    );
    assert!(campaigns_within(&mut often, 200, 400, 1));
    let mut rarely = Harness::start(config(3), MemLog::new(ClusterId(1)), 0).expect("a new member starts");
    rarely.node.tick(at(199));
    rarely.node.tick(at(100));
    assert!(rarely.drain().messages.is_empty());
    assert!(campaigns_within(&mut rarely, 1_000_000, 1_000_200, 200), "a long pause counts as elapsed time");
}

/// Encodes a message from member 2 at `term`.
fn from_member_two(kind: MessageType, term: u64, context: &[u8]) -> Bytes {
    let mut message = Message { to: 1, from: 2, term, index: 9, log_term: term, ..Message::default() };
    message.set_msg_type(kind);
    message.context = context.to_vec();
    wire::encode(&message)
}

#[test]
fn restarted_member_does_not_vote_or_campaign_for_one_lease() {
    let vote_request = from_member_two(MessageType::MsgRequestVote, 2, b"");
    let timeout_now = from_member_two(MessageType::MsgTimeoutNow, 1, b"");
    let mut harness = Harness::start(config(3), long_log(3, 10), 3).expect("the member restarts");
    for (ms, message) in [(0, &vote_request), (164, &vote_request), (164, &timeout_now)] {
        harness.node.step(at(ms), message).expect("the message is valid");
        assert!(harness.run_until_idle().iter().all(|output| output.messages.is_empty()), "silent at {ms} ms");
        assert_eq!(harness.node.term(), Term(1));
    }
    harness.node.step(at(165), &vote_request).expect("the message is valid");
    let votes: usize = harness.run_until_idle().iter().map(|output| output.messages.len()).sum();
    assert_eq!((votes, harness.node.term()), (1, Term(2)), "the 150 ms lease plus 10% has elapsed");

    let mut new_member = Harness::start(config(3), MemLog::new(ClusterId(1)), 0).expect("a new member starts");
    new_member.node.step(at(0), &vote_request).expect("the message is valid");
    assert_eq!(new_member.node.term(), Term(2), "a new member has made no lease promise");
}

#[test]
fn vote_is_sent_only_after_it_is_persisted() {
    let mut harness = Harness::start(config(3), MemLog::new(ClusterId(1)), 0).expect("a new member starts");
    harness.node.step(at(0), &from_member_two(MessageType::MsgRequestVote, 2, b"")).expect("the message is valid");
    let output = harness.drain();
    assert!(output.messages.is_empty());
    let batch = output.append.expect("a batch holds the vote");
    assert_eq!(batch.hard_state, HardState { term: Term(2), vote: Some(MemberId(2)), commit: LogIndex(0) });
    harness.persist(&batch);
    assert_eq!(harness.drain().messages.len(), 1);
}

/// The lease promise outlasts term changes: a stray message with a higher term must not release the vote.
#[test]
fn lease_promise_holds_in_a_newer_term() {
    let mut harness = Harness::start(config(3), MemLog::new(ClusterId(1)), 0).expect("a new member starts");
    harness.node.step(at(100), &from_member_two(MessageType::MsgHeartbeat, 1, &[0; 8])).expect("the message is valid");
    harness.run_until_idle();
    harness.node.step(at(110), &from_member_two(MessageType::MsgAppendResponse, 2, b"")).expect("the message is valid");
    assert_eq!((harness.node.term(), harness.node.leader()), (Term(2), None));
    let mut voted = |ms, context: &[u8]| {
        harness
            .node
            .step(at(ms), &from_member_two(MessageType::MsgRequestVote, 2, context))
            .expect("the message is valid");
        harness.run_until_idle().iter().any(|output| !output.messages.is_empty())
    };
    assert!(!voted(264, b""));
    assert!(voted(264, CAMPAIGN_TRANSFER), "a leadership transfer overrides the promise");
}

#[test]
fn heartbeat_committing_beyond_the_log_is_fatal() {
    let mut harness = Harness::start(config(3), long_log(3, 10), 3).expect("the member restarts");
    let mut heartbeat = Message { to: 1, from: 2, term: 5, commit: 9, context: vec![0; 8], ..Message::default() };
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    let error = harness.node.step(at(0), &wire::encode(&heartbeat)).expect_err("the member's disk lost entries");
    assert!(error.is_fatal() && error.to_string().contains("its journal ends at log-3"), "{error}");
}

/// Returns member 1 as the leader of a log of 300 entries, elected with the vote of member 2.
fn leader_of_three() -> Harness {
    leader_with_log(300, 10)
}

/// Returns a leader of three whose log has `last` applied entries of `bytes` bytes each.
fn leader_with_log(last: u64, bytes: usize) -> Harness {
    let mut harness = Harness::start(config(3), long_log(last, bytes), last).expect("the member restarts");
    (0..=600).step_by(10).for_each(|ms| {
        harness.node.tick(at(ms));
        harness.run_until_idle();
    });
    for kind in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
        harness.node.step(at(600), &from_member_two(kind, 2, b"")).expect("the message is valid");
        harness.run_until_idle();
    }
    assert_eq!((harness.node.role(), harness.node.term()), (Role::Leader, Term(2)));
    harness
}

#[test]
fn a_member_that_only_asks_for_votes_is_not_active() {
    let mut harness = leader_of_three();
    assert!(harness.node.followers()[0].active);
    let request = from_member_two(MessageType::MsgRequestPreVote, 3, b"");
    harness.node.step(at(900), &request).expect("the message is valid");
    assert!(!harness.node.followers()[0].active);
}

#[test]
fn a_restarted_member_whose_responses_are_delayed_is_catching_up_only_if_it_lags() {
    let three = MemberId(3);
    for (last, is_lagging) in [(5, true), (300, false)] {
        let mut leader = leader_of_three();
        let own_config = NodeConfig { id: three, ..config(3) };
        let mut follower = Harness::start(own_config, long_log(last, 10), last).expect("the member restarts");
        for ms in (610..=700).step_by(10) {
            leader.node.tick(at(ms));
            let messages = leader.run_until_idle().into_iter().flat_map(|output| output.messages);
            for message in messages.filter(|message| message.to == three) {
                follower.node.step(at(ms), &message.bytes).expect("the message is valid");
                follower.run_until_idle();
            }
        }
        assert_eq!(follower.node.leader(), Some(ME));
        assert_eq!(follower.node.is_catching_up(), is_lagging, "with {last} of 300 entries");
    }
}

/// Without the filter, raft-rs would probe from entry 101 again, find it purged, and stop replicating to member 2.
#[test]
fn delayed_rejection_does_not_stall_replication() {
    let response = |index, reject, hint| {
        let mut message = Message { to: 1, from: 2, term: 2, index, reject, reject_hint: hint, ..Message::default() };
        message.log_term = u64::from(reject);
        message.set_msg_type(MessageType::MsgAppendResponse);
        wire::encode(&message)
    };
    let mut harness = leader_of_three();
    let late = response(300, true, 100);
    for message in [&late, &response(300, false, 0)] {
        harness.node.step(at(600), message).expect("the message is valid");
        assert!(harness.run_until_idle().iter().any(|output| !output.messages.is_empty()));
    }
    harness.node.unreachable(MemberId(2));
    harness.node.raft.mut_store().drop_below(250);
    harness.node.step(at(610), &late).expect("the message is valid");
    harness.propose(1, "more").expect("the member is the leader");
    let outputs = harness.run_until_idle();
    assert!(
        outputs.iter().all(|output| output.snapshots_wanted.is_empty()),
        "the log has every entry that the follower lacks"
    );
}

/// After a failed campaign, a member can be in a later term than its leader. The leader must react to that term even if
/// its log is purged, or the member never receives entries again.
#[test]
fn later_term_makes_the_leader_step_down_even_after_a_purge() {
    let mut harness = leader_of_three();
    harness.acknowledge_all();
    harness.node.raft.mut_store().drop_below(250);
    let mut later = Message { to: 1, from: 3, term: 3, ..Message::default() };
    later.set_msg_type(MessageType::MsgAppendResponse);
    harness.node.step(at(610), &wire::encode(&later)).expect("the message is valid");
    assert_eq!((harness.node.role(), harness.node.term()), (Role::Follower, Term(3)));
}

/// Otherwise the leader would have no lease indefinitely, and work that needs one, such as under-store operations,
/// would never run.
#[test]
fn leader_steps_down_after_a_failed_transfer() {
    let mut harness = leader_of_three();
    let run_heartbeats = |harness: &mut Harness, from_ms: usize, to_ms: usize| {
        for ms in (from_ms..to_ms).step_by(10) {
            let now = at(u64::try_from(ms).expect("the value is small"));
            harness.node.tick(now);
            let heartbeat = from_member_two(MessageType::MsgHeartbeatResponse, 2, &[0; 8]);
            harness.node.step(now, &heartbeat).expect("the message is valid");
            harness.run_until_idle();
        }
    };
    run_heartbeats(&mut harness, 610, 1_500);
    assert_eq!(harness.node.role(), Role::Leader, "a follower acknowledges the heartbeats");
    harness.node.transfer_leadership(MemberId(3)).expect("the member is the leader");
    harness.run_until_idle();
    run_heartbeats(&mut harness, 1_500, 1_600);
    assert_eq!(harness.node.role(), Role::Leader, "the transfer has not timed out yet");
    run_heartbeats(&mut harness, 1_600, 2_000);
    assert_ne!(harness.node.role(), Role::Leader);
    assert!(harness.node.propose(1, &Bytes::from_static(b"x")).is_err());
}

#[test]
fn messages_with_an_invalid_sender_or_recipient_are_rejected() {
    let mut harness = Harness::start(config(3), MemLog::new(ClusterId(1)), 0).expect("a new member starts");
    for (from, to) in [(0, 1), (2, 3), (1, 1)] {
        let mut message = Message { to, from, term: 1, ..Message::default() };
        message.set_msg_type(MessageType::MsgAppendResponse);
        let error = harness.node.step(at(0), &wire::encode(&message)).expect_err("the sender or recipient is invalid");
        assert!(!error.is_fatal() && error.kind() == ErrorKind::Invalid, "{error}");
    }
}

#[test]
fn invalid_settings_are_rejected() {
    let lease = |ms| NodeConfig { lease: Duration::from_millis(ms), ..config(3) };
    let cases = [
        (lease(180), "the minimum election timeout"),
        (lease(39), "outlast two heartbeats"),
        (NodeConfig::new(ME, vec![MemberId(2)]), "not among the members"),
        (NodeConfig::new(ME, Vec::new()), "must be 1 to 7 members"),
        (NodeConfig { max_pending_bytes: 99, ..config(1) }, "at least one entry"),
    ];
    for (config, expected) in cases {
        let error = Harness::start(config, MemLog::new(ClusterId(1)), 0).err().expect("refused");
        assert!(error.to_string().contains(expected), "{error}");
    }
    for members in [1, 3] {
        NodeConfig::new(ME, (1..=members).map(MemberId).collect()).check().expect("the defaults are valid");
    }
}

impl Harness {
    /// Makes member 2 acknowledge the whole log.
    fn acknowledge_all(&mut self) {
        let mut message = Message { to: 1, from: 2, term: 2, index: self.node.last_index().0, ..Message::default() };
        message.set_msg_type(MessageType::MsgAppendResponse);
        self.node.step(at(600), &wire::encode(&message)).expect("the message is valid");
        self.run_until_idle();
    }
}

#[test]
fn membership_changes_take_effect_at_commit_one_at_a_time() {
    let mut harness = leader_of_three();
    let add = |address: &str| Change::AddLearner { address: address.to_owned(), replaces: None };
    assert_eq!(
        harness.node.propose_change(1, &add("d:1")),
        Err(Refused::Changing),
        "the term's first entry is not applied yet"
    );
    harness.acknowledge_all();
    harness.node.propose_change(1, &add("d:1")).expect("the member is the leader");
    harness.run_until_idle();
    assert_eq!(harness.node.propose_change(2, &add("e:1")), Err(Refused::Changing));
    assert!(harness.node.members().learners().next().is_none(), "not committed");
    harness.acknowledge_all();
    assert_eq!(harness.node.members().learners().collect::<Vec<_>>(), [MemberId(4)]);
    let last = harness.applied.last().expect("the change was applied");
    assert_eq!((last.ticket, last.members.as_ref()), (Some(1), Some(harness.node.members())));
    let error = harness.node.propose_change(2, &Change::Remove(ME)).expect_err("the leader cannot remove itself");
    assert!(error.to_string().contains("transfer leadership first"), "{error}");
    harness.node.propose_change(2, &Change::Promote(MemberId(4))).expect("member 4 is a learner");
}

#[test]
fn unapplied_membership_change_is_replayed_after_a_restart() {
    let mut harness = leader_of_three();
    harness.acknowledge_all();
    let before = harness.node.applied();
    harness.node.propose_change(1, &Change::Remove(MemberId(3))).expect("the member is the leader");
    harness.run_until_idle();
    harness.acknowledge_all();
    harness.propose(2, "the commit of the change goes with it").expect("the member is the leader");
    harness.run_until_idle();
    let recovered = harness.log.recovered();
    assert_eq!(recovered.changes, [LogIndex(before.0 + 1)]);
    let mut restarted = Harness::start(config(3), harness.log, before.0).expect("the applied index is within the log");
    assert!(restarted.node.members().is_voter(MemberId(3)));
    restarted.run_until_idle();
    assert!(!restarted.node.members().is_voter(MemberId(3)));
}

/// If all members lost power right after a change and forgot that it was committed, they could wait forever for the
/// vote of the removed member.
#[test]
fn commit_of_a_membership_change_is_persisted_immediately() {
    let mut harness = leader_of_three();
    harness.acknowledge_all();
    harness.node.propose_change(1, &Change::Remove(MemberId(3))).expect("the member is the leader");
    harness.run_until_idle();
    harness.acknowledge_all();
    let changed = harness.applied.last().expect("the change was applied").index;
    assert_eq!(harness.log.recovered().hard_state.commit, changed);
}

#[test]
fn member_behind_the_log_start_is_offered_a_snapshot() {
    let mut harness = leader_of_three();
    harness.node.raft.mut_store().drop_below(250);
    let mut rejection =
        Message { to: 1, from: 2, term: 2, index: 300, reject: true, reject_hint: 100, ..Message::default() };
    rejection.set_msg_type(MessageType::MsgAppendResponse);
    rejection.log_term = 1;
    harness.node.step(at(600), &wire::encode(&rejection)).expect("the message is valid");
    let mut offers = |ms| {
        harness.node.tick(at(ms));
        let mut heartbeat = Message { to: 1, from: 2, term: 2, context: vec![0; 8], ..Message::default() };
        heartbeat.set_msg_type(MessageType::MsgHeartbeatResponse);
        harness.node.step(at(ms), &wire::encode(&heartbeat)).expect("the message is valid");
        let messages = harness.run_until_idle().into_iter().flat_map(|output| output.messages);
        let snapshots = messages.filter(|message| message.to == MemberId(2));
        let decoded = snapshots.map(|message| wire::decode(&message.bytes).expect("the encoding is valid"));
        decoded.filter(|message| message.get_msg_type() == MessageType::MsgSnapshot).collect::<Vec<_>>()
    };
    let first = offers(600);
    let mark = first.first().expect("the follower's next entry is purged").get_snapshot().get_metadata();
    assert_eq!((mark.index, mark.term), (300, 1), "the snapshot is at the applied index from startup");
    assert!(offers(700).is_empty(), "the offer is not repeated immediately");
    // The recipient passes the offer to its driver.
    let (log, two) = (MemLog::new(ClusterId(1)), NodeConfig { id: MemberId(2), ..config(3) });
    let mut other = Node::new(two, log.recovered(), log.reader(), boot(0)).expect("a new member starts");
    other.step(at(0), &wire::encode(&first[0])).expect("the message is valid");
    let offer = other.drain().expect("the drain succeeds").snapshot_offered.expect("the driver receives the offer");
    assert_eq!((offer.from, offer.mark.index), (ME, LogIndex(300)));
}

#[test]
fn sole_voter_with_unapplied_changes_does_not_campaign_immediately() {
    let mut log = MemLog::new(ClusterId(1));
    let mut first = batch(1, None, &[(1, 1, b""), (2, 1, b"change")], 2);
    first.entries[1].kind = crate::EntryKind::Change;
    first.entries[1].payload = Change::AddLearner { address: "b:1".to_owned(), replaces: None }.encode().into();
    log.append(&first).and_then(|()| log.sync()).expect("the in-memory log does not fail");
    let mut harness = Harness::start(config(1), log, 1).expect("the applied index is within the log");
    assert_eq!(harness.node.role(), Role::Follower, "an unapplied change may have added a voter");
    harness.run_until_idle();
    assert_eq!(harness.node.members().learners().count(), 1);
    (0..=600).step_by(10).for_each(|ms| {
        harness.node.tick(at(ms));
        harness.run_until_idle();
    });
    assert_eq!(harness.node.role(), Role::Leader, "the applied change added no voter");
}

/// Encodes messages as fuzz input, each prefixed with a two-byte length.
fn encode_sequence(messages: &[Message]) -> Vec<u8> {
    let mut out = Vec::new();
    for message in messages {
        let bytes = wire::encode(message);
        out.extend_from_slice(&u16::try_from(bytes.len()).expect("the message length fits u16").to_le_bytes());
        out.extend_from_slice(&bytes);
    }
    out
}

fn for_each_message(mut bytes: &[u8], mut feed: impl FnMut(&[u8]) -> Result<(), Error>) {
    while let Some((length, rest)) = bytes.split_first_chunk::<2>() {
        let (message, rest) = rest.split_at(usize::from(u16::from_le_bytes(*length)).min(rest.len()));
        match feed(message) {
            Ok(()) | Err(Error::BadMessage { .. }) => bytes = rest,
            // A real member would stop here.
            Err(_) => return,
        }
    }
}

fn message_from_two(kind: MessageType, fields: Message) -> Message {
    let mut message = Message { to: 1, from: 2, ..fields };
    message.set_msg_type(kind);
    message
}

fn entry(index: u64, term: u64) -> Entry {
    Entry { index, term, data: b"x".to_vec(), ..Entry::default() }
}

/// In any state, a member accepts or rejects any message without violating its invariants.
#[test]
fn fuzz_steps_of_a_member() {
    use MessageType::*;
    let none = Message::default;
    let heartbeat = |term, commit| message_from_two(MsgHeartbeat, Message { term, commit, ..none() });
    let append = |term, index, log_term, terms: &[u64], commit| {
        let entries = terms.iter().zip(index + 1..).map(|(term, index)| entry(index, *term)).collect();
        message_from_two(MsgAppend, Message { term, index, log_term, commit, entries, ..none() })
    };
    let response = |term, index| message_from_two(MsgAppendResponse, Message { term, index, ..none() });
    let rejection =
        message_from_two(MsgAppendResponse, Message { term: 2, index: 3, reject: true, reject_hint: 1, ..none() });
    let campaign_message = |kind, term| message_from_two(kind, Message { term, index: 9, log_term: term, ..none() });
    let samples = [
        encode_sequence(&[heartbeat(3, 0), append(3, 3, 1, &[3, 3], 3), append(3, 5, 3, &[3], 5), heartbeat(3, 6)]),
        encode_sequence(&[append(3, 3, 1, &[3, 3], 4), append(4, 4, 3, &[4], 4), append(4, 5, 4, &[4, 4], 6)]),
        encode_sequence(&[
            campaign_message(MsgRequestPreVote, 4),
            campaign_message(MsgRequestVote, 4),
            append(4, 3, 1, &[4], 4),
        ]),
        encode_sequence(&[
            response(2, 4),
            response(2, 5),
            rejection,
            message_from_two(MsgHeartbeatResponse, Message { term: 2, ..none() }),
        ]),
        encode_sequence(&[
            append(3, 3, 1, &[3], 4),
            campaign_message(MsgTimeoutNow, 3),
            campaign_message(MsgRequestVoteResponse, 4),
            response(4, 5),
        ]),
    ];
    testkit::fuzz::fuzz("steps_of_a_member", &samples, |bytes| {
        let follower = Harness::start(config(3), long_log(3, 4), 0).expect("the member restarts");
        for mut harness in [follower, leader_with_log(3, 4)] {
            let mut now = 1000;
            harness.node.tick(at(now));
            harness.run_until_idle();
            for_each_message(bytes, |message| {
                now += 50;
                harness.node.step(at(now), message)?;
                harness.node.tick(at(now));
                // Interleave the leader's own proposals.
                let _ = harness.propose(now, "p");
                // A committed entry may be a change that this release cannot decode, which stops the member.
                harness.try_run_until_idle().map(drop)
            });
        }
    });
}
