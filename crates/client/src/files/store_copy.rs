//! Starts a generation that an object store copies from another file, so that no data passes through the cluster.

use super::append::Base;
use super::draft::Content;
use super::store_upload::unless_unimplemented;
use super::{Begin, Condition, Draft, Entry, Files, Result};
use crate::FileStatus;
use crate::write::Transfer;
use futures::future::BoxFuture;
use proto::admin::open_transfer::Kind;
use proto::admin::{CopyObject, OpenTransfer};
use types::{Fingerprint, GfsPath, PersistenceState};

/// The attributes of its source that a copy replaces in the under store.
#[derive(Clone, Default, Debug)]
pub struct CopyDirectives {
    /// Whether the object gets [`Begin::headers`]. Otherwise pass the source's headers there.
    pub replaces_headers: bool,
    /// The new tags as a URL-encoded query, which may be empty. `None` keeps the source's.
    pub tagging: Option<String>,
}

impl Files {
    /// Starts a generation of `path` with the content of `source`. Write nothing else, and commit it. A copy of a file
    /// onto itself keeps its cached blocks, if the condition names that generation.
    ///
    /// Returns `None` unless both files are in the same object store, `path` is written through, and the servers
    /// support such copies. The commit fails as `Unimplemented` if the store turns out to have no copy operation.
    ///
    /// Errors: as [`Files::begin`], and `Stale` if the store no longer has that version of the source. If it changes
    /// after this call, the commit fails as if its condition had.
    pub fn begin_copy<'a>(
        &'a self,
        path: &'a GfsPath,
        source: &'a Entry,
        options: Begin,
        directives: CopyDirectives,
    ) -> BoxFuture<'a, Result<Option<Draft>>> {
        Box::pin(async move {
            let source = &source.status;
            if !is_object(source) {
                return Ok(None);
            }
            // With the same content, the new generation is an append of nothing.
            let is_in_place = options.condition == Condition::Generation(source.file);
            let content = if is_in_place { Content::Appended } else { Content::New };
            let mut draft = self.begin_draft(path, options, content).await?;
            if !draft.may_transfer() || draft.entry.status.mount_id != source.mount_id {
                return draft.abort().await.map(|()| None);
            }
            let CopyDirectives { replaces_headers, tagging } = directives;
            let kind = Some(Kind::Copy(CopyObject { source: source.file.to_wire(), replaces_headers, tagging }));
            let open = OpenTransfer { file: draft.file().to_wire(), kind, ..OpenTransfer::default() };
            let affinity = draft.file().container().block(0).expect("every container has a first block");
            let opened = Transfer::open(&self.fs, path.as_str(), affinity, open).await;
            match unless_unimplemented(opened.map_err(Into::into)) {
                Ok(Some(transfer)) => draft.data.adopt(transfer, source.length, source.crc32c()),
                Ok(None) => return draft.abort().await.map(|()| None),
                Err(error) => return Err(draft.fail(error).await),
            }
            if is_in_place && source.length > 0 {
                draft.base = Some(Box::new(Base { inode: draft.inode(), status: source.clone(), is_copied: true }));
            }
            Ok(Some(draft))
        })
    }
}

/// Returns whether a file is in an object store. Other stores have no ETags.
pub(super) fn is_object(file: &FileStatus) -> bool {
    let has_etag = matches!(Fingerprint::parse(&file.fingerprint), Some(Fingerprint::Etag(_)));
    has_etag && !file.folder && file.persistence == PersistenceState::Persisted
}
