//! The worker's control logic for one master, as a state machine from events to actions.
//!
//! It schedules registration and heartbeats, tracks unacknowledged block changes and running persists, and interprets
//! the master's commands. [`Masters`] combines one per master. All IO and clock access is in
//! [`crate::heartbeat::driver`].

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

use crate::block_store::{Change, Report};
use crate::under_store::persist::Task;
use std::collections::BTreeMap;
use std::time::Duration;
use types::{Attempt, Backoff, BlockId, ContainerId, ErrorKind, Monotonic, SeededRng, SessionEpoch, Term, WorkerId};

mod masters;
#[cfg(test)]
mod tests;

pub use masters::{MasterIndex, Masters};

/// Maximum block changes in one heartbeat. The rest follow in the next one.
pub const CHANGES_MAX: usize = 10_000;
/// Maximum changes queued for one of several masters. If a master lags further, the worker registers with it again,
/// which sends the full block list.
const PENDING_MAX: usize = 10 * CHANGES_MAX;
/// Changes are batched for this long, and then sent without waiting for the heartbeat interval.
const BATCH_DELAY: Duration = Duration::from_millis(50);
/// Delays after failures. Jitter shortens each by up to half.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// Maximum persists that are running or queued on this worker.
const PERSISTS_MAX: usize = 4096;

/// The commands in a master's response to a heartbeat.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Commands {
    /// The session has ended, so the worker must register again.
    pub register: bool,
    /// The sender's term. Commands from an older term are ignored.
    pub term: Term,
    /// Generations whose blocks must be removed.
    pub free: Vec<ContainerId>,
    /// Generations that have been persisted, so their blocks may be evicted.
    pub evictable: Vec<ContainerId>,
    /// Generations that have been persisted but are pinned.
    pub pin: Vec<ContainerId>,
    /// The worker must report all of its blocks again.
    pub report: bool,
    pub persist: Vec<Task>,
    pub cancel_persist: Vec<ContainerId>,
}

/// An input of the state machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// Time has passed.
    Tick,
    /// Blocks changed in the store.
    Changes(Vec<Change>),
    /// A request waits until the pending changes are reported, so they are sent without [`BATCH_DELAY`].
    ReportNow,
    Registered {
        worker: WorkerId,
        epoch: SessionEpoch,
        interval: Duration,
    },
    RegistrationFailed(ErrorKind),
    /// The master has responded to the heartbeat with this sequence number.
    HeartbeatAcknowledged {
        sequence: u64,
        commands: Commands,
    },
    HeartbeatFailed {
        sequence: u64,
        kind: ErrorKind,
    },
    /// A persist has succeeded, failed or been cancelled.
    PersistEnded {
        container: ContainerId,
        attempt: Attempt,
    },
    Stop,
}

/// An output of the state machine, which the driver executes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Sends the full block list. The result is `Registered` or `RegistrationFailed`.
    Register,
    /// Sends a heartbeat. The result is `HeartbeatAcknowledged` or `HeartbeatFailed`.
    Heartbeat(Heartbeat),
    Free(ContainerId),
    MakeEvictable(ContainerId),
    Pin(ContainerId),
    /// Marks every block as changed, so that the next heartbeats report it.
    ReportAll,
    /// Starts a persist. The result is `PersistEnded`.
    Persist(Task),
    CancelPersist(ContainerId, Attempt),
}

/// The part of a heartbeat that must be neither lost nor applied twice.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    pub worker: WorkerId,
    pub epoch: SessionEpoch,
    pub sequence: u64,
    pub added: Vec<Report>,
    pub removed: Vec<BlockId>,
}

impl Heartbeat {
    fn has_changes(&self) -> bool {
        !self.added.is_empty() || !self.removed.is_empty()
    }
}

#[derive(Debug)]
enum Phase {
    Unregistered { failures: u32, retry_at: Monotonic },
    Registering { failures: u32 },
    Registered(Session),
    Stopped,
}

/// Invariants:
/// - At most one heartbeat is unacknowledged. It is resent unchanged until it is acknowledged or the session ends.
/// - Sequence numbers increase by one. They start at 1, or continue from an earlier registration with this master.
#[derive(Debug)]
struct Session {
    worker: WorkerId,
    epoch: SessionEpoch,
    interval: Duration,
    acknowledged: u64,
    /// No heartbeat has been sent yet.
    is_new: bool,
    unacknowledged: Option<Heartbeat>,
    /// The unacknowledged heartbeat has been sent, and its response is pending.
    is_in_flight: bool,
    failures: u32,
    /// Earliest time of the next heartbeat, which is delayed after a failure.
    retry_at: Monotonic,
    last_sent_at: Monotonic,
}

/// The state of the worker's relationship with one master.
#[derive(Debug)]
pub struct Core {
    phase: Phase,
    /// The latest state of each changed block that is not in a heartbeat yet. Holds at most [`PENDING_MAX`] entries.
    pending: BTreeMap<BlockId, Change>,
    /// Pending changes were discarded, so the worker must register again.
    has_overflowed: bool,
    /// Heartbeats after the next registration continue after this sequence number.
    resume_sequence: u64,
    /// Sequence number of the most recent heartbeat.
    last_sequence: u64,
    persisting: BTreeMap<ContainerId, Attempt>,
    rng: SeededRng,
}

