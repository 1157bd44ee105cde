//! Reads blocks from other workers over the native protocol.
//!
//! Every byte is verified, because the data may be uploaded and become the only copy.

use crate::budget::Budget;
use crate::error::WorkerError;
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt, TryStreamExt, try_unfold};
use proto::internal::ReadBlock;
use rpc::security::{CLUSTER_USER, Dialer, Security};
use rpc::{AuthType, BlockConnection, Identity, Login};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::Status;
use types::{BlockId, ErrorKind, Reason};

/// How long a read waits for a connection to another worker, or for its next chunk.
const TIMEOUT: Duration = Duration::from_secs(30);
const VERB: &str = "read a block from another worker";

/// The chunks of a block, in order and never beyond the requested range. Dropping the stream ends the read.
pub type ChunkStream = BoxStream<'static, Result<Bytes, WorkerError>>;

/// Reads blocks of other workers.
#[tonic::async_trait]
pub trait Peers: Send + Sync + 'static {
    /// Reads `range` of a block on behalf of `user` from the worker at `address` (`host:port`). The stream ends early
    /// if that worker has fewer bytes.
    ///
    /// Fails if the worker is unreachable, returns an error, or sends data that fails its checksum. Cancel-safe.
    async fn read(
        &self,
        address: &str,
        user: &str,
        block: BlockId,
        range: Range<u64>,
    ) -> Result<ChunkStream, WorkerError>;
}

/// Works like [`Peers::read`], and charges each chunk to the memory budget until the chunk is dropped.
pub async fn read_with_budget(
    budget: &Arc<Budget>,
    peers: &dyn Peers,
    address: &str,
    user: &str,
    block: BlockId,
    range: Range<u64>,
) -> Result<ChunkStream, WorkerError> {
    let budget = Arc::clone(budget);
    let charge_to_budget = move |data: Bytes| {
        let budget = Arc::clone(&budget);
        async move {
            let bytes = u64::try_from(data.len()).expect("a message's length fits 64 bits");
            Ok(budget.acquire(bytes).await.attach(data))
        }
    };
    Ok(peers.read(address, user, block, range).await?.and_then(charge_to_budget).boxed())
}

/// Reads from other workers over TCP.
pub struct TcpPeers {
    auth: AuthType,
    dialer: Dialer,
    zone: String,
    superuser: Option<String>,
}

struct PeerRead {
    address: String,
    login: Login,
    /// The user to continue as after a denial.
    superuser: Option<String>,
    block: BlockId,
    /// The request for the bytes that have not arrived yet.
    remaining: ReadBlock,
    connection: BlockConnection,
}

impl TcpPeers {
    /// Creates a client. With `nosasl`, it does not authenticate to other workers.
    pub fn new(nosasl: bool) -> TcpPeers {
        TcpPeers {
            auth: if nosasl { AuthType::NoSasl } else { AuthType::Simple },
            dialer: Dialer::default(),
            zone: String::new(),
            superuser: None,
        }
    }

    pub fn with_security(self, security: &Security) -> TcpPeers {
        TcpPeers { dialer: Dialer::to_workers(security, None), ..self }
    }

    /// States this worker's zone in each request.
    pub fn in_zone(self, zone: &str) -> TcpPeers {
        TcpPeers { zone: zone.to_owned(), ..self }
    }

    /// Repeats a denied read as `superuser`. A file's owner may reach it only through groups that a mount asserted,
    /// which a later persist or repair does not know.
    pub fn with_superuser(self, superuser: &str) -> TcpPeers {
        TcpPeers { superuser: Some(superuser.to_owned()), ..self }
    }
}

#[tonic::async_trait]
impl Peers for TcpPeers {
    async fn read(
        &self,
        address: &str,
        user: &str,
        block: BlockId,
        range: Range<u64>,
    ) -> Result<ChunkStream, WorkerError> {
        let identity = Identity { user: user.to_owned(), auth: self.auth, acting_as: None };
        let login = Login::from(identity).through(self.dialer.clone());
        let remaining = ReadBlock {
            block: block.to_wire().cast_unsigned(),
            offset: range.start,
            length: range.end - range.start,
            from_worker: true,
            zone: self.zone.clone(),
            ..ReadBlock::default()
        };
        let connection = send_request(address, &login, block, &remaining).await?;
        let superuser =
            if login.security().dials_tls() { Some(CLUSTER_USER.to_owned()) } else { self.superuser.clone() };
        let address = address.to_owned();
        Ok(try_unfold(PeerRead { address, login, superuser, block, remaining, connection }, next_chunk).boxed())
    }
}

/// Sends a request on a new connection. Reads from other workers are few and long, so connections are not pooled.
async fn send_request(
    address: &str,
    login: &Login,
    block: BlockId,
    request: &ReadBlock,
) -> Result<BlockConnection, WorkerError> {
    let opened = BlockConnection::open(address, login, Instant::now() + TIMEOUT).await.map_err(|error| {
        let words = format!("worker {address}: {}", types::sentence(&error));
        WorkerError::Master { verb: VERB, kind: error.kind(), reason: Reason::Other, words }
    })?;
    let mut connection = opened.ok_or_else(|| WorkerError::Master {
        verb: VERB,
        kind: ErrorKind::Unavailable,
        reason: Reason::Other,
        words: format!("worker {address} cannot send blocks with their checksums; upgrade it"),
    })?;
    connection.send_read(request).await.map_err(|status| peer_error(address, block, &status))?;
    Ok(connection)
}

async fn next_chunk(mut read: PeerRead) -> Result<Option<(Bytes, PeerRead)>, WorkerError> {
    loop {
        let PeerRead { address, login, superuser, block, remaining, connection } = &mut read;
        match timeout(TIMEOUT, connection.next()).await.map_err(|_| timeout_error(address))? {
            Ok(Some(mut data)) => {
                data.truncate(usize::try_from(remaining.length).unwrap_or(usize::MAX));
                let bytes = u64::try_from(data.len()).expect("a chunk's length fits 64 bits");
                remaining.offset += bytes;
                remaining.length -= bytes;
                return Ok(Some((data, read)));
            }
            Ok(None) => return Ok(None),
            // The retry makes the peer verify the data before sending, which reveals corruption on its disk. If it
            // finds none, the data was corrupted in transit.
            Err(status) if rpc::kind_of(&status) == ErrorKind::Corrupt && !remaining.checked => {
                remaining.checked = true;
                *connection = send_request(address, login, *block, remaining).await?;
            }
            Err(status) => {
                let next_user = superuser.take().filter(|_| rpc::kind_of(&status) == ErrorKind::Denied);
                login.identity.user = next_user.ok_or_else(|| peer_error(address, *block, &status))?;
                *connection = send_request(address, login, *block, remaining).await?;
            }
        }
    }
}

fn timeout_error(address: &str) -> WorkerError {
    let words = format!("worker {address} did not respond for {} s", TIMEOUT.as_secs());
    WorkerError::Master { verb: VERB, kind: ErrorKind::Unavailable, reason: Reason::Other, words }
}

fn peer_error(address: &str, block: BlockId, status: &Status) -> WorkerError {
    WorkerError::Master {
        verb: VERB,
        kind: rpc::kind_of(status),
        reason: rpc::reason_of(status),
        words: format!("worker {address} failed to send {block}: {}", status.message()),
    }
}
