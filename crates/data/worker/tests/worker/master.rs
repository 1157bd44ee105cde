//! A scripted master that records the requests it receives.

use parking_lot::Mutex;
use proto::internal::worker_master_server::{WorkerMaster, WorkerMasterServer};
use proto::internal::*;
use rpc::{ClusterKey, Routes, Running, Server, ServerConfig, SessionKey, Side, Transcript, WorkerToken};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;
use tonic::{Request, Response, Status, Streaming};
use types::{BlockId, ContainerId, WriteType};

/// The master's record of a file.
#[derive(Clone, Debug)]
pub struct File {
    pub key: String,
    pub fingerprint: String,
    pub length: u64,
    pub block_bytes: u64,
    pub complete: bool,
    pub write_type: WriteType,
    pub cacheable: bool,
    /// The only user who may read and write the file. `None` allows all users.
    pub allowed_user: Option<String>,
}

#[derive(Default)]
pub struct State {
    pub cluster: u128,
    pub incarnation: u64,
    pub files: BTreeMap<u64, File>,
    pub uri: String,
    pub permission_ttl_ms: u32,
    pub sole_worker: bool,
    /// The reported blocks, by id.
    pub blocks: BTreeMap<u64, BlockReport>,
    pub registrations: u64,
    pub directories: Vec<Directory>,
    pub identity: Vec<u8>,
    pub epoch: u64,
    pub sequence: u64,
    pub last_response: HeartbeatResponse,
    /// The response to the next heartbeat.
    pub next_response: HeartbeatResponse,
    pub metrics: HashMap<String, f64>,
    pub resolves: u64,
    /// Number of messages that carried those resolve requests.
    pub resolve_messages: u64,
    /// Keys of uploads that the worker announced as about to complete.
    pub announced: Vec<String>,
    pub closed: Vec<CloseStreamRequest>,
    /// Whether a file is removed just before its stream is reported as closed.
    pub removes_before_close: bool,
    pub granted: Vec<(u64, u32)>,
    /// The addresses that `FindCopies` returns for every block.
    pub copies: Vec<String>,
    pub refuse_grants: bool,
    pub ended: Vec<EndPersistRequest>,
    pub changed: Vec<ReportChangedRequest>,
    /// The record that replaces a file when it is reported as changed.
    pub after_change: BTreeMap<u64, File>,
    pub sessions: BTreeSet<Vec<u8>>,
    /// If positive, the master forgets its sessions after it assigns a persist, and then this many more between a hello
    /// and its proof.
    pub forgets_hellos: u64,
}

/// The handshake's transcript, and the session key once the worker has authenticated.
type Handshake = (Transcript, Option<SessionKey>);

pub struct Master {
    pub state: Mutex<State>,
    token: WorkerToken,
    handshakes: Mutex<HashMap<Vec<u8>, Handshake>>,
}

/// A listening master. Dropping it stops the server.
pub struct Listening {
    pub master: Arc<Master>,
    running: Running,
}

impl Master {
    /// Creates a master and its key file.
    pub fn new(key_file: &Path, uri: &str) -> Arc<Master> {
        let key = ClusterKey::create(key_file).expect("a new key file");
        // A permission outlasts any test that does not shorten it.
        let permission_ttl_ms = 3_600_000;
        let state = State { cluster: 0xC1, incarnation: 1, uri: uri.to_owned(), permission_ttl_ms, ..State::default() };
        Arc::new(Master { state: Mutex::new(state), token: key.token(), handshakes: Mutex::default() })
    }

    pub fn listen(self: &Arc<Master>, address: &str) -> Listening {
        let server = Server::bind(address, ServerConfig { threads: 1, ..ServerConfig::default() }).expect("a port");
        let master = Arc::clone(self);
        let running = server
            .serve(move |_| Routes::new().service(WorkerMasterServer::from_arc(Arc::clone(&master))))
            .expect("threads");
        Listening { master: Arc::clone(self), running }
    }

    pub fn add(&self, container: u64, file: File) {
        self.state.lock().files.insert(container, file);
    }

    pub fn change(&self, container: u64, edit: impl FnOnce(&mut File)) {
        edit(self.state.lock().files.get_mut(&container).expect("a known file"));
    }

    /// Returns the worker's latest report of `block`.
    pub fn reported(&self, block: BlockId) -> Option<BlockReport> {
        self.state.lock().blocks.get(&block.to_wire().cast_unsigned()).copied()
    }

    fn session<T>(&self, request: &Request<T>) -> Result<Vec<u8>, Status> {
        let session = request.metadata().get_bin("goosefs-session-bin").and_then(|value| value.to_bytes().ok());
        let session = session.map(|bytes| bytes.to_vec()).unwrap_or_default();
        match self.state.lock().sessions.contains(&session) {
            true => Ok(session),
            false => Err(Status::unauthenticated("say hello first")),
        }
    }

