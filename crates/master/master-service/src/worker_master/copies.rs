//! Tells a worker which other workers have a block.

use super::WorkerService;
use master_shared::damage::intact_copies;
use master_shared::error::Error;
use master_shared::workers::registry::Worker;
use proto::internal::{FindCopiesRequest, FindCopiesResponse};
use std::time::Duration;
use types::{BlockId, PersistenceState, WorkerId};

/// How long a search for the only copy of a block waits for workers that have yet to register. It exceeds their
/// longest retry delay.
const REGISTRATION_WAIT: Duration = Duration::from_secs(7);
const MISSED_HEARTBEATS: u32 = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl WorkerService {
    pub(super) async fn other_copies(&self, request: &FindCopiesRequest) -> Result<FindCopiesResponse, Error> {
        let block = BlockId::from_wire(request.block.cast_signed())
            .ok_or_else(|| Error::Invalid(format!("{} is not a valid block id", request.block)))?;
        let (shared, container) = (&self.handle.shared, block.container());
        let find = |read: &dyn meta::Read| Ok((meta::by_container(read, container)?, meta::skipped_containers(read)?));
        let (status, skipped_ids) = self.handle.read(find).await?;
        let unneeded = match status.as_ref().and_then(|status| status.spot.inode.file()) {
            Some(file) => file.persistence == PersistenceState::Persisted,
            None => container < self.next_container() && !skipped_ids.contains(container),
        };
        // A zone that caches for itself fetches a persisted block from the store instead of from another zone.
        let zone = shared.registry.lock().get(WorkerId(request.worker)).and_then(Worker::zone).map(str::to_owned);
        let only_zone = zone.as_deref().filter(|_| unneeded && shared.config.caches_per_zone);
        let is_allowed = |holder: &Worker| only_zone.is_none() || holder.zone() == only_zone;
        let deadline = shared.clock.monotonic() + REGISTRATION_WAIT;
        loop {
            let awaits_workers = shared.registry.lock().expected_count() > 0 && shared.clock.monotonic() < deadline;
            // The store is a better source than a worker that has gone silent.
            let silence_max =
                if unneeded { shared.config.heartbeat_interval * MISSED_HEARTBEATS } else { Duration::MAX };
            let is_responsive = |holder: &Worker| shared.clock.monotonic() - holder.last_contact < silence_max;
            let addresses =
                intact_copies(shared, WorkerId(request.worker), block, |it| is_responsive(it) && is_allowed(it));
            if unneeded || !addresses.is_empty() || !awaits_workers {
                return Ok(FindCopiesResponse { addresses, unneeded });
            }
            self.handle.pause(POLL_INTERVAL).await?;
        }
    }
}
