//! Fetches the tasks of background jobs from the leader, runs them and reports their results.
//!
//! The leader holds a poll until a job starts. After an idle response, the worker waits for a heartbeat before it polls
//! again, because a leader of an earlier release responds at once. While clients are reading, the worker asks for
//! fewer tasks and fetches each block with one request at a time.

mod ranges;
mod task;
mod warming;

use crate::master_client::MasterLink;
use crate::peers::Peers;
use crate::service::grpc::Service;
use parking_lot::Mutex;
use proto::internal::{JobTask, PollTasksRequest, ReportTasksRequest, TaskResult};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use types::ErrorKind;

/// Jobs yield for this long after a client's read, and use only 1/[`YIELD_DIVISOR`] of their slots meanwhile.
const YIELD_FOR: Duration = Duration::from_secs(1);
const YIELD_DIVISOR: usize = 4;
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of results in one report. With 32 KiB of object headers each, it stays below 4 MiB.
const RESULTS_MAX: usize = 100;

pub struct TaskRunner {
    service: Arc<Service>,
    peers: Arc<dyn Peers>,
    slots: usize,
    /// Notified by each heartbeat response.
    pub wake: Notify,
    /// The bytes served to clients at the last check, and when that number last grew.
    foreground: Mutex<(u64, Option<Instant>)>,
    /// The bytes that warm tasks are fetching.
    warming_bytes: AtomicU64,
    /// The bytes that spent blocks have given up, and that no roll task has used yet.
    yielded_bytes: Mutex<u64>,
}

/// Tasks that run, or whose results the leader has not acknowledged.
type ActiveTasks = Mutex<BTreeMap<u64, AbortOnDropHandle<()>>>;

impl TaskRunner {
    pub fn new(service: Arc<Service>, peers: Arc<dyn Peers>, slots: usize) -> TaskRunner {
        TaskRunner {
            service,
            peers,
            slots,
            wake: Notify::new(),
            foreground: Mutex::default(),
            warming_bytes: AtomicU64::new(0),
            yielded_bytes: Mutex::new(0),
        }
    }

    /// Runs for as long as it is polled. Dropping it aborts the tasks.
    pub async fn run(self: Arc<Self>) {
        futures::future::join(self.run_tasks(), warming::report_reads(&self)).await;
    }

    async fn run_tasks(self: &Arc<Self>) {
        loop {
            self.wake.notified().await;
            self.forget_reads();
            let (active, (results, finished)) = (ActiveTasks::default(), mpsc::channel(RESULTS_MAX));
            tokio::select! {
                biased;
                () = self.report(&active, finished) => {}
                () = self.poll(&active, results) => {}
            }
        }
    }

    /// Starts and cancels tasks until the leader has no jobs or cannot be reached.
    async fn poll(self: &Arc<Self>, active: &ActiveTasks, results: mpsc::Sender<TaskResult>) {
        let mut was_idle = true;
        loop {
            let slots = if self.must_yield() { self.slots.div_ceil(YIELD_DIVISOR) } else { self.slots };
            let request = PollTasksRequest {
                worker: self.worker(),
                held: active.lock().keys().copied().collect(),
                slots: u32::try_from(slots).unwrap_or(u32::MAX),
                warming_slots: u32::try_from(self.slots).unwrap_or(u32::MAX),
            };
            let response = match self.link().poll_tasks(request).await {
                Ok(response) if response.idle => return,
                Ok(response) => response,
                Err(error) => return tracing::debug!(error = %error.sentence(), "cannot fetch tasks"),
            };
            if std::mem::take(&mut was_idle) {
                self.forget_reads();
            }
            let mut active = active.lock();
            active.retain(|id, _| !response.cancel.contains(id));
            for task in response.start {
                let (id, run) = (task.id, Arc::clone(self).run_task(task, results.clone()));
                active.insert(id, AbortOnDropHandle::new(tokio::spawn(run)));
            }
        }
    }

    async fn run_task(self: Arc<Self>, task: JobTask, results: mpsc::Sender<TaskResult>) {
        let id = task.id;
        let result = match task::execute(&self, task).await {
            Ok(result) => result,
            Err(error) => {
                // The source or the destination may have been replaced: the leader looks them up again.
                let kind = error.kind();
                let transient = kind.is_transient()
                    || matches!(kind, ErrorKind::NotFound | ErrorKind::AlreadyExists)
                    || error.is_transient_cluster_error();
                TaskResult { id, error: error.sentence(), transient, ..TaskResult::default() }
            }
        };
        results.send(result).await.ok();
    }

    async fn report(&self, active: &ActiveTasks, mut finished: mpsc::Receiver<TaskResult>) {
        let mut results = Vec::new();
        while finished.recv_many(&mut results, RESULTS_MAX).await > 0 {
            let request = ReportTasksRequest {
                worker: self.worker(),
                results: std::mem::take(&mut results),
                first_reads: Vec::new(),
            };
            while self.link().report_tasks(&request).await.is_err() {
                sleep(RETRY_DELAY).await;
            }
            active.lock().retain(|id, _| request.results.iter().all(|result| result.id != *id));
        }
    }

    /// Ignores the reads so far. They happened at an unknown time while no job was running.
    fn forget_reads(&self) {
        *self.foreground.lock() = (self.served_bytes(), None);
    }

    fn must_yield(&self) -> bool {
        let (mut foreground, served_bytes, now) = (self.foreground.lock(), self.served_bytes(), Instant::now());
        if served_bytes != foreground.0 {
            *foreground = (served_bytes, Some(now));
        }
        foreground.1.is_some_and(|read_at| now - read_at < YIELD_FOR)
    }

    fn served_bytes(&self) -> u64 {
        let metrics = &self.service.reads.metrics;
        metrics.read_bytes.get().wrapping_add(metrics.lent_bytes.get())
    }

    fn link(&self) -> &MasterLink {
        self.service.reads.resolver.link()
    }

    fn worker(&self) -> u64 {
        self.link().identity().worker.map_or(0, |worker| worker.0)
    }
}
