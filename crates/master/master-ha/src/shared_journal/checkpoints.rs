//! The leader uploads checkpoints and truncates the shared journal, when one is due or an operator asks.

use super::supervisor::Context;
use super::with_retries;
use crate::install::{self, SENT};
use election::Member;
use master_shared::Shared;
use master_shared::error::Error;
use parking_lot::Mutex;
use sharedlog::{Checkpoint, Writer};
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use types::{LogIndex, Monotonic, UnixMs};

/// Number of batches after which a checkpoint is due. The log spans two checkpoint periods, and an HDFS directory holds
/// about a million files.
const MAX_BATCHES: u64 = 100_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay after a failed upload.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Age at which a temporary file of a crashed writer is deleted.
const TEMPORARY_LIFETIME_MS: i64 = 24 * 3600 * 1000;
const MAX_REQUESTS: usize = 64;

/// The part of the supervisor's state that request handlers use.
#[derive(Default)]
pub struct Status {
    /// The masters in ZooKeeper, the elected one first. `None` until this master takes part in the election.
    pub(super) members: Mutex<Option<Vec<Member>>>,
    requests: Mutex<Vec<oneshot::Sender<Result<(), Error>>>>,
}

impl Status {
    /// Returns the masters in ZooKeeper, the elected one first. Empty outside ZooKeeper mode.
    pub fn members(&self) -> Vec<Member> {
        self.members.lock().clone().unwrap_or_default()
    }

    /// Returns whether this master has reached the end of the journal since it started.
    pub fn has_caught_up(&self) -> bool {
        self.members.lock().is_some()
    }

    /// Waits for a checkpoint that starts after this call. Only a leader may call it. Cancel-safe.
    pub async fn checkpoint(&self) -> Result<(), Error> {
        let (done, outcome) = oneshot::channel();
        {
            let mut requests = self.requests.lock();
            if requests.len() >= MAX_REQUESTS {
                return Err(Error::Overloaded(MAX_REQUESTS));
            }
            requests.push(done);
        }
        outcome.await.unwrap_or(Err(Error::Stopping))
    }
}

/// Runs until publishing a checkpoint fails. The outcome is then unknown, so this master must stop leading.
pub(super) async fn run(context: &Context, writer: &Writer) -> Result<Infallible, sharedlog::Error> {
    let (shared, log) = (&context.handle.shared, &context.log);
    let mut not_before = Monotonic::default();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let requests = std::mem::take(&mut *context.status.requests.lock());
        let covered = log.manifest().checkpoint.map_or(0, |checkpoint| checkpoint.index.0);
        let batches = context.batches.load(Ordering::Relaxed);
        let is_due =
            shared.applied().0.saturating_sub(covered) >= shared.config.checkpoint_entries || batches >= MAX_BATCHES;
        if requests.is_empty() && (!is_due || shared.clock.monotonic() < not_before) {
            continue;
        }
        let outcome = upload(context, writer).await;
        match &outcome {
            Ok(checkpoint) => {
                with_retries(log.uri(), || writer.publish(checkpoint)).await?;
                context.batches.fetch_sub(batches, Ordering::Relaxed);
                tracing::info!(index = %checkpoint.index, "wrote a checkpoint to the shared journal");
            }
            Err(error) => {
                tracing::error!(%error, "cannot write a checkpoint; the shared journal grows until one succeeds");
                not_before = shared.clock.monotonic() + RETRY_DELAY;
            }
        }
        if let Err(error) = delete_unused(context, writer).await {
            tracing::warn!(%error, "cannot delete old journal objects; retrying after the next checkpoint");
        }
        for request in requests {
            let _ = request.send(outcome.clone().map(drop));
        }
    }
}

async fn delete_unused(context: &Context, writer: &Writer) -> Result<(), sharedlog::Error> {
    context.folder.sweep_checkpoints(&context.log.manifest(), writer.term()).await?;
    writer.truncate().await?;
    let now = context.handle.shared.clock.unix();
    context.folder.0.sweep(UnixMs(now.0 - TEMPORARY_LIFETIME_MS)).await?;
    Ok(())
}

async fn upload(context: &Context, writer: &Writer) -> Result<Checkpoint, Error> {
    let shared = &context.handle.shared;
    let nonce = shared.entropy.next_u64();
    let dir = shared.config.metastore_dir.join(SENT).join(format!("shared-{nonce:016x}"));
    let uploaded = async {
        let checkpoint = Checkpoint::new(copy_metastore(shared.clone(), dir.clone()).await?, writer.term(), nonce);
        context.folder.upload(&checkpoint, &dir).await?;
        Ok(checkpoint)
    };
    let uploaded: Result<Checkpoint, Error> = Box::pin(uploaded).await;
    if let Ok(Err(error)) = tokio::task::spawn_blocking(move || install::remove_all(&dir)).await {
        tracing::warn!(%error, "cannot remove a local checkpoint; the next start removes it");
    }
    uploaded
}

async fn copy_metastore(shared: Arc<Shared>, dir: PathBuf) -> Result<LogIndex, Error> {
    let copy = move || {
        dir.parent().map_or(Ok(()), master_shared::storage::create_dir)?;
        shared.state.store().flush()?;
        Ok(shared.state.store().checkpoint(&dir)?)
    };
    tokio::task::spawn_blocking(copy).await.unwrap_or(Err(Error::Stopping))
}
