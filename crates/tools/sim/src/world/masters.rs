//! Starts, stops and pauses master processes, and executes the actions of their cores.

use super::*;
use crate::calls::root_principal;
use crate::data_clients::Reply;

impl World {
    pub(super) fn start_master(&mut self, master: usize) -> Result<(), Failure> {
        let machine = &self.machines[master];
        if machine.process.is_some() || machine.is_lost || machine.is_unassigned() {
            return Ok(());
        }
        if machine.dirs.is_installing() && self.phase == Phase::Faults && self.rng.one_in(2) {
            match self.machines[master].install_with_power_failure(&self.rng) {
                Ok(()) => {}
                Err(StartError::Disk(reason)) => {
                    self.log(format_args!("master {} loses power during a snapshot install: {reason}", master + 1));
                    self.cut_power(master, RESTART_US);
                    return Ok(());
                }
                Err(error) => return self.handle_start_error(master, &error),
            }
        }
        let rng = Rng::new(self.plan.seed, &format!("process {master} {}", self.machines[master].run_id));
        let count = u64::try_from(self.plan.masters).expect("the count fits");
        self.flushing[master] = false;
        match self.machines[master].start(count, &self.under_store, &self.key, rng) {
            Ok(()) => {
                self.statistics.starts += 1;
                self.log(format_args!("master {} starts", master + 1));
                self.checker.check_records(&self.machines[master])?;
                let first_us = self.rng.below(TICK_US);
                self.enqueue_for_master(master, first_us, MasterEvent::Tick);
                Ok(())
            }
            Err(error @ StartError::Disk(_)) if self.phase != Phase::FinalReads => {
                self.log(format_args!("master {} cannot start: {error}", master + 1));
                self.machines[master].dirs.log.kill_process();
                self.enqueue(RESTART_US, SimEvent::Start { master });
                Ok(())
            }
            Err(error) => self.handle_start_error(master, &error),
        }
    }

    /// Handles a master that refuses to start. This is a failure unless the master was removed or its log was
    /// corrupted.
    fn handle_start_error(&mut self, master: usize, error: &StartError) -> Result<(), Failure> {
        let machine = &self.machines[master];
        if !machine.is_wanted && error.is_removal() {
            self.log(format_args!("master {} stays down: {error}", master + 1));
        } else if machine.is_corrupt && error.is_corruption() {
            self.log(format_args!("master {} refuses its log: {error}", master + 1));
            self.statistics.refused += 1;
            self.lose_disks(master);
        } else {
            return Err(Failure::new(Kind::Start, format!("master {} cannot start: {error}", master + 1)));
        }
        Ok(())
    }

    /// Stops a master after a fatal error, and schedules its restart.
    pub(super) fn stop_master(&mut self, master: usize, reason: &str) {
        self.log(format_args!("master {} stops: {reason}", master + 1));
        self.machines[master].kill();
        self.disconnect_master(master);
        self.enqueue(RESTART_US, SimEvent::Start { master });
    }

    /// Drops the deferred events of a master whose process has ended, and breaks its connections.
    pub(super) fn disconnect_master(&mut self, master: usize) {
        self.deferred[master].clear();
        for client in 0..self.workload.clients.len() {
            if self.workload.clients[client].is_waiting_for(master) {
                let attempt = self.workload.clients[client].attempt;
                let delay_us = self.rng.between(100, 20_000);
                self.enqueue(delay_us, SimEvent::AttemptFailed { client, attempt, reason: "the master is down" });
            }
        }
        self.fail_requests_to_master(master);
        self.fail_native_requests(master);
    }

