//! Worker sessions, liveness, capacity, and the commands queued for each worker's next heartbeat.
//!
//! Registrations rebuild this soft state; ids, epochs and addresses are in the log. Callers pass in the time.

mod lifecycle;
mod reachability;
mod traffic;

pub use lifecycle::{CheckStart, Departure, DepartureKind, Listed, departure_kind};
pub use traffic::Traffic;

use crate::workers::addresses::Addresses;
use crate::workers::locations::Session;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use types::{BlockId, ContainerId, LogIndex, Monotonic, SessionEpoch, WorkerId};

/// Maximum number of containers in each command queue that a standby keeps for one worker. The leader has long since
/// sent the commands for older ones.
const MAX_STANDBY_COMMANDS: usize = 100_000;
/// Maximum number of quarantined blocks that are listed for one worker.
const MAX_QUARANTINED_BLOCKS: usize = 100_000;
/// Maximum number of containers in each command list of one heartbeat response.
const COMMANDS_PER_HEARTBEAT: usize = 10_000;

/// Minimum interval between the full block reports that pin changes request from a worker.
const MIN_REPORT_INTERVAL: Duration = Duration::from_secs(20);

/// One storage directory as a worker reports it.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Directory {
    pub tier: u32,
    pub alias: String,
    pub path: String,
    pub capacity_bytes: u64,
    pub used_bytes: u64,
    /// The reason why the directory was taken out of service. Empty while it works.
    pub failure: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// The worker's block report is still arriving, or the worker is known only from the log.
    Expected,
    Live,
    /// The worker has shut down cleanly. Its locations are kept until it returns or is lost.
    Stopped,
    Lost,
}

/// The commands for a worker in one heartbeat response.
#[derive(Clone, Default, Debug)]
pub struct Commands {
    pub free: Vec<ContainerId>,
    pub evictable: Vec<ContainerId>,
    pub persist: Vec<proto::internal::PersistTask>,
    pub cancel_persist: Vec<ContainerId>,
    pub pin: Vec<ContainerId>,
    /// Whether the worker must report all its blocks again.
    pub report: bool,
}

#[derive(Clone, Debug)]
pub struct Worker {
    pub id: WorkerId,
    pub host: String,
    pub rpc_port: u16,
    pub web_port: u16,
    /// The address from which the worker registered. A client with the same address runs on the worker's host.
    pub source_ip: Option<IpAddr>,
    pub epoch: SessionEpoch,
    pub state: State,
    pub last_contact: Monotonic,
    pub started_unix_ms: i64,
    pub directories: Vec<Directory>,
    pub persist_used_bytes: u64,
    pub setting_warnings: Vec<String>,
    /// Empty until the worker has registered with this master, and if its release does not report it.
    pub release: String,
    /// The settings that are not at their defaults, with secrets hidden.
    pub settings: BTreeMap<String, String>,
    pub traffic: Traffic,
    /// The conditions that the last heartbeat reported.
    pub problems: Vec<proto::admin::ServerProblem>,
    pub security: Option<proto::admin::ServerSecurity>,
    /// The number of write streams that were open at the last heartbeat.
    pub write_streams: u32,
    pub orders: meta::Orders,
    reachability: reachability::Reachability,
    /// The result of the leader's last check of a draining or stopping worker.
    pub departure: Option<Departure>,
    /// The last time at which this master's worker list may have included the worker.
    last_listed: Monotonic,
    /// The worker's unevictable bytes before its current registration.
    earlier_persist_used_bytes: u64,
    /// The last mount table version that the worker acknowledged. None if its release does not acknowledge versions.
    mounts_version: Option<u64>,
    /// The session under which the worker's blocks are recorded, from its registration until it is lost.
    location_session: Option<Session>,
    sequence: u64,
    /// The commands of the last heartbeat response, in case the heartbeat is repeated.
    last_commands: Commands,
    /// Containers that the worker should free, each with the number of its blocks that the worker is known to hold.
    free: BTreeMap<ContainerId, usize>,
    evictable: BTreeSet<ContainerId>,
    pin: BTreeSet<ContainerId>,
    /// Whether pins have changed since the worker's last full block report.
    needs_report: bool,
    reported_at: Option<Monotonic>,
    persist: BTreeMap<ContainerId, proto::internal::PersistTask>,
    cancel: BTreeSet<ContainerId>,
    /// The worker's blocks whose container ids this cluster skipped, with their sizes in bytes. The list is bounded.
    quarantine: BTreeMap<BlockId, u64>,
    /// Number of further quarantined blocks that the worker reported.
    unlisted_quarantine: u64,
    /// Unpersisted blocks whose copy on this worker is corrupt, with the offset of the first corrupt piece.
    damaged: BTreeMap<BlockId, u64>,
}

