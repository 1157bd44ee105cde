//! Tracks live and recently failed workers, and chooses the workers for a block.

use super::silence::StoreTraffic;
use crate::cluster::link::{self, Service, kind_of};
use crate::cluster::local_hosts::LocalHosts;
use crate::cluster::master::Master;
use crate::cluster::node::Node;
use crate::cluster::zones::Labels;
use crate::status::BlockStatus;
use crate::transport::{ConnectionPool, PooledConnection};
use crate::{ClientConfig, Error, FileStatus, Location, Result, WorkerStatus};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use placement::{Member, Ring};
use proto::grpc::block::GetWorkerInfoListPOptions;
use rpc::{Connection, Pool};
use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::future::Future;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use types::{Backoff, BlockId, ErrorKind, PersistenceState, WorkerId};

/// Age at which the worker list is refreshed.
const LIST_LIFETIME: Duration = Duration::from_secs(30);
/// How long a caller with a cached list waits for a refresh. This is about the length of an election.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before a failed refresh is retried.
const REFRESH_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time between two refreshes that failed writes bring forward.
const EARLY_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Number of gRPC connections to each worker.
const GRPC_CONNECTIONS: usize = 1;
/// How long a worker is avoided after a failure.
const AVOID_DURATION: Duration = Duration::from_secs(60);
/// How long other copies are preferred to those of a busy worker.
const BUSY_DURATION: Duration = Duration::from_secs(10);
/// How long copies in other zones are preferred to a fetch from an under store that has failed.
const STORE_FAILURE_DURATION: Duration = Duration::from_secs(60);
/// How much longer the other callers avoid a failed worker while one caller retries it.
const RETRY_DURATION: Duration = Duration::from_secs(5);
/// How long a worker may be silent before it is probed. The interval then backs off to [`PROBE_INTERVAL_MAX`].
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How long a worker may take to respond to a probe if other workers can replace it.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a silent worker takes to count as hung.
pub(crate) const HANG_TIMEOUT: Duration = PROBE_INTERVAL.saturating_add(PROBE_TIMEOUT);
/// A worker is avoided after losing this many races in a row. A single loss may be chance.
const LATE_READS_MAX: u32 = 3;
/// After this many workers fail with no success in between, the rest are assumed to be no better.
const FAILED_WORKERS_MAX: usize = 3;

/// The live workers at one moment, and the ring they form.
pub(crate) struct LiveWorkers {
    pub members: Vec<WorkerStatus>,
    pub ring: Arc<Ring>,
    /// The client's zone.
    pub(super) zone: Option<String>,
    /// The ring of that zone, if it has workers and caches for itself.
    pub(super) zone_ring: Option<Ring>,
}

#[derive(Default)]
struct WorkersState {
    /// The last worker list, and the time of its next refresh.
    live: Option<(Arc<LiveWorkers>, Instant)>,
    last_early_refresh: Option<Instant>,
    avoided: HashMap<WorkerId, Avoidance>,
    /// The workers that were slower than other holders of their blocks. They are still better than the under store.
    busy_until: HashMap<WorkerId, Instant>,
    /// When a worker last failed to fetch a block that another zone holds, by mount id.
    store_failed_at: HashMap<i64, Instant>,
    /// The number of consecutive races that each worker has lost to another worker or the under store.
    late_counts: HashMap<WorkerId, u32>,
    /// When each worker's throughput was last compared with the under store's.
    last_comparison: HashMap<WorkerId, Instant>,
    /// When each worker last responded to a probe. The lock is held while a probe is running.
    last_probe: HashMap<WorkerId, Arc<tokio::sync::Mutex<Option<Instant>>>>,
    /// The workers that have failed since any worker last delivered data in time.
    failed_in_a_row: BTreeSet<WorkerId>,
    /// While this is active, readers with a fallback avoid all workers instead of discovering each failure separately.
    cluster: Option<Avoidance>,
}

impl WorkersState {
    /// Returns whether the worker has lost too often. Only a success resets the count, so a worker that is late
    /// again after its avoidance is avoided at once.
    fn count_lost_race(&mut self, worker: WorkerId) -> bool {
        let count = self.late_counts.entry(worker).or_default();
        *count += 1;
        *count >= LATE_READS_MAX
    }
}

/// A period during which a worker, or the whole cluster, is avoided. A successful retry ends it.
struct Avoidance {
    until: Instant,
    /// Whether a request has been sent since the failure.
    was_retried: bool,
}

impl Avoidance {
    fn start() -> Avoidance {
        Avoidance { until: Instant::now() + AVOID_DURATION, was_retried: false }
    }

