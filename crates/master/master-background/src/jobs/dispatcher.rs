//! Queues tasks for workers, and enforces each job's priority, concurrency and bandwidth when a worker polls.
//!
//! This state is only in memory. A task exists for as long as the future that waits for it, so dropping a job cancels
//! its tasks.

use super::failure::{Cause, Failure};
use super::pool::{Members, Pool, PoolMember};
use master_shared::Shared;
use master_shared::error::Error;
use meta::{JobId, JobSpec};
use parking_lot::Mutex;
use proto::admin::JobWorker;
use proto::internal::job_task::Action;
use proto::internal::{JobTask, PollTasksRequest, PollTasksResponse, ReportTasksRequest, TaskResult};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use types::{GfsPath, Monotonic, Pacer, WorkerId};

/// How long a poll waits for a task. It also bounds the delay of a cancellation.
const POLL_WAIT: Duration = Duration::from_millis(250);
/// How long a poll waits for a job. Workers allow 3 s for this wait and [`POLL_WAIT`] together.
const IDLE_WAIT: Duration = Duration::from_secs(2);
/// A worker's tasks are reassigned after this many heartbeat intervals of silence, long before the worker counts as
/// lost.
const MISSED_HEARTBEATS: u32 = 5;
const SILENCE_MIN: Duration = Duration::from_secs(3);
/// How far a job may run ahead of its bandwidth limit. Timers are coarser than the gaps between small files.
const BURST: Duration = Duration::from_millis(50);
/// Number of tasks that may start beyond a worker's slots while tasks of lower priority occupy those slots.
const EXTRA_SLOTS: usize = 32;
/// Together, these two limits keep a poll's response below the workers' message limit of 4 MiB.
const RESPONSE_BYTES: usize = 1 << 20;
const TASK_BYTES_MAX: usize = 2 << 20;

#[derive(Default)]
pub struct Dispatcher {
    state: Mutex<State>,
    pool: Mutex<Arc<Pool>>,
    /// Notified when a job is submitted, canceled or retried.
    pub queue_changed: Notify,
    /// Notified when replication bounds change.
    pub bounds_changed: Notify,
    /// Wakes the polls that wait for a job.
    idle_ended: Notify,
}

#[derive(Default)]
struct State {
    workers: BTreeMap<WorkerId, Queue>,
    jobs: BTreeMap<JobId, Budget>,
    sequence: u64,
    is_closed: bool,
}

/// Tasks start by priority, and then in the order of arrival.
type Rank = (Reverse<i32>, u64);

#[derive(Default)]
struct Queue {
    last_heartbeat: Monotonic,
    capacity_bytes: u64,
    waiting: BTreeMap<Rank, Task>,
    /// Keyed by task id.
    running: BTreeMap<u64, Task>,
    changed: Arc<Notify>,
}

struct Task {
    job: JobId,
    priority: i32,
    message: JobTask,
    bytes: u64,
    result: oneshot::Sender<TaskResult>,
}

struct Budget {
    /// `None` for the work of the cluster itself.
    user: Option<String>,
    free_slots: u32,
    bytes_per_second: Option<u64>,
    pacer: Pacer,
    /// The top-level directories that the job works in.
    tops: Vec<GfsPath>,
    /// Whether one of them has a rate limit towards its store. Such jobs leave half of the slots to the others.
    is_throttled: bool,
    processed_bytes: u64,
}

/// A running job's access to the dispatcher.
pub struct TaskSubmitter<'a> {
    dispatcher: &'a Dispatcher,
    job: JobId,
    priority: i32,
}

/// Withdraws a task when dropped.
struct TaskGuard<'a> {
    dispatcher: &'a Dispatcher,
    worker: WorkerId,
    rank: Rank,
    id: u64,
}

