//! The space and inodes that a mount uses. The daemon counts its tree on demand, and the keeper reads the result.

use crate::error::{Result, errno};
use client::FileSystem;
use client::files::Summary;
use parking_lot::Mutex;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use types::GfsPath;

/// An attribute of the root with the tree's bytes and inodes. It is empty until the first count has ended.
pub(crate) const USAGE_XATTR: &str = "system.goosefs.usage";
/// Object stores have no capacity, and a full cache evicts, so this much is always reported as free.
pub(crate) const FREE_BYTES: u64 = 1 << 50;
pub(crate) const FREE_INODES: u64 = 1 << 30;

const COUNT_DELAY_MIN: Duration = Duration::from_secs(30);
const COUNT_DELAY_MAX: Duration = Duration::from_secs(6 * 3600);
/// The delay after a count, as a multiple of its duration. Many mounts of a large tree must not occupy the master.
const COUNT_DELAY_FACTOR: u32 = 500;

/// The used and free space of a mount.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    pub used_bytes: u64,
    pub free_bytes: u64,
    pub used_inodes: u64,
    pub free_inodes: u64,
}

impl Usage {
    const EMPTY: Usage = Usage { used_bytes: 0, free_bytes: FREE_BYTES, used_inodes: 0, free_inodes: FREE_INODES };

    /// Reads the cluster's cache usage. Blocks until the daemon responds.
    pub(crate) fn of_cache(mount_point: &Path) -> io::Result<Usage> {
        let status = rustix::fs::statvfs(mount_point)?;
        let used_blocks = status.f_blocks.saturating_sub(status.f_bfree);
        Ok(Usage { used_bytes: used_blocks.saturating_mul(status.f_frsize), ..Usage::EMPTY })
    }

    /// Reads the latest count of the tree, if there is one. Blocks until the daemon responds.
    pub(crate) fn of_tree(mount_point: &Path) -> io::Result<Option<Usage>> {
        let mut value = [0_u8; 64];
        let length = rustix::fs::getxattr(mount_point, USAGE_XATTR, &mut value[..])?;
        let text = String::from_utf8_lossy(&value[..length]);
        let Some((bytes, inodes)) = text.split_once(' ') else { return Ok(None) };
        let number = |digits: &str| digits.parse::<u64>().map_err(io::Error::other);
        Ok(Some(Usage { used_bytes: number(bytes)?, used_inodes: number(inodes)?, ..Usage::EMPTY }))
    }
}

/// Counts a tree in the background, because a long request would delay the daemon's handover.
#[derive(Default)]
pub(crate) struct TreeCounter {
    latest: Arc<Mutex<Option<Result<Summary>>>>,
    /// Runs during a count and the delay after it.
    task: Mutex<Option<AbortOnDropHandle<()>>>,
}

impl TreeCounter {
    /// Returns the value of [`USAGE_XATTR`], and starts a new count if one is due.
    pub fn attribute(&self, fs: &FileSystem, root: &GfsPath) -> Result<Vec<u8>> {
        let mut task = self.task.lock();
        if task.as_ref().is_none_or(|task| task.is_finished()) {
            *task = Some(AbortOnDropHandle::new(tokio::spawn(count(fs.clone(), root.clone(), self.latest.clone()))));
        }
        let latest = *self.latest.lock();
        let Some(summary) = latest.transpose()? else { return Ok(Vec::new()) };
        Ok(format!("{} {}", summary.bytes, summary.files + summary.directories).into_bytes())
    }
}

async fn count(fs: FileSystem, root: GfsPath, latest: Arc<Mutex<Option<Result<Summary>>>>) {
    let started = Instant::now();
    let summary = Box::pin(fs.files().summary(&root)).await.map_err(errno);
    *latest.lock() = Some(summary);
    // The time spent waiting for an absent master says nothing about the size of the tree.
    let cost = if summary == Err(fuser::Errno::EIO) { Duration::ZERO } else { started.elapsed() };
    sleep(cost.saturating_mul(COUNT_DELAY_FACTOR).clamp(COUNT_DELAY_MIN, COUNT_DELAY_MAX)).await;
}