    pub(super) fn resume_master(&mut self, master: usize, run_id: u64) -> Result<(), Failure> {
        if self.machines[master].run_id != run_id || !self.machines[master].is_paused {
            return Ok(());
        }
        self.log(format_args!("master {} resumes", master + 1));
        self.machines[master].is_paused = false;
        let is_request = |(_, event): &(_, MasterEvent)| matches!(event, MasterEvent::ClientRequest { .. });
        let (requests, mut rest): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.deferred[master]).into_iter().partition(is_request);
        // After a pause, the threads that serve connections may run before the core's thread.
        if self.rng.one_in(2) {
            for (_, event) in requests {
                if let MasterEvent::ClientRequest { client, attempt } = event {
                    self.serve_client(master, client, attempt);
                }
            }
            self.poll_master_work(master);
        } else {
            rest.extend(requests);
        }
        for (target_run_id, event) in rest {
            self.dispatch_to_master(master, target_run_id.or(Some(run_id)), event)?;
        }
        self.run_until_idle(master)
    }

    /// Starts to serve a client request that has arrived at a master.
    fn serve_client(&mut self, master: usize, client: usize, attempt: u64) {
        let Some(process) = &mut self.machines[master].process else { return };
        // The client has closed the connection, which discards its undelivered request.
        let Some((test_dir, call, operation)) = self.workload.clients[client].request_of(attempt) else { return };
        let services = (process.fs.clone(), process.batches.clone());
        let response = Box::pin(perform(services, test_dir, call, operation, attempt));
        process.work.push(Work::Call { client, attempt, response });
    }

    /// Runs one audit step. Runs with an injected bug skip the audit, because the bug must be detected by its effects.
    fn audit_step(&mut self, master: usize) -> Result<(), Failure> {
        if self.plan.bug.is_none() && self.checker.audit_step(&mut self.machines[master])? {
            self.statistics.audits += 1;
        }
        Ok(())
    }

    pub(super) fn dispatch_to_master(
        &mut self,
        master: usize,
        run_id: Option<u64>,
        event: MasterEvent,
    ) -> Result<(), Failure> {
        let machine = &mut self.machines[master];
        let now = machine.now();
        if run_id.is_some_and(|run_id| run_id != machine.run_id) {
            return Ok(());
        }
        let Some(process) = &mut machine.process else {
            match event {
                MasterEvent::ClientRequest { client, attempt } => {
                    self.enqueue(2_000, SimEvent::AttemptFailed { client, attempt, reason: "connection refused" });
                }
                MasterEvent::WorkerRequest { call, .. } => self.refuse_worker_connection(call),
                MasterEvent::DataRequest { data_client, attempt } => self.refuse_data_connection(data_client, attempt),
                MasterEvent::NativeRequest { request_id, .. } => {
                    self.enqueue(
                        2_000,
                        SimEvent::Native(native_traffic::NativeEvent::Response {
                            request_id,
                            response: Err(crate::native_client::connection_error()),
                        }),
                    );
                }
                MasterEvent::Tick
                | MasterEvent::Deliver { .. }
                | MasterEvent::Unreachable { .. }
                | MasterEvent::FetchRequest { .. }
                | MasterEvent::FetchResponse { .. }
                | MasterEvent::Synced(_)
                | MasterEvent::Flush { .. }
                | MasterEvent::LateJob(_) => {}
            }
            return Ok(());
        };
        match event {
            // A connection links two member ids, so messages for this machine's previous id are dropped.
            MasterEvent::Deliver { to, .. } | MasterEvent::FetchRequest { to, .. } if to != machine.id => return Ok(()),
            MasterEvent::Deliver { from, message, everywhere, .. } => {
                if process.known_peers.insert(from) {
                    process.harness.step(now, Event::Met(from, self.plan.peer_status()));
                }
                process.harness.step(now, Event::PeerMessage { from, message, everywhere });
            }
            MasterEvent::Unreachable { to } => process.harness.step(now, Event::Unreachable(to)),
            MasterEvent::FetchRequest { requester, run_id, request_id, request, .. } => {
                self.serve_fetch_request(master, requester, run_id, request_id, &request)
            }
            MasterEvent::FetchResponse { request_id, response } => {
                if let Some(fetch) = &process.snapshot_fetch {
                    fetch.deliver(request_id, response);
                }
            }
            MasterEvent::Tick => {
                process.harness.step(now, Event::Tick);
                self.enqueue_for_master(master, TICK_US, MasterEvent::Tick);
                self.audit_step(master)?;
            }
            MasterEvent::Synced(batch) => match process.log.sync() {
                Ok(()) => {
                    process.prepare_log();
                    if self.plan.bug != Some(Bug::AckBeforeFsync) {
                        self.acknowledge_batch(master, batch);
                    }
                }
                Err(err) => {
                    self.stop_master(master, &types::sentence(&err));
                    return Ok(());
                }
            },
            MasterEvent::Flush { is_acknowledged } => {
                let flushed = process.harness.flush();
                self.flushing[master] = false;
                match (flushed, is_acknowledged) {
                    (Ok(_), true) => {}
                    (Ok(index), false) => process.harness.step(now, Event::Flushed(index)),
                    (Err(err), _) => {
                        self.stop_master(master, &err.to_string());
                        return Ok(());
                    }
                }
            }
            MasterEvent::LateJob(job) => {
                let result = process.harness.execute(job);
                process.work.push(Work::LateTask { result });
            }
            MasterEvent::ClientRequest { client, attempt } => self.serve_client(master, client, attempt),
            MasterEvent::WorkerRequest { call, request } => self.serve_worker(master, call, *request),
            MasterEvent::DataRequest { data_client, attempt } => self.serve_data_client(master, data_client, attempt),
            MasterEvent::NativeRequest { request_id, method, request } => {
                let response = process.native_service.call_in_process(method, request, Some(root_principal()));
                process.work.push(Work::NativeCall { request_id, response });
            }
        }
        self.run_until_idle(master)
    }

    /// Runs a master until it has nothing left to do at the current time.
    pub(super) fn run_until_idle(&mut self, master: usize) -> Result<(), Failure> {
        for _ in 0..TURNS_MAX {
            if self.machines[master].is_paused {
                return Ok(());
            }
            let mut busy = self.poll_master_work(master);
            busy |= self.poll_snapshot_fetch(master)?;
            let now = self.machines[master].now();
            let Some(process) = &mut self.machines[master].process else { return Ok(()) };
            process.refresh_clock();
            let actions = match process.harness.turn(now) {
                Ok(actions) => actions,
                Err(reason) => {
                    self.stop_master(master, &reason);
                    return Ok(());
                }
            };
            busy |= process.harness.has_pending_work() || !actions.is_empty();
            let run_id = self.machines[master].run_id;
            for action in actions {
                if self.machines[master].run_id == run_id {
                    self.execute_action(master, action);
                }
            }
            self.checker.check_master(&mut self.machines[master])?;
            if !busy && !self.poll_master_work(master) {
                return Ok(());
            }
        }
        Err(Failure::new(Kind::NotHealed, format!("master {} does not become idle", master + 1)))
    }

    /// Polls a master's calls and under-store tasks. Returns whether any of them finished.
    fn poll_master_work(&mut self, master: usize) -> bool {
        let now = self.machines[master].now();
        let (mut client_results, mut store_errors) = (Vec::new(), Vec::new());
        let (mut data_replies, mut worker_responses, mut native_responses) = (Vec::new(), Vec::new(), Vec::new());
        let Some(process) = &mut self.machines[master].process else { return false };
        let mut context = Context::from_waker(Waker::noop());
        let mut made_progress = false;
        assert!(process.background.as_mut().poll(&mut context).is_pending(), "background services never end");
        for mut work in std::mem::take(&mut process.work) {
            match &mut work {
                Work::Call { client, attempt, response } => match response.as_mut().poll(&mut context) {
                    Poll::Ready(result) => client_results.push((*client, *attempt, AttemptResult::classify(result))),
                    Poll::Pending => process.work.push(work),
                },
                Work::NativeCall { request_id, response } => match response.as_mut().poll(&mut context) {
                    Poll::Ready(response) => native_responses.push((*request_id, response.map(Bytes::from))),
                    Poll::Pending => process.work.push(work),
                },
                Work::Job { id, result } => match result.as_mut().poll(&mut context) {
                    Poll::Ready(result) => {
                        made_progress = true;
                        if let Err(err) = &result {
                            store_errors.push(format!("{id:?}: {}", err.message));
                        }
                        process.harness.step(now, Event::JobDone(*id, result));
                    }
                    Poll::Pending => process.work.push(work),
                },
                Work::DataCall { data_client, attempt, response } => match response.as_mut().poll(&mut context) {
                    Poll::Ready(result) => data_replies.push((*data_client, *attempt, Reply::from_master(result))),
                    Poll::Pending => process.work.push(work),
                },
                Work::WorkerCall { call, response, .. } => match response.as_mut().poll(&mut context) {
                    Poll::Ready(response) => worker_responses.push((*call, response)),
                    Poll::Pending => process.work.push(work),
                },
                Work::Detached(call) => {
                    if call.as_mut().poll(&mut context).is_pending() {
                        process.work.push(work);
                    }
                }
                Work::LateTask { result } => {
                    if result.as_mut().poll(&mut context).is_pending() {
                        process.work.push(work);
                    }
                }
            }
        }
        for reason in store_errors {
            self.log(format_args!("master {} gets a store error: {reason}", master + 1));
        }
        made_progress |= !client_results.is_empty()
            || !data_replies.is_empty()
            || !worker_responses.is_empty()
            || !native_responses.is_empty();
        for (client, attempt, attempt_result) in client_results {
            self.send_client_response(master, client, attempt, attempt_result);
        }
        for (request_id, response) in native_responses {
            self.send_native_response(master, request_id, response);
        }
        for (data_client, attempt, reply) in data_replies {
            self.send_response_to_data_client(master, data_client, attempt, reply);
        }
        for (call, response) in worker_responses {
            self.send_response_to_worker(master, call, response);
        }
        made_progress
    }

    fn execute_action(&mut self, master: usize, action: Action) {
        match action {
            Action::Append(batch) => self.append(master, &batch),
            Action::Send(message, everywhere) => self.send_peer_message(master, message, everywhere),
            Action::Job(id, job) => self.start_ufs_task(master, id, job),
            Action::Flush => {
                self.log(format_args!("master {} flushes", master + 1));
                self.flushing[master] = true;
                if self.plan.bug == Some(Bug::LogCutEarly) {
                    let now = self.machines[master].now();
                    if let Some(process) = &mut self.machines[master].process {
                        let applied = process.harness.applied();
                        process.harness.step(now, Event::Flushed(applied));
                    }
                    return self.enqueue_for_master(
                        master,
                        LATE_FLUSH_DELAY_US,
                        MasterEvent::Flush { is_acknowledged: true },
                    );
                }
                let delay_us = self.rng.between(500, 30_000) + self.sync_delay_us(master);
                self.enqueue_for_master(master, delay_us, MasterEvent::Flush { is_acknowledged: false });
            }
            Action::Purge(below) => {
                self.log(format_args!("master {} truncates its log below {below}", master + 1));
                if let Some(process) = &mut self.machines[master].process {
                    // As in the log writer, a failed purge is retried at the next flush.
                    let _ = process.log.purge_below(below);
                }
            }
            // The simulated network needs no member list, so only the index of the change is recorded.
            Action::Members(_) => {
                let applied =
                    self.machines[master].process.as_ref().map_or(LogIndex(0), |process| process.harness.applied());
                self.membership_index = self.membership_index.max(applied);
            }
            Action::Fetch(offer) => self.start_snapshot_fetch(master, offer),
            Action::Reply(..) | Action::MountsChanged => unreachable!("the harness runs these tasks"),
        }
    }

    fn append(&mut self, master: usize, batch: &AppendBatch) {
        let last = batch.entries.last().map(|entry| entry.index.0);
        let payload = hash(&batch.entries.iter().map(|entry| (entry.term.0, &entry.payload)).collect::<Vec<_>>());
        let state = batch.hard_state;
        self.log(format_args!(
            "master {} appends {} to {last:?}, {payload:x}, {} voted {:?} commit {}",
            master + 1,
            batch.entries.len(),
            state.term,
            state.vote,
            state.commit
        ));
        if let Err(reason) = self.machines[master].append(batch) {
            return self.stop_master(master, &reason);
        }
        let batch =
            Batch { seq: batch.seq, state: batch.hard_state, last: batch.entries.last().map(|entry| entry.index) };
        let mut sync_us = if self.rng.one_in(40) { 25_000 } else { self.rng.between(200, 2_500) };
        sync_us += self.sync_delay_us(master);
        if self.plan.bug == Some(Bug::AckBeforeFsync) {
            self.acknowledge_batch(master, batch);
            sync_us += WRITEBACK_DELAY_US;
        }
        self.enqueue_for_master(master, sync_us, MasterEvent::Synced(batch));
    }

    /// Returns the time that faults add to a sync which starts now.
    fn sync_delay_us(&self, master: usize) -> u64 {
        let machine = &self.machines[master];
        1000 * machine.fsync_ms + machine.stalled_until_us.saturating_sub(self.timeline.now_us())
    }

    fn acknowledge_batch(&mut self, master: usize, batch: Batch) {
        let machine = &mut self.machines[master];
        let now = machine.now();
        machine.mark_durable(batch.state, batch.last);
        if let Some(process) = &mut machine.process {
            process.harness.step(now, Event::Persisted(batch.seq));
        }
    }

    fn start_ufs_task(&mut self, master: usize, id: master::core::TaskId, job: UfsTask) {
        self.log(format_args!("master {} calls {URI}: {job:?}", master + 1));
        let now = self.machines[master].now();
        let Some(process) = &mut self.machines[master].process else { return };
        if self.plan.bug == Some(Bug::CollectorLate)
            && let UfsTask::Tree(step) = &job
            && matches!(step.tree.phase, meta::TreePhase::Deleting { .. })
        {
            let job = UfsTask::DeleteTree { mount: step.mount, key: step.tree.source.key.clone() };
            process.harness.step(
                now,
                Event::JobDone(id, Ok(TaskOutput::Tree(meta::TreeStep::Deleted { kept: Vec::new() }, None))),
            );
            return self.enqueue_for_master(master, LATE_DELETE_DELAY_US, MasterEvent::LateJob(job));
        }
        let result = process.harness.execute(job);
        process.work.push(Work::Job { id, result });
    }
}
