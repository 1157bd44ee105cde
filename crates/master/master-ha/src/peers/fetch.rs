//! Downloads another master's checkpoint into `incoming` under the metastore directory.
//!
//! One download runs at a time, from a [`Source`] to a [`SnapshotSink`], and resumes after errors within the same
//! process. A snapshot is complete only when every file has its expected length and is synced.

use super::SESSION_HEADER;
use super::sender::{PeerConnection, Route, connect_dedicated};
use crate::install::{INCOMING, Snapshot};
use journal::SnapshotOffer;
use parking_lot::Mutex;
use proto::internal::{CheckpointRequest, CheckpointResponse, FetchPiece, FetchRequest};
use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::fs::{self, File, OpenOptions};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;
use tonic::metadata::MetadataValue;
use tonic::{Request, Streaming};
use types::{LogIndex, Term};

/// Maximum number of consecutive attempts without progress. Afterwards, the next offer selects the source.
const MAX_ATTEMPTS: u32 = 5;
/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// An attempt fails if the source sends no data for this long.
const PIECE_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for creating a checkpoint, which may need a flush first.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(600);

/// Announces a completely downloaded snapshot.
pub type SnapshotSender = watch::Sender<Option<Snapshot>>;

pub struct SnapshotFetcher {
    dir: PathBuf,
    store: &'static str,
    fetched: SnapshotSender,
    applied: Arc<dyn Fn() -> LogIndex + Send + Sync>,
    running: Arc<Mutex<bool>>,
}

impl SnapshotFetcher {
    /// Creates a fetcher. `applied` returns this member's current applied index.
    pub fn new(
        metastore_dir: PathBuf,
        store: &'static str,
        fetched: SnapshotSender,
        applied: impl Fn() -> LogIndex + Send + Sync + 'static,
    ) -> SnapshotFetcher {
        let (dir, applied) = (metastore_dir.join(INCOMING), Arc::new(applied));
        SnapshotFetcher { dir, store, fetched, applied, running: Arc::default() }
    }

    /// Starts a download, unless one is running or has already completed.
    pub fn begin(&self, route: Route, offer: SnapshotOffer, runtime: &tokio::runtime::Handle) {
        let mut running = self.running.lock();
        if *running || self.fetched.borrow().is_some() {
            return;
        }
        *running = true;
        tracing::warn!(from = %offer.from, mark = %offer.mark.index, "this master is too far behind to catch up from the log; fetching a snapshot");
        let (dir, store, fetched, running) = (self.dir.clone(), self.store, self.fetched.clone(), self.running.clone());
        let applied = self.applied.clone();
        // The task ends with its runtime, which `Peers` shuts down.
        runtime.spawn(async move {
            let source = Peer { route, connection: None, stream: None };
            match Download::new(source, DirectorySink { dir, file: None }, store).run().await {
                Ok(snapshot) if snapshot.index <= applied() => {
                    tracing::info!(index = %snapshot.index, "the snapshot is no longer needed: caught up from the log");
                }
                Ok(snapshot) => {
                    tracing::info!(index = %snapshot.index, files = snapshot.files.len(), "snapshot fetched");
                    fetched.send_replace(Some(snapshot));
                }
                Err(why) => tracing::warn!(%why, "cannot fetch the snapshot; the leader will offer it again"),
            }
            *running.lock() = false;
        });
    }
}

/// The source of a snapshot. A failed call may be retried after [`Source::rest`].
pub trait Source: Send {
    /// Returns the source's checkpoint `known_id` if it still exists, and otherwise a new one. The error is a readable
    /// message.
    fn checkpoint(&mut self, known_id: &str) -> impl Future<Output = Result<CheckpointResponse, String>> + Send;
    /// Returns at least one byte of a file of checkpoint `id`, starting at `offset`. The error is a readable message.
    fn piece(&mut self, id: &str, name: &str, offset: u64) -> impl Future<Output = Result<FetchPiece, String>> + Send;
    /// Drops the failed connection and waits for `delay`.
    fn rest(&mut self, delay: Duration) -> impl Future<Output = ()> + Send;
}

