//! Tracks live and recently failed workers, and chooses the workers for a block.

use crate::cluster::link::{self, Service, kind_of};
use crate::cluster::master::Master;
use crate::status::BlockStatus;
use crate::transport::{ConnectionPool, PooledConnection};
use crate::{ClientConfig, Error, Result, WorkerStatus};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use placement::{Member, Ring};
use proto::grpc::block::GetWorkerInfoListPOptions;
use rpc::{Connection, Pool};
use std::collections::{BTreeSet, HashMap};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use types::{Backoff, BlockId, ErrorKind, WorkerId};

/// Age at which the list is asked for again.
const LIST_LIFETIME: Duration = Duration::from_secs(30);
/// How long a caller waits for a new list when there is an old one: about an election.
const LIST_PATIENCE: Duration = Duration::from_secs(1);
/// When an old list is asked about again that no master answered for.
const LIST_AGAIN: Duration = Duration::from_secs(5);
/// Connections to one worker.
const CONNECTIONS: usize = 1;
/// How long a worker that failed is passed over.
const FAILED_FOR: Duration = Duration::from_secs(60);
/// How much longer by all but the one who then tries it.
const TRIED_FOR: Duration = Duration::from_secs(5);
/// How long a worker that is waited for may give nothing before it is asked whether it is there, and then each time.
const GREETED_FOR: Duration = Duration::from_secs(2);
/// The longest time between two such questions.
const GREETED_MAX: Duration = Duration::from_secs(30);
/// How long it may take to say so before others are asked in its place, too.
pub(crate) const GREETING: Duration = Duration::from_secs(2);
/// So many times in a row the store may be faster; once may be the store's own luck.
const LATE_MAX: u32 = 3;
/// After so many workers one after the other, and none in between that served, the others are taken to be no better.
const FAILED_MAX: usize = 3;

/// The live workers at one moment, and the ring they form.
pub(crate) struct Live {
    pub members: Vec<WorkerStatus>,
    ring: Arc<Ring>,
}

#[derive(Default)]
struct Known {
    /// Those of the last answer, and when the master is asked again.
    live: Option<(Arc<Live>, Instant)>,
    failed: HashMap<WorkerId, Failed>,
    /// How often in a row each was slower than the store.
    late: HashMap<WorkerId, u32>,
    /// When each was last compared with the store because it seemed slow.
    compared: HashMap<WorkerId, Instant>,
    /// When each last took a new connection that was opened to see whether it does.
    greeted: HashMap<WorkerId, Arc<tokio::sync::Mutex<Option<Instant>>>>,
    /// Those passed over since one gave bytes in time.
    in_a_row: BTreeSet<WorkerId>,
    /// All of them are passed over by who has another way: readers do not find out about each by itself.
    cluster: Option<Failed>,
}

/// Who is passed over, until it serves again.
struct Failed {
    until: Instant,
    /// Somebody has asked it since.
    is_tried: bool,
}

impl Failed {
    fn now() -> Failed {
        Failed { until: Instant::now() + FAILED_FOR, is_tried: false }
    }

    fn holds(&self) -> bool {
        Instant::now() < self.until
    }

    /// Somebody is about to ask. If it has been passed over for long enough, only this caller does at first.
    fn note_try(&mut self) {
        if !self.holds() {
            *self = Failed { until: Instant::now() + TRIED_FOR, is_tried: true };
        }
    }
}

pub(crate) struct Workers {
    config: Arc<ClientConfig>,
    known: Mutex<Known>,
    connections: Pool,
    /// For reads and writes, to those that know frames.
    lines: Arc<ConnectionPool>,
}

/// The fields that determine a worker's points on the ring.
fn ring_key(worker: &WorkerStatus) -> (WorkerId, &str, u32) {
    (worker.worker, &worker.host, worker.virtual_nodes)
}

