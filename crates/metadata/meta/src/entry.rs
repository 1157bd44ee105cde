//! Journal entries. An entry is a request plus every input that could differ between replicas.
//!
//! Variants are serialized by position, so new ones must be added at the end. Golden tests pin the encoding.

mod ids;
mod level;
mod redact;

use crate::audit::Fault;
use crate::native::NativeOp;
use crate::permission::Caller;
use crate::record::Checksum;
use crate::tree::{TreeFailure, TreeStep};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use types::{
    AgeMs, Attempt, BlockId, CacheShare, ClusterId, ContainerId, FileId, Fingerprint, GfsPath, Incarnation, InodeId,
    IntentId, LoadId, LogIndex, Mode, MountId, Name, OperationId, ReadPolicy, UnixMs, WorkerId, WriteType,
};

/// The highest feature level that this release supports. A feature level is a version of the apply logic.
pub const MAX_FEATURE_LEVEL: u32 = 27;
/// The feature level of a new journal, regardless of the release that created it. [`RaiseRules`] raises it.
pub const FIRST_FEATURE_LEVEL: u32 = 1;
/// From this level, requesting a persist that is waiting for a retry cancels the retry delay.
pub(crate) const LEVEL_IMMEDIATE_RETRY: u32 = 2;
/// From this level, journal entries can repair audit findings.
pub const LEVEL_REPAIRS: u32 = 3;
/// From this level, metadata that has not been accessed for some time can expire.
pub const LEVEL_EXPIRY: u32 = 3;
/// From this level, an entry may hold several mutations, and a load session records its progress.
pub const LEVEL_BATCHES: u32 = 3;
/// From this level, writing a file or changing a directory's entries always makes its modification time differ from its
/// creation time, even if the wall clock stalls. This distinguishes the inode from one that was only loaded from the
/// under store.
pub const LEVEL_DISTINCT_MTIME: u32 = 4;
/// From this level, each operation outcome is a single record, stored in log order.
pub(crate) const LEVEL_ORDERED_OUTCOMES: u32 = 5;
/// From this level, a namespace can restrict which paths are cached and set its share of the cache.
pub const LEVEL_CACHE_RULES: u32 = 6;
/// From this level, a new directory tracks whether it has ever had a subdirectory.
pub(crate) const LEVEL_FLAT_DIRECTORIES: u32 = 7;

