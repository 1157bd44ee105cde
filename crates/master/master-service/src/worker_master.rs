//! goosefs.internal.v1.WorkerMaster: serves workers on the internal port.

mod clients;
mod copies;
mod history;
mod quota;
mod reports;
mod resolve;
mod shutdown;

pub(crate) use resolve::describe;

use crate::authentication::Authenticator;
use crate::background::Services;
use crate::grants::Grants;
use master_background::jobs::Jobs;
use master_core::RETRY_MS;
use master_driver::Handle;
use master_fs::{FileSystem, Freshness};
use master_ha::sessions::Sessions;
use master_shared::error::Error;
use master_ufs::ledger::Ledger;
use master_ufs::stores::Stores;
use meta::{CloseStream, Done, FailPersist, FinishPersist, GrantPersist, Op};
use parking_lot::Mutex;
use proto::convert;
use proto::internal::worker_master_server::WorkerMaster;
use proto::internal::*;
use rpc::security::{Refusal, authenticated};
use rpc::{SessionKey, Side, Transcript, WorkerToken};
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};
use types::{Attempt, ContainerId, MountId, Principal};

/// The version of this protocol.
pub const VERSION: u32 = 1;
/// The gRPC metadata key that carries the session id.
pub const SESSION: &str = "goosefs-session-bin";
/// Maximum number of sessions. Beyond that the oldest is dropped, and its worker repeats the handshake.
const SESSIONS_MAX: usize = 10_000;
/// Maximum lookups in one `ResolveMany` request.
const RESOLVE_BATCH_MAX: usize = 1_000;
/// Maximum bytes of previews in one `ResolveMany` response. The worker fetches the other files itself.
const BATCH_PREVIEW_BYTES_MAX: usize = 2 << 20;
/// A worker's error text is truncated to this many characters.
const ERROR_CHARS_MAX: usize = 1_000;

type RpcResult<T> = Result<Response<T>, Status>;

pub struct WorkerService {
    handle: Handle,
    fs: FileSystem,
    stores: Arc<Stores>,
    jobs: Arc<Jobs>,
    grants: Arc<Grants>,
    ledger: Arc<Ledger>,
    token: WorkerToken,
    authenticator: Authenticator,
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
            grants: services.grants.clone(),
            ledger: services.savings.ledger.clone(),
            token: services.key.token(),
            authenticator: Authenticator::new(services),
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

    async fn mount_of(&self, id: MountId) -> Result<Arc<meta::Mount>, Error> {
        let mount = self.handle.read(|read| meta::mount(read, id)).await?;
        mount.ok_or_else(|| Error::NotFound(format!("{id} is not mounted")))
    }

    fn is_draft(&self, container: ContainerId) -> Result<bool, Error> {
        self.handle.shared.read_any(|read| meta::is_draft(read, container))
    }