impl Live {
    /// Reuses the ring of `previous` if it has the same members: 1,000 workers have a million points.
    fn new(mut members: Vec<WorkerStatus>, previous: Option<&Live>) -> Live {
        // In one order everywhere: where two points of the ring fall together, the later member has them.
        members.sort_by_key(|worker| worker.worker);
        let ring = match previous.filter(|it| it.members.iter().map(ring_key).eq(members.iter().map(ring_key))) {
            Some(previous) => Arc::clone(&previous.ring),
            None => {
                let member = |(id, host, virtual_nodes)| Member { id, host: String::from(host), virtual_nodes };
                Arc::new(Ring::new(&members.iter().map(ring_key).map(member).collect::<Vec<_>>()))
            }
        };
        Live { ring, members }
    }

    fn get(&self, id: WorkerId) -> Option<&WorkerStatus> {
        self.members.get(self.members.binary_search_by_key(&id, |worker| worker.worker).ok()?)
    }

    /// Workers to read `block` from, best first: those that report it, then those that should have it, `count` at most.
    /// Behind them the failed ones that report it: nobody else may have it. Other failed ones only when nobody else is
    /// left. Empty only when no worker is live.
    pub(crate) fn sources(
        &self,
        block: &BlockStatus,
        count: usize,
        failed: impl Fn(WorkerId) -> bool,
    ) -> Vec<WorkerStatus> {
        let reported = block.locations.iter().map(|at| at.worker).filter(|id| !failed(*id));
        // Asked only where those that report it are too few.
        let placed = std::iter::once_with(|| self.ring.candidates(block.block, count, &failed)).flatten();
        let mut chosen = self.distinct(reported.chain(placed), count);
        if chosen.is_empty() {
            let reported = block.locations.iter().map(|at| at.worker);
            return self.distinct(reported.chain(self.ring.candidates(block.block, count, |_| false)), count);
        }
        let holders = block.locations.iter().map(|at| at.worker).filter(|id| failed(*id));
        chosen.extend(holders.filter_map(|id| self.get(id)).cloned());
        chosen
    }

    fn distinct(&self, ids: impl Iterator<Item = WorkerId>, count: usize) -> Vec<WorkerStatus> {
        let count = count.min(self.members.len());
        let mut chosen: Vec<WorkerStatus> = Vec::with_capacity(count);
        let mut workers = ids.filter_map(|id| self.get(id));
        while chosen.len() < count
            && let Some(worker) = workers.next()
        {
            if chosen.iter().all(|there| there.worker != worker.worker) {
                chosen.push(worker.clone());
            }
        }
        chosen
    }

    /// Workers `block` is to be written to, best first, among those `fit`.
    pub(crate) fn targets(
        &self,
        block: BlockId,
        count: usize,
        fit: impl Fn(&WorkerStatus) -> bool,
    ) -> Vec<WorkerStatus> {
        let ids = self.ring.candidates(block, count, |id| !self.get(id).is_some_and(&fit));
        self.distinct(ids.into_iter(), count)
    }
}

impl Workers {
    pub(crate) fn with_identity(config: Arc<ClientConfig>, identity: &rpc::Identity) -> Workers {
        let connections = Pool::new(identity.clone(), CONNECTIONS);
        let lines = ConnectionPool::new(identity.clone());
        Workers { config, known: Mutex::default(), connections, lines }
    }

