//! Writes a backup to a local file or the root store while the master serves.
//!
//! A dedicated thread reads a metastore checkpoint, so the state thread is not blocked. The backup appears under its
//! final name only when it is complete.

use super::archive::{Encoder, Header};
use bytes::Bytes;
use master_ha::install::SENT;
use master_shared::Shared;
use master_shared::error::Error;
use master_shared::storage::open_state;
use master_ufs::stores::Stores;
use meta::{Family, ROOT_MOUNT};
use proto::admin::BackupResponse;
use rpc::ClusterKey;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::fs::{DirBuilder, File, OpenOptions};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;
use tonic::Status;
use types::{ClusterId, ErrorKind, LogIndex, Reason};
use ufs::{Condition, Key, WriteOptions};

/// Capacity of the channels for encoded blocks and for progress reports.
const QUEUE_LEN: usize = 8;
/// Bytes written between two progress reports.
const REPORT_BYTES: u64 = 8 << 20;
/// An upper bound for the keys of every column family.
const KEY_UPPER_BOUND: &[u8] = &[0xff; 16];

/// The directory that a backup is written to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Destination {
    /// A path in the root under store.
    Store(String),
    /// A directory on this master's host.
    Local(PathBuf),
}

/// Writes this master's backups, one at a time.
pub struct Backups {
    shared: Arc<Shared>,
    stores: Arc<Stores>,
    key: Arc<ClusterKey>,
    writing: Arc<tokio::sync::Mutex<()>>,
}

pub type Reports = mpsc::Receiver<Result<BackupResponse, Status>>;

fn io_error(verb: &str, path: &Path) -> impl Fn(io::Error) -> Error {
    let (verb, path) = (verb.to_owned(), path.to_owned());
    move |error| {
        let message = format!("cannot {verb} {}: {error}; {}", path.display(), types::remedy(&error));
        Error::UnderStore { kind: ErrorKind::Unavailable, reason: Reason::Other, message }
    }
}

impl Backups {
    pub fn new(shared: Arc<Shared>, stores: Arc<Stores>, key: Arc<ClusterKey>) -> Backups {
        Backups { shared, stores, key, writing: Arc::default() }
    }

    /// Starts a backup that includes every change acknowledged before the call, and returns its progress reports. The
    /// last report has the backup's location. Dropping the receiver cancels the backup. Fails immediately if another
    /// backup is being written.
    pub fn begin(&self, destination: Destination) -> Result<Reports, Error> {
        let guard = Arc::clone(&self.writing).try_lock_owned();
        let guard =
            guard.map_err(|_| Error::Refused("another backup is being written; wait for it to finish".to_owned()))?;
        let (reports, receiver) = mpsc::channel(QUEUE_LEN);
        let source = Source { shared: self.shared.clone(), key: self.key.group_id() };
        let stores = self.stores.clone();
        tokio::spawn(async move {
            let outcome = write(source, &stores, destination, &reports).await;
            if let Err(error) = &outcome {
                tracing::warn!(%error, "backup failed");
            }
            let _ = reports.send(outcome.map_err(Status::from)).await;
            drop(guard);
        });
        Ok(receiver)
    }
}

/// Returns whether backups exclude a record, because it belongs to one master or to its group and not to the namespace.
pub fn is_excluded(family: Family, key: &[u8]) -> bool {
    store::is_internal_record(family, key) || (family == Family::State && key == master_core::MEMBERS_KEY)
}

/// The state that a backup reads.
struct Source {
    shared: Arc<Shared>,
    key: ClusterId,
}

/// A checkpoint directory, which is removed on drop.
struct Checkpoint(PathBuf);

impl Drop for Checkpoint {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            tracing::warn!(%error, dir = %self.0.display(), "cannot remove the backup's checkpoint; the next start removes it");
        }
    }
}

/// An encoded part of the archive.
enum EncodedPart {
    Header(Header, Bytes),
    Block(Bytes),
    Trailer(Bytes, u64),
}

