//! Disk loss, membership changes, and the simulated operator who handles them.

use super::*;

/// Minimum and maximum delay before the operator acts on a master.
const OPERATOR_DELAY_US: (u64, u64) = (100_000, 1_000_000);
/// Interval between the operator's rounds.
const OPERATOR_INTERVAL_US: u64 = 200_000;
/// The operator never shrinks the group below this size.
const MASTERS_MIN: usize = 3;

impl World {
    /// Returns the machine that currently has this member id.
    pub(super) fn machine_of(&self, id: MemberId) -> Option<usize> {
        self.machines.iter().position(|machine| machine.id == id)
    }

    /// Returns whether the group can tolerate the loss of this master's disk. No membership change may be pending, and
    /// all members must be voters. Every other member must have durably stored all applied entries and the commit of
    /// the current membership.
    pub(super) fn can_lose_disk(&self, master: usize) -> bool {
        let (applied, term) = self.checker.applied();
        let is_up_to_date = |machine: &Machine| {
            machine.has_durable_entry(applied, term)
                && self.has_wanted_membership(machine)
                && machine.committed() >= self.membership_index
        };
        let is_settled = |machine: &Machine| !machine.is_lost && machine.is_wanted != machine.is_unassigned();
        let mut others =
            self.machines.iter().enumerate().filter(|(index, machine)| *index != master && machine.is_wanted);
        self.machines[master].is_wanted
            && self.machines.iter().all(is_settled)
            && others.all(|(_, machine)| is_up_to_date(machine))
    }

    /// Returns whether the membership that `machine` has applied consists of exactly the wanted machines, all as
    /// voters.
    pub(super) fn has_wanted_membership(&self, machine: &Machine) -> bool {
        let Some(members) = machine.process.as_ref().and_then(|process| process.harness.members()) else {
            return false;
        };
        let mut wanted = self.machines.iter().filter(|machine| machine.is_wanted);
        members.iter().count() == wanted.clone().count() && wanted.all(|machine| members.is_voter(machine.id))
    }

    /// Destroys a master's disks. If the plan has membership changes, the master returns with empty disks. Otherwise it
    /// stays down.
    pub(super) fn lose_disks(&mut self, master: usize) {
        if !self.plan.changes {
            self.machines[master].is_lost = true;
            return;
        }
        self.log(format_args!("the disks of master {} are replaced", master + 1));
        self.machines[master].replace_disks();
        self.flushing[master] = false;
        self.disconnect_master(master);
        self.delay_operator(master);
        if let (Some(Bug::OldId), Some(previous_id)) = (self.plan.bug, self.machines[master].previous_id) {
            self.machines[master].id = previous_id;
            self.enqueue(RESTART_US, SimEvent::Start { master });
        }
    }

    fn delay_operator(&mut self, master: usize) {
        self.machines[master].operator_due_us =
            self.timeline.now_us() + self.rng.between(OPERATOR_DELAY_US.0, OPERATOR_DELAY_US.1);
    }

    /// Asks the operator to add a spare machine to the group.
    pub(super) fn request_join(&mut self, master: usize) {
        let machine = &mut self.machines[master];
        if machine.is_unassigned() && !machine.is_wanted {
            machine.is_wanted = true;
            self.delay_operator(master);
        }
    }

    /// Asks the operator to remove a master from the group.
    pub(super) fn request_removal(&mut self, master: usize) {
        let wanted = self.machines.iter().filter(|machine| machine.is_wanted).count();
        if wanted > MASTERS_MIN && self.machines[master].is_wanted {
            self.machines[master].is_wanted = false;
            self.delay_operator(master);
        }
    }

