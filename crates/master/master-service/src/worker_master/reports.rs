//! Applies the registrations and heartbeats of workers to the registry and the location table.

use super::{RpcResult, WorkerService};
use crate::file_info::source_ip;
use master_core::Event;
use master_shared::damage::damaged_file;
use master_shared::error::Error;
use master_shared::unevictable::PinRules;
use master_shared::workers::locations::Session as LocationSession;
use master_shared::workers::pins::is_pinned;
use master_shared::workers::registry::{Commands, Directory, HeartbeatAction};
use meta::{Done, Family, Op, Read, Record, RegisterWorker, StoreError, WorkerRecord};
use proto::admin::DamagedFile;
use proto::internal::{
    BlockReport, DamagedBlock, HeartbeatRequest, HeartbeatResponse, RegisterHead, RegisterRequest, RegisterResponse,
    register_request,
};
use tonic::{Request, Response, Streaming};
use types::{BlockId, ContainerId, ErrorKind, MountId, Quirks, SessionEpoch, WorkerId};

/// Maximum damaged blocks recorded for one worker.
const DAMAGED_BLOCKS_MAX: usize = 10_000;
/// Blocks of a registration that are recorded between two yields. They occupy a thread for about half a millisecond.
const BLOCKS_PER_STEP: usize = 1_000;

/// Like [`is_pinned`], but returns `None` for a file with damaged records, so that its blocks keep their state. An error
/// would shut out the whole worker until the repair.
fn pin_unless_damaged(read: &dyn Read, rules: &PinRules, container: ContainerId) -> Result<Option<bool>, StoreError> {
    match is_pinned(read, &rules.pins, container) {
        Err(error) if error.kind == ErrorKind::Corrupt => {
            tracing::warn!(%container, %error, "a cached file has damaged records; run `goosefs fsadmin doctor metadata`");
            Ok(None)
        }
        pinned => pinned,
    }
}

impl WorkerService {
    pub(super) async fn register_worker(
        &self,
        request: Request<Streaming<RegisterRequest>>,
    ) -> RpcResult<RegisterResponse> {
        let (source_ip, mut parts) = (source_ip(&request), request.into_inner());
        let shared = self.handle.shared.clone();
        let Some(RegisterRequest { part: Some(register_request::Part::Head(header)) }) = parts.message().await? else {
            return Err(Error::Invalid("a registration must begin with a header".to_owned()).into());
        };
        let (cluster, incarnation) = self.cluster()?;
        if header.incarnation > incarnation {
            let message = format!(
                "this worker belongs to cluster incarnation {}, but this master belongs to the abandoned incarnation \
                 {incarnation}; stop this master",
                header.incarnation
            );
            return Err(Error::Refused(message).into());
        }
        let record = if header.epoch == 0 { self.new_session(&header).await? } else { self.existing_session(&header)? };
        let (id, epoch) = (record.id, record.epoch);
        let location_session = shared.locations.open(id);
        let previous_location_session = {
            let mut registry = shared.registry.lock();
            let previous_location_session =
                registry.begin_registration(&record, location_session, header.sequence, shared.clock.monotonic());
            let directories = header.directories.into_iter().map(directory).collect();
            registry.set_usage(id, epoch, directories, header.persist_used_bytes, Some(header.started_unix_ms));
            registry.set_setting_warnings(id, epoch, header.setting_warnings);
            registry.set_source_ip(id, epoch, source_ip);
            registry.set_release(id, epoch, header.release, header.settings.into_iter().collect());
            previous_location_session
        };
        // Processing a million blocks takes half a second, so yield to other requests in between.
        let mut since_yield = 0;
        if let Some(location_session) = previous_location_session {
            shared.streams.lock().official.record_return(id, shared.clock.monotonic());
            for removed in shared.locations.closing(location_session) {
                shared.yield_queue.yield_after(removed, &mut since_yield).await;
            }
            shared.note_change();
        }
        while let Some(part) = parts.message().await? {
            match part.part {
                Some(register_request::Part::Blocks(blocks)) => {
                    for chunk in blocks.blocks.chunks(BLOCKS_PER_STEP) {
                        self.record_blocks(id, location_session, chunk)?;
                        shared.yield_queue.yield_after(chunk.len(), &mut since_yield).await;
                    }
                }
                Some(register_request::Part::Head(_)) | None => {
                    return Err(
                        Error::Invalid("a registration must have one header, followed by blocks".to_owned()).into()
                    );
                }
            }
        }
        if !shared.registry.lock().finish_registration(id, epoch, shared.clock.monotonic()) {
            return Err(Error::Refused(format!("{id} has a newer registration")).into());
        }
        shared.activity.record_new_worker(shared.clock.monotonic());
        if shared.leads() {
            self.handle.send(Event::WorkerReady(id))?;
        }
        tracing::info!(worker = %id, %epoch, host = %record.host, port = record.rpc_port, "worker registered");
        Ok(Response::new(RegisterResponse {
            worker: id.0,
            epoch: epoch.0,
            incarnation,
            heartbeat_interval_ms: u32::try_from(shared.config.heartbeat_interval.as_millis()).unwrap_or(u32::MAX),
            cluster: cluster.into(),
        }))
    }

