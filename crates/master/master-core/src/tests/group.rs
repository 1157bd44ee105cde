//! Three cores on a seeded network with loss, delay, partitions, power cuts and slow disks. Members at the same index
//! must have the same state, and no acknowledged change may be lost.

use super::*;
use journal::{Outgoing, ResetPoint};
use meta::{Family, Read};
use store::HeapDisk;

const MEMBERS: u64 = 3;
/// Number of steps in one run, and the duration of one step in milliseconds.
const STEPS: usize = 3_000;
const STEP_MS: u64 = 5;
const LEASE_MS: u64 = 400;
/// Time in which a group without faults must become idle and converge.
const CONVERGENCE_TIMEOUT_MS: u64 = 20_000;

struct Member {
    id: MemberId,
    disk: Arc<MemoryDisk>,
    log: MemLog,
    /// None while the member is down.
    running: Option<(Core, Arc<Shared>)>,
    appends: Vec<(u64, AppendBatch)>,
    flushes: u64,
    /// The index at which the member's state was last compared.
    compared: LogIndex,
    restart_at_ms: u64,
    /// The arrival time and the source of the snapshot that is being fetched.
    fetching: Option<(u64, MemberId)>,
}

/// A message in transit.
struct Envelope {
    due_ms: u64,
    from: MemberId,
    message: Outgoing,
    replicated_index: LogIndex,
}

struct Group {
    rng: SeededRng,
    clock: Arc<TestClock>,
    members: Vec<Member>,
    in_transit: Vec<Envelope>,
    isolated: Option<MemberId>,
    faults: bool,
    next_ticket: u64,
    /// The unanswered requests, with the index of the member that received each.
    pending: BTreeMap<Ticket, (usize, OperationId, Op)>,
    replies: BTreeMap<Ticket, Result<Done, Error>>,
    acknowledged: Vec<(OperationId, Op)>,
    /// Operations that failed transiently and must be retried.
    to_retry: BTreeMap<OperationId, Op>,
    /// The digest of the state at each index at which a member was compared.
    states: BTreeMap<LogIndex, u64>,
    leaders: BTreeMap<u64, MemberId>,
    digest: u64,
    /// Number of entries retained for lagging members. None means unlimited.
    retained: Option<u64>,
    installed: usize,
}

impl Group {
    fn new(seed: u64, retained: Option<u64>) -> Group {
        let members = (1..=MEMBERS).map(|id| {
            let disk = Arc::new(MemoryDisk::new("/db"));
            HeapStore::format(&*disk, CLUSTER).expect("an empty disk");
            let log = MemLog::new(CLUSTER);
            let (id, running) = (MemberId(id), None);
            let (compared, fetching) = (LogIndex(0), None);
            Member { id, disk, log, running, appends: Vec::new(), flushes: 0, compared, restart_at_ms: 0, fetching }
        });
        Group {
            rng: SeededRng::new(seed),
            clock: Arc::default(),
            members: members.collect(),
            in_transit: Vec::new(),
            isolated: None,
            faults: true,
            next_ticket: 1,
            pending: BTreeMap::new(),
            replies: BTreeMap::new(),
            acknowledged: Vec::new(),
            to_retry: BTreeMap::new(),
            states: BTreeMap::new(),
            leaders: BTreeMap::new(),
            digest: 0,
            retained,
            installed: 0,
        }
    }

    fn ms(&self) -> u64 {
        self.clock.0.load(Ordering::Relaxed)
    }

    fn once_in(&self, times: u64) -> bool {
        self.rng.below(times) == 0
    }

    fn now(&self) -> Now {
        Now { unix: self.clock.unix(), mono: self.clock.monotonic() }
    }

    fn send_event(&mut self, index: usize, event: Event) {
        let now = self.now();
        let Some((core, _)) = &mut self.members[index].running else { return };
        core.step(now, event);
    }

    fn core(&self, index: usize) -> &Core {
        &self.members[index].running.as_ref().expect("the member is running").0
    }

