//! Uploads a file that exists only in the cache.
//!
//! A task streams the file's blocks, from this worker or its peers, to the under store, and asks the master for a grant
//! just before the object becomes visible. The master schedules and fences retries.
//!
//! An upload never replaces an object. An existing object with the file's exact content, usually from an attempt whose
//! report was lost, is adopted. Any other object is a conflict, and the master parks the file.

mod sink;

use crate::block_store::{BlockStore, Lease, ReadOutcome};
use crate::budget::BUFFER_BYTES;
use crate::error::WorkerError;
use crate::master_client::MasterLink;
use crate::metrics::Metrics;
use crate::peers::{ChunkStream, Peers, read_with_budget};
use crate::under_store::mounts::{Mounts, parse_key};
use crate::under_store::report::{report_with_retries, roll_back_upload};
use crate::under_store::uploads::Uploads;
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use sink::Sink;
use std::collections::BTreeMap;
use std::iter;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::{Semaphore, watch};
use types::{Attempt, BlockId, ContainerId, Fingerprint, Mode, MountId};
use ufs::{Condition, ObjectVersion, UnderStore, WriteOptions, Writer};

/// A master's request to upload one file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Task {
    pub container: ContainerId,
    pub attempt: Attempt,
    pub mount: MountId,
    pub key: String,
    pub length: u64,
    pub block_bytes: u64,
    /// For each block in order, the `host:port` of the other workers that hold it.
    pub replicas: Vec<Vec<String>>,
    pub owner: String,
    pub group: String,
    pub mode: Mode,
    pub headers: BTreeMap<String, String>,
}

impl Task {
    /// Converts a task from its wire form.
    pub fn from_wire(wire: proto::internal::PersistTask) -> Task {
        Task {
            container: ContainerId(wire.container),
            attempt: Attempt(wire.attempt),
            mount: MountId(wire.mount),
            key: wire.key,
            length: wire.length,
            block_bytes: wire.block_bytes.max(1),
            replicas: wire.blocks.into_iter().map(|location| location.addresses).collect(),
            owner: wire.owner,
            group: wire.group,
            headers: wire.headers.into_iter().collect(),
            mode: Mode::new(u16::try_from(wire.mode & 0o7777).expect("twelve bits fit")),
        }
    }
}

/// The object that holds a task's file.
struct StoredObject {
    fingerprint: Option<Fingerprint>,
    /// It existed before this attempt and may be another writer's, so the attempt must not remove it.
    is_adopted: bool,
}

/// Uploads files, a few at a time.
pub struct Persister {
    store: BlockStore,
    mounts: Arc<Mounts>,
    link: Arc<MasterLink>,
    metrics: Arc<Metrics>,
    peers: Arc<dyn Peers>,
    uploads: Arc<Uploads>,
    slots: Semaphore,
}

impl Persister {
    pub fn new(
        store: BlockStore,
        mounts: Arc<Mounts>,
        link: Arc<MasterLink>,
        metrics: Arc<Metrics>,
        peers: Arc<dyn Peers>,
        uploads: Arc<Uploads>,
        concurrency: usize,
    ) -> Persister {
        Persister { store, mounts, link, metrics, peers, uploads, slots: Semaphore::new(concurrency.max(1)) }
    }

    /// Uploads one file and reports the outcome to the master. Stops without a report when `cancelled` becomes true. A
    /// cancellation before the grant leaves nothing in the store.
    pub async fn run(&self, task: Task, mut cancelled: watch::Receiver<bool>) {
        // An upload that waits for a rate limit must not occupy a slot. The leader bounds the number of such uploads.
        let is_throttled = self.mounts.rates.has_own(task.mount, &types::RateKind::STORE);
        let _slot = if is_throttled { None } else { self.slots.acquire().await.ok() };
        if *cancelled.borrow() {
            return;
        }
        self.metrics.active_persists.inc();
        let outcome = self.upload(&task, &mut cancelled).await;
        self.metrics.active_persists.dec();
        let (container, attempt) = (task.container, task.attempt);
        let reported = match outcome {
            Ok(Some(StoredObject { fingerprint, is_adopted })) => {
                self.metrics.persisted_files.inc();
                let reported = report_with_retries(|| {
                    self.link.end_persist(container, attempt, Ok((fingerprint.clone(), task.length)))
                })
                .await;
                if matches!(reported, Ok(false)) && !is_adopted {
                    self.roll_back(&task, fingerprint.as_ref()).await;
                }
                reported
            }
            Ok(None) => return,
            Err(error) => {
                let reported = report_with_retries(|| self.link.end_persist(container, attempt, Err(&error))).await;
                // Only the master knows whether the file has been renamed or removed, which is no failure.
                if matches!(reported, Ok(false)) {
                    tracing::debug!(%container, %attempt, error = %error.sentence(), "an upload has become obsolete");
                } else {
                    self.metrics.persist_failures.inc();
                    tracing::warn!(%container, %attempt, error = %error.sentence(), "cannot persist a file");
                }
                reported
            }
        };
        if let Err(error) = reported {
            // The attempt is fenced, and the master retries if it gets no report.
            tracing::warn!(%container, %attempt, error = %error.sentence(), "cannot report a persist to the master");
        }
    }

