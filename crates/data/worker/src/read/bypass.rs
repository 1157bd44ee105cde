//! Keeps a read going when the disk that holds its block hangs, or when the process cannot open more files.

use super::{BlockRead, Source};
use crate::block_store::DISK_TIMEOUT;
use crate::error::WorkerError;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Delay between attempts to read from a hung disk that has the only copy.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// One read's view of the disk that holds its block.
#[derive(Clone, Copy)]
pub(super) enum DiskState {
    Responsive,
    /// The disk hangs and the under store has no copy, so the read retries until a timeout.
    Hung {
        since: Instant,
    },
    /// The rest of the read comes from the under store and is not cached.
    Bypassed,
}

impl DiskState {
    pub(super) fn is_bypassed(self) -> bool {
        matches!(self, DiskState::Bypassed)
    }

    /// Records that the read made progress, so that the next hang gets the full timeout.
    pub(super) fn reset_timeout(&mut self) {
        if let DiskState::Hung { .. } = self {
            *self = DiskState::Responsive;
        }
    }
}

impl BlockRead {
    /// Switches to the under store if it has the file, and otherwise waits before the next attempt on the disk.
    /// Returns `error` when the disk has hung for too long.
    pub(super) async fn bypass_disk(&mut self, error: WorkerError) -> Result<(), WorkerError> {
        let since = match self.disk {
            DiskState::Hung { since } => since,
            DiskState::Responsive | DiskState::Bypassed => Instant::now(),
        };
        if !self.disk.is_bypassed() {
            self.disk = DiskState::Hung { since };
        }
        if self.file.key.is_none() && !self.refreshes.for_unpersisted_file {
            self.refresh_unpersisted_file().await?;
        }
        if self.file.key.is_some() {
            self.disk = DiskState::Bypassed;
            self.lease = None;
            self.source = Source::Cache;
        } else if since.elapsed() < DISK_TIMEOUT {
            sleep(RETRY_DELAY).await;
        } else {
            return Err(error);
        }
        Ok(())
    }
}