    pub(super) fn apply_heartbeat(&self, heartbeat: HeartbeatRequest) -> RpcResult<HeartbeatResponse> {
        let shared = self.handle.shared.clone();
        let (id, epoch) = (WorkerId(heartbeat.worker), SessionEpoch(heartbeat.epoch));
        let (action, location_session) = {
            let mut registry = shared.registry.lock();
            (
                registry.check_heartbeat(id, epoch, heartbeat.sequence, shared.clock.monotonic()),
                registry.location_session(id, epoch),
            )
        };
        let leads = shared.leads();
        let commands = match (action, location_session) {
            (HeartbeatAction::Register, _) | (HeartbeatAction::Apply, None) => {
                return Ok(Response::new(HeartbeatResponse { register: true, ..Default::default() }));
            }
            (HeartbeatAction::Repeat(commands), _) => commands,
            (HeartbeatAction::Apply, Some(location_session)) => {
                for raw in &heartbeat.removed {
                    if let Some(block) = BlockId::from_wire(raw.cast_signed()) {
                        let is_last = shared.locations.remove(location_session, block);
                        let mut registry = shared.registry.lock();
                        registry.unquarantine(id, block);
                        if !leads {
                            registry.block_dropped(id, block.container(), is_last);
                        }
                    }
                }
                if !heartbeat.removed.is_empty() {
                    shared.note_change();
                }
                self.record_blocks(id, location_session, &heartbeat.added)?;
                for (name, increment) in &heartbeat.metrics {
                    shared.metrics.workers.add(name, *increment);
                }
                self.record_damaged(id, epoch, &heartbeat.damaged)?;
                // A worker of an earlier release sends no probes, and does not list its streams either.
                if leads && heartbeat.store_probes.is_some() {
                    shared.streams.lock().official.record_heartbeat(
                        id,
                        &heartbeat.open_writes,
                        shared.clock.monotonic(),
                    );
                }
                if leads {
                    self.ledger.add(&shared, &heartbeat.usage);
                    if let Some(activity) = &heartbeat.activity {
                        shared.activity.record_worker(shared.clock.monotonic(), id, activity);
                    }
                    self.ledger.add_cross_zone(&shared, heartbeat.cross_zone_bytes);
                    self.jobs.hot_blocks.report(id, &heartbeat.hot_blocks);
                }
                if leads && shared.feature_level() >= meta::LEVEL_STORES {
                    for report in &heartbeat.quirks {
                        self.stores.add_quirks(
                            MountId(report.mount),
                            report.revision,
                            Quirks::from_bits(report.quirks),
                        );
                    }
                }
                if let Some(estimate) = heartbeat.capacity_estimate {
                    self.ledger.set_estimate(id, estimate);
                }
                let mut registry = shared.registry.lock();
                let directories = heartbeat.directories.into_iter().map(directory).collect();
                registry.set_usage(id, epoch, directories, heartbeat.persist_used_bytes, None);
                registry.acknowledge_mounts(id, epoch, heartbeat.mounts_version);
                registry.set_health(id, epoch, heartbeat.problems, heartbeat.security);
                registry.set_store_probes(id, epoch, heartbeat.store_probes);
                registry.set_traffic(id, epoch, heartbeat.read_bytes, heartbeat.written_bytes, heartbeat.active_writes);
                // Only the leader sends commands. A standby queues them and sends them once it leads.
                if leads {
                    registry.take_commands(id, epoch)
                } else {
                    registry.trim_queues(id);
                    Commands::default()
                }
            }
        };
        let mounts_version = shared.registry.lock().mounts_version();
        let store_orders = shared.registry.lock().store_orders(id).filter(|_| leads);
        let users = shared.groups.table();
        let sends_users = leads && heartbeat.users_version.is_some_and(|version| version != users.version);
        let has_jobs = heartbeat
            .job_capacity_bytes
            .is_some_and(|bytes| self.jobs.dispatcher.heartbeat(id, bytes, shared.clock.monotonic()));
        let (term, usage_recorded) = (shared.term(), leads);
        let report_uploads = leads && shared.uploads.lock().awaits_report(id, term, shared.clock.monotonic());
        Ok(Response::new(HeartbeatResponse {
            term: term.0,
            masters: shared.master_list(),
            report_uploads,
            rates: shared.rate_table(),
            mounts_version,
            has_jobs,
            store_orders,
            users: sends_users.then(|| proto::convert::user_table::to_wire(&users)),
            usage_recorded,
            leadership: leads.then(|| shared.leadership_id()),
            ..heartbeat_response(commands)
        }))
    }

