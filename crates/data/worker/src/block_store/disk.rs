//! Limits concurrent IO per storage directory.
//!
//! Queued calls hold no thread, so a hung disk does not delay IO on other disks.

use super::{BlockStore, Inner};
use crate::error::WorkerError;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tier::ReadOnlyReason;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};
use types::DirIndex;

/// Maximum number of concurrent calls to one disk, unless another is set.
pub const DEFAULT_DISK_CALLS: usize = 64;
/// Timeout for callers that have an alternative to this disk. After it expires, the disk counts as hung until that call
/// returns. Other calls that succeed meanwhile prove little, because the OS may serve them from memory.
pub(super) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for callers without an alternative: reads of data that exists only on this disk, and writes whose data would
/// have to be sent again. It is long because syncing a lot of data takes time.
pub const DISK_TIMEOUT: Duration = Duration::from_secs(60);
/// A call that takes this long has the disks probed. It does not fail.
const SLOW_CALL: Duration = Duration::from_secs(1);

/// Tracks the calls in progress on one disk.
#[derive(Debug)]
pub struct Disk {
    /// Created by the first call, because directories are opened before the limit is set.
    permits: OnceLock<Arc<Semaphore>>,
    /// Number of calls that timed out and are still running.
    timed_out: watch::Sender<usize>,
    /// Whether a call has been slow since the last probe.
    pub(super) had_slow_call: AtomicBool,
    /// Held while a probe runs, so that probes block at most one thread.
    pub(super) probe_lock: Arc<tokio::sync::Mutex<()>>,
    /// Held during maintenance of the directory.
    pub(super) maintenance_lock: Arc<tokio::sync::Mutex<()>>,
    /// Held while a slot is allocated, so that only one caller creates the next pack.
    pub(super) pack_lock: parking_lot::Mutex<()>,
}

/// A call in progress.
struct CallGuard {
    disk: Arc<Disk>,
    /// Set when the call returns or times out, whichever happens first.
    is_settled: Arc<AtomicBool>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        if self.is_settled.swap(true, Ordering::AcqRel) {
            self.disk.timed_out.send_modify(|timed_out| *timed_out -= 1);
        }
    }
}

impl Default for Disk {
    fn default() -> Disk {
        let (timed_out, _) = watch::channel(0);
        Disk {
            permits: OnceLock::new(),
            timed_out,
            had_slow_call: AtomicBool::new(false),
            probe_lock: Arc::default(),
            maintenance_lock: Arc::default(),
            pack_lock: parking_lot::Mutex::default(),
        }
    }
}

impl Disk {
    /// Returns whether a timed-out call is still running. Callers with an alternative then avoid the disk.
    pub(super) fn is_hung(&self) -> bool {
        *self.timed_out.borrow() > 0
    }

    /// Takes the directory's maintenance lock. Returns `None` if another holder does not release it in time.
    pub(super) async fn lock_maintenance(&self) -> Option<OwnedMutexGuard<()>> {
        timeout(FAILOVER_TIMEOUT, Arc::clone(&self.maintenance_lock).lock_owned()).await.ok()
    }

    async fn begin_call(self: &Arc<Disk>, calls_max: usize) -> CallGuard {
        let permits = self.permits.get_or_init(|| Arc::new(Semaphore::new(calls_max)));
        let permit = Arc::clone(permits).acquire_owned().await.expect("the semaphore is never closed");
        CallGuard { disk: Arc::clone(self), is_settled: Arc::default(), _permit: permit }
    }

    /// Counts a call as timed out, unless it has just returned.
    fn mark_timed_out(&self, is_settled: &AtomicBool) {
        self.timed_out.send_modify(|timed_out| *timed_out += usize::from(!is_settled.swap(true, Ordering::AcqRel)));
    }
}

impl BlockStore {
    /// Sets the number of concurrent calls per directory. Call it once, before the first read or write.
    pub fn set_disk_calls_max(&self, calls: usize) {
        self.inner.disk_calls_max.get_or_init(|| calls);
    }
}

impl Inner {
    /// Runs `work`, which accesses the disk of `dir`, on a blocking thread. Cancel-safe: work that has started is
    /// finished if possible, even after a timeout.
    ///
    /// Fails with [`WorkerError::Hangs`] if the work takes longer than `time_limit`. With [`FAILOVER_TIMEOUT`], it also
    /// fails if the disk is already known to hang. The directory then accepts no new blocks until the disk responds.
    pub(super) async fn on_disk<T: Send + 'static>(
        &self,
        dir: DirIndex,
        time_limit: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, WorkerError> {
        let disk = &self.dir(dir).disk;
        let can_fail_over = time_limit <= FAILOVER_TIMEOUT;
        if can_fail_over && disk.is_hung() {
            return Err(self.report_hang(dir, time_limit));
        }
        let calls_max = self.disk_calls_max.get().copied().unwrap_or(DEFAULT_DISK_CALLS);
        let hang_detected = async { disk.timed_out.subscribe().wait_for(|timed_out| *timed_out > 0).await.map(drop) };
        let call = tokio::select! {
            biased;
            call = disk.begin_call(calls_max) => call,
            _ = hang_detected, if can_fail_over => return Err(self.report_hang(dir, time_limit)),
            () = sleep(DISK_TIMEOUT) => return Err(self.report_hang(dir, DISK_TIMEOUT)),
        };
        let is_settled = Arc::clone(&call.is_settled);
        let work = move || {
            let _call = call;
            work()
        };
        let mut running = std::pin::pin!(self.blocking(work));
        if let Ok(result) = timeout(SLOW_CALL, &mut running).await {
            return result;
        }
        disk.had_slow_call.store(true, Ordering::Relaxed);
        match timeout(time_limit.saturating_sub(SLOW_CALL), running).await {
            Ok(result) => result,
            Err(_) => {
                disk.mark_timed_out(&is_settled);
                Err(self.report_hang(dir, time_limit))
            }
        }
    }

    fn report_hang(&self, dir: DirIndex, time_limit: Duration) -> WorkerError {
        let error = WorkerError::Hangs { path: self.dir(dir).root.clone(), seconds: time_limit.as_secs() };
        self.close_to_writes(&mut self.state.lock(), dir, ReadOnlyReason { why: error.sentence(), may_pass: true });
        error
    }
}
