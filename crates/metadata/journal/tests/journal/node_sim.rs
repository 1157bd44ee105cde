//! Simulates a group of three to five members on one thread, with virtual time, clock drift, a lossy network, disk
//! crashes, pauses and membership changes. Logs are short, so that a member that falls behind needs a snapshot.
//!
//! Every step checks that each term has one leader; that no committed entry is lost, changed or reordered; that at most
//! one member holds a lease, and has applied all acknowledged entries; and that a read index covers all entries
//! acknowledged before the read was requested. At the end the faults stop and the group must recover. A run is fully
//! determined by its seed.

use bytes::Bytes;
use journal::disk::SimDisk;
use journal::{
    AppendBatch, BatchSeq, Boot, Change, Committed, JournalLog, MemberId, Membership, Node, NodeConfig, Output,
    ResetPoint, Role, SegmentLog, SegmentOptions, SnapshotMark,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;
use types::{ClusterId, Entropy, LogIndex, Monotonic, SeededRng, Term};

/// The initial size of the group. `MAX_MEMBERS` is the size to which it can grow.
const INITIAL_MEMBERS: u64 = 3;
const MAX_MEMBERS: usize = 5;
/// The number of entries retained for lagging members.
const RETAINED_ENTRIES: u64 = 60;
const OPTIONS: SegmentOptions = SegmentOptions { segment_bytes: 16 << 10 };
const STEP_US: u64 = 1000;

/// An FNV-1a hash of all output of the members.
struct Digest(u64);
impl std::fmt::Write for Digest {
    fn write_str(&mut self, text: &str) -> std::fmt::Result {
        for byte in text.bytes() {
            self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0100_0000_01B3);
        }
        Ok(())
    }
}

/// A state machine that is durable up to its last flush.
#[derive(Clone, Default)]
struct Store {
    applied: Vec<(Term, Bytes)>,
    flushed: usize,
    /// Each membership, with the number of applied entries at which it took effect.
    members: Vec<(usize, Membership)>,
}

impl Store {
    fn members(&self) -> Membership {
        let founders = (1..=INITIAL_MEMBERS).map(|id| (MemberId(id), format!("m{id}")));
        self.members.last().map_or_else(|| Membership::founding(founders), |(_, members)| members.clone())
    }

    /// Discards unflushed state.
    fn crash(&mut self) {
        self.applied.truncate(self.flushed);
        self.members.retain(|(from, _)| *from <= self.flushed);
    }
}

struct SimMember {
    id: MemberId,
    disk: SimDisk,
    running: Option<(Node, SegmentLog<SimDisk>)>,
    store: Store,
    /// The clock's drift, in parts per thousand.
    drift: i64,
    paused_until_us: u64,
    /// The outstanding batch, and the time in microseconds at which its sync completes.
    writing: Option<(BatchSeq, u64)>,
    restart_at_us: u64,
    /// The source of the snapshot that is being fetched, and its arrival time in microseconds.
    fetching: Option<(MemberId, u64)>,
}

/// The results that clients have observed, and statistics of the run.
#[derive(Default)]
struct History {
    committed: Vec<(Term, Bytes)>,
    acked: u64,
    leaders: BTreeMap<u64, MemberId>,
    reads: BTreeMap<u64, u64>,
    reads_completed: u64,
    lease_ms: u64,
    transfers: u64,
    snapshots: u64,
    changes: u64,
}

struct Simulation {
    members: Vec<SimMember>,
    now_us: u64,
    rng: SeededRng,
    /// Set only by the determinism test, because formatting all output dominates the run time.
    digest: Option<Digest>,
    /// Messages in flight. The key is the arrival time and a tie-breaker; the value is the recipient and the bytes.
    network: BTreeMap<(u64, u64), (MemberId, Bytes)>,
    sent: u64,
    broken_links: BTreeSet<(MemberId, MemberId)>,
    faults: bool,
    history: History,
    next_ticket: u64,
    next_read: u64,
}

fn config(id: MemberId, members: Membership) -> NodeConfig {
    NodeConfig {
        tick: Duration::from_millis(10),
        heartbeat_ticks: 2,
        election_ticks: 20,
        lease: Duration::from_millis(150),
        max_entry_bytes: 2000,
        max_pending_entries: 200,
        max_pending_bytes: 100_000,
        max_committed_bytes: 3000,
        cache_bytes: 4000,
        retained_entries: RETAINED_ENTRIES,
        members,
        ..NodeConfig::new(id, vec![id])
    }
}

fn dir() -> &'static Path {
    Path::new("/journal")
}

