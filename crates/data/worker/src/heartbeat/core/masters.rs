//! The control logic for a group of masters: one [`Core`] each, sharing one session.
//!
//! A [`Core`] is the state machine for registration and heartbeats with one master. A session is a registration of this
//! worker, identified by its epoch. The leader grants the session through the journal, and the worker then registers
//! with the standbys under the same session. Commands from an older term are ignored. With one master, [`Masters`]
//! behaves exactly like a single [`Core`].

use super::{Action, CHANGES_MAX, Commands, Core, Event, Phase};
use crate::master_client::registration::ResumePoint;
use types::{ContainerId, ErrorKind, Monotonic, SessionEpoch, Term, WorkerId};

/// The slot of a master in the worker's roster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct MasterIndex(pub usize);

#[derive(Debug)]
pub struct Masters {
    cores: Vec<Core>,
    /// The newest session that a master has accepted. It is tracked only if there are several masters.
    session: Option<(WorkerId, SessionEpoch)>,
    /// For each master, the session epoch in the last registration sent to it, or 0 if it requested a new session.
    requested_epochs: Vec<u64>,
    /// The highest term seen in any master's commands since the session began.
    term: Term,
}

impl Masters {
    /// Creates one core for each of `count` masters. `seed` determines the jitter of retry delays.
    pub fn new(count: usize, seed: u64) -> Masters {
        let cores = (0..count).zip(seed..=u64::MAX).map(|(_, seed)| Core::new(seed)).collect();
        Masters { cores, session: None, requested_epochs: vec![0; count], term: Term(0) }
    }

    /// Adds a master, with which the worker registers at the next tick.
    pub fn add(&mut self, seed: u64) {
        if let [Core { phase: Phase::Registered(session), .. }] = &self.cores[..] {
            self.session = Some((session.worker, session.epoch));
        }
        self.cores.push(Core::new(seed));
        self.requested_epochs.push(0);
    }

    /// Returns whether the worker is registered with at least one master.
    pub fn is_registered(&self) -> bool {
        self.cores.iter().any(Core::is_registered)
    }

    /// Returns whether at least one master accepts the worker's heartbeats.
    pub fn is_accepted(&self) -> bool {
        self.cores.iter().any(Core::is_accepted)
    }

    /// Returns whether the worker is registered, and all of its masters have acknowledged every change so far.
    pub fn is_reported(&self) -> bool {
        self.is_registered() && self.cores.iter().all(|core| core.is_reported() || !core.is_registered())
    }

    /// Returns how many block changes the next step accepts. In a group, a slow master does not hold up the others.
    pub fn change_capacity(&self) -> usize {
        match &self.cores[..] {
            [only] => only.change_capacity(),
            cores if cores.iter().any(needs_changes) => CHANGES_MAX,
            _ => 0,
        }
    }

    /// Returns the session that the registration with `master` must resume.
    pub fn resume_point(&self, master: MasterIndex) -> ResumePoint {
        match self.requested_epochs[master.0] {
            0 => ResumePoint::default(),
            epoch => ResumePoint { epoch, sequence: self.cores[master.0].resume_sequence },
        }
    }

    /// Applies an event of the worker itself to all cores: a tick, block changes, the end of a persist, or shutdown.
    pub fn step(&mut self, now: Monotonic, event: &Event) -> Vec<(MasterIndex, Action)> {
        let mut actions = Vec::new();
        for index in 0..self.cores.len() {
            let event = match event {
                // An unregistered master will get the full block list with its registration.
                Event::Changes(_) if self.cores.len() > 1 && !needs_changes(&self.cores[index]) => Event::Tick,
                event => event.clone(),
            };
            actions.extend(self.step_core(now, MasterIndex(index), event));
        }
        actions
    }

    /// Applies the result of a call to one master.
    pub fn on_response(&mut self, now: Monotonic, master: MasterIndex, event: Event) -> Vec<(MasterIndex, Action)> {
        let mut actions = Vec::new();
        let event = if let Event::HeartbeatAcknowledged { sequence, commands } = event {
            Event::HeartbeatAcknowledged { sequence, commands: self.filter_commands(master, commands, &mut actions) }
        } else {
            event
        };
        let is_group = self.cores.len() > 1;
        let new_session =
            if let Event::Registered { worker, epoch, .. } = &event { Some((*worker, *epoch)) } else { None };
        // Only a current leader grants a new session. Its term is lower than before if its state was put back.
        if new_session.is_some_and(|(_, epoch)| self.session.is_none_or(|(_, current)| current < epoch)) {
            self.term = Term(0);
        }
        let is_session_unknown = is_group && event == Event::RegistrationFailed(ErrorKind::NotFound);
        let ended_epoch = if is_session_unknown { self.end_session(master) } else { None };
        actions.extend(self.step_core(now, master, event));
        if let Some(ended_epoch) = ended_epoch {
            // Only the leader can grant a new session, and it may not know yet that this one has ended.
            actions.extend(self.register_others(now, master, |epoch| epoch == ended_epoch));
        }
        if let Some(session) = new_session.filter(|_| is_group) {
            actions.extend(self.adopt_session(now, master, session));
        }
        actions
    }

