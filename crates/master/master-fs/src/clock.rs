//! Gives background services the time by which they may delete data.

use crate::FileSystem;
use master_shared::error::Error;
use meta::{Op, TtlOp};
use types::{Principal, UnixMs};

impl FileSystem {
    /// Journals an entry without effect, so that the namespace has the leader's current time and age.
    pub async fn journal_time(&self) -> Result<(), Error> {
        self.submit(&Principal::system(), None, Op::Ttl(TtlOp::Forget { inodes: Vec::new() })).await.map(drop)
    }

    /// Returns [`meta::deletion_time`] as of the last entry, or the leader's clock if that is earlier.
    pub async fn deletion_time(&self, lifetime_ms: u64) -> Result<UnixMs, Error> {
        let shared = self.shared();
        let Some(counters) = shared.counters() else { return Ok(UnixMs(0)) };
        let time = self.handle.read(|read| meta::deletion_time(read, &counters, lifetime_ms)).await?;
        Ok(time.min(shared.clock.unix()))
    }
}