impl SimMember {
    fn new(id: u64, rng: &SeededRng) -> SimMember {
        let disk = SimDisk::new();
        SegmentLog::format(&disk, dir(), ClusterId(1), OPTIONS, false).expect("formatting succeeds");
        let drift = i64::try_from(rng.below(81)).unwrap() - 40;
        SimMember {
            id: MemberId(id),
            disk,
            running: None,
            store: Store::default(),
            drift,
            paused_until_us: 0,
            writing: None,
            restart_at_us: 0,
            fetching: None,
        }
    }

    /// Returns the member's local time, including its drift.
    fn clock(&self, now_us: u64) -> Monotonic {
        let now = i64::try_from(now_us).unwrap();
        Monotonic(Duration::from_micros(u64::try_from(now + now * self.drift / 1000).unwrap()))
    }

    fn start(&mut self, now_us: u64, seed: u64) {
        let (log, recovered) = SegmentLog::open(self.disk.clone(), dir(), Some(ClusterId(1)), OPTIONS)
            .unwrap_or_else(|error| panic!("{} cannot start: {error}", self.id));
        let applied = LogIndex(u64::try_from(self.store.applied.len()).unwrap());
        let boot = Boot { applied, now: self.clock(now_us), seed };
        let node = Node::new(config(self.id, self.store.members()), recovered, log.reader(), boot)
            .unwrap_or_else(|error| panic!("{} cannot start: {error}", self.id));
        self.running = Some((node, log));
    }

    fn crash(&mut self, seed: u64) {
        self.running = None;
        self.writing = None;
        self.fetching = None;
        self.store.crash();
        self.disk.crash(seed);
    }

    /// Replaces the state with a snapshot and restarts, as a master does when it starts with a completely fetched
    /// snapshot.
    fn install(&mut self, snapshot: Store, now_us: u64, seed: u64) {
        (self.running, self.writing) = (None, None);
        let applied = &snapshot.applied;
        let (after, after_term) =
            (LogIndex(u64::try_from(applied.len()).unwrap()), applied.last().expect("the snapshot is not empty").0);
        self.store = snapshot;
        let (log, recovered) =
            SegmentLog::open(self.disk.clone(), dir(), Some(ClusterId(1)), OPTIONS).expect("the log is intact");
        let generation = log.next_generation();
        drop(log);
        if recovered.last() < after || recovered.terms.term(after) != Some(after_term) {
            let hard_state = recovered.hard_state;
            let start = ResetPoint { after, after_term, hard_state, generation };
            SegmentLog::reset(&self.disk, dir(), ClusterId(1), OPTIONS, start).expect("the disk is healthy");
        }
        // The snapshot may show that this member was removed.
        if !self.store.members().was_removed(self.id) {
            self.start(now_us, seed);
        }
    }

    fn active(&self, now_us: u64) -> bool {
        self.running.is_some() && self.paused_until_us <= now_us
    }

    fn node(&mut self) -> Option<&mut Node> {
        self.running.as_mut().map(|(node, _)| node)
    }
}

impl Simulation {
    fn new(seed: u64) -> Simulation {
        let rng = SeededRng::new(seed);
        let members = (1..=INITIAL_MEMBERS).map(|id| SimMember::new(id, &rng)).collect();
        Simulation {
            members,
            now_us: 1_000_000,
            rng,
            digest: None,
            network: BTreeMap::new(),
            sent: 0,
            broken_links: BTreeSet::new(),
            faults: true,
            history: History::default(),
            next_ticket: 1,
            next_read: 1,
        }
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms {
            self.now_us += STEP_US;
            if self.faults {
                self.inject_faults();
            }
            self.deliver();
            for member_index in 0..self.members.len() {
                self.step_member(member_index);
            }
            self.check();
        }
    }

    // --- faults ---

    fn inject_faults(&mut self) {
        let count = u64::try_from(self.members.len()).unwrap();
        let victim = usize::try_from(self.rng.below(count)).unwrap();
        if self.rng.once_in(3000) && self.members[victim].running.is_some() {
            let seed = self.rng.next_u64();
            self.members[victim].crash(seed);
            self.members[victim].restart_at_us = self.now_us + self.rng.below(800_000);
        }
        if self.rng.once_in(2000) {
            self.members[victim].paused_until_us = self.now_us + self.rng.below(600_000);
        }
        if self.rng.once_in(1000) {
            let other = self.rng.below(count) + 1;
            self.broken_links.insert((MemberId(other), self.members[victim].id));
            if self.rng.once_in(2) {
                self.broken_links.insert((self.members[victim].id, MemberId(other)));
            }
        }
        if self.rng.once_in(700) {
            self.broken_links.clear();
        }
    }