    /// Runs one turn of a member's core, and performs its actions.
    fn turn(&mut self, index: usize) {
        let now = self.now();
        let Some((core, _)) = &mut self.members[index].running else { return };
        let actions = core.turn(now).expect("no disk fails here");
        for action in actions {
            let line = std::fmt::format(format_args!("{} {index} {action:?}", now.mono.0.as_millis()));
            self.digest = BuildHasherDefault::<DefaultHasher>::default().hash_one((self.digest, line));
            self.perform(index, action);
        }
        self.compare(index);
    }

    fn perform(&mut self, member_index: usize, action: Action) {
        match action {
            Action::Append(batch) => {
                let delay_ms = if self.faults && self.once_in(20) { self.rng.below(200) } else { self.rng.below(6) };
                let due = self.ms() + delay_ms;
                self.members[member_index].appends.push((due, batch));
            }
            Action::Send(message, replicated_index) => {
                self.transmit(self.members[member_index].id, message, replicated_index)
            }
            Action::Reply(ticket, result) => {
                self.record_reply(ticket, &result);
                self.replies.insert(ticket, result);
            }
            Action::Job(id, task) => self.send_event(member_index, Event::JobDone(id, Ok(successful_output(&task)))),
            Action::Flush => {
                let shared = &self.members[member_index].running.as_ref().expect("the member is running").1;
                let index = shared.state.store().flush().expect("the disk is healthy");
                self.members[member_index].flushes += 1;
                self.send_event(member_index, Event::Flushed(index));
            }
            Action::Purge(below) => self.members[member_index].log.purge_below(below).expect("the disk is healthy"),
            Action::MountsChanged | Action::Members(_) => {}
            Action::Fetch(offer) => {
                assert!(self.retained.is_some(), "no member needs a snapshot: {member_index} {offer:?}");
                let due = self.ms() + self.rng.below(200);
                self.members[member_index].fetching.get_or_insert((due, offer.from));
            }
        }
    }

    fn transmit(&mut self, from: MemberId, message: Outgoing, replicated_index: LogIndex) {
        let to = message.to;
        let is_partitioned = self.isolated.is_some_and(|isolated| isolated == from || isolated == to);
        if is_partitioned || (self.faults && self.once_in(30)) {
            let sender = usize::try_from(from.0 - 1).expect("small");
            return self.send_event(sender, Event::Unreachable(to));
        }
        let delay_ms = if self.faults && self.once_in(50) { self.rng.below(300) } else { self.rng.below(8) };
        self.in_transit.push(Envelope { due_ms: self.ms() + delay_ms, from, message, replicated_index });
    }

    fn record_reply(&mut self, ticket: Ticket, result: &Result<Done, Error>) {
        let Some((_, operation, op)) = self.pending.remove(&ticket) else { return };
        match result {
            Ok(_) => self.acknowledged.push((operation, op)),
            // The client retries with the same operation id, at whichever member leads then.
            Err(error) if error.kind().is_transient() => {
                self.to_retry.insert(operation, op);
            }
            Err(_) => {}
        }
    }

    fn compare(&mut self, index: usize) {
        let member = &mut self.members[index];
        let Some((_, shared)) = &member.running else { return };
        let applied = shared.applied();
        if std::mem::replace(&mut member.compared, applied) == applied {
            return;
        }
        let state = state_digest(shared);
        let expected = *self.states.entry(applied).or_insert(state);
        assert_eq!(expected, state, "{} at {applied}: the state differs from another member's", member.id);
        if shared.leads() {
            let (term, id) = (shared.group().term.0, member.id);
            assert_eq!(*self.leaders.entry(term).or_insert(id), id, "two leaders of term {term}");
        }
    }

    fn deliver(&mut self) {
        let now = self.ms();
        let (due, later) =
            std::mem::take(&mut self.in_transit).into_iter().partition(|envelope| envelope.due_ms <= now);
        self.in_transit = later;
        for Envelope { from, message, replicated_index, .. } in due {
            let index = usize::try_from(message.to.0 - 1).expect("small");
            self.send_event(index, Event::PeerMessage { from, message: message.bytes, everywhere: replicated_index });
        }
    }

