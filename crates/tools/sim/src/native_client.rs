//! Runs the real `client` crate, with its leader discovery, retries and deadlines, over the simulated network.
//!
//! [`NativeClient`] is one client and its current call. [`RequestTable`] holds the outstanding requests of all clients.

use crate::calls::{Call, Refusal, ReportedEntry, Response, TestDir, VANISHED_MESSAGE, owner_name, owner_number};
use crate::rng::Rng;
use bytes::Bytes;
use client::{
    ClientConfig, Error, FileStatus, FileSystem, MakeDirectory, MasterTransport, Remove, SetAttributes, WriteOptions,
};
use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::Status;
use types::{Entropy, ErrorKind, GfsPath, LoadMetadata, Mode, WriteType};

/// Timeout of one call. Like the leader discovery timeout, it is shorter than the time that a cluster may take to
/// recover.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(6);
const PORT: u16 = 9200;

/// A request that is waiting to be sent to a master.
pub struct QueuedRequest {
    pub request_id: u64,
    pub master: usize,
    pub method: &'static str,
    pub request: Bytes,
}

#[derive(Default)]
struct State {
    next_id: u64,
    queued: Vec<QueuedRequest>,
    /// The master and the response channel of each outstanding request, by request id.
    waiting: BTreeMap<u64, (usize, oneshot::Sender<Result<Bytes, Status>>)>,
}

/// The outstanding requests of all native clients. Clones share the table.
#[derive(Clone, Default)]
pub struct RequestTable(Arc<Mutex<State>>);

impl RequestTable {
    /// Returns the requests that were queued since the last call.
    pub fn take_queued(&self) -> Vec<QueuedRequest> {
        std::mem::take(&mut self.0.lock().queued)
    }

    /// Completes a request with its response or a connection error, unless it is already complete.
    pub fn complete(&self, request_id: u64, response: Result<Bytes, Status>) {
        let waiting = self.0.lock().waiting.remove(&request_id);
        if let Some((_, sender)) = waiting {
            // The client may have timed out.
            let _ = sender.send(response);
        }
    }

    /// Returns the ids of the requests that are waiting for `master`.
    pub fn pending_at(&self, master: usize) -> Vec<u64> {
        let state = self.0.lock();
        state.waiting.iter().filter(|(_, (target, _))| *target == master).map(|(request_id, _)| *request_id).collect()
    }
}

/// The transport of one client.
struct SimTransport {
    requests: RequestTable,
    rng: Rng,
}

impl Entropy for SimTransport {
    fn next_u64(&self) -> u64 {
        self.rng.next_u64()
    }
}

impl MasterTransport for SimTransport {
    fn ask(&self, address: &str, method: &'static str, request: Bytes) -> BoxFuture<'static, Result<Bytes, Status>> {
        let master = address.strip_prefix('m').and_then(|rest| rest.split(':').next()?.parse().ok());
        let master = master.expect("a simulated master address");
        let (sender, receiver) = oneshot::channel();
        let mut state = self.requests.0.lock();
        let request_id = state.next_id;
        state.next_id += 1;
        state.queued.push(QueuedRequest { request_id, master, method, request });
        state.waiting.insert(request_id, (master, sender));
        async move { receiver.await.unwrap_or_else(|_| Err(connection_error())) }.boxed()
    }
}

/// Returns the error for a broken connection.
pub fn connection_error() -> Status {
    rpc::status(ErrorKind::Unavailable, "the connection broke")
}

type CallFuture = Pin<Box<dyn Future<Output = Result<Option<Response>, Error>>>>;

pub struct NativeClient {
    fs: FileSystem,
    test_dir: TestDir,
    pub current_call: Option<CallFuture>,
}

impl NativeClient {
    pub fn new(test_dir: &TestDir, masters: usize, requests: &RequestTable, rng: Rng) -> NativeClient {
        let config = ClientConfig {
            masters: (0..masters).map(|master| (format!("m{master}"), PORT)).collect(),
            user: "root".to_owned(),
            rpc_timeout: CALL_TIMEOUT,
            polling_timeout: DISCOVERY_TIMEOUT,
            write_type: Some(WriteType::MustCache),
            load: if test_dir.is_store_backed { LoadMetadata::Once } else { LoadMetadata::Never },
            ..ClientConfig::default()
        };
        let fs = FileSystem::with_transport(config, Arc::new(SimTransport { requests: requests.clone(), rng }));
        NativeClient { fs, test_dir: test_dir.clone(), current_call: None }
    }

    pub fn begin(&mut self, call: Call) {
        self.current_call = Some(Box::pin(perform(self.fs.clone(), self.test_dir.clone(), call)));
    }
}

/// Performs a call. Returns `None` if the client gave up without an outcome, and an error for a response that a correct
/// cluster never sends.
async fn perform(fs: FileSystem, test_dir: TestDir, call: Call) -> Result<Option<Response>, Error> {
    let full_path = |relative: &str| GfsPath::parse(&test_dir.path(relative)).expect("a valid path");
    let result = match call {
        Call::Create { path } => {
            let options = WriteOptions { recursive: false, ..WriteOptions::default() };
            fs.create(&full_path(&path), options).await.map(|writer| Response::Created(writer.file().to_wire()))
        }
        Call::MakeDirectory { path } => {
            let options = MakeDirectory { recursive: false, allow_exists: false, mode: Mode::new(0o755) };
            fs.make_directory(&full_path(&path), options).await.map(|()| Response::Done)
        }
        Call::Rename { from, to } => fs.rename(&full_path(&from), &full_path(&to)).await.map(|()| Response::Done),
        Call::Remove { path, unchecked } => {
            let options = Remove { recursive: true, goosefs_only: false, unchecked };
            fs.remove(&full_path(&path), options).await.map(|()| Response::Done)
        }
        Call::SetOwner { path, owner, recursive } => {
            let change = SetAttributes { owner: Some(owner_name(owner)), recursive, ..SetAttributes::default() };
            fs.set_attributes(&full_path(&path), change).await.map(|()| Response::Done)
        }
        Call::Status { path } => fs.status(&full_path(&path)).await.map(|status| Response::Entry(to_entry(&status))),
        Call::Complete { .. } | Call::List { .. } => unreachable!("native clients do not make this call"),
    };
    let Err(error) = result else { return result.map(Some) };
    let refusal = match (&error, error.kind()) {
        (Error::Refused { message, .. }, ErrorKind::NotFound) if message.contains(VANISHED_MESSAGE) => {
            return Ok(Some(Response::Vanished));
        }
        (Error::Refused { .. }, ErrorKind::NotFound) => Refusal::NotFound,
        (Error::Refused { .. }, ErrorKind::AlreadyExists) => Refusal::AlreadyExists,
        (Error::Refused { .. }, ErrorKind::Precondition) => Refusal::Precondition,
        (Error::Refused { .. }, ErrorKind::Invalid) => Refusal::Invalid,
        (_, ErrorKind::Unavailable | ErrorKind::Busy | ErrorKind::Timeout) => return Ok(None),
        _ => return Err(error),
    };
    Ok(Some(Response::Refused(refusal)))
}

fn to_entry(status: &FileStatus) -> ReportedEntry {
    ReportedEntry {
        name: status.path.file_name().to_owned(),
        id: status.file.to_wire(),
        directory: status.folder,
        owner: owner_number(&status.owner),
        length: (status.completed && !status.folder).then(|| i64::try_from(status.length).unwrap_or(i64::MAX)),
    }
}
