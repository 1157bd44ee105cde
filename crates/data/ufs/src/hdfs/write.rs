//! Writes an HDFS file under a temporary name in the base directory, and renames it into place.
//!
//! The client library asks every DataNode to sync each block when it ends, so a closed file is on disk.

use super::upload::Upload;
use super::{Hdfs, info, permission};
use crate::error::{Failure, UfsError, Verb};
use crate::hierarchy::check_file;
use crate::key::{Key, RESERVED_PREFIX};
use crate::store::{Condition, ObjectInfo, Removal, WriteOptions, Writer};
use async_trait::async_trait;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use types::UnixMs;

const DEFAULT_MODE: u32 = 0o644;
/// The mode while a file is written, if the caller has chosen the final one.
const STAGING_MODE: u32 = 0o600;
/// Timeout for deleting an abandoned file. The sweep removes any file that remains.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct HdfsWriter {
    staged: Staged,
    key: Key,
    options: WriteOptions,
    state: State,
    length: u64,
}

enum State {
    Open(Box<Upload>),
    /// The data is complete, so `finish` can be retried.
    Closed,
    /// A rename of this version was sent, and may have happened.
    Renaming(Box<ObjectInfo>),
    /// Every further call fails with this.
    Ended(Failure),
}

impl State {
    fn ended() -> State {
        State::Ended(Failure::BadRequest { words: "the writer is closed or was cancelled".into() })
    }
}

/// A temporary file, which is deleted in the background on drop.
struct Staged {
    hdfs: Arc<Hdfs>,
    path: String,
    may_exist: bool,
}

impl Drop for Staged {
    fn drop(&mut self) {
        if self.may_exist {
            let hdfs = self.hdfs.clone();
            let path = std::mem::take(&mut self.path);
            let cleanup = async move { timeout(CLEANUP_TIMEOUT, hdfs.namenode.delete(&path)).await };
            self.hdfs.namenode.runtime.spawn(cleanup);
        }
    }
}

pub(super) async fn begin(hdfs: &Arc<Hdfs>, key: &Key, options: WriteOptions) -> Result<HdfsWriter, Failure> {
    if key.is_dir() {
        return Err(Failure::IsDirectory);
    }
    hdfs.path(key)?;
    let path = format!("{}{RESERVED_PREFIX}{:032x}", hdfs.base, rand::random::<u128>());
    let staged = Staged { hdfs: hdfs.clone(), path, may_exist: true };
    let mode = if options.mode.is_some() { STAGING_MODE } else { DEFAULT_MODE };
    let upload = match Upload::create(hdfs, &staged.path, mode, options.buffers.clone()).await {
        Err(failure @ (Failure::NotFound | Failure::NotDirectory)) => hdfs.base_status().await.and(Err(failure))?,
        created => created?,
    };
    Ok(HdfsWriter { staged, key: key.clone(), options, state: State::Open(Box::new(upload)), length: 0 })
}

impl HdfsWriter {
    async fn append(&mut self, bytes: Bytes) -> Result<(), Failure> {
        let mut upload = self.take_upload()?;
        let written = bytes.len();
        upload.write(bytes).await.map_err(|failure| self.end(failure))?;
        self.length += u64::try_from(written).expect("a usize fits in u64");
        self.state = State::Open(upload);
        Ok(())
    }

    /// Takes the upload, so that the writer stays ended if the caller is cancelled.
    fn take_upload(&mut self) -> Result<Box<Upload>, Failure> {
        match std::mem::replace(&mut self.state, State::ended()) {
            State::Open(upload) => Ok(upload),
            State::Ended(failure) => Err(self.end(failure)),
            State::Closed | State::Renaming(_) => Err(Failure::BadRequest { words: "the file is closed".into() }),
        }
    }

    fn end(&mut self, failure: Failure) -> Failure {
        self.state = State::Ended(failure.clone());
        failure
    }

    async fn complete(&mut self) -> Result<ObjectInfo, Failure> {
        if matches!(self.state, State::Open(_) | State::Ended(_)) {
            let mut upload = self.take_upload()?;
            upload.close().await.map_err(|failure| self.end(failure))?;
            self.state = State::Closed;
        }
        let written = match &self.state {
            State::Renaming(written) => {
                self.staged.publish_again(written, &self.options.condition).await?;
                ObjectInfo::clone(written)
            }
            State::Open(_) | State::Closed | State::Ended(_) => {
                let written = self.staged.prepare(&self.key, &self.options, self.length).await?;
                self.state = State::Renaming(Box::new(written.clone()));
                self.staged.publish(&self.key, &self.options.condition).await?;
                written
            }
        };
        self.staged.may_exist = false;
        self.state = State::ended();
        Ok(written)
    }
}