    /// Deletes the uploaded object, because the file was removed, renamed or given to another attempt before the report
    /// arrived.
    async fn roll_back(&self, task: &Task, written: Option<&Fingerprint>) {
        if let (Ok(mounted), Ok(key)) = (self.mounts.get(task.mount).await, parse_key(&task.key)) {
            roll_back_upload(&self.link, mounted.store.as_ref(), task.mount, &key, written).await;
        }
    }

    /// Uploads the file. Returns `None` if the task was cancelled.
    async fn upload(
        &self,
        task: &Task,
        cancelled: &mut watch::Receiver<bool>,
    ) -> Result<Option<StoredObject>, WorkerError> {
        let mounted = self.mounts.get(task.mount).await?;
        Box::pin(self.mounts.check_shared(task.mount, &mounted)).await?;
        let key = parse_key(&task.key)?;
        let text = |value: &str| (!value.is_empty()).then(|| value.to_owned());
        let options = WriteOptions {
            owner: text(&task.owner),
            group: text(&task.group),
            mode: Some(task.mode),
            headers: task.headers.clone(),
            condition: Condition::Absent,
            length_hint: Some(task.length),
            ..self.uploads.options(task.mount)
        };
        let failed = |source| WorkerError::StoreWrite { key: task.key.clone(), source };
        let existing = || async { mounted.store.stat_version(&task.key).await.map_err(failed) };
        // On a retry, the object may exist already, which saves the transfer.
        if task.attempt > Attempt(1)
            && let Some(object) = existing().await?
        {
            return self.adopt(task, mounted.store.as_ref(), object, cancelled).await;
        }
        let mut writer = mounted.store.write(&key, options).await.map_err(failed)?;
        // A rename waits for a granted upload, so as little as possible is left for after the grant.
        let send = async {
            self.copy(task, Sink::Upload(writer.as_mut())).await?;
            writer.send_remaining().await.map_err(failed)
        };
        let copied = tokio::select! {
            biased;
            _ = cancelled.wait_for(|cancelled| *cancelled) => Ok(false),
            sent = send => sent.map(|()| true),
        };
        let granted = match copied {
            // Checked before the grant, because from then on the master treats the object at the key as ours.
            Ok(true) => match existing().await {
                Ok(None) => self.link.grant_persist(task.container, task.attempt).await,
                Ok(Some(object)) => {
                    abort_upload(writer.as_mut(), task).await;
                    return self.adopt(task, mounted.store.as_ref(), object, cancelled).await;
                }
                Err(error) => Err(error),
            },
            Ok(false) => {
                abort_upload(writer.as_mut(), task).await;
                return Ok(None);
            }
            Err(error) => Err(error),
        };
        if let Err(error) = granted {
            abort_upload(writer.as_mut(), task).await;
            return Err(error);
        }
        let finished = tokio::select! {
            biased;
            finished = writer.finish() => finished,
            // The master gave the file to another attempt. Dropping the future aborts the upload.
            _ = cancelled.wait_for(|cancelled| *cancelled) => return Ok(None),
        };
        let object = finished.map_err(failed)?;
        if object.length != task.length {
            return Err(WorkerError::Bug(format!(
                "the under store has {} bytes at {}, the file has {}",
                object.length, task.key, task.length
            )));
        }
        Ok(Some(StoredObject { fingerprint: object.fingerprint, is_adopted: false }))
    }

    /// Accepts an existing object as the persisted file. Returns `None` if the task was cancelled, and fails with
    /// `PersistConflict` if the content differs.
    async fn adopt(
        &self,
        task: &Task,
        store: &dyn UnderStore,
        object: ObjectVersion,
        cancelled: &mut watch::Receiver<bool>,
    ) -> Result<Option<StoredObject>, WorkerError> {
        if object.length != task.length {
            return Err(WorkerError::PersistConflict);
        }
        let read = store.read(&parse_key(&task.key)?, 0..task.length, object.fingerprint.as_ref()).await;
        let content = read.map_err(|source| WorkerError::StoreWrite { key: task.key.clone(), source })?;
        tokio::select! {
            biased;
            _ = cancelled.wait_for(|cancelled| *cancelled) => return Ok(None),
            compared = self.copy(task, Sink::Compare { content, buffered: Bytes::new() }) => compared?,
        }
        self.link.grant_persist(task.container, task.attempt).await?;
        Ok(Some(StoredObject { fingerprint: object.fingerprint, is_adopted: true }))
    }