impl Worker {
    pub fn address(&self) -> String {
        format!("{}:{}", self.host, self.rpc_port)
    }
    /// Returns the zone with which the worker has registered.
    pub fn zone(&self) -> Option<&str> {
        self.settings.get("goosefs.zone").map(|zone| zone.trim()).filter(|zone| !zone.is_empty())
    }
    /// Returns whether this master lacks the worker's block list, because the worker is lost or has never registered.
    pub fn has_unknown_blocks(&self) -> bool {
        self.location_session.is_none()
    }
    /// Returns the quarantined blocks from container `from` on, with their sizes in bytes.
    pub fn quarantine(&self, from: ContainerId) -> impl Iterator<Item = (BlockId, u64)> {
        let first = from.block(0).map_or(Bound::Unbounded, Bound::Included);
        self.quarantine.range((first, Bound::Unbounded)).map(|(block, bytes)| (*block, *bytes))
    }
    /// Returns the number of quarantined blocks that are not listed.
    pub fn unlisted_quarantine(&self) -> u64 {
        self.unlisted_quarantine
    }
    /// Returns the unpersisted blocks that the worker reports as corrupt, with the offset of the first corrupt piece.
    pub fn damaged(&self) -> &BTreeMap<BlockId, u64> {
        &self.damaged
    }
    pub fn capacity_bytes(&self) -> u64 {
        self.directories.iter().filter(|d| d.failure.is_empty()).map(|d| d.capacity_bytes).sum()
    }
    pub fn used_bytes(&self) -> u64 {
        self.directories.iter().filter(|d| d.failure.is_empty()).map(|d| d.used_bytes).sum()
    }
}

/// The action that a heartbeat requires.
#[derive(Debug)]
pub enum HeartbeatAction {
    /// The session is unknown or closed, or a heartbeat was lost. The worker must register again.
    Register,
    /// The heartbeat was already applied. Respond with the same commands.
    Repeat(Commands),
    /// Apply the heartbeat's changes, then call [`Registry::take_commands`].
    Apply,
}

#[derive(Default)]
pub struct Registry {
    workers: BTreeMap<WorkerId, Worker>,
    /// Must follow every change of a worker's state, address, orders or last contact.
    pub(crate) addresses: Arc<Addresses>,
    /// A log index at or after this master's last change of store settings. Heartbeat responses carry it.
    mounts_version: u64,
    /// Counts the workers that registered again with less unevictable data, as after the replacement of a disk.
    pub shrunken_returns: u64,
}

impl Registry {
    /// Adds a worker that is recorded in the log but has not contacted this master yet. Its timeout starts `now`.
    pub fn add_expected(&mut self, record: &meta::WorkerRecord, now: Monotonic) {
        self.workers.entry(record.id).or_insert_with(|| Worker::new(record, now));
        self.addresses.publish(&self.workers, [record.id]);
    }

    /// Removes a worker that the log no longer records, and returns its location session.
    pub fn remove(&mut self, id: WorkerId) -> Option<Session> {
        let worker = self.workers.remove(&id)?;
        self.addresses.publish(&self.workers, [id]);
        worker.location_session
    }

