//! The master's clients: simulated workers, and a reader of its metrics.

use proto::grpc::metric::GetMetricsPOptions;
use proto::grpc::metric::metrics_master_client_service_client::MetricsMasterClientServiceClient;
use proto::internal::worker_master_client::WorkerMasterClient;
use proto::internal::{
    BlockReport, HelloRequest, ProveRequest, RegisterBlocks, RegisterHead, RegisterRequest, register_request,
};
use rpc::{ClusterKey, Side, Transcript};
use std::net::SocketAddr;
use std::path::Path;
use tonic::Request;
use tonic::metadata::{Binary, MetadataValue};
use tonic::transport::Channel;
use types::ContainerId;

/// The version of the internal protocol.
const VERSION: u32 = 1;
const SESSION: &str = "goosefs-session-bin";
/// The number of blocks in one registration message, as a real worker sends them.
const REGISTER_CHUNK: usize = 10_000;

async fn connect(address: SocketAddr) -> Channel {
    let channel = Channel::from_shared(format!("http://{address}")).expect("an address");
    channel.connect().await.expect("the master listens")
}

/// Returns the number of block locations that the master knows.
pub async fn block_locations(master: SocketAddr) -> u64 {
    let mut client = MetricsMasterClientServiceClient::new(connect(master).await);
    let metrics = client.get_metrics(GetMetricsPOptions {}).await.expect("metrics").into_inner().metrics;
    to_count(metrics["Master.BlockLocations"].double_value.expect("the metric is a number"))
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "counts are integers, and exact up to 2^53"
)]
fn to_count(value: f64) -> u64 {
    value as u64
}

/// A simulated worker that only registers.
pub struct Reporter {
    client: WorkerMasterClient<Channel>,
    session: MetadataValue<Binary>,
    number: u64,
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
        Reporter { client, session, number }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert_bin(SESSION, self.session.clone());
        request
    }

    /// Registers with the first block of each container.
    pub async fn register(&mut self, containers: &[ContainerId]) {
        let head = RegisterHead {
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
        self.client.register(request).await.expect("a registration");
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
