//! Reads a range of a local file.

use super::{BaseDir, fingerprint_of, mode_of, run_blocking};
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::store::ReadStream;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use rustix::fs::{Mode, OFlags};
use std::fs::{File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use types::Fingerprint;

/// Size of one read from disk.
const CHUNK_BYTES: u64 = 1024 * 1024;

struct RangeReader {
    dir: Arc<BaseDir>,
    key: Key,
    file: File,
    /// The file's version when the read began.
    version: Fingerprint,
    range: Range<u64>,
}

pub(super) async fn open(
    dir: &Arc<BaseDir>,
    key: &Key,
    range: Range<u64>,
    condition: Option<&Fingerprint>,
) -> Result<ReadStream, UfsError> {
    if range.is_empty() {
        return Ok(ReadStream { fingerprint: None, headers: None, checksum: None, body: stream::empty().boxed() });
    }
    let shared_dir = dir.clone();
    let key = key.clone();
    let condition = condition.cloned();
    let reader = run_blocking(dir, Verb::Read, move |dir| {
        let (file, metadata) = open_file(dir, &key)?;
        dir.check_fingerprint(Verb::Read, &key, condition.as_ref(), &metadata)?;
        if range.end > metadata.len() {
            let expected_bytes = range.end - range.start;
            let got_bytes = metadata.len().saturating_sub(range.start);
            return Err(dir.error(Verb::Read, &key, Failure::Short { expected_bytes, got_bytes }));
        }
        Ok(RangeReader { dir: shared_dir, key, file, version: fingerprint_of(&metadata), range })
    })
    .await?;
    let fingerprint = Some(reader.version.clone());
    let body = stream::try_unfold(reader, |reader| async move {
        if reader.range.is_empty() {
            return Ok(None);
        }
        let dir = reader.dir.clone();
        run_blocking(&dir, Verb::Read, move |_| reader.next_chunk()).await.map(Some)
    });
    Ok(ReadStream { fingerprint, headers: None, checksum: None, body: body.boxed() })
}

/// Opens the file at `key`, following links within the base. Never blocks on a FIFO.
pub(super) fn open_file(dir: &BaseDir, key: &Key) -> Result<(File, Metadata), UfsError> {
    let (path, metadata) = dir.resolve(Verb::Read, key)?;
    if metadata.is_dir() {
        return Err(dir.error(Verb::Read, key, Failure::IsDirectory));
    }
    let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK | OFlags::NOFOLLOW;
    let opened = rustix::fs::open(&path, flags, Mode::empty()).map_err(io::Error::from).map(File::from);
    let file = opened.map_err(|error| dir.io_error(Verb::Read, key, &error))?;
    let metadata = file.metadata().map_err(|error| dir.io_error(Verb::Read, key, &error))?;
    if !metadata.is_file() {
        let message = format!("it is not a file (mode {:o})", mode_of(&metadata).bits());
        return Err(dir.error(Verb::Read, key, Failure::Refused { words: message }));
    }
    Ok((file, metadata))
}

impl RangeReader {
    /// Reads the next chunk. After the last one, checks the version again, so that a file overwritten in place during
    /// the read causes an error.
    fn next_chunk(mut self) -> Result<(Bytes, RangeReader), UfsError> {
        let size = (self.range.end - self.range.start).min(CHUNK_BYTES);
        let mut chunk = vec![0; usize::try_from(size).expect("a chunk size fits in usize")];
        if let Err(error) = self.file.read_exact_at(&mut chunk, self.range.start) {
            let failure = match error.kind() {
                io::ErrorKind::UnexpectedEof => self
                    .check_unchanged()
                    .err()
                    .map_or(Failure::Short { expected_bytes: size, got_bytes: 0 }, |error| error.failure().clone()),
                _ => super::fail::failure_of(&error),
            };
            return Err(self.dir.error(Verb::Read, &self.key, failure));
        }
        self.range.start += size;
        if self.range.is_empty() {
            self.check_unchanged()?;
        }
        Ok((chunk.into(), self))
    }

    fn check_unchanged(&self) -> Result<(), UfsError> {
        let metadata = self.file.metadata().map_err(|error| self.dir.io_error(Verb::Read, &self.key, &error))?;
        self.dir.check_fingerprint(Verb::Read, &self.key, Some(&self.version), &metadata)
    }
}