/// From this level, files and directories can be pinned.
pub const LEVEL_PINS: u32 = 8;
/// From this level, under-store changes finish before they are acknowledged, and do not touch other writers' objects.
pub const LEVEL_UFS_SAFETY: u32 = 9;
/// From this level, the native file-system service and inode record version 3 are available.
pub const LEVEL_NATIVE: u32 = 10;
/// From this level, background jobs, replication bounds, TTLs and active sync are available.
pub const LEVEL_JOBS: u32 = 11;
/// From this level, the cluster records the usage history for the savings report.
pub const LEVEL_USAGE: u32 = 12;
/// From this level, freshness policies and loads by key range are available, and a restore suspends access keys and the
/// TTL rules that delete objects.
pub const LEVEL_FRESHNESS: u32 = 13;
/// From this level, clients can hold sessions with locks and open generations, and a generation can extend another.
pub const LEVEL_SESSIONS: u32 = 14;
/// From this level, workers can be drained, stopped gracefully and forgotten.
pub const LEVEL_WORKERS: u32 = 14;
/// From this level, objects can be deleted by key, and the headers of a generation can include its tags.
pub const LEVEL_OBJECTS: u32 = 14;
/// From this level, the cluster stores tokens and revoked certificates, and can create private namespaces.
pub const LEVEL_CREDENTIALS: u32 = 15;
/// From this level, a refused rename or delete records its reason.
pub const LEVEL_REASONS: u32 = 16;
/// From this level, load jobs record the headers of objects.
pub const LEVEL_LOADED_HEADERS: u32 = 17;
/// From this level, inodes follow the modification times of their under store.
pub const LEVEL_STORE_TIMES: u32 = 17;
/// From this level, a conflict at a key that a file has left does not park its upload.
pub const LEVEL_RENAMED_UPLOADS: u32 = 17;
/// From this level, rights are inherited and remembered, and the journal holds ACLs, groups, disabled users and limits.
pub const LEVEL_TEAMS: u32 = 18;
/// From this level, a mount records what its store can do, and Azure, GCS and OSS can be mounted.
pub const LEVEL_STORES: u32 = 19;
/// From this level, changes in place from several hosts are merged, and a lock waits for the drafts of its last holder.
pub const LEVEL_OPEN_FILES: u32 = 20;
/// From this level, the namespace's wall time follows a clock that is set back, and the incomplete files of official
/// clients are marked.
pub const LEVEL_CORRECTED_CLOCK: u32 = 21;
/// From this level, databases can be attached and tables followed.
pub const LEVEL_TABLES: u32 = 23;
/// From this level, the leader submits warming jobs. An earlier release would run one as a load without a bound.
pub const LEVEL_WARMING: u32 = 23;
/// From this level, tokens are counted and indexed by their parent, which allows far more of them.
pub const LEVEL_TOKEN_INDEX: u32 = 23;
/// From this level, a directory records that only an unfinished upload or rename has marked it as persisted.
pub const LEVEL_PRESUMED_DIRECTORIES: u32 = 23;
/// From this level, a directory keeps its rights when its keys are deleted, and those rights decide who may recreate it.
pub const LEVEL_PREFIX_RIGHTS: u32 = 24;
/// From this level, a restore suspends the logins of ordinary users.
pub const LEVEL_SUSPENDED_LOGINS: u32 = 24;
/// Loads can name zones, and the usage history has the bytes that cross zones.
pub const LEVEL_ZONES: u32 = 24;
/// From this level, a private directory that has vanished from a bucket gets its rights back when it is created again.
pub const LEVEL_PRIVATE_DIRECTORIES: u32 = 25;
/// From this level, a draft records that it edits its file, even if it is neither an append nor a patch.
pub const LEVEL_EDITS: u32 = 25;
/// From this level, a placeholder records its session, and yields to a stored object once that has ended.
pub const LEVEL_CLAIMS: u32 = 25;
/// From this level, buckets at different endpoints do not overlap, and a local store's directory is recorded.
pub const LEVEL_STORE_IDENTITY: u32 = 25;
/// From this level, each leadership is recorded, so that workers recognise state that was put back from a copy.
pub const LEVEL_LEADERSHIPS: u32 = 26;
/// From this level, a rename advances the change time of the entry that it moves, and so does an outside overwrite.
pub const LEVEL_RENAME_TIMES: u32 = 26;
/// From this level, a file records when its content got its key, and a loaded directory's times follow its new names.
pub const LEVEL_KEY_TIMES: u32 = 27;

/// The ids that the leader reserves for the inodes that an entry may create: `count` inode ids starting at `inode`, and
/// `count` containers starting at `container`. A rejected entry consumes them too.
///
/// In the docs of each operation, "Ids" is the number of ids that it needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Ids {
    pub inode: InodeId,
    pub container: ContainerId,
    pub count: u32,
}

