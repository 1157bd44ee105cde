//! Serves metastore checkpoints, at a bounded rate, to members that are too far behind to use the log.
//!
//! The `sent` directory holds at most [`MAX_CHECKPOINTS`] hard-linked checkpoints. A new one evicts the oldest, and
//! idle ones expire. Files are not read on the state thread or on connection threads.

use crate::install::SENT;
use master_shared::Shared;
use master_shared::error::Error;
use parking_lot::Mutex;
use proto::internal::{CheckpointFile, CheckpointResponse, FetchPiece, FetchRequest};
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Status;
use types::{ErrorKind, LogIndex, Monotonic, Pacer, Reason, Term};

/// Size of one streamed piece of a file.
const PIECE_BYTES: usize = 256 << 10;
/// Number of pieces that are read ahead of the connection.
const READ_AHEAD_PIECES: usize = 4;
/// Number of members that can fetch concurrently without delaying other messages.
pub const MAX_FETCHES: usize = 4;
/// Maximum number of log entries that a member has to apply after a checkpoint. They take a few seconds.
const MAX_REPLAYED_ENTRIES: u64 = 100_000;
/// Maximum number of retained checkpoints. Each one pins disk space that compaction has released.
const MAX_CHECKPOINTS: usize = 2;
/// A checkpoint is removed after it has not been fetched from for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Interval between checks for idle checkpoints.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// A checkpoint in the `sent` directory.
struct Checkpoint {
    response: CheckpointResponse,
    last_used: Monotonic,
}

pub struct CheckpointServer {
    shared: Arc<Shared>,
    dir: PathBuf,
    store: &'static str,
    bytes_per_second: Option<u64>,
    checkpoints: Mutex<VecDeque<Checkpoint>>,
    /// Serializes the creation of checkpoints.
    creation_lock: tokio::sync::Mutex<()>,
    pacer: Mutex<Pacer>,
}

impl CheckpointServer {
    pub fn new(
        shared: Arc<Shared>,
        metastore_dir: PathBuf,
        store: &'static str,
        bytes_per_second: Option<u64>,
    ) -> Arc<CheckpointServer> {
        Arc::new(CheckpointServer {
            shared,
            dir: metastore_dir.join(SENT),
            store,
            bytes_per_second,
            checkpoints: Mutex::default(),
            creation_lock: tokio::sync::Mutex::default(),
            pacer: Mutex::default(),
        })
    }

    /// Returns the checkpoint `known_id` if it still exists, and otherwise creates a new one.
    pub async fn checkpoint(self: &Arc<Self>, known_id: &str) -> Result<CheckpointResponse, Error> {
        let _creating = self.creation_lock.lock().await;
        if let Some(existing) = self.checkpoints.lock().iter().find(|checkpoint| checkpoint.response.id == known_id) {
            return Ok(existing.response.clone());
        }
        let this = self.clone();
        tokio::task::spawn_blocking(move || this.create()).await.map_err(|_| Error::Stopping)?
    }

    /// Periodically removes idle checkpoints, until the server is dropped.
    pub async fn expire_idle(this: Weak<CheckpointServer>) {
        loop {
            tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
            let Some(server) = this.upgrade() else { return };
            // Removing files blocks.
            let _ = tokio::task::spawn_blocking(move || server.remove_idle()).await;
        }
    }

    fn remove_idle(&self) {
        let now = self.shared.clock.monotonic();
        self.checkpoints.lock().retain(|checkpoint| {
            let keep = now - checkpoint.last_used < IDLE_TIMEOUT;
            if !keep {
                self.remove(&checkpoint.response.id);
            }
            keep
        });
    }

    fn remove(&self, id: &str) {
        if let Err(error) = fs::remove_dir_all(self.dir.join(id)) {
            tracing::warn!(%error, checkpoint = id, "cannot remove an old checkpoint; the next start removes it");
        }
    }