    fn heal(&mut self) {
        self.faults = false;
        self.broken_links.clear();
        for member in &mut self.members {
            member.paused_until_us = 0;
            member.restart_at_us = 0;
        }
    }

    // --- network ---

    fn send(&mut self, from: MemberId, to: MemberId, bytes: Bytes) {
        let copies = if self.faults && self.rng.once_in(50) { 2 } else { 1 };
        for _ in 0..copies {
            let lost = self.faults && (self.rng.once_in(30) || self.broken_links.contains(&(from, to)));
            let slow = if self.faults && self.rng.once_in(40) { 300_000 } else { 8_000 };
            let arrival = self.now_us + 500 + self.rng.below(slow);
            self.sent += 1;
            if !lost {
                self.network.insert((arrival, self.sent), (to, bytes.clone()));
            }
        }
    }

    fn deliver(&mut self) {
        let later = self.network.split_off(&(self.now_us + 1, 0));
        for (_, (to, bytes)) in std::mem::replace(&mut self.network, later) {
            let now_us = self.now_us;
            // The recipient may not exist yet.
            let Some(member) = self.members.iter_mut().find(|member| member.id == to) else { continue };
            if member.paused_until_us > now_us {
                // A paused process receives its messages when it resumes.
                self.sent += 1;
                self.network.insert((member.paused_until_us, self.sent), (to, bytes));
                continue;
            }
            let clock = member.clock(now_us);
            if let Some(node) = member.node() {
                // Messages from removed members are rejected with a non-fatal error.
                node.step(clock, &bytes).unwrap_or_else(|error| assert!(!error.is_fatal(), "{to}: {error}"));
            }
        }
    }

    // --- one step of a member ---

    fn step_member(&mut self, member_index: usize) {
        let now_us = self.now_us;
        let retired = self.members[member_index].store.members().was_removed(self.members[member_index].id);
        if self.members[member_index].running.is_none()
            && self.members[member_index].restart_at_us <= now_us
            && !retired
        {
            let seed = self.rng.next_u64();
            self.members[member_index].start(now_us, seed);
        }
        if !self.members[member_index].active(now_us) {
            return;
        }
        self.finish_write(member_index);
        self.finish_fetch(member_index);
        if !self.members[member_index].active(now_us) {
            return;
        }
        let clock = self.members[member_index].clock(now_us);
        let member = &mut self.members[member_index];
        member.node().expect("the member is running").tick(clock);
        self.generate_load(member_index);
        for _ in 0..50 {
            let node = self.members[member_index].node().expect("the member is running");
            let output = node.drain().unwrap_or_else(|error| panic!("cannot read the log: {error}"));
            node.check_invariants();
            let more = output.more;
            self.process_output(member_index, output);
            if !more {
                return;
            }
        }
    }

    fn finish_write(&mut self, member_index: usize) {
        let member = &mut self.members[member_index];
        let Some((seq, _)) = member.writing.take_if(|(_, done_us)| *done_us <= self.now_us) else { return };
        let (node, log) = member.running.as_mut().expect("the member is running");
        log.sync().expect("the disk is healthy");
        node.persisted(seq);
    }

    fn finish_fetch(&mut self, member_index: usize) {
        let Some((from, _)) = self.members[member_index].fetching.take_if(|(_, done_us)| *done_us <= self.now_us)
        else {
            return;
        };
        let Some(source) = self.members.iter_mut().find(|member| member.id == from) else { return };
        if source.running.is_none() || source.store.applied.len() <= self.members[member_index].store.applied.len() {
            return;
        }
        let source = self.members.iter_mut().find(|member| member.id == from).expect("the source exists");
        source.store.flushed = source.store.applied.len();
        let snapshot = source.store.clone();
        let seed = self.rng.next_u64();
        self.members[member_index].install(snapshot, self.now_us, seed);
        self.history.snapshots += 1;
    }

    /// Occasionally proposes adding, promoting or removing a member.
    fn change_membership(&mut self, member_index: usize) {
        let (add, remove, promote) = (self.rng.once_in(1200), self.rng.once_in(1500), self.rng.once_in(50));
        let ticket = self.next_ticket;
        let node = self.members[member_index].node().expect("the member is running");
        let members = node.members().clone();
        if node.role() != Role::Leader {
            return;
        }
        let caught_up =
            |id| node.followers().iter().any(|f| f.id == id && f.active && f.acknowledged.0 + 20 >= node.committed().0);
        let learner = members.learners().find(|id| caught_up(*id));
        let change = if let Some(id) = learner.filter(|_| promote) {
            Change::Promote(id)
        } else if add && members.iter().count() < MAX_MEMBERS {
            Change::AddLearner { address: format!("m{}", members.next_id().0), replaces: None }
        } else if remove && members.voters().count() > 3 {
            Change::Remove(members.voters().next().expect("the group has voters"))
        } else {
            return;
        };
        if node.propose_change(ticket, &change).is_ok() {
            self.next_ticket += 1;
        }
    }

