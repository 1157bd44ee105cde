//! Relays one part of a multipart upload to the under store, and caches it if there is space.
//!
//! The cached blocks belong to the part's staged file, which stays empty. They are evictable, and only `assembly` reads
//! them.

use super::transfer::Upload;
use super::{BlockWrite, Writes};
use crate::error::WorkerError;
use crate::master_client::resolve::ResolvedFile;
use bytes::Bytes;
use proto::admin::WritePart;
use rpc::Checksums;
use std::sync::Arc;
use tier::Class;
use types::{MountId, Principal, RateKind};
use ufs::{ConfirmedPart, Key, PartWriter, UfsError};

pub(super) struct PartWrite {
    writes: Arc<Writes>,
    mount: MountId,
    key: Key,
    writer: PartWriter,
    /// `None` if the part is not cached, or no longer.
    cache: Option<CachedPart>,
}

struct CachedPart {
    caller: Principal,
    file: Arc<ResolvedFile>,
    next_index: u64,
    block: Option<BlockWrite>,
}

impl PartWrite {
    pub fn open(
        writes: &Arc<Writes>,
        caller: &Principal,
        draft: &ResolvedFile,
        upload: Upload,
        part: WritePart,
    ) -> PartWrite {
        let writer = upload.store.write_part(part.number, part.length, writes.uploads.options(upload.mount).buffers);
        // The blocks count towards the cache share of the upload's namespace.
        let file = Arc::new(ResolvedFile { mount: upload.mount, ..draft.clone() });
        let cache = upload.cacheable.then(|| CachedPart { caller: caller.clone(), file, next_index: 0, block: None });
        writes.metrics.store_write_streams.inc();
        PartWrite { writes: Arc::clone(writes), mount: upload.mount, key: upload.key, writer, cache }
    }

    pub async fn append(&mut self, data: Bytes, checksums: Checksums) -> Result<(), WorkerError> {
        let bytes = u64::try_from(data.len()).expect("a message is smaller than 2^64");
        self.writes.mounts.rates.acquire(self.mount, RateKind::Bandwidth, bytes).await;
        self.writer.write(data.clone()).await.map_err(|error| store_error(&self.key, error))?;
        self.writes.metrics.store_write_bytes.inc_by(bytes);
        if let Some(cache) = &mut self.cache
            && let Err(error) = cache.append(&self.writes, data, checksums).await
        {
            log_uncached(&self.key, &error);
            self.cache = None;
        }
        Ok(())
    }

    pub fn may_omit_md5(&self) -> bool {
        self.writer.may_omit_md5()
    }

    /// Not cancel-safe: run it in its own task.
    pub async fn finish(self, md5: Option<[u8; 16]>) -> Result<ConfirmedPart, WorkerError> {
        let confirmed = self.writer.confirm(md5).await.map_err(|error| store_error(&self.key, error))?;
        if let Some(block) = self.cache.and_then(|cache| cache.block)
            && let Err(error) = block.commit().await
        {
            log_uncached(&self.key, &error);
        }
        Ok(confirmed)
    }
}

impl CachedPart {
    async fn append(
        &mut self,
        writes: &Arc<Writes>,
        mut data: Bytes,
        mut checksums: Checksums,
    ) -> Result<(), WorkerError> {
        while !data.is_empty() {
            let mut block = match self.block.take() {
                Some(block) => block,
                None => self.begin_block(writes).await?,
            };
            let free_bytes = usize::try_from(self.file.block_bytes - block.written_bytes()).unwrap_or(usize::MAX);
            if data.len() > free_bytes {
                // Each block computes the checksums of its share.
                checksums = Checksums::default();
            }
            block.append(data.split_to(free_bytes.min(data.len())), std::mem::take(&mut checksums)).await?;
            if block.written_bytes() < self.file.block_bytes {
                self.block = Some(block);
            } else {
                // The commit finishes even if the connection ends meanwhile.
                tokio::spawn(block.commit()).await.unwrap_or(Err(WorkerError::Stopping))?;
            }
        }
        Ok(())
    }

    async fn begin_block(&mut self, writes: &Arc<Writes>) -> Result<BlockWrite, WorkerError> {
        let block = self.file.container.block(self.next_index);
        let block = block.ok_or_else(|| WorkerError::Invalid("the part has too many blocks".into()))?;
        self.next_index += 1;
        let (writes, file) = (Arc::clone(writes), Arc::clone(&self.file));
        BlockWrite::begin(writes, self.caller.clone(), file, block, Class::Evictable).await
    }
}

fn store_error(key: &Key, source: UfsError) -> WorkerError {
    WorkerError::StoreWrite { key: key.to_string(), source }
}

fn log_uncached(key: &Key, error: &WorkerError) {
    tracing::debug!(%key, error = %error.sentence(), "cannot cache a part; writing it to the under store only");
}