    /// Starts a registration whose blocks are recorded under `location_session`, and ends the worker's older sessions.
    /// Heartbeats continue after number `sequence`. Returns the previous location session.
    pub fn begin_registration(
        &mut self,
        record: &meta::WorkerRecord,
        location_session: Session,
        sequence: u64,
        now: Monotonic,
    ) -> Option<Session> {
        let mut worker = Worker { location_session: Some(location_session), sequence, ..Worker::new(record, now) };
        let mut previous_session = None;
        if let Some(old) = self.workers.remove(&record.id) {
            // Pending frees carry over. Persist tasks do not, because the core assigns them again.
            worker.free = old.free;
            worker.evictable = old.evictable;
            worker.damaged = old.damaged;
            worker.orders = old.orders;
            worker.last_listed = old.last_listed;
            worker.earlier_persist_used_bytes = old.persist_used_bytes;
            previous_session = old.location_session;
        }
        self.workers.insert(record.id, worker);
        self.addresses.publish(&self.workers, [record.id]);
        previous_session
    }

    /// Returns the worker's location session, if `epoch` is its current epoch.
    pub fn location_session(&self, id: WorkerId, epoch: SessionEpoch) -> Option<Session> {
        self.workers.get(&id).filter(|worker| worker.epoch == epoch)?.location_session
    }

    /// Marks the worker live after all its blocks have arrived. Returns false if another registration has started
    /// meanwhile.
    pub fn finish_registration(&mut self, id: WorkerId, epoch: SessionEpoch, now: Monotonic) -> bool {
        let Some(worker) = self.worker_in_epoch(id, epoch) else { return false };
        let has_stopped = worker.orders.shutdown == Some(meta::Shutdown::Stopped);
        worker.state = if has_stopped { State::Stopped } else { State::Live };
        worker.last_contact = now;
        let has_shrunk = worker.persist_used_bytes < worker.earlier_persist_used_bytes;
        self.shrunken_returns += u64::from(has_shrunk);
        self.addresses.publish(&self.workers, [id]);
        true
    }

    fn worker_in_epoch(&mut self, id: WorkerId, epoch: SessionEpoch) -> Option<&mut Worker> {
        self.workers.get_mut(&id).filter(|worker| worker.epoch == epoch)
    }

    /// Returns whether `epoch` is the worker's current epoch.
    pub fn is_current(&self, id: WorkerId, epoch: SessionEpoch) -> bool {
        self.workers.get(&id).is_some_and(|worker| worker.epoch == epoch)
    }

    /// Returns whether the worker has a live session.
    pub fn is_live(&self, id: WorkerId) -> bool {
        self.workers.get(&id).is_some_and(|worker| worker.state == State::Live)
    }

    pub fn set_usage(
        &mut self,
        id: WorkerId,
        epoch: SessionEpoch,
        directories: Vec<Directory>,
        persist_used_bytes: u64,
        started_unix_ms: Option<i64>,
    ) {
        if let Some(worker) = self.worker_in_epoch(id, epoch) {
            worker.directories = directories;
            worker.persist_used_bytes = persist_used_bytes;
            worker.started_unix_ms = started_unix_ms.unwrap_or(worker.started_unix_ms);
        }
    }

    pub fn set_setting_warnings(&mut self, id: WorkerId, epoch: SessionEpoch, warnings: Vec<String>) {
        if let Some(worker) = self.worker_in_epoch(id, epoch) {
            worker.setting_warnings = warnings;
        }
    }

    pub fn set_release(
        &mut self,
        id: WorkerId,
        epoch: SessionEpoch,
        release: String,
        settings: BTreeMap<String, String>,
    ) {
        if let Some(worker) = self.worker_in_epoch(id, epoch) {
            (worker.release, worker.settings) = (release, settings);
        }
    }

    pub fn set_health(
        &mut self,
        id: WorkerId,
        epoch: SessionEpoch,
        problems: Vec<proto::admin::ServerProblem>,
        security: Option<proto::admin::ServerSecurity>,
    ) {
        if let Some(worker) = self.worker_in_epoch(id, epoch) {
            worker.problems = problems;
            worker.security = security;
        }
    }

    pub fn set_source_ip(&mut self, id: WorkerId, epoch: SessionEpoch, source_ip: Option<IpAddr>) {
        if let Some(worker) = self.worker_in_epoch(id, epoch) {
            worker.source_ip = source_ip;
            self.addresses.publish(&self.workers, [id]);
        }
    }

