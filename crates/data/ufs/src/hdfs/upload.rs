//! Streams bytes into a temporary HDFS file, and recovers when the client library's writer fails.
//!
//! The library cannot abandon a block, exclude a DataNode or repeat a request for a block. After such a failure, the
//! file is reopened and the bytes that HDFS lacks are sent again, to a pipeline that the NameNode chooses anew.

use super::Hdfs;
use super::fail::is_recoverable;
use super::file::OpenFile;
use super::tail::Tail;
use crate::error::Failure;
use crate::upload::UploadBuffers;
use bytes::Bytes;
use hdfs_native::client::FileStatus;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The number of bytes retained for resending. It covers one chunk and the 203 packets of 64 KiB that the library can
/// hold unacknowledged.
const TAIL_BYTES: u64 = 16 << 20;
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// Number of failures without progress after which the upload fails.
const FAILURES_MAX: u32 = 40;
/// Number of failures without progress after which the replication is lowered. A restart takes milliseconds, while a
/// lease recovery takes seconds.
const RESTARTS_BEFORE_LOWERING: u32 = 12;
const RESUMES_BEFORE_LOWERING: u32 = 3;
const LOWERED_REPLICATION_MIN: u32 = 2;
/// How long one call keeps recovering. It is below the deadline of a write, so that the caller learns the cause.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(110);
/// The pause before the next attempt grows by this duration with each failure.
const BACKOFF_STEP: Duration = Duration::from_millis(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A new lease recovery can preempt the running one, which takes 10 seconds to give up on a stopped DataNode.
const LEASE_RECOVERY_INTERVAL: Duration = Duration::from_secs(16);

/// After an error or a cancelled call, an upload can only be dropped.
pub(super) struct Upload {
    hdfs: Arc<Hdfs>,
    path: String,
    permission: u32,
    file: Option<OpenFile>,
    tail: Tail,
    /// Number of bytes passed to `file` so far.
    sent_bytes: u64,
    /// The greatest length at which the file was reopened, and the failures since it grew.
    recovered_bytes: u64,
    failures: u32,
    /// The replication to restore after the file is closed, if it was lowered.
    replication: Option<u32>,
}

impl Upload {
    pub async fn create(
        hdfs: &Arc<Hdfs>,
        path: &str,
        permission: u32,
        buffers: Option<Arc<dyn UploadBuffers>>,
    ) -> Result<Upload, Failure> {
        Ok(Upload {
            hdfs: hdfs.clone(),
            path: path.to_owned(),
            permission,
            file: Some(hdfs.namenode.create(path, permission, false).await?),
            tail: Tail::new(TAIL_BYTES, buffers),
            sent_bytes: 0,
            recovered_bytes: 0,
            failures: 0,
            replication: None,
        })
    }

    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), Failure> {
        while !bytes.is_empty() {
            let chunk = bytes.split_to(bytes.len().min(CHUNK_BYTES_MAX));
            self.tail.push(chunk.clone()).await;
            self.send_with_recovery(Some(chunk), false).await?;
        }
        Ok(())
    }

    pub async fn close(&mut self) -> Result<(), Failure> {
        self.send_with_recovery(None, true).await?;
        let Some(replication) = self.replication else { return Ok(()) };
        retry(Instant::now() + RECOVERY_TIMEOUT, || self.hdfs.namenode.set_replication(&self.path, replication)).await
    }

    async fn send_with_recovery(&mut self, mut chunk: Option<Bytes>, close: bool) -> Result<(), Failure> {
        let deadline = Instant::now() + RECOVERY_TIMEOUT;
        while let Err(failure) = self.send(chunk.take(), close).await {
            self.failures += 1;
            if !is_recoverable(&failure) || self.failures >= FAILURES_MAX || Instant::now() >= deadline {
                return Err(failure);
            }
            tracing::warn!(path = self.path, ?failure, "an HDFS write failed; reopening the file");
            sleep(BACKOFF_STEP * self.failures).await;
            self.reopen(failure, deadline).await?;
        }
        Ok(())
    }

    /// Sends the bytes that the file lacks. `chunk`, if given, is all of them.
    async fn send(&mut self, mut chunk: Option<Bytes>, close: bool) -> Result<(), Failure> {
        let mut file = self.file.take().expect("an upload is not used after an error");
        while self.sent_bytes < self.tail.end() {
            let bytes = match chunk.take() {
                Some(bytes) => bytes,
                None => self.tail.read(self.sent_bytes).await.map_err(|error| Failure::Internal {
                    words: format!("cannot read the spill file of an HDFS write: {error}"),
                })?,
            };
            self.sent_bytes += u64::try_from(bytes.len()).expect("a usize fits in u64");
            file = file.write(bytes).await?;
        }
        if close {
            return file.close().await;
        }
        self.file = Some(file);
        Ok(())
    }

    /// Opens the file again. Fails with `cause` if the bytes that it lacks are no longer retained.
    async fn reopen(&mut self, cause: Failure, deadline: Instant) -> Result<(), Failure> {
        let before = self.status(deadline).await?;
        // Starting over is faster than a lease recovery, but must not discard complete blocks: they would fail again.
        let has_block = before.blocksize.is_some_and(|block_bytes| length(&before) >= block_bytes);
        let restart = !has_block && self.tail.covers(0);
        let (file, offset) = if restart {
            (retry(deadline, || self.hdfs.namenode.create(&self.path, self.permission, true)).await?, 0)
        } else {
            (self.resume(deadline).await?, length(&self.status(deadline).await?))
        };
        if !self.tail.covers(offset) {
            return Err(cause);
        }
        self.file = Some(file);
        self.sent_bytes = offset;
        if offset > self.recovered_bytes {
            self.recovered_bytes = offset;
            self.failures = 1;
        }

        // With no more DataNodes than replicas, every pipeline includes the dead one.
        if self.failures >= if restart { RESTARTS_BEFORE_LOWERING } else { RESUMES_BEFORE_LOWERING } {
            self.replication = self.replication.or(before.replication.filter(|&count| count > LOWERED_REPLICATION_MIN));
        }
        let Some(replication) = self.replication else { return Ok(()) };
        retry(deadline, || self.hdfs.namenode.set_replication(&self.path, replication - 1)).await
    }

    /// Has the NameNode close the file with the bytes that the surviving replicas share, and opens it for appending.
    async fn resume(&self, deadline: Instant) -> Result<OpenFile, Failure> {
        let namenode = &self.hdfs.namenode;
        let mut next_recovery = Instant::now();
        loop {
            let reopened = async {
                if Instant::now() >= next_recovery {
                    namenode.recover_lease(&self.path).await?;
                    next_recovery = Instant::now() + LEASE_RECOVERY_INTERVAL;
                }
                namenode.append(&self.path).await
            };
            let failure = match reopened.await {
                // The file is still open.
                Err(Failure::AlreadyExists) => Failure::Unreachable {
                    words: "a DataNode failed during the write, and HDFS did not recover the last block in time".into(),
                },
                Err(failure) if is_recoverable(&failure) => failure,
                outcome => return outcome,
            };
            if Instant::now() >= deadline {
                return Err(failure);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn status(&self, deadline: Instant) -> Result<FileStatus, Failure> {
        retry(deadline, || self.hdfs.namenode.status(&self.path)).await?.ok_or(Failure::NotFound)
    }
}

/// Repeats an idempotent request while the NameNode is unavailable.
async fn retry<T, F: Future<Output = Result<T, Failure>>>(
    deadline: Instant,
    request: impl Fn() -> F,
) -> Result<T, Failure> {
    loop {
        match request().await {
            Err(failure) if is_recoverable(&failure) && Instant::now() < deadline => {}
            outcome => return outcome,
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn length(status: &FileStatus) -> u64 {
    u64::try_from(status.length).expect("a length fits 64 bits")
}
