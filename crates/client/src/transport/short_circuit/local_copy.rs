//! A worker's block file, leased for as long as the caller needs it.

use super::{FdLease, ShortCircuitRead};
use crate::units::length_of;
use rpc::LeasedFile;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use types::BlockId;

/// Age at which a lease is renewed, well within the five minutes that it lasts.
const RENEW_AFTER: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// A read-only descriptor of a file's whole content in the local worker's cache.
///
/// The content matched its checksums once; reads from the descriptor are not verified. The lease is renewed until this
/// is dropped, so that the worker keeps the block and counts it against its quota.
pub struct LocalCopy {
    leased: Arc<LeasedFile>,
    verified: VerifiedCopy,
    _renewal: JoinSet<()>,
}

/// Identifies a block file that was verified, so that it need not be read again while it is unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VerifiedCopy {
    block: BlockId,
    device: u64,
    inode: u64,
    changed: (i64, i64),
}

impl LocalCopy {
    /// Returns the value to pass to the next [`crate::FileSystem::local_copy`] of this file.
    pub fn verified(&self) -> VerifiedCopy {
        self.verified
    }

    pub(crate) async fn new(
        lease: Arc<FdLease>,
        block: BlockId,
        length: u64,
        known: Option<VerifiedCopy>,
    ) -> io::Result<LocalCopy> {
        let leased = lease.leased().ok_or(io::ErrorKind::NotConnected)?;
        let file = leased.file.metadata()?;
        if file.len() != length {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let changed = (file.ctime(), file.ctime_nsec());
        let verified = VerifiedCopy { block, device: file.dev(), inode: file.ino(), changed };
        if known != Some(verified) {
            let mut reader = ShortCircuitRead::new(lease.clone(), false);
            let mut offset = 0;
            while offset < length {
                offset += length_of(&reader.read_uncounted(offset, length - offset).await?);
            }
        }
        // Reads from the descriptor are invisible, so assume one read of the whole file. The read that took the lease
        // has counted the first byte.
        lease.record_use(length.saturating_sub(1), 0);
        let mut renewal = JoinSet::new();
        renewal.spawn(renew(lease));
        Ok(LocalCopy { leased, verified, _renewal: renewal })
    }
}

impl AsFd for LocalCopy {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.leased.file.as_fd()
    }
}

/// Takes each new lease before releasing the previous one, so that the block is never evictable.
async fn renew(mut lease: Arc<FdLease>) {
    let block = lease.key;
    loop {
        sleep_until(lease.acquired + RENEW_AFTER).await;
        let connection = lease.connection.clone();
        let acquired = Instant::now();
        let leased = connection.request(&[block]).await.and_then(|mut leases| leases.pop()?);
        match leased.map(|leased| FdLease::new(connection, block, acquired, leased)).filter(|renewed| renewed.is_whole)
        {
            Some(renewed) => lease = renewed,
            None => sleep(RETRY_INTERVAL).await,
        }
    }
}