    /// Generates random proposals, reads, leadership transfers and flushes.
    fn generate_load(&mut self, member_index: usize) {
        let acked = self.history.acked;
        let ticket = self.next_ticket;
        let (propose, read) = (self.rng.once_in(4), self.rng.once_in(40));
        let (transfer, flush) = (self.faults && self.rng.once_in(1500), self.rng.once_in(300));
        let to = MemberId(self.rng.below(u64::try_from(self.members.len()).unwrap()) + 1);
        let size = usize::try_from(self.rng.below(600) + 8).unwrap();
        let node = self.members[member_index].node().expect("the member is running");
        if propose {
            let mut payload = ticket.to_le_bytes().to_vec();
            payload.resize(size, 0xA5);
            if node.propose(ticket, &Bytes::from(payload)).is_ok() {
                self.next_ticket += 1;
            }
        }
        if read && node.read_index(self.next_read).is_ok() {
            self.history.reads.insert(self.next_read, acked);
            self.next_read += 1;
        }
        if transfer && node.transfer_leadership(to).is_ok() {
            self.history.transfers += 1;
        }
        if flush {
            self.flush(member_index);
        }
        if self.faults {
            self.change_membership(member_index);
        }
    }

    /// Flushes the member's store, takes a snapshot, and purges the entries that are not retained for other members.
    fn flush(&mut self, member_index: usize) {
        let member = &mut self.members[member_index];
        member.store.flushed = member.store.applied.len();
        let flushed = LogIndex(u64::try_from(member.store.flushed).unwrap());
        let (node, log) = member.running.as_mut().expect("the member is running");
        node.set_snapshot(SnapshotMark { index: flushed, term: node.term() });
        if let Some(below) = node.compact(flushed, LogIndex(0)) {
            log.purge_below(below).expect("the disk is healthy");
        }
    }

    fn process_output(&mut self, member_index: usize, output: Output) {
        let id = self.members[member_index].id;
        if let Some(digest) = &mut self.digest {
            write!(digest, "{} {id} {output:?}", self.now_us).expect("writing to a digest cannot fail");
        }
        if let Some(batch) = &output.append {
            self.begin_write(member_index, batch);
        }
        for message in output.messages {
            self.send(id, message.to, message.bytes);
        }
        if let Some(change) = output.role.filter(|change| change.role == Role::Leader) {
            let leader = *self.history.leaders.entry(change.term.0).or_insert(id);
            assert_eq!(leader, id, "two leaders of {}", change.term);
        }
        for committed in output.committed {
            self.apply(member_index, committed);
        }
        for (ticket, index) in output.reads {
            let acked_at_request = self.history.reads.remove(&ticket).expect("each read completes once");
            assert!(
                index.0 >= acked_at_request,
                "read index {index}, but log-{acked_at_request} was acknowledged before the request"
            );
            self.history.reads_completed += 1;
        }
        for ticket in output.dropped_reads {
            self.history.reads.remove(&ticket);
        }
        assert!(output.snapshots_wanted.is_empty(), "a member that purges its log has a snapshot");
        if let Some(offer) = output.snapshot_offered {
            let done_us = self.now_us + 1000 + self.rng.below(200_000);
            self.members[member_index].fetching.get_or_insert((offer.from, done_us));
        }
    }

    fn begin_write(&mut self, member_index: usize, batch: &AppendBatch) {
        let longest_us = if self.rng.once_in(20) { 60_000 } else { 3_000 };
        let duration_us = 200 + self.rng.below(longest_us);
        let member = &mut self.members[member_index];
        assert!(member.writing.is_none(), "one batch is outstanding");
        let (node, log) = member.running.as_mut().expect("the member is running");
        let last = batch.entries.last().map_or(node.last_index(), |entry| entry.index);
        assert!(batch.hard_state.commit <= last, "a stored commit index lies within the stored log");
        log.append(batch).unwrap_or_else(|error| panic!("{batch:?}: {error}"));
        member.writing = Some((batch.seq, self.now_us + duration_us));
    }