    /// Returns a running leader that has applied the last membership change.
    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |machine: &Machine| {
            let process = machine.process.as_ref().filter(|process| process.harness.leads() && !machine.is_paused);
            // A leader that has missed the last change is about to be deposed, so the operator ignores it.
            process.is_some_and(|process| process.harness.applied() >= self.membership_index)
        };
        self.machines.iter().position(leads)
    }

    /// Has the leader take the next step for each master that is to join or leave. Once the leader has an id for a
    /// joining master, it sends that id to the master.
    pub(super) fn run_operator(&mut self) -> Result<(), Failure> {
        self.enqueue(OPERATOR_INTERVAL_US, SimEvent::Operate);
        for master in 0..self.machines.len() {
            if self.machines[master].operator_due_us > self.timeline.now_us() {
                continue;
            }
            match (self.machines[master].is_wanted, self.machines[master].is_unassigned()) {
                (true, true) => self.advance_join(master)?,
                (true, false) => {}
                (false, _) => self.advance_removal(master)?,
            }
        }
        Ok(())
    }

    fn advance_join(&mut self, master: usize) -> Result<(), Failure> {
        let (address, previous_id) = (self.machines[master].address.clone(), self.machines[master].previous_id);
        let Some((leader, members)) = self.leader_and_members() else { return Ok(()) };
        let assigned_id = members.with_address(&address).find(|id| Some(*id) != previous_id);
        match assigned_id {
            Some(id) if !self.drops_peer_message(leader, master) => {
                let (delay_us, run_id) = (self.peer_latency_us(leader, master), self.machines[master].run_id);
                self.enqueue(delay_us, SimEvent::Admit { master, run_id, id });
                Ok(())
            }
            Some(_) => Ok(()),
            None => {
                let replaces = previous_id.filter(|previous_id| members.member(*previous_id).is_some());
                self.propose_change(leader, Change::AddLearner { address, replaces })
            }
        }
    }

    /// Takes the next step in removing a master. The removal waits until all remaining masters are voters, because the
    /// group would otherwise depend on too few.
    fn advance_removal(&mut self, master: usize) -> Result<(), Failure> {
        let Some((leader, members)) = self.leader_and_members() else { return Ok(()) };
        let address = &self.machines[master].address;
        let learner = members.with_address(address).find(|id| !members.is_voter(*id));
        let Some(id) = learner.or_else(|| members.with_address(address).next()) else {
            if !self.machines[master].is_unassigned() {
                self.log(format_args!("master {} has left the group", master + 1));
                self.statistics.removed += 1;
                self.machines[master].retire();
                self.flushing[master] = false;
                self.disconnect_master(master);
            }
            return Ok(());
        };
        let mut staying = self.machines.iter().filter(|machine| machine.is_wanted);
        if !staying.all(|machine| members.is_voter(machine.id)) {
            return Ok(());
        }
        if self.machines[leader].id == id {
            let next = self.machines.iter().position(|machine| machine.is_wanted && machine.process.is_some());
            return next.map_or(Ok(()), |next| self.transfer_leadership(next));
        }
        self.propose_change(leader, Change::Remove(id))
    }

    fn leader_and_members(&self) -> Option<(usize, Arc<Membership>)> {
        let leader = self.leader()?;
        Some((leader, self.machines[leader].process.as_ref()?.harness.members()?))
    }

    fn propose_change(&mut self, leader: usize, change: Change) -> Result<(), Failure> {
        let now = self.machines[leader].now();
        if let Some(process) = &mut self.machines[leader].process {
            process.harness.step(now, Event::Change(Ticket(u64::MAX), change));
        }
        self.run_until_idle(leader)
    }

    /// Permanently assigns a member id to a joining master, and starts it.
    pub(super) fn admit(&mut self, master: usize, run_id: u64, id: MemberId) -> Result<(), Failure> {
        if !self.machines[master].is_unassigned() || self.machines[master].run_id != run_id {
            return Ok(());
        }
        self.log(format_args!("master {} joins as {id}", master + 1));
        self.statistics.admitted += 1;
        self.machines[master].id = id;
        self.start_master(master)
    }
}