    fn sync(&mut self, index: usize) {
        let now = self.ms();
        while self.members[index].appends.first().is_some_and(|(due, _)| *due <= now) {
            let member = &mut self.members[index];
            let (_, batch) = member.appends.remove(0);
            member.log.append(&batch).expect("batches are appended in order");
            member.log.sync().expect("the disk is healthy");
            self.send_event(index, Event::Persisted(batch.seq));
        }
    }

    /// Restarts the member on a snapshot that has arrived, like a start that finds a complete snapshot.
    fn install(&mut self, index: usize) {
        let now = self.ms();
        let Some((_, from)) = self.members[index].fetching.take_if(|(due, _)| *due <= now) else { return };
        let source = &self.members[usize::try_from(from.0 - 1).expect("small")];
        let Some((core, shared)) = &source.running else { return };
        let after = shared.state.store().flush().expect("the disk is healthy");
        let after_term = shared.term_of(after).expect("the entry was just applied");
        assert_eq!(core.node.term_at(after).unwrap_or(after_term), after_term);
        let disk = MemoryDisk::new("/db");
        for name in source.disk.list().expect("readable") {
            disk.replace(&name, &[&source.disk.read(&name).expect("readable")]).expect("written");
        }
        let (seed, member) = (self.rng.next_u64(), &mut self.members[index]);
        if member.running.as_ref().is_none_or(|(_, shared)| shared.applied() >= after) {
            return;
        }
        // The member's clients see their connections break, and retry.
        let unanswered = self.pending.extract_if(.., |_, (receiver, ..)| *receiver == index);
        self.to_retry.extend(unanswered.map(|(_, (_, operation, op))| (operation, op)));
        member.running = None;
        member.appends.clear();
        member.disk = Arc::new(disk);
        let recovered = member.log.recovered();
        if recovered.terms.term(after) != Some(after_term) {
            member.log.reset(ResetPoint { after, after_term, hard_state: recovered.hard_state, generation: 0 });
        }
        member.running = Some(boot_member(member.id, self.retained, &self.clock, &member.disk, &member.log, seed));
        self.installed += 1;
    }

    fn inject_faults(&mut self) {
        if self.once_in(150) {
            self.isolated = (!self.once_in(3)).then(|| MemberId(1 + self.rng.below(MEMBERS)));
        }
        if self.once_in(250) {
            let index = usize::try_from(self.rng.below(MEMBERS)).expect("small");
            let restart_at_ms = self.ms() + self.rng.below(3_000);
            if self.members[index].running.take().is_some() {
                self.member_stopped(index, restart_at_ms);
            }
        }
    }

    /// Cleans up after a member has stopped. Its unsynced data is lost.
    fn member_stopped(&mut self, index: usize, restart_at_ms: u64) {
        let member = &mut self.members[index];
        member.log.crash();
        member.appends.clear();
        member.fetching = None;
        member.restart_at_ms = restart_at_ms;
        // The member's clients see their connections break, and retry.
        let unanswered = self.pending.extract_if(.., |_, (receiver, ..)| *receiver == index);
        self.to_retry.extend(unanswered.map(|(_, (_, operation, op))| (operation, op)));
    }

    /// Runs the group until a member leads, and returns that member's index.
    fn leader(&mut self) -> usize {
        let until = self.ms() + CONVERGENCE_TIMEOUT_MS;
        loop {
            let leads = |member: &Member| member.running.as_ref().is_some_and(|(_, shared)| shared.leads());
            if let Some(index) = self.members.iter().position(leads) {
                return index;
            }
            assert!(self.ms() < until, "no leader was elected");
            self.advance();
        }
    }

