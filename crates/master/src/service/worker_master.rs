//! goosefs.internal.v1.WorkerMaster: serves workers on the internal port.

mod resolve;

use crate::background::Services;
use crate::core::{Event, LoadRequest, RETRY_MS};
use crate::damage::{damaged_file, intact_copies};
use crate::driver::Handle;
use crate::error::Error;
use crate::fs::FileSystem;
use crate::jobs::Jobs;
use crate::ledger::Ledger;
use crate::sessions::Sessions;
use crate::ufs::stores::Stores;
use crate::workers::locations::Session as LocationSession;
use crate::workers::pins::is_pinned;
use crate::workers::registry::{Commands, Directory, HeartbeatAction};
use meta::{
    CloseStream, Done, FailPersist, Family, FinishPersist, GrantPersist, Op, Record, RegisterWorker, WorkerRecord,
};
use parking_lot::Mutex;
use proto::admin::DamagedFile;
use proto::convert;
use proto::internal::worker_master_server::WorkerMaster;
use proto::internal::*;
use rpc::{SessionKey, Side, Transcript, WorkerToken};
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};
use types::{Attempt, BlockId, ContainerId, MountId, PersistenceState, Principal, SessionEpoch, WorkerId};

/// The version of this protocol.
pub const VERSION: u32 = 1;
/// The gRPC metadata key that carries the session id.
pub const SESSION: &str = "goosefs-session-bin";
/// Maximum number of sessions. Beyond that the oldest is dropped, and its worker repeats the handshake.
const SESSIONS_MAX: usize = 10_000;
/// Maximum lookups in one `ResolveMany` request.
const RESOLVE_BATCH_MAX: usize = 1_000;
/// A worker's error text is truncated to this many characters.
const ERROR_CHARS_MAX: usize = 1_000;
/// Maximum damaged blocks recorded for one worker.
const DAMAGED_BLOCKS_MAX: usize = 10_000;
/// Blocks of a registration that are recorded between two yields. They occupy a thread for about half a millisecond.
const BLOCKS_PER_STEP: usize = 1_000;

type RpcResult<T> = Result<Response<T>, Status>;

pub struct WorkerService {
    handle: Handle,
    fs: FileSystem,
    stores: Arc<Stores>,
    jobs: Arc<Jobs>,
    ledger: Arc<Ledger>,
    token: WorkerToken,
    groups: Arc<rpc::Groups>,
    sessions: Mutex<Sessions<Transcript, SessionKey>>,
}

impl WorkerService {
    pub fn new(services: &Services, groups: Arc<rpc::Groups>) -> WorkerService {
        WorkerService {
            handle: services.handle.clone(),
            fs: services.fs.clone(),
            stores: services.stores.clone(),
            jobs: services.jobs.clone(),
            ledger: services.savings.ledger.clone(),
            token: services.key.token(),
            groups,
            sessions: Mutex::new(Sessions::new(SESSIONS_MAX)),
        }
    }

    /// Returns the session id of a request. Fails unless that session has proven that it has the cluster key.
    fn require_session<T>(&self, request: &Request<T>) -> Result<Vec<u8>, Error> {
        let unauthenticated = || {
            Error::Unauthenticated(
                "this worker has not authenticated with the cluster key; repeat the handshake".to_owned(),
            )
        };
        let session =
            request.metadata().get_bin(SESSION).and_then(|value| value.to_bytes().ok()).ok_or_else(unauthenticated)?;
        let is_authenticated = self.sessions.lock().authenticated(&session).is_some();
        if is_authenticated { Ok(session.to_vec()) } else { Err(unauthenticated()) }
    }

    fn new_session_id(&self) -> Vec<u8> {
        let entropy = &self.handle.shared.entropy;
        (0..4).flat_map(|_| entropy.next_u64().to_be_bytes()).collect()
    }

    fn cluster(&self) -> Result<(Vec<u8>, u64), Error> {
        let counters = self.handle.shared.counters();
        let cluster = counters.as_ref().and_then(|counters| counters.cluster);
        let cluster = cluster.ok_or(Error::Starting("the namespace is being created"))?;
        Ok((cluster.0.to_be_bytes().to_vec(), counters.map_or(0, |counters| counters.incarnation.0)))
    }

