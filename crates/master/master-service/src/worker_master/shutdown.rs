//! Tells a departing worker when it must refuse new blocks, and when it may stop.

use super::WorkerService;
use master_shared::error::Error;
use master_shared::workers::registry::Worker;
use meta::{Op, OrderChange, Reject, Shutdown, WorkerOp};
use proto::internal::{StopWorkerRequest, StopWorkerResponse};
use types::WorkerId;

impl WorkerService {
    /// Fails for a draining worker whose last worker lists have expired. An official client keeps one list for a whole
    /// file, so a long write can still send it a block, which the drain would never see.
    pub(super) fn check_accepts_only_copies(&self, id: WorkerId) -> Result<(), Error> {
        let (shared, registry) = (&self.handle.shared, self.handle.shared.registry.lock());
        let draining = registry.get(id).filter(|worker| worker.orders.drain.is_some_and(|drain| drain.is_unlisted));
        match draining
            .filter(|it| it.list_expiry(shared.clock.monotonic(), shared.config.worker_list_lifetime).is_zero())
        {
            Some(worker) => {
                Err(Reject::WriteExpired(format!("{} has been drained; write the file again", worker.address())).into())
            }
            None => Ok(()),
        }
    }

    pub(super) async fn record_shutdown(&self, request: &StopWorkerRequest) -> Result<StopWorkerResponse, Error> {
        let (shared, id) = (&self.handle.shared, WorkerId(request.worker));
        shared.must_lead()?;
        let is_caller = |worker: &&Worker| worker.started_unix_ms == request.started_unix_ms;
        let known = shared.registry.lock().get(id).filter(is_caller).map(|worker| (worker.epoch, worker.orders));
        let (epoch, orders) =
            known.ok_or_else(|| Error::NotFound(format!("this process of {id} is not registered")))?;
        let shutdown = if request.stopped { Shutdown::Stopped } else { Shutdown::Stopping };
        if orders.shutdown != Some(shutdown) && orders.shutdown != Some(Shutdown::Stopped) {
            self.submit(Op::Worker(WorkerOp::Change(id, OrderChange::Shutdown(epoch, shutdown)))).await?;
        }
        let registry = shared.registry.lock();
        // Waiting helps nobody if clients have no other worker to turn to. One that has not yet registered with
        // a new leader counts, because it is probably running.
        let can_take_over = |other: &Worker| other.is_serving() && other.orders.shutdown.is_none();
        let is_last = !registry.list().any(|other| other.id != id && can_take_over(other));
        let departure = registry.get(id).and_then(|worker| worker.departure.clone()).unwrap_or_default();
        Ok(StopWorkerResponse { may_stop: is_last || departure.is_complete, progress: Some(departure.progress) })
    }
}
