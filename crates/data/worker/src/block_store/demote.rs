//! Makes space for a growing block by demotion, when background demotion has fallen behind.

use super::disk::FAILOVER_TIMEOUT;
use super::{EvictedFiles, Inner, RateLimit, State};
use crate::budget::BUFFER_BYTES;
use parking_lot::MutexGuard;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use types::DirIndex;

/// Interval at which a writer checks whether a background migration has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Inner {
    /// Locks the state once `dir` has `bytes` free, or once demotion has failed or taken [`FAILOVER_TIMEOUT`].
    /// Cancel-safe.
    pub(super) async fn lock_after_demotions(self: &Arc<Inner>, dir: DirIndex, bytes: u64) -> MutexGuard<'_, State> {
        let deadline = Instant::now() + FAILOVER_TIMEOUT;
        loop {
            {
                let state = self.state.lock();
                if !state.tiers.should_demote(dir, bytes) {
                    return state;
                }
            }
            if !timeout_at(deadline, Box::pin(self.demote_one(dir, bytes))).await.unwrap_or(false) {
                return self.state.lock();
            }
        }
    }

    /// Takes one step towards `bytes` of free space. Returns false if there is none to take.
    async fn demote_one(self: &Arc<Inner>, dir: DirIndex, bytes: u64) -> bool {
        let _guard = self.demotion_lock.lock().await;
        // A migration needs a buffer, and the waiting writers may hold them all.
        if self.budget.try_acquire(BUFFER_BYTES).is_none() {
            return false;
        }
        let planned = {
            let state = self.state.lock();
            if !state.tiers.should_demote(dir, bytes) {
                return true;
            }
            if state.tiers.victims(dir).next().is_none() && state.tiers.has_migration(dir) {
                None
            } else {
                let Some(migration) = state.tiers.plan_demotion(dir) else { return false };
                Some(migration)
            }
        };
        let Some(migration) = planned else {
            sleep(POLL_INTERVAL).await;
            return true;
        };
        if !self.migrate(&migration, RateLimit { bytes_per_s: None }).await.unwrap_or(false) {
            // The background task may have taken the same block.
            sleep(POLL_INTERVAL).await;
            return self.state.lock().tiers.plan_demotion(dir) != Some(migration);
        }
        // The file system may have no space beyond the quota, so the old copy must go first.
        let files = self.state.lock().take_trash(dir);
        let old = EvictedFiles { inner: Arc::clone(self), dir, files };
        self.on_disk(dir, FAILOVER_TIMEOUT, move || old.remove()).await.is_ok()
    }
}
