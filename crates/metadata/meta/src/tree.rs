//! Records of tree operations: renames and deletes that reach an under store. A file is a tree of one object.
//!
//! An operation first journals a manifest of object versions, then works through it page by page, and touches no
//! other object. The namespace changes only after the store has done the work. The phases and their failure handling
//! are described in `design/store-changes.md`.

use crate::index::trim_slash;
use crate::key::{StateKey, manifest_key};
use crate::store::{Family, Read, StoreError};
use crate::txn::{fetch, missing};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use types::{AgeMs, ErrorKind, Fingerprint, GfsPath, InodeId, IntentId, MountId, Name, Reason};

/// A rename or delete in progress.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TreeOperation {
    pub user: SmolStr,
    pub inode: InodeId,
    pub source: TreePlace,
    pub kind: TreeKind,
    pub phase: TreePhase,
    /// Pages of commit markers are numbered after all data pages. Copying counts up and deleting counts down, so
    /// markers appear last and disappear first.
    pub data_pages: u32,
    pub marker_pages: u32,
    /// Objects in the manifest.
    pub objects: u64,
    /// Objects that the current phase has processed.
    pub objects_done: u64,
    /// Objects that were to be deleted but are still in the store, and the first few of their keys.
    pub kept_count: u64,
    pub kept_keys: Vec<String>,
    /// The first failure. The caller receives it when the operation ends.
    pub failure: Option<TreeFailure>,
}

/// A name in the namespace and its store key. A directory's key ends in `/`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TreePlace {
    pub path: GfsPath,
    pub key: String,
    pub parent: InodeId,
    pub name: Name,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TreeKind {
    Delete(DeleteScope),
    Rename(TreePlace),
    /// Renames a file over another. `replaced` is the version that the listing found at the target.
    Replace {
        target: TreePlace,
        replaced: Option<RecordedVersion>,
    },
}

/// The objects that a delete may find below its directory. Any other object fails it before anything is deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DeleteScope {
    /// No objects are allowed, because the delete is not recursive.
    Empty,
    /// All except those that appeared in a directory after it was listed.
    Listed,
    All,
    /// The delete of a file, whose object must be the version that the namespace knows.
    Unchanged,
    /// The delete of an expired file, unless its object is newer than this time. Used from [`crate::LEVEL_JOBS`] on.
    NotModifiedAfter(types::UnixMs),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TreePhase {
    /// Recording the manifest. The store is unchanged.
    Listing {
        after: Option<String>,
    },
    /// Renaming with one request, on a store that supports it.
    Renaming,
    Copying {
        page: u32,
    },
    /// The rename is committed. Its files take the fingerprints of the copies.
    Renewing {
        page: u32,
    },
    /// Deleting the recorded objects: those of a delete, or the sources of a committed rename.
    Deleting {
        page: u32,
    },
    /// Deleting the copies of a rename that failed before its commit.
    RollingBack {
        page: u32,
    },
    /// Removing the names of deleted objects after a delete failed, from `page` down to `lowest`.
    Pruning {
        page: u32,
        lowest: u32,
    },
}

