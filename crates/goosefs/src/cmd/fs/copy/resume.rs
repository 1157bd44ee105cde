//! Resumes an interrupted upload of local files.
//!
//! Skips a destination that is complete and has the same length and CRC32C. Timestamps are ignored because clocks
//! differ. Replaces only the incomplete files in the record of the same copy.

use super::record::Record;
use crate::cmd::fs::checksum::crc32c_of;
use anyhow::{Context as _, bail};
use client::files::FileError;
use client::{FileStatus, FileSystem, Freshness};
use std::fs::File;
use std::io::Read;
use std::path::Path;
use types::{ErrorKind, GfsPath, LoadMetadata, PersistenceState};

/// The buffer size for computing the checksum of a local file.
const CHECKSUM_BUFFER_BYTES: usize = 1 << 20;
/// Uses only the master's existing metadata. Creating the file checks the under store anyway.
const CACHED_METADATA_ONLY: Freshness = Freshness { load: LoadMetadata::Never, sync_interval: None };

/// Returns whether `to` is a complete copy of `from`, and not absent.
///
/// Errors: a different file exists at `to`, or an incomplete file that belongs to another writer.
pub async fn is_copied(fs: &FileSystem, record: Option<&Record>, from: &Path, to: &GfsPath) -> anyhow::Result<bool> {
    let mut found = fs.status_with(to, CACHED_METADATA_ONLY).await;
    if found.as_ref().is_ok_and(|known| known.completed && known.persistence == PersistenceState::Persisted) {
        // The user may delete the source next, so only the store can prove that the copy exists.
        found = fs.status_with(to, Freshness::CURRENT).await;
    }
    let existing = match found {
        Ok(existing) => existing,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(error.into()),
    };
    if existing.completed {
        return ensure_identical(fs, from, existing).await.map(|()| true);
    }
    if !record.is_some_and(|record| record.is_leftover(to, existing.file)) {
        bail!(
            "cannot copy {} to {to}: the destination is an incomplete file that belongs to another \
             writer; wait until it is complete, or remove it with {} fs rm {}",
            from.display(),
            crate::cmd::place::program(),
            types::shell_word(to.as_str())
        );
    }
    fs.discard_incomplete(&existing).await?;
    Ok(false)
}

/// Returns the `error` of an upload, unless an identical object or a concurrent writer's copy has taken the name.
pub async fn accept_existing(fs: &FileSystem, from: &Path, to: &GfsPath, error: anyhow::Error) -> anyhow::Result<()> {
    let is_taken = error.downcast_ref::<FileError>().is_some_and(|error| error.kind() == ErrorKind::AlreadyExists);
    if is_taken && let Some(existing) = fs.find(to).await?.filter(|existing| existing.completed) {
        return ensure_identical(fs, from, existing).await;
    }
    Err(error)
}

async fn ensure_identical(fs: &FileSystem, from: &Path, existing: FileStatus) -> anyhow::Result<()> {
    let to = existing.path.clone();
    if is_identical(fs, from, existing).await? {
        return Ok(());
    }
    bail!(
        "cannot copy {} to {to}: a different file already exists there; remove it or choose another name",
        from.display()
    )
}

/// Returns whether `existing` has the same content as the local file `from`.
///
/// If the lengths match, this reads the local file. It also reads `existing` if the master has no checksum for it.
async fn is_identical(fs: &FileSystem, from: &Path, existing: FileStatus) -> anyhow::Result<bool> {
    let local = tokio::fs::metadata(from).await.with_context(|| format!("cannot read {}", from.display()))?;
    if existing.folder || existing.persistence == PersistenceState::Lost || existing.length != local.len() {
        return Ok(false);
    }
    let path = from.to_owned();
    let local_checksum = tokio::task::spawn_blocking(move || local_crc32c(&path)).await??;
    let remote_checksum = match existing.crc32c() {
        Some(stored) => stored,
        None => crc32c_of(&mut fs.open(&existing.path).await?, |_| ()).await?,
    };
    Ok(local_checksum == remote_checksum)
}

fn local_crc32c(path: &Path) -> anyhow::Result<u32> {
    let read_error = || format!("cannot read {}", path.display());
    let mut file = File::open(path).with_context(read_error)?;
    let mut buffer = vec![0; CHECKSUM_BUFFER_BYTES];
    let mut checksum = 0;
    loop {
        match file.read(&mut buffer).with_context(read_error)? {
            0 => return Ok(checksum),
            length => checksum = rpc::crc32c_append(checksum, &buffer[..length]),
        }
    }
}
