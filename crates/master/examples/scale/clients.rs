//! Load generators: official client requests and simulated worker reports.

use proto::admin::CheckpointNowRequest;
use proto::admin::admin_client::AdminClient;
use proto::grpc::file::file_system_master_client_service_client::FileSystemMasterClientServiceClient;
use proto::grpc::file::{
    CreateFilePOptions, CreateFilePRequest, DeletePOptions, DeletePRequest, GetStatusPRequest, ListStatusPRequest,
};
use proto::grpc::metric::GetMetricsPOptions;
use proto::grpc::metric::metrics_master_client_service_client::MetricsMasterClientServiceClient;
use proto::internal::worker_master_client::WorkerMasterClient;
use proto::internal::{
    BlockReport, HeartbeatRequest, HeartbeatResponse, HelloRequest, ProveRequest, RegisterBlocks, RegisterHead,
    RegisterRequest, register_request,
};
use rpc::{ClusterKey, Side, Transcript};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};
use tonic::Request;
use tonic::metadata::{Binary, MetadataValue};
use tonic::transport::Channel;
use types::{ContainerId, GfsPath};

/// The version of the internal protocol.
const VERSION: u32 = 1;
const SESSION: &str = "goosefs-session-bin";
/// The number of blocks in one registration message, as a real worker sends them.
const REGISTER_CHUNK: usize = 10_000;
const MESSAGE_BYTES: usize = 64 << 20;

async fn connect(address: SocketAddr) -> Channel {
    let channel = Channel::from_shared(format!("http://{address}")).expect("an address");
    channel.connect().await.expect("the master listens")
}

/// One connection of an official client.
#[derive(Clone)]
pub struct Client {
    files: FileSystemMasterClientServiceClient<Channel>,
    metrics: MetricsMasterClientServiceClient<Channel>,
    admin: AdminClient<Channel>,
}

impl Client {
    pub async fn connect(address: SocketAddr) -> Client {
        let channel = connect(address).await;
        Client {
            files: FileSystemMasterClientServiceClient::new(channel.clone()).max_decoding_message_size(MESSAGE_BYTES),
            metrics: MetricsMasterClientServiceClient::new(channel.clone()),
            admin: AdminClient::new(channel),
        }
    }

    pub async fn status(&mut self, path: &GfsPath) {
        let request = GetStatusPRequest { path: Some(path.as_str().to_owned()), ..GetStatusPRequest::default() };
        self.files.get_status(request).await.expect("the file exists");
    }

    pub async fn create(&mut self, path: &str) {
        let options = CreateFilePOptions { recursive: Some(true), ..CreateFilePOptions::default() };
        let request = CreateFilePRequest { path: Some(path.to_owned()), options: Some(options) };
        self.files.create_file(request).await.expect("a new name");
    }

    pub async fn remove_tree(&mut self, path: &str) {
        let options = DeletePOptions { recursive: Some(true), ..DeletePOptions::default() };
        let request = DeletePRequest { path: Some(path.to_owned()), options: Some(options) };
        self.files.remove(request).await.expect("the directory exists");
    }

    /// Returns the latency of a listing's first message, and cancels the rest.
    pub async fn first_page(&mut self, path: &str) -> Duration {
        let began = Instant::now();
        let request = ListStatusPRequest { path: Some(path.to_owned()), ..ListStatusPRequest::default() };
        let mut listing = self.files.list_status(request).await.expect("the directory exists").into_inner();
        let first = listing.message().await.expect("a page").expect("the directory has children");
        assert!(!first.file_infos.is_empty());
        began.elapsed()
    }

    /// Makes the master flush its database and truncate its log.
    pub async fn checkpoint(&mut self) {
        self.admin.checkpoint_now(CheckpointNowRequest {}).await.expect("a checkpoint");
    }

    pub async fn metric(&mut self, name: &str) -> u64 {
        let all = self.metrics.get_metrics(GetMetricsPOptions {}).await.expect("metrics").into_inner().metrics;
        let value = all.get(name).and_then(|metric| metric.double_value).unwrap_or_else(|| panic!("no metric {name}"));
        to_count(value)
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "counts are integers, and exact up to 2^53"
)]
fn to_count(value: f64) -> u64 {
    value as u64
}

