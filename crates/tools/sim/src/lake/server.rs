//! A single master on simulated time, which can be killed, backed up and restored.

use super::client::Client;
use crate::Plan;
use crate::checker::{Failure, Kind};
use crate::machine::{Machine, Process, Work};
use crate::rng::Rng;
use crate::time::{MachineClock, Timeline};
use crate::under_store::SimUnderStore;
use journal::JournalLog;
use master::core::{Action, Event};
use master::harness::Backup;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use types::FreshnessPolicy;

const TICK_US: u64 = 50_000;
/// A call that takes this long is considered stuck.
const CALL_MAX_US: u64 = 120_000_000;
/// The time from a crash to the next start. It is longer than any listing lags.
const DOWNTIME: Duration = Duration::from_secs(2);

pub struct Server {
    pub under_store: SimUnderStore,
    machine: Machine,
    timeline: Timeline,
    rng: Rng,
    next_tick_us: u64,
}

impl Server {
    pub fn start(seed: u64, policy: FreshnessPolicy, lag_us: u64, expires: bool) -> Result<Server, Failure> {
        let (timeline, plan) = (Timeline::default(), Plan { masters: 1, ..Plan::new(seed) });
        let under_store = SimUnderStore::new(timeline.clone(), Arc::new(MachineClock::new(timeline.clone(), 0)), &plan)
            .with_lag(lag_us);
        let mut machine = Machine::new(1, &timeline, 0, &plan);
        (machine.freshness, machine.expires) = (policy, expires);
        let mut server = Server { under_store, machine, timeline, rng: Rng::new(seed, "lake master"), next_tick_us: 0 };
        server.boot()?;
        Ok(server)
    }

    pub fn now_us(&self) -> u64 {
        self.timeline.now_us()
    }

    pub fn client(&self) -> Client {
        let master = &self.process().harness;
        Client { files: master.files(), operations: master.operations(), under_store: self.under_store.clone() }
    }

    pub fn backup(&self) -> Result<Backup, Failure> {
        self.process().harness.backup().map_err(start_failure)
    }

    /// Kills the master, and starts it again on its own disks or on new ones with a backup.
    pub fn restart(&mut self, backup: Option<&Backup>) -> Result<(), Failure> {
        self.machine.kill();
        self.timeline.advance(self.now_us() + u64::try_from(DOWNTIME.as_micros()).expect("the downtime fits"));
        self.under_store.run_due();
        if let Some(backup) = backup {
            self.machine.restore(backup).map_err(start_failure)?;
        }
        self.boot()
    }

    pub fn pause(&mut self, duration: Duration) -> Result<(), Failure> {
        let (timeline, end_us) =
            (self.timeline.clone(), self.now_us() + u64::try_from(duration.as_micros()).expect("the pause fits"));
        self.drive(std::future::poll_fn(|_| if timeline.now_us() < end_us { Poll::Pending } else { Poll::Ready(()) }))
    }

    /// Runs the master and the store until `call` has ended.
    pub fn drive<T>(&mut self, call: impl Future<Output = T>) -> Result<T, Failure> {
        let (mut call, mut context, began_us) = (pin!(call), Context::from_waker(Waker::noop()), self.now_us());
        while self.now_us() < began_us + CALL_MAX_US {
            // A call that yields needs several polls to make progress.
            for _ in 0..2 {
                if let Poll::Ready(output) = call.as_mut().poll(&mut context) {
                    return Ok(output);
                }
                while self.turn(&mut context).map_err(start_failure)? {}
            }
            let next_us =
                self.under_store.next_us().map_or(self.next_tick_us, |next_us| next_us.min(self.next_tick_us));
            self.timeline.advance(next_us.max(self.now_us()));
            self.under_store.run_due();
        }
        Err(Failure::new(Kind::NotHealed, "a call did not end".to_owned()))
    }

    fn boot(&mut self) -> Result<(), Failure> {
        let rng = Rng::new(self.rng.below(u64::MAX), "start");
        self.machine.start(1, &self.under_store, &crate::cluster_key(), rng).map_err(start_failure)?;
        self.pause(DOWNTIME)
    }

    fn process(&self) -> &Process {
        self.machine.process.as_ref().expect("the master runs between steps")
    }

    /// Gives the core one turn and carries out its actions at once. Returns whether there were any.
    fn turn(&mut self, context: &mut Context<'_>) -> Result<bool, String> {
        let now = self.machine.now();
        let process = self.machine.process.as_mut().expect("the master runs between steps");
        if self.timeline.now_us() >= self.next_tick_us {
            self.next_tick_us = self.timeline.now_us() + TICK_US;
            process.harness.step(now, Event::Tick);
        }
        assert!(process.background.as_mut().poll(context).is_pending(), "background services never end");
        for mut work in std::mem::take(&mut process.work) {
            let Work::Job { id, result } = &mut work else { continue };
            match result.as_mut().poll(context) {
                Poll::Ready(result) => process.harness.step(now, Event::JobDone(*id, result)),
                Poll::Pending => process.work.push(work),
            }
        }
        let actions = process.harness.turn(now)?;
        let is_busy = !actions.is_empty() || process.harness.has_pending_work();
        for action in actions {
            match action {
                Action::Append(batch) => {
                    process
                        .log
                        .append(&batch)
                        .and_then(|()| process.log.sync())
                        .map_err(|error| types::sentence(&error))?;
                    process.prepare_log();
                    process.harness.step(now, Event::Persisted(batch.seq));
                }
                Action::Job(id, task) => process.work.push(Work::Job { id, result: process.harness.execute(task) }),
                Action::Flush => {
                    let flushed = process.harness.flush().map_err(|error| error.to_string())?;
                    process.harness.step(now, Event::Flushed(flushed));
                }
                // A single master has no peers, and its log may grow.
                _ => {}
            }
        }
        Ok(is_busy)
    }
}

fn start_failure(reason: impl std::fmt::Display) -> Failure {
    Failure::new(Kind::Start, reason.to_string())
}