    fn request(&mut self, operation: OperationId, op: Op) {
        let up: Vec<usize> = (0..self.members.len()).filter(|index| self.members[*index].running.is_some()).collect();
        let leads = |index: &&usize| self.members[**index].running.as_ref().is_some_and(|(_, shared)| shared.leads());
        // Clients usually contact the member that claims to lead, and occasionally another one.
        let chosen = up.iter().find(leads).filter(|_| !self.once_in(20)).or(up.first()).copied();
        match chosen {
            Some(index) => self.request_at(index, operation, op),
            None => drop(self.to_retry.insert(operation, op)),
        }
    }

    fn request_at(&mut self, index: usize, operation: OperationId, op: Op) {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.pending.insert(ticket, (index, operation, op.clone()));
        let arrived_at = self.clock.monotonic();
        let deadline = arrived_at + Duration::from_secs(5);
        let request =
            Request { who: Caller::system(), operation: Some(operation), op, came: arrived_at, among: 1, deadline };
        self.send_event(index, Event::Request(ticket, request));
    }

    fn new_request(&mut self) {
        let operation = OperationId(u128::from(self.rng.next_u64()));
        let path = GfsPath::parse(&format!("/d{}/f{}", self.rng.below(5), self.next_ticket)).expect("a path");
        let create = CreateFile {
            path,
            block_bytes: 1,
            recursive: true,
            mode: Mode::new(0o644),
            write_type: Some(WriteType::MustCache),
        };
        self.request(operation, Op::CreateFile(create));
    }

    fn advance(&mut self) {
        self.clock.0.fetch_add(STEP_MS, Ordering::Relaxed);
        if self.faults {
            self.inject_faults();
        }
        self.deliver();
        for index in 0..self.members.len() {
            let member = &mut self.members[index];
            if member.running.is_none() && (member.restart_at_ms <= self.clock.0.load(Ordering::Relaxed)) {
                let seed = self.rng.next_u64();
                let retained = self.retained;
                member.running = Some(boot_member(member.id, retained, &self.clock, &member.disk, &member.log, seed));
            }
            self.sync(index);
            self.install(index);
            self.send_event(index, Event::Tick);
            self.turn(index);
            while self.members[index].running.as_ref().is_some_and(|(core, _)| core.has_pending_work()) {
                self.turn(index);
            }
        }
    }

    /// Stops injecting faults, and runs until all members have the same state.
    fn heal(&mut self) {
        (self.faults, self.isolated) = (false, None);
        let until = self.ms() + CONVERGENCE_TIMEOUT_MS;
        while self.ms() < until {
            self.advance();
            if let Some((operation, op)) = self.to_retry.pop_first() {
                self.request(operation, op);
            }
            let applied: Vec<LogIndex> =
                self.members.iter().filter_map(|member| Some(member.running.as_ref()?.1.applied())).collect();
            let equal = applied.len() == self.members.len() && applied.iter().all(|index| *index == applied[0]);
            if equal && self.to_retry.is_empty() && self.pending.is_empty() {
                return;
            }
        }
        panic!("the group does not converge within {CONVERGENCE_TIMEOUT_MS} ms");
    }
}

fn boot_member(
    id: MemberId,
    retained: Option<u64>,
    clock: &Arc<TestClock>,
    disk: &Arc<MemoryDisk>,
    log: &MemLog,
    seed: u64,
) -> (Core, Arc<Shared>) {
    let node = NodeConfig {
        tick: Duration::from_millis(20),
        heartbeat_ticks: 5,
        election_ticks: 25,
        lease: Duration::from_millis(LEASE_MS),
        max_committed_bytes: 1 << 10,
        retained_entries: retained.unwrap_or(u64::MAX),
        ..NodeConfig::new(id, (1..=MEMBERS).map(MemberId).collect())
    };
    boot_as(node, clock, disk, log, seed)
}

/// Returns a digest of all replicated records.
fn state_digest(shared: &Shared) -> u64 {
    let view = shared.state.latest();
    let mut digest = 0_u64;
    for family in Family::ALL.into_iter().filter(|family| *family != Family::State) {
        let records = view.scan(family, &[], &[0xff; 64], 1_000_000).expect("readable");
        digest = BuildHasherDefault::<DefaultHasher>::default().hash_one((digest, family, records));
    }
    digest
}