/// A simulated worker that only registers and sends heartbeats.
pub struct Reporter {
    client: WorkerMasterClient<Channel>,
    session: MetadataValue<Binary>,
    number: u64,
    id: u64,
    epoch: u64,
    sequence: u64,
}

impl Reporter {
    /// Authenticates with the cluster key. `number` determines the worker's identity and host name.
    pub async fn connect(master: SocketAddr, key_file: &Path, number: u64) -> Reporter {
        let mut client = WorkerMasterClient::new(connect(master).await);
        let token = ClusterKey::load(key_file).expect("the cluster's key").token();
        let challenge = Transcript::challenge();
        let hello = HelloRequest { version: VERSION, challenge: challenge.to_vec().into(), ..HelloRequest::default() };
        let response = client.hello(hello).await.expect("a hello").into_inner();
        let transcript = Transcript {
            versions: (VERSION, response.version),
            cluster: response.cluster.to_vec(),
            incarnation: response.incarnation,
            worker: challenge,
            master: Transcript::read_challenge(&response.challenge).expect("a challenge"),
        };
        let proof = token.prove(Side::Worker, &transcript).to_vec().into();
        client.prove(ProveRequest { session: response.session.clone(), proof }).await.expect("the same key");
        let session = MetadataValue::from_bytes(&response.session);
        Reporter { client, session, number, id: 0, epoch: 0, sequence: 0 }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert_bin(SESSION, self.session.clone());
        request
    }

    /// Registers with the first block of each container.
    pub async fn register(&mut self, containers: &[ContainerId]) {
        let head = RegisterHead {
            worker: self.id,
            identity: u128::from(self.number).to_be_bytes().to_vec().into(),
            host: format!("worker-{}", self.number),
            rpc_port: 1,
            web_port: 2,
            ..RegisterHead::default()
        };
        let head = RegisterRequest { part: Some(register_request::Part::Head(head)) };
        let chunks: Vec<Vec<BlockReport>> =
            containers.chunks(REGISTER_CHUNK).map(|chunk| chunk.iter().copied().map(report).collect()).collect();
        let blocks = chunks
            .into_iter()
            .map(|blocks| RegisterRequest { part: Some(register_request::Part::Blocks(RegisterBlocks { blocks })) });
        let parts = tokio_stream::iter(std::iter::once(head).chain(blocks));
        let request = self.request(parts);
        let response = self.client.register(request).await.expect("a registration").into_inner();
        (self.id, self.epoch, self.sequence) = (response.worker, response.epoch, 0);
    }

    /// Sends the next heartbeat.
    pub async fn heartbeat(&mut self, added: &[ContainerId], removed: &[ContainerId]) -> HeartbeatResponse {
        self.sequence += 1;
        self.heartbeat_with_sequence(self.sequence, added, removed).await
    }

    /// Sends a heartbeat with any sequence number, which may repeat or skip one.
    pub async fn heartbeat_with_sequence(
        &mut self,
        sequence: u64,
        added: &[ContainerId],
        removed: &[ContainerId],
    ) -> HeartbeatResponse {
        let heartbeat = HeartbeatRequest {
            worker: self.id,
            epoch: self.epoch,
            sequence,
            added: added.iter().copied().map(report).collect(),
            removed: removed.iter().map(|container| report(*container).block).collect(),
            ..HeartbeatRequest::default()
        };
        let request = self.request(heartbeat);
        self.client.heartbeat(request).await.expect("a heartbeat").into_inner()
    }

    /// Returns the sequence number of the last heartbeat.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }
}

/// Returns a report of a file's first block as fully cached.
fn report(container: ContainerId) -> BlockReport {
    let block = container.block(0).expect("the first block");
    BlockReport {
        block: block.to_wire().cast_unsigned(),
        resident_bytes: 64 << 20,
        unpersisted: false,
        is_extra: false,
    }
}
