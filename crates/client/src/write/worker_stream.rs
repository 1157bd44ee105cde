//! A write stream to one worker, and the choice of a replacement if that worker rejects it.
//!
//! It detects hung workers and records failures for later writes. Data is never sent twice.

use crate::cluster::link;
use crate::cluster::silence::StoreTraffic;
use crate::cluster::workers::{PROBE_TIMEOUT, Workers};
use crate::transport::{Chunk, Flush, WriteStream, WriteTarget};
use crate::{Error, FileSystem, Result, WorkerStatus};
use futures::future::join_all;
use std::pin::pin;
use std::time::Duration;
use tonic::Status;
use types::ErrorKind;

/// Number of additional workers that a write tries if the first ones refuse.
pub(super) const SPARE_WORKERS: usize = 2;
/// How long a stalled worker may take to respond to a probe if no other worker can take over the write.
const LAST_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// When the client learns whether a worker accepts a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Admission {
    /// The client waits one round trip before it sends data, because it could not send that data again.
    BeforeData,
    /// The client does not wait, because it holds all of the data until the commit and can send it elsewhere.
    AtCommit,
}

/// An open write on one worker. The worker discards the data if this is dropped unfinished.
pub(super) struct WorkerStream {
    fs: FileSystem,
    /// The file and block, for error messages.
    subject: String,
    worker: WorkerStatus,
    stream: WriteStream,
    /// A block write involves no under store, so its failures are the worker's own.
    traffic: StoreTraffic,
    /// How long the worker may take to respond to a probe while the stream is stalled.
    probe_timeout: Duration,
}

/// Opens `target` on the first `count` of `workers` that accept it. Returns the streams, which may be fewer, and the
/// last failure.
///
/// An upload that the under store rejects is not retried through another worker. Cost: a few seconds per hung worker.
pub(super) async fn open(
    fs: &FileSystem,
    subject: &str,
    workers: impl IntoIterator<Item = WorkerStatus>,
    count: usize,
    target: &WriteTarget,
    admission: Admission,
) -> (Vec<WorkerStream>, Option<Error>) {
    let mut untried = workers.into_iter().take(count + SPARE_WORKERS).peekable();
    let mut opened = Vec::with_capacity(count);
    let mut failure = None;
    while opened.len() < count && untried.peek().is_some() {
        let next: Vec<WorkerStatus> = untried.by_ref().take(count - opened.len()).collect();
        let probe_timeout = if untried.peek().is_some() { PROBE_TIMEOUT } else { LAST_PROBE_TIMEOUT };
        let attempts =
            next.iter().map(|worker| WorkerStream::open(fs, subject, worker, target, admission, probe_timeout));
        for (outcome, worker) in join_all(attempts).await.into_iter().zip(&next) {
            let error = match outcome {
                Ok(stream) => {
                    opened.push(stream);
                    continue;
                }
                Err(error) => error,
            };
            // Unavailable is ambiguous: a worker that reaches no master reports it, as does an unreachable store.
            let is_worker_fault = error.kind() == ErrorKind::Unavailable || fs.shared.workers.is_avoided(worker.worker);
            if !is_worker_fault && matches!(target, WriteTarget::Upload(_)) {
                return (opened, Some(error));
            }
            failure = Some(error);
        }
    }
    if opened.is_empty() {
        fs.shared.workers.expire_list();
    }
    (opened, failure)
}

impl WorkerStream {
    async fn open(
        fs: &FileSystem,
        subject: &str,
        worker: &WorkerStatus,
        target: &WriteTarget,
        admission: Admission,
        probe_timeout: Duration,
    ) -> Result<WorkerStream> {
        let workers = &fs.shared.workers;
        let connected = workers.unless_hung(worker, probe_timeout, pin!(connect(fs, worker, target))).await;
        let stream = connected.map_err(|status| Error::Worker {
            verb: "write",
            subject: subject.to_owned(),
            address: link::address(&worker.host, worker.port),
            why: status.message().to_owned(),
        })?;
        let traffic = match target {
            WriteTarget::Block { .. } => StoreTraffic::None,
            WriteTarget::Upload(upload) => StoreTraffic::Upload { mount_id: upload.mount_id },
        };
        let fs = fs.clone();
        let subject = subject.to_owned();
        let worker = worker.clone();
        let mut opened = WorkerStream { fs, subject, worker, stream, traffic, probe_timeout };
        if admission == Admission::BeforeData {
            opened.flush(Flush::Received).await?;
            opened.probe_timeout = LAST_PROBE_TIMEOUT;
        }
        Ok(opened)
    }

    pub(super) fn worker(&self) -> &WorkerStatus {
        &self.worker
    }

    /// See [`WriteStream::cache_next_block`].
    pub(super) fn cache_next_block(&mut self) -> bool {
        self.stream.cache_next_block()
    }

    /// Sends `chunk`, and waits while the worker is behind.
    pub(super) async fn send(&mut self, chunk: Chunk<'_>) -> Result<()> {
        let workers = &self.fs.shared.workers;
        let outcome =
            watch(workers, &self.worker, self.traffic, self.probe_timeout, pin!(self.stream.send(chunk))).await;
        outcome.map_err(|status| self.record_failure("write", &status))
    }

    /// Waits until the worker has received everything sent.
    pub(super) async fn flush(&mut self, flush: Flush) -> Result<()> {
        let workers = &self.fs.shared.workers;
        let outcome =
            watch(workers, &self.worker, self.traffic, self.probe_timeout, pin!(self.stream.flush(flush))).await;
        outcome.map_err(|status| self.record_failure("write", &status))
    }

    /// Commits the write.
    pub(super) async fn finish(&mut self) -> Result<()> {
        let workers = &self.fs.shared.workers;
        let outcome = watch(workers, &self.worker, self.traffic, self.probe_timeout, pin!(self.stream.finish())).await;
        outcome.map_err(|status| self.record_failure("close", &status))
    }

    fn record_failure(&self, verb: &'static str, status: &Status) -> Error {
        let workers = &self.fs.shared.workers;
        workers.record_failure(&self.worker, self.stream.connection(), status);
        let is_block = matches!(self.traffic, StoreTraffic::None);
        if is_block && link::kind_of(status) == ErrorKind::Unavailable && rpc::is_server_response(status) {
            workers.avoid(&self.worker, status);
        }
        Error::refused_by(&self.worker, verb, self.subject.as_str(), status)
    }
}

/// Runs one step of a write, unless the worker hangs, or it and its under store stay silent.
async fn watch(
    workers: &Workers,
    worker: &WorkerStatus,
    traffic: StoreTraffic,
    probe_timeout: Duration,
    step: impl Future<Output = std::result::Result<(), Status>>,
) -> std::result::Result<(), Status> {
    workers.unless_hung(worker, probe_timeout, pin!(workers.unless_silent(worker, traffic, step))).await
}

/// Opens a native stream if the worker supports native writes, and a gRPC stream otherwise.
async fn connect(
    fs: &FileSystem,
    worker: &WorkerStatus,
    target: &WriteTarget,
) -> std::result::Result<WriteStream, Status> {
    let workers = &fs.shared.workers;
    if let Some(pooled) = workers.native_write_connection(worker).await? {
        return Ok(WriteStream::native(pooled, target));
    }
    Ok(WriteStream::grpc(workers.grpc_connection(worker).await?, target.clone()))
}
