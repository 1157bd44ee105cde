//! Log entries and records of the native file-system service. See `design/generations.md`.

use crate::access::{Creation, SetAcl};
use crate::entry::{CreateDirectory, CreateFile, Rename, SetXattr, UfsEntry};
use crate::extension::Headers;
use crate::record::Checksum;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;
use types::{BlockId, ContainerId, Fingerprint, GfsPath, IntentId, MountId, UnixMs, WorkerId};

/// Proposed only from [`crate::LEVEL_NATIVE`] on. Add new variants at the end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum NativeOp {
    /// Creates a draft, and returns its inode.
    Begin(BeginGeneration),
    /// Checks a draft's condition and reserves its key. Only then may its upload complete.
    Seal(ContainerId, Completion),
    /// Publishes a draft, and returns the file's inode.
    Commit(ContainerId, Completion),
    /// Discards a draft. For a sealed draft, the outcome is pending until [`NativeOp::Settle`].
    Abort(ContainerId),
    /// Releases the key of a sealed draft whose writer did not commit, given the object that is there now.
    Settle(IntentId, Option<UfsEntry>),
    /// Frees abandoned drafts and retired generations.
    Discard(Vec<ContainerId>),
    /// A rename that replaces its target. `Done::Nothing` means that only the target was removed: propose it again.
    Replace(Rename),
    Symlink {
        path: GfsPath,
        target: String,
    },
    SetTimes {
        path: GfsPath,
        modified: Option<NewTime>,
        accessed: Option<NewTime>,
    },
    SetXattr(SetXattr, XattrMode),
    /// Records the headers of a generation that was loaded from the under store.
    RecordHeaders(ContainerId, Headers),
    CreateStaging,
    /// Like `Begin`, for a draft that starts with the content of the generation in its condition. This variant and the
    /// next are proposed only from [`crate::LEVEL_SESSIONS`] on.
    BeginAppend(BeginGeneration),
    /// Like `Settle`, for a draft whose upload may have completed without a report.
    SettleInDoubt(IntentId, UfsEntry),
    /// Removes the path if it is this generation, is empty and exists only in the cache. Otherwise does nothing.
    /// Proposed only from [`crate::LEVEL_SESSIONS`] on.
    RemovePlaceholder(GfsPath, ContainerId),
    /// Records the results of deletes by key, in order. Proposed only from [`crate::LEVEL_OBJECTS`] on.
    ChangeObjects(Vec<crate::ObjectChange>),
    /// Records the headers of files that have none. Proposed only from [`crate::LEVEL_LOADED_HEADERS`] on.
    LoadHeaders(Vec<LoadedHeaders>),
    /// This variant and the next two are proposed only from [`crate::LEVEL_TEAMS`] on.
    SetAcl(SetAcl),
    /// Like `Begin`, with options for the rights of a new file.
    BeginWith(BeginGeneration, Creation),
    /// Like [`crate::Op::CreateDirectory`], with options for its rights.
    CreateDirectoryWith(CreateDirectory, Creation),
    /// Like `Begin`, for a draft that changes the generation in its condition in place. Proposed only from
    /// [`crate::LEVEL_OPEN_FILES`] on.
    BeginPatch(BeginGeneration),
    /// Like `CreateDirectoryWith`, for a marker. S3 requests no rights, so remembered ones apply again. Proposed only
    /// from [`crate::LEVEL_PREFIX_RIGHTS`] on.
    CreatePrefix(CreateDirectory, Creation),
    /// Like `Begin`, for a draft that changes a part of the generation in its condition, and cannot be merged.
    /// Proposed only from [`crate::LEVEL_EDITS`] on.
    BeginEdit(BeginGeneration),
    /// Records the identity of a local store's directory. Proposed only from [`crate::LEVEL_STORE_IDENTITY`] on.
    RecordStoreDirectory(MountId, u64),
}

/// The headers of one generation, as read from the under store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoadedHeaders {
    pub container: ContainerId,
    /// The file's modification time before the read. If it has changed since, the headers may be outdated.
    pub modified: UnixMs,
    pub headers: Headers,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BeginGeneration {
    /// Without a write type, the directory's policy applies, or else CACHE_THROUGH.
    pub file: CreateFile,
    pub condition: Condition,
    /// `None` keeps the headers of the replaced file.
    pub headers: Option<Headers>,
}

/// The state that a path must have for a commit to succeed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Condition {
    Any,
    Absent,
    Generation(ContainerId),
}

/// The properties of a generation that its writer knows only at the end.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Completion {
    /// The depth of the draft's path, for which the leader reserves the ids of missing parents.
    pub depth: u16,
    pub length: u64,
    pub checksum: Option<Checksum>,
    pub locations: Vec<(BlockId, Vec<WorkerId>)>,
    pub persist_after_ms: Option<u64>,
    pub etag: Option<String>,
    pub modified: Option<UnixMs>,
    /// `None` removes the attribute.
    pub xattrs: BTreeMap<String, Option<Vec<u8>>>,
}

/// A path and its location in the under store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Placement {
    pub path: GfsPath,
    pub mount: MountId,
    pub key: String,
}

/// Marks an incomplete file in [`crate::SystemDirectory::Drafts`] as the next generation of a path.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Draft {
    pub placement: Placement,
    /// Missing parents are created.
    pub recursive: bool,
    pub condition: Condition,
    /// The upload must not replace any object.
    pub if_absent: bool,
    /// The only object version that the upload may replace.
    pub replaces: Option<Fingerprint>,
    /// The owner of the uploaded object. The draft itself belongs to its writer.
    pub owner: SmolStr,
    /// The intent that reserves the key, and the completion that recovery commits if the upload succeeded.
    pub sealed: Option<(IntentId, Completion)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum NewTime {
    Now,
    At(UnixMs),
}

/// Whether an extended attribute must be absent (`Create`) or present (`Replace`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum XattrMode {
    Any,
    Create,
    Replace,
}
