//! Frees the names of official clients' failed writes. Only the inode is dropped, never an object in the store.
//!
//! A write that is known to be broken is removed in the background. One that has probably failed, because its worker is
//! silent or it never reached one, is removed only when its owner creates the name again.

use crate::FileSystem;
use master_shared::Shared;
use master_shared::error::Error;
use master_shared::streams::OfficialWrites;
use master_shared::workers::registry::Worker;
use meta::{ExpireIncomplete, Inode, Op};
use std::collections::BTreeSet;
use std::time::Duration;
use types::{ContainerId, OperationId, Principal, WorkerId};

const ROUND_INTERVAL: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A worker is silent after it has missed this many heartbeats, and at least after [`SILENCE_MIN`].
const MISSED_HEARTBEATS: u32 = 3;
const SILENCE_MIN: Duration = Duration::from_secs(3);
/// How long a file must have had no stream before its owner can take its name.
const IDLE_MIN: Duration = Duration::from_secs(10);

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
        let activity = || shared.streams.lock().official.activity(inode.container);
        if activity().is_none() || self.caller(principal).user != inode.owner || self.has_run(operation).await? {
            return Ok(false);
        }
        let started = shared.clock.monotonic();
        loop {
            self.handle.pause(POLL_INTERVAL).await?;
            let now = shared.clock.monotonic();
            let has_waited = now - started >= silence_limit(shared);
            let may_have_outage = has_outage(shared, now - started);
            let Some(write) = activity().filter(|write| write.last_active <= started) else { return Ok(false) };
            if !write.is_suspect && !may_have_outage {
                return Ok(false);
            }
            if has_waited && now - write.last_active >= IDLE_MIN {
                return self.drop_broken_write(inode.container).await;
            }
        }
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

/// Removes the files whose writes are known to be broken. Never returns.
pub async fn run(fs: &FileSystem) {
    let shared = fs.shared();
    // Files of an earlier term may have opened streams through another leader.
    shared.streams.lock().official = OfficialWrites::default();
    loop {
        shared.sleep(ROUND_INTERVAL).await;
        for container in find_broken(shared) {
            if let Err(error) = fs.drop_broken_write(container).await {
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
    shared.streams.lock().official.find_broken(now, |worker| running.contains(&worker))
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