    fn resolve_file(&self, request: &ResolveRequest) -> Result<ResolveResponse, Status> {
        let mut state = self.state.lock();
        state.resolves += 1;
        if request.completing {
            state.announced.push(request.key.clone());
        }
        let entry = match request.container {
            0 => state.files.iter().find(|(_, file)| file.key == request.key && !file.complete),
            id => state.files.get_key_value(&id),
        };
        let Some((container, file)) = entry else {
            return Err(Status::not_found("no file owns this container: it was removed or rewritten"));
        };
        if file.allowed_user.as_ref().is_some_and(|user| *user != request.user) {
            return Err(Status::permission_denied(format!("{} may not do that", request.user)));
        }
        Ok(ResolveResponse {
            issuer: 0,
            container: *container,
            mount: 1,
            key: file.key.clone(),
            fingerprint: file.fingerprint.clone(),
            length: file.length,
            block_bytes: file.block_bytes,
            complete: file.complete,
            write_type: file.write_type.number(),
            persisted: !file.key.is_empty(),
            cacheable: file.cacheable,
            right_valid_ms: state.permission_ttl_ms,
            owner: "ann".to_owned(),
            group: String::new(),
            mode: 0o644,
            stays_in_cache: file.key.is_empty() && file.write_type == WriteType::MustCache,
            upload: None,
            successor: None,
            promotes: false,
            has_cached_blocks: false,
            has_quota: false,
            directory: String::new(),
            preview: Default::default(),
            leadership: None,
            sole_worker: state.sole_worker,
        })
    }
}

impl Listening {
    pub fn address(&self) -> String {
        self.running.local_addr().to_string()
    }

    /// Stops the server and forgets its sessions. The file records are kept.
    pub async fn kill(self) -> (Arc<Master>, String) {
        let address = self.address();
        self.running.stop(std::time::Duration::ZERO).await;
        self.master.state.lock().sessions.clear();
        (self.master, address)
    }
}

#[tonic::async_trait]
impl WorkerMaster for Master {
    async fn verify_client(&self, _: Request<VerifyClientRequest>) -> Result<Response<VerifyClientResponse>, Status> {
        Err(Status::unimplemented("this master has no TLS"))
    }

    async fn report_refusal(
        &self,
        _: Request<ReportRefusalRequest>,
    ) -> Result<Response<ReportRefusalResponse>, Status> {
        Err(Status::unimplemented("this master has no TLS"))
    }

    async fn hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloResponse>, Status> {
        let request = request.into_inner();
        let state = self.state.lock();
        let cluster = state.cluster.to_be_bytes().to_vec();
        let transcript = Transcript {
            versions: (request.version, 1),
            cluster: cluster.clone(),
            incarnation: state.incarnation,
            worker: Transcript::read_challenge(&request.challenge).expect("32 bytes"),
            master: Transcript::challenge(),
        };
        let session = transcript.master[..16].to_vec();
        let response = HelloResponse {
            version: 1,
            release: "test".into(),
            cluster: cluster.into(),
            incarnation: state.incarnation,
            proof: self.token.prove(Side::Master, &transcript).to_vec().into(),
            challenge: transcript.master.to_vec().into(),
            session: session.clone().into(),
        };
        self.handshakes.lock().insert(session, (transcript, None));
        Ok(Response::new(response))
    }

    async fn prove(&self, request: Request<ProveRequest>) -> Result<Response<ProveResponse>, Status> {
        let request = request.into_inner();
        let mut handshakes = self.handshakes.lock();
        let mut state = self.state.lock();
        if state.forgets_hellos > 0 {
            state.forgets_hellos -= 1;
            return Err(Status::unauthenticated("this session is unknown; say hello again"));
        }
        let (transcript, key) = handshakes.get_mut(request.session.as_ref()).expect("a hello preceded the proof");
        self.token
            .verify(Side::Worker, transcript, &request.proof)
            .map_err(|e| Status::unauthenticated(e.to_string()))?;
        *key = Some(self.token.session(transcript));
        state.sessions.insert(request.session.to_vec());
        Ok(Response::new(ProveResponse::default()))
    }