/// One journal entry: an operation, its caller, and the times and ids that the leader assigned to it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub wall: UnixMs,
    pub age: AgeMs,
    /// The caller on whose behalf the operation runs.
    pub who: Caller,
    pub operation: Option<OperationId>,
    pub ids: Ids,
    pub op: Op,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Op {
    Format(Format),
    CreateFile(CreateFile),
    CompleteFile(CompleteFile),
    CreateDirectory(CreateDirectory),
    Rename(Rename),
    Remove(Remove),
    SetAttribute(SetAttribute),
    CommitLocation(CommitLocation),
    CloseStream(CloseStream),
    SchedulePersist(SchedulePersist),
    GrantPersist(GrantPersist),
    FinishPersist(FinishPersist),
    FailPersist(FailPersist),
    ExpireIncomplete(ExpireIncomplete),
    BeginAttempt(BeginAttempt),
    CloseIntent(CloseIntent),
    Collect(Collect),
    OpenLoad(OpenLoad),
    LoadPage(LoadPage),
    AbortLoad(AbortLoad),
    LoadPath(LoadPath),
    Sync(Sync),
    CreateMount(CreateMount),
    UpdateMount(UpdateMount),
    DeleteMount(DeleteMount),
    RegisterWorker(RegisterWorker),
    ForgetOperations(ForgetOperations),
    RaiseRules(RaiseRules),
    SetXattr(SetXattr),
    MarkLost(MarkLost),
    BeginPersist(BeginPersist),
    AnnounceStream(AnnounceStream),
    BeginIncarnation(BeginIncarnation),
    HoldPersist(HoldPersist),
    Repair(Repair),
    NoteUse(NoteUse),
    Expire(Expire),
    Batch(Batch),
    RestrictCache(RestrictCache),
    ShareCache(ShareCache),
    Pin(Pin),
    UpdateRootMount(UpdateRootMount),
    AdvanceTree(AdvanceTree),
    /// A recursive [`Remove`] that fails if a directory has gained objects in the store since it was listed.
    RemoveListed(Remove),
    Native(NativeOp),
    AccessKey(crate::AccessKeyOp),
    Job(Box<crate::job::JobOp>),
    ActiveSync(crate::ActiveSyncOp),
    Ttl(crate::TtlOp),
    RecordUsage(crate::RecordUsage),
    Freshness(crate::FreshnessOp),
    Session(crate::SessionId, crate::SessionOp),
    ForgetWorker(ForgetWorker),
    Worker(crate::WorkerOp),
    Credential(crate::CredentialOp),
    /// A [`CreateMount`] whose directory only its owner and group may enter. From [`crate::LEVEL_CREDENTIALS`].
    CreatePrivateMount(CreateMount),
    SetLimits(crate::SetLimits),
    User(crate::UserOp),
    RecordCapabilities(crate::RecordCapabilities),
    Table(Box<crate::TableOp>),
    /// A [`CreateFile`] of an official client, which leaves the file behind if the write fails.
    CreateOfficialFile(CreateFile),
    BeginLeadership(crate::BeginLeadership),
}

/// Reports the result of one step of a rename or delete. Returns `Done::Pending` while the operation continues. Ids: 1
/// if the step reports copies.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AdvanceTree {
    pub intent: IntentId,
    /// The intent's attempt when the step started. Every step increments it, so each result is applied once.
    pub attempt: Attempt,
    pub step: TreeStep,
    pub failure: Option<TreeFailure>,
}

/// Creates `/`, whose inode is always [`crate::ROOT`]. A cluster rejects all other entries until it is formatted. Ids:
/// 1.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Format {
    pub cluster: ClusterId,
    pub owner: String,
    pub group: String,
    pub mode: Mode,
    pub root: MountSpec,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MountSpec {
    pub uri: String,
    pub read_only: bool,
    pub shared: bool,
    pub properties: BTreeMap<String, String>,
    pub secrets: BTreeMap<String, Vec<u8>>,
    pub write_policy: Option<WriteType>,
    pub read_policy: Option<ReadPolicy>,
}

impl MountSpec {
    /// Returns the specification of a writable mount with no properties, secrets or policies.
    pub fn plain(uri: impl Into<String>) -> MountSpec {
        MountSpec {
            uri: uri.into(),
            read_only: false,
            shared: false,
            properties: BTreeMap::new(),
            secrets: BTreeMap::new(),
            write_policy: None,
            read_policy: None,
        }
    }
}

/// Creates an incomplete file. Returns `Done::Inode`. Ids: one per path component, to allow for missing parents.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CreateFile {
    pub path: GfsPath,
    pub block_bytes: u64,
    pub recursive: bool,
    pub mode: Mode,
    /// `None` selects the namespace's effective write policy, or MUST_CACHE if it has none.
    pub write_type: Option<WriteType>,
}

