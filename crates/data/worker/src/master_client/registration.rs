//! Registration and heartbeat calls, and the wire form of the reports that they carry.

use super::MasterLink;
use super::grants::GrantVerifier;
use super::handshake::parse_cluster_id;
use crate::block_store::{DirectoryReport, Report};
use crate::error::WorkerError;
use bytes::Bytes;
use futures::stream::{self, Stream};
use proto::internal as wire;
use std::sync::Arc;
use std::time::Duration;
use types::{BlockId, ClusterId, Incarnation, WorkerId};

/// Blocks in one message of a registration.
const BLOCKS_PER_MESSAGE: usize = 10_000;
/// A registration carries every block, so its timeout is this many times that of other calls.
const TIMEOUT_FACTOR: u32 = 12;

/// The worker's description of itself in a registration.
#[derive(Clone, Debug)]
pub struct WorkerInfo {
    pub host: String,
    pub rpc_port: u16,
    pub web_port: u16,
    pub started_unix_ms: i64,
    pub directories: Vec<DirectoryReport>,
    pub non_evictable_bytes: u64,
    pub setting_warnings: Vec<String>,
    pub shown_settings: Vec<(String, String)>,
}

/// The existing session under which a worker registers with another master of the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ResumePoint {
    /// 0 requests a new session, which only the leader can grant.
    pub epoch: u64,
    /// Heartbeats to this master continue after this sequence number.
    pub sequence: u64,
}

/// A master's response to a registration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Registered {
    pub worker: WorkerId,
    pub epoch: u64,
    pub cluster: ClusterId,
    pub incarnation: Incarnation,
    pub heartbeat_interval: Duration,
}

impl MasterLink {
    /// Registers the worker and all of its blocks with a master.
    pub async fn register(
        &self,
        info: WorkerInfo,
        blocks: Vec<Report>,
        resume_point: ResumePoint,
    ) -> Result<Registered, WorkerError> {
        let identity = self.identity();
        let blocks = Arc::new(blocks);
        let head = wire::RegisterHead {
            worker: identity.worker.map_or(0, |worker| worker.0),
            identity: Bytes::copy_from_slice(&identity.identity.to_be_bytes()),
            incarnation: identity.incarnation.0,
            host: info.host,
            rpc_port: u32::from(info.rpc_port),
            web_port: u32::from(info.web_port),
            started_unix_ms: info.started_unix_ms,
            directories: info.directories.iter().map(directory_to_wire).collect(),
            persist_used_bytes: info.non_evictable_bytes,
            epoch: resume_point.epoch,
            sequence: resume_point.sequence,
            setting_warnings: info.setting_warnings,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            settings: info.shown_settings.into_iter().collect(),
        };
        let call = self.call_with_session("register with the master", self.timeout * TIMEOUT_FACTOR, |session| {
            let messages = registration_messages(head.clone(), Arc::clone(&blocks));
            async move { session.client.clone().register(session.request(messages)).await }
        });
        let response = call.await?.into_inner();
        Ok(Registered {
            worker: WorkerId(response.worker),
            epoch: response.epoch,
            cluster: parse_cluster_id(&response.cluster)?,
            incarnation: Incarnation(response.incarnation),
            heartbeat_interval: Duration::from_millis(u64::from(response.heartbeat_interval_ms).max(1)),
        })
    }

    pub async fn heartbeat(&self, message: wire::HeartbeatRequest) -> Result<wire::HeartbeatResponse, WorkerError> {
        let call = self.call_with_session("send a heartbeat", self.timeout, |session| {
            let request = session.request(message.clone());
            async move {
                let requested_at = tokio::time::Instant::now();
                let mut response = session.client.clone().heartbeat(request).await?.into_inner();
                if let Some(issuer) = response.grant_issuer.take() {
                    *self.grant_verifier.write() = GrantVerifier::new(&issuer, &session.key, requested_at);
                }
                Ok(response)
            }
        });
        call.await
    }

    pub async fn stop_worker(&self, message: wire::StopWorkerRequest) -> Result<wire::StopWorkerResponse, WorkerError> {
        let verb = "announce the shutdown";
        self.call(verb, &message, |mut client, request| async move { client.stop_worker(request).await }).await
    }
}

/// Returns the messages of a registration: the head, then the blocks in chunks.
fn registration_messages(
    head: wire::RegisterHead,
    blocks: Arc<Vec<Report>>,
) -> impl Stream<Item = wire::RegisterRequest> + Send + 'static {
    use wire::register_request::Part;
    let chunks = blocks.len().div_ceil(BLOCKS_PER_MESSAGE);
    let messages = (0..chunks).map(move |chunk| {
        let end = ((chunk + 1) * BLOCKS_PER_MESSAGE).min(blocks.len());
        let blocks = blocks[chunk * BLOCKS_PER_MESSAGE..end].iter().map(block_to_wire).collect();
        wire::RegisterRequest { part: Some(Part::Blocks(wire::RegisterBlocks { blocks })) }
    });
    let first = wire::RegisterRequest { part: Some(Part::Head(head)) };
    stream::iter(std::iter::once(first).chain(messages))
}

pub fn block_to_wire(report: &Report) -> wire::BlockReport {
    wire::BlockReport {
        block: report.block.to_wire().cast_unsigned(),
        resident_bytes: report.resident_bytes,
        unpersisted: report.unpersisted,
        is_extra: report.is_extra,
    }
}

/// Converts a corrupt block and the offset of its first corrupt piece.
pub fn corrupt_block_to_wire((block, offset): (BlockId, u64)) -> wire::DamagedBlock {
    wire::DamagedBlock { block: block.to_wire().cast_unsigned(), offset }
}

pub fn directory_to_wire(report: &DirectoryReport) -> wire::Directory {
    wire::Directory {
        index: u32::from(report.index.0),
        tier: u32::from(report.tier),
        tier_alias: report.medium.name().to_owned(),
        path: report.path.display().to_string(),
        capacity_bytes: report.capacity_bytes,
        used_bytes: report.used_bytes,
        lost: report.failure.clone(),
    }
}
