//! Schedules uploads of cache-only files. Each attempt is assigned to one worker, and its result is logged.

mod schedule;
mod throttled;

use super::{Core, Now, Origin};
use meta::{BeginPersist, Done, FailPersist, Op, Persist, Reject};
use proto::internal::{BlockPlace, PersistTask};
use schedule::Schedule;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use throttled::ThrottledUploads;
use types::{AgeMs, Attempt, ContainerId, Monotonic, MountId, WorkerId};

/// Maximum number of scheduled persists in memory. The next scan finds the rest.
const MAX_SCHEDULED: usize = 100_000;
/// Number of records that one metastore read returns.
const SCAN_PAGE: usize = 1_000;
/// Retry delay in milliseconds when no worker can take the task, an under-store operation has reserved the file's name,
/// or an attempt failed for a reason other than the store.
pub const RETRY_MS: u64 = 1_000;
/// How long a new leader waits for an upload that an earlier leader allowed to complete. Its worker may still report
/// the result, and two uploads of one file should not overlap needlessly.
const GRANTED_WAIT_MS: u64 = 3_000;
/// How long the first attempt waits for workers to report the file's blocks. The official clients complete a file
/// without its locations, and can do so before that report arrives.
const LOCATIONS_WAIT_MS: u64 = 10_000;
/// Interval at which a waiting attempt checks the locations.
const LOCATIONS_CHECK_MS: u64 = 20;
/// Interval at which a task is sent again to a worker that has not reported its result. A worker that is still running
/// the task continues it. If the task has already ended, its report was lost.
const RESEND_INTERVAL: Duration = Duration::from_secs(10);
/// Interval at which running uploads are checked for a rename of their file or of one of its parents.
const RENAME_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Unless a limit is set, the cluster runs this many uploads per live worker. That is twice a worker's default
/// concurrency, because the next task reaches it only with a heartbeat.
const SLOTS_PER_WORKER: usize = 8;
const SLOTS_MIN: usize = 64;
/// Maximum number of uploads that one tick starts, or checks for a rename.
const UPLOADS_PER_TICK: usize = 256;

enum Stage {
    Beginning,
    Assigned(Assignment),
    WorkerLost,
}

/// A task that was assigned to a worker.
struct Assignment {
    worker: WorkerId,
    task: Box<PersistTask>,
    sent_at: Monotonic,
}

struct Run {
    attempt: Attempt,
    stage: Stage,
}

/// The persists that this leader schedules and tracks.
#[derive(Default)]
pub struct Persists {
    schedule: Schedule,
    /// Containers that an effect has named and whose persist record has not been read yet.
    unread: BTreeSet<ContainerId>,
    runs: BTreeMap<ContainerId, Run>,
    throttled: BTreeMap<MountId, ThrottledUploads>,
    /// Whether all persist records must be scanned again.
    needs_rescan: bool,
    next_rename_check: Monotonic,
    /// The first upload of the next check for renames.
    rename_cursor: ContainerId,
}

/// A worker's rank for a persist task: the number of the file's blocks that it holds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PersistPlace {
    pub blocks: usize,
    pub worker: WorkerId,
}

impl Persists {
    /// Queues a file that was newly scheduled or may be attempted again.
    pub fn reschedule(&mut self, container: ContainerId) {
        self.runs.remove(&container);
        self.unread.insert(container);
    }
    /// Requests a scan of all persist records, after the workers or the leader changed.
    pub fn request_rescan(&mut self) {
        self.needs_rescan = true;
    }
    /// Stops tracking a persist, and returns the worker that it was assigned to, if any.
    fn remove_run(&mut self, container: ContainerId) -> Option<WorkerId> {
        match self.runs.remove(&container)?.stage {
            Stage::Assigned(assignment) => Some(assignment.worker),
            Stage::Beginning | Stage::WorkerLost => None,
        }
    }
    /// Marks the worker's tasks as lost, because it may never report their results. They fail at the next tick.
    pub fn worker_lost(&mut self, worker: WorkerId) {
        for run in self.runs.values_mut() {
            match run.stage {
                Stage::Assigned(Assignment { worker: assignee, .. }) if assignee == worker => {
                    run.stage = Stage::WorkerLost
                }
                Stage::Assigned(_) | Stage::Beginning | Stage::WorkerLost => {}
            }
        }
        self.needs_rescan = true;
    }
}

