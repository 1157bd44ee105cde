//! Starts and ends faults.

use super::*;

impl World {
    pub(super) fn begin_fault(&mut self, index: usize) -> Result<(), Failure> {
        if self.phase != Phase::Faults {
            return Ok(());
        }
        let planned = self.schedule.0[index];
        if let Fault::LogRot { master } | Fault::DiskLost { master } = planned.fault
            && !self.can_lose_disk(master)
        {
            let planned_us = self.recovery_start_us - 1000 * self.plan.faults_ms.saturating_sub(planned.at_ms);
            if self.timeline.now_us() < planned_us + DISK_FAULT_WAIT_US.0 {
                self.enqueue(DISK_FAULT_WAIT_US.1, SimEvent::BeginFault(index));
            }
            return Ok(());
        }
        self.log(format_args!("fault {:?}", planned.fault));
        self.statistics.faults += 1;
        let duration_us = 1000 * planned.for_ms;
        match planned.fault {
            Fault::PowerCut { master } => self.cut_power(master, duration_us),
            Fault::Blackout => {
                for master in 0..self.machines.len() {
                    let extra_us = self.rng.below(200_000);
                    self.cut_power(master, duration_us + extra_us);
                }
            }
            Fault::Kill { master } => {
                if self.machines[master].process.is_some() {
                    self.machines[master].kill();
                    self.disconnect_master(master);
                    self.enqueue(duration_us, SimEvent::Start { master });
                }
            }
            Fault::Pause { master } => {
                if self.machines[master].process.is_some() && !self.machines[master].is_paused {
                    self.machines[master].is_paused = true;
                    let run_id = self.machines[master].run_id;
                    self.enqueue(duration_us, SimEvent::Resume { master, run_id });
                }
            }
            Fault::Cut { from, to } => self.network.cut[from][to] += 1,
            Fault::Isolate { master } => self.network.isolated[master] += 1,
            Fault::Rain { loss, twice, late } => self.network.fault_rates = (loss, twice, late),
            Fault::SlowLink { from, to, ms } => self.network.slow_ms[from][to] = ms,
            Fault::SlowDisk { master, ms } => self.machines[master].fsync_ms = ms,
            Fault::StalledDisk { master } => {
                self.machines[master].stalled_until_us = self.timeline.now_us() + duration_us
            }
            Fault::StoreCut { master } => self.under_store.cut_off(&self.machines[master].address),
            Fault::WriteError { master } => self.machines[master].dirs.log.fail_next(DiskOp::Write, ErrorKind::Other),
            Fault::SyncError { master } => self.machines[master].dirs.log.fail_next(DiskOp::Sync, ErrorKind::Other),
            Fault::DatabaseError { master } => self.machines[master].dirs.metastore.fail_next(),
            Fault::DiskFull { master } => {
                self.machines[master].dirs.log.set_capacity(0);
                self.machines[master].dirs.metastore.set_full(true);
            }
            Fault::LogRot { master } => self.corrupt_log(master, duration_us),
            Fault::DiskLost { master } => self.lose_disks(master),
            Fault::ClockJump { master, by_ms } => self.machines[master].clock.jump(by_ms),
            Fault::HandOver { to } => self.transfer_leadership(to)?,
            Fault::AddMaster { master } => self.request_join(master),
            Fault::RemoveMaster { master } => self.request_removal(master),
            Fault::RemoveLeader => {
                if let Some(leader) = self.leader() {
                    self.request_removal(leader);
                }
            }
            Fault::StoreAway => self.under_store.update_faults(|faults| faults.is_down = true),
            Fault::StoreSlow { ms } => self.under_store.update_faults(|faults| faults.slow_ms = ms),
            Fault::StoreForgetful { per_mille } => {
                self.under_store.update_faults(|faults| faults.loss_per_mille = per_mille)
            }
            Fault::Worker(fault) => self.begin_worker_fault(fault, duration_us),
        }
        self.enqueue(duration_us, SimEvent::EndFault(index));
        Ok(())
    }