    /// Returns whether the file has been removed, has left the key of this attempt, or has got another attempt.
    fn is_superseded(&self, container: ContainerId, attempt: Attempt) -> Result<bool, Error> {
        let Some(record) = self.persist_record(container)?.filter(|record| record.attempt == attempt) else {
            return Ok(true);
        };
        let status = self.handle.shared.read_any(|read| meta::by_container(read, container))?;
        Ok(status.is_none_or(|status| record.key != status.spot.key))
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

/// Returns the token of a worker that has presented its certificate. The port admits no other role.
fn certified_token<T>(request: &Request<T>) -> Option<WorkerToken> {
    authenticated(request.extensions()).map(|_| WorkerToken::certified())
}

#[tonic::async_trait]
impl WorkerMaster for WorkerService {
    async fn hello(&self, request: Request<HelloRequest>) -> RpcResult<HelloResponse> {
        let certified = certified_token(&request).filter(|_| request.get_ref().by_certificate);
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
        let proof = certified.as_ref().unwrap_or(&self.token).prove(Side::Master, &transcript);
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
        let certified = certified_token(&request);
        let request = request.into_inner();
        let mut sessions = self.sessions.lock();
        let Some(transcript) = sessions.pending(&request.session) else {
            return Err(Error::Unauthenticated("this session is unknown; repeat the handshake".to_owned()).into());
        };
        let certified = certified.filter(|token| token.verify(Side::Worker, transcript, &request.proof).is_ok());
        let token = certified.as_ref().unwrap_or(&self.token);
        if let Err(err) = token.verify(Side::Worker, transcript, &request.proof) {
            let message = format!("{err}; goosefs.security.secret.key.file must be the same on all servers");
            return Err(Error::Unauthenticated(message).into());
        }
        let key = token.session(transcript);
        sessions.authenticate(&request.session, key);
        drop(sessions);
        Ok(Response::new(ProveResponse { masters: self.handle.shared.master_list() }))
    }

    async fn verify_client(&self, request: Request<VerifyClientRequest>) -> RpcResult<VerifyClientResponse> {
        let session = self.require_session(&request)?;
        let subject =
            request.into_inner().subject.ok_or_else(|| Status::invalid_argument("the request names no client"))?;
        Ok(Response::new(self.verify_subject(&session, subject).await?))
    }

    async fn report_refusal(&self, request: Request<ReportRefusalRequest>) -> RpcResult<ReportRefusalResponse> {
        self.require_session(&request)?;
        let (worker, ReportRefusalRequest { address, name, reason }) = (request.remote_addr(), request.into_inner());
        self.authenticator.audit_refusal(&Refusal { address: address.parse().ok(), name, reason }, worker);
        Ok(Response::new(ReportRefusalResponse {}))
    }

    async fn register(&self, request: Request<Streaming<RegisterRequest>>) -> RpcResult<RegisterResponse> {
        self.require_session(&request)?;
        self.register_worker(request).await
    }

    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> RpcResult<HeartbeatResponse> {
        let session = self.require_session(&request)?;
        let mut response = self.apply_heartbeat(request.into_inner())?;
        if self.handle.shared.leads() {
            let issuer = self.sessions.lock().authenticated(&session).map(|key| self.grants.issuer(key));
            response.get_mut().grant_issuer = issuer;
        }
        Ok(response)
    }

    async fn judge_history(&self, request: Request<JudgeHistoryRequest>) -> RpcResult<JudgeHistoryResponse> {
        self.require_session(&request)?;
        Ok(Response::new(self.judge(request.get_ref()).await?))
    }

    async fn stop_worker(&self, request: Request<StopWorkerRequest>) -> RpcResult<StopWorkerResponse> {
        self.require_session(&request)?;
        Ok(Response::new(self.record_shutdown(request.get_ref()).await?))
    }

    async fn find_copies(&self, request: Request<FindCopiesRequest>) -> RpcResult<FindCopiesResponse> {
        self.require_session(&request)?;
        Ok(Response::new(self.other_copies(request.get_ref()).await?))
    }

    async fn poll_tasks(&self, request: Request<PollTasksRequest>) -> RpcResult<PollTasksResponse> {
        self.require_session(&request)?;
        let shared = &self.handle.shared;
        Ok(Response::new(self.jobs.dispatcher.poll(shared, request.get_ref()).await?))
    }

    async fn reserve_rate(&self, request: Request<ReserveRateRequest>) -> RpcResult<ReserveRateResponse> {
        self.require_session(&request)?;
        self.handle.shared.must_lead()?;
        Ok(Response::new(self.handle.shared.rates.reserve(request.get_ref())))
    }

    async fn report_tasks(&self, request: Request<ReportTasksRequest>) -> RpcResult<ReportTasksResponse> {
        self.require_session(&request)?;
        self.handle.shared.must_lead()?;
        let mut request = request.into_inner();
        let worker = types::WorkerId(request.worker);
        let trees = if request.first_reads.is_empty() { Vec::new() } else { self.jobs.followed_trees(worker) };
        for reads in std::mem::take(&mut request.first_reads) {
            if let Ok(reader) = self.principal_of(&reads.user, reads.groups.as_ref()).await {
                self.jobs.report_reads(worker, reader, reads);
            }
        }
        self.jobs.dispatcher.report(request);
        Ok(Response::new(ReportTasksResponse { trees }))
    }

    async fn seal_copy(&self, request: Request<SealCopyRequest>) -> RpcResult<SealCopyResponse> {
        self.require_session(&request)?;
        self.jobs.seal_copy(request.into_inner()).await?;
        Ok(Response::new(SealCopyResponse {}))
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
        let mut preview_bytes = 0;
        for lookup in &lookups {
            let mut answer = self.resolve_file(lookup).await.ok();
            if let Some(file) = &mut answer {
                preview_bytes += file.preview.len();
                if preview_bytes > BATCH_PREVIEW_BYTES_MAX {
                    file.preview.clear();
                }
            }
            results.push(Resolved { answer });
        }
        Ok(Response::new(ResolveManyResponse { answers: results }))
    }

    async fn mount(&self, request: Request<MountRequest>) -> RpcResult<MountResponse> {
        let session = self.require_session(&request)?;
        let mount = self.mount_of(MountId(request.into_inner().mount)).await?;
        let secrets = self.stores.unseal(&mount).map_err(Error::from)?;
        let quirks = self.stores.quirks(&mount);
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
            revision: mount.store_capabilities().revision,
            quirks: quirks.bits(),
        }))
    }

    async fn find_marker(&self, request: Request<FindMarkerRequest>) -> RpcResult<FindMarkerResponse> {
        self.require_session(&request)?;
        let FindMarkerRequest { mount, marker, allow_standby } = request.into_inner();
        let id = MountId(mount);
        let mount = match allow_standby {
            true => self.handle.shared.read_any(|read| meta::mount(read, id))?,
            false => Some(self.mount_of(id).await?),
        };
        let directory = mount.and_then(|mount| ufs::Marker::directory_of(&mount.uri));
        let directory = directory.ok_or_else(|| Error::NotFound(format!("{id} is not a mounted local directory")))?;
        Ok(Response::new(match ufs::Marker::exists(&directory, marker).await {
            Ok(exists) => FindMarkerResponse { is_missing: !exists, error: String::new() },
            Err(error) => FindMarkerResponse { is_missing: false, error: error.to_string() },
        }))
    }

    async fn reserve_block(&self, request: Request<ReserveBlockRequest>) -> RpcResult<ReserveBlockResponse> {
        self.require_session(&request)?;
        Ok(Response::new(ReserveBlockResponse { reserved_bytes: self.reserve_bytes(request.get_ref()).await? }))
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

    async fn report_uploads(&self, request: Request<ReportUploadsRequest>) -> RpcResult<ReportUploadsResponse> {
        self.require_session(&request)?;
        let (report, shared) = (request.get_ref(), &self.handle.shared);
        let uploads = report.uploads.iter().map(|it| (ContainerId(it.container), MountId(it.mount), it.key.as_str()));
        let (worker, term) = (types::WorkerId(report.worker), types::Term(report.term));
        shared.uploads.lock().apply_report(worker, term, uploads, shared.clock.monotonic());
        Ok(Response::new(ReportUploadsResponse {}))
    }

    async fn grant_persist(&self, request: Request<GrantPersistRequest>) -> RpcResult<GrantPersistResponse> {
        self.require_session(&request)?;
        let request = request.into_inner();
        let op = GrantPersist { container: ContainerId(request.container), attempt: Attempt(request.attempt) };
        if let Some(record) = self.persist_record(op.container)? {
            self.record_upload(op.container, record.mount, &record.key);
        }
        match self.submit(Op::GrantPersist(op)).await {
            Ok(_) => Ok(Response::new(GrantPersistResponse {})),
            // As a transient error, this would make the worker look for another leader.
            Err(Error::Rejected(meta::Reject::Stale(why))) => Err(Error::Refused(why).into()),
            Err(error) => Err(error.into()),
        }
    }

    async fn end_persist(&self, request: Request<EndPersistRequest>) -> RpcResult<EndPersistResponse> {
        self.require_session(&request)?;
        let request = request.into_inner();
        let (container, attempt) = (ContainerId(request.container), Attempt(request.attempt));
        let is_moot_failure = !request.error.is_empty() && self.is_superseded(container, attempt)?;
        let op = if request.error.is_empty() {
            let fingerprint = convert::fingerprint::from_wire(&request.fingerprint).map_err(Error::from)?;
            Op::FinishPersist(FinishPersist { container, attempt, fingerprint, length: request.length })
        } else {
            if !is_moot_failure {
                tracing::warn!(%container, %attempt, error = %request.error, "persist failed");
            }
            let retry_after_ms = if request.conflict {
                FailPersist::PARK
            } else if request.store_is_well || is_moot_failure {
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
        Ok(Response::new(EndPersistResponse { stale: stale || is_moot_failure }))
    }

    async fn report_changed(&self, request: Request<ReportChangedRequest>) -> RpcResult<ReportChangedResponse> {
        self.require_session(&request)?;
        let request = request.into_inner();
        let container = ContainerId(request.container);
        if let Some(status) = self.handle.read(|read| meta::by_container(read, container)).await?
            && status.spot.inode.extension().retired.is_none()
        {
            self.wait_for_commit(&status.spot).await?;
            self.fs.recheck(&status, self.fs.bound(&status.mount, self.fs.demand(Freshness::Always))).await?;
        }
        Ok(Response::new(ReportChangedResponse {}))
    }
}
