//! Prepares draining and stopping workers for their departure.
//!
//! For each such worker, the leader repeatedly checks the files of which it holds blocks. Only the orders are
//! journaled, so a new leader starts with a new check. See `docs/design/0040-worker-life-cycle.md`.

mod evacuation;

use super::Jobs;
use super::load::{awaits_registrations, request_reports};
use super::runner::Context;
use crate::error::Error;
use crate::workers::registry::{Departure, DepartureKind, State, departure_kind};
use evacuation::Evacuation;
use futures::future::{AbortHandle, abortable};
use futures::stream::{FuturesUnordered, StreamExt};
use meta::{JobId, JobSpec, JobWork, Op, OrderChange, WorkerOp};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use types::{Principal, SessionEpoch, WorkerId};

const TICK: Duration = Duration::from_millis(100);
/// The shortest pause between two checks. A check of many files is followed by a pause of its own length.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often a drained worker is checked again while the other workers stay the same.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// A departure starts again when one of these changes.
type Key = (WorkerId, SessionEpoch, DepartureKind);

/// Runs for as long as it is polled.
pub async fn run(jobs: &Jobs) {
    let shared = jobs.fs.shared();
    shared.registry.lock().clear_departures();
    let (mut running, mut runs) = (BTreeMap::<Key, AbortHandle>::new(), FuturesUnordered::new());
    loop {
        let departing: Vec<Key> = {
            let registry = shared.registry.lock();
            let departing = registry.list().filter(|worker| worker.state == State::Live && worker.is_departing());
            departing.map(|worker| (worker.id, worker.epoch, departure_kind(worker.orders))).collect()
        };
        running.iter().filter(|(key, _)| !departing.contains(key)).for_each(|(_, run)| run.abort());
        if !departing.is_empty() {
            jobs.dispatcher.refresh_pool(shared);
        }
        for key in departing {
            // The earlier run for the same worker must have released its place in the dispatcher.
            if running.keys().all(|other| other.0 != key.0) {
                let (run, handle) = abortable(prepare(jobs, key.0));
                running.insert(key, handle);
                runs.push(async move { (key, run.await) });
            }
        }
        tokio::select! {
            biased;
            Some((key, _)) = runs.next() => drop(running.remove(&key)),
            () = shared.sleep(TICK) => {}
        }
    }
}

/// Checks one worker until it is no longer departing.
async fn prepare(jobs: &Jobs, worker: WorkerId) {
    let shared = jobs.fs.shared();
    let mut evacuation = Evacuation::new(worker);
    loop {
        let started = shared.clock.monotonic();
        let pool = jobs.dispatcher.refresh_pool(shared);
        let is_complete = !awaits_registrations(shared, &jobs.dispatcher)
            && check(jobs, &mut evacuation).await.unwrap_or_else(|error| {
                tracing::info!(%worker, %error, "the check of a departing worker failed and will be repeated");
                false
            });
        shared.sleep(CHECK_INTERVAL.max(evacuation.scan_time)).await;
        while is_complete
            && shared.clock.monotonic() - started < RECHECK_INTERVAL
            && Arc::ptr_eq(&pool, &jobs.dispatcher.pool())
        {
            shared.sleep(TICK).await;
        }
    }
}

/// Does the work that is due for a worker, and returns whether it may stop.
async fn check(jobs: &Jobs, evacuation: &mut Evacuation) -> Result<bool, Error> {
    let (shared, id) = (jobs.fs.shared(), evacuation.worker);
    let list_expiry = || {
        let (registry, now) = (shared.registry.lock(), shared.clock.monotonic());
        // The registry notes who is listed once per tick, so a lifetime of 0 does not mean that the worker is not.
        let lifetime = shared.config.worker_list_lifetime.max(CHECK_INTERVAL);
        registry.get(id).map_or(lifetime, |worker| worker.list_expiry(now, lifetime))
    };
    let Some(orders) = shared.registry.lock().get(id).map(|worker| worker.orders) else { return Ok(false) };
    // Journaled jobs count up from 1 and worker ids are below 2^62, so this id is unused.
    let (job, spec) = (JobId(u64::MAX - id.0), JobSpec { priority: 0, ..JobSpec::automatic(JobWork::Replicate) });
    let context = Context::new(jobs, job, spec, Principal::system(), Vec::new());

    // Once no client has the worker in its list and no stream is open, its next report is its last.
    let write_streams = shared.registry.lock().get(id).map_or(0, |worker| worker.write_streams);
    let is_final = list_expiry().is_zero() && write_streams == 0 && request_reports(&context, &[id]).await;
    let mut progress = evacuation.run(&context, orders, is_final).await?;
    let is_evacuated = progress.blocks + progress.uploads + progress.open_files == 0;
    let has_successor = shared.registry.lock().list().any(|worker| worker.is_active());
    if orders.drain.is_some() && !has_successor {
        "no other worker is active; start or activate one".clone_into(&mut progress.obstacle);
    } else if let Some(drain) = orders.drain.filter(|drain| is_evacuated && !drain.is_unlisted) {
        let change = OrderChange::Unlist { hand_over: drain.hand_over };
        jobs.fs.submit(&Principal::system(), None, Op::Worker(WorkerOp::Change(id, change))).await?;
    }
    progress.write_streams = write_streams;
    let is_complete = is_final && is_evacuated && list_expiry().is_zero();
    shared.registry.lock().set_departure(id, orders, Departure { progress, is_complete });
    Ok(is_complete)
}