    fn is_active(&self) -> bool {
        Instant::now() < self.until
    }

    /// Extends an expired period briefly, so that only the current caller retries at first.
    fn record_attempt(&mut self) {
        if !self.is_active() {
            *self = Avoidance { until: Instant::now() + RETRY_DURATION, was_retried: true };
        }
    }
}

pub(crate) struct Workers {
    config: Arc<ClientConfig>,
    state: Mutex<WorkersState>,
    /// The newest list of any user of this gateway or mount. Each user's next list reuses its ring.
    newest_list: OnceLock<Arc<Mutex<Option<Arc<LiveWorkers>>>>>,
    grpc_pool: Pool,
    pub(crate) native_pool: Arc<ConnectionPool>,
    pub(crate) local_hosts: LocalHosts,
    /// See [`crate::ClientOptions::node`].
    pub(crate) node: OnceLock<Node>,
    /// See [`crate::FileSystem::set_passive_cache`].
    pub(crate) passive_cache: AtomicBool,
}

/// Returns the fields that determine a worker's points on the ring.
fn ring_key(worker: &WorkerStatus) -> (WorkerId, &str, u32) {
    (worker.worker, &worker.host, worker.virtual_nodes)
}

impl LiveWorkers {
    /// Reuses the ring of `previous` if it has the same members: 1,000 workers have a million points.
    pub(super) fn new(mut members: Vec<WorkerStatus>, previous: Option<&LiveWorkers>) -> LiveWorkers {
        // All clients must use the same order, because the later member wins if two points of the ring collide.
        members.sort_by_key(|worker| worker.worker);
        let ring = match previous.filter(|live| live.members.iter().map(ring_key).eq(members.iter().map(ring_key))) {
            Some(previous) => Arc::clone(&previous.ring),
            None => {
                let member = |(id, host, virtual_nodes)| Member { id, host: String::from(host), virtual_nodes };
                Arc::new(Ring::new(&members.iter().map(ring_key).map(member).collect::<Vec<_>>()))
            }
        };
        LiveWorkers { ring, members, zone: None, zone_ring: None }
    }

    pub(crate) fn get(&self, id: WorkerId) -> Option<&WorkerStatus> {
        self.members.get(self.members.binary_search_by_key(&id, |worker| worker.worker).ok()?)
    }

    /// Returns the workers to read `block` from, best first. The list is empty only if no worker is live.
    ///
    /// It starts with up to `count` healthy workers: those that report the block, then those that the ring chooses.
    /// A worker that reports the block need not be in this list, because it may have just joined or be about to leave.
    /// Avoided workers that report the block follow, because they may have the only copy. Other avoided workers are
    /// used only if no healthy one is left.
    pub(crate) fn sources(
        &self,
        block: &BlockStatus,
        count: usize,
        is_avoided: impl Fn(WorkerId) -> bool,
    ) -> Vec<WorkerStatus> {
        let holder = |at: &Location| self.get(at.worker).cloned().unwrap_or_else(|| WorkerStatus::unlisted(at));
        let reported = |is_listed: bool| {
            block.locations.iter().filter(move |location| self.get(location.worker).is_some() == is_listed)
        };
        // An unlisted holder may be gone, so it does not take the place of a listed worker.
        let count = count.min(self.members.len()) + reported(false).filter(|at| !is_avoided(at.worker)).count();
        let healthy = reported(true).chain(reported(false)).filter(|at| !is_avoided(at.worker)).map(holder);
        // The ring is searched only if too few workers report the block.
        let placed = std::iter::once_with(|| self.on_ring(block.block, count, &is_avoided)).flatten();
        let mut chosen = distinct(healthy.chain(placed), count);
        if chosen.is_empty() {
            return distinct(reported(true).map(holder).chain(self.on_ring(block.block, count, |_| false)), count);
        }
        chosen.extend(reported(true).filter(|at| is_avoided(at.worker)).map(holder));
        chosen
    }

    fn on_ring(&self, block: BlockId, count: usize, is_skipped: impl Fn(WorkerId) -> bool) -> Vec<WorkerStatus> {
        let mut ids = owners_on(self.own_ring(), block, count, &is_skipped);
        if self.zone_ring.is_some() {
            ids.extend(owners_on(&self.ring, block, count - ids.len(), |id| self.is_near(id) || is_skipped(id)));
        }
        ids.into_iter().filter_map(|id| self.get(id)).cloned().collect()
    }

