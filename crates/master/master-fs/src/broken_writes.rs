//! Frees the names of official clients' failed writes. Only the inode is dropped, never an object in the store.
//!
//! Only a write that is known to be broken is removed: in the background, or sooner if its owner creates the name again.

use crate::FileSystem;
use master_shared::Shared;
use master_shared::error::Error;
use master_shared::streams::OfficialWrites;
use master_shared::workers::registry::Worker;
use master_shared::yielding::ENTRIES_PER_STEP;
use meta::{ExpireIncomplete, Inode, Op};
use std::collections::BTreeSet;
use std::time::Duration;
use types::{AgeMs, ContainerId, OperationId, Principal, WorkerId};

const ROUND_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A worker is silent after it has missed this many heartbeats, and at least after [`SILENCE_MIN`].
const MISSED_HEARTBEATS: u32 = 3;
const SILENCE_MIN: Duration = Duration::from_secs(3);
/// How long a file must have had no stream before its owner can take its name.
const IDLE_MIN: Duration = Duration::from_secs(10);
/// How long a broken write otherwise keeps its name, so that its client can still complete or delete the file.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

impl FileSystem {
    /// Removes `inode` if it is a failed write of the caller, and returns whether it did. Waits until the workers'
    /// heartbeats show whether the write is alive.
    pub(crate) async fn reclaim_name(
        &self,
        principal: &Principal,
        operation: Option<OperationId>,
        inode: &Inode,
    ) -> Result<bool, Error> {
        let shared = self.shared();
        let started = shared.clock.monotonic();
        let is_suspect = || shared.streams.lock().official.is_suspect(inode.container, started);
        if !is_suspect() || self.caller(principal).user != inode.owner || self.has_run(operation).await? {
            return Ok(false);
        }
        while !is_broken_for(shared, inode.container, IDLE_MIN) {
            if !is_suspect() || shared.clock.monotonic() - started >= IDLE_MIN + ROUND_INTERVAL {
                return Ok(false);
            }
            self.handle.pause(POLL_INTERVAL).await?;
        }
        self.drop_broken_write(inode.container).await
    }

    /// Watches the writes that began under earlier leaders.
    async fn inherit_writes(&self) -> Result<(), Error> {
        let shared = self.shared();
        let mut after: Option<(AgeMs, ContainerId)> = None;
        loop {
            let page = self
                .handle
                .read(|read| meta::incomplete_before(read, AgeMs(u64::MAX), after, ENTRIES_PER_STEP))
                .await?;
            let Some(last) = page.last() else { break };
            after = Some(*last);
            for (opened, container) in page {
                if shared.read_any(|read| meta::is_official_write(read, opened, container))?
                    && let Some(status) = shared.read_any(|read| meta::by_container(read, container))?
                {
                    watch(shared, &status.spot.inode);
                }
            }
            master_shared::timers::yield_now().await;
        }
        shared.streams.lock().official.record_outage(shared.clock.monotonic());
        Ok(())
    }

    /// Returns false if the file must stay, because its object may still appear or it has been completed.
    async fn drop_broken_write(&self, container: ContainerId) -> Result<bool, Error> {
        let shared = self.shared();
        if shared.uploads.lock().is_completing(container, shared.clock.monotonic()) {
            return Ok(false);
        }
        match self.submit(&Principal::system(), None, Op::ExpireIncomplete(ExpireIncomplete { container })).await {
            Ok(_) => {
                tracing::info!(%container, "removed the name of a failed write");
                Ok(true)
            }
            Err(Error::Rejected(_)) => {
                shared.streams.lock().official.forget(container);
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}

/// Starts to follow the streams of an official client's file, unless it is complete.
pub fn watch(shared: &Shared, inode: &Inode) {
    if let Some(file) = inode.file().filter(|file| !file.complete) {
        shared.streams.lock().official.watch(inode.container, file.write_type, shared.clock.monotonic());
    }
}

/// Removes the files whose writes are known to be broken. Never returns.
pub async fn run(fs: &FileSystem) {
    let shared = fs.shared();
    // Files of an earlier term may have opened streams through another leader.
    shared.streams.lock().official = OfficialWrites::default();
    while let Err(error) = fs.inherit_writes().await {
        tracing::warn!(%error, "cannot read the incomplete files; will retry");
        shared.sleep(ROUND_INTERVAL).await;
    }
    loop {
        shared.sleep(ROUND_INTERVAL).await;
        for container in find_broken(shared) {
            if is_broken_for(shared, container, GRACE_PERIOD)
                && let Err(error) = fs.drop_broken_write(container).await
            {
                tracing::warn!(%container, %error, "cannot remove the name of a failed write; will retry");
                break;
            }
        }
    }
}

fn find_broken(shared: &Shared) -> Vec<ContainerId> {
    let now = shared.clock.monotonic();
    if has_outage(shared, silence_limit(shared)) {
        shared.streams.lock().official.record_outage(now);
    }
    let running: BTreeSet<WorkerId> =
        shared.registry.lock().list().filter(|worker| worker.is_serving()).map(|worker| worker.id).collect();
    shared.streams.lock().official.check(&running)
}

fn is_broken_for(shared: &Shared, container: ContainerId, duration: Duration) -> bool {
    shared.streams.lock().official.broken_for(container, shared.clock.monotonic()) >= Some(duration)
}

fn silence_limit(shared: &Shared) -> Duration {
    (shared.config.heartbeat_interval * MISSED_HEARTBEATS).max(SILENCE_MIN)
}

/// Returns whether a worker that may be in a client's list is cut off from a store, or has been silent for `silence`.
fn has_outage(shared: &Shared, silence: Duration) -> bool {
    let now = shared.clock.monotonic();
    let may_be_listed = |worker: &&Worker| !worker.list_expiry(now, shared.config.worker_list_lifetime).is_zero();
    let registry = shared.registry.lock();
    registry.list().filter(may_be_listed).any(|worker| worker.is_cut_off() || now - worker.last_contact >= silence)
}
