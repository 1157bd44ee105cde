//! Reads blocks from other workers over the native protocol.
//!
//! Every byte is verified, because the data may be uploaded and become the only copy.

use crate::budget::Budget;
use crate::error::WorkerError;
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt, TryStreamExt, try_unfold};
use proto::internal::ReadBlock;
use rpc::{AuthType, BlockConnection, Identity};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::Status;
use types::{BlockId, ErrorKind};

/// How long another worker may be silent.
const PATIENCE: Duration = Duration::from_secs(30);
const VERB: &str = "read a block from another worker";

/// A block as it arrives, never more than was asked for. Dropping it ends the read.
pub type Arriving = BoxStream<'static, Result<Bytes, WorkerError>>;

/// Reads blocks of other workers.
#[tonic::async_trait]
pub trait Peers: Send + Sync + 'static {
    /// Part of a block, in order, or less if the worker has less.
    ///
    /// - `address`: `host:port` of the worker.
    /// - `user`: in whose name it is read.
    ///
    /// Errors: nobody answers, the worker's own reason, or what comes is not what was sent. Cancel-safe.
    async fn read(&self, address: &str, user: &str, block: BlockId, range: Range<u64>)
    -> Result<Arriving, WorkerError>;
}

/// As [`Peers::read`]; what arrives holds its share of the memory.
pub async fn read_within(
    budget: &Arc<Budget>,
    peers: &dyn Peers,
    address: &str,
    user: &str,
    block: BlockId,
    range: Range<u64>,
) -> Result<Arriving, WorkerError> {
    let budget = Arc::clone(budget);
    let hold = move |data: Bytes| {
        let budget = Arc::clone(&budget);
        async move {
            let bytes = u64::try_from(data.len()).expect("a message is small");
            Ok(budget.hold(bytes).await.attach(data))
        }
    };
    Ok(peers.read(address, user, block, range).await?.and_then(hold).boxed())
}

/// Over TCP.
pub struct Sockets {
    auth: AuthType,
}

struct Reading {
    address: String,
    identity: Identity,
    block: BlockId,
    /// What is still to come.
    left: ReadBlock,
    connection: BlockConnection,
}

impl Sockets {
    /// `nosasl`: other workers ask for no name.
    pub fn new(nosasl: bool) -> Sockets {
        Sockets { auth: if nosasl { AuthType::NoSasl } else { AuthType::Simple } }
    }
}

#[tonic::async_trait]
impl Peers for Sockets {
    async fn read(
        &self,
        address: &str,
        user: &str,
        block: BlockId,
        range: Range<u64>,
    ) -> Result<Arriving, WorkerError> {
        let identity = Identity { user: user.to_owned(), auth: self.auth, acting_as: None };
        let left = ReadBlock {
            block: block.to_wire().cast_unsigned(),
            offset: range.start,
            length: range.end - range.start,
            ..ReadBlock::default()
        };
        let connection = ask(address, &identity, block, &left).await?;
        Ok(try_unfold(Reading { address: address.to_owned(), identity, block, left, connection }, next).boxed())
    }
}

/// Each read has a connection of its own: there are few, and they are long.
async fn ask(
    address: &str,
    identity: &Identity,
    block: BlockId,
    what: &ReadBlock,
) -> Result<BlockConnection, WorkerError> {
    let opened = BlockConnection::open(address, identity, Instant::now() + PATIENCE).await.map_err(|error| {
        let words = format!("worker {address}: {}", types::sentence(&error));
        WorkerError::Master { verb: VERB, kind: error.kind(), words }
    })?;
    let mut connection = opened.ok_or_else(|| WorkerError::Master {
        verb: VERB,
        kind: ErrorKind::Unavailable,
        words: format!("worker {address} cannot send blocks with their checksums; upgrade it"),
    })?;
    connection.ask(what).await.map_err(|status| refused(address, block, &status))?;
    Ok(connection)
}

async fn next(mut reading: Reading) -> Result<Option<(Bytes, Reading)>, WorkerError> {
    loop {
        let Reading { address, identity, block, left, connection } = &mut reading;
        match timeout(PATIENCE, connection.next()).await.map_err(|_| silent(address))? {
            Ok(Some(mut data)) => {
                data.truncate(usize::try_from(left.length).unwrap_or(usize::MAX));
                let bytes = u64::try_from(data.len()).expect("a part is small");
                left.offset += bytes;
                left.length -= bytes;
                return Ok(Some((data, reading)));
            }
            Ok(None) => return Ok(None),
            // Asked to compare before it sends, the worker finds what is damaged on its disk. If nothing is, the way was bad.
            Err(status) if rpc::kind_of(&status) == ErrorKind::Corrupt && !left.checked => {
                left.checked = true;
                *connection = ask(address, identity, *block, left).await?;
            }
            Err(status) => return Err(refused(address, *block, &status)),
        }
    }
}

fn silent(address: &str) -> WorkerError {
    let words = format!("worker {address} did not respond for {} s", PATIENCE.as_secs());
    WorkerError::Master { verb: VERB, kind: ErrorKind::Unavailable, words }
}

fn refused(address: &str, block: BlockId, status: &Status) -> WorkerError {
    WorkerError::Master {
        verb: VERB,
        kind: rpc::kind_of(status),
        words: format!("worker {address} failed to send {block}: {}", status.message()),
    }
}