    async fn copy(&self, task: &Task, mut sink: Sink<'_>) -> Result<(), WorkerError> {
        let blocks = task.length.div_ceil(task.block_bytes);
        for index in 0..blocks {
            let block = task.container.block(index).ok_or_else(|| {
                WorkerError::Bug(format!(
                    "{} cannot have {blocks} blocks of {} bytes",
                    task.container, task.block_bytes
                ))
            })?;
            let length = task.block_bytes.min(task.length - index * task.block_bytes);
            let peers = usize::try_from(index).ok().and_then(|index| task.replicas.get(index));
            self.copy_block(task, block, length, peers.map_or(&[], Vec::as_slice), &mut sink).await?;
        }
        Ok(())
    }

    /// Copies one block, from the local replica and then from `peers`. If a replica fails, the next one continues at
    /// the same offset. Repeats for as long as a round makes progress.
    async fn copy_block(
        &self,
        task: &Task,
        block: BlockId,
        length: u64,
        peers: &[String],
        sink: &mut Sink<'_>,
    ) -> Result<(), WorkerError> {
        let mut copied = 0;
        loop {
            let copied_before = copied;
            let mut failure = WorkerError::NotHere { block };
            for peer in iter::once(None).chain(peers.iter().map(Some)) {
                let source_error = match self.read(task, block, copied..length, peer).await {
                    Ok(source) => transfer(task, source, sink, &mut copied, length).await?,
                    Err(error) => Some(error),
                };
                if copied == length {
                    return Ok(());
                }
                // A missing replica is not a failure, and is the least informative error.
                let Some(error) = source_error.filter(|error| !matches!(error, WorkerError::NotHere { .. })) else {
                    continue;
                };
                let from = peer.map_or("here", String::as_str);
                tracing::warn!(%block, from, copied, error = %error.sentence(), "cannot continue reading this replica of the block");
                if matches!(failure, WorkerError::NotHere { .. }) {
                    failure = error;
                }
            }
            if copied == copied_before {
                return Err(failure);
            }
        }
    }

    /// Streams part of a block from `peer`, or from this worker if it is `None`. The data holds its part of the memory
    /// budget.
    async fn read(
        &self,
        task: &Task,
        block: BlockId,
        range: Range<u64>,
        peer: Option<&String>,
    ) -> Result<ChunkStream, WorkerError> {
        let Some(address) = peer else { return self.read_local(block, range).await };
        // Read as the owner, who has permission to read the file.
        read_with_budget(self.store.budget(), self.peers.as_ref(), address, &task.owner, block, range).await
    }

    /// Streams part of a local block. Fails with `NotHere` unless the whole block is cached.
    async fn read_local(&self, block: BlockId, range: Range<u64>) -> Result<ChunkStream, WorkerError> {
        let lease = self.store.lease(block).await?;
        let lease = lease.filter(|lease| lease.is_whole() && lease.length() >= range.end);
        let lease = lease.ok_or(WorkerError::NotHere { block })?;
        let read = move |(lease, offset): (Lease, u64)| async move {
            if offset == range.end {
                return Ok(None);
            }
            // The previous replica may have failed at any offset. Align the end, so that the enclosing pieces fit in
            // one buffer.
            let end = ((offset / BUFFER_BYTES + 1) * BUFFER_BYTES).min(range.end);
            match lease.read(offset..end).await? {
                ReadOutcome::Bytes(bytes) => Ok(Some((bytes, (lease, end)))),
                ReadOutcome::Missing { .. } => Err(WorkerError::Damaged { block, offset }),
            }
        };
        Ok(stream::try_unfold((lease, range.start), read).boxed())
    }
}

/// Copies `source` to `sink` until `copied` reaches `length`. Returns the source's error if it failed, and fails if the
/// sink does.
async fn transfer(
    task: &Task,
    mut source: ChunkStream,
    sink: &mut Sink<'_>,
    copied: &mut u64,
    length: u64,
) -> Result<Option<WorkerError>, WorkerError> {
    while *copied < length {
        let data = match source.next().await {
            Some(Ok(data)) => data,
            Some(Err(error)) => return Ok(Some(error)),
            None => break,
        };
        *copied += length_of(&data);
        assert!(*copied <= length, "a source returns at most the requested length");
        sink.put(&task.key, data).await?;
    }
    Ok(None)
}

fn length_of(data: &Bytes) -> u64 {
    u64::try_from(data.len()).expect("a message is small")
}

async fn abort_upload(writer: &mut dyn Writer, task: &Task) {
    if let Err(error) = writer.abort().await {
        tracing::warn!(key = task.key, %error, "cannot abort an unfinished upload; a later cleanup retries");
    }
}