    /// Makes the other masters switch to the session that `master` has accepted. If that session is outdated, registers
    /// with `master` again instead.
    fn adopt_session(
        &mut self,
        now: Monotonic,
        master: MasterIndex,
        session: (WorkerId, SessionEpoch),
    ) -> Vec<(MasterIndex, Action)> {
        if self.session.is_some_and(|(_, epoch)| epoch > session.1) {
            self.cores[master.0].phase = Phase::Unregistered { failures: 0, retry_at: now };
            return self.step_core(now, master, Event::Tick);
        }
        self.session = Some(session);
        for core in &mut self.cores {
            if let Phase::Unregistered { retry_at, .. } = &mut core.phase {
                *retry_at = now;
            }
        }
        self.register_others(now, master, |epoch| epoch != session.1)
    }

    /// Handles a master's rejection of the session that the worker tried to resume. Returns its epoch if it was the
    /// current session.
    fn end_session(&mut self, master: MasterIndex) -> Option<SessionEpoch> {
        let requested = std::mem::take(&mut self.requested_epochs[master.0]);
        let ended_epoch = self.session.map(|(_, epoch)| epoch).filter(|epoch| epoch.0 == requested)?;
        self.session = None;
        Some(ended_epoch)
    }

    /// Registers with the masters other than `master`: immediately if their session has ended, and when their retry is
    /// due if they are unregistered.
    fn register_others(
        &mut self,
        now: Monotonic,
        master: MasterIndex,
        has_ended: impl Fn(SessionEpoch) -> bool,
    ) -> Vec<(MasterIndex, Action)> {
        let mut actions = Vec::new();
        for index in (0..self.cores.len()).filter(|index| *index != master.0) {
            let phase = &mut self.cores[index].phase;
            if matches!(phase, Phase::Registered(session) if has_ended(session.epoch)) {
                *phase = Phase::Unregistered { failures: 0, retry_at: now };
            }
            if matches!(phase, Phase::Unregistered { .. }) {
                actions.extend(self.step_core(now, MasterIndex(index), Event::Tick));
            }
        }
        actions
    }

    /// Drops the commands of an older term. Cancels persists that other masters started and that these commands replace
    /// or end.
    fn filter_commands(
        &mut self,
        master: MasterIndex,
        commands: Commands,
        actions: &mut Vec<(MasterIndex, Action)>,
    ) -> Commands {
        if commands.term < self.term {
            return Commands { register: commands.register, term: commands.term, ..Commands::default() };
        }
        self.term = commands.term;
        let replaced = commands.persist.iter().map(|task| (task.container, Some(task.attempt)));
        let ended = commands.free.iter().chain(&commands.cancel_persist).map(|container| (*container, None));
        for (container, attempt) in replaced.chain(ended).collect::<Vec<(ContainerId, _)>>() {
            for index in (0..self.cores.len()).filter(|index| *index != master.0) {
                let persisting = &mut self.cores[index].persisting;
                let older = persisting.get(&container).copied().filter(|old| attempt.is_none_or(|new| *old < new));
                if let Some(old) = older {
                    persisting.remove(&container);
                    actions.push((MasterIndex(index), Action::CancelPersist(container, old)));
                }
            }
        }
        commands
    }

    fn step_core(&mut self, now: Monotonic, master: MasterIndex, event: Event) -> Vec<(MasterIndex, Action)> {
        let is_group = self.cores.len() > 1;
        let session = self.session.map_or(0, |(_, epoch)| epoch.0);
        let core = &mut self.cores[master.0];
        let actions = core.step(now, event);
        if is_group && actions.contains(&Action::Register) {
            core.resume_sequence = if session > 0 { core.last_sequence } else { 0 };
            self.requested_epochs[master.0] = session;
        }
        actions.into_iter().map(|action| (master, action)).collect()
    }
}

