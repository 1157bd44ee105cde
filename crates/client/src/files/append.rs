//! Starts a generation that extends another one, its *base*.
//!
//! Where it can, the under store copies the base and the client sends only the new bytes. Otherwise the client reads
//! the base and sends it again. In both cases, the workers that cache the base hand its blocks over before the commit.

use super::draft::Content;
use super::{Begin, Condition, Draft, Entry, FileError, Files, Reason, Result};
use crate::write::DataWriter;
use crate::{FileStatus, WriteOptions};
use futures::future::join;
use types::{ErrorKind, GfsPath, InodeId, PersistenceState};

/// The persisted base of an append that the master has recorded.
pub(super) struct Base {
    pub inode: InodeId,
    pub status: FileStatus,
    /// Whether the under store has copied the base, so that the writer has not cached it again.
    pub is_copied: bool,
}

impl Files {
    /// Starts a generation of `path` that extends `base`. The caller writes only the new bytes, and [`Draft::written`]
    /// counts the whole length. The condition and the block size in `options` are ignored.
    ///
    /// Cost: the under store copies the base if it can. Otherwise this call reads the base and sends it again, which
    /// needs the permission to read it.
    ///
    /// Errors: as [`Files::begin`]. This call or the commit fails with `ConditionFailed` if `base` is no longer the
    /// file's generation, or if another program has replaced its object.
    pub async fn begin_append(&self, path: &GfsPath, base: &Entry, options: Begin) -> Result<Draft> {
        let base = &base.status;
        let write = WriteOptions { block_bytes: Some(base.block_bytes.max(1)), ..options.write };
        let options = Begin { write, condition: Condition::Generation(base.file), ..options };
        let mut draft = self.begin_draft(path, options, Content::Appended).await?;
        match Box::pin(self.add_base(&mut draft, base)).await {
            Ok(()) => Ok(draft),
            Err(error) => Err(draft.fail(error).await),
        }
    }

    async fn add_base(&self, draft: &mut Draft, base: &FileStatus) -> Result<()> {
        let is_recorded = draft.entry.origin != draft.file();
        let may_link = is_recorded && base.persistence == PersistenceState::Persisted && base.length > 0;
        let is_copied = may_link && may_be_copied(base) && copy_in_store(draft, base).await?;
        if !is_copied {
            self.resend(draft, base).await.map_err(|error| match error.reason() {
                Reason::Stale | Reason::NotFound => error.with_reason(Reason::ConditionFailed),
                _ => error,
            })?;
        }
        draft.base = may_link.then(|| Box::new(Base { inode: draft.inode(), status: base.clone(), is_copied }));
        Ok(())
    }

    async fn resend(&self, draft: &mut Draft, base: &FileStatus) -> Result<()> {
        let mut reader = self.fs.open_pinned(base.clone())?;
        while let Some(chunk) = reader.next_chunk().await? {
            draft.write(&chunk).await?;
        }
        Ok(())
    }
}

/// Returns whether it is worth a request to ask the under store for a copy.
fn may_be_copied(base: &FileStatus) -> bool {
    let store = ufs::StoreUri::parse(&base.ufs_path);
    let bytes_min = store.map_or(ufs::COPIED_PREFIX_BYTES_MIN, |store| store.scheme.copied_prefix_bytes_min());
    !base.fingerprint.is_empty() && base.length >= bytes_min
}

/// Opens an upload that starts with a copy of `base`. Returns false if no worker can make one.
async fn copy_in_store(draft: &mut Draft, base: &FileStatus) -> Result<bool> {
    match draft.data.start_after(base).await {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Err(FileError::new(Reason::ConditionFailed, error)),
        Err(error) => {
            tracing::debug!(path = %base.path, %error, "the under store cannot copy the file; sending it again");
            Ok(false)
        }
    }
}

impl Base {
    /// Completes the upload of a sealed append, and then has the workers hand over the blocks of the base.
    ///
    /// The seal keeps other writers out until the commit, so the next append finds the blocks in place.
    pub(super) async fn commit_and_link(&self, files: &Files, data: &mut DataWriter) -> crate::Result<()> {
        let uploader = data.uploader();
        // The caller's entry may be old, or come from a listing, which has no locations.
        let (committed, current) = join(data.commit_streams(), files.entry_by_inode(self.inode)).await;
        committed?;
        let current = current.ok().map(|entry| entry.status).filter(|status| status.file == self.status.file);
        let is_cached = !self.is_copied && data.has_cached_all();
        let base = current.as_ref().unwrap_or(&self.status);
        crate::write::link_blocks(&files.fs, base, data.status().file, uploader, is_cached).await;
        Ok(())
    }
}
