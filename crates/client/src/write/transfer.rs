//! A stream of `WorkerAdmin.Transfer`, by which a worker has an object store take a part, complete an upload or copy.
//!
//! The store may need minutes for a step, so steps have no timeout. A worker that hangs is detected by probes.

use super::checksum;
use crate::cluster::link::{self, Service};
use crate::{Error, FileSystem, Result, WorkerStatus};
use bytes::Bytes;
use proto::admin::transfer_request::Step;
use proto::admin::worker_admin_client::WorkerAdminClient;
use proto::admin::{FinishTransfer, OpenTransfer, TransferData, TransferRequest, TransferResponse};
use rpc::Connection;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use types::{BlockId, ErrorKind, WorkerId};

/// Requests that may await their response. All transfers to a worker share one connection, whose flow-control window
/// a stream must not fill while its store is slow.
const UNANSWERED_MAX: usize = 4;
/// The workers that are tried if others are unavailable or run an earlier release.
const WORKERS_MAX: usize = 16;
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// A call whose `open` step the worker has accepted.
struct Opened {
    requests: mpsc::Sender<TransferRequest>,
    responses: Streaming<TransferResponse>,
    may_omit_md5: bool,
}

/// An open transfer. Dropping it before [`Transfer::finish`] changes no object.
pub(crate) struct Transfer {
    fs: FileSystem,
    subject: String,
    worker: WorkerStatus,
    connection: Arc<Connection>,
    requests: mpsc::Sender<TransferRequest>,
    responses: Streaming<TransferResponse>,
    unanswered: usize,
    /// The worker finishes this part without being told its MD5.
    pub may_omit_md5: bool,
    /// Dropped when the worker has ended the stream.
    ended: Option<oneshot::Sender<()>>,
}