/// Sets a file's length and makes it readable. Ids: 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CompleteFile {
    pub path: GfsPath,
    /// Takes precedence over `path` if set.
    pub file: Option<FileId>,
    pub length: u64,
    pub checksum: Option<Checksum>,
    pub locations: Vec<(BlockId, Vec<WorkerId>)>,
    /// For ASYNC_THROUGH, the delay before the file is persisted.
    pub persist_after_ms: Option<u64>,
    /// Set if an asynchronous write fell back to writing directly to the under store.
    pub force_persisted: bool,
}

/// Creates a directory. Ids: one per path component.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CreateDirectory {
    pub path: GfsPath,
    pub recursive: bool,
    pub allow_exists: bool,
    pub mode: Mode,
}

/// Renames a file or directory, and never replaces the target. Returns `Done::Inode` if the rename is complete, or
/// `Done::Pending` if the under store must move objects first. Ids: 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rename {
    pub path: GfsPath,
    pub to: GfsPath,
}

/// Removes a file or directory. Returns `Done::Nothing` if the removal is complete, or `Done::Pending` if the under
/// store must delete objects first. Ids: 0.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Remove {
    pub path: GfsPath,
    pub recursive: bool,
    pub goosefs_only: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetAttribute {
    pub path: GfsPath,
    pub mode: Option<Mode>,
    pub owner: Option<String>,
    pub group: Option<String>,
    pub recursive: bool,
}

/// Records which workers hold the unpersisted blocks of a file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CommitLocation {
    pub path: GfsPath,
    pub file: Option<FileId>,
    pub locations: Vec<(BlockId, Vec<WorkerId>)>,
}

/// Records that a worker is about to complete the under-store stream of an incomplete file. After this entry, the
/// object may appear at any time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AnnounceStream {
    pub container: ContainerId,
}

/// Records that a worker closed the under-store stream of an incomplete file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CloseStream {
    pub container: ContainerId,
    pub fingerprint: Option<Fingerprint>,
    pub length: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SchedulePersist {
    pub path: GfsPath,
    pub after_ms: u64,
}

/// Starts a new persist attempt. Uploads of older attempts can no longer be granted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BeginPersist {
    pub container: ContainerId,
    pub attempt: Attempt,
}

/// Allows one attempt to complete its upload. Rejected if the file was removed or a newer attempt has started.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GrantPersist {
    pub container: ContainerId,
    pub attempt: Attempt,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FinishPersist {
    pub container: ContainerId,
    pub attempt: Attempt,
    pub fingerprint: Option<Fingerprint>,
    pub length: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FailPersist {
    pub container: ContainerId,
    pub attempt: Attempt,
    pub retry_after_ms: u64,
    pub error: String,
}

/// Removes an incomplete file that its writer has abandoned.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ExpireIncomplete {
    pub container: ContainerId,
}

/// Records that the leader is about to send under-store requests for this intent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BeginAttempt {
    pub intent: IntentId,
    pub attempt: Attempt,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CloseIntent {
    pub intent: IntentId,
    pub attempt: Attempt,
    pub end: IntentEnd,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum IntentEnd {
    /// The under store performed the operation. For a renamed file, `fingerprint` is the version of the new object.
    Done { fingerprint: Option<Fingerprint> },
    /// The under store refused the operation and is unchanged. The reservation is released, and a renamed inode keeps
    /// its old path.
    Refused { why: String },
    /// Like `Done`, for a rename that the under store performed by copying. The source still exists, and a new intent
    /// deletes it.
    Copied { fingerprint: Option<Fingerprint> },
    /// Like `Copied`, for a directory. `renewed` lists the objects whose copies have new versions.
    CopiedTree { renewed: Vec<Renewed> },
    /// Like `Done`, for an operation that vacates a key while an upload at or below the key may still complete. A new
    /// intent reserves the key, and later deletes any object that the upload creates.
    DoneForNow,
}

/// The old and new versions of an object in a directory that was renamed by copying.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Renewed {
    /// The key relative to the directory, such as `dir/file`.
    pub key: String,
    /// The version of the source.
    pub was: Fingerprint,
    /// The version of the copy.
    pub is: Fingerprint,
}

