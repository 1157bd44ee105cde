use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;

fn at(ms: u64) -> Monotonic {
    Monotonic(Duration::from_millis(ms))
}

fn block(number: u64) -> BlockId {
    ContainerId(1 + number / 10).block(number % 10).expect("the index is valid")
}

fn present(number: u64, resident_bytes: u64) -> Change {
    Change::Present(Report { block: block(number), resident_bytes, unpersisted: false, is_extra: false })
}

fn register(core: &mut Core, now: Monotonic) {
    assert_eq!(core.step(now, Event::Tick), [Action::Register]);
    let actions = core.step(now, registered(1));
    let [Action::Heartbeat(heartbeat)] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!(heartbeat.sequence, 1, "a new session is confirmed at once");
    core.step(now, Event::HeartbeatAcknowledged { sequence: 1, commands: Commands::default() });
}

fn registered(epoch: u64) -> Event {
    Event::Registered { worker: WorkerId(7), epoch: SessionEpoch(epoch), interval: Duration::from_secs(1) }
}

fn task(container: u64, attempt: u32) -> Task {
    Task {
        container: ContainerId(container),
        attempt: Attempt(attempt),
        mount: types::MountId(1),
        key: "k".into(),
        length: 1,
        block_bytes: 1,
        replicas: Vec::new(),
        owner: String::new(),
        group: String::new(),
        headers: Default::default(),
        mode: types::Mode::new(0o644),
    }
}

#[test]
fn a_heartbeat_is_repeated_unchanged_until_it_is_acknowledged() {
    let mut core = Core::new(1);
    register(&mut core, at(0));
    core.step(at(1), Event::Changes(vec![present(1, 5), Change::Removed(block(2))]));
    let sent = core.step(at(60), Event::Tick);
    let [Action::Heartbeat(heartbeat)] = &sent[..] else { panic!("{sent:?}") };
    assert_eq!((heartbeat.sequence, heartbeat.added.len(), &heartbeat.removed[..]), (2, 1, &[block(2)][..]));
    assert_eq!(core.change_capacity(), 0, "new changes stay queued in the store");
    let after_failure = core.step(at(70), Event::HeartbeatFailed { sequence: 2, kind: ErrorKind::Unavailable });
    assert_eq!(after_failure, [], "the retry is delayed");
    assert_eq!(core.step(at(400), Event::Tick), sent);
    core.step(at(401), Event::HeartbeatAcknowledged { sequence: 2, commands: Commands::default() });
    assert_eq!(core.change_capacity(), CHANGES_MAX);
}

#[test]
fn a_master_that_forgot_the_session_gets_a_registration() {
    let mut core = Core::new(1);
    register(&mut core, at(0));
    core.step(at(2000), Event::Tick);
    let commands = Commands { register: true, ..Commands::default() };
    assert_eq!(core.step(at(2001), Event::HeartbeatAcknowledged { sequence: 2, commands }), [Action::Register]);
    assert!(!core.is_registered());
    assert_eq!(core.step(at(2002), Event::RegistrationFailed(ErrorKind::Unavailable)), []);
    assert_eq!(core.step(at(9000), Event::Tick), [Action::Register]);
    let stale = core.step(
        at(9001),
        Event::HeartbeatAcknowledged {
            sequence: 2,
            commands: Commands { free: vec![ContainerId(1)], ..Commands::default() },
        },
    );
    assert_eq!(stale, [], "commands for an old session are ignored");
}

#[test]
fn each_persist_attempt_runs_once_and_replaces_older_attempts() {
    let mut core = Core::new(1);
    register(&mut core, at(0));
    let mut command = |ms, sequence, commands| {
        core.step(at(ms), Event::Tick);
        core.step(at(ms), Event::HeartbeatAcknowledged { sequence, commands })
    };
    let persist = |tasks| Commands { persist: tasks, ..Commands::default() };
    assert_eq!(command(1000, 2, persist(vec![task(4, 1)])), [Action::Persist(task(4, 1))]);
    assert_eq!(command(2000, 3, persist(vec![task(4, 1)])), [], "a repeated command is ignored");
    assert_eq!(
        command(3000, 4, persist(vec![task(4, 2)])),
        [Action::CancelPersist(ContainerId(4), Attempt(1)), Action::Persist(task(4, 2))]
    );
    let cancel = Commands { cancel_persist: vec![ContainerId(4), ContainerId(9)], ..Commands::default() };
    assert_eq!(command(4000, 5, cancel), [Action::CancelPersist(ContainerId(4), Attempt(2))]);
}

#[derive(Clone, Debug)]
enum Step {
    Elapse(u64),
    Change(u64, bool),
    /// The master receives the heartbeat and its response arrives.
    Respond,
    /// The master receives the heartbeat, but its response is lost.
    LoseResponse,
    /// The heartbeat does not reach the master.
    LoseRequest,
    ForgetSession,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (1u64..2000).prop_map(Step::Elapse),
        6 => (0u64..30, any::<bool>()).prop_map(|(number, add)| Step::Change(number, add)),
        4 => Just(Step::Respond),
        1 => Just(Step::LoseResponse),
        1 => Just(Step::LoseRequest),
        1 => Just(Step::ForgetSession),
    ]
}