    async fn register(
        &self,
        request: Request<Streaming<RegisterRequest>>,
    ) -> Result<Response<RegisterResponse>, Status> {
        self.session(&request)?;
        let mut parts = request.into_inner();
        let Some(register_request::Part::Head(head)) = parts.message().await?.and_then(|part| part.part) else {
            return Err(Status::invalid_argument("a head first"));
        };
        let mut blocks = BTreeMap::new();
        while let Some(part) = parts.message().await? {
            let Some(register_request::Part::Blocks(more)) = part.part else {
                return Err(Status::invalid_argument("blocks after the head"));
            };
            blocks.extend(more.blocks.into_iter().map(|report| (report.block, report)));
        }
        let mut state = self.state.lock();
        state.blocks = blocks;
        state.registrations += 1;
        state.epoch += 1;
        state.sequence = 0;
        state.directories = head.directories;
        state.identity = head.identity.to_vec();
        Ok(Response::new(RegisterResponse {
            worker: if head.worker == 0 { 4711 } else { head.worker },
            epoch: state.epoch,
            incarnation: state.incarnation,
            heartbeat_interval_ms: 100,
            cluster: state.cluster.to_be_bytes().to_vec().into(),
        }))
    }

    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> Result<Response<HeartbeatResponse>, Status> {
        self.session(&request)?;
        let heartbeat = request.into_inner();
        let mut state = self.state.lock();
        if heartbeat.epoch != state.epoch {
            return Ok(Response::new(HeartbeatResponse { register: true, ..Default::default() }));
        }
        if heartbeat.sequence == state.sequence + 1 {
            state.sequence += 1;
            heartbeat.removed.iter().for_each(|block| {
                state.blocks.remove(block);
            });
            state.blocks.extend(heartbeat.added.iter().map(|report| (report.block, *report)));
            for (name, delta) in heartbeat.metrics {
                *state.metrics.entry(name).or_default() += delta;
            }
            state.directories = heartbeat.directories;
            state.last_response = std::mem::take(&mut state.next_response);
            if state.forgets_hellos > 0 && !state.last_response.persist.is_empty() {
                state.sessions.clear();
            }
        } else {
            assert_eq!(heartbeat.sequence, state.sequence, "a heartbeat is either the next one or a repeat");
        }
        Ok(Response::new(state.last_response.clone()))
    }

    async fn resolve(&self, request: Request<ResolveRequest>) -> Result<Response<ResolveResponse>, Status> {
        self.session(&request)?;
        self.state.lock().resolve_messages += 1;
        self.resolve_file(&request.into_inner()).map(Response::new)
    }

    async fn resolve_many(
        &self,
        request: Request<ResolveManyRequest>,
    ) -> Result<Response<ResolveManyResponse>, Status> {
        self.session(&request)?;
        self.state.lock().resolve_messages += 1;
        let requests = request.into_inner().questions;
        let responses = requests.iter().map(|request| Resolved { answer: self.resolve_file(request).ok() }).collect();
        Ok(Response::new(ResolveManyResponse { answers: responses }))
    }

    async fn find_copies(&self, request: Request<FindCopiesRequest>) -> Result<Response<FindCopiesResponse>, Status> {
        self.session(&request)?;
        let block = BlockId::from_wire(request.into_inner().block.cast_signed()).expect("a block");
        let state = self.state.lock();
        let unneeded = state.files.get(&block.container().0).is_none_or(|file| !file.key.is_empty());
        Ok(Response::new(FindCopiesResponse { addresses: state.copies.clone(), unneeded }))
    }

    async fn find_marker(
        &self,
        _: Request<proto::internal::FindMarkerRequest>,
    ) -> Result<Response<proto::internal::FindMarkerResponse>, Status> {
        Err(Status::unimplemented("this master is of an earlier release"))
    }

    async fn mount(&self, request: Request<MountRequest>) -> Result<Response<MountResponse>, Status> {
        let session = self.session(&request)?;
        let handshakes = self.handshakes.lock();
        let key = handshakes[&session].1.as_ref().expect("proven");
        let _sealed = key.seal(b"unused", b"unused");
        let uri = self.state.lock().uri.clone();
        Ok(Response::new(MountResponse { mount: 1, uri, path: "/data".into(), ..MountResponse::default() }))
    }

    async fn close_stream(
        &self,
        request: Request<CloseStreamRequest>,
    ) -> Result<Response<CloseStreamResponse>, Status> {
        self.session(&request)?;
        let request = request.into_inner();
        let mut state = self.state.lock();
        let stale = state.removes_before_close && state.files.remove(&request.container).is_some();
        state.closed.push(request);
        Ok(Response::new(CloseStreamResponse { stale }))
    }

    async fn grant_persist(
        &self,
        request: Request<GrantPersistRequest>,
    ) -> Result<Response<GrantPersistResponse>, Status> {
        self.session(&request)?;
        let request = request.into_inner();
        let mut state = self.state.lock();
        if state.refuse_grants {
            return Err(Status::failed_precondition("this attempt is over"));
        }
        state.granted.push((request.container, request.attempt));
        Ok(Response::new(GrantPersistResponse {}))
    }

    async fn end_persist(&self, request: Request<EndPersistRequest>) -> Result<Response<EndPersistResponse>, Status> {
        self.session(&request)?;
        self.state.lock().ended.push(request.into_inner());
        Ok(Response::new(EndPersistResponse { stale: false }))
    }

    async fn report_changed(
        &self,
        request: Request<ReportChangedRequest>,
    ) -> Result<Response<ReportChangedResponse>, Status> {
        self.session(&request)?;
        let request = request.into_inner();
        let mut state = self.state.lock();
        match state.after_change.remove(&request.container) {
            Some(file) => {
                state.files.insert(request.container, file);
            }
            None => {
                state.files.remove(&request.container);
            }
        }
        state.changed.push(request);
        Ok(Response::new(ReportChangedResponse {}))
    }
}

/// Returns the id of a file's block.
pub fn block(container: u64, index: u64) -> BlockId {
    ContainerId(container).block(index).expect("small")
}