impl Core {
    /// Creates an unregistered core. `seed` determines the jitter of retry delays.
    pub fn new(seed: u64) -> Core {
        let phase = Phase::Unregistered { failures: 0, retry_at: Monotonic::default() };
        Core {
            phase,
            pending: BTreeMap::new(),
            has_overflowed: false,
            resume_sequence: 0,
            last_sequence: 0,
            persisting: BTreeMap::new(),
            rng: SeededRng::new(seed),
        }
    }

    pub fn is_registered(&self) -> bool {
        matches!(self.phase, Phase::Registered(_))
    }

    /// Returns whether the worker is registered, and its last heartbeat has not failed.
    fn is_accepted(&self) -> bool {
        matches!(&self.phase, Phase::Registered(session) if session.failures == 0)
    }

    /// Returns whether the master has acknowledged every change that this core has received.
    fn is_reported(&self) -> bool {
        let Phase::Registered(session) = &self.phase else { return false };
        self.pending.is_empty()
            && !self.has_overflowed
            && !session.unacknowledged.as_ref().is_some_and(Heartbeat::has_changes)
    }

    /// Returns how many block changes the next step accepts. The others stay queued in the store.
    pub fn change_capacity(&self) -> usize {
        match &self.phase {
            Phase::Registered(session) if session.unacknowledged.is_none() => {
                CHANGES_MAX.saturating_sub(self.pending.len())
            }
            Phase::Registered(_) | Phase::Unregistered { .. } | Phase::Registering { .. } | Phase::Stopped => 0,
        }
    }

    /// Applies an event and returns the actions that it causes.
    pub fn step(&mut self, now: Monotonic, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        // After an acknowledgement, the next heartbeat waits for the next event, before which the driver passes in new
        // changes. With a slow master, a heartbeat sent immediately would never carry any.
        let is_acknowledgement = matches!(&event, Event::HeartbeatAcknowledged { commands, .. } if !commands.register);
        let batch_delay = if event == Event::ReportNow { Duration::ZERO } else { BATCH_DELAY };
        match event {
            Event::Tick | Event::ReportNow => {}
            Event::Changes(changes) => self.on_changes(changes),
            Event::Registered { worker, epoch, interval } => self.on_registered(now, worker, epoch, interval),
            Event::RegistrationFailed(_) => {
                if let Phase::Registering { failures } = self.phase {
                    self.phase = Phase::Unregistered {
                        failures: failures.saturating_add(1),
                        retry_at: now + self.retry_delay(failures),
                    };
                }
            }
            Event::HeartbeatAcknowledged { sequence, commands } => {
                self.on_acknowledged(now, sequence, commands, &mut actions)
            }
            Event::HeartbeatFailed { sequence, kind } => self.on_heartbeat_failed(now, sequence, kind),
            Event::PersistEnded { container, attempt } => {
                if self.persisting.get(&container) == Some(&attempt) {
                    self.persisting.remove(&container);
                }
            }
            Event::Stop => {
                self.phase = Phase::Stopped;
                let persisting = std::mem::take(&mut self.persisting);
                actions.extend(persisting.into_iter().map(|(id, attempt)| Action::CancelPersist(id, attempt)));
            }
        }
        if !is_acknowledgement {
            self.start_due_work(now, batch_delay, &mut actions);
        }
        actions
    }

    fn on_changes(&mut self, changes: Vec<Change>) {
        for change in changes {
            let block = match &change {
                Change::Present(report) => report.block,
                Change::Removed(block) => *block,
            };
            self.pending.insert(block, change);
        }
        if self.pending.len() > PENDING_MAX {
            self.pending.clear();
            self.has_overflowed = true;
        }
    }

    fn on_registered(&mut self, now: Monotonic, worker: WorkerId, epoch: SessionEpoch, interval: Duration) {
        let Phase::Registering { .. } = self.phase else { return };
        if std::mem::take(&mut self.has_overflowed) {
            self.phase = Phase::Unregistered { failures: 0, retry_at: now };
            return;
        }
        self.phase = Phase::Registered(Session {
            worker,
            epoch,
            interval,
            acknowledged: self.resume_sequence,
            is_new: true,
            unacknowledged: None,
            is_in_flight: false,
            failures: 0,
            retry_at: now,
            last_sent_at: now,
        });
    }