impl Core {
    pub(super) fn persist_ended(&mut self, container: ContainerId) {
        if let Some(worker) = self.persists.remove_run(container) {
            self.shared.registry.lock().persisted(worker, container);
        }
    }

    pub(super) fn cancel_persist(&mut self, container: ContainerId) {
        self.shared.persist_backoff.lock().forget(container);
        self.persists.unread.remove(&container);
        self.persists.schedule.cancel(container);
        if let Some(worker) = self.persists.remove_run(container) {
            self.shared.registry.lock().cancel_persist(worker, container);
        }
    }

    pub(super) fn tick_persists(&mut self, now: Now) {
        self.fail_lost_persists(now);
        self.restart_renamed_persists(now);
        self.resend_persists(now);
        self.resume_throttled_persists();
        if std::mem::take(&mut self.persists.needs_rescan) {
            self.scan_persists(now);
        }
        for container in std::mem::take(&mut self.persists.unread) {
            if let Some(record) = self.persist_record(container).filter(|record| !record.is_parked()) {
                self.persists.schedule.insert(record.due, container);
            }
        }
        let age = self.stamper.age(now);
        let limit = self.persist_slots().min(self.persists.runs.len() + UPLOADS_PER_TICK);
        while self.persists.runs.len() < limit {
            let Some(container) = self.persists.schedule.pop_due(age) else { break };
            let Some(record) = self.persist_record(container) else { continue };
            if record.is_parked() || self.persists.runs.contains_key(&container) || self.defer_if_throttled(container) {
                continue;
            }
            if self.awaits_locations(container, &record, age) {
                self.persists.schedule.insert(AgeMs(age.0 + LOCATIONS_CHECK_MS), container);
                continue;
            }
            self.track_unfinished_upload(now, container, &record);
            let attempt = Attempt(record.attempt.0 + 1);
            self.persists.runs.insert(container, Run { attempt, stage: Stage::Beginning });
            let op = Op::BeginPersist(BeginPersist { container, attempt });
            self.queue_internal(now, Origin::BeginPersist(container), op);
        }
    }

    /// Returns whether a block of a new file has not been reported yet. An attempt would fail, and a rename does not
    /// always wait for an upload that has failed.
    fn awaits_locations(&self, container: ContainerId, record: &Persist, age: AgeMs) -> bool {
        if record.attempt != Attempt(0) || age.0.saturating_sub(record.due.0) >= LOCATIONS_WAIT_MS {
            return false;
        }
        let Ok(Some(status)) = meta::by_container(&self.shared.state.latest(), container) else { return false };
        let Some(file) = status.spot.inode.file() else { return false };
        let reported = self.shared.locations.of(container).into_iter().map(|(index, _, _)| index);
        let recorded = file.locations.iter().map(|(index, _)| u64::from(*index));
        let located: BTreeSet<u64> = reported.chain(recorded).collect();
        (0..file.length.div_ceil(file.block_bytes)).any(|index| !located.contains(&index))
    }

    /// Returns the maximum number of concurrent uploads in the cluster.
    fn persist_slots(&self) -> usize {
        self.config
            .persist_concurrency
            .unwrap_or_else(|| SLOTS_MIN.max(self.shared.addresses.live_count() * SLOTS_PER_WORKER))
    }

    fn fail_lost_persists(&mut self, now: Now) {
        let lost: Vec<(ContainerId, Attempt)> = self
            .persists
            .runs
            .iter()
            .filter(|(_, run)| matches!(run.stage, Stage::WorkerLost))
            .map(|(container, run)| (*container, run.attempt))
            .collect();
        for (container, attempt) in lost {
            self.persists.runs.remove(&container);
            self.fail_persist(now, container, attempt, "the uploading worker was lost or restarted".to_owned());
        }
    }

