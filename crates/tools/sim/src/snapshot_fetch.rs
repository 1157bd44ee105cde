//! Runs the real snapshot transfer between masters over the simulated network.

use crate::master_dirs::MasterDirs;
use journal::MemberId;
use master::harness::{Download, Snapshot, Source};
use parking_lot::Mutex;
use proto::internal::{CheckpointResponse, FetchPiece};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The metastore type of all simulated masters.
pub const METASTORE_TYPE: &str = "HEAP";

/// An operation that a snapshot download waits for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FetchRequest {
    Checkpoint { have: String },
    Piece { id: String, name: String, offset: u64 },
    Sleep(Duration),
}

/// The response to a [`FetchRequest`].
#[derive(Clone, PartialEq, Debug)]
pub enum FetchResponse {
    Checkpoint(CheckpointResponse),
    Piece(FetchPiece),
    Slept,
}

/// A response, or an error message.
pub type FetchResult = Result<FetchResponse, String>;

/// Passes requests from the download to the simulator, and responses back.
#[derive(Default)]
struct Mailbox {
    request: Option<FetchRequest>,
    /// Sequence number of the latest request.
    request_id: u64,
    response: Option<FetchResult>,
}

struct SimSource(Arc<Mutex<Mailbox>>);

impl SimSource {
    fn call(&self, request: FetchRequest) -> impl Future<Output = FetchResult> + Send + use<> {
        let mailbox = self.0.clone();
        {
            let mut mailbox = mailbox.lock();
            mailbox.request_id += 1;
            (mailbox.request, mailbox.response) = (Some(request), None);
        }
        poll_fn(move |_| mailbox.lock().response.take().map_or(Poll::Pending, Poll::Ready))
    }
}

impl Source for SimSource {
    async fn checkpoint(&mut self, have: &str) -> Result<CheckpointResponse, String> {
        match self.call(FetchRequest::Checkpoint { have: have.to_owned() }).await? {
            FetchResponse::Checkpoint(response) => Ok(response),
            other => unreachable!("expected a checkpoint, got {other:?}"),
        }
    }

    async fn piece(&mut self, id: &str, name: &str, offset: u64) -> Result<FetchPiece, String> {
        match self.call(FetchRequest::Piece { id: id.to_owned(), name: name.to_owned(), offset }).await? {
            FetchResponse::Piece(piece) => Ok(piece),
            other => unreachable!("expected a piece, got {other:?}"),
        }
    }

    async fn rest(&mut self, time: Duration) {
        // A sleep cannot fail.
        let _ = self.call(FetchRequest::Sleep(time)).await;
    }
}

/// A snapshot download in progress.
pub struct SnapshotFetch {
    pub from: MemberId,
    download: Pin<Box<dyn Future<Output = Result<Snapshot, String>> + Send>>,
    mailbox: Arc<Mutex<Mailbox>>,
}

/// The result of polling a download.
pub enum FetchStep {
    Request { request_id: u64, request: FetchRequest },
    Pending,
    Finished(Result<Snapshot, String>),
}

impl SnapshotFetch {
    /// Starts to download the snapshot of the member `from` into `dirs`.
    pub fn begin(from: MemberId, dirs: &MasterDirs) -> SnapshotFetch {
        let mailbox: Arc<Mutex<Mailbox>> = Arc::default();
        let download = Download::new(SimSource(mailbox.clone()), dirs.staging(), METASTORE_TYPE);
        SnapshotFetch { from, download: Box::pin(download.run()), mailbox }
    }

    /// Polls the download until it blocks or finishes.
    pub fn step(&mut self) -> FetchStep {
        if let Poll::Ready(outcome) = self.download.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return FetchStep::Finished(outcome);
        }
        let mut mailbox = self.mailbox.lock();
        let request_id = mailbox.request_id;
        mailbox.request.take().map_or(FetchStep::Pending, |request| FetchStep::Request { request_id, request })
    }

    /// Delivers the response to a request. Duplicates and responses to earlier requests are ignored.
    pub fn deliver(&self, request_id: u64, response: FetchResult) {
        let mut mailbox = self.mailbox.lock();
        if mailbox.request_id == request_id && mailbox.request.is_none() && mailbox.response.is_none() {
            mailbox.response = Some(response);
        }
    }
}