fn run_group(seed: u64, retained: Option<u64>) -> (u64, usize, usize) {
    let mut group = Group::new(seed, retained);
    for _ in 0..STEPS {
        group.advance();
        if group.once_in(3) {
            group.new_request();
        }
        if group.once_in(3)
            && let Some((operation, op)) = group.to_retry.pop_first()
        {
            group.request(operation, op);
        }
    }
    group.heal();
    for member in &group.members {
        let (core, shared) = member.running.as_ref().expect("all are up");
        let violations = core.namespace().check_invariants(&shared.state.latest()).expect("readable");
        assert!(violations.is_empty(), "{violations:?}");
    }
    let (_, shared) = group.members[0].running.as_ref().expect("all are up");
    for (operation, op) in &group.acknowledged {
        let Op::CreateFile(create) = op else { continue };
        let status = meta::status(&shared.state.latest(), &Caller::system(), &create.path).expect("readable");
        assert!(status.is_ok(), "seed {seed}: {} ({operation:?}) was acknowledged and is gone", create.path);
    }
    assert!(group.members.iter().all(|member| member.flushes > 0), "followers flush too");
    assert!(group.leaders.len() > 1, "seed {seed} saw no failover");
    (group.digest, group.acknowledged.len(), group.installed)
}

#[test]
fn members_agree_and_keep_acknowledged_changes() {
    for seed in 1..=seeds() {
        let (_, acknowledged, _) = run_group(seed, None);
        assert!(acknowledged > 200, "seed {seed} acknowledged only {acknowledged}");
    }
}

#[test]
fn members_converge_through_snapshots() {
    let mut installed = 0;
    for seed in 1..=seeds() {
        let (_, acknowledged, snapshots) = run_group(seed, Some(20));
        assert!(acknowledged > 200, "seed {seed} acknowledged only {acknowledged}");
        installed += snapshots;
    }
    assert!(installed > 0, "no member ever needed a snapshot");
}

#[test]
fn group_is_deterministic_for_a_seed() {
    assert_eq!(run_group(77, None), run_group(77, None));
    assert_eq!(run_group(78, Some(20)), run_group(78, Some(20)));
}

/// The leader waits for a standby's acknowledgements, but nothing waits for the standby to apply entries.
#[test]
fn standby_acknowledges_first_and_applies_in_batches_or_at_a_tick() {
    let mut group = Group::new(9, None);
    group.faults = false;
    let leader = group.leader();
    let standby = (leader + 1) % group.members.len();
    let applied =
        |group: &Group, index: usize| group.members[index].running.as_ref().expect("the member is running").1.applied();
    let step = |group: &mut Group| {
        group.clock.0.fetch_add(STEP_MS, Ordering::Relaxed);
        group.deliver();
        for index in 0..group.members.len() {
            group.sync(index);
            if index != standby {
                group.send_event(index, Event::Tick);
            }
            group.turn(index);
            while group.core(index).has_pending_work() {
                group.turn(index);
            }
        }
    };
    let before = applied(&group, standby);
    for acknowledged in 1..=10 {
        group.new_request();
        while group.acknowledged.len() < acknowledged {
            step(&mut group);
        }
    }
    assert!(applied(&group, leader) > before);
    assert_eq!(applied(&group, standby), before, "ten entries are deferred");
    group.send_event(standby, Event::Tick);
    group.turn(standby);
    let applied_at_tick = applied(&group, standby);
    assert!(applied_at_tick > before);
    for acknowledged in 11..=100 {
        group.new_request();
        while group.acknowledged.len() < acknowledged {
            step(&mut group);
        }
    }
    assert!(applied(&group, standby) > applied_at_tick, "the number of deferred entries is bounded");
}

#[test]
fn a_leader_gains_a_lease_that_expires_without_heartbeats() {
    let mut group = Group::new(12, None);
    group.faults = false;
    let leader = group.leader();
    let shared = group.members[leader].running.as_ref().expect("the leader is running").1.clone();
    while !shared.has_lease() {
        group.advance();
    }
    group.clock.0.fetch_add(LEASE_MS, Ordering::Relaxed);
    assert!(shared.leads());
    assert!(!shared.has_lease(), "the lease has expired");
}