impl Dispatcher {
    pub fn open(&self, job: JobId, spec: &JobSpec) -> TaskSubmitter<'_> {
        let budget = Budget {
            user: None,
            free_slots: spec.tasks_max.unwrap_or(u32::MAX),
            bytes_per_second: spec.bytes_per_second,
            pacer: Pacer::default(),
            tops: Vec::new(),
            is_throttled: false,
            processed_bytes: 0,
        };
        self.state.lock().jobs.insert(job, budget);
        self.idle_ended.notify_waiters();
        TaskSubmitter { dispatcher: self, job, priority: spec.priority }
    }

    /// Records the paths of an open job, whose namespaces may have rate limits.
    pub fn set_paths<'a>(&self, job: JobId, paths: impl Iterator<Item = &'a GfsPath>) {
        let mut tops: Vec<GfsPath> =
            paths.map(|path| path.levels().next().map_or_else(GfsPath::root, |(_, top)| top)).collect();
        tops.sort_by(|a, b| a.as_str().cmp(b.as_str()));
        tops.dedup();
        self.state.lock().jobs.entry(job).and_modify(|budget| budget.tops = tops);
    }

    /// Stops holding idle polls, so that a shutdown does not wait for them.
    pub fn close(&self) {
        self.state.lock().is_closed = true;
        self.idle_ended.notify_waiters();
    }

    /// Records a heartbeat of a worker that supports jobs, and returns whether it should poll.
    pub fn heartbeat(&self, worker: WorkerId, capacity_bytes: u64, now: Monotonic) -> bool {
        let mut state = self.state.lock();
        let queue = state.workers.entry(worker).or_default();
        (queue.last_heartbeat, queue.capacity_bytes) = (now, capacity_bytes);
        !state.jobs.is_empty()
    }

    /// Drops silent workers, which fails their tasks, and returns the others.
    pub fn refresh_pool(&self, shared: &Shared) -> Arc<Pool> {
        let silence = (shared.config.heartbeat_interval * MISSED_HEARTBEATS).max(SILENCE_MIN);
        let mut members = serving_workers(shared);
        let (mut state, now) = (self.state.lock(), shared.clock.monotonic());
        state.retain_workers(|id, queue| members.contains_key(&id) && now - queue.last_heartbeat < silence);
        members.retain(|id, _| state.workers.contains_key(id));
        drop(state);
        if self.pool().members != members {
            *self.pool.lock() = Arc::new(Pool::new(members));
        }
        self.pool()
    }

    pub fn pool(&self) -> Arc<Pool> {
        self.pool.lock().clone()
    }

    /// Returns the pool of `zone`, or all workers.
    pub fn pool_of(&self, zone: Option<&str>) -> Arc<Pool> {
        let all = self.pool();
        zone.map(|name| all.zone(name)).unwrap_or(all)
    }

    /// Returns a worker's capacity for evictable blocks.
    pub fn capacity_bytes(&self, worker: WorkerId) -> u64 {
        self.state.lock().workers.get(&worker).map_or(0, |queue| queue.capacity_bytes)
    }

    pub fn processed_bytes(&self, job: JobId) -> u64 {
        self.state.lock().jobs.get(&job).map_or(0, |budget| budget.processed_bytes)
    }

    pub fn workers(&self, shared: &Shared) -> Vec<JobWorker> {
        let pool = self.refresh_pool(shared);
        let row = |(id, queue): (&WorkerId, &Queue)| {
            let (running_tasks, queued_tasks) = (queue.running.len() as u64, queue.waiting.len() as u64);
            Some(JobWorker { address: pool.address(*id)?, running_tasks, queued_tasks })
        };
        self.state.lock().workers.iter().filter_map(row).collect()
    }

    /// Waits briefly until there is a task for a worker.
    pub async fn poll(&self, shared: &Shared, request: &PollTasksRequest) -> Result<PollTasksResponse, Error> {
        shared.must_lead()?;
        if request.held.is_empty() {
            shared.timeout(IDLE_WAIT, self.wait_for_job()).await;
        }
        for budget in self.state.lock().jobs.values_mut() {
            budget.is_throttled = shared.rates.limits_store_of(&budget.tops);
        }
        let deadline = shared.clock.monotonic() + POLL_WAIT;
        let changed = self.state.lock().workers.get(&WorkerId(request.worker)).map(|queue| queue.changed.clone());
        let changed = changed.unwrap_or_default();
        loop {
            shared.must_lead()?;
            let now = shared.clock.monotonic();
            let response = self.state.lock().assign(request, now);
            if response.idle || !response.start.is_empty() || now >= deadline {
                return Ok(response);
            }
            // Budgets are checked again at the next tick.
            shared.timeout(Duration::ZERO, changed.notified()).await;
        }
    }

    /// Waits until a job runs or the dispatcher is closed. Cancel-safe.
    async fn wait_for_job(&self) {
        let idle_ended = self.idle_ended.notified();
        if self.state.lock().holds_polls() {
            idle_ended.await;
        }
    }

    pub fn running_task(&self, worker: WorkerId, id: u64) -> Option<(JobId, JobTask)> {
        self.state.lock().workers.get(&worker)?.running.get(&id).map(|task| (task.job, task.message.clone()))
    }

    pub fn report(&self, request: ReportTasksRequest) {
        let mut state = self.state.lock();
        for result in request.results {
            if let Some(task) = state.finish(WorkerId(request.worker), result.id) {
                task.result.send(result).ok();
            }
        }
    }
}