/// The destination of a downloaded snapshot. All errors are disk errors.
pub trait SnapshotSink: Send {
    /// Removes all downloaded files.
    fn clear(&mut self) -> impl Future<Output = io::Result<()>> + Send;
    /// Opens or creates a file for appending, and returns its current length in bytes.
    fn open(&mut self, name: &str) -> impl Future<Output = io::Result<u64>> + Send;
    /// Appends to the most recently opened file.
    fn append(&mut self, bytes: &[u8]) -> impl Future<Output = io::Result<()>> + Send;
    /// Makes the most recently opened file durable.
    fn sync(&mut self) -> impl Future<Output = io::Result<()>> + Send;
    /// Makes the names of all files durable.
    fn settle(&mut self) -> impl Future<Output = io::Result<()>> + Send;
}

/// The download of one snapshot.
pub struct Download<S, A> {
    source: S,
    sink: A,
    /// The local metastore type. A snapshot of another type is unusable.
    store: &'static str,
    /// Number of bytes received in all attempts.
    received_bytes: u64,
}

impl<S: Source, A: SnapshotSink> Download<S, A> {
    /// Creates a download. `store` is this master's metastore type, spelled as the source reports it.
    pub fn new(source: S, sink: A, store: &'static str) -> Download<S, A> {
        Download { source, sink, store, received_bytes: 0 }
    }

    /// Downloads every file, resuming after interruptions, and returns once all files are complete and durable. Returns
    /// the last error after [`MAX_ATTEMPTS`] consecutive attempts without progress.
    pub async fn run(mut self) -> Result<Snapshot, String> {
        let mut checkpoint: Option<CheckpointResponse> = None;
        let (mut attempts, mut bytes_before) = (0, 0);
        loop {
            let why = match self.attempt(&mut checkpoint).await {
                Ok(snapshot) => return Ok(snapshot),
                Err(why) => why,
            };
            attempts = if self.received_bytes > bytes_before { 1 } else { attempts + 1 };
            bytes_before = self.received_bytes;
            if attempts >= MAX_ATTEMPTS {
                return Err(why);
            }
            tracing::warn!(%why, bytes = self.received_bytes, "snapshot download interrupted; resuming");
            self.source.rest(RETRY_DELAY).await;
        }
    }

    async fn attempt(&mut self, checkpoint: &mut Option<CheckpointResponse>) -> Result<Snapshot, String> {
        let known_id = checkpoint.as_ref().map(|checkpoint| checkpoint.id.clone()).unwrap_or_default();
        let response = self.source.checkpoint(&known_id).await?;
        if response.store != self.store {
            return Err(format!(
                "the other master uses metastore {}, but this one uses {}; goosefs.master.metastore must be the same",
                response.store, self.store
            ));
        }
        if let Some(invalid) = response.files.iter().find(|file| !is_safe_file_name(&file.name)) {
            return Err(format!("{:?} is not a valid metastore file name", invalid.name));
        }
        if response.id != known_id {
            self.sink.clear().await.map_err(|error| write_error("the downloaded snapshot", &error))?;
        }
        *checkpoint = Some(response.clone());
        for file in &response.files {
            self.download_file(&response.id, &file.name, file.length).await?;
        }
        self.sink.settle().await.map_err(|error| write_error("the downloaded snapshot", &error))?;
        Ok(Snapshot {
            index: LogIndex(response.index),
            term: Term(response.term),
            files: response.files.into_iter().map(|file| (file.name, file.length)).collect(),
        })
    }

    /// Downloads the rest of one file.
    async fn download_file(&mut self, id: &str, name: &str, length: u64) -> Result<(), String> {
        let failed = |error: io::Error| write_error(name, &error);
        let mut offset = self.sink.open(name).await.map_err(failed)?;
        while offset < length {
            let piece = self.source.piece(id, name, offset).await?;
            if crc32c::crc32c(&piece.data) != piece.crc32c {
                return Err(format!("{name} was damaged in transit at byte {offset}"));
            }
            self.sink.append(&piece.data).await.map_err(failed)?;
            let bytes = u64::try_from(piece.data.len()).expect("a piece's length fits in u64");
            offset += bytes;
            self.received_bytes += bytes;
        }
        if offset != length {
            return Err(format!("{name} has {offset} bytes instead of {length}"));
        }
        self.sink.sync().await.map_err(failed)
    }
}