    /// Records the blocks that a worker holds. Blocks of deleted containers are queued to be freed, and the master that
    /// leads at that time sends the command. A standby may not have applied a container's creation yet, so it keeps the
    /// blocks of such containers.
    fn record_blocks(
        &self,
        worker: WorkerId,
        location_session: LocationSession,
        blocks: &[BlockReport],
    ) -> Result<(), Error> {
        let shared = &self.handle.shared;
        // Read these before any lookup, so that containers created later are not mistaken for deleted ones.
        let (applied, next_container) = (shared.applied(), self.next_container());
        let skipped_ids = shared.read_any(meta::skipped_containers)?;
        let rules = shared.read_any(PinRules::read)?;
        let mut last: Option<(ContainerId, bool)> = None;
        for report in blocks {
            let Some(block) = BlockId::from_wire(report.block.cast_signed()) else { continue };
            let container = block.container();
            let is_live = match last {
                Some((id, is_live)) if id == container => is_live,
                Some(_) | None => shared.state.is_live(container),
            };
            last = Some((container, is_live));
            if !is_live && skipped_ids.is_foreign(container, next_container) {
                shared.registry.lock().quarantine(worker, block, report.resident_bytes);
            } else if is_live || container >= next_container {
                shared.locations.add_copy(location_session, block, report.resident_bytes, report.is_extra);
                if report.unpersisted {
                    shared.unevictable.lock().queue(container);
                    shared.streams.lock().record_report(container, shared.clock.monotonic());
                }
                if report.unpersisted || !rules.pins.inodes.is_empty() {
                    match (shared.read_any(|read| pin_unless_damaged(read, &rules, container))?, report.unpersisted) {
                        (Some(true), false)
                            if !shared.read_any(|read| shared.admit_pinned(read, &rules, container))? => {}
                        (Some(true), false) if report.is_extra => self.jobs.hot_blocks.require_ordinary_copy(block),
                        (Some(true), false) => shared.registry.lock().queue_pin(worker, container),
                        (Some(false), true) => shared.registry.lock().queue_evictable(worker, container),
                        _ => {}
                    }
                }
            } else {
                shared.registry.lock().queue_free(worker, container, 1);
            }
        }
        if shared.applied() != applied {
            self.drop_deleted(blocks)?;
        }
        Ok(())
    }

    /// Records a worker's damaged blocks that are in no under store. The leader logs the file of each newly damaged
    /// block.
    fn record_damaged(&self, worker: WorkerId, epoch: SessionEpoch, damaged: &[DamagedBlock]) -> Result<(), Error> {
        let shared = &self.handle.shared;
        let blocks = damaged.iter().filter_map(|it| Some((BlockId::from_wire(it.block.cast_signed())?, it.offset)));
        let newly_damaged =
            shared.registry.lock().set_damaged(worker, epoch, blocks.take(DAMAGED_BLOCKS_MAX).collect());
        for block in newly_damaged.into_iter().filter(|_| shared.leads()) {
            if let Some(DamagedFile { path, offset, host, rpc_port, .. }) = damaged_file(shared, worker, block)? {
                tracing::error!(path, offset, %block, worker = format!("{host}:{rpc_port}"), "the only copy of a file is damaged");
            }
        }
        Ok(())
    }

    /// Removes the locations of files that were deleted while their blocks were being recorded. The delete could not
    /// remove the rows that were added after it.
    fn drop_deleted(&self, blocks: &[BlockReport]) -> Result<(), Error> {
        let reported = blocks.iter().filter_map(|report| BlockId::from_wire(report.block.cast_signed()));
        let mut containers: Vec<ContainerId> = reported.map(BlockId::container).collect();
        containers.dedup();
        let next_container = self.next_container();
        let skipped_ids = self.handle.shared.read_any(|read| meta::skipped_containers(read))?;
        for container in containers {
            if container >= next_container
                || skipped_ids.contains(container)
                || self.handle.shared.state.is_live(container)
            {
                continue;
            }
            for (worker, blocks) in self.handle.shared.locations.remove_container(container) {
                self.handle.shared.registry.lock().queue_free(worker, container, blocks);
            }
        }
        Ok(())
    }

    /// Returns the next container id to be allocated. An unknown container below it was deleted. This master may not
    /// have applied the creation of higher ones yet.
    pub(super) fn next_container(&self) -> ContainerId {
        self.handle.shared.counters().map(|counters| counters.next_container).unwrap_or_default()
    }

    fn worker_record(&self, id: WorkerId) -> Result<Option<WorkerRecord>, Error> {
        self.handle.shared.read_any(|read| {
            let bytes = read.get(Family::Workers, &meta::worker_key(id))?;
            bytes.map(|bytes| WorkerRecord::decode(&bytes)).transpose()
        })
    }