    /// Returns up to `count` eligible workers to write `block` to, best first.
    pub(crate) fn targets(
        &self,
        block: BlockId,
        count: usize,
        is_eligible: impl Fn(&WorkerStatus) -> bool,
    ) -> Vec<WorkerStatus> {
        if !self.ring.zones().is_empty() {
            return self.spread_over_zones(block, count, is_eligible);
        }
        let ids = self.ring.candidates(block, count, |id| !self.get(id).is_some_and(&is_eligible));
        ids.into_iter().filter_map(|id| self.get(id)).cloned().collect()
    }

    /// Returns up to `count` eligible workers to offer a single copy of `block` to. They may share a host.
    pub(crate) fn fallback_targets(
        &self,
        block: BlockId,
        count: usize,
        is_eligible: impl Fn(&WorkerStatus) -> bool,
    ) -> Vec<WorkerStatus> {
        self.on_ring(block, count, |id| !self.get(id).is_some_and(&is_eligible))
    }
}

/// Returns up to `count` workers of `ring` for `block`, best first.
pub(super) fn owners_on(
    ring: &Ring,
    block: BlockId,
    count: usize,
    is_skipped: impl Fn(WorkerId) -> bool,
) -> Vec<WorkerId> {
    let mut ids = ring.candidates(block, count, &is_skipped);
    // The ring has one worker of each host. If hosts run out, a second worker on a host is better than none.
    while ids.len() < count
        && ring.owners().iter().any(|id| !ids.contains(id) && !is_skipped(*id))
        && let Some(next) = ring.next_owner(block, &ids, |id| !is_skipped(id))
    {
        ids.push(next);
    }
    ids
}

pub(super) fn distinct(mut workers: impl Iterator<Item = WorkerStatus>, count: usize) -> Vec<WorkerStatus> {
    let mut chosen: Vec<WorkerStatus> = Vec::with_capacity(count);
    while chosen.len() < count
        && let Some(worker) = workers.next()
    {
        if chosen.iter().all(|other| other.worker != worker.worker) {
            chosen.push(worker);
        }
    }
    chosen
}

impl Workers {
    pub(crate) fn new(config: Arc<ClientConfig>, login: &rpc::Login) -> Workers {
        let grpc_pool = Pool::new(login, GRPC_CONNECTIONS);
        let native_pool = ConnectionPool::new(login.clone());
        Workers {
            config,
            state: Mutex::default(),
            newest_list: OnceLock::new(),
            grpc_pool,
            native_pool,
            local_hosts: LocalHosts::default(),
            node: Default::default(),
            passive_cache: AtomicBool::new(false),
        }
    }

