//! Native-protocol reads, single or batched. They use short-circuit reads if the worker is on this host.

use super::short_circuit::{FdLease, LeaseKey, PendingLease, ShortCircuitRead};
use super::{PooledConnection, ReadSpec};
use crate::cluster::link::kind_of;
use crate::units::{length_of, to_usize};
use bytes::{Bytes, BytesMut};
use futures::stream::{self, StreamExt};
use proto::internal::ReadBlock;
use rpc::BlockConnection;
use std::io;
use std::sync::Arc;
use tonic::Status;
use types::history::Issuer;
use types::{BlockId, ErrorKind};

/// Maximum length of a part of a batched read.
pub(crate) const BATCHED_BYTES_MAX: u64 = 256 << 10;
/// Maximum number of a batch's requests in flight. A worker accepts few more while it sends responses.
const PIPELINED_REQUESTS_MAX: usize = 256;
/// Maximum bytes of grants in those requests, so that they all fit into the worker's buffer.
const PIPELINED_GRANT_BYTES_MAX: usize = 48 << 10;
/// Maximum number of a batch's short-circuit reads that wait for the disk at once.
const PARALLEL_LOCAL_READS: usize = 8;
/// Maximum number of consecutive retries after a checksum mismatch.
const CORRUPT_RETRIES_MAX: u32 = 3;

/// A read of one block range. It sends no request until the first call of [`NativeRead::next`].
pub(super) struct NativeRead {
    pooled: PooledConnection,
    spec: ReadSpec,
    is_started: bool,
    /// Replaces the connection for as long as short-circuit reads succeed.
    short_circuit: Option<ShortCircuitRead>,
    /// The request for the bytes that have not arrived yet.
    remaining: ReadBlock,
    corrupt_retries: u32,
}

impl NativeRead {
    pub(super) fn new(pooled: PooledConnection, spec: &ReadSpec) -> NativeRead {
        let remaining = request(spec, pooled.zone());
        NativeRead { pooled, spec: spec.clone(), is_started: false, short_circuit: None, remaining, corrupt_retries: 0 }
    }

    pub(super) fn lease(&self) -> Option<&Arc<FdLease>> {
        self.short_circuit.as_ref().map(ShortCircuitRead::lease)
    }

    pub(super) fn request_lease(&self, block: BlockId) -> Option<PendingLease> {
        let key = LeaseKey { block, issuer: self.spec.issuer };
        self.short_circuit.as_ref().and_then(|_| self.pooled.leases()?.request(&[key]).pop())
    }

    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        if self.remaining.length == 0 {
            return Ok(None);
        }
        if !self.is_started || self.short_circuit.as_ref().is_some_and(ShortCircuitRead::is_expired) {
            self.start().await?;
            self.is_started = true;
        }
        if let Some(short_circuit) = &mut self.short_circuit {
            match short_circuit.read(self.remaining.offset, self.remaining.length).await {
                Ok(data) => {
                    self.advance(&data);
                    return Ok(Some(data));
                }
                Err(error) => {
                    tracing::debug!(block = self.remaining.block, %error, "short-circuit read failed; reading through the worker, which repairs the block");
                    self.short_circuit = None;
                    self.remaining.checked |= error.kind() != io::ErrorKind::NotConnected;
                    self.send_request().await?;
                }
            }
        }
        loop {
            match self.pooled.connection().next().await {
                Ok(Some(mut data)) => {
                    data.truncate(to_usize(self.remaining.length));
                    self.advance(&data);
                    // The connection has worked, so `retry` must not blame a later failure on its idle time.
                    self.pooled.was_idle = false;
                    return Ok(Some(data).filter(|data| !data.is_empty()));
                }
                Ok(None) => return Ok(None),
                Err(status) => self.retry(status).await?,
            }
        }
    }

    /// Leases the block if possible, and requests the remaining bytes from the worker otherwise.
    async fn start(&mut self) -> Result<(), Status> {
        self.short_circuit = None;
        if self.spec.may_lease {
            let lease = self.pooled.lease_blocks(&[&self.spec]).await.pop().flatten();
            self.short_circuit = lease.map(|lease| ShortCircuitRead::new(lease, self.remaining.positioned));
        }
        if self.short_circuit.is_none() { self.send_request().await } else { Ok(()) }
    }

    async fn send_request(&mut self) -> Result<(), Status> {
        match self.pooled.connected().await?.send_read(&self.remaining).await {
            Ok(()) => Ok(()),
            Err(status) => self.retry(status).await,
        }
    }

    fn advance(&mut self, data: &[u8]) {
        self.remaining.offset += length_of(data);
        self.remaining.length -= length_of(data);
        self.corrupt_retries = 0;
    }

    /// Requests the remaining bytes on a new connection if that can fix `failure`. Returns `failure` otherwise.
    async fn retry(&mut self, failure: Status) -> Result<(), Status> {
        match kind_of(&failure) {
            // The connection was closed while it was idle, which does not mean that the worker has failed.
            ErrorKind::Unavailable if self.pooled.was_idle => {}
            // The worker has verified its copy and reports that it is corrupt.
            ErrorKind::Corrupt if self.remaining.checked && self.pooled.connection().is_idle() => return Err(failure),
            // With `checked`, the worker verifies its copy and fetches corrupt pieces again. If it finds none, the data
            // was corrupted in transit.
            ErrorKind::Corrupt if self.corrupt_retries < CORRUPT_RETRIES_MAX => {
                self.corrupt_retries += 1;
                self.remaining.checked = true;
            }
            _ => return Err(failure),
        }
        self.pooled.reconnect().await?;
        self.pooled.connection().send_read(&self.remaining).await
    }
}