/// Frees up to `limit` inodes in a detached directory. Returns `Done::Collected`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Collect {
    pub directory: InodeId,
    pub limit: u32,
}

/// The metadata of one object or directory, as reported by the under store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UfsEntry {
    pub name: Name,
    pub directory: bool,
    pub length: u64,
    pub modified: Option<UnixMs>,
    pub fingerprint: Option<Fingerprint>,
    pub owner: Option<String>,
    pub group: Option<String>,
    pub mode: Option<Mode>,
}

/// Opens a load session for a directory. Returns `Done::Load`, or `Reject::Busy` if the directory already has one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OpenLoad {
    pub directory: InodeId,
    /// The applied index before the request was sent to the under store.
    pub seen: LogIndex,
}

/// Inserts the listed names that the directory does not have yet. The last page sets `loaded`. Ids: one per item.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoadPage {
    pub directory: InodeId,
    pub load: LoadId,
    pub items: Vec<UfsEntry>,
    pub last: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AbortLoad {
    pub directory: InodeId,
    pub load: LoadId,
}

/// Inserts the result of an under-store lookup of one path, with its ancestors. `chain` has one element for each path
/// component below the mount root, and ends with the path itself. Returns `Done::Inode`. Ids: one per component.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoadPath {
    pub path: GfsPath,
    pub mount: MountId,
    /// The key that was looked up. The entry is rejected if the path now maps to a different key.
    pub key: String,
    pub chain: Vec<UfsEntry>,
    /// The applied index before the request was sent to the under store.
    pub seen: LogIndex,
}

/// Updates an inode from an under-store lookup. The object may be missing (`None`), unchanged, or a different version,
/// which starts a new generation. Changes nothing unless the inode is persisted, complete, not covered by an intent,
/// and unchanged since `seen`. Ids: 1.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Sync {
    pub inode: InodeId,
    pub key: String,
    pub found: Option<UfsEntry>,
    /// The applied index before the request was sent to the under store.
    pub seen: LogIndex,
}

/// Mounts an under store as a namespace. Returns `Done::Mount`. Ids: 1.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CreateMount {
    pub name: Name,
    pub spec: MountSpec,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UpdateMount {
    pub name: Name,
    pub read_only: Option<bool>,
    pub shared: Option<bool>,
    /// If set, replaces all properties. `secrets` works the same way.
    pub properties: Option<BTreeMap<String, String>>,
    pub secrets: Option<BTreeMap<String, Vec<u8>>>,
    /// `Some(None)` clears the policy.
    pub write_policy: Option<Option<WriteType>>,
    pub read_policy: Option<Option<ReadPolicy>>,
}

/// Replaces the properties and sealed secrets of the root store. Proposed only from [`LEVEL_UFS_SAFETY`] on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UpdateRootMount {
    pub properties: BTreeMap<String, String>,
    pub secrets: BTreeMap<String, Vec<u8>>,
}

/// Unmounts a namespace. Drops its metadata and cached blocks, and does not change the under store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DeleteMount {
    pub name: Name,
}

/// Assigns a worker its id and a new epoch. Returns `Done::Worker`. `new_id` is used if `worker` is `None` and both the
/// address and the identity are unknown.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RegisterWorker {
    pub worker: Option<WorkerId>,
    pub new_id: WorkerId,
    pub identity: u128,
    pub host: String,
    pub rpc_port: u16,
    pub web_port: u16,
    /// The leader has no live session for the id at this address, so a worker with blank disks may take over the id.
    pub session_lost: bool,
}

/// Removes a worker's record, unless it has registered again since `epoch`. Proposed only from [`LEVEL_WORKERS`] on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ForgetWorker {
    pub worker: WorkerId,
    pub epoch: types::SessionEpoch,
}

/// Restricts which paths workers cache. For each namespace that contains any of `paths`, those paths replace its
/// previous list. Listing the namespace's own path lifts the restriction. Proposed only from [`LEVEL_CACHE_RULES`] on,
/// because older releases cannot decode it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestrictCache {
    pub paths: Vec<GfsPath>,
}