#[test]
fn standby_rejects_requests_immediately_with_not_leader() {
    let mut group = Group::new(5, None);
    group.faults = false;
    let index = (group.leader() + 1) % group.members.len();
    group.advance();
    let op = CreateDirectory { path: in_root("a"), recursive: false, allow_exists: false, mode: Mode::new(0o755) };
    let arrived_at = group.clock.monotonic();
    let deadline = arrived_at + Duration::from_secs(5);
    let request = Request {
        who: Caller::system(),
        operation: None,
        op: Op::CreateDirectory(op),
        came: arrived_at,
        among: 1,
        deadline,
    };
    for event in [Event::Request(Ticket(1), request), Event::Confirm(Ticket(2))] {
        group.send_event(index, event);
    }
    let now = group.now();
    let (core, shared) = group.members[index].running.as_mut().expect("the member is running");
    assert!(shared.is_ready() && !shared.leads(), "the member is a standby");
    let replies = core
        .turn(now)
        .expect("the turn succeeds")
        .into_iter()
        .filter(|action| matches!(action, Action::Reply(_, Err(Error::NotLeader))));
    assert_eq!(replies.count(), 2);
}

fn peer_status(member: MemberId, level: u32, priority: u32) -> Event {
    Event::Met(member, PeerStatus { rules: level, priority, ..PeerStatus::default() })
}

#[test]
fn successor_is_not_a_member_that_has_just_started() {
    let mut group = Group::new(10, None);
    group.faults = false;
    let leader = group.leader();
    let (first, last) = (group.members[(leader + 1) % 3].id, group.members[(leader + 2) % 3].id);
    for (restarted, other) in [(last, first), (first, last)] {
        let until = group.ms() + 1_000;
        while group.ms() < until {
            group.advance();
        }
        group.send_event(leader, peer_status(restarted, meta::FIRST_FEATURE_LEVEL, 0));
        group.advance();
        let (_, shared) = group.members[leader].running.as_ref().expect("the member is running");
        assert_eq!(shared.group().successor, Some(other), "{restarted} has just started");
    }
}

#[test]
fn higher_priority_master_takes_over_after_catching_up() {
    let mut group = Group::new(8, None);
    group.faults = false;
    let before = group.leader();
    let preferred = (before + 1) % group.members.len();
    let (id, other) = (group.members[preferred].id, group.members[(before + 2) % group.members.len()].id);
    group.send_event(before, peer_status(other, meta::FIRST_FEATURE_LEVEL, 0));
    let run_long = |group: &mut Group| (0..2_000).for_each(|_| group.advance());
    run_long(&mut group);
    assert_eq!(group.leader(), before, "no member has a higher priority");
    for index in 0..group.members.len() {
        group.send_event(index, peer_status(id, meta::FIRST_FEATURE_LEVEL, 1));
    }
    run_long(&mut group);
    assert_eq!(group.leader(), preferred);
    run_long(&mut group);
    assert_eq!(group.leader(), preferred, "the preferred member stays the leader");
}