impl Source {
    /// Creates a checkpoint, encodes its records and sends the archive to `parts`.
    fn read(self, parts: &mpsc::Sender<Result<EncodedPart, Error>>) -> Result<(), Error> {
        let shared = &self.shared;
        let parent_dir = shared.config.metastore_dir.join(SENT);
        fs::create_dir_all(&parent_dir).map_err(io_error("create", &parent_dir))?;
        let checkpoint = parent_dir.join(format!("backup-{:016x}", shared.entropy.next_u64()));
        // The flush makes the checkpoint include every change that was acknowledged before the request.
        shared.state.store().flush()?;
        let index = shared.state.store().checkpoint(&checkpoint)?;
        let checkpoint = Checkpoint(checkpoint);
        let term = shared.term_of(index).ok_or(Error::Starting("the term of its last log entry is no longer known"))?;
        let counters = shared.counters();
        let cluster = counters.and_then(|counters| counters.cluster);
        let cluster = cluster.ok_or(Error::Starting("it has no namespace yet"))?;
        let bound_to = if shared.config.has_peers() { self.key } else { cluster };
        let state = open_state(&shared.config, &checkpoint.0, bound_to)?;
        let counters = meta::Namespace::open(&*state)?.counters().clone();
        let header = Header {
            index,
            term,
            cluster,
            key: self.key,
            incarnation: counters.incarnation,
            feature_level: counters.rules,
            written: shared.clock.unix(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
        };
        let bytes = header.encode();
        // A send fails if the writing task has stopped and dropped the receiver.
        let send = |part| parts.blocking_send(Ok(part)).map_err(|_| Error::Stopping);
        send(EncodedPart::Header(header, bytes))?;
        let mut encoder = Encoder::default();
        for family in Family::ALL {
            meta::for_each_between(&*state, family, (&[], KEY_UPPER_BOUND), |key, value| {
                match if is_excluded(family, key) { None } else { encoder.push(family, key, value) } {
                    Some(block) => send(EncodedPart::Block(block)),
                    None => Ok(()),
                }
            })?;
        }
        let (trailer, records) = encoder.finish();
        send(EncodedPart::Trailer(trailer, records))
    }
}

/// The file or object that the archive is written to.
enum Sink {
    Local { file: File, temp_path: PathBuf, path: PathBuf },
    Store { writer: Box<dyn ufs::Writer>, uri: String },
}

impl Sink {
    async fn open(destination: Destination, name: &str, stores: &Stores) -> Result<Sink, Error> {
        match destination {
            Destination::Local(dir) => {
                DirBuilder::new().recursive(true).mode(0o700).create(&dir).await.map_err(io_error("create", &dir))?;
                let (path, temp_path) = (dir.join(name), dir.join(format!(".{name}.part")));
                // Only the owner may read the backup, because it contains every file name and the encrypted secrets.
                let file = OpenOptions::new().create_new(true).write(true).mode(0o600).open(&temp_path).await;
                Ok(Sink::Local { file: file.map_err(io_error("create", &temp_path))?, temp_path, path })
            }
            Destination::Store(dir) => {
                let store = stores.get(ROOT_MOUNT)?;
                if store.uri() == ufs::StoreUri::NONE {
                    let message = "this cluster has no root store to hold a backup; pass --local and a directory";
                    return Err(Error::Refused(message.to_owned()));
                }
                let dir = dir.trim_matches('/');
                let key = if dir.is_empty() { name.to_owned() } else { format!("{dir}/{name}") };
                let uri = format!("{}/{key}", store.uri().trim_end_matches('/'));
                let key = Key::parse(&key)
                    .map_err(|reason| Error::Invalid(format!("{key} is not a valid backup location: {reason}")))?;
                let options = WriteOptions {
                    condition: Condition::Absent,
                    mode: Some(meta::BACKUP_MODE),
                    ..WriteOptions::default()
                };
                let writer = store.write(&key, options).await.map_err(master_ufs::stores::store_error)?;
                Ok(Sink::Store { writer, uri })
            }
        }
    }

    async fn write(&mut self, bytes: Bytes) -> Result<(), Error> {
        match self {
            Sink::Local { file, temp_path, .. } => file.write_all(&bytes).await.map_err(io_error("write", temp_path)),
            Sink::Store { writer, .. } => Ok(writer.write(bytes).await.map_err(master_ufs::stores::store_error)?),
        }
    }