/// The data of one part of a batched read.
pub(crate) struct BatchedPart {
    pub data: Bytes,
    /// The lease on the block, if this was a short-circuit read.
    pub lease: Option<Arc<FdLease>>,
}

impl PooledConnection {
    /// Reads block ranges of at most [`BATCHED_BYTES_MAX`] each, with pipelined requests.
    ///
    /// Calls `deliver` with the index in `specs` and the data of each part as it arrives. Parts that fail are skipped,
    /// and the caller must read them individually.
    pub(crate) async fn read_batch(mut self, specs: &[ReadSpec], mut deliver: impl FnMut(usize, BatchedPart)) {
        let leasable: Vec<&ReadSpec> = specs.iter().filter(|spec| spec.may_lease).collect();
        let mut granted = self.lease_blocks(&leasable).await.into_iter();
        let leases: Vec<_> =
            specs.iter().map(|spec| if spec.may_lease { granted.next().flatten() } else { None }).collect();
        let read_locally = |(index, lease): (usize, Option<Arc<FdLease>>)| async move {
            let Some(lease) = lease else { return (index, None) };
            let spec = &specs[index];
            let mut local = ShortCircuitRead::new(lease.clone(), spec.prefetch_window.is_none());
            let data = local.read(spec.offset, spec.length).await;
            (index, Some((lease, data)))
        };
        let mut local_reads =
            stream::iter(leases.into_iter().enumerate()).map(read_locally).buffered(PARALLEL_LOCAL_READS);
        let mut unleased = Vec::new();
        while let Some((index, local_read)) = local_reads.next().await {
            match local_read {
                Some((lease, Ok(data))) if length_of(&data) == specs[index].length => {
                    deliver(index, BatchedPart { data, lease: Some(lease) });
                }
                // The individual read makes the worker repair a corrupt block.
                Some(_) => {}
                None => unleased.push(index),
            }
        }
        if unleased.is_empty() {
            return;
        }
        let zone = self.zone();
        let Ok(connection) = self.connected().await else { return };
        let grant_bytes = specs.iter().map(|spec| spec.grant.len()).fold(1, usize::max);
        let pipelined = (PIPELINED_GRANT_BYTES_MAX / grant_bytes).clamp(1, PIPELINED_REQUESTS_MAX);
        for indexes in unleased.chunks(pipelined) {
            let requests: Vec<ReadBlock> = indexes.iter().map(|index| request(&specs[*index], zone.clone())).collect();
            if !connection.is_idle() || connection.send_reads(&requests).await.is_err() {
                return;
            }
            for &index in indexes {
                let length = specs[index].length;
                match collect_response(connection, to_usize(length)).await {
                    Ok(data) if length_of(&data) == length => deliver(index, BatchedPart { data, lease: None }),
                    Ok(_) => {}
                    // The worker has rejected only this part, so the connection is still usable.
                    Err(status) if rpc::is_server_response(&status) && kind_of(&status) != ErrorKind::Corrupt => {}
                    Err(_) => return,
                }
            }
        }
    }
}

/// Receives the whole response to one request. It nearly always arrives in one chunk, which is not copied.
async fn collect_response(connection: &mut BlockConnection, expected_bytes: usize) -> Result<Bytes, Status> {
    let mut data = Bytes::new();
    while let Some(chunk) = connection.next().await? {
        if data.is_empty() {
            data = chunk;
            continue;
        }
        let mut joined = data.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
        joined.reserve(expected_bytes.saturating_sub(joined.len()));
        joined.extend_from_slice(&chunk);
        data = joined.freeze();
    }
    Ok(data)
}

fn request(spec: &ReadSpec, zone: String) -> ReadBlock {
    ReadBlock {
        block: spec.block.to_wire().cast_unsigned(),
        issuer: Issuer::to_wire(spec.issuer),
        offset: spec.offset,
        length: spec.length,
        positioned: spec.prefetch_window.is_none(),
        passes: spec.bypasses_cache,
        checked: false,
        from_worker: false,
        zone,
        grant: spec.grant.clone(),
    }
}