    /// Records the byte counters and the number of open write streams in a heartbeat.
    pub fn set_traffic(&mut self, id: WorkerId, epoch: SessionEpoch, read: u64, written: u64, write_streams: u32) {
        if let Some(worker) = self.worker_in_epoch(id, epoch) {
            worker.traffic.record(read, written, worker.last_contact);
            worker.write_streams = write_streams;
        }
    }

    pub fn mounts_version(&self) -> u64 {
        self.mounts_version
    }

    /// Tells workers, with their next heartbeat, that store settings changed at or before `index`.
    pub fn announce_mounts(&mut self, index: LogIndex) {
        self.mounts_version = self.mounts_version.max(index.0);
    }

    pub fn acknowledge_mounts(&mut self, id: WorkerId, epoch: SessionEpoch, version: Option<u64>) {
        if let Some(worker) = self.worker_in_epoch(id, epoch) {
            worker.mounts_version = version;
        }
    }

    /// Returns the addresses of the live workers that have yet to acknowledge the announcement of `index`.
    pub fn with_stale_mounts(&self, index: LogIndex) -> Vec<String> {
        let live = self.list().filter(|worker| worker.state == State::Live);
        let stale = live.filter(|worker| worker.mounts_version.is_some_and(|version| version < index.0));
        stale.map(Worker::address).collect()
    }

    /// Replaces the worker's list of corrupt, unpersisted blocks. Returns the blocks that it had not reported before.
    pub fn set_damaged(&mut self, id: WorkerId, epoch: SessionEpoch, damaged: BTreeMap<BlockId, u64>) -> Vec<BlockId> {
        let Some(worker) = self.worker_in_epoch(id, epoch) else { return Vec::new() };
        let before = std::mem::replace(&mut worker.damaged, damaged);
        worker.damaged.keys().filter(|block| !before.contains_key(*block)).copied().collect()
    }

    /// Checks a heartbeat's epoch and sequence number, and returns the action to take.
    pub fn check_heartbeat(
        &mut self,
        id: WorkerId,
        epoch: SessionEpoch,
        sequence: u64,
        now: Monotonic,
    ) -> HeartbeatAction {
        let Some(worker) = self.worker_in_epoch(id, epoch) else { return HeartbeatAction::Register };
        match worker.state {
            State::Expected | State::Lost => return HeartbeatAction::Register,
            // A stopped worker still reports the blocks of its last streams.
            State::Live | State::Stopped => {}
        }
        if sequence == worker.sequence && sequence > 0 {
            worker.last_contact = now;
            let commands = worker.last_commands.clone();
            self.addresses.record_contact(id, now);
            return HeartbeatAction::Repeat(commands);
        }
        if sequence != worker.sequence + 1 {
            return HeartbeatAction::Register;
        }
        worker.sequence = sequence;
        worker.last_contact = now;
        self.addresses.record_contact(id, now);
        HeartbeatAction::Apply
    }

    /// Takes a bounded batch of the worker's queued commands, and keeps a copy in case the response is lost.
    pub fn take_commands(&mut self, id: WorkerId, epoch: SessionEpoch) -> Commands {
        let Some(worker) = self.worker_in_epoch(id, epoch) else { return Commands::default() };
        let commands = Commands {
            free: take_batch(|| worker.free.pop_first().map(|(container, _)| container)),
            evictable: take_batch(|| worker.evictable.pop_first()),
            persist: std::mem::take(&mut worker.persist).into_values().collect(),
            cancel_persist: take_batch(|| worker.cancel.pop_first()),
            pin: take_batch(|| worker.pin.pop_first()),
            report: worker.needs_report
                && worker.reported_at.is_none_or(|at| worker.last_contact - at >= MIN_REPORT_INTERVAL),
        };
        if commands.report {
            (worker.needs_report, worker.reported_at) = (false, Some(worker.last_contact));
        }
        worker.last_commands = commands.clone();
        commands
    }