/// Models the block store and the master on either side of the core.
#[derive(Default)]
struct Model {
    now: u64,
    store: BTreeSet<BlockId>,
    changed: BTreeSet<BlockId>,
    master: BTreeSet<BlockId>,
    epoch: u64,
    applied: u64,
    in_flight: Option<Heartbeat>,
    log: Vec<String>,
}

impl Model {
    fn deliver(&mut self, core: &mut Core, event: Event) {
        let changes: Vec<Change> = {
            let take = core.change_capacity().min(self.changed.len());
            let taken: Vec<BlockId> = self.changed.iter().take(take).copied().collect();
            taken.iter().for_each(|block| {
                self.changed.remove(block);
            });
            let state = |block: &BlockId| match self.store.contains(block) {
                true => {
                    Change::Present(Report { block: *block, resident_bytes: 1, unpersisted: false, is_extra: false })
                }
                false => Change::Removed(*block),
            };
            taken.iter().map(state).collect()
        };
        let mut actions = Vec::new();
        if !changes.is_empty() {
            actions.extend(core.step(at(self.now), Event::Changes(changes)));
        }
        actions.extend(core.step(at(self.now), event));
        core.check_invariants();
        for action in actions {
            self.log.push(format!("{} {action:?}", self.now));
            match action {
                Action::Register => {
                    self.changed.clear();
                    self.master = self.store.clone();
                    (self.epoch, self.applied, self.in_flight) = (self.epoch + 1, 0, None);
                    let event = registered(self.epoch);
                    self.deliver(core, event);
                }
                Action::Heartbeat(heartbeat) => self.in_flight = Some(heartbeat),
                Action::Free(_)
                | Action::MakeEvictable(_)
                | Action::Pin(_)
                | Action::ReportAll
                | Action::Persist(_)
                | Action::CancelPersist(..) => {}
            }
        }
    }

    /// Applies the heartbeat in flight to the master, unless it is a repeat.
    fn receive_heartbeat(&mut self) -> Option<u64> {
        let heartbeat = self.in_flight.take()?;
        if heartbeat.sequence == self.applied + 1 {
            self.applied += 1;
            heartbeat.removed.iter().for_each(|block| {
                self.master.remove(block);
            });
            self.master.extend(heartbeat.added.iter().map(|report| report.block));
        } else {
            assert_eq!(heartbeat.sequence, self.applied, "only the last heartbeat may be repeated");
        }
        Some(heartbeat.sequence)
    }

    fn apply(&mut self, core: &mut Core, step: &Step) {
        match step {
            Step::Elapse(ms) => self.now += ms,
            Step::Change(number, add) => {
                if *add {
                    self.store.insert(block(*number))
                } else {
                    self.store.remove(&block(*number))
                };
                self.changed.insert(block(*number));
            }
            Step::Respond => {
                if let Some(sequence) = self.receive_heartbeat() {
                    self.deliver(core, Event::HeartbeatAcknowledged { sequence, commands: Commands::default() });
                }
            }
            Step::LoseResponse => {
                if let Some(sequence) = self.receive_heartbeat() {
                    self.deliver(core, Event::HeartbeatFailed { sequence, kind: ErrorKind::Timeout });
                }
            }
            Step::LoseRequest => {
                if let Some(heartbeat) = self.in_flight.take() {
                    self.deliver(
                        core,
                        Event::HeartbeatFailed { sequence: heartbeat.sequence, kind: ErrorKind::Unavailable },
                    );
                }
            }
            Step::ForgetSession => {
                if let Some(heartbeat) = self.in_flight.take() {
                    let commands = Commands { register: true, ..Commands::default() };
                    self.deliver(core, Event::HeartbeatAcknowledged { sequence: heartbeat.sequence, commands });
                }
            }
        }
        self.deliver(core, Event::Tick);
    }
}

fn run(seed: u64, steps: &[Step]) -> (Model, Core) {
    let (mut model, mut core) = (Model::default(), Core::new(seed));
    steps.iter().for_each(|step| model.apply(&mut core, step));
    (model, core)
}

proptest! {
    /// Despite lost and repeated messages, the master's block list converges to the store's.
    #[test]
    fn block_changes_reach_the_master_exactly_once(seed: u64, steps in proptest::collection::vec(step(), 0..150)) {
        let (mut model, mut core) = run(seed, &steps);
        for _ in 0..10 {
            model.apply(&mut core, &Step::Elapse(10_000));
            model.apply(&mut core, &Step::Respond);
        }
        prop_assert_eq!(&model.master, &model.store);
        prop_assert!(core.is_registered());
    }

    #[test]
    fn runs_with_the_same_seed_are_identical(seed: u64, steps in proptest::collection::vec(step(), 0..150)) {
        prop_assert_eq!(run(seed, &steps).0.log, run(seed, &steps).0.log);
    }
}