#[test]
fn feature_level_is_raised_once_every_member_supports_it() {
    let mut group = Group::new(6, None);
    group.faults = false;
    let leader = group.leader();
    let all = [MemberId(1), MemberId(2), MemberId(3)];
    let others: Vec<MemberId> = all.into_iter().filter(|id| *id != group.members[leader].id).collect();
    let current_levels = |group: &mut Group| {
        (0..200).for_each(|_| group.advance());
        group.heal();
        let level_of =
            |member: &Member| member.running.as_ref().expect("the member is running").0.namespace().counters().rules;
        group.members.iter().map(level_of).collect::<Vec<u32>>()
    };
    assert_eq!(current_levels(&mut group), [meta::FIRST_FEATURE_LEVEL; 3], "no peer has reported its level");
    group.send_event(leader, peer_status(others[0], meta::MAX_FEATURE_LEVEL, 0));
    assert_eq!(current_levels(&mut group), [meta::FIRST_FEATURE_LEVEL; 3], "one peer has not reported its level");
    group.send_event(leader, peer_status(others[1], meta::FIRST_FEATURE_LEVEL, 0));
    assert_eq!(current_levels(&mut group), [meta::FIRST_FEATURE_LEVEL; 3], "one peer runs an earlier release");
    let batch = |group: &Group, ticket| {
        let directory = |name: &str| meta::CreateDirectory {
            path: GfsPath::parse(name).expect("a path"),
            recursive: false,
            allow_exists: false,
            mode: Mode::new(0o755),
        };
        let op = meta::BatchOp::CreateDirectory(directory("/in-a-batch"));
        let op = Op::Batch(meta::Batch { items: vec![meta::BatchItem { number: 0, op }] });
        let arrived_at = group.now().mono;
        let deadline = arrived_at + Duration::from_secs(5);
        Event::Batch(
            vec![ticket],
            Request {
                who: Caller::system(),
                operation: Some(OperationId(9)),
                op,
                came: arrived_at,
                among: 1,
                deadline,
            },
        )
    };
    group.send_event(leader, batch(&group, Ticket(9_001)));
    // A request that is still queued when the level rises would run at the new level.
    (0..200).for_each(|_| group.advance());
    group.send_event(leader, peer_status(others[1], meta::MAX_FEATURE_LEVEL, 0));
    assert_eq!(current_levels(&mut group), [meta::MAX_FEATURE_LEVEL; 3]);
    let reply = group.replies.get(&Ticket(9_001));
    assert!(
        matches!(reply, Some(Err(Error::NotYet(_)))),
        "an entry that the older peer cannot decode is not proposed: {reply:?}"
    );
    group.send_event(leader, batch(&group, Ticket(9_002)));
    (0..200).for_each(|_| group.advance());
    let reply = group.replies.get(&Ticket(9_002));
    assert!(matches!(reply, Some(Ok(_))), "{reply:?}");
}

#[test]
fn a_batch_is_not_proposed_if_an_older_member_cannot_decode_an_item() {
    let mut group = Group::new(6, None);
    group.faults = false;
    let leader = group.leader();
    let leader_id = group.members[leader].id;
    (0..200).for_each(|_| group.advance());
    group.heal();
    for peer in (1..=MEMBERS).map(MemberId).filter(|id| *id != leader_id) {
        group.send_event(leader, peer_status(peer, meta::LEVEL_PINS, 0));
    }
    (0..200).for_each(|_| group.advance());
    let remove = meta::Remove { path: GfsPath::parse("/d").expect("a path"), recursive: true, goosefs_only: false };
    let items = vec![meta::BatchItem { number: 0, op: meta::BatchOp::RemoveListed(remove) }];
    let op = Op::Batch(meta::Batch { items });
    let came = group.now().mono;
    let deadline = came + Duration::from_secs(5);
    let request = Request { who: Caller::system(), operation: None, op, came, among: 1, deadline };
    group.send_event(leader, Event::Batch(vec![Ticket(9_001)], request));
    (0..200).for_each(|_| group.advance());
    let reply = group.replies.get(&Ticket(9_001));
    let expected = "require feature level 9, but the cluster is at 8";
    assert!(matches!(reply, Some(Err(Error::NotYet(message))) if message.contains(expected)), "{reply:?}");
}