impl Staged {
    /// Sets the attributes, and returns the entry that the file will have at `key`.
    async fn prepare(&self, key: &Key, options: &WriteOptions, length: u64) -> Result<ObjectInfo, Failure> {
        let namenode = &self.hdfs.namenode;
        if let Some(mode) = options.mode {
            namenode.set_permission(&self.path, permission(mode)).await?;
        }
        // Only an HDFS superuser may change a file's owner. GooseFS keeps its own record of owner and group.
        match namenode.set_owner(&self.path, options.owner.as_deref(), options.group.as_deref()).await {
            Ok(()) | Err(Failure::Refused { .. }) => {}
            Err(failure) => return Err(failure),
        }
        let mut status = namenode.status(&self.path).await?.ok_or(Failure::NotFound)?;
        if u64::try_from(status.length) != Ok(length) {
            let message = format!("{length} bytes were written, but the file has {}", status.length);
            return Err(Failure::Contradiction { words: message });
        }
        if options.condition != Condition::Absent
            && let Some(old) = namenode.status(&self.hdfs.path(key)?).await?
        {
            if old.isdir {
                return Err(Failure::IsDirectory);
            }
            // Two versions must not share a fingerprint.
            if (old.modification_time, old.length) == (status.modification_time, status.length) {
                status.modification_time += 1;
                namenode.set_times(&self.path, status.modification_time, status.access_time).await?;
            }
        }
        Ok(info(key, status))
    }

    async fn publish(&self, key: &Key, condition: &Condition) -> Result<(), Failure> {
        if let Condition::Is(expected) = condition {
            let missing = || Failure::Changed { expected: expected.to_string(), found: "nothing".into() };
            check_file(&self.hdfs.find(key).await?.ok_or_else(missing)?, Some(expected))?;
        }
        match self.hdfs.rename(&self.path, key, *condition != Condition::Absent).await {
            Err(Failure::AlreadyExists) => {
                Err(Failure::Changed { expected: "nothing".into(), found: "an existing entry".into() })
            }
            outcome => outcome,
        }
    }

    /// Repeats a rename whose response was lost. If the temporary file is gone, the earlier one took effect.
    async fn publish_again(&self, written: &ObjectInfo, condition: &Condition) -> Result<(), Failure> {
        let Err(failure) = self.publish(&written.key, condition).await else { return Ok(()) };
        if self.hdfs.namenode.status(&self.path).await?.is_some() {
            return Err(failure);
        }
        match self.hdfs.find(&written.key).await? {
            Some(found) if found.fingerprint == written.fingerprint => Ok(()),
            Some(_) | None => {
                Err(Failure::OutcomeUnknown { words: "the file was replaced or deleted during a retry".into() })
            }
        }
    }
}

#[async_trait]
impl Writer for HdfsWriter {
    async fn write(&mut self, bytes: Bytes) -> Result<(), UfsError> {
        let appended = self.append(bytes).await;
        appended.map_err(|failure| self.staged.hdfs.error(Verb::Write, &self.key, failure))
    }

    fn set_condition(&mut self, condition: Condition) {
        self.options.condition = condition;
    }

    async fn finish(&mut self) -> Result<ObjectInfo, UfsError> {
        let completed = self.complete().await;
        completed.map_err(|failure| self.staged.hdfs.error(Verb::Write, &self.key, failure))
    }

    async fn abort(&mut self) -> Result<(), UfsError> {
        self.state = State::ended();
        let Staged { hdfs, path, may_exist } = &mut self.staged;
        if *may_exist {
            hdfs.namenode.delete(path).await.map_err(|failure| hdfs.error(Verb::Write, &self.key, failure))?;
            *may_exist = false;
        }
        Ok(())
    }
}

/// Deletes the temporary files that were created or closed before `before`.
pub(super) async fn sweep(hdfs: &Hdfs, before: UnixMs) -> Result<u64, Failure> {
    let prefix = format!("{}{RESERVED_PREFIX}", hdfs.base);
    let listing = hdfs.namenode.list(&hdfs.path(&Key::root())?);
    let mut removed = 0;
    while let Some(status) = listing.next().await? {
        let is_old = i128::from(status.modification_time) < i128::from(before.0);
        if is_old && !status.isdir && status.path.starts_with(&prefix) {
            removed += u64::from(hdfs.namenode.delete(&status.path).await? == Removal::Deleted);
        }
    }
    Ok(removed)
}
