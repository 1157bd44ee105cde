//! Writes each copy as a draft, which has no name until it is complete.
//!
//! A failed draft is repeated by the client's commit policy. It needs no spool, because its source can be read again.

use client::files::{self, Begin, Commit, Condition, Draft, FileError, Files};
use client::resumable::policy::{Cause, Retries};
use client::{FileSystem, WriteOptions};
use futures::future::join_all;
use parking_lot::Mutex;
use rpc::SystemEntropy;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use types::{Entropy, FileId, GfsPath, Mode};

/// A draft that cannot be aborted in this time ends with its lease.
const ABORT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Drafts {
    files: Files,
    retry_time: Duration,
    /// The drafts that are not known to be committed or aborted.
    unsettled: Mutex<HashMap<GfsPath, FileId>>,
}

impl Drafts {
    pub fn new(fs: &FileSystem) -> Drafts {
        Drafts { files: fs.files(), retry_time: fs.config().polling_timeout, unsettled: Mutex::default() }
    }

    /// Creates `path` with the content that `fill` writes. Only a [`FileError`] can lead to another attempt.
    pub async fn create(
        &self,
        path: &GfsPath,
        mode: Mode,
        fill: impl AsyncFn(&mut Draft) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let attempt = async || {
            if self.settle(path).await? {
                return Ok(());
            }
            let write = WriteOptions { mode, ..WriteOptions::default() };
            let mut draft =
                self.files.begin(path, Begin { write, condition: Condition::Absent, headers: None }).await?;
            self.unsettled.lock().insert(path.clone(), draft.file());
            fill(&mut draft).await?;
            draft.commit(Commit::default()).await?;
            self.unsettled.lock().remove(path);
            anyhow::Ok(())
        };
        let mut retries = Retries::new(self.retry_time);
        while let Err(error) = Box::pin(attempt()).await {
            let cause = error.downcast_ref::<FileError>().map_or(Cause::Refusal, Cause::of);
            let delay = retries.next_delay(cause, Instant::now(), SystemEntropy.next_u64()).ok_or(error)?;
            sleep(delay).await;
        }
        Ok(())
    }

    /// Frees the blocks of the drafts that a failure or an interruption has left.
    pub async fn abort_all(&self) {
        let paths: Vec<GfsPath> = self.unsettled.lock().keys().cloned().collect();
        timeout(ABORT_TIMEOUT, join_all(paths.iter().map(|path| self.settle(path)))).await.ok();
    }

    /// Ends the earlier draft of `path`, if there is one. Returns whether it was committed after all.
    async fn settle(&self, path: &GfsPath) -> files::Result<bool> {
        let Some(draft) = self.unsettled.lock().get(path).copied() else { return Ok(false) };
        let was_committed = self.files.was_committed(path, draft).await?;
        self.unsettled.lock().remove(path);
        Ok(was_committed)
    }
}
