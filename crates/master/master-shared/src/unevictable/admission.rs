//! Admits writes and pins against the limits on unevictable bytes.

use super::{Account, Ledger, PinRules};
use crate::Shared;
use crate::error::Error;
use meta::{Caller, Limit, LimitScope, Limits, Read, Reject, Status, StoreError};
use std::time::Duration;
use types::{BlockId, ContainerId, GfsPath, size};

/// How long after its start a master delays limited writes for the block reports of the known workers.
const REGISTRATION_WAIT: Duration = Duration::from_secs(5);
const REGISTRATION_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The limits that apply to one user in one namespace.
pub struct Quota {
    account: Account,
    namespace: GfsPath,
    user_bytes: Option<u64>,
    namespace_bytes: Option<u64>,
}

impl Quota {
    pub fn new(limits: &Limits, user: &Caller, file: &Status) -> Quota {
        let account = Account::new(&user.user, &file.spot);
        Quota {
            namespace: file.mount.path.clone(),
            user_bytes: limits.of_user(user, Limit::Unevictable),
            namespace_bytes: account.mount.and_then(|id| limits.get(&LimitScope::Namespace(id), Limit::Unevictable)),
            account,
        }
    }

    pub fn is_limited(&self) -> bool {
        self.user_bytes.is_some() || self.namespace_bytes.is_some()
    }

    /// Fails if the usage with `added_bytes` exceeds a limit.
    pub fn check(&self, ledger: &Ledger, added_bytes: u64) -> Result<(), Reject> {
        let check = |kind: &str, name: &str, used: u64, limit: u64| {
            if used.saturating_add(added_bytes) <= limit {
                return Ok(());
            }
            let needed =
                if added_bytes == 0 { String::new() } else { format!(" and needs {} more", size(added_bytes)) };
            Err(Reject::QuotaExceeded(format!(
                "{kind} {name} holds {}{needed}, but the unevictable limit is {}; persist, unpin or delete files, or \
                 write with CACHE_THROUGH (goosefs limit ls)",
                size(used),
                size(limit)
            )))
        };
        if let Some(limit) = self.user_bytes {
            check("user", &self.account.user, ledger.user_bytes(&self.account.user), limit)?;
        }
        if let Some((mount, limit)) = self.account.mount.zip(self.namespace_bytes) {
            check("namespace", self.namespace.as_str(), ledger.mount_bytes(mount), limit)?;
        }
        Ok(())
    }

    /// Charges the first `bytes` of a block that is being written. Its replicas and retries share the reservation.
    pub fn reserve(&self, ledger: &mut Ledger, block: BlockId, bytes: u64) -> Result<(), Reject> {
        let added_bytes = bytes.saturating_sub(ledger.block_bytes(block.container(), block.index()));
        if added_bytes > 0 {
            self.check(ledger, added_bytes)?;
            ledger.charge_open(block.container(), self.account.clone(), [(block.index(), bytes)].into());
        }
        Ok(())
    }
}

impl Shared {
    /// Runs `attempt` on the current ledger. A refusal stands only if it persists after a recount.
    pub async fn admit_unevictable(&self, attempt: impl Fn(&mut Ledger) -> Result<(), Reject>) -> Result<(), Error> {
        while self.awaits_block_reports() {
            self.sleep(REGISTRATION_POLL_INTERVAL).await;
        }
        self.count_queued().await?;
        if attempt(&mut self.unevictable.lock()).is_ok() {
            return Ok(());
        }
        self.recount_unevictable().await?;
        Ok(attempt(&mut self.unevictable.lock())?)
    }

    fn awaits_block_reports(&self) -> bool {
        self.clock.monotonic() - self.started < REGISTRATION_WAIT
            && self.registry.lock().list().any(|worker| worker.has_unknown_blocks())
    }

    /// Charges a cached file that a pin covers. Returns false if it exceeds a limit, and so must stay evictable.
    pub fn admit_pinned(&self, read: &dyn Read, rules: &PinRules, container: ContainerId) -> Result<bool, StoreError> {
        let Some(status) = meta::by_container(read, container)? else { return Ok(false) };
        let bytes = status.spot.inode.file().map_or(0, |file| file.length);
        let quota = Quota::new(&rules.limits, &rules.pinner(read, &status.spot)?, &status);
        let mut ledger = self.unevictable.lock();
        let is_admitted = ledger.file_bytes(container) > 0 || quota.check(&ledger, bytes).is_ok();
        if is_admitted {
            ledger.charge_complete(container, quota.account, bytes);
        }
        Ok(is_admitted)
    }
}