    /// Restarts the uploads to keys that their files have left. Such an upload would send all its data, only to be
    /// refused its grant.
    fn restart_renamed_persists(&mut self, now: Now) {
        if now.mono < self.persists.next_rename_check {
            return;
        }
        self.persists.next_rename_check = now.mono + RENAME_CHECK_INTERVAL;
        let mut remaining = self.persists.runs.range(self.persists.rename_cursor..);
        let runs = remaining.by_ref().take(UPLOADS_PER_TICK);
        let renamed: Vec<ContainerId> =
            runs.filter_map(|(container, run)| self.was_renamed(*container, run).then_some(*container)).collect();
        self.persists.rename_cursor = remaining.next().map(|(container, _)| *container).unwrap_or_default();
        for container in renamed {
            self.cancel_persist(container);
            self.persists.reschedule(container);
        }
    }

    fn was_renamed(&self, container: ContainerId, run: &Run) -> bool {
        let Stage::Assigned(assignment) = &run.stage else { return false };
        let status = meta::by_container(&self.shared.state.latest(), container).ok().flatten();
        status.is_some_and(|status| assignment.task.key != status.spot.key)
    }

    fn resend_persists(&mut self, now: Now) {
        for run in self.persists.runs.values_mut() {
            let Stage::Assigned(assignment) = &mut run.stage else { continue };
            if now.mono - assignment.sent_at >= RESEND_INTERVAL {
                assignment.sent_at = now.mono;
                self.shared.registry.lock().queue_persist(assignment.worker, PersistTask::clone(&assignment.task));
            }
        }
    }

    fn scan_persists(&mut self, now: Now) {
        let mut after = None;
        let report_deadline = AgeMs(self.stamper.age(now).0 + GRANTED_WAIT_MS);
        while self.persists.schedule.len() < MAX_SCHEDULED {
            let Ok(page) = meta::persists(&self.shared.state.latest(), after, SCAN_PAGE) else { return };
            after = page.last().map(|(container, _)| *container);
            let is_full = page.len() == SCAN_PAGE;
            for (container, record) in page {
                if !record.is_parked() && !self.persists.runs.contains_key(&container) {
                    let due = if record.granted { record.due.max(report_deadline) } else { record.due };
                    self.persists.schedule.insert(due, container);
                }
            }
            if !is_full {
                return;
            }
        }
        self.persists.needs_rescan = true;
    }

    fn persist_record(&self, container: ContainerId) -> Option<Persist> {
        meta::persist(&self.shared.state.latest(), container).ok()?
    }

    /// Records that an upload may still complete. This applies when a granted attempt is abandoned and its result is
    /// unknown.
    fn track_unfinished_upload(&self, now: Now, container: ContainerId, record: &Persist) {
        if record.granted {
            self.shared.uploads.lock().record(container, record.mount, &record.key, now.mono);
        }
    }

    fn fail_persist(&mut self, now: Now, container: ContainerId, attempt: Attempt, error: String) {
        if let Some(record) = self.persist_record(container) {
            self.track_unfinished_upload(now, container, &record);
        }
        let op = Op::FailPersist(FailPersist { container, attempt, retry_after_ms: RETRY_MS, error });
        self.queue_internal(now, Origin::Housekeeping, op);
    }

    pub(super) fn persist_begun(&mut self, now: Now, container: ContainerId, outcome: Result<Done, Reject>) {
        let Some(attempt) = self.persists.runs.get(&container).map(|run| run.attempt) else { return };
        if outcome.is_err() {
            // The file was removed or persisted, another attempt began, or its name is reserved. The record decides the
            // next step, and without a record there is none.
            self.persists.runs.remove(&container);
            if self.persist_record(container).is_some() {
                self.persists.schedule.insert(AgeMs(self.stamper.age(now).0 + RETRY_MS), container);
            }
            return;
        }
        match self.persist_task(container, attempt) {
            Ok((worker, task)) => {
                self.shared.registry.lock().queue_persist(worker, task.clone());
                if let Some(run) = self.persists.runs.get_mut(&container) {
                    run.stage = Stage::Assigned(Assignment { worker, task: Box::new(task), sent_at: now.mono });
                }
            }
            Err(reason) => {
                self.persists.runs.remove(&container);
                self.fail_persist(now, container, attempt, reason);
            }
        }
    }