/// Why an operation on an under store failed.
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[error("{message}")]
pub struct TreeFailure {
    pub cause: FailureCause,
    pub message: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum FailureCause {
    /// A refusal without a reason, recorded below [`crate::LEVEL_REASONS`].
    Refused,
    TargetExists,
    /// The caller disconnected or the store was unreachable. A retry starts a new operation.
    Interrupted,
    /// Recorded from [`crate::LEVEL_NATIVE`] on.
    NotEmpty,
    /// A refusal and the number of its [`Reason`], which this release need not know. Recorded from
    /// [`crate::LEVEL_REASONS`] on.
    RefusedFor(u8),
}

/// Part of a manifest, in key order.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ManifestPage {
    /// A listing that starts after this key covers the page.
    pub after: Option<String>,
    pub objects: Vec<RecordedObject>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecordedObject {
    /// Relative to the mount. It need not be a valid path.
    pub key: String,
    pub role: ObjectRole,
    pub version: RecordedVersion,
    pub copy: Option<RecordedCopy>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ObjectRole {
    Data,
    /// Tells readers that its directory is complete, such as `_SUCCESS`.
    CommitMarker,
    /// Directory listings may not show it, for example because its key is not a valid path.
    Unlisted,
    /// A temporary file of a GooseFS write.
    Temporary,
}

/// Identifies one write of an object. The fingerprint alone does not, because a rerun job writes identical bytes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecordedVersion {
    pub length: u64,
    pub mtime_ns: Option<i128>,
    pub fingerprint: Option<Fingerprint>,
    pub version_id: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecordedCopy {
    pub version: RecordedVersion,
    /// The copy already existed at the target with the source's content. Another program may have written it, so a
    /// rollback keeps it.
    pub adopted: bool,
}

/// The result of one step. Object numbers are positions in the current page.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TreeStep {
    Listed {
        objects: Vec<RecordedObject>,
        next: AfterListing,
    },
    Renamed,
    Copied {
        copies: Vec<(u32, RecordedCopy)>,
    },
    /// `kept`: the objects that are still in the store, ascending.
    Deleted {
        kept: Vec<u32>,
    },
    /// Processes the next page of a phase that changes only metadata.
    Continue,
    /// Abandons the current phase.
    Stop,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum AfterListing {
    More,
    Complete,
    /// The store renames natively. The objects are only a sample, which recovery uses to detect whether the rename
    /// happened.
    NativeRename,
    /// Complete, and the copy may overwrite this version of the target.
    Replacing(RecordedVersion),
}

/// The most recent reports of objects that a rename or delete left in a store, oldest first.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Leftovers {
    pub reports: Vec<Leftover>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Leftover {
    pub mount: MountId,
    pub key: String,
    pub reason: String,
    pub at: AgeMs,
}

impl TreeOperation {
    pub fn target(&self) -> Option<&TreePlace> {
        match &self.kind {
            TreeKind::Delete(_) => None,
            TreeKind::Rename(target) | TreeKind::Replace { target, .. } => Some(target),
        }
    }

    pub fn replaces(&self) -> bool {
        matches!(self.kind, TreeKind::Replace { .. })
    }

    /// Returns the key that a recorded object has after the rename.
    pub fn target_key(&self, key: &str) -> String {
        let suffix = key.strip_prefix(trim_slash(&self.source.key)).unwrap_or(key);
        format!("{}{suffix}", trim_slash(&self.target().unwrap_or(&self.source).key))
    }

    /// Returns whether this is a rename whose edge has moved. Such a rename is never undone.
    pub fn is_committed(&self) -> bool {
        self.target().is_some() && matches!(self.phase, TreePhase::Renewing { .. } | TreePhase::Deleting { .. })
    }

    /// Returns whether the operation stops when its caller disconnects. Committed renames and clean-ups run to
    /// completion.
    pub fn needs_caller(&self) -> bool {
        !self.is_committed() && !matches!(self.phase, TreePhase::RollingBack { .. } | TreePhase::Pruning { .. })
    }

    /// Reads the manifest page that the next step works on. It is empty while listing.
    pub fn current_page(&self, read: &dyn Read, intent: IntentId) -> Result<ManifestPage, StoreError> {
        match self.phase {
            TreePhase::Listing { .. } => Ok(ManifestPage::default()),
            TreePhase::Renaming => self.page(read, intent, 0),
            TreePhase::Copying { page }
            | TreePhase::Renewing { page }
            | TreePhase::Deleting { page }
            | TreePhase::RollingBack { page }
            | TreePhase::Pruning { page, .. } => self.page(read, intent, page),
        }
    }

    pub(crate) fn page(&self, read: &dyn Read, intent: IntentId, page: u32) -> Result<ManifestPage, StoreError> {
        let key = self.page_key(intent, page);
        fetch(read, Family::State, &key)?.ok_or_else(|| missing::<ManifestPage>(Family::State, &key))
    }

    pub(crate) fn page_count(&self) -> u32 {
        self.data_pages + self.marker_pages
    }

    pub(crate) fn page_key(&self, intent: IntentId, page: u32) -> Bytes {
        match page.checked_sub(self.data_pages) {
            None => manifest_key(intent, b'd', page),
            Some(marker_page) => manifest_key(intent, b'm', marker_page),
        }
    }
}

impl FailureCause {
    /// Returns the cause that records a refusal at feature level `level`.
    pub fn refusal(level: u32, reason: Reason) -> FailureCause {
        if level >= crate::LEVEL_REASONS { FailureCause::RefusedFor(reason.to_wire()) } else { FailureCause::Refused }
    }
}

impl TreeFailure {
    pub fn refused(message: String) -> TreeFailure {
        TreeFailure { cause: FailureCause::Refused, message }
    }

    pub fn is_not_empty(&self) -> bool {
        self.cause == FailureCause::NotEmpty
    }

    pub fn reason(&self) -> Reason {
        match self.cause {
            FailureCause::Refused => Reason::from_refusal_message(self.kind(), &self.message),
            FailureCause::RefusedFor(number) => Reason::from_wire(number.into()).unwrap_or(Reason::Other),
            FailureCause::NotEmpty => Reason::NotEmpty,
            FailureCause::TargetExists | FailureCause::Interrupted => Reason::Other,
        }
    }

    pub fn kind(&self) -> ErrorKind {
        match self.cause {
            FailureCause::Refused | FailureCause::RefusedFor(_) | FailureCause::NotEmpty => ErrorKind::Precondition,
            FailureCause::TargetExists => ErrorKind::AlreadyExists,
            FailureCause::Interrupted => ErrorKind::Unavailable,
        }
    }
}

/// Reads the reports of leftover objects.
pub fn leftovers(read: &dyn Read) -> Result<Leftovers, StoreError> {
    Ok(fetch(read, Family::State, StateKey::Leftovers)?.unwrap_or_default())
}