    fn on_acknowledged(&mut self, now: Monotonic, sequence: u64, commands: Commands, actions: &mut Vec<Action>) {
        let Phase::Registered(session) = &mut self.phase else { return };
        let Some(heartbeat) = session.unacknowledged.take_if(|heartbeat| heartbeat.sequence == sequence) else {
            return;
        };
        session.acknowledged = heartbeat.sequence;
        session.is_in_flight = false;
        session.failures = 0;
        if commands.register {
            self.phase = Phase::Unregistered { failures: 0, retry_at: now };
            return;
        }
        for container in commands.cancel_persist.into_iter().chain(commands.free.iter().copied()) {
            if let Some(attempt) = self.persisting.remove(&container) {
                actions.push(Action::CancelPersist(container, attempt));
            }
        }
        actions.extend(commands.free.into_iter().map(Action::Free));
        actions.extend(commands.evictable.into_iter().map(Action::MakeEvictable));
        actions.extend(commands.pin.into_iter().map(Action::Pin));
        actions.extend(commands.report.then_some(Action::ReportAll));
        for task in commands.persist {
            let old = self.persisting.get(&task.container).copied();
            let is_newer = old.is_none_or(|old| old < task.attempt);
            if !is_newer || (old.is_none() && self.persisting.len() >= PERSISTS_MAX) {
                continue;
            }
            actions.extend(old.map(|attempt| Action::CancelPersist(task.container, attempt)));
            self.persisting.insert(task.container, task.attempt);
            actions.push(Action::Persist(task));
        }
    }

    fn on_heartbeat_failed(&mut self, now: Monotonic, sequence: u64, kind: ErrorKind) {
        let failures = match &self.phase {
            Phase::Registered(session)
                if session.unacknowledged.as_ref().is_some_and(|heartbeat| heartbeat.sequence == sequence) =>
            {
                session.failures
            }
            Phase::Registered(_) | Phase::Unregistered { .. } | Phase::Registering { .. } | Phase::Stopped => return,
        };
        let retry_at = now + self.retry_delay(failures);
        let Phase::Registered(session) = &mut self.phase else { return };
        session.is_in_flight = false;
        session.failures = failures.saturating_add(1);
        session.retry_at = retry_at;
        // A transient failure leaves the session intact, but a rejection ends it.
        if !kind.is_transient() {
            self.phase = Phase::Unregistered { failures: failures.saturating_add(1), retry_at };
        }
    }

    /// Starts a registration or a heartbeat if one is due.
    fn start_due_work(&mut self, now: Monotonic, batch_delay: Duration, actions: &mut Vec<Action>) {
        if self.has_overflowed && matches!(self.phase, Phase::Registered(_)) {
            self.phase = Phase::Unregistered { failures: 0, retry_at: now };
        }
        match &mut self.phase {
            Phase::Unregistered { failures, retry_at } if now >= *retry_at => {
                // The registration carries the full block list, which includes the pending changes.
                self.phase = Phase::Registering { failures: *failures };
                self.pending.clear();
                self.has_overflowed = false;
                actions.push(Action::Register);
            }
            Phase::Registered(session) if !session.is_in_flight && now >= session.retry_at => {
                let elapsed = now - session.last_sent_at;
                let is_due = session.is_new
                    || elapsed >= session.interval
                    || (elapsed >= batch_delay && !self.pending.is_empty());
                if session.unacknowledged.is_some() || is_due {
                    let pending = &mut self.pending;
                    let heartbeat = session.unacknowledged.get_or_insert_with(|| {
                        build_heartbeat(session.worker, session.epoch, session.acknowledged + 1, pending)
                    });
                    self.last_sequence = heartbeat.sequence;
                    actions.push(Action::Heartbeat(heartbeat.clone()));
                    session.is_in_flight = true;
                    session.is_new = false;
                    session.last_sent_at = now;
                }
            }
            Phase::Unregistered { .. } | Phase::Registering { .. } | Phase::Registered(_) | Phase::Stopped => {}
        }
    }

    fn retry_delay(&mut self, failures: u32) -> Duration {
        let longest = BACKOFF.delay(failures);
        let share = u32::try_from(self.rng.below(512)).expect("a remainder below 512 fits");
        longest / 2 + longest / 1024 * share
    }

    /// Panics when an invariant does not hold.
    #[cfg(test)]
    fn check_invariants(&self) {
        assert!(self.pending.len() <= PENDING_MAX && self.persisting.len() <= PERSISTS_MAX);
        if let Phase::Registered(session) = &self.phase {
            assert!(
                !session.is_in_flight || session.unacknowledged.is_some(),
                "a heartbeat in flight is unacknowledged"
            );
            if let Some(heartbeat) = &session.unacknowledged {
                assert_eq!(heartbeat.sequence, session.acknowledged + 1);
            }
        }
    }
}

fn build_heartbeat(
    worker: WorkerId,
    epoch: SessionEpoch,
    sequence: u64,
    pending: &mut BTreeMap<BlockId, Change>,
) -> Heartbeat {
    let mut heartbeat = Heartbeat { worker, epoch, sequence, added: Vec::new(), removed: Vec::new() };
    let rest = pending.keys().nth(CHANGES_MAX).copied().map(|block| pending.split_off(&block)).unwrap_or_default();
    for change in std::mem::replace(pending, rest).into_values() {
        match change {
            Change::Present(report) => heartbeat.added.push(report),
            Change::Removed(block) => heartbeat.removed.push(block),
        }
    }
    heartbeat
}