    pub(super) fn cut_power(&mut self, master: usize, duration_us: u64) {
        self.machines[master].cut_power(&self.rng, self.flushing[master]);
        self.disconnect_master(master);
        self.enqueue(duration_us, SimEvent::Start { master });
    }

    fn corrupt_log(&mut self, master: usize, duration_us: u64) {
        if self.rng.one_in(2) {
            self.cut_power(master, duration_us);
        } else {
            self.machines[master].kill();
            self.disconnect_master(master);
            self.enqueue(duration_us, SimEvent::Start { master });
        }
        let location = self.machines[master].corrupt_log(&self.rng);
        self.log(format_args!("a bit flips in {location} of master {}", master + 1));
    }

    pub(super) fn transfer_leadership(&mut self, to: usize) -> Result<(), Failure> {
        let id = self.machines[to].id;
        for master in 0..self.machines.len() {
            let now = self.machines[master].now();
            let is_paused = self.machines[master].is_paused;
            if let Some(process) = &mut self.machines[master].process
                && process.harness.leads()
                && master != to
                && !is_paused
            {
                process.harness.step(now, Event::HandOver(Ticket(u64::MAX), id));
                return self.run_until_idle(master);
            }
        }
        Ok(())
    }

    pub(super) fn end_fault(&mut self, index: usize) {
        match self.schedule.0[index].fault {
            Fault::Cut { from, to } => self.network.cut[from][to] = self.network.cut[from][to].saturating_sub(1),
            Fault::Isolate { master } => {
                self.network.isolated[master] = self.network.isolated[master].saturating_sub(1);
            }
            Fault::Rain { .. } => self.network.fault_rates = (0, 0, 0),
            Fault::SlowLink { from, to, .. } => self.network.slow_ms[from][to] = 0,
            Fault::StoreCut { master } => self.under_store.reconnect(&self.machines[master].address),
            Fault::SlowDisk { master, .. } => self.machines[master].fsync_ms = 0,
            Fault::DiskFull { master } => {
                self.machines[master].dirs.log.set_capacity(usize::MAX);
                self.machines[master].dirs.metastore.set_full(false);
            }
            Fault::StoreAway => self.under_store.update_faults(|faults| faults.is_down = false),
            Fault::StoreSlow { .. } => self.under_store.update_faults(|faults| faults.slow_ms = 0),
            Fault::StoreForgetful { .. } => self.under_store.update_faults(|faults| faults.loss_per_mille = 0),
            Fault::Worker(fault) => self.end_worker_fault(fault),
            Fault::PowerCut { .. }
            | Fault::Blackout
            | Fault::Kill { .. }
            | Fault::Pause { .. }
            | Fault::StalledDisk { .. }
            | Fault::WriteError { .. }
            | Fault::SyncError { .. }
            | Fault::DatabaseError { .. }
            | Fault::LogRot { .. }
            | Fault::DiskLost { .. }
            | Fault::ClockJump { .. }
            | Fault::HandOver { .. }
            | Fault::AddMaster { .. }
            | Fault::RemoveMaster { .. }
            | Fault::RemoveLeader => {}
        }
    }

    /// Ends the fault phase: restores the network, the under store and the disks, and starts or resumes every server.
    pub(super) fn start_recovery(&mut self) -> Result<(), Failure> {
        self.phase = Phase::Recovery;
        self.recovery_start_us = self.timeline.now_us();
        self.log(format_args!("fault injection ends"));
        let count = self.machines.len();
        self.network = Network {
            cut: vec![vec![0; count]; count],
            isolated: vec![0; count],
            slow_ms: vec![vec![0; count]; count],
            fault_rates: (0, 0, 0),
        };
        self.under_store.update_faults(|faults| *faults = Default::default());
        for master in 0..count {
            let machine = &mut self.machines[master];
            machine.fsync_ms = 0;
            machine.stalled_until_us = 0;
            self.under_store.reconnect(&machine.address);
            machine.dirs.log.set_capacity(usize::MAX);
            machine.dirs.metastore.repair();
            let run_id = machine.run_id;
            self.resume_master(master, run_id)?;
            self.start_master(master)?;
        }
        self.recover_workers()
    }
}