    /// Returns the live workers. The list is cached for [`LIST_LIFETIME`], and for longer while no master responds.
    ///
    /// Errors: [`Error::NoWorker`] if no worker is live.
    pub(crate) async fn live(&self, master: &Master, verb: &'static str, subject: &str) -> Result<Arc<LiveWorkers>> {
        let cached = {
            let mut state = self.state.lock();
            match &mut state.live {
                Some((live, refresh_at)) if Instant::now() < *refresh_at => return Ok(live.clone()),
                // The client was idle. A drain may have finished since the list expired, so every caller needs a new one.
                Some((live, refresh_at)) if refresh_at.elapsed() > REFRESH_TIMEOUT => Some(live.clone()),
                Some((live, refresh_at)) => {
                    // This caller refreshes the list, while the others keep using the cached one.
                    *refresh_at = Instant::now() + REFRESH_RETRY_INTERVAL;
                    Some(live.clone())
                }
                None => None,
            }
        };
        let refresh = self.refresh(master, verb, subject, cached.clone());
        let Some(cached) = cached else { return refresh.await };
        match timeout(REFRESH_TIMEOUT, refresh).await {
            Ok(Err(error)) if !matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Timeout) => Err(error),
            Ok(Ok(live)) => Ok(live),
            Ok(Err(_)) | Err(_) => {
                tracing::debug!(verb, subject, "cannot refresh the worker list; using the cached list");
                if let Some((_, refresh_at)) = &mut self.state.lock().live {
                    *refresh_at = (*refresh_at).max(Instant::now() + REFRESH_RETRY_INTERVAL);
                }
                Ok(cached)
            }
        }
    }

    fn refresh<'a>(
        &'a self,
        master: &'a Master,
        verb: &'static str,
        subject: &'a str,
        previous: Option<Arc<LiveWorkers>>,
    ) -> BoxFuture<'a, Result<Arc<LiveWorkers>>> {
        Box::pin(async move {
            let response = master.call("list", "workers", GetWorkerInfoListPOptions {}).await?;
            let labels = Labels::from_wire(&response.worker_infos);
            let members = response.worker_infos.into_iter().map(WorkerStatus::from_wire).collect::<Result<Vec<_>>>()?;
            if members.is_empty() {
                return Err(Error::NoWorker { verb, subject: subject.to_owned() });
            }
            let live = self.build_list(members, labels);
            let mut state = self.state.lock();
            state.live = Some((live.clone(), Instant::now() + LIST_LIFETIME));
            // A worker that has restarted or returned gets a new chance.
            let has_restarted = |id| {
                let started = |list: &LiveWorkers| list.get(id).map(|worker| worker.started);
                started(&live).is_some() && previous.as_deref().is_some_and(|list| started(list) != started(&live))
            };
            state.avoided.retain(|id, _| !has_restarted(*id));
            // Files that stay open still name a worker that has left, and should not keep retrying it.
            let unlisted = state.avoided.iter_mut().filter(|(id, _)| live.get(**id).is_none());
            unlisted.for_each(|(_, period)| *period = Avoidance::start());
            Ok(live)
        })
    }

    /// Shares the ring of `other`, which takes 16 KB per worker. Call it before the first read or write.
    pub(crate) fn share_ring_with(&self, other: &Workers) {
        self.newest_list.get_or_init(|| Arc::clone(other.newest_list.get_or_init(Arc::default)));
    }

    fn build_list(&self, members: Vec<WorkerStatus>, labels: Labels) -> Arc<LiveWorkers> {
        // Holding the lock keeps users that refresh at the same time from each building a ring.
        let mut newest = self.newest_list.get_or_init(Arc::default).lock();
        let live = Arc::new(LiveWorkers::new(members, newest.as_deref()).with_zones(labels, self.zone()));
        *newest = Some(Arc::clone(&live));
        live
    }

    /// Makes the next caller refresh the list, because no listed worker has accepted a write. Others may have returned.
    pub(crate) fn expire_list(&self) {
        let mut state = self.state.lock();
        if state.last_early_refresh.is_none_or(|time| time.elapsed() >= EARLY_REFRESH_INTERVAL)
            && let Some((_, refresh_at)) = &mut state.live
        {
            *refresh_at = Instant::now();
            state.last_early_refresh = Some(Instant::now());
        }
    }

    pub(crate) fn is_avoided(&self, id: WorkerId) -> bool {
        self.state.lock().avoided.get(&id).is_some_and(Avoidance::is_active)
    }

    /// See [`crate::ClientOptions::zone`].
    pub(crate) fn zone(&self) -> Option<&str> {
        self.native_pool.zone.get().map(String::as_str)
    }

    /// Returns [`LiveWorkers::is_foreign`] as of the last worker list.
    pub(crate) fn is_foreign(&self, id: WorkerId) -> bool {
        self.zone().is_some() && self.last_list().is_some_and(|live| live.is_foreign(id))
    }

    /// Returns whether workers are expected to get the blocks of `file` from its under store.
    pub(crate) fn can_fetch(&self, file: &FileStatus) -> bool {
        let is_recent = |time: &Instant| time.elapsed() < STORE_FAILURE_DURATION;
        file.persistence == PersistenceState::Persisted
            && !self.state.lock().store_failed_at.get(&file.mount_id).is_some_and(is_recent)
    }

    /// Records that a worker could not fetch a block of `file`, so that the next reads do not wait for its store.
    pub(crate) fn record_store_failure(&self, file: &FileStatus) {
        self.state.lock().store_failed_at.insert(file.mount_id, Instant::now());
    }

    /// Like [`LiveWorkers::sources`], but lists near holders before the other holders, and busy ones after them.
    pub(crate) fn read_sources(
        &self,
        live: &LiveWorkers,
        mut block: Cow<BlockStatus>,
        can_fetch: bool,
    ) -> Vec<WorkerStatus> {
        if block.locations.len() > 1 {
            let state = self.state.lock();
            let now = Instant::now();
            let is_busy = |at: &Location| state.busy_until.get(&at.worker).is_some_and(|until| now < *until);
            let rank = |at: &Location| (is_busy(at), !live.is_near(at.worker));
            if !block.locations.iter().map(rank).is_sorted() {
                block.to_mut().locations.sort_by_key(rank);
            }
        }
        let count = self.config.read_workers.max(1);
        let is_avoided = |id| self.is_avoided(id);
        if can_fetch { live.stored_sources(&block, count, is_avoided) } else { live.sources(&block, count, is_avoided) }
    }

    /// Returns whether so many workers have failed in a row that a reader with a fallback should skip the rest.
    pub(crate) fn are_all_avoided(&self) -> bool {
        self.state.lock().cluster.as_ref().is_some_and(Avoidance::is_active)
    }

    /// Records that a request is about to be sent to `worker`.
    ///
    /// If its avoidance has expired, other callers keep avoiding it briefly, so that only this one waits if it still
    /// hangs. Before it expires, only callers without an alternative get here.
    pub(crate) fn record_attempt(&self, worker: &WorkerStatus) {
        let mut state = self.state.lock();
        if let Some(cluster) = &mut state.cluster {
            cluster.record_attempt();
        }
        if let Some(avoidance) = state.avoided.get_mut(&worker.worker) {
            avoidance.record_attempt();
            avoidance.was_retried = true;
        }
    }

    /// Records a failed call. A broken gRPC `connection` is replaced, and a worker that disconnected or timed out is
    /// avoided.
    ///
    /// A worker that responds with an error counts as healthy: the cause may be the under store, which would fail the
    /// other workers too.
    pub(crate) fn record_failure(&self, worker: &WorkerStatus, connection: Option<&Arc<Connection>>, status: &Status) {
        let kind = kind_of(status);
        if let Some(connection) = connection {
            self.grpc_pool.observe(connection, kind);
        }
        if kind == ErrorKind::Unavailable && !rpc::is_server_response(status) {
            self.avoid(worker, status);
        }
    }

    /// Makes the next call replace a broken gRPC connection, without avoiding its worker.
    pub(crate) fn discard_connection(&self, connection: &Arc<Connection>) {
        self.grpc_pool.observe(connection, ErrorKind::Unavailable);
    }

    /// Returns the last worker list, however old it is.
    pub(crate) fn last_list(&self) -> Option<Arc<LiveWorkers>> {
        self.state.lock().live.as_ref().map(|(live, _)| Arc::clone(live))
    }

    /// Returns whether the last worker list had more than one live worker.
    pub(crate) fn has_several(&self) -> bool {
        self.state.lock().live.as_ref().is_some_and(|(live, _)| live.members.len() > 1)
    }

    /// Records that `worker` was silent for too long, for example longer than a fetch from the under store took.
    pub(crate) fn record_late(&self, worker: &WorkerStatus) {
        if self.state.lock().count_lost_race(worker.worker) {
            self.avoid(worker, &Status::unavailable("it was late repeatedly"));
        }
    }

    /// Records that `worker` lost a race to another copy of the block, as a saturated worker does.
    pub(crate) fn record_busy(&self, worker: &WorkerStatus) {
        let mut state = self.state.lock();
        if state.count_lost_race(worker.worker) {
            tracing::debug!(worker = %worker.worker, host = %worker.host, "preferring other copies to a busy worker's");
            state.busy_until.insert(worker.worker, Instant::now() + BUSY_DURATION);
        }
    }

    /// Returns whether the caller may compare `worker` with the under store, which is allowed once per
    /// [`AVOID_DURATION`].
    pub(crate) fn claim_comparison(&self, worker: &WorkerStatus) -> bool {
        let mut state = self.state.lock();
        let is_due = state.last_comparison.get(&worker.worker).is_none_or(|time| time.elapsed() >= AVOID_DURATION);
        if is_due {
            state.last_comparison.insert(worker.worker, Instant::now());
        }
        is_due
    }

    /// Records that `worker` was slower than the under store, as were `slow_in_a_row` consecutive workers including it.
    pub(crate) fn record_slow(&self, worker: &WorkerStatus, slow_in_a_row: usize) {
        self.avoid(worker, &Status::unavailable("the under store is faster"));
        if slow_in_a_row >= FAILED_WORKERS_MAX {
            self.state.lock().cluster = Some(Avoidance::start());
        }
    }

    /// Records that `worker` delivered data in time.
    pub(crate) fn record_success(&self, worker: &WorkerStatus) {
        let mut state = self.state.lock();
        if !state.late_counts.is_empty() {
            state.late_counts.remove(&worker.worker);
        }
        state.failed_in_a_row.clear();
        state.cluster = None;
        // Data from a read that started before the failure does not show that the worker has recovered.
        if state.avoided.get(&worker.worker).is_some_and(|avoidance| avoidance.was_retried) {
            state.avoided.remove(&worker.worker);
        }
    }

    /// Resolves when a silent `worker` fails to respond to a probe within `probe_timeout`, and avoids it from then on.
    ///
    /// A worker that only waits for a disk or the under store still responds, so its request need not be repeated
    /// elsewhere. Cost: at most one connection every 2 s for all waiting callers together, and fewer over time.
    pub(crate) async fn detect_hang(&self, worker: &WorkerStatus, probe_timeout: Duration) {
        for retry in 0.. {
            sleep(Backoff::new(PROBE_INTERVAL, PROBE_INTERVAL_MAX).delay(retry)).await;
            if !timeout(probe_timeout, self.probe(worker)).await.unwrap_or(false) {
                break;
            }
        }
        self.avoid(worker, &Status::unavailable("the worker hangs"));
    }

    fn probe<'a>(&'a self, worker: &'a WorkerStatus) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let last_probe = self.state.lock().last_probe.entry(worker.worker).or_default().clone();
            // One caller probes, and the others wait for its result.
            let mut last_probe = last_probe.lock_owned().await;
            if last_probe.is_some_and(|time| time.elapsed() < PROBE_INTERVAL) {
                return true;
            }
            let pool = self.native_pool.clone();
            let address = link::address(&worker.host, worker.port);
            let connect_timeout = self.config.connect_timeout;
            // The probe outlives this caller. Otherwise each waiter would start again, with less of its time left.
            let probing = tokio::spawn(async move {
                let responds = pool.probe(&address, connect_timeout).await;
                *last_probe = responds.then(Instant::now);
                responds
            });
            probing.await.unwrap_or(false)
        })
    }

    pub(crate) fn avoid(&self, worker: &WorkerStatus, why: &Status) {
        tracing::debug!(worker = %worker.worker, host = %worker.host, why = why.message(), "temporarily avoiding a worker");
        let mut state = self.state.lock();
        state.avoided.insert(worker.worker, Avoidance::start());
        state.failed_in_a_row.insert(worker.worker);
        if state.failed_in_a_row.len() >= FAILED_WORKERS_MAX
            && state.cluster.as_ref().is_none_or(|cluster| cluster.was_retried)
        {
            tracing::debug!("temporarily avoiding all workers");
            state.cluster = Some(Avoidance::start());
        }
    }

    pub(super) fn data_timeout(&self) -> Duration {
        self.config.data_timeout
    }

    /// Makes one gRPC call to `worker`. The call may take long, but fails if the worker hangs.
    pub(crate) async fn call<T, F>(
        &self,
        worker: &WorkerStatus,
        send_request: impl FnOnce(Service) -> F,
    ) -> std::result::Result<T, Status>
    where
        F: Future<Output = std::result::Result<T, Status>>,
    {
        self.call_awaiting(worker, StoreTraffic::None, send_request).await
    }

    /// Works like [`Workers::call`], for a call that may last as long as `traffic` advances.
    pub(crate) async fn call_awaiting<T, F>(
        &self,
        worker: &WorkerStatus,
        traffic: StoreTraffic,
        send_request: impl FnOnce(Service) -> F,
    ) -> std::result::Result<T, Status>
    where
        F: Future<Output = std::result::Result<T, Status>>,
    {
        let connection = self.grpc_connection(worker).await?;
        let response = Box::pin(self.unless_silent(worker, traffic, send_request(connection.service())));
        let response = self.unless_hung(worker, self.config.connect_timeout, response).await;
        response.inspect_err(|status| self.record_failure(worker, Some(&connection), status))
    }

    /// Runs `work`, which waits for `worker`, but fails if [`Workers::detect_hang`] finds that the worker hangs.
    ///
    /// Pass a large future by pinned reference, because an async function reserves space for its arguments twice.
    pub(crate) async fn unless_hung<T>(
        &self,
        worker: &WorkerStatus,
        probe_timeout: Duration,
        work: impl Future<Output = std::result::Result<T, Status>>,
    ) -> std::result::Result<T, Status> {
        tokio::select! {
            biased;
            outcome = work => outcome,
            () = self.detect_hang(worker, probe_timeout) => {
                let why = "it hangs: it does not respond and accepts no new connections; restart it";
                Err(rpc::transport_error(ErrorKind::Unavailable, why))
            }
        }
    }

    /// Returns a native connection, or `None` if the worker lacks that protocol. An unreachable worker is avoided.
    pub(crate) async fn native_connection(
        &self,
        worker: &WorkerStatus,
    ) -> std::result::Result<Option<PooledConnection>, Status> {
        let opened = self.native_pool.get(&link::address(&worker.host, worker.port), self.config.connect_timeout).await;
        opened.map_err(|error| self.unreachable(worker, &error))
    }

    /// Like [`Workers::native_connection`], for a write.
    pub(crate) async fn native_write_connection(
        &self,
        worker: &WorkerStatus,
    ) -> std::result::Result<Option<PooledConnection>, Status> {
        let Some(pooled) = self.native_connection(worker).await? else { return Ok(None) };
        pooled.for_writes().await.inspect_err(|status| self.avoid(worker, status))
    }

    /// Returns a gRPC connection, and opens it if necessary. An unreachable worker is avoided.
    pub(crate) async fn grpc_connection(&self, worker: &WorkerStatus) -> std::result::Result<Arc<Connection>, Status> {
        let deadline = Instant::now() + self.config.connect_timeout;
        let opened = self.grpc_pool.get(&link::address(&worker.host, worker.port), deadline).await;
        opened.map_err(|error| self.unreachable(worker, &error))
    }

    fn unreachable(&self, worker: &WorkerStatus, error: &rpc::Error) -> Status {
        let status = link::status_of(error);
        self.avoid(worker, &status);
        status
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::WorkerState;
    use types::{ContainerId, UnixMs};

    fn workers(config: Arc<ClientConfig>) -> Workers {
        Workers::new(config.clone(), &link::login(&config))
    }

    pub(crate) fn worker(id: u64) -> WorkerStatus {
        WorkerStatus {
            worker: WorkerId(id),
            host: format!("h{id}"),
            port: 1,
            state: WorkerState::Active,
            alive: true,
            last_contact_s: 0,
            capacity_bytes: 0,
            used_bytes: 0,
            persist_used_bytes: 0,
            started: UnixMs(0),
            virtual_nodes: 50,
            forbid_write: false,
        }
    }

    pub(crate) fn block(locations: &[u64]) -> BlockStatus {
        let locations = locations.iter().map(|id| Location { worker: WorkerId(*id), host: format!("h{id}"), port: 1 });
        let block = ContainerId(9).block(0).expect("a small index");
        BlockStatus { block, offset: 0, length: 1, locations: locations.collect() }
    }

    fn ids(workers: &[WorkerStatus]) -> Vec<u64> {
        workers.iter().map(|worker| worker.worker.0).collect()
    }

    #[test]
    fn the_users_of_a_gateway_share_one_ring() {
        let gateway = crate::FileSystem::lazy(ClientConfig::default());
        let list_of = |user| gateway.as_user(user).shared.workers.build_list(vec![worker(1)], Labels::from_wire(&[]));
        assert!(Arc::ptr_eq(&list_of("alice").ring, &list_of("bob").ring));
    }

    #[test]
    fn the_ring_is_rebuilt_only_when_its_members_change() {
        let first = LiveWorkers::new(vec![worker(1), worker(2)], None);
        let shares_ring = |members| Arc::ptr_eq(&LiveWorkers::new(members, Some(&first)).ring, &first.ring);
        assert!(shares_ring(vec![WorkerStatus { used_bytes: 5, ..worker(2) }, worker(1)]));
        assert!(!shares_ring(vec![worker(1), WorkerStatus { virtual_nodes: 9, ..worker(2) }]));
        assert!(!shares_ring(vec![worker(1), worker(2), worker(3)]));
    }

    #[test]
    fn reported_locations_come_first_and_unlisted_holders_follow_them() {
        let live = LiveWorkers::new((1..=5).map(worker).collect(), None);
        let ring = ids(&live.sources(&block(&[]), 3, |_| false));
        assert_eq!(ring.len(), 3);
        let unlikely = (1..=5).find(|id| !ring.contains(id)).expect("the ring chose only three of five");
        let found = ids(&live.sources(&block(&[99, unlikely]), 3, |_| false));
        assert_eq!(found, [unlikely, 99, ring[0], ring[1]]);
    }

    #[test]
    fn avoided_workers_are_used_only_as_a_last_resort() {
        let live = LiveWorkers::new((1..=3).map(worker).collect(), None);
        let all = ids(&live.sources(&block(&[2]), 3, |_| false));
        let without = ids(&live.sources(&block(&[]), 3, |id| id == WorkerId(2)));
        assert!(!without.contains(&2) && without.len() == 2, "{without:?}");
        let last = ids(&live.sources(&block(&[2]), 2, |id| id == WorkerId(2)));
        assert!(last.len() == 3 && last[2] == 2, "{last:?}");
        assert_eq!(ids(&live.sources(&block(&[2]), 3, |_| true)), all);
    }

    #[tokio::test]
    async fn the_cached_worker_list_is_used_while_no_master_responds() {
        let unused = std::net::TcpListener::bind(("127.0.0.1", 0)).and_then(|listener| listener.local_addr());
        let masters = vec![("127.0.0.1".to_owned(), unused.expect("a free port").port())];
        let config = Arc::new(ClientConfig { masters, ..ClientConfig::default() });
        let (workers, master) = (workers(config.clone()), Master::new(config));
        workers.state.lock().live = Some((Arc::new(LiveWorkers::new(vec![worker(7)], None)), Instant::now()));
        let live = workers.live(&master, "read", "/file").await.expect("the cached list");
        assert_eq!(ids(&live.members), [7]);
        let refresh_at = workers.state.lock().live.as_ref().map(|(_, refresh_at)| *refresh_at);
        assert!(refresh_at.is_some_and(|time| time > Instant::now()), "the next refresh is delayed");
    }

    #[test]
    fn one_caller_retries_a_failed_worker_before_the_others() {
        let workers = workers(Arc::default());
        let (slow, id) = (worker(3), WorkerId(3));
        workers.record_slow(&slow, 1);
        workers.record_success(&slow);
        assert!(workers.is_avoided(id), "an older read does not count");
        workers.state.lock().avoided.get_mut(&id).expect("a failure was recorded").until = Instant::now();
        assert!(!workers.is_avoided(id), "the avoidance has expired");
        workers.record_attempt(&slow);
        assert!(workers.is_avoided(id), "other callers wait for the retry");
        workers.record_success(&slow);
        assert!(!workers.is_avoided(id));
        workers.record_attempt(&slow);
        assert!(!workers.is_avoided(id), "the worker has recovered");
        workers.record_slow(&slow, 1);
        workers.record_attempt(&slow);
        workers.record_success(&slow);
        assert!(!workers.is_avoided(id), "an early retry succeeded");
    }

    #[test]
    fn a_busy_holder_yields_to_other_copies_but_not_to_the_store() {
        let (workers, live) = (workers(Arc::default()), LiveWorkers::new((1..=3).map(worker).collect(), None));
        let order = |holders: &[u64]| ids(&workers.read_sources(&live, Cow::Owned(block(holders)), true));
        let lose_races = |id| (0..LATE_READS_MAX).for_each(|_| workers.record_busy(&worker(id)));
        lose_races(1);
        assert_eq!(order(&[1, 2])[..2], [2, 1]);
        assert_eq!(order(&[1])[0], 1);
        lose_races(2);
        assert_eq!([order(&[1, 2])[0], order(&[2, 1])[0]], [1, 2]);
        workers.avoid(&worker(1), &Status::unavailable("the worker hangs"));
        assert_ne!(order(&[1])[0], 1);
    }

    #[test]
    fn an_under_store_error_does_not_count_against_a_worker() {
        let workers = workers(Arc::default());
        let healthy = worker(3);
        workers.record_failure(&healthy, None, &rpc::status(ErrorKind::Busy, "the store returned 503"));
        assert!(!workers.is_avoided(healthy.worker));
        workers.record_failure(&healthy, None, &rpc::transport_error(ErrorKind::Unavailable, "the connection broke"));
        assert!(workers.is_avoided(healthy.worker));
    }

    #[test]
    fn consecutive_worker_failures_make_readers_avoid_the_cluster() {
        let workers = workers(Arc::default());
        let healthy = worker(9);
        [1, 2].into_iter().for_each(|id| workers.record_slow(&worker(id), 1));
        workers.record_success(&healthy);
        [3, 4, 3].into_iter().for_each(|id| workers.record_slow(&worker(id), 1));
        assert!(!workers.are_all_avoided(), "two in a row may be chance");
        workers.record_slow(&worker(5), 1);
        assert!(
            workers.are_all_avoided() && !workers.is_avoided(WorkerId(9)),
            "readers without a fallback still use the remaining workers"
        );
        workers.state.lock().cluster.as_mut().expect("a failure was recorded").until = Instant::now();
        assert!(!workers.are_all_avoided(), "the avoidance has expired");
        workers.record_attempt(&healthy);
        assert!(workers.are_all_avoided(), "other callers wait for the retry");
        workers.record_slow(&healthy, 1);
        assert!(
            workers.state.lock().cluster.as_ref().is_some_and(|cluster| !cluster.was_retried),
            "a new period has started"
        );
        workers.record_success(&worker(6));
        assert!(!workers.are_all_avoided() && workers.is_avoided(WorkerId(5)), "only the failed workers are avoided");
    }

    #[test]
    fn writes_go_only_to_eligible_workers() {
        let live = LiveWorkers::new((1..=4).map(worker).collect(), None);
        let block = block(&[]).block;
        let all = ids(&live.targets(block, 2, |_| true));
        let rest = ids(&live.targets(block, 2, |worker| worker.worker.0 != all[0]));
        assert_eq!(rest[0], all[1], "skipping a worker keeps the order");
        assert!(live.targets(block, 2, |_| false).is_empty());
    }
}
