//! Native-protocol writes. Data is sent from the caller's buffer, with the checksums that the worker stores.

use super::{Chunk, Flush, PooledConnection, WriteTarget};
use proto::internal::WriteBytes;
use rpc::SEND_BYTES;
use rpc::wire::PIECE_BYTES;
use tonic::Status;

/// Dropping an unfinished write closes its connection, so the worker discards the data.
pub(super) struct NativeWrite {
    pooled: PooledConnection,
    /// Whether the worker is to cache the block that starts with the next chunk.
    caches_next_block: bool,
}

impl NativeWrite {
    pub(super) fn new(mut pooled: PooledConnection, target: &WriteTarget) -> NativeWrite {
        let request = match target {
            WriteTarget::Block { block, .. } => {
                WriteBytes { block: block.to_wire().cast_unsigned(), ..WriteBytes::default() }
            }
            WriteTarget::Upload(upload) => WriteBytes {
                mount: upload.mount_id.cast_unsigned(),
                store_path: upload.destination.to_wire(),
                ..WriteBytes::default()
            },
        };
        let request = WriteBytes { zone: pooled.zone(), ..request };
        pooled.connection().write(&request);
        NativeWrite { pooled, caches_next_block: false }
    }

    pub(super) fn cache_next_block(&mut self) {
        self.caches_next_block = true;
    }

    pub(super) async fn send(&mut self, chunk: Chunk<'_>) -> Result<(), Status> {
        let connection = self.pooled.connection();
        if std::mem::take(&mut self.caches_next_block) {
            connection.cache_next_block();
        }
        for (data, crcs) in chunk.data.chunks(SEND_BYTES).zip(chunk.crcs.chunks(SEND_BYTES / PIECE_BYTES)) {
            connection.send(data, crcs).await?;
        }
        Ok(())
    }

    pub(super) async fn flush(&mut self, flush: Flush) -> Result<(), Status> {
        let connection = self.pooled.connection();
        match flush {
            Flush::Received => connection.flush().await.map(drop),
            Flush::BeforeCommit => connection.flush_last().await.map(drop),
        }
    }

    pub(super) async fn finish(&mut self) -> Result<(), Status> {
        self.pooled.connection().commit().await.map(drop)
    }
}