    async fn submit(&self, op: Op) -> Result<Done, Error> {
        let result = self.handle.submit(&Principal::system(), None, op).await;
        if matches!(&result, Err(Error::Rejected(meta::Reject::Stale(_)))) {
            self.handle.shared.metrics.stale_fences.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        }
        result
    }

    /// Like [`WorkerService::submit`], for a worker's report that may be outdated. Returns whether it was rejected as
    /// stale.
    async fn submit_report(&self, op: Op) -> Result<bool, Error> {
        match self.submit(op).await {
            Ok(_) => Ok(false),
            Err(Error::Rejected(meta::Reject::Stale(why))) => {
                tracing::info!(%why, "ignored a stale worker report");
                Ok(true)
            }
            Err(error) => Err(error),
        }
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
        let (skipped_ids, pins) = shared.read_any(|read| Ok((meta::skipped_containers(read)?, meta::pins(read)?)))?;
        let mut last: Option<(ContainerId, bool)> = None;
        for report in blocks {
            let Some(block) = BlockId::from_wire(report.block.cast_signed()) else { continue };
            let container = block.container();
            let is_live = match last {
                Some((id, is_live)) if id == container => is_live,
                Some(_) | None => shared.state.is_live(container),
            };
            last = Some((container, is_live));
            if is_live || container >= next_container {
                shared.locations.add(location_session, block, report.resident_bytes);
                if report.unpersisted {
                    shared.streams.lock().record_report(container, shared.clock.monotonic());
                }
                if report.unpersisted || !pins.inodes.is_empty() {
                    match (shared.read_any(|read| is_pinned(read, &pins, container))?, report.unpersisted) {
                        (Some(true), false) => shared.registry.lock().queue_pin(worker, container),
                        (Some(false), true) => shared.registry.lock().queue_evictable(worker, container),
                        _ => {}
                    }
                }
            } else if skipped_ids.contains(container) {
                shared.registry.lock().quarantine(worker, block, report.resident_bytes);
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
    fn next_container(&self) -> ContainerId {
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

    async fn mount_of(&self, id: MountId) -> Result<Arc<meta::Mount>, Error> {
        let mount = self.handle.read(|read| meta::mount(read, id)).await?;
        mount.ok_or_else(|| Error::NotFound(format!("{id} is not mounted")))
    }

    fn is_draft(&self, container: ContainerId) -> Result<bool, Error> {
        self.handle.shared.read_any(|read| meta::is_draft(read, container))
    }

    fn persist_record(&self, container: ContainerId) -> Result<Option<meta::Persist>, Error> {
        self.handle.shared.read_any(|read| meta::persist(read, container))
    }

    /// Records that an upload to this store key may be in flight.
    fn record_upload(&self, container: ContainerId, mount: MountId, key: &str) {
        let shared = &self.handle.shared;
        shared.uploads.lock().record(container, mount, key, shared.clock.monotonic());
    }
}

#[tonic::async_trait]
impl WorkerMaster for WorkerService {
    async fn hello(&self, request: Request<HelloRequest>) -> RpcResult<HelloResponse> {
        let request = request.into_inner();
        if request.version != VERSION {
            let message = format!(
                "worker release {} uses version {} of the internal protocol, but this master uses {VERSION}; upgrade \
                 the older one",
                request.release, request.version
            );
            return Err(Error::Refused(message).into());
        }
        let (cluster, incarnation) = self.cluster()?;
        if !request.cluster.is_empty() && request.cluster != cluster {
            let message =
                "this worker belongs to another cluster; point it at its own master, or give it empty directories";
            return Err(Error::Refused(message.to_owned()).into());
        }
        let session = self.new_session_id();
        let transcript = Transcript {
            versions: (request.version, VERSION),
            cluster: cluster.clone(),
            incarnation,
            worker: Transcript::read_challenge(&request.challenge).map_err(|err| Error::Invalid(err.to_string()))?,
            master: Transcript::challenge(),
        };
        let proof = self.token.prove(Side::Master, &transcript);
        let challenge = transcript.master.to_vec();
        self.sessions.lock().begin(&session, transcript);
        Ok(Response::new(HelloResponse {
            version: VERSION,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            cluster: cluster.into(),
            incarnation,
            proof: proof.to_vec().into(),
            challenge: challenge.into(),
            session: session.into(),
        }))
    }

    async fn prove(&self, request: Request<ProveRequest>) -> RpcResult<ProveResponse> {
        let request = request.into_inner();
        let mut sessions = self.sessions.lock();
        let Some(transcript) = sessions.pending(&request.session) else {
            return Err(Error::Unauthenticated("this session is unknown; repeat the handshake".to_owned()).into());
        };
        if let Err(err) = self.token.verify(Side::Worker, transcript, &request.proof) {
            let message = format!("{err}; goosefs.security.secret.key.file must be the same on all servers");
            return Err(Error::Unauthenticated(message).into());
        }
        let key = self.token.session(transcript);
        sessions.authenticate(&request.session, key);
        Ok(Response::new(ProveResponse {}))
    }

    async fn register(&self, request: Request<Streaming<RegisterRequest>>) -> RpcResult<RegisterResponse> {
        self.require_session(&request)?;
        let shared = self.handle.shared.clone();
        let mut parts = request.into_inner();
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
            previous_location_session
        };
        // Processing a million blocks takes half a second, so yield to other requests in between.
        let mut since_yield = 0;
        if let Some(location_session) = previous_location_session {
            for removed in shared.locations.closing(location_session) {
                shared.yield_queue.yield_after(removed, &mut since_yield).await;
            }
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

    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> RpcResult<HeartbeatResponse> {
        self.require_session(&request)?;
        let shared = self.handle.shared.clone();
        let heartbeat = request.into_inner();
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
                self.record_blocks(id, location_session, &heartbeat.added)?;
                for (name, increment) in &heartbeat.metrics {
                    shared.metrics.workers.add(name, *increment);
                }
                self.record_damaged(id, epoch, &heartbeat.damaged)?;
                if leads {
                    self.ledger.add(&shared, &heartbeat.usage);
                }
                if let Some(estimate) = heartbeat.capacity_estimate {
                    self.ledger.set_estimate(id, estimate);
                }
                let mut registry = shared.registry.lock();
                let directories = heartbeat.directories.into_iter().map(directory).collect();
                registry.set_usage(id, epoch, directories, heartbeat.persist_used_bytes, None);
                registry.acknowledge_mounts(id, epoch, heartbeat.mounts_version);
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
        let has_jobs = heartbeat
            .job_capacity_bytes
            .is_some_and(|bytes| self.jobs.dispatcher.heartbeat(id, bytes, shared.clock.monotonic()));
        let (term, usage_recorded) = (shared.term().0, leads);
        Ok(Response::new(HeartbeatResponse {
            term,
            mounts_version,
            has_jobs,
            usage_recorded,
            ..heartbeat_response(commands)
        }))
    }

    async fn poll_tasks(&self, request: Request<PollTasksRequest>) -> RpcResult<PollTasksResponse> {
        self.require_session(&request)?;
        let shared = &self.handle.shared;
        Ok(Response::new(self.jobs.dispatcher.poll(shared, request.get_ref()).await?))
    }

    async fn report_tasks(&self, request: Request<ReportTasksRequest>) -> RpcResult<ReportTasksResponse> {
        self.require_session(&request)?;
        self.handle.shared.must_lead()?;
        self.jobs.dispatcher.report(request.into_inner());
        Ok(Response::new(ReportTasksResponse {}))
    }

    async fn seal_copy(&self, request: Request<SealCopyRequest>) -> RpcResult<SealCopyResponse> {
        self.require_session(&request)?;
        self.jobs.seal_copy(request.into_inner()).await?;
        Ok(Response::new(SealCopyResponse {}))
    }

    async fn find_copies(&self, request: Request<FindCopiesRequest>) -> RpcResult<FindCopiesResponse> {
        self.require_session(&request)?;
        let FindCopiesRequest { worker, block } = request.into_inner();
        let block = BlockId::from_wire(block.cast_signed())
            .ok_or_else(|| Error::Invalid(format!("{block} is not a valid block id")))?;
        let container = block.container();
        let find = |read: &dyn meta::Read| Ok((meta::by_container(read, container)?, meta::skipped_containers(read)?));
        let (status, skipped_ids) = self.handle.read(find).await?;
        let unneeded = match status.as_ref().and_then(|status| status.spot.inode.file()) {
            Some(file) => file.persistence == PersistenceState::Persisted,
            None => container < self.next_container() && !skipped_ids.contains(container),
        };
        let addresses = intact_copies(&self.handle.shared, WorkerId(worker), block);
        Ok(Response::new(FindCopiesResponse { addresses, unneeded }))
    }

    async fn resolve(&self, request: Request<ResolveRequest>) -> RpcResult<ResolveResponse> {
        self.require_session(&request)?;
        Ok(Response::new(self.resolve_file(&request.into_inner()).await?))
    }

    async fn resolve_many(&self, request: Request<ResolveManyRequest>) -> RpcResult<ResolveManyResponse> {
        self.require_session(&request)?;
        let lookups = request.into_inner().questions;
        let is_valid = |lookup: &ResolveRequest| lookup.container != 0 && lookup.access() == Access::Read;
        if lookups.len() > RESOLVE_BATCH_MAX || !lookups.iter().all(is_valid) {
            let message =
                format!("a batch may have at most {RESOLVE_BATCH_MAX} read lookups, and each must name a container");
            return Err(Error::Invalid(message).into());
        }
        let mut results = Vec::with_capacity(lookups.len());
        for lookup in &lookups {
            results.push(Resolved { answer: self.resolve_file(lookup).await.ok() });
        }
        Ok(Response::new(ResolveManyResponse { answers: results }))
    }

    async fn mount(&self, request: Request<MountRequest>) -> RpcResult<MountResponse> {
        let session = self.require_session(&request)?;
        let mount = self.mount_of(MountId(request.into_inner().mount)).await?;
        let secrets = self.stores.unseal(&mount).map_err(Error::from)?;
        let sessions = self.sessions.lock();
        let key = sessions.authenticated(&session);
        let key =
            key.ok_or_else(|| Error::Unauthenticated("this session has ended; repeat the handshake".to_owned()))?;
        let seal = |(name, secret): (&String, &types::Secret)| {
            (name.clone(), key.seal(secret.expose(), name.as_bytes()).into())
        };
        Ok(Response::new(MountResponse {
            mount: mount.id.0,
            uri: mount.uri.clone(),
            read_only: mount.read_only,
            properties: mount.properties.clone().into_iter().collect(),
            secrets: secrets.iter().map(seal).collect(),
            path: mount.path.as_str().to_owned(),
            cache_share: mount.share.map(convert::cache_share::to_wire),
        }))
    }

    async fn close_stream(&self, request: Request<CloseStreamRequest>) -> RpcResult<CloseStreamResponse> {
        self.require_session(&request)?;
        let request = request.into_inner();
        let container = ContainerId(request.container);
        let op = CloseStream {
            container,
            fingerprint: convert::fingerprint::from_wire(&request.fingerprint).map_err(Error::from)?,
            length: request.length,
        };
        let stale = self.submit_report(Op::CloseStream(op)).await?;
        // The upload of a draft counts as running until its commit, which keeps recovery from touching it.
        if !stale && !self.is_draft(container)? {
            self.handle.shared.uploads.lock().finish(container);
        }
        Ok(Response::new(CloseStreamResponse { stale }))
    }

    async fn resolve_upload(&self, request: Request<ResolveUploadRequest>) -> RpcResult<ResolveUploadResponse> {
        self.require_session(&request)?;
        Ok(Response::new(self.resolve_store_upload(request.get_ref()).await?))
    }

    async fn abort_stream(&self, request: Request<AbortStreamRequest>) -> RpcResult<AbortStreamResponse> {
        self.require_session(&request)?;
        let request = request.into_inner();
        let container = ContainerId(request.container);
        let status = self.handle.read(|read| meta::by_container(read, container)).await?;
        if self.is_draft(container)? {
            // The writer aborts the draft, and need not wait for a request that the store has rejected.
            if request.rejected {
                self.handle.shared.uploads.lock().finish(container);
            }
            return Ok(Response::new(AbortStreamResponse {}));
        }
        // If another stream of this file has succeeded, its writer can still complete it.
        if status.is_some_and(|status| !status.spot.inode.is_in_store()) {
            self.submit_report(Op::ExpireIncomplete(meta::ExpireIncomplete { container })).await?;
        }
        Ok(Response::new(AbortStreamResponse {}))
    }

    async fn grant_persist(&self, request: Request<GrantPersistRequest>) -> RpcResult<GrantPersistResponse> {
        self.require_session(&request)?;
        let request = request.into_inner();
        let op = GrantPersist { container: ContainerId(request.container), attempt: Attempt(request.attempt) };
        if let Some(record) = self.persist_record(op.container)? {
            self.record_upload(op.container, record.mount, &record.key);
        }
        self.submit(Op::GrantPersist(op)).await?;
        Ok(Response::new(GrantPersistResponse {}))
    }

    async fn end_persist(&self, request: Request<EndPersistRequest>) -> RpcResult<EndPersistResponse> {
        self.require_session(&request)?;
        let request = request.into_inner();
        let (container, attempt) = (ContainerId(request.container), Attempt(request.attempt));
        let op = if request.error.is_empty() {
            let fingerprint = convert::fingerprint::from_wire(&request.fingerprint).map_err(Error::from)?;
            Op::FinishPersist(FinishPersist { container, attempt, fingerprint, length: request.length })
        } else {
            tracing::warn!(%container, %attempt, error = %request.error, "persist failed");
            let retry_after_ms = if request.conflict {
                FailPersist::PARK
            } else if request.store_is_well {
                RETRY_MS
            } else {
                self.handle.shared.persist_backoff.lock().record_failure(container, attempt)
            };
            let error = request.error.chars().take(ERROR_CHARS_MAX).collect();
            Op::FailPersist(FailPersist { container, attempt, retry_after_ms, error })
        };
        let is_success = matches!(op, Op::FinishPersist(_));
        let record = self.persist_record(container)?.filter(|record| record.granted && record.attempt == attempt);
        if let Some(record) = &record {
            self.record_upload(container, record.mount, &record.key);
        }
        let stale = self.submit_report(op).await?;
        // An earlier, abandoned attempt may still complete in the store.
        if (is_success || request.conflict) && !stale && record.is_some_and(|record| !record.uncertain) {
            self.handle.shared.uploads.lock().finish(container);
        }
        Ok(Response::new(EndPersistResponse { stale }))
    }

    async fn report_changed(&self, request: Request<ReportChangedRequest>) -> RpcResult<ReportChangedResponse> {
        self.require_session(&request)?;
        let request = request.into_inner();
        let container = ContainerId(request.container);
        if let Some(status) = self.handle.read(|read| meta::by_container(read, container)).await?
            && status.spot.inode.extension().retired.is_none()
        {
            let resolved = status.spot;
            self.wait_for_commit(&resolved).await?;
            self.handle
                .load(LoadRequest::Inode {
                    inode: resolved.inode.id,
                    mount: resolved.mount,
                    key: resolved.key.to_string(),
                })
                .await?;
        }
        Ok(Response::new(ReportChangedResponse {}))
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
        register: false,
        free: raw(commands.free),
        evictable: raw(commands.evictable),
        persist: commands.persist,
        cancel_persist: raw(commands.cancel_persist),
        term: 0,
        mounts_version: 0,
        has_jobs: false,
        usage_recorded: false,
        pin: raw(commands.pin),
        report: commands.report,
    }
}
