//! Asks workers to load the blocks that an in-order reader will need next.
//!
//! No worker can predict them, because they belong to other workers or to other files. `blocks` follows the reader
//! within a file, and `files` from one file to the next. The requests are bounded and end with the client.

mod blocks;
mod files;

pub(super) use blocks::BlockRun;

use crate::files::Entry;
use crate::status::BlockStatus;
use crate::{FileStatus, FileSystem, transport};
use files::FileOrder;
use futures::future::join_all;
use parking_lot::Mutex;
use std::borrow::Borrow;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;
use types::{BlockId, GfsPath};
use ufs::PrefetchKind;

/// Maximum batches of hints in progress. Further ones are dropped.
const BATCHES_MAX: usize = 32;
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Hints {
    pub files: FileOrder,
    batches: Mutex<JoinSet<()>>,
}

impl FileSystem {
    /// Remembers the small files in a page of a listing for [`FileSystem::record_open`]. Pages may overlap.
    #[doc(hidden)]
    pub fn record_page(&self, directory: &GfsPath, page: &[impl Borrow<Entry>], is_first: bool) {
        let files: Vec<_> = page.iter().map(|entry| self.seen_from_zone(&entry.borrow().status)).collect();
        self.shared.hints.files.record_page(directory, files.iter().map(AsRef::as_ref), is_first);
    }

    /// Records an open, and prefetches the following files in the background if it continues a sequence.
    #[doc(hidden)]
    pub fn record_open(&self, opened: &FileStatus) {
        if PrefetchKind::NextFiles.is_enabled() {
            self.send_hints(&opened.path, self.shared.hints.files.open(&self.seen_from_zone(opened)));
        }
    }

    /// Asks workers to load blocks, given with their lengths, for the reader of `opened`. Best effort.
    fn send_hints(&self, opened: &GfsPath, next: Vec<(BlockId, u64)>) {
        if next.is_empty() || !self.config().read_caches {
            return;
        }
        let fs = self.clone();
        let opened = opened.clone();
        let mut batches = self.shared.hints.batches.lock();
        while batches.try_join_next().is_some() {}
        if batches.len() < BATCHES_MAX {
            batches.spawn(async move {
                if timeout(BATCH_TIMEOUT, fs.request_loads(&opened, next)).await.is_err() {
                    tracing::debug!(%opened, "prefetch requests timed out");
                }
            });
        }
    }

    async fn request_loads(&self, opened: &GfsPath, blocks: Vec<(BlockId, u64)>) {
        let workers = &self.shared.workers;
        let Ok(live) = workers.live(&self.shared.master, "load", opened.as_str()).await else { return };
        let mut requests = Vec::new();
        for (block, length) in blocks {
            let unplaced = BlockStatus { block, offset: 0, length, locations: Vec::new() };
            let Some(worker) = live.sources(&unplaced, 1, |id| workers.is_avoided(id)).pop() else { continue };
            requests.push(async move {
                let sent = workers.call(&worker, |service| transport::async_cache(service, block, length)).await;
                if let Err(status) = sent {
                    tracing::debug!(%block, why = status.message(), "prefetch request failed");
                }
            });
        }
        join_all(requests).await;
    }
}
