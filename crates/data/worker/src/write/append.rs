//! The worker's part in an append: the copy of its base in the under store, and the handover of the base's blocks.

use super::{BlockWrite, Sink, StoreWrite, Writes};
use crate::block_store::{Lease, LinkTarget, Origin, ReadOutcome};
use crate::budget::BUFFER_BYTES;
use crate::error::WorkerError;
use crate::master_client::resolve::{AppendBase, DraftUpload, ResolvedFile};
use futures::future::join;
use rpc::Checksums;
use std::sync::Arc;
use tier::Class;
use types::{ContainerId, Fingerprint, Principal};
use ufs::Condition;

impl StoreWrite {
    /// Starts the object with a copy of the base, and the cached copy of its last block with the base's.
    ///
    /// Fails with `WriteConflict` if the base is no longer in the under store. After any other error, the client can
    /// send the base itself.
    pub(super) async fn copy_base(&mut self) -> Result<(), WorkerError> {
        let key = self.key.to_string();
        let cannot_copy = || WorkerError::Refused(format!("the under store cannot copy {key:?}; send all of it"));
        let draft = self.file.draft.as_deref().ok_or_else(cannot_copy)?;
        let base = draft.base.ok_or_else(cannot_copy)?;
        let last_block = continue_last_block(&self.writes, &self.renewal.caller, &self.file, base);
        let (copied, last_block) = join(self.writer.copy_prefix(base.length), last_block).await;
        match copied {
            Ok(true) => {}
            Ok(false) => return Err(cannot_copy()),
            Err(error) if error.is_changed() || error.is_not_found() => {
                // The writer's next attempt must find the new version.
                self.writes.resolver.link().report_changed(base.container, base_version(draft)).await.ok();
                return Err(WorkerError::WriteConflict { key });
            }
            Err(source) => return Err(WorkerError::StoreWrite { key, source }),
        }
        self.written_bytes = base.length;
        self.copied_bytes = base.length;
        match last_block {
            Ok(block) => self.cached_block = block,
            Err(error) => self.stop_caching(&error),
        }
        Ok(())
    }
}

/// Begins the block of `draft` in which `base` ends, with the bytes of the base. Returns `None` if the base ends at a
/// block boundary, or if this worker lacks any of those bytes.
async fn continue_last_block(
    writes: &Arc<Writes>,
    caller: &Principal,
    draft: &Arc<ResolvedFile>,
    base: AppendBase,
) -> Result<Option<BlockWrite>, WorkerError> {
    let index = base.length / draft.block_bytes;
    let length = base.length % draft.block_bytes;
    let Some((source, target)) = base.container.block(index).zip(draft.container.block(index)) else { return Ok(None) };
    let Some(origin) = base_origin(draft) else { return Ok(None) };
    let is_usable = |lease: &Lease| lease.is_whole() && lease.length() == length && lease.is_compatible_with(&origin);
    let Some(lease) = writes.store.lease(source).await?.filter(is_usable) else { return Ok(None) };
    let mut block =
        BlockWrite::begin(Arc::clone(writes), caller.clone(), Arc::clone(draft), target, Class::Evictable).await?;
    let Sink::Cache(stream) = &mut block.sink else { return Ok(None) };
    while stream.written_bytes() < length {
        let start = stream.written_bytes();
        let ReadOutcome::Bytes(bytes) = lease.read(start..length.min(start + BUFFER_BYTES)).await? else {
            return Ok(None);
        };
        stream.append(bytes, Checksums::default()).await?;
    }
    Ok(Some(block))
}

/// Returns the object that an append's draft extends.
fn base_origin(draft: &ResolvedFile) -> Option<Origin> {
    Some(Origin { fingerprint: base_version(draft.draft.as_deref()?).cloned(), ..draft.origin()? })
}

fn base_version(draft: &DraftUpload) -> Option<&Fingerprint> {
    match &draft.condition {
        Condition::Is(version) => Some(version),
        Condition::Any | Condition::Absent => None,
    }
}

/// Gives this worker's blocks of an append's base to the append, or only drops them if the append `is_cached` already.
/// Reads of the base continue in the append. Returns the append.
///
/// Fails unless `draft` is the caller's and its upload is complete, after which nothing can prevent its commit. Not
/// cancel-safe: run it in its own task.
pub async fn link_blocks(
    writes: &Writes,
    caller: &Principal,
    draft: ContainerId,
    is_cached: bool,
) -> Result<Arc<ResolvedFile>, WorkerError> {
    let file = writes.resolver.for_write(caller, draft).await?;
    let refused = || WorkerError::Refused(format!("{draft} is not an append whose upload is complete"));
    let upload = file.draft.as_deref().ok_or_else(refused)?;
    let (base, (fingerprint, length)) = upload.base.zip(upload.uploaded.clone()).ok_or_else(refused)?;
    let append =
        Arc::new(ResolvedFile { complete: true, fingerprint, length, draft: None, ..ResolvedFile::clone(&file) });
    let origin = append.origin().ok_or_else(refused)?;
    let base_origin = base_origin(&file).ok_or_else(refused)?;
    writes.resolver.record_successor(base.container, Arc::clone(&append));
    for source in writes.store.blocks_of(base.container) {
        if let Some(block) = draft.block(source.index()).filter(|_| !is_cached) {
            let range = append.range_of(block);
            let target = LinkTarget { block, length: range.end - range.start, origin: &origin };
            if let Err(error) = writes.store.link(source, &base_origin, target).await {
                tracing::warn!(%source, error = %error.sentence(), "cannot keep a cached block for an append");
            }
        }
        writes.store.remove(source);
    }
    Ok(append)
}