    fn create(&self) -> Result<CheckpointResponse, Error> {
        let failed = |error: io::Error| io_error("write a checkpoint to", &self.dir.display().to_string(), &error);
        fs::create_dir_all(&self.dir).map_err(failed)?;
        let id = format!("{:016x}", self.shared.entropy.next_u64());
        let path = self.dir.join(&id);
        let (index, term) = create_checkpoint(&self.shared, &path)?;
        let mut files = Vec::new();
        for entry in fs::read_dir(&path).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let length = entry.metadata().map_err(failed)?.len();
            let name = entry.file_name().into_string().map_err(|_| Error::Starting("a file has an invalid name"))?;
            files.push(CheckpointFile { name, length });
        }
        files.sort_by(|a, b| a.name.cmp(&b.name));
        let bytes: u64 = files.iter().map(|file| file.length).sum();
        tracing::info!(%index, files = files.len(), bytes, "created a checkpoint for a master that is far behind");
        let response = CheckpointResponse { id, index: index.0, term: term.0, store: self.store.to_owned(), files };
        let mut checkpoints = self.checkpoints.lock();
        checkpoints.push_back(Checkpoint { response: response.clone(), last_used: self.shared.clock.monotonic() });
        while checkpoints.len() > MAX_CHECKPOINTS {
            let old = checkpoints.pop_front().expect("the queue is not empty");
            self.remove(&old.response.id);
        }
        Ok(response)
    }

    /// Streams one file from an offset. A blocking thread reads the file, at most [`READ_AHEAD_PIECES`] ahead of the
    /// receiver.
    pub fn fetch(
        self: &Arc<Self>,
        request: &FetchRequest,
    ) -> Result<mpsc::Receiver<Result<FetchPiece, Status>>, Error> {
        let now = self.shared.clock.monotonic();
        let mut checkpoints = self.checkpoints.lock();
        let found = checkpoints.iter_mut().find(|checkpoint| checkpoint.response.id == request.id);
        let found = found.filter(|checkpoint| checkpoint.response.files.iter().any(|file| file.name == request.name));
        let Some(found) = found else {
            return Err(Error::NotFound(format!("checkpoint {} has expired; request a new one", request.id)));
        };
        found.last_used = now;
        drop(checkpoints);
        let path = self.dir.join(&request.id).join(&request.name);
        let failed = |error| io_error("read", &path.display().to_string(), &error);
        let mut file = File::open(&path).map_err(failed)?;
        file.seek(SeekFrom::Start(request.offset)).map_err(failed)?;
        let (pieces, receiver) = mpsc::channel(READ_AHEAD_PIECES);
        let (this, runtime) = (self.clone(), tokio::runtime::Handle::current());
        tokio::task::spawn_blocking(move || {
            loop {
                let mut data = Vec::with_capacity(PIECE_BYTES);
                let limit = u64::try_from(PIECE_BYTES).expect("the piece size fits in u64");
                let piece = match (&mut file).take(limit).read_to_end(&mut data) {
                    Ok(0) => return,
                    Ok(_) => Ok(FetchPiece { crc32c: crc32c::crc32c(&data), data: data.into() }),
                    Err(error) => Err(Status::from(io_error("read", &path.display().to_string(), &error))),
                };
                let wait = this.reserve_bandwidth(piece.as_ref().map_or(0, |piece| piece.data.len()));
                if !wait.is_zero() {
                    runtime.block_on(tokio::time::sleep(wait));
                }
                let is_last = piece.is_err();
                if pieces.blocking_send(piece).is_err() || is_last {
                    return;
                }
            }
        });
        Ok(receiver)
    }

    /// Reserves bandwidth for `bytes`, and returns how long to wait before sending them.
    fn reserve_bandwidth(&self, bytes: usize) -> Duration {
        let Some(rate) = self.bytes_per_second else { return Duration::ZERO };
        let now = self.shared.clock.monotonic();
        let mut pacer = self.pacer.lock();
        let delay = pacer.backlog(now);
        pacer.spend(bytes as u64, rate, now);
        delay
    }
}

/// Creates a checkpoint of the state at `path`, which must not exist. Returns the index and term of its last entry.
///
/// Fails if the metastore fails or the term is no longer known. In the latter case, a later checkpoint may succeed.
pub fn create_checkpoint(shared: &Shared, path: &Path) -> Result<(LogIndex, Term), Error> {
    let store = shared.state.store();
    // A checkpoint of the flushed state needs only hard links. The log is retained from that point on, so the member
    // can replay the later entries if there are few of them.
    let unflushed = shared.applied().0.saturating_sub(store.flushed().0);
    if unflushed > MAX_REPLAYED_ENTRIES || shared.term_of(store.flushed()).is_none() {
        store.flush()?;
    }
    let index = store.checkpoint(path)?;
    let term = shared.term_of(index);
    let term = term.ok_or(Error::Starting("the term of the checkpoint's last entry is no longer known"))?;
    Ok((index, term))
}

fn io_error(verb: &str, path: &str, error: &io::Error) -> Error {
    let message = format!("cannot {verb} {path}: {error}; {}", types::remedy(error));
    Error::UnderStore { kind: ErrorKind::Unavailable, reason: Reason::Other, message }
}
