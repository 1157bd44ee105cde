//! Derives a worker's phase, the worker list and the weights on the ring from liveness and the journaled orders.

use super::{Registry, State, Worker};
use crate::workers::locations::Session;
use meta::{Orders, Shutdown};
use proto::admin::{DrainProgress, WorkerPhase};
use std::time::Duration;
use types::{Monotonic, WorkerId};

/// The registry notes who is listed once per tick, so with a shorter lifetime a listed worker would seem to have expired.
const LIST_LIFETIME_MIN: Duration = Duration::from_millis(500);

/// The state of a drain or shutdown.
#[derive(Clone, Default, Debug)]
pub struct Departure {
    pub progress: DrainProgress,
    /// No work remained in a check that began after the last worker list with this worker had expired.
    pub is_complete: bool,
}

/// A live worker's orders and registration at the start of a check.
#[derive(Clone, Copy)]
pub struct CheckStart {
    pub worker: WorkerId,
    pub session: Session,
    pub orders: Orders,
}

/// Whether the worker drains, with or without a hand-over, and whether it shuts down.
pub type DepartureKind = (Option<bool>, bool);

/// An entry of the worker list that clients fetch.
pub struct Listed<'a> {
    pub worker: &'a Worker,
    /// With 0, clients read the worker's blocks but place no new ones on it.
    pub virtual_nodes: u32,
}

impl Worker {
    /// Returns whether the worker is live, and neither draining nor stopping.
    pub fn is_active(&self) -> bool {
        self.state == State::Live && !self.is_departing()
    }

    pub fn is_departing(&self) -> bool {
        self.orders.drain.is_some() || self.orders.shutdown.is_some()
    }

    /// Returns whether the worker is stopping or has stopped, and is expected to return with its blocks.
    pub fn is_restarting(&self) -> bool {
        self.state != State::Lost && self.orders.shutdown.is_some() && self.orders.drain.is_none()
    }

    /// Returns whether clients should be sent to the worker's blocks. It may be in the middle of a registration.
    pub fn is_serving(&self) -> bool {
        matches!(self.state, State::Live | State::Expected)
    }

    /// Returns `None` unless all the worker's blocks are known.
    pub fn check_start(&self) -> Option<CheckStart> {
        let session = self.location_session.filter(|_| self.state == State::Live)?;
        Some(CheckStart { worker: self.id, session, orders: self.orders })
    }

    pub fn phase(&self) -> WorkerPhase {
        let is_complete = self.departure.as_ref().is_some_and(|departure| departure.is_complete);
        match self.state {
            State::Expected => WorkerPhase::Registering,
            State::Stopped => WorkerPhase::Stopped,
            State::Lost => WorkerPhase::Lost,
            State::Live if self.orders.shutdown.is_some() => WorkerPhase::Stopping,
            State::Live if self.orders.drain.is_none() => WorkerPhase::Active,
            State::Live if is_complete => WorkerPhase::Drained,
            State::Live => WorkerPhase::Draining,
        }
    }

    /// Returns the time until every worker list that includes this worker is older than `lifetime`.
    pub fn list_expiry(&self, now: Monotonic, lifetime: Duration) -> Duration {
        lifetime.max(LIST_LIFETIME_MIN).saturating_sub(now.max(self.last_listed) - self.last_listed)
    }

    /// Returns whether the list needs the worker although active workers exist.
    fn wants_listing(&self) -> bool {
        !self.reachability.is_excluded
            && self.orders.shutdown.is_none()
            && self.orders.drain.is_none_or(|drain| !drain.is_unlisted)
    }
}

/// The live workers that receive new blocks. A client cannot work with an empty ring, so departing workers take over
/// when no others remain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owners {
    Active,
    NotStopping,
    All,
}

impl Owners {
    fn include(self, worker: &Worker) -> bool {
        match self {
            Owners::Active => worker.is_active() && !worker.reachability.is_excluded && !worker.reachability.is_avoided,
            Owners::NotStopping => worker.state == State::Live && worker.orders.shutdown.is_none(),
            Owners::All => worker.state == State::Live,
        }
    }

    fn list(self, worker: &Worker) -> bool {
        self.include(worker) || (worker.state == State::Live && worker.wants_listing())
    }
}

/// Returns the part of the orders that decides what a departure must do.
pub fn departure_kind(orders: Orders) -> DepartureKind {
    (orders.drain.map(|drain| drain.hand_over), orders.shutdown.is_some())
}

impl Registry {
    pub fn set_orders(&mut self, id: WorkerId, orders: Orders, now: Monotonic) {
        self.record_listing(now);
        let Some(worker) = self.workers.get_mut(&id) else { return };
        if departure_kind(worker.orders) != departure_kind(orders) {
            worker.departure = None;
        }
        worker.orders = orders;
        if orders.shutdown == Some(Shutdown::Stopped) && worker.state != State::Lost {
            worker.state = State::Stopped;
        }
        self.addresses.publish(&self.workers, [id]);
    }

    /// Records the result of a check, unless the worker's orders or its registration have changed since it began.
    pub fn set_departure(&mut self, began: &CheckStart, departure: Departure) {
        let Some(worker) = self.workers.get_mut(&began.worker) else { return };
        if worker.state == State::Live
            && worker.location_session == Some(began.session)
            && departure_kind(worker.orders) == departure_kind(began.orders)
        {
            worker.departure = Some(departure);
        }
    }

    /// Discards the results of an earlier term's checks.
    pub fn clear_departures(&mut self) {
        self.workers.values_mut().for_each(|worker| worker.departure = None);
    }

    fn owners(&self) -> Owners {
        let has_members = |owners: &Owners| self.list().any(|worker| owners.include(worker));
        [Owners::Active, Owners::NotStopping].into_iter().find(has_members).unwrap_or(Owners::All)
    }

    /// Returns the worker list, sorted by id. The largest worker has `virtual_nodes` points on the ring, and the others
    /// have fewer in proportion to their capacity.
    pub fn listed(&self, virtual_nodes: u32) -> Vec<Listed<'_>> {
        let owners = self.owners();
        let largest = self.list().filter(|worker| owners.include(worker)).map(Worker::capacity_bytes).max();
        let weight = |worker: &Worker| {
            let scaled = u128::from(worker.capacity_bytes()) * u128::from(virtual_nodes);
            let share = largest.filter(|bytes| *bytes > 0).map(|bytes| scaled.div_ceil(u128::from(bytes)));
            worker.orders.virtual_nodes.or(share.and_then(|share| share.try_into().ok())).unwrap_or(virtual_nodes)
        };
        let entry = |worker| Listed { worker, virtual_nodes: if owners.include(worker) { weight(worker) } else { 0 } };
        let mut listed: Vec<Listed<'_>> = self.list().filter(|worker| owners.list(worker)).map(entry).collect();
        if listed.iter().all(|entry| entry.virtual_nodes == 0) {
            let owners = listed.iter_mut().filter(|entry| owners.include(entry.worker));
            owners.for_each(|entry| entry.virtual_nodes = virtual_nodes);
        }
        listed
    }

    pub(super) fn record_listing(&mut self, now: Monotonic) {
        let owners = self.owners();
        self.workers.values_mut().filter(|worker| owners.list(worker)).for_each(|worker| worker.last_listed = now);
    }
}