    /// Assigns a worker its id and a new epoch, through the log.
    async fn new_session(&self, header: &RegisterHead) -> Result<WorkerRecord, Error> {
        let shared = &self.handle.shared;
        let existing_id = (header.worker != 0).then_some(WorkerId(header.worker));
        let live_elsewhere = existing_id.is_some_and(|id| shared.registry.lock().is_live(id));
        let identity = <[u8; 16]>::try_from(header.identity.as_ref())
            .map_err(|_| Error::Invalid("a worker identity must have 16 bytes".to_owned()))?;
        self.check_not_a_copy(header, u128::from_be_bytes(identity)).await?;
        let op = RegisterWorker {
            worker: existing_id,
            new_id: WorkerId((shared.entropy.next_u64() >> 2).max(1)),
            identity: u128::from_be_bytes(identity),
            host: header.host.clone(),
            rpc_port: port(header.rpc_port)?,
            web_port: port(header.web_port)?,
            session_lost: !live_elsewhere,
        };
        let done = self.submit(Op::RegisterWorker(op)).await?;
        let Done::Worker { id, epoch } = done else {
            return Err(Error::Refused("unexpected outcome of a worker registration; report this".to_owned()));
        };
        // A delayed registration may run concurrently with a later one, and carry an older list of blocks. Each may use
        // only the session that it started: if they shared one, the older list could prevail.
        let record = self.worker_record(id)?.filter(|record| record.epoch == epoch);
        record.ok_or_else(|| {
            Error::NotFound(format!("{id} has a newer registration, so {epoch} has ended; register again"))
        })
    }

    /// Fails if the worker with these disks is still sending heartbeats from another address. The two would keep
    /// replacing each other's registration.
    async fn check_not_a_copy(&self, header: &RegisterHead, identity: u128) -> Result<(), Error> {
        let shared = &self.handle.shared;
        let is_moved = |it: &&WorkerRecord| (&it.host, u32::from(it.rpc_port)) != (&header.host, header.rpc_port);
        let records = shared.read_any(meta::workers)?;
        let Some(original) = records.iter().find(|it| it.identity == identity).filter(is_moved) else { return Ok(()) };
        let last_contact = || {
            let registry = shared.registry.lock();
            registry.get(original.id).filter(|_| registry.is_live(original.id)).map(|worker| worker.last_contact)
        };
        let Some(before) = last_contact() else { return Ok(()) };
        // A heartbeat that a killed process has already sent arrives within the first interval.
        let interval = shared.config.heartbeat_interval;
        self.handle.pause((interval * 3).saturating_sub(shared.clock.monotonic() - before)).await?;
        if last_contact().is_some_and(|latest| latest - before > interval * 3 / 2) {
            return Err(Error::Refused(format!(
                "this worker's directories are a copy of those of {}:{}, which is running; run goosefs formatWorker --force",
                original.host, original.rpc_port
            )));
        }
        Ok(())
    }

    /// Finds the existing session with which a worker registers at this master too.
    fn existing_session(&self, header: &RegisterHead) -> Result<WorkerRecord, Error> {
        let (id, epoch) = (WorkerId(header.worker), SessionEpoch(header.epoch));
        match self.worker_record(id)? {
            Some(record) if record.epoch == epoch => Ok(record),
            Some(record) if record.epoch > epoch => {
                Err(Error::NotFound(format!("{id} has started {}, so {epoch} has ended; register again", record.epoch)))
            }
            Some(_) | None if self.handle.shared.leads() => {
                Err(Error::NotFound(format!("{epoch} of {id} is unknown; register again")))
            }
            Some(_) | None => Err(Error::Starting("it has not applied this worker's registration yet")),
        }
    }
}

fn port(raw: u32) -> Result<u16, Error> {
    u16::try_from(raw).map_err(|_| Error::Invalid(format!("{raw} is not a valid port; use 1 to 65535")))
}

fn directory(wire: proto::internal::Directory) -> Directory {
    Directory {
        tier: wire.tier,
        alias: wire.tier_alias,
        path: wire.path,
        capacity_bytes: wire.capacity_bytes,
        used_bytes: wire.used_bytes,
        failure: wire.lost,
    }
}

fn heartbeat_response(commands: Commands) -> HeartbeatResponse {
    let raw = |containers: Vec<ContainerId>| containers.into_iter().map(|id| id.0).collect();
    HeartbeatResponse {
        free: raw(commands.free),
        evictable: raw(commands.evictable),
        persist: commands.persist,
        cancel_persist: raw(commands.cancel_persist),
        pin: raw(commands.pin),
        report: commands.report,
        ..HeartbeatResponse::default()
    }
}