impl Transfer {
    /// Opens a transfer at the first worker that accepts it, in the order in which the ring places `affinity`.
    ///
    /// Errors: `Unimplemented` if the store cannot do the work, or if no worker supports transfers.
    pub async fn open(fs: &FileSystem, subject: &str, affinity: BlockId, open: OpenTransfer) -> Result<Transfer> {
        let workers = &fs.shared.workers;
        let live = workers.live(&fs.shared.master, "write", subject).await?;
        let open = OpenTransfer { zone: workers.zone().unwrap_or_default().to_owned(), ..open };
        let mut candidates = live.targets(affinity, WORKERS_MAX, |_| true);
        // The ring returns only one worker of each host.
        let placed: Vec<WorkerId> = candidates.iter().map(|worker| worker.worker).collect();
        let others = live.members.iter().filter(|worker| !placed.contains(&worker.worker));
        candidates.extend(others.take(WORKERS_MAX - placed.len()).cloned());
        candidates.sort_by_key(|worker| workers.is_avoided(worker.worker));
        let mut failure: Option<Error> = None;
        for worker in &candidates {
            let refused = |status| Error::refused_by(worker, "write", subject, &status);
            match Transfer::open_at(fs, subject, worker, &open).await.map_err(refused) {
                Ok(Some(transfer)) => return Ok(transfer),
                Ok(None) => {
                    let status =
                        rpc::status(ErrorKind::Unimplemented, "it runs a release without transfers; upgrade it");
                    failure.get_or_insert_with(|| refused(status));
                }
                Err(error) if error.kind() == ErrorKind::Unavailable && !error.is_stale() => failure = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(failure.unwrap_or_else(|| Error::NoWorker { verb: "write", subject: subject.to_owned() }))
    }

    /// Returns `None` if the worker runs an earlier release.
    async fn open_at(
        fs: &FileSystem,
        subject: &str,
        worker: &WorkerStatus,
        open: &OpenTransfer,
    ) -> std::result::Result<Option<Transfer>, Status> {
        let workers = &fs.shared.workers;
        // The pooled connection may date from before a restart of the worker.
        let mut may_reconnect = true;
        loop {
            let connection = workers.grpc_connection(worker).await?;
            let opened = workers.unless_hung(worker, PROBE_TIMEOUT, Box::pin(start(connection.service(), open))).await;
            match opened {
                Ok(streams) => {
                    let fs = fs.clone();
                    let subject = subject.to_owned();
                    let worker = worker.clone();
                    return Ok(streams.map(|Opened { requests, responses, may_omit_md5 }| Transfer {
                        fs,
                        subject,
                        worker,
                        connection,
                        requests,
                        responses,
                        unanswered: 0,
                        may_omit_md5,
                        ended: None,
                    }));
                }
                Err(status) if is_broken(&status) && std::mem::take(&mut may_reconnect) => {
                    workers.discard_connection(&connection);
                }
                Err(status) => {
                    workers.record_failure(worker, Some(&connection), &status);
                    return Err(status);
                }
            }
        }
    }

    pub fn worker(&self) -> WorkerId {
        self.worker.worker
    }

    /// Returns a channel that closes when the worker has ended the stream, or when this is dropped unfinished.
    pub fn watch_end(&mut self) -> oneshot::Receiver<()> {
        let (ended, receiver) = oneshot::channel();
        self.ended = Some(ended);
        receiver
    }

    /// Sends the next chunk of a part, and waits while the worker is behind. Returns `crc32c` extended by the chunk.
    pub async fn send(&mut self, data: Bytes, crc32c: u32) -> Result<u32> {
        let crcs = checksum::of_pieces(&data);
        let crc32c = checksum::append(crc32c, &crcs, data.len());
        self.request(Step::Data(TransferData { data, crcs }), UNANSWERED_MAX - 1).await?;
        Ok(crc32c)
    }

    /// Completes the transfer, and returns the response, which describes a part.
    pub async fn finish(mut self, md5: Bytes) -> Result<TransferResponse> {
        let response = self.request(Step::Finish(FinishTransfer { md5 }), 0).await?;
        if let Some(ended) = self.ended.take() {
            tokio::spawn(async move {
                self.next_response().await.ok();
                drop(ended);
            });
        }
        Ok(response)
    }

    /// Sends a request, and waits until at most `unanswered` lack a response. Returns the last response that it read.
    async fn request(&mut self, step: Step, unanswered: usize) -> Result<TransferResponse> {
        // The channel has space for all unanswered requests. If the stream has ended, the responses have the cause.
        let is_sent = self.requests.send(TransferRequest { step: Some(step) }).await.is_ok();
        self.unanswered += 1;
        let mut response = TransferResponse::default();
        while self.unanswered > if is_sent { unanswered } else { 0 } {
            response = self.next_response().await.map_err(|status| {
                self.fs.shared.workers.record_failure(&self.worker, Some(&self.connection), &status);
                Error::refused_by(&self.worker, "write", self.subject.as_str(), &status)
            })?;
            self.unanswered -= 1;
        }
        Ok(response)
    }

    async fn next_response(&mut self) -> std::result::Result<TransferResponse, Status> {
        self.fs.shared.workers.unless_hung(&self.worker, PROBE_TIMEOUT, Box::pin(next(&mut self.responses))).await
    }
}

fn is_broken(status: &Status) -> bool {
    link::requires_reconnect(link::kind_of(status)) && !rpc::is_server_response(status)
}

/// Sends the `open` step and waits for its response. Returns `None` if the worker lacks the call.
async fn start(service: Service, open: &OpenTransfer) -> std::result::Result<Option<Opened>, Status> {
    let (requests, queued) = mpsc::channel(UNANSWERED_MAX);
    requests.try_send(TransferRequest { step: Some(Step::Open(open.clone())) }).expect("the channel is empty");
    let mut responses = match WorkerAdminClient::new(service).transfer(ReceiverStream::new(queued)).await {
        Err(status) if link::kind_of(&status) == ErrorKind::Unimplemented => return Ok(None),
        response => response?.into_inner(),
    };
    let may_omit_md5 = next(&mut responses).await?.may_omit_md5;
    Ok(Some(Opened { requests, responses, may_omit_md5 }))
}

async fn next(responses: &mut Streaming<TransferResponse>) -> std::result::Result<TransferResponse, Status> {
    let ended = || rpc::transport_error(ErrorKind::Unavailable, "the worker ended the transfer early");
    responses.message().await?.ok_or_else(ended)
}