    /// Records that the worker dropped a block. Once it holds no other block of the container, the commands for that
    /// container are discarded, which shrinks a standby's queues.
    ///
    /// - `is_last`: whether it was the worker's last block of the container in the location table. The table has no
    ///   blocks of a deleted container.
    pub fn block_dropped(&mut self, id: WorkerId, container: ContainerId, is_last: bool) {
        let Some(worker) = self.workers.get_mut(&id) else { return };
        if let Entry::Occupied(mut entry) = worker.free.entry(container) {
            *entry.get_mut() -= 1;
            if *entry.get() == 0 {
                entry.remove();
            }
        }
        if is_last {
            worker.evictable.remove(&container);
        }
    }

    /// Bounds a standby's command queues for a worker. Ids only grow, so the lowest ones are the oldest.
    pub fn trim_queues(&mut self, id: WorkerId) {
        let Some(worker) = self.workers.get_mut(&id) else { return };
        while worker.free.len() > MAX_STANDBY_COMMANDS {
            worker.free.pop_first();
        }
        for queue in [&mut worker.evictable, &mut worker.pin] {
            while queue.len() > MAX_STANDBY_COMMANDS {
                queue.pop_first();
            }
        }
    }

    /// Queues a command to free a container of which the worker holds `blocks` blocks, and at least one.
    pub fn queue_free(&mut self, id: WorkerId, container: ContainerId, blocks: usize) {
        if let Some(worker) = self.workers.get_mut(&id) {
            worker.evictable.remove(&container);
            *worker.free.entry(container).or_default() += blocks.max(1);
        }
    }

    pub fn has_queued_frees(&self, id: WorkerId) -> bool {
        self.workers.get(&id).is_some_and(|worker| !worker.free.is_empty())
    }

    /// Returns whether a live worker has yet to confirm that it has freed one of `containers`.
    pub fn is_freeing(&self, containers: &[(WorkerId, ContainerId)]) -> bool {
        containers.iter().any(|(id, container)| {
            let worker = self.workers.get(id).filter(|worker| worker.state == State::Live);
            worker.is_some_and(|it| it.free.contains_key(container) || it.last_commands.free.contains(container))
        })
    }

    /// Records a block whose container id this cluster skipped. Such a block must be neither freed nor read.
    pub fn quarantine(&mut self, id: WorkerId, block: BlockId, bytes: u64) {
        let Some(worker) = self.workers.get_mut(&id) else { return };
        if worker.quarantine.len() < MAX_QUARANTINED_BLOCKS || worker.quarantine.contains_key(&block) {
            worker.quarantine.insert(block, bytes);
        } else {
            worker.unlisted_quarantine += 1;
        }
    }

    /// Removes a block that the worker no longer holds from its quarantine list.
    pub fn unquarantine(&mut self, id: WorkerId, block: BlockId) {
        if let Some(worker) = self.workers.get_mut(&id) {
            worker.quarantine.remove(&block);
        }
    }

    pub fn queue_evictable(&mut self, id: WorkerId, container: ContainerId) {
        if let Some(worker) = self.workers.get_mut(&id) {
            worker.evictable.insert(container);
        }
    }

    /// Queues a command to keep the container's blocks even though the file is persisted.
    pub fn queue_pin(&mut self, id: WorkerId, container: ContainerId) {
        if let Some(worker) = self.workers.get_mut(&id) {
            worker.pin.insert(container);
        }
    }

    /// Asks every worker to report its blocks again, so that it learns which of them are pinned now.
    pub fn pins_changed(&mut self) {
        self.workers.values_mut().for_each(|worker| worker.needs_report = true);
    }

    pub fn queue_persist(&mut self, id: WorkerId, task: proto::internal::PersistTask) {
        if let Some(worker) = self.workers.get_mut(&id) {
            worker.persist.insert(ContainerId(task.container), task);
        }
    }

    /// Discards the queued task of a persist that has finished.
    pub fn persisted(&mut self, id: WorkerId, container: ContainerId) {
        if let Some(worker) = self.workers.get_mut(&id) {
            worker.persist.remove(&container);
        }
    }