#[test]
fn request_during_a_leadership_transfer_is_rejected_only_after_it() {
    for (seed, reachable) in (1..=seeds()).flat_map(|seed| [(seed, true), (seed, false)]) {
        let mut group = Group::new(seed, None);
        group.faults = false;
        let old = group.leader();
        group.new_request();
        group.heal();
        let next = (old + 1) % group.members.len();
        // An unreachable member cannot take over. Once the transfer times out, the leader is determined again.
        group.isolated = (!reachable).then(|| group.members[next].id);
        group.send_event(old, Event::HandOver(Ticket(u64::MAX), group.members[next].id));
        group.turn(old);
        let op = CreateDirectory { path: in_root("a"), recursive: false, allow_exists: false, mode: Mode::new(0o755) };
        group.request_at(old, OperationId(u128::MAX), Op::CreateDirectory(op));
        let leads = |group: &Group, index: usize| {
            group.members[index].running.as_ref().is_some_and(|(core, _)| core.is_leading)
        };
        let until = group.ms() + CONVERGENCE_TIMEOUT_MS;
        while !group.pending.is_empty() {
            group.advance();
            assert!(group.to_retry.is_empty() || !leads(&group, old), "seed {seed}: the leader rejected the request");
            assert!(group.ms() < until, "seed {seed}: no reply");
        }
        group.heal();
        assert_eq!(group.acknowledged.len(), 2, "seed {seed}");
    }
}

/// Less than the shortest election timeout of a group without faults.
const TRANSFER_LIMIT_MS: u64 = 300;

#[test]
fn leader_with_a_full_disk_transfers_leadership_and_a_full_group_keeps_serving() {
    for seed in 1..=seeds() {
        let mut group = Group::new(seed, None);
        group.faults = false;
        let full = group.leader();
        group.new_request();
        group.heal();
        group.send_event(full, Event::ShortOfRoom(true));
        let started_ms = group.ms();
        while group.leader() == full {
            group.advance();
            assert!(
                group.ms() - started_ms < TRANSFER_LIMIT_MS,
                "seed {seed}: the member with the full disk still leads"
            );
        }
        group.heal();
        for index in 0..group.members.len() {
            group.send_event(index, Event::ShortOfRoom(true));
        }
        let before = group.acknowledged.len();
        // This runs for longer than the ten seconds after which leadership moves to the next member.
        for _ in 0..5 {
            for _ in 0..1_000 {
                group.advance();
            }
            group.new_request();
            group.heal();
        }
        assert_eq!(
            group.acknowledged.len(),
            before + 5,
            "seed {seed}: the group has a leader even if all disks are full"
        );
        let leader = group.leader();
        for index in 0..group.members.len() {
            group.send_event(index, Event::ShortOfRoom(false));
        }
        for _ in 0..4_000 {
            group.advance();
        }
        assert_eq!(group.leader(), leader, "seed {seed}: leadership stays put once the disks have space");
    }
}

#[test]
fn failing_leader_transfers_leadership_without_losing_acknowledged_changes() {
    for seed in 1..=seeds() {
        let mut group = Group::new(seed, None);
        group.faults = false;
        let broken = group.leader();
        group.new_request();
        group.heal();
        for _ in 0..5 {
            group.new_request();
        }
        group.advance();
        let (id, started_ms) = (group.members[broken].id, group.ms());
        let (mut core, _shared) = group.members[broken].running.take().expect("the leader is running");
        group.member_stopped(broken, u64::MAX);
        let mut is_started = false;
        while let Some(messages) = core.step_down(is_started) {
            is_started = true;
            for (message, replicated_index) in messages {
                group.transmit(id, message, replicated_index);
            }
            group.advance();
            let now = group.now();
            let (incoming, others) =
                std::mem::take(&mut group.in_transit).into_iter().partition(|l| l.message.to == id);
            group.in_transit = others;
            for Envelope { from, message, replicated_index, .. } in incoming {
                core.step(now, Event::PeerMessage { from, message: message.bytes, everywhere: replicated_index });
            }
            assert!(group.ms() - started_ms < TRANSFER_LIMIT_MS, "seed {seed}: no member took over");
        }
        assert!(is_started, "seed {seed}");
        assert_ne!(group.leader(), broken);
        assert!(
            group.ms() - started_ms < TRANSFER_LIMIT_MS,
            "seed {seed}: the new leader was elected only after a timeout"
        );
        group.members[broken].restart_at_ms = group.ms();
        group.heal();
        assert_eq!(group.acknowledged.len(), 6, "seed {seed}");
    }
}
