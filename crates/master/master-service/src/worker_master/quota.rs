//! Applies the limits on unevictable bytes to the blocks that workers receive.

use super::WorkerService;
use master_shared::error::Error;
use master_shared::unevictable::Quota;
use meta::{Limit, Reject, Status};
use proto::internal::ReserveBlockRequest;
use types::BlockId;

impl WorkerService {
    /// Returns whether a limit applies to a new block of `file`. Fails if one is already exceeded, which also stops
    /// the workers of earlier releases, although they reserve nothing.
    pub(super) async fn admit_block(&self, file: &Status) -> Result<bool, Error> {
        let shared = &self.handle.shared;
        shared.unevictable.lock().queue(file.spot.inode.container);
        let Some(quota) = self.quota_of(file).await? else { return Ok(false) };
        shared.admit_unevictable(|ledger| quota.check(ledger, 0)).await?;
        Ok(true)
    }

    /// Returns the length to which the block may grow.
    pub(super) async fn reserve_bytes(&self, request: &ReserveBlockRequest) -> Result<u64, Error> {
        let block = BlockId::from_wire(request.block.cast_signed());
        let block = block.ok_or_else(|| Error::Invalid(format!("{} is not a block id", request.block)))?;
        let file = self.handle.read(|read| meta::placed_generation(read, block.container())).await?;
        let file = file.ok_or_else(|| Reject::write_expired(block))?;
        if file.spot.inode.file().is_none_or(|content| content.complete) {
            return Err(Reject::Complete { path: file.spot.path }.into());
        }
        let Some(quota) = self.quota_of(&file).await? else { return Ok(u64::MAX) };
        let shared = &self.handle.shared;
        shared.admit_unevictable(|ledger| quota.reserve(ledger, block, request.needed_bytes)).await?;
        let has_headroom = quota.reserve(&mut shared.unevictable.lock(), block, request.wanted_bytes).is_ok();
        Ok(if has_headroom { request.wanted_bytes } else { request.needed_bytes })
    }

    async fn quota_of(&self, file: &Status) -> Result<Option<Quota>, Error> {
        let limits = self.handle.shared.read_any(meta::limits)?;
        if !limits.has_any(Limit::Unevictable) {
            return Ok(None);
        }
        let owner = self.fs.caller(&self.principal_of(&file.spot.inode.owner, None).await?);
        Ok(Some(Quota::new(&limits, &owner, file)).filter(Quota::is_limited))
    }
}