    /// The live workers; asked of the master at most every [`LIST_LIFETIME`]. While no master answers, those of its last
    /// answer. Error: none is live.
    pub(crate) async fn live(&self, master: &Master, verb: &'static str, subject: &str) -> Result<Arc<Live>> {
        let kept = {
            let mut known = self.known.lock();
            match &mut known.live {
                Some((live, ask_at)) if Instant::now() < *ask_at => return Ok(live.clone()),
                Some((live, ask_at)) => {
                    // One caller asks, the others go on meanwhile.
                    *ask_at = Instant::now() + LIST_AGAIN;
                    Some(live.clone())
                }
                None => None,
            }
        };
        let asked = self.ask(master, verb, subject, kept.clone());
        let Some(kept) = kept else { return asked.await };
        match timeout(LIST_PATIENCE, asked).await {
            Ok(Err(error)) if !matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Timeout) => Err(error),
            Ok(Ok(live)) => Ok(live),
            Ok(Err(_)) | Err(_) => {
                tracing::debug!(verb, subject, "cannot refresh the worker list; using the cached list");
                Ok(kept)
            }
        }
    }

    fn ask<'a>(
        &'a self,
        master: &'a Master,
        verb: &'static str,
        subject: &'a str,
        previous: Option<Arc<Live>>,
    ) -> BoxFuture<'a, Result<Arc<Live>>> {
        Box::pin(async move {
            let answer = master.ask("list", "workers", GetWorkerInfoListPOptions {}).await?;
            let members = answer.worker_infos.into_iter().map(WorkerStatus::from_wire).collect::<Result<Vec<_>>>()?;
            if members.is_empty() {
                return Err(Error::NoWorker { verb, subject: subject.to_owned() });
            }
            let live = Arc::new(Live::new(members, previous.as_deref()));
            let mut known = self.known.lock();
            known.live = Some((live.clone(), Instant::now() + LIST_LIFETIME));
            known.failed.retain(|id, _| live.get(*id).is_some());
            Ok(live)
        })
    }

    pub(crate) fn has_failed(&self, id: WorkerId) -> bool {
        self.known.lock().failed.get(&id).is_some_and(Failed::holds)
    }

    /// Whether so many failed one after the other that who has another way had better not ask the rest.
    pub(crate) fn have_failed(&self) -> bool {
        self.known.lock().cluster.as_ref().is_some_and(Failed::holds)
    }

    /// `worker` is about to be asked. If it has been passed over for long enough, only by this caller at first: should it hang
    /// still, nobody else waits for it. Before that, by who has no other way.
    pub(crate) fn note_try(&self, worker: &WorkerStatus) {
        let mut known = self.known.lock();
        known.cluster.as_mut().into_iter().for_each(Failed::note_try);
        if let Some(failed) = known.failed.get_mut(&worker.worker) {
            failed.note_try();
            failed.is_tried = true;
        }
    }

    /// What a failed call on `connection` means for later ones: a broken connection is opened anew, and a worker that
    /// broke it or is silent is passed over for a while. One that answers is well: what it cannot do may be up to a store,
    /// and others could not do it either.
    ///
    /// - `connection`: None for one that is not kept after a failure.
    pub(crate) fn note_failure(&self, worker: &WorkerStatus, connection: Option<&Arc<Connection>>, status: &Status) {
        let kind = kind_of(status);
        if let Some(connection) = connection {
            self.connections.observe(connection, kind);
        }
        if kind == ErrorKind::Unavailable && !rpc::is_answer(status) {
            self.pass_over(worker, status);
        }
    }

    /// Returns whether the last worker list had more than one live worker.
    pub(crate) fn are_several(&self) -> bool {
        self.known.lock().live.as_ref().is_some_and(|(live, _)| live.members.len() > 1)
    }

    /// `worker` gave nothing for too long, and another one or the store was faster. One that is late again after it was passed over
    /// for that is so at once.
    pub(crate) fn note_late(&self, worker: &WorkerStatus) {
        let times = {
            let mut known = self.known.lock();
            let times = known.late.entry(worker.worker).or_default();
            *times += 1;
            *times
        };
        if times >= LATE_MAX {
            self.pass_over(worker, &Status::unavailable("other workers are faster"));
        }
    }

    /// Whether `worker`, which seems slow, is to be compared with the store: once in a while.
    pub(crate) fn may_compare(&self, worker: &WorkerStatus) -> bool {
        let mut known = self.known.lock();
        let is_due = known.compared.get(&worker.worker).is_none_or(|at| at.elapsed() >= FAILED_FOR);
        if is_due {
            known.compared.insert(worker.worker, Instant::now());
        }
        is_due
    }

    /// `worker` gave its bytes more slowly than the store.
    ///
    /// - `in_a_row`: so many did, and none in between that was as fast.
    pub(crate) fn note_slow(&self, worker: &WorkerStatus, in_a_row: usize) {
        self.pass_over(worker, &Status::unavailable("the under store is faster"));
        if in_a_row >= FAILED_MAX {
            self.known.lock().cluster = Some(Failed::now());
        }
    }

    /// `worker` gave bytes, and in time.
    pub(crate) fn note_in_time(&self, worker: &WorkerStatus) {
        let mut known = self.known.lock();
        if !known.late.is_empty() {
            known.late.remove(&worker.worker);
        }
        known.in_a_row.clear();
        known.cluster = None;
        // What comes yet of an older read says nothing of a worker that is passed over.
        if known.failed.get(&worker.worker).is_some_and(|failed| failed.is_tried) {
            known.failed.remove(&worker.worker);
        }
    }

    /// Resolves when `worker`, which gives nothing, does not even say hello within `patience`: it hangs, and is passed over. One that
    /// waits for a disk or for a store does, and nobody needs to ask that store again. Cost: a connection every 2 s at most, for all who
    /// wait, and fewer in time.
    pub(crate) async fn hangs(&self, worker: &WorkerStatus, patience: Duration) {
        for retry in 0.. {
            sleep(Backoff::new(GREETED_FOR, GREETED_MAX).delay(retry)).await;
            if !timeout(patience, self.greets(worker)).await.unwrap_or(false) {
                break;
            }
        }
        self.pass_over(worker, &Status::unavailable("the worker hangs"));
    }

    fn greets<'a>(&'a self, worker: &'a WorkerStatus) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let greeted = self.known.lock().greeted.entry(worker.worker).or_default().clone();
            // One asks, the others wait for the answer.
            let mut greeted = greeted.lock().await;
            if greeted.is_some_and(|at| at.elapsed() < GREETED_FOR) {
                return true;
            }
            let greets =
                self.lines.greets(&link::address(&worker.host, worker.port), self.config.connect_timeout).await;
            *greeted = greets.then(Instant::now);
            greets
        })
    }

    pub(crate) fn pass_over(&self, worker: &WorkerStatus, why: &Status) {
        tracing::debug!(worker = %worker.worker, host = %worker.host, why = why.message(), "temporarily avoiding a worker");
        let mut known = self.known.lock();
        known.failed.insert(worker.worker, Failed::now());
        known.in_a_row.insert(worker.worker);
        if known.in_a_row.len() >= FAILED_MAX && known.cluster.as_ref().is_none_or(|cluster| cluster.is_tried) {
            tracing::debug!("temporarily avoiding all workers");
            known.cluster = Some(Failed::now());
        }
    }

    /// One question to `worker`, which may take long to answer it, but not hang.
    pub(crate) async fn call<T, F>(
        &self,
        worker: &WorkerStatus,
        question: impl FnOnce(Service) -> F,
    ) -> std::result::Result<T, Status>
    where
        F: Future<Output = std::result::Result<T, Status>>,
    {
        let connection = self.connection(worker).await?;
        let patience = self.config.data_timeout;
        let answer = async {
            timeout(patience, question(connection.service())).await.unwrap_or_else(|_| {
                let why = format!("it did not respond for {} s", patience.as_secs());
                Err(rpc::unanswered(ErrorKind::Unavailable, why))
            })
        };
        let answer = self.unless_hung(worker, self.config.connect_timeout, answer).await;
        answer.inspect_err(|status| self.note_failure(worker, Some(&connection), status))
    }

    /// What comes of `work`, for which `worker` is waited for. Error: also that it hangs, as [`Workers::hangs`] finds out.
    ///
    /// - `work`: pinned by who would carry much, for a call that takes a future has room for it twice.
    pub(crate) async fn unless_hung<T>(
        &self,
        worker: &WorkerStatus,
        patience: Duration,
        work: impl Future<Output = std::result::Result<T, Status>>,
    ) -> std::result::Result<T, Status> {
        tokio::select! {
            biased;
            outcome = work => outcome,
            () = self.hangs(worker, patience) => {
                let why = "it hangs: it does not respond and accepts no new connections; restart it";
                Err(rpc::unanswered(ErrorKind::Unavailable, why))
            }
        }
    }

    /// A connection to read blocks of `worker` by frames. None: it does not know them. Error: as [`Workers::connection`].
    pub(crate) async fn line(&self, worker: &WorkerStatus) -> std::result::Result<Option<PooledConnection>, Status> {
        let opened = self.lines.get(&link::address(&worker.host, worker.port), self.config.connect_timeout).await;
        opened.map_err(|error| self.unreachable(worker, &error))
    }

    /// The same to write there.
    pub(crate) async fn line_for_writes(
        &self,
        worker: &WorkerStatus,
    ) -> std::result::Result<Option<PooledConnection>, Status> {
        let Some(line) = self.line(worker).await? else { return Ok(None) };
        line.for_writes().await.inspect_err(|status| self.pass_over(worker, status))
    }

    /// A connection to `worker`, opened if need be. Error: it cannot be reached, and is passed over from now on.
    pub(crate) async fn connection(&self, worker: &WorkerStatus) -> std::result::Result<Arc<Connection>, Status> {
        let deadline = Instant::now() + self.config.connect_timeout;
        let opened = self.connections.get(&link::address(&worker.host, worker.port), deadline).await;
        opened.map_err(|error| self.unreachable(worker, &error))
    }

    fn unreachable(&self, worker: &WorkerStatus, error: &rpc::Error) -> Status {
        let status = link::status_of(error);
        self.pass_over(worker, &status);
        status
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::{Location, WorkerState};
    use types::{ContainerId, UnixMs};

    impl Workers {
        fn new(config: Arc<ClientConfig>) -> Workers {
            Workers::with_identity(config.clone(), &link::identity(&config))
        }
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

    fn block(locations: &[u64]) -> BlockStatus {
        let locations = locations.iter().map(|id| Location { worker: WorkerId(*id), host: format!("h{id}"), port: 1 });
        let block = ContainerId(9).block(0).expect("a small index");
        BlockStatus { block, offset: 0, length: 1, locations: locations.collect() }
    }

    fn ids(workers: &[WorkerStatus]) -> Vec<u64> {
        workers.iter().map(|w| w.worker.0).collect()
    }

    #[test]
    fn the_ring_is_rebuilt_only_when_its_members_change() {
        let first = Live::new(vec![worker(1), worker(2)], None);
        let shares_ring = |members| Arc::ptr_eq(&Live::new(members, Some(&first)).ring, &first.ring);
        assert!(shares_ring(vec![WorkerStatus { used_bytes: 5, ..worker(2) }, worker(1)]));
        assert!(!shares_ring(vec![worker(1), WorkerStatus { virtual_nodes: 9, ..worker(2) }]));
        assert!(!shares_ring(vec![worker(1), worker(2), worker(3)]));
    }

    #[test]
    fn reported_places_come_first_and_strangers_are_left_out() {
        let live = Live::new((1..=5).map(worker).collect(), None);
        let ring = ids(&live.sources(&block(&[]), 3, |_| false));
        assert_eq!(ring.len(), 3);
        let unlikely = (1..=5).find(|id| !ring.contains(id)).expect("two of five are not named");
        let found = ids(&live.sources(&block(&[99, unlikely]), 3, |_| false));
        assert_eq!(found, [unlikely, ring[0], ring[1]]);
    }

    #[test]
    fn failed_workers_are_asked_only_when_nobody_else_is_left_or_has_the_block() {
        let live = Live::new((1..=3).map(worker).collect(), None);
        let all = ids(&live.sources(&block(&[2]), 3, |_| false));
        let without = ids(&live.sources(&block(&[]), 3, |id| id == WorkerId(2)));
        assert!(!without.contains(&2) && without.len() == 2, "{without:?}");
        let last = ids(&live.sources(&block(&[2]), 2, |id| id == WorkerId(2)));
        assert!(last.len() == 3 && last[2] == 2, "{last:?}");
        assert_eq!(ids(&live.sources(&block(&[2]), 3, |_| true)), all);
    }

    #[tokio::test]
    async fn while_no_master_answers_the_workers_are_those_of_its_last_answer() {
        let nobody = std::net::TcpListener::bind(("127.0.0.1", 0)).and_then(|listener| listener.local_addr());
        let masters = vec![("127.0.0.1".to_owned(), nobody.expect("a free port").port())];
        let config = Arc::new(ClientConfig { masters, ..ClientConfig::default() });
        let (workers, master) = (Workers::new(config.clone()), Master::new(config));
        workers.known.lock().live = Some((Arc::new(Live::new(vec![worker(7)], None)), Instant::now()));
        let live = workers.live(&master, "read", "/file").await.expect("the last ones");
        assert_eq!(ids(&live.members), [7]);
        let ask_at = workers.known.lock().live.as_ref().map(|(_, ask_at)| *ask_at);
        assert!(ask_at.is_some_and(|at| at > Instant::now()), "not asked by every reader");
    }

    #[test]
    fn a_worker_that_failed_is_tried_by_one_before_all_return_to_it() {
        let workers = Workers::new(Arc::new(ClientConfig::default()));
        let (late, id) = (worker(3), WorkerId(3));
        workers.note_slow(&late, 1);
        workers.note_in_time(&late);
        assert!(workers.has_failed(id), "an older read of it goes on");
        workers.known.lock().failed.get_mut(&id).expect("it failed").until = Instant::now();
        assert!(!workers.has_failed(id), "somebody may try it");
        workers.note_try(&late);
        assert!(workers.has_failed(id), "and nobody else until that is known");
        workers.note_in_time(&late);
        assert!(!workers.has_failed(id));
        workers.note_try(&late);
        assert!(!workers.has_failed(id), "it is one like the others");
        workers.note_slow(&late, 1);
        workers.note_try(&late);
        workers.note_in_time(&late);
        assert!(!workers.has_failed(id), "it served who had no other way");
    }

    #[test]
    fn a_worker_is_not_passed_over_for_what_its_store_says() {
        let workers = Workers::new(Arc::new(ClientConfig::default()));
        let well = worker(3);
        workers.note_failure(&well, None, &rpc::status(ErrorKind::Busy, "the store answers 503"));
        assert!(!workers.has_failed(well.worker));
        workers.note_failure(&well, None, &rpc::unanswered(ErrorKind::Unavailable, "the connection broke"));
        assert!(workers.has_failed(well.worker));
    }

    #[test]
    fn when_one_worker_after_the_other_fails_nobody_waits_for_the_rest() {
        let workers = Workers::new(Arc::new(ClientConfig::default()));
        let well = worker(9);
        [1, 2].into_iter().for_each(|id| workers.note_slow(&worker(id), 1));
        workers.note_in_time(&well);
        [3, 4, 3].into_iter().for_each(|id| workers.note_slow(&worker(id), 1));
        assert!(!workers.have_failed(), "two in a row may be chance");
        workers.note_slow(&worker(5), 1);
        assert!(
            workers.have_failed() && !workers.has_failed(WorkerId(9)),
            "who has no other way asks those that are left"
        );
        workers.known.lock().cluster.as_mut().expect("it failed").until = Instant::now();
        assert!(!workers.have_failed(), "somebody may try one");
        workers.note_try(&well);
        assert!(workers.have_failed(), "and nobody else until that is known");
        workers.note_slow(&well, 1);
        assert!(workers.known.lock().cluster.as_ref().is_some_and(|cluster| !cluster.is_tried), "for as long again");
        workers.note_in_time(&worker(6));
        assert!(!workers.have_failed() && workers.has_failed(WorkerId(5)), "each speaks for itself again");
    }

    #[test]
    fn writes_go_to_workers_that_fit() {
        let live = Live::new((1..=4).map(worker).collect(), None);
        let block = block(&[]).block;
        let all = ids(&live.targets(block, 2, |_| true));
        let rest = ids(&live.targets(block, 2, |w| w.worker.0 != all[0]));
        assert_eq!(rest[0], all[1], "the order stays, the unfit one is passed over");
        assert!(live.targets(block, 2, |_| false).is_empty());
    }
}