    fn apply(&mut self, member_index: usize, entry: Committed) {
        let member = &mut self.members[member_index];
        let position = member.store.applied.len();
        assert_eq!(entry.index.0, u64::try_from(position).unwrap() + 1, "entries are applied consecutively");
        let payload = entry.members.as_ref().map_or(entry.payload.clone(), Membership::encode);
        let record = (entry.term, payload);
        match self.history.committed.get(position) {
            Some(expected) => assert_eq!(*expected, record, "{} was committed differently", entry.index),
            None => self.history.committed.push(record.clone()),
        }
        if let Some(ticket) = entry.ticket {
            let ticket_matches = entry.members.is_some() || entry.payload[..8] == ticket.to_le_bytes();
            assert!(ticket_matches, "a ticket is returned with its own entry");
            self.history.acked = self.history.acked.max(entry.index.0);
        }
        member.store.applied.push(record);
        if let Some(members) = &entry.members {
            member.store.members.push((position + 1, members.clone()));
        }
        member.node().expect("the member is running").advance_applied(entry.index);
        if let Some(members) = entry.members {
            self.history.changes += 1;
            for (id, _) in members.iter() {
                if self.members.iter().all(|member| member.id != id) {
                    self.members.push(SimMember::new(id.0, &self.rng));
                }
            }
        }
    }

    // --- invariants ---

    fn check(&mut self) {
        let now_us = self.now_us;
        let mut holders = Vec::new();
        for member in &self.members {
            let Some((node, _)) = &member.running else { continue };
            if node.lease_valid(member.clock(now_us)) {
                holders.push(member.id);
                let (applied, acked) = (node.applied().0, self.history.acked);
                assert!(applied >= acked, "{} would answer from log-{applied}, log-{acked} is acknowledged", member.id);
            }
        }
        assert!(holders.len() <= 1, "{holders:?} hold a lease at once");
        self.history.lease_ms += u64::try_from(holders.len()).unwrap();
    }

    /// Checks that, after the faults end, all members agree and new entries commit.
    fn check_healed(&mut self) {
        let acked_before = self.history.acked;
        self.run(1500);
        assert!(self.history.acked > acked_before, "a healed group commits new work");
        let complete = self.history.committed.len();
        let furthest =
            self.members.iter().max_by_key(|member| member.store.applied.len()).expect("the group has members");
        let membership = furthest.store.members();
        for member in &self.members {
            let applied = &member.store.applied;
            let caught_up = applied.len() + 100 > complete || membership.was_removed(member.id);
            assert!(caught_up, "{} caught up: {} of {complete}", member.id, applied.len());
            assert_eq!(applied[..], self.history.committed[..applied.len()]);
        }
    }
}

fn simulate(seed: u64, ms: u64) -> History {
    let mut sim = Simulation::new(seed);
    sim.run(ms);
    sim.heal();
    sim.run(2000);
    sim.check_healed();
    sim.history
}

/// Runs the seeds, and checks that they covered enough activity.
fn run_seeds(seeds: std::ops::Range<u64>) {
    let runs = seeds.end - seeds.start;
    let (mut acked, mut leaders, mut lease_ms, mut reads, mut transfers) = (0, 0, 0, 0, 0);
    let (mut snapshots, mut changes) = (0, 0);
    for seed in seeds {
        let history = simulate(seed, 12_000);
        acked += history.acked;
        leaders += u64::try_from(history.leaders.len()).unwrap();
        lease_ms += history.lease_ms;
        reads += history.reads_completed;
        transfers += history.transfers;
        snapshots += history.snapshots;
        changes += history.changes;
    }
    println!("{acked} entries, {leaders} leaders, {reads} reads, {transfers} transfers, a lease for {lease_ms} ms");
    assert!(acked > 1500 * runs && leaders > 4 * runs && reads > 100 * runs && transfers > runs, "too little happened");
    println!("{snapshots} snapshots, {changes} changes of the members, counted where they were applied");
    assert!(snapshots > runs && changes > 3 * runs, "too little happened");
    assert!(lease_ms > 6000 * runs, "a lease is held most of the time");
}

#[test]
fn group_keeps_its_invariants_under_faults() {
    run_seeds(0..testkit::rounds(20));
}

#[test]
fn same_seed_gives_the_same_history() {
    let digest = |seed| {
        let mut sim = Simulation::new(seed);
        sim.digest = Some(Digest(0xCBF2_9CE4_8422_2325));
        sim.run(4000);
        sim.digest.expect("the digest is enabled").0
    };
    assert_eq!([digest(3), digest(4)], [digest(3), digest(4)]);
    assert_ne!(digest(3), digest(4));
}
