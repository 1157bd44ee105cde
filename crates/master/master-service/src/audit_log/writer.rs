//! The thread that writes the audit log to disk and rotates its files.

use super::{AuditLog, BATCH_BYTES};
use file_rotate::compression::Compression;
use file_rotate::suffix::AppendCount;
use file_rotate::{ContentLimit, FileRotate};
use master_shared::config::AuditLogConfig;
use master_shared::error::Error;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

/// The longest time that a record waits in memory. A killed master loses at most this much of the log.
const FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// Only the owner may read the log, because it names files that other users of the host may not list.
const FILE_MODE: u32 = 0o600;

/// Owns the writer thread. Dropping it writes the remaining records and stops the thread.
pub struct Writer {
    log: Arc<AuditLog>,
    thread: Option<JoinHandle<()>>,
}

impl Writer {
    /// Starts the writer thread. Fails if the log file cannot be opened.
    pub fn start(log: Arc<AuditLog>, config: AuditLogConfig) -> Result<Writer, Error> {
        open(&config).map_err(|error| {
            Error::Start(format!(
                "cannot open the audit log {}: {error}; {}, with goosefs.master.audit.logging.file",
                config.file.display(),
                types::remedy(&error)
            ))
        })?;
        let queued = log.clone();
        let thread = std::thread::Builder::new().name("audit-log".to_owned()).spawn(move || run(&queued, &config));
        let thread = thread.map_err(|error| Error::Start(format!("cannot start the audit log's thread: {error}")))?;
        Ok(Writer { log, thread: Some(thread) })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.log.close();
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the audit log's thread panicked");
        }
    }
}

/// Writes batches until the log is closed. A batch that cannot be written is retried, while the queue absorbs new
/// records.
fn run(log: &AuditLog, config: &AuditLogConfig) {
    let (mut batch, mut is_open) = (Vec::new(), true);
    let file = config.file.display();
    while is_open {
        is_open = log.next_batch(&mut batch, FLUSH_INTERVAL);
        let result = append(config, &mut batch);
        let was_failing = log.is_failing.swap(result.is_err(), Ordering::Relaxed);
        match &result {
            Err(error) if !is_open => tracing::error!(%file, %error, "the last audit records are lost"),
            Err(error) if !was_failing => tracing::error!(%file, %error, "cannot write the audit log; retrying"),
            Ok(()) if was_failing => tracing::info!(%file, lost = log.lost(), "the audit log is writable again"),
            Ok(()) | Err(_) => {}
        }
        batch.shrink_to(4 * BATCH_BYTES);
    }
}

/// Moves whole lines from `batch` to the log. The file is opened each time, so it may be moved or deleted meanwhile.
pub(super) fn append(config: &AuditLogConfig, batch: &mut Vec<u8>) -> io::Result<()> {
    while !batch.is_empty() {
        let (mut file, length) = open(config)?;
        let free = usize::try_from(config.file_bytes_max.saturating_sub(length)).unwrap_or(usize::MAX);
        let is_newline = |byte: &u8| *byte == b'\n';
        let last = match batch[..free.min(batch.len())].iter().rposition(is_newline) {
            Some(last) => last,
            // A line that exceeds the limit gets a file of its own.
            None if length == 0 => batch.iter().position(is_newline).unwrap_or(batch.len() - 1),
            None => {
                rotate(config)?;
                continue;
            }
        };
        if let Err(error) = file.write_all(&batch[..=last]) {
            // The retry must not follow a partial line. If this fails too, `open` ends that line.
            let _ = file.set_len(length);
            return Err(error);
        }
        batch.drain(..=last);
    }
    Ok(())
}

/// Returns the log and its length, after ending a line that a crash left incomplete.
fn open(config: &AuditLogConfig) -> io::Result<(File, u64)> {
    config.file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    let mut file = options().open(&config.file)?;
    let (mut length, mut last) = (file.metadata()?.len(), *b"\n");
    if length > 0 {
        file.read_exact_at(&mut last, length - 1)?;
    }
    if last != *b"\n" {
        file.write_all(b"\n")?;
        length += 1;
    }
    Ok((file, length))
}

/// Rotates the files. Uses `FileRotate` only to rename and prune: as a writer it ignores open errors, and its cached
/// list of rotated files goes stale when an operator archives one.
fn rotate(config: &AuditLogConfig) -> io::Result<()> {
    let suffixes = AppendCount::new(config.rotated_files_max);
    FileRotate::new(&config.file, suffixes, ContentLimit::None, Compression::None, Some(options())).rotate()
}

fn options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).append(true).create(true).mode(FILE_MODE);
    options
}
