//! The job service, which runs work on whole trees. A job outlives the client that submitted it.
//!
//! The scheduler in this file picks the jobs to run. A [`runner`] walks one job's paths and journals its cursor. The
//! [`Dispatcher`] hands block and file transfers to workers. Work after the cursor is repeated after a failover, so all
//! of it is idempotent. See `design/workers.md`.

mod attributes;
mod capacity;
mod concurrency;
mod control;
mod copy;
mod departure;
mod dispatcher;
mod failure;
mod headers;
mod hot_blocks;
mod load;
mod persist;
mod pool;
mod replication;
mod runner;
mod slots;
mod walk;
mod warming;

pub use attributes::attribute_operations;
pub(crate) use control::check_limits;
pub use failure::is_listing_failure;
pub(crate) use load::is_cacheable;

use dispatcher::Dispatcher;
use futures::future::{AbortHandle, abortable};
use futures::stream::{FuturesUnordered, StreamExt};
use hot_blocks::HotBlocks;
use master_fs::FileSystem;
use meta::{Caller, JobId};
use std::collections::BTreeMap;
use std::time::Duration;
use types::{Principal, Proof};
use warming::Warming;

/// Users may choose priorities from the negative of this value up to it.
const PRIORITY_MAX: i32 = 100;
const SCHEDULE_INTERVAL: Duration = Duration::from_millis(250);
/// Delay before a job resumes from its cursor after a failed checkpoint.
const RESTART_DELAY: Duration = Duration::from_millis(500);

pub struct Jobs {
    fs: FileSystem,
    pub dispatcher: Dispatcher,
    pub hot_blocks: HotBlocks,
    warming: Warming,
}

impl Jobs {
    pub fn new(fs: FileSystem) -> Jobs {
        Jobs { fs, dispatcher: Dispatcher::default(), hot_blocks: HotBlocks::default(), warming: Warming::default() }
    }

    /// Runs jobs, automatic warming, the replication checker and the drains of workers for as long as it is polled.
    pub async fn run(&self) {
        futures::join!(
            Box::pin(warming::run(self)),
            schedule(self),
            replication::check_forever(self),
            departure::run(self)
        );
    }

    /// Copies hot blocks for as long as it is polled.
    pub async fn copy_hot_blocks(&self) {
        hot_blocks::run(self).await;
    }
}

/// Returns the principal for work on behalf of a journaled caller.
pub fn principal(caller: &Caller) -> Principal {
    if *caller == Caller::system() {
        return Principal::system();
    }
    let groups = caller.groups.iter().map(ToString::to_string).collect();
    Principal { user: caller.user.to_string(), groups, proof: Proof::Claimed }
}

/// Like [`principal`], but follows the changes to journaled groups since the caller was recorded.
pub(crate) async fn current_principal(fs: &FileSystem, caller: &Caller) -> Principal {
    let mut current = principal(caller);
    let groups = &fs.shared().groups;
    let table = groups.table();
    if current.groups.iter().any(|group| table.may_have_left(&caller.user, group)) {
        // The operating system may have a group of the same name.
        let mapped = groups.lookup(&current.user).await;
        current.groups.retain(|group| !table.may_have_left(&caller.user, group) || mapped.contains(group));
    }
    current.groups = table.unite(&current.user, current.groups);
    current
}

async fn schedule(jobs: &Jobs) {
    let shared = jobs.fs.shared();
    let mut running: BTreeMap<JobId, AbortHandle> = BTreeMap::new();
    let mut runs = FuturesUnordered::new();
    let mut slots = slots::Slots::default();
    loop {
        let chosen = shared.read_any(|read| slots.choose(read)).unwrap_or_default();
        if !chosen.is_empty() {
            jobs.dispatcher.refresh_pool(shared);
        }
        running.iter().filter(|(id, _)| !chosen.contains(id)).for_each(|(_, run)| run.abort());
        for id in chosen {
            running.entry(id).or_insert_with(|| {
                let (run, handle) = abortable(run_job(jobs, id));
                runs.push(async move { (id, run.await) });
                handle
            });
        }
        tokio::select! {
            biased;
            Some((id, _)) = runs.next() => drop(running.remove(&id)),
            _ = shared.timeout(SCHEDULE_INTERVAL, jobs.dispatcher.queue_changed.notified()) => {}
        }
    }
}

async fn run_job(jobs: &Jobs, id: JobId) {
    if let Err(error) = runner::run(jobs, id).await {
        tracing::info!(job = id.0, %error, "job interrupted; it resumes from its cursor unless it was canceled");
        jobs.fs.shared().sleep(RESTART_DELAY).await;
    }
}