/// Returns whether a master needs block changes. During a registration it does, because the block list may already have
/// been taken.
fn needs_changes(core: &Core) -> bool {
    matches!(core.phase, Phase::Registered(_) | Phase::Registering { .. })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block_store::{Change, Report};
    use crate::heartbeat::core::Heartbeat;
    use std::time::Duration;
    use types::BlockId;

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    fn registered(epoch: u64) -> Event {
        Event::Registered { worker: WorkerId(7), epoch: SessionEpoch(epoch), interval: Duration::from_secs(1) }
    }

    fn block(number: u64) -> BlockId {
        ContainerId(1).block(number).expect("the index is valid")
    }

    /// Returns a group of three masters that have all accepted the worker. The second one leads.
    fn registered_group() -> Masters {
        let mut masters = Masters::new(3, 1);
        let actions = masters.step(at(0), &Event::Tick);
        assert_eq!(actions, [0, 1, 2].map(|master| (MasterIndex(master), Action::Register)));
        for standby in [0, 2] {
            assert_eq!(masters.resume_point(MasterIndex(standby)).epoch, 0);
            masters.on_response(at(1), MasterIndex(standby), Event::RegistrationFailed(ErrorKind::Unavailable));
        }
        let actions = masters.on_response(at(2), MasterIndex(1), registered(5));
        assert!(
            matches!(
                &actions[..],
                [
                    (MasterIndex(1), Action::Heartbeat(_)),
                    (MasterIndex(0), Action::Register),
                    (MasterIndex(2), Action::Register)
                ]
            ),
            "the standbys are contacted immediately: {actions:?}"
        );
        assert_eq!(masters.resume_point(MasterIndex(0)), ResumePoint { epoch: 5, sequence: 0 });
        masters.on_response(at(3), MasterIndex(0), registered(5));
        masters.on_response(at(3), MasterIndex(2), registered(5));
        for master in 0..3 {
            acknowledge(&mut masters, 4, master, 1, Commands::default());
        }
        masters
    }

    fn acknowledge(
        masters: &mut Masters,
        ms: u64,
        master: usize,
        sequence: u64,
        commands: Commands,
    ) -> Vec<(MasterIndex, Action)> {
        masters.on_response(at(ms), MasterIndex(master), Event::HeartbeatAcknowledged { sequence, commands })
    }

    fn heartbeats(actions: &[(MasterIndex, Action)]) -> Vec<(usize, &Heartbeat)> {
        let mut heartbeats = Vec::new();
        for (master, action) in actions {
            if let Action::Heartbeat(heartbeat) = action {
                heartbeats.push((master.0, heartbeat));
            }
        }
        heartbeats
    }

    #[test]
    fn every_master_receives_every_change_independently() {
        let mut masters = registered_group();
        let change = Change::Present(Report { block: block(1), resident_bytes: 1, unpersisted: true, is_extra: false });
        assert!(masters.is_reported(), "no block has changed yet");
        let sent = masters.step(at(100), &Event::Changes(vec![change]));
        let summarize = |actions: &[(MasterIndex, Action)]| -> Vec<(usize, usize, usize)> {
            heartbeats(actions)
                .iter()
                .map(|(master, heartbeat)| (*master, heartbeat.added.len(), heartbeat.removed.len()))
                .collect()
        };
        assert_eq!(summarize(&sent), [(0, 1, 0), (1, 1, 0), (2, 1, 0)]);
        // The third master does not respond, and the others continue.
        acknowledge(&mut masters, 101, 0, 2, Commands::default());
        acknowledge(&mut masters, 101, 1, 2, Commands::default());
        assert!(!masters.is_reported(), "one master has not acknowledged the change");
        masters.on_response(
            at(101),
            MasterIndex(2),
            Event::HeartbeatFailed { sequence: 2, kind: ErrorKind::Unavailable },
        );
        assert_eq!(masters.change_capacity(), CHANGES_MAX);
        let sent = masters.step(at(9000), &Event::Changes(vec![Change::Removed(block(1))]));
        assert_eq!(
            summarize(&sent),
            [(0, 0, 1), (1, 0, 1), (2, 1, 0)],
            "the third master gets the old heartbeat again"
        );
    }

    #[test]
    fn a_restarted_master_resumes_the_current_session_and_sequence() {
        let mut masters = registered_group();
        masters.step(at(2000), &Event::Tick);
        let actions = acknowledge(&mut masters, 2001, 2, 2, Commands { register: true, ..Commands::default() });
        assert_eq!(actions, [(MasterIndex(2), Action::Register)]);
        assert_eq!(masters.resume_point(MasterIndex(2)), ResumePoint { epoch: 5, sequence: 2 });
        let actions = masters.on_response(at(2002), MasterIndex(2), registered(5));
        assert_eq!(
            heartbeats(&actions).iter().map(|(master, heartbeat)| (*master, heartbeat.sequence)).collect::<Vec<_>>(),
            [(2, 3)]
        );
    }

    #[test]
    fn an_ended_session_is_replaced_at_all_masters() {
        let mut masters = registered_group();
        masters.step(at(2000), &Event::Tick);
        acknowledge(&mut masters, 2001, 1, 2, Commands { register: true, ..Commands::default() });
        let actions = masters.on_response(at(2002), MasterIndex(1), Event::RegistrationFailed(ErrorKind::NotFound));
        assert_eq!(
            actions,
            [(MasterIndex(0), Action::Register), (MasterIndex(2), Action::Register)],
            "one of them may lead by now"
        );
        assert_eq!([0, 1, 2].map(|master| masters.resume_point(MasterIndex(master))), [ResumePoint::default(); 3]);
        for standby in [0, 2] {
            masters.on_response(at(2003), MasterIndex(standby), Event::RegistrationFailed(ErrorKind::Unavailable));
        }
        let again = masters.step(at(2120), &Event::Tick);
        assert!(again.contains(&(MasterIndex(1), Action::Register)), "{again:?}");
        for standby in [0, 2] {
            masters.on_response(at(2121), MasterIndex(standby), Event::RegistrationFailed(ErrorKind::Unavailable));
        }
        let actions = masters.on_response(at(2122), MasterIndex(1), registered(9));
        assert!(
            actions.contains(&(MasterIndex(0), Action::Register))
                && actions.contains(&(MasterIndex(2), Action::Register)),
            "{actions:?}"
        );
        assert_eq!(masters.resume_point(MasterIndex(0)).epoch, 9);
    }

    #[test]
    fn a_late_rejection_of_an_old_session_keeps_the_current_one() {
        let mut masters = registered_group();
        // The third master is paused, so its registration under the first session stays in flight.
        masters.step(at(2000), &Event::Tick);
        acknowledge(&mut masters, 2001, 2, 2, Commands { register: true, ..Commands::default() });
        assert_eq!(masters.resume_point(MasterIndex(2)).epoch, 5);
        acknowledge(&mut masters, 2002, 1, 2, Commands { register: true, ..Commands::default() });
        masters.on_response(at(2003), MasterIndex(1), Event::RegistrationFailed(ErrorKind::NotFound));
        assert!(masters.step(at(9000), &Event::Tick).contains(&(MasterIndex(1), Action::Register)));
        assert_eq!(masters.resume_point(MasterIndex(1)), ResumePoint::default());
        masters.on_response(at(9001), MasterIndex(1), registered(9));
        masters.on_response(at(9002), MasterIndex(2), Event::RegistrationFailed(ErrorKind::NotFound));
        assert!(masters.step(at(20_000), &Event::Tick).contains(&(MasterIndex(2), Action::Register)));
        assert_eq!(masters.resume_point(MasterIndex(2)).epoch, 9, "a standby can only join the existing session");
    }

    #[test]
    fn commands_of_an_older_term_are_ignored() {
        let mut masters = registered_group();
        let frees = |term| Commands { term: Term(term), free: vec![ContainerId(4)], ..Commands::default() };
        masters.step(at(2000), &Event::Tick);
        let obeyed = acknowledge(&mut masters, 2001, 0, 2, frees(8));
        assert_eq!(obeyed, [(MasterIndex(0), Action::Free(ContainerId(4)))]);
        assert_eq!(acknowledge(&mut masters, 2002, 1, 2, frees(7)), [], "a deposed leader's commands are ignored");
    }

    #[test]
    fn a_new_session_may_begin_at_a_lower_term() {
        let mut masters = Masters::new(1, 1);
        let frees = |term| Commands { term: Term(term), free: vec![ContainerId(4)], ..Commands::default() };
        masters.step(at(0), &Event::Tick);
        masters.on_response(at(1), MasterIndex(0), registered(5));
        acknowledge(&mut masters, 2, 0, 1, Commands { register: true, ..frees(8) });
        masters.step(at(3), &Event::Tick);
        masters.on_response(at(4), MasterIndex(0), registered(3));
        let obeyed = acknowledge(&mut masters, 5, 0, 1, frees(7));
        assert_eq!(obeyed, [(MasterIndex(0), Action::Free(ContainerId(4)))]);
    }
}