    /// Makes the complete backup durable and visible under its final name. Returns its location.
    async fn finish(&mut self) -> Result<String, Error> {
        match self {
            Sink::Local { file, temp_path, path } => {
                let dir = path.parent().unwrap_or(Path::new("/"));
                file.sync_all().await.map_err(io_error("write", temp_path))?;
                tokio::fs::rename(&*temp_path, &*path).await.map_err(io_error("rename", temp_path))?;
                let synced = async { File::open(dir).await?.sync_all().await };
                synced.await.map_err(io_error("sync", dir))?;
                Ok(path.display().to_string())
            }
            Sink::Store { writer, uri } => {
                writer.finish().await.map_err(master_ufs::stores::store_error)?;
                Ok(uri.clone())
            }
        }
    }

    async fn abort(&mut self) {
        let outcome = match self {
            Sink::Local { temp_path, .. } => fs::remove_file(&*temp_path).map_err(|error| error.to_string()),
            Sink::Store { writer, .. } => writer.abort().await.map_err(|error| error.to_string()),
        };
        if let Err(error) = outcome {
            tracing::warn!(%error, "cannot remove the partial backup");
        }
    }
}

/// Returns the backup's file name, which sorts by time and shows the last log index. It must satisfy
/// [`meta::is_backup_name`].
fn file_name(header: &Header) -> Result<String, Error> {
    let written = jiff::Timestamp::from_millisecond(header.written.0)
        .map_err(|error| Error::Refused(format!("the system clock is out of range: {error}")))?;
    Ok(format!("goosefs-backup-{}-{}.bak", written.strftime("%Y-%m-%dT%H-%M-%SZ"), header.index.0))
}

async fn write(
    source: Source,
    stores: &Stores,
    destination: Destination,
    reports: &mpsc::Sender<Result<BackupResponse, Status>>,
) -> Result<BackupResponse, Error> {
    let host = source.shared.config.hostname.clone();
    let (sender, mut parts) = mpsc::channel(QUEUE_LEN);
    tokio::task::spawn_blocking(move || {
        if let Err(error) = source.read(&sender) {
            let _ = sender.blocking_send(Err(error));
        }
    });
    let Some(EncodedPart::Header(header, bytes)) = parts.recv().await.transpose()? else { return Err(Error::Stopping) };
    let mut sink = Sink::open(destination, &file_name(&header)?, stores).await?;
    let written = async { Ok((write_parts(&mut sink, bytes, &mut parts, reports).await?, sink.finish().await?)) };
    match written.await {
        Ok((progress, place)) => {
            let LogIndex(index) = header.index;
            tracing::info!(%place, index, records = progress.records, bytes = progress.bytes, "backup written");
            Ok(BackupResponse { host, place, index, ..progress })
        }
        Err(error) => {
            sink.abort().await;
            Err(error)
        }
    }
}

/// Writes the header and all following parts to `sink`. Returns the byte and record counts.
async fn write_parts(
    sink: &mut Sink,
    header: Bytes,
    parts: &mut mpsc::Receiver<Result<EncodedPart, Error>>,
    reports: &mpsc::Sender<Result<BackupResponse, Status>>,
) -> Result<BackupResponse, Error> {
    let (mut progress, mut reported) = (BackupResponse::default(), 0);
    let mut next = Some(header);
    loop {
        if let Some(bytes) = next.take() {
            progress.bytes += u64::try_from(bytes.len()).expect("usize is at most 64 bits");
            sink.write(bytes).await?;
        }
        if progress.bytes - reported >= REPORT_BYTES {
            reported = progress.bytes;
            // A slow client misses some progress reports.
            let _ = reports.try_send(Ok(progress.clone()));
        }
        let part = tokio::select! {
            part = parts.recv() => part,
            () = reports.closed() => None,
        };
        match part {
            Some(Ok(EncodedPart::Block(bytes))) => next = Some(bytes),
            Some(Ok(EncodedPart::Trailer(bytes, records))) => {
                progress.bytes += u64::try_from(bytes.len()).expect("usize is at most 64 bits");
                sink.write(bytes).await?;
                return Ok(BackupResponse { records, ..progress });
            }
            Some(Ok(EncodedPart::Header(..))) => unreachable!("the header is sent only once"),
            Some(Err(error)) => return Err(error),
            None => return Err(Error::Stopping),
        }
    }
}