fn serving_workers(shared: &Shared) -> Members {
    let registry = shared.registry.lock();
    let listed = registry.listed(shared.config.virtual_nodes).into_iter();
    let weights: BTreeMap<WorkerId, u32> = listed.map(|entry| (entry.worker.id, entry.virtual_nodes)).collect();
    let serving = registry.list().filter(|worker| worker.is_serving()).map(|worker| {
        let virtual_nodes = weights.get(&worker.id).copied().unwrap_or(0);
        // A departing worker has a weight only if no other is left, and then its copies must count.
        let is_departing = worker.is_departing() && virtual_nodes == 0;
        let zone = worker.zone().map(str::to_owned);
        (worker.id, PoolMember { zone, host: worker.host.clone(), port: worker.rpc_port, virtual_nodes, is_departing })
    });
    serving.collect()
}

impl Queue {
    fn start(&mut self, rank: Rank, jobs: &mut BTreeMap<JobId, Budget>, now: Monotonic) {
        let Some(task) = self.waiting.remove(&rank) else { return };
        jobs.entry(task.job).and_modify(|budget| {
            budget.free_slots -= 1;
            budget.spend(task.bytes, now);
        });
        self.running.insert(task.message.id, task);
    }

    /// Returns the first task of a user who has none running, while another user has. It starts without a free slot.
    fn starved_task(&self, jobs: &BTreeMap<JobId, Budget>, now: Monotonic) -> Option<Rank> {
        let served: Vec<&String> =
            self.running.values().filter_map(|task| jobs.get(&task.job)?.user.as_ref()).collect();
        let is_starved =
            |budget: &Budget| budget.allows(now) && budget.user.as_ref().is_some_and(|user| !served.contains(&user));
        if served.is_empty() || !jobs.values().any(is_starved) {
            return None;
        }
        self.waiting.iter().find(|(_, task)| jobs.get(&task.job).is_some_and(is_starved)).map(|(rank, _)| *rank)
    }
}

impl State {
    fn holds_polls(&self) -> bool {
        self.jobs.is_empty() && !self.is_closed
    }

    fn assign(&mut self, request: &PollTasksRequest, now: Monotonic) -> PollTasksResponse {
        let Some(queue) = self.workers.get_mut(&WorkerId(request.worker)) else {
            return PollTasksResponse { start: Vec::new(), cancel: request.held.clone(), idle: true };
        };
        let slots = usize::try_from(request.slots).unwrap_or(0);
        for _ in queue.running.len()..slots + EXTRA_SLOTS {
            if !self.jobs.values().any(|budget| budget.allows(now)) {
                break;
            }
            let is_throttled = |task: &&Task| self.jobs.get(&task.job).is_some_and(|budget| budget.is_throttled);
            let has_throttled_slot = queue.running.values().filter(is_throttled).count() < slots.div_ceil(2);
            let may_start = |budget: &Budget| budget.allows(now) && (has_throttled_slot || !budget.is_throttled);
            let is_allowed = |task: &Task| self.jobs.get(&task.job).is_some_and(may_start);
            let rank = queue.waiting.iter().find(|(_, task)| is_allowed(task)).map(|(rank, _)| *rank);
            let has_slot = |rank: &Rank| {
                let (Reverse(priority), _) = rank;
                let is_warming = matches!(queue.waiting[rank].message.action, Some(Action::Warm(_) | Action::Roll(_)));
                let slots = if is_warming { slots.max(request.warming_slots as usize) } else { slots };
                queue.running.values().filter(|task| task.priority >= *priority).count() < slots
            };
            let Some(rank) = rank.filter(has_slot) else { break };
            queue.start(rank, &mut self.jobs, now);
        }
        while slots > 0
            && let Some(rank) = queue.starved_task(&self.jobs, now)
        {
            queue.start(rank, &mut self.jobs, now);
        }
        let unknown = queue.running.values().map(|task| &task.message).filter(|task| !request.held.contains(&task.id));
        let mut bytes = 0;
        let fitting = unknown.take_while(|task| {
            let has_space = bytes < RESPONSE_BYTES;
            bytes += prost::Message::encoded_len(*task);
            has_space
        });
        PollTasksResponse {
            start: fitting.cloned().collect(),
            cancel: request.held.iter().copied().filter(|id| !queue.running.contains_key(id)).collect(),
            idle: self.jobs.is_empty(),
        }
    }