    pub fn cancel_persist(&mut self, id: WorkerId, container: ContainerId) {
        if let Some(worker) = self.workers.get_mut(&id) {
            worker.persist.remove(&container);
            worker.cancel.insert(container);
        }
    }

    /// Marks the workers that have been silent for `timeout` as lost, and returns them with their location sessions.
    pub fn expire(&mut self, now: Monotonic, timeout: Duration) -> Vec<(WorkerId, Option<Session>)> {
        self.record_listing(now);
        self.compare_probes(now);
        let mut lost = Vec::new();
        for worker in self.workers.values_mut() {
            let is_awaited = match worker.state {
                State::Live | State::Stopped => true,
                // A block report that is arriving may take longer than the timeout.
                State::Expected => worker.location_session.is_none(),
                State::Lost => false,
            };
            if is_awaited && now - worker.last_contact > timeout {
                worker.state = State::Lost;
                lost.push((worker.id, worker.location_session.take()));
            }
        }
        if !lost.is_empty() {
            self.addresses.publish(&self.workers, lost.iter().map(|(id, _)| *id));
        }
        lost
    }

    /// Returns all workers, sorted by id.
    pub fn list(&self) -> impl Iterator<Item = &Worker> {
        self.workers.values()
    }

    pub fn get(&self, id: WorkerId) -> Option<&Worker> {
        self.workers.get(&id)
    }

    /// Returns the (capacity, used) bytes of the live workers for each tier alias.
    pub fn tiers(&self) -> BTreeMap<String, (u64, u64)> {
        let mut tiers: BTreeMap<String, (u64, u64)> = BTreeMap::new();
        let live = self.workers.values().filter(|worker| worker.state == State::Live);
        for directory in live.flat_map(|worker| &worker.directories).filter(|directory| directory.failure.is_empty()) {
            let tier = tiers.entry(directory.alias.clone()).or_default();
            tier.0 += directory.capacity_bytes;
            tier.1 += directory.used_bytes;
        }
        tiers
    }

    pub fn live_count(&self) -> usize {
        self.addresses.live_count()
    }

    /// Returns whether exactly one worker is live, without counting them all.
    pub fn has_sole_worker(&self) -> bool {
        self.live_count() == 1
    }

    pub fn lost_count(&self) -> usize {
        self.workers.values().filter(|worker| worker.state == State::Lost).count()
    }

    /// Returns the number of workers that are recorded in the log but have not registered yet.
    pub fn expected_count(&self) -> usize {
        self.workers.values().filter(|worker| worker.state == State::Expected).count()
    }
}

/// Collects as many containers as fit into one heartbeat response.
fn take_batch(next: impl FnMut() -> Option<ContainerId>) -> Vec<ContainerId> {
    std::iter::from_fn(next).take(COMMANDS_PER_HEARTBEAT).collect()
}

impl Worker {
    fn new(record: &meta::WorkerRecord, now: Monotonic) -> Worker {
        Worker {
            id: record.id,
            host: record.host.clone(),
            rpc_port: record.rpc_port,
            web_port: record.web_port,
            epoch: record.epoch,
            state: State::Expected,
            last_contact: now,
            started_unix_ms: 0,
            directories: Vec::new(),
            persist_used_bytes: 0,
            setting_warnings: Vec::new(),
            release: String::new(),
            settings: BTreeMap::new(),
            traffic: Traffic::default(),
            problems: Vec::new(),
            security: None,
            source_ip: None,
            write_streams: 0,
            orders: meta::Orders::default(),
            reachability: reachability::Reachability::default(),
            departure: None,
            last_listed: now,
            earlier_persist_used_bytes: 0,
            mounts_version: Some(0),
            location_session: None,
            sequence: 0,
            last_commands: Commands::default(),
            free: BTreeMap::new(),
            evictable: BTreeSet::new(),
            pin: BTreeSet::new(),
            needs_report: false,
            reported_at: None,
            persist: BTreeMap::new(),
            cancel: BTreeSet::new(),
            quarantine: BTreeMap::new(),
            unlisted_quarantine: 0,
            damaged: BTreeMap::new(),
        }
    }
}

#[cfg(test)]
mod tests;
