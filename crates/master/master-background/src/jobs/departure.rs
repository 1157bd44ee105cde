//! Prepares draining and stopping workers for their departure.
//!
//! For each such worker, the leader repeatedly checks the files of which it holds blocks. Only the orders are
//! journaled, so a new leader starts with a new check. See `design/workers.md`.

mod evacuation;

use super::Jobs;
use super::load::{awaits_registrations, request_reports};
use super::runner::Context;
use evacuation::Evacuation;
use futures::future::{AbortHandle, abortable};
use futures::stream::{FuturesUnordered, StreamExt};
use master_shared::Shared;
use master_shared::error::Error;
use master_shared::workers::registry::{Departure, DepartureKind, State, Worker, departure_kind};
use meta::{JobId, JobSpec, JobWork, Op, OrderChange, WorkerOp};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use types::{Backoff, ContainerId, Principal, SessionEpoch, WorkerId};

const TICK: Duration = Duration::from_millis(100);
/// The pause between two checks. It grows while they find an obstacle.
const CHECK_INTERVAL: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(8));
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
    let (mut evacuation, mut failed_checks) = (Evacuation::default(), 0_u32);
    loop {
        let started = shared.clock.monotonic();
        let pool = jobs.dispatcher.refresh_pool(shared);
        let departure = check(jobs, worker, &mut evacuation).await.unwrap_or_else(|error| {
            tracing::info!(%worker, %error, "the check of a departing worker failed and will be repeated");
            Departure::default()
        });
        failed_checks = if departure.progress.obstacle.is_empty() { 0 } else { failed_checks.saturating_add(1) };
        // The scans of one worker take at most half of the time, and a fifth while they find an obstacle.
        let rest = evacuation.scan_time * if failed_checks > 0 { 4 } else { 1 };
        shared.sleep(CHECK_INTERVAL.delay(failed_checks / 2).max(rest)).await;
        while departure.is_complete
            && shared.clock.monotonic() - started < RECHECK_INTERVAL
            && Arc::ptr_eq(&pool, &jobs.dispatcher.pool())
        {
            shared.sleep(TICK).await;
        }
    }
}

/// Does the work that is due for a worker.
async fn check(jobs: &Jobs, id: WorkerId, evacuation: &mut Evacuation) -> Result<Departure, Error> {
    let shared = jobs.fs.shared();
    // Returns the write streams in the last heartbeat, and whether the old lists had expired by then.
    let last_heartbeat = || {
        let (registry, lifetime) = (shared.registry.lock(), shared.config.worker_list_lifetime);
        registry
            .get(id)
            .map_or((0, false), |it| (it.write_streams, it.list_expiry(it.last_contact, lifetime).is_zero()))
    };
    let start = shared.registry.lock().get(id).and_then(Worker::check_start);
    let Some(start) = start.filter(|_| !awaits_registrations(shared, &jobs.dispatcher)) else {
        return Ok(Departure::default());
    };
    // Journaled jobs count up from 1 and worker ids are below 2^62, so this id is unused.
    let (job, spec) = (JobId(u64::MAX - id.0), JobSpec { priority: 0, ..JobSpec::automatic(JobWork::Replicate) });
    let context = Context::new(jobs, job, spec, Principal::system(), Vec::new());

    // Once no client has the worker in its list and no stream is open, its next report is its last.
    let is_final = last_heartbeat() == (0, true) && request_reports(&context, &[id]).await;
    let (mut progress, found_only_copies) = evacuation.run(&context, &start, is_final).await?;
    // A copy counts only once a later scan has found it intact on an active worker.
    let has_quarantine = start.orders.drain.is_some() && has_quarantine(shared, id);
    if has_quarantine {
        "it has quarantined blocks; see goosefs fsadmin quarantine ls".clone_into(&mut progress.obstacle);
    }
    let is_evacuated =
        !found_only_copies && !has_quarantine && progress.blocks + progress.uploads + progress.open_files == 0;
    let has_successor = shared.registry.lock().list().any(Worker::is_active);
    if start.orders.drain.is_some() && !has_successor {
        "no other worker is active; start or activate one".clone_into(&mut progress.obstacle);
    } else if let Some(drain) = start.orders.drain.filter(|drain| is_evacuated && !drain.is_unlisted) {
        let change = OrderChange::Unlist { hand_over: drain.hand_over };
        jobs.fs.submit(&Principal::system(), None, Op::Worker(WorkerOp::Change(id, change))).await?;
    }
    progress.write_streams = last_heartbeat().0;
    let departure = Departure { progress, is_complete: is_final && is_evacuated && last_heartbeat() == (0, true) };
    shared.registry.lock().set_departure(&start, departure.clone());
    Ok(departure)
}

fn has_quarantine(shared: &Shared, id: WorkerId) -> bool {
    shared.registry.lock().get(id).is_some_and(|worker| worker.quarantine(ContainerId(0)).next().is_some())
}
