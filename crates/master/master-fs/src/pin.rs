//! Pins and unpins files, within the limits on unevictable bytes.

use super::walk::Walk;
use super::{FileSystem, Freshness};
use master_shared::error::Error;
use master_shared::unevictable::{PinRules, Quota};
use meta::{Op, Pin, Status};
use types::{ContainerId, OperationId, PersistenceState, Principal, Right};

/// The number of cached files that a pin charges at once. The workers' reports charge the rest.
const CHARGED_FILES_MAX: usize = 1_000;

impl FileSystem {
    /// Cost: a walk of the loaded tree, if a limit applies.
    pub async fn set_pin(&self, principal: &Principal, operation: Option<OperationId>, op: Pin) -> Result<(), Error> {
        // Load the path first, because it may exist only in the under store.
        let status = self.status(principal, &op.path, Freshness::Once).await?;
        let admitted = if op.pinned { self.check_pin(principal, status).await } else { Ok(Vec::new()) };
        let cached = match admitted {
            Ok(cached) => cached,
            Err(refusal) => return self.handle.refuse(principal, operation, Op::Pin(op), refusal).await.map(drop),
        };
        self.handle.submit(principal, operation, Op::Pin(op)).await?;
        let shared = self.shared();
        let rules = shared.read_any(PinRules::read)?;
        for container in cached {
            shared.read_any(|read| shared.admit_pinned(read, &rules, container))?;
        }
        Ok(())
    }

    /// Fails unless the loaded files of the tree fit the limits. Returns cached files that the pin would add.
    async fn check_pin(&self, principal: &Principal, top: Status) -> Result<Vec<ContainerId>, Error> {
        let caller = self.caller(principal);
        let limits = self.handle.read(meta::limits).await?;
        let quota = Quota::new(&limits, &caller, &top);
        let mut cached = Vec::new();
        if !quota.is_limited() {
            return Ok(cached);
        }
        // The refusal shows the size of the tree.
        if caller.user != top.spot.inode.owner {
            caller.check(Right::WRITE, &top.spot.inode, &top.spot.path)?;
        }
        let shared = self.shared();
        shared.recount_unevictable().await?;
        let mut added_bytes = 0_u64;
        let mut walk = Walk::new(&self.handle, top.spot);
        while let Some((path, inode)) = walk.next().await? {
            walk.enter(&path, &inode);
            if let Some(file) = inode.file().filter(|file| file.persistence == PersistenceState::Persisted)
                && shared.unevictable.lock().file_bytes(inode.container) == 0
            {
                added_bytes = added_bytes.saturating_add(file.length);
                if cached.len() < CHARGED_FILES_MAX && shared.locations.has(inode.container) {
                    cached.push(inode.container);
                }
            }
        }
        if added_bytes > 0 {
            shared.admit_unevictable(|ledger| quota.check(ledger, added_bytes)).await?;
        }
        Ok(cached)
    }
}