/// Sets a namespace's share of the cache. With `None`, the namespace competes for capacity with the others. Proposed
/// only from [`LEVEL_CACHE_RULES`] on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShareCache {
    pub name: Name,
    pub share: Option<CacheShare>,
}

/// Pins or unpins a file, or a directory and all its descendants. Workers do not evict pinned blocks. Proposed only
/// from [`LEVEL_PINS`] on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Pin {
    pub path: GfsPath,
    pub pinned: bool,
}

/// Drops at most `limit` operation outcomes that are older than `before`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ForgetOperations {
    pub before: AgeMs,
    pub limit: u32,
}

/// Raises the feature level to `version`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RaiseRules {
    pub version: u32,
}

/// Starts a new incarnation after a forced recovery, so that new ids never collide with ids allocated by masters that
/// may have continued from the same state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BeginIncarnation {
    /// The incarnation that ends. If two entries name the same incarnation, only the first takes effect.
    pub after: Incarnation,
}

/// Cancels a scheduled persist. The file stays in the cache until a persist is requested again. Rejected as stale if no
/// persist is scheduled.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct HoldPersist {
    pub container: ContainerId,
}

/// Several mutations from one caller, applied in order and independently. A rejected item changes nothing and does not
/// undo the others. Returns `Done::Batch`. Ids: the sum for all items.
///
/// Rejected below [`LEVEL_BATCHES`], because older releases cannot decode it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Batch {
    pub items: Vec<BatchItem>,
}

/// The maximum number of items in a batch. The items are published together, so this bounds how long a reader may wait.
pub const MAX_BATCH_ITEMS: usize = 1_000;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BatchItem {
    /// Determines the item's operation id, which is [`OperationId::of_item`] of the entry's id.
    pub number: u32,
    pub op: BatchOp,
}

/// The operations allowed in a batch. This is a separate enum so that batches cannot nest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum BatchOp {
    CreateFile(CreateFile),
    CompleteFile(CompleteFile),
    CreateDirectory(CreateDirectory),
    Remove(Remove),
    RemoveListed(Remove),
}

impl BatchOp {
    pub fn path(&self) -> &GfsPath {
        match self {
            BatchOp::CreateFile(op) => &op.path,
            BatchOp::CompleteFile(op) => &op.path,
            BatchOp::CreateDirectory(op) => &op.path,
            BatchOp::Remove(op) | BatchOp::RemoveListed(op) => &op.path,
        }
    }
}

/// Converts a batch item to the equivalent standalone operation.
impl From<BatchOp> for Op {
    fn from(op: BatchOp) -> Op {
        match op {
            BatchOp::CreateFile(op) => Op::CreateFile(op),
            BatchOp::CompleteFile(op) => Op::CompleteFile(op),
            BatchOp::CreateDirectory(op) => Op::CreateDirectory(op),
            BatchOp::Remove(op) => Op::Remove(op),
            BatchOp::RemoveListed(op) => Op::RemoveListed(op),
        }
    }
}

/// Sets (`Some`) or removes (`None`) one extended attribute.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SetXattr {
    pub path: GfsPath,
    pub name: String,
    pub value: Option<Vec<u8>>,
}

/// Marks an unpersisted file as `PersistenceState::Lost`, because all its copies are permanently lost.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MarkLost {
    pub container: ContainerId,
}

/// Repairs an audit finding. Rejected as stale if the finding no longer applies. Ids: 1.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Repair {
    pub fault: Fault,
}

/// Records accesses to containers in the current tracking period.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NoteUse {
    /// Start a new tracking period first, and record the accesses in the new period.
    pub begins: bool,
    pub containers: Vec<ContainerId>,
}

/// Drops those `inodes` that can be reloaded unchanged from the under store and have not been accessed for `unused_ms`,
/// measured on the age clock. Returns `Done::Collected`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Expire {
    pub unused_ms: u64,
    pub inodes: Vec<InodeId>,
}