    /// Chooses the live worker that holds the most blocks of the file, and builds its task. Each failure moves on to
    /// the next worker, which may succeed where the previous one could not read or upload the file.
    fn persist_task(&self, container: ContainerId, attempt: Attempt) -> Result<(WorkerId, PersistTask), String> {
        let status = meta::by_container(&self.shared.state.latest(), container)
            .map_err(|err| err.to_string())?
            .ok_or("the file no longer exists")?;
        let file = status.spot.inode.file().ok_or("it is a directory")?;
        let record = self.persist_record(container).ok_or("the file is no longer scheduled for persistence")?;
        let mut locations = self.shared.locations.of(container);
        for (index, workers) in &file.locations {
            locations.extend(workers.iter().map(|worker| (u64::from(*index), *worker, 0)));
        }
        let endpoints = self.shared.addresses.load();
        locations.retain(|(_, worker, _)| endpoints.get(*worker).is_some_and(|endpoint| endpoint.is_live));
        locations.sort_unstable();
        locations.dedup_by_key(|(index, worker, _)| (*index, *worker));
        let blocks = file.length.div_ceil(file.block_bytes);
        let copies_of = |index: u64| {
            let first = locations.partition_point(|(other, _, _)| *other < index);
            locations[first..].iter().take_while(move |(other, _, _)| *other == index)
        };
        let missing = (0..blocks).find(|index| copies_of(*index).next().is_none());
        if let Some(index) = missing {
            return Err(format!("no live worker holds block {index} of {}", status.spot.path));
        }
        let mut held: BTreeMap<WorkerId, usize> = BTreeMap::new();
        for (_, worker, _) in &locations {
            *held.entry(*worker).or_default() += 1;
        }
        let registry = self.shared.registry.lock();
        let is_holder = |id: WorkerId| held.contains_key(&id);
        let live = registry.list().filter(|worker| worker.is_active() || is_holder(worker.id));
        let live = live.filter(|worker| !worker.is_cut_off_from(record.mount));
        let mut candidates: Vec<PersistPlace> = live
            .map(|worker| PersistPlace { blocks: held.get(&worker.id).copied().unwrap_or(0), worker: worker.id })
            .collect();
        candidates.sort_unstable_by(|one, other| other.cmp(one));
        if candidates.is_empty() {
            // An empty file has no holder, and every worker may be draining.
            let live = registry.list().filter(|worker| registry.is_live(worker.id));
            candidates.extend(live.map(|worker| PersistPlace { blocks: 0, worker: worker.id }));
        }
        let choice =
            usize::try_from(record.failures).unwrap_or(0).checked_rem(candidates.len()).ok_or("no worker is live")?;
        let chosen = candidates[choice].worker;
        let zone_of = |id| registry.get(id).and_then(|worker| worker.zone());
        let in_other_zones: Vec<WorkerId> = held.keys().copied().filter(|id| zone_of(*id) != zone_of(chosen)).collect();
        drop(registry);
        let address = |worker: &WorkerId| {
            endpoints.get(*worker).map(|it| format!("{}:{}", it.address.host(), it.address.rpc_port()))
        };
        let blocks = (0..blocks)
            .filter_map(|index| {
                let block = container.block(index)?;
                let mut other: Vec<_> = copies_of(index).filter(|(_, worker, _)| *worker != chosen).collect();
                other.sort_by_key(|(_, worker, _)| in_other_zones.contains(worker));
                let addresses = other.into_iter().filter_map(|(_, worker, _)| address(worker)).collect();
                Some(BlockPlace { block: block.to_wire().cast_unsigned(), addresses })
            })
            .collect();
        let task = PersistTask {
            container: container.0,
            attempt: attempt.0,
            key: record.key,
            mount: record.mount.0,
            length: file.length,
            block_bytes: file.block_bytes,
            blocks,
            owner: status.spot.inode.owner.to_string(),
            group: status.spot.inode.group.to_string(),
            headers: status.spot.inode.extension().headers.clone().into_iter().flatten().collect(),
            mode: u32::from(status.spot.inode.store_mode().bits()),
        };
        Ok((chosen, task))
    }
}
