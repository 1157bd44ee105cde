//! Minimal baseline servers.
//!
//! Both use tonic over hyper's HTTP/2. The worker baseline serves `ReadBlock` from the page cache with the same chunks,
//! checksums and client. The master baseline returns a constant `GetStatus` response.

use anyhow::{Context, Result};
use bytes::Bytes;
use clap::Args;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use proto::grpc::block::block_worker_server::{BlockWorker, BlockWorkerServer};
use proto::grpc::block::{Chunk, ReadRequest, ReadResponse};
use proto::grpc::file::file_system_master_client_service_server::{
    FileSystemMasterClientService, FileSystemMasterClientServiceServer,
};
use proto::grpc::file::{FileInfo, GetStatusPRequest, GetStatusPResponse};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use testkit::process::{Builder, Process};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};

pub const BLOCK_BYTES: u64 = 64 << 20;
/// The number of chunks that are read ahead of the transport.
const READ_AHEAD_CHUNKS: usize = 2;
/// The number of chunks in use at once: those read ahead, one being read and one being sent.
const BUFFERS: usize = READ_AHEAD_CHUNKS + 2;
/// The bytes covered by one checksum, as in the worker's block store.
const PIECE_BYTES: usize = 64 << 10;
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// Run a baseline server for a benchmark
#[derive(Args, Debug)]
pub struct BaselineServer {
    /// The file; block n begins at n × 64 MiB. Without it `GetStatus` is served
    file: Option<PathBuf>,
    /// Listen address
    #[arg(long)]
    listen: SocketAddr,
}

struct BlockService {
    file: Arc<std::fs::File>,
}

#[tonic::async_trait]
impl BlockWorker for BlockService {
    async fn read_block(
        &self,
        request: Request<Streaming<ReadRequest>>,
    ) -> Result<Response<BoxStream<ReadResponse>>, Status> {
        let mut requests = request.into_inner();
        let first = requests.message().await?.ok_or_else(|| Status::invalid_argument("no request"))?;
        let (number, length) = (u64::try_from(first.block_id()), usize::try_from(first.length()));
        let chunk = usize::try_from(first.chunk_size());
        let (Ok(number), Ok(length), Ok(chunk)) = (number, length, chunk) else {
            return Err(Status::invalid_argument("the block id, length or chunk size is negative"));
        };
        // Drain the acknowledgements that arrive while the response is sent.
        tokio::spawn(async move { while let Ok(Some(_)) = requests.message().await {} });
        let (sender, receiver) = mpsc::channel(READ_AHEAD_CHUNKS);
        let file = self.file.clone();
        tokio::task::spawn_blocking(move || {
            let (mut sent, mut buffers) = (0, VecDeque::from(vec![Bytes::new(); BUFFERS]));
            while sent < length {
                let buffer = buffers.pop_front().expect("every buffer is returned to the queue");
                let response = read(&file, number * BLOCK_BYTES + sent as u64, chunk.min(length - sent), buffer)
                    .map(|data| {
                        sent += data.len();
                        buffers.push_back(data.clone());
                        ReadResponse { chunk: Some(Chunk { data: Some(data) }) }
                    })
                    .map_err(|error| Status::unavailable(error.to_string()));
                let failed = response.is_err();
                if sender.blocking_send(response).is_err() || failed {
                    return;
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

/// Returns a constant response, which resembles a master's for a benchmark file.
struct StatusService(GetStatusPResponse);

impl StatusService {
    fn new() -> StatusService {
        let (name, owner) = ("file-123456", "root");
        let info = FileInfo {
            file_id: Some(1 << 40),
            name: Some(name.to_owned()),
            path: Some(format!("/many/directory-123/{name}")),
            ufs_path: Some(format!("file:///tmp/goosefs-bench/state/underFSStorage/many/directory-123/{name}")),
            creation_time_ms: Some(1 << 40),
            last_modification_time_ms: Some(1 << 40),
            last_access_time_ms: Some(1 << 40),
            owner: Some(owner.to_owned()),
            group: Some(owner.to_owned()),
            mode: Some(0o644),
            mount_id: Some(1),
            mount_point: Some(false),
            cacheable: Some(true),
            in_memory_percentage: Some(0),
            in_goose_fs_percentage: Some(0),
            folder: Some(false),
            completed: Some(false),
            length: Some(0),
            block_size_bytes: Some(64 << 20),
            persisted: Some(false),
            persistence_state: Some("NOT_PERSISTED".to_owned()),
            ..FileInfo::default()
        };
        StatusService(GetStatusPResponse { file_info: Some(info) })
    }
}

#[tonic::async_trait]
impl FileSystemMasterClientService for StatusService {
    async fn get_status(&self, _: Request<GetStatusPRequest>) -> Result<Response<GetStatusPResponse>, Status> {
        Ok(Response::new(self.0.clone()))
    }
}

/// Reads a range of the file and checksums each piece.
///
/// Reuses `buffer`, an earlier chunk, if the transport has released it. New memory would have to be zeroed first.
fn read(file: &std::fs::File, offset: u64, bytes: usize, buffer: Bytes) -> std::io::Result<Bytes> {
    let mut data = buffer.try_into_mut().unwrap_or_default();
    data.resize(bytes, 0);
    file.read_exact_at(&mut data, offset)?;
    for piece in data.chunks(PIECE_BYTES) {
        std::hint::black_box(rpc::crc32c(piece));
    }
    Ok(data.freeze())
}

impl BaselineServer {
    pub fn run(self) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        let http = || http2::Builder::new(TokioExecutor::new());
        let Some(path) = &self.file else {
            let service = TowerToHyperService::new(FileSystemMasterClientServiceServer::new(StatusService::new()));
            return runtime.block_on(accept(self.listen, |stream| {
                tokio::spawn(http().serve_connection(stream, service.clone()));
            }));
        };
        let file = std::fs::File::open(path).with_context(|| format!("open {}", path.display()))?;
        let service = TowerToHyperService::new(BlockWorkerServer::new(BlockService { file: Arc::new(file) }));
        runtime.block_on(accept(self.listen, |stream| {
            tokio::spawn(http().serve_connection(stream, service.clone()));
        }))
    }
}

async fn accept(listen: SocketAddr, serve: impl Fn(TokioIo<TcpStream>)) -> Result<()> {
    let listener = TcpListener::bind(listen).await?;
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        serve(TokioIo::new(stream));
    }
}

/// Starts a baseline server in a child process, and returns the process and its address.
///
/// It serves `ReadBlock` from `file`, or `GetStatus` if there is none.
pub fn start(file: Option<&Path>, log_dir: &Path) -> Result<(Process, String)> {
    let address = format!("127.0.0.1:{}", testkit::ports::free_ports(1)?[0]);
    let program = std::env::current_exe()?;
    let command = Builder::new(program, log_dir).args(["baseline", "--listen", &address]);
    let process = command.args(file).spawn()?;
    testkit::try_eventually(START_TIMEOUT, || std::net::TcpStream::connect(&address).is_ok())?;
    Ok((process, address))
}