fn write_error(name: &str, error: &io::Error) -> String {
    format!("cannot write {name}: {error}; {}", types::remedy(error))
}

/// Another master, reached on its peer port.
struct Peer {
    route: Route,
    connection: Option<PeerConnection>,
    /// The stream of the current file, with the request that its next piece would answer.
    stream: Option<(FetchRequest, Streaming<FetchPiece>)>,
}

impl Peer {
    /// Returns the connection, and opens it if necessary.
    async fn connection(&mut self) -> Result<&mut PeerConnection, String> {
        if self.connection.is_none() {
            // A dedicated connection keeps the transfer from delaying other messages at the source.
            self.connection = Some(connect_dedicated(&self.route).await?);
        }
        Ok(self.connection.as_mut().expect("the connection was just opened"))
    }
}

impl Source for Peer {
    async fn checkpoint(&mut self, known_id: &str) -> Result<CheckpointResponse, String> {
        let connection = self.connection().await?;
        let request = connection.request(CheckpointRequest { have: known_id.to_owned() });
        let response = tokio::time::timeout(CHECKPOINT_TIMEOUT, connection.client.checkpoint(request)).await;
        let response = response.map_err(|_| "the other master created no checkpoint within ten minutes".to_owned())?;
        Ok(response.map_err(|status| status.message().to_owned())?.into_inner())
    }

    async fn piece(&mut self, id: &str, name: &str, offset: u64) -> Result<FetchPiece, String> {
        let piece_request = FetchRequest { id: id.to_owned(), name: name.to_owned(), offset };
        let mut stream = match self.stream.take() {
            Some((next, pieces)) if next == piece_request => pieces,
            Some(_) | None => {
                let connection = self.connection().await?;
                let request = connection.request(piece_request);
                connection.client.fetch(request).await.map_err(|status| status.message().to_owned())?.into_inner()
            }
        };
        let piece = tokio::time::timeout(PIECE_TIMEOUT, stream.message()).await;
        let piece = piece.map_err(|_| format!("received no data of {name} for {PIECE_TIMEOUT:?}"))?;
        let piece = piece.map_err(|status| status.message().to_owned())?;
        let piece =
            piece.filter(|piece| !piece.data.is_empty()).ok_or_else(|| format!("{name} ended at byte {offset}"))?;
        let offset = offset + u64::try_from(piece.data.len()).expect("a piece's length fits in u64");
        self.stream = Some((FetchRequest { id: id.to_owned(), name: name.to_owned(), offset }, stream));
        Ok(piece)
    }

    async fn rest(&mut self, delay: Duration) {
        (self.connection, self.stream) = (None, None);
        tokio::time::sleep(delay).await;
    }
}

/// The download directory, and its most recently opened file.
struct DirectorySink {
    dir: PathBuf,
    file: Option<File>,
}

impl DirectorySink {
    fn file(&mut self) -> &mut File {
        self.file.as_mut().expect("a file was opened")
    }
}

impl SnapshotSink for DirectorySink {
    async fn clear(&mut self) -> io::Result<()> {
        self.file = None;
        match fs::remove_dir_all(&self.dir).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        fs::create_dir_all(&self.dir).await
    }

    async fn open(&mut self, name: &str) -> io::Result<u64> {
        let file = OpenOptions::new().create(true).append(true).open(self.dir.join(name)).await?;
        let length = file.metadata().await?.len();
        self.file = Some(file);
        Ok(length)
    }

    async fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file().write_all(bytes).await?;
        self.file().flush().await
    }

    async fn sync(&mut self) -> io::Result<()> {
        self.file().sync_all().await
    }

    async fn settle(&mut self) -> io::Result<()> {
        File::open(&self.dir).await?.sync_all().await
    }
}

impl PeerConnection {
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert_bin(SESSION_HEADER, MetadataValue::from_bytes(&self.session));
        request
    }
}

/// Returns whether a file name stays within its directory.
fn is_safe_file_name(name: &str) -> bool {
    !name.is_empty() && name != "." && name != ".." && !name.contains(['/', '\\', '\n', '\0'])
}
