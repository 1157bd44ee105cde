//! Delivers messages among masters and their clients.

use super::*;

impl World {
    pub(super) fn send_peer_message(&mut self, from: usize, message: Outgoing, everywhere: LogIndex) {
        let digest = hash(&message.bytes);
        self.log(format_args!("master {} to {}: {digest:x}", from + 1, message.to));
        let (id, member) = (self.machines[from].id, message.to);
        // The member no longer exists. Its replacement has a different id.
        let Some(to) = self.machine_of(member) else {
            return self.enqueue_for_master(from, 1_000, MasterEvent::Unreachable { to: member });
        };
        if self.drops_peer_message(from, to) {
            return self.enqueue_for_master(from, 1_000, MasterEvent::Unreachable { to: member });
        }
        let (_, duplicate_rate, delay_rate) = self.network.fault_rates;
        let copies = if self.rng.per_mille(duplicate_rate) { 2 } else { 1 };
        for _ in 0..copies {
            let extra_us = if self.rng.per_mille(delay_rate) { self.rng.below(600_000) } else { 0 };
            let delay_us = self.rng.between(80, 900) + extra_us + 1000 * self.network.slow_ms[from][to];
            let message = message.bytes.clone();
            let event = MasterEvent::Deliver { from: id, to: member, message, everywhere };
            self.enqueue(delay_us, SimEvent::Master { master: to, run_id: None, event });
        }
    }

    /// Decides whether a message from one master to another is lost.
    pub(super) fn drops_peer_message(&mut self, from: usize, to: usize) -> bool {
        let is_cut = self.network.cut[from][to] + self.network.isolated[from] + self.network.isolated[to] > 0;
        is_cut || self.rng.per_mille(self.network.fault_rates.0)
    }

    /// Returns a random latency for a message between two masters.
    pub(super) fn peer_latency_us(&self, from: usize, to: usize) -> u64 {
        self.rng.between(80, 900) + 1000 * self.network.slow_ms[from][to]
    }

    /// Decides whether a message between a client and `master` is lost.
    pub(super) fn drops_client_message(&mut self, master: usize) -> bool {
        self.network.isolated[master] > 0 || self.rng.per_mille(self.network.fault_rates.0)
    }

    pub(super) fn next_call(&mut self, client: usize) -> Result<(), Failure> {
        let accepts_calls = matches!(self.phase, Phase::Setup | Phase::Faults | Phase::FinalReads);
        let now_us = self.timeline.now_us();
        if accepts_calls && self.workload.start_call(client, now_us, self.phase == Phase::FinalReads) {
            match self.workload.clients[client].native_call() {
                Some(call) => return self.start_native_call(client, call),
                None => self.send_client_request(client),
            }
        } else if self.phase == Phase::Setup || self.phase == Phase::Faults {
            // The client's test directory does not exist yet.
            self.enqueue(20_000, SimEvent::NextCall { client });
        }
        Ok(())
    }

    pub(super) fn send_client_request(&mut self, client: usize) {
        let masters = self.machines.len();
        let (attempt, master) = self.workload.clients[client].start_attempt(masters);
        if let Some((test_dir, call, _)) = self.workload.clients[client].request_of(attempt) {
            self.log(format_args!("client {client} calls master {} in {test_dir}: {call:?}", master + 1));
        }
        if self.drops_client_message(master) {
            let delay_us = self.rng.between(50_000, 800_000);
            return self
                .enqueue(delay_us, SimEvent::AttemptFailed { client, attempt, reason: "the master is unreachable" });
        }
        let delay_us = self.rng.between(80, 900);
        self.enqueue(
            delay_us,
            SimEvent::Master { master, run_id: None, event: MasterEvent::ClientRequest { client, attempt } },
        );
        let timeout_us = if self.workload.clients[client].is_read_only {
            self.rng.between(READ_ONLY_TIMEOUT_US.0, READ_ONLY_TIMEOUT_US.1)
        } else if self.rng.one_in(2) {
            CALL_TIMEOUT_US.1
        } else {
            self.rng.between(CALL_TIMEOUT_US.0, CALL_TIMEOUT_US.1)
        };
        self.enqueue(timeout_us, SimEvent::AttemptFailed { client, attempt, reason: "no response" });
    }

    pub(super) fn send_client_response(&mut self, master: usize, client: usize, attempt: u64, result: AttemptResult) {
        if self.drops_client_message(master) {
            let delay_us = self.rng.between(10_000, 300_000);
            return self.enqueue(delay_us, SimEvent::AttemptFailed { client, attempt, reason: "the response is lost" });
        }
        let delay_us = self.rng.between(80, 900);
        self.enqueue(delay_us, SimEvent::Response { client, attempt, result });
    }

    pub(super) fn handle_client_response(
        &mut self,
        client: usize,
        attempt: u64,
        result: AttemptResult,
    ) -> Result<(), Failure> {
        if self.workload.clients[client].attempt != attempt || !self.workload.clients[client].is_busy() {
            return Ok(());
        }
        self.log(format_args!("client {client} receives {result:?}"));
        match result {
            AttemptResult::Outcome(response) => {
                let pause_us = self.workload.finish_call(client, self.timeline.now_us(), response);
                self.enqueue(pause_us, SimEvent::NextCall { client });
                Ok(())
            }
            AttemptResult::Transient(_) => {
                self.schedule_retry(client);
                Ok(())
            }
            AttemptResult::Unexpected(message) => {
                let call = self.workload.clients[client].request_of(attempt);
                Err(Failure::new(Kind::Answer, format!("client {client}: {call:?} returned {message}")))
            }
        }
    }

    pub(super) fn handle_failed_attempt(&mut self, client: usize, attempt: u64, reason: &'static str) {
        if self.workload.clients[client].attempt != attempt || !self.workload.clients[client].is_busy() {
            return;
        }
        self.log(format_args!("client {client}: {reason}"));
        for machine in &mut self.machines {
            if let Some(process) = &mut machine.process {
                process.work.retain(|work| !matches!(work, Work::Call { client: owner, .. } if *owner == client));
            }
        }
        if self.workload.clients[client].is_read_only {
            self.workload.clients[client].abandon_call();
            return self.enqueue(1_000, SimEvent::NextCall { client });
        }
        self.schedule_retry(client);
    }

    fn schedule_retry(&mut self, client: usize) {
        let attempt = self.workload.clients[client].abandon_attempt();
        let delay_us = self.rng.between(10_000, 120_000);
        self.enqueue(delay_us, SimEvent::Retry { client, attempt });
    }
}