    fn finish(&mut self, worker: WorkerId, id: u64) -> Option<Task> {
        let queue = self.workers.get_mut(&worker)?;
        let task = queue.running.remove(&id)?;
        self.jobs.entry(task.job).and_modify(|budget| budget.free_slots += 1);
        queue.changed.notify_one();
        Some(task)
    }

    fn retain_workers(&mut self, is_available: impl Fn(WorkerId, &Queue) -> bool) {
        self.workers.retain(|id, queue| {
            let is_retained = is_available(*id, queue);
            for task in queue.running.values().filter(|_| !is_retained) {
                self.jobs.entry(task.job).and_modify(|budget| budget.free_slots += 1);
            }
            is_retained
        });
    }
}

impl Budget {
    fn allows(&self, now: Monotonic) -> bool {
        self.free_slots > 0 && self.pacer.backlog(now) <= BURST
    }

    fn spend(&mut self, bytes: u64, now: Monotonic) {
        if let Some(rate) = self.bytes_per_second {
            self.pacer.spend(bytes, rate, now);
        }
    }
}

impl TaskSubmitter<'_> {
    /// Runs a task that transfers `bytes` on a worker, and returns its result if it succeeds. Cancel-safe.
    pub async fn run(&self, worker: WorkerId, message: JobTask, bytes: u64) -> Result<TaskResult, Failure> {
        if prost::Message::encoded_len(&message) > TASK_BYTES_MAX {
            return Err(Failure::new(
                Cause::Permanent,
                "the file has too many blocks for one task; use `goosefs fs cp`",
            ));
        }
        let name = || self.dispatcher.pool().address(worker).map_or(worker.to_string(), |it| format!("worker {it}"));
        let unresponsive = || Failure::new(Cause::Cluster, format!("{} does not respond", name()));
        let (result, finished) = oneshot::channel();
        let _guard = self
            .enqueue(worker, Task { job: self.job, priority: self.priority, message, bytes, result })
            .ok_or_else(unresponsive)?;
        match finished.await.map_err(|_| unresponsive())? {
            result if result.error.is_empty() => Ok(result),
            TaskResult { error, transient, .. } => {
                let cause = if transient { Cause::Transient } else { Cause::Permanent };
                Err(Failure::new(cause, format!("{}: {error}", name())))
            }
        }
    }

    fn enqueue(&self, worker: WorkerId, task: Task) -> Option<TaskGuard<'_>> {
        let mut state = self.dispatcher.state.lock();
        state.sequence += 1;
        let (rank, id) = ((Reverse(self.priority), state.sequence), task.message.id);
        let queue = state.workers.get_mut(&worker)?;
        queue.waiting.insert(rank, task);
        queue.changed.notify_one();
        Some(TaskGuard { dispatcher: self.dispatcher, worker, rank, id })
    }

    /// Consumes bandwidth for a transfer that is not a task. Returns false if the transfer must wait.
    pub fn try_spend(&self, bytes: u64, now: Monotonic) -> bool {
        let mut state = self.dispatcher.state.lock();
        let Some(budget) = state.jobs.get_mut(&self.job).filter(|budget| budget.allows(now)) else { return false };
        budget.spend(bytes, now);
        true
    }

    /// Marks the tasks as a user's. Other users cannot keep all of them from a worker.
    pub fn set_user(&self, user: &str) {
        self.dispatcher.state.lock().jobs.entry(self.job).and_modify(|budget| budget.user = Some(user.to_owned()));
    }

    /// Advances the progress that is shown between checkpoints.
    pub fn add_processed(&self, bytes: u64) {
        self.dispatcher.state.lock().jobs.entry(self.job).and_modify(|budget| budget.processed_bytes += bytes);
    }
}

impl Drop for TaskSubmitter<'_> {
    fn drop(&mut self) {
        self.dispatcher.state.lock().jobs.remove(&self.job);
    }
}

impl Drop for TaskGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.dispatcher.state.lock();
        state.workers.entry(self.worker).and_modify(|queue| drop(queue.waiting.remove(&self.rank)));
        state.finish(self.worker, self.id);
    }
}

#[cfg(test)]
mod tests;
