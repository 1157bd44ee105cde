//! Database records: a version byte followed by postcard. Golden tests pin the layout.

use crate::access::AccessChange;
use crate::entry::{Entry, MountSpec, SetAttribute};
use crate::extension::{Extension, Field};
use crate::job::{Job, JobPaths, JobTable, ReplicationRules};
use crate::permission::Caller;
use crate::store::StoreError;
use crate::tree::{Leftovers, ManifestPage, TreeFailure, TreeOperation};
use crate::worker_orders::WorkerOrders;
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use smol_str::SmolStr;
use std::collections::{BTreeMap, BTreeSet};
use types::{
    AgeMs, Attempt, CacheShare, ClusterId, ContainerId, Fingerprint, FreshnessPolicy, GfsPath, Incarnation, InodeId,
    IntentId, LoadId, LogIndex, Mode, MountId, Name, OperationId, PersistenceState, ReadPolicy, UnixMs, WorkerId,
    WriteType,
};

/// The initial buffer capacity, in bytes. Most records and entries fit, so encoding them allocates once.
const ENCODE_CAPACITY: usize = 160;

/// A value with a versioned encoding.
pub trait Record: Serialize + DeserializeOwned {
    /// The version, written as the first byte. Decoding a higher version fails with an error that names the record
    /// type.
    const VERSION: u8;
    /// The name of the record type, for error messages.
    const WHAT: &'static str;

    fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(ENCODE_CAPACITY);
        self.write_to(&mut out);
        Bytes::from(out)
    }

    /// Encodes the record into `out`, replacing its contents.
    fn write_to(&self, out: &mut Vec<u8>) {
        write_as(Self::VERSION, self, out);
    }

    /// Decodes a record. Fails on an unknown version or corrupt bytes, with a message that names the record type.
    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        decode_as(Self::VERSION, Self::WHAT, bytes)
    }
}

pub(crate) fn write_as(version: u8, record: &impl Serialize, out: &mut Vec<u8>) {
    out.clear();
    out.push(version);
    *out = postcard::to_extend(record, std::mem::take(out)).expect("records contain no sequences of unknown length");
}

pub(crate) fn decode_as<R: DeserializeOwned>(
    expected_version: u8,
    kind_name: &str,
    bytes: &[u8],
) -> Result<R, StoreError> {
    let corrupt = |reason: String| StoreError {
        what: format!("read a {kind_name} record: {reason}"),
        kind: types::ErrorKind::Corrupt,
    };
    match bytes.split_first() {
        Some((&version, rest)) if version == expected_version => {
            postcard::from_bytes(rest).map_err(|err| corrupt(format!("{err} in {} bytes", bytes.len())))
        }
        Some((&version, _)) => Err(corrupt(format!(
            "unsupported version {version} (this release writes {expected_version}); use the release that wrote the data"
        ))),
        None => Err(corrupt("it is empty".to_owned())),
    }
}

/// A file or directory, stored under its edge key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Inode {
    pub id: InodeId,
    /// The id used on the wire. A file gets a new container for each generation of its content. A directory's container
    /// never changes.
    pub container: ContainerId,
    pub owner: SmolStr,
    pub group: SmolStr,
    pub mode: Mode,
    pub created: UnixMs,
    pub modified: UnixMs,
    /// The journal entry that last changed this inode in a way that a load or sync must not undo.
    pub changed: LogIndex,
    /// Overrides the store key that the path implies, while a rename has not yet moved the objects. The key is relative
    /// to the mount. The descendants of a directory inherit it as their prefix.
    pub store_key: Option<String>,
    pub xattrs: BTreeMap<String, Vec<u8>>,
    pub node: Node,
    /// Use [`Inode::extension`] and [`Inode::extend`].
    #[serde(skip)]
    pub extension: Option<Box<Extension>>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Node {
    File(File),
    Directory(Directory),
}

/// The whole-file checksum supplied at completion: the wire number of its type, and its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Checksum {
    pub kind: u8,
    pub value: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct File {
    pub complete: bool,
    /// The length in bytes, which is 0 until the file is complete.
    pub length: u64,
    pub block_bytes: u64,
    pub write_type: WriteType,
    pub persistence: PersistenceState,
    /// The version of the under-store object that this generation corresponds to. `None` if the file is not persisted,
    /// or the store reports no versions.
    pub fingerprint: Option<Fingerprint>,
    /// The object version and the length that were reported when this container's under-store stream was closed.
    pub closed: Option<(Option<Fingerprint>, u64)>,
    pub checksum: Option<Checksum>,
    /// The journaled locations of unpersisted blocks, as (block index, workers). Cleared when the file is persisted.
    pub locations: Vec<(u32, Vec<WorkerId>)>,
    /// The age at which the file was created, used to expire it if it stays incomplete.
    pub opened: AgeMs,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Directory {
    /// The number of entries.
    pub children: u64,
    /// All entries that the under store had at some point in time have been loaded.
    pub loaded: bool,
    /// The directory is known to exist in the under store, as a marker object, a prefix or a real directory.
    pub persisted: bool,
    /// The journal entry that last removed or renamed one of the directory's entries. A single-path load based on an
    /// older lookup is rejected.
    pub removed_at: LogIndex,
    /// Set if the directory is the root of a mount.
    pub mount: Option<MountId>,
    /// The directory has never had a subdirectory, so a tree traversal need not scan millions of files to find one.
    /// False if unknown, as for directories created below [`crate::entry::LEVEL_FLAT_DIRECTORIES`]. Encoded in the
    /// record version.
    #[serde(skip)]
    pub flat: bool,
}

/// The location record of an inode: the parent and the name of its edge.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Parent {
    pub parent: InodeId,
    pub name: Name,
}

/// The recorded outcome of an operation that took effect, used to answer retries.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OperationRecord {
    pub inode: Option<InodeId>,
    pub mount: Option<MountId>,
    /// Set while the outcome is undecided. Closing this intent decides it.
    pub pending: Option<IntentId>,
    pub age: AgeMs,
    /// Set if the operation failed in the under store. A retry receives the same error.
    pub failure: Option<TreeFailure>,
}

/// A mounted under store, either of the root or of a namespace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Mount {
    pub id: MountId,
    /// `/`, or `/name`.
    pub path: GfsPath,
    pub uri: String,
    pub read_only: bool,
    pub shared: bool,
    pub properties: BTreeMap<String, String>,
    /// Encrypted by the master before it proposes the entry. This crate cannot decrypt them.
    pub secrets: BTreeMap<String, Vec<u8>>,
    pub write_policy: Option<WriteType>,
    pub read_policy: Option<ReadPolicy>,
    pub created: UnixMs,
    /// Workers cache only files at or below these paths. An empty list allows all paths. Always empty below
    /// [`crate::LEVEL_CACHE_RULES`].
    pub cached: Vec<GfsPath>,
    /// With `None`, the mount shares the cache capacity with all other mounts that have no share. Always `None` below
    /// [`crate::LEVEL_CACHE_RULES`].
    pub share: Option<CacheShare>,
    /// Always unset for the root store, whose policy is a setting.
    pub freshness: FreshnessPolicy,
    /// Always `None` below [`crate::LEVEL_STORES`]. Read it with [`Mount::store_capabilities`].
    pub capabilities: Option<crate::StoreCapabilities>,
}

impl Mount {
    pub(crate) fn new(id: MountId, path: GfsPath, spec: &MountSpec, created: UnixMs) -> Mount {
        Mount {
            id,
            path,
            uri: spec.uri.clone(),
            read_only: spec.read_only,
            shared: spec.shared,
            properties: spec.properties.clone(),
            secrets: spec.secrets.clone(),
            write_policy: spec.write_policy,
            read_policy: spec.read_policy,
            created,
            cached: Vec::new(),
            share: None,
            freshness: FreshnessPolicy::Unset,
            capabilities: None,
        }
    }

    /// Returns the write policy in effect. Namespaces and remote stores write through by default. A local root store is
    /// mostly scratch space, so its directories impose no policy.
    pub fn effective_write_policy(&self) -> Option<WriteType> {
        let is_remote = self.store_capabilities().is_remote;
        self.write_policy.or((is_remote || !self.path.is_root()).then_some(WriteType::CacheThrough))
    }

    /// Returns whether the store keeps owners and modes of its own.
    pub fn has_modes(&self) -> bool {
        self.store_capabilities().has_modes
    }

    /// Returns whether workers may cache `path`, which must be in this mount. Cost: one comparison per listed path.
    pub fn allows_caching(&self, path: &GfsPath) -> bool {
        self.cached.is_empty() || self.cached.iter().any(|listed| path.is_within(listed))
    }
}

/// A journaled under-store mutation, which stays open until an entry closes it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Intent {
    pub id: IntentId,
    pub mount: MountId,
    pub attempt: Attempt,
    /// A retry of this operation waits for the intent's outcome, even on a new leader.
    pub operation: Option<OperationId>,
    pub opened: AgeMs,
    pub kind: IntentKind,
}

/// The mutation that an intent performs.
///
/// Keys are relative to the mount, and a directory's key ends in `/`. `parent` and `name` identify the directory entry
/// that had the key when the intent was opened. From [`crate::LEVEL_UFS_SAFETY`] on, all renames and deletes are
/// `Tree`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum IntentKind {
    /// Deletes one object.
    DeleteFile { key: String, fingerprint: Option<Fingerprint>, parent: InodeId, name: Name },
    /// Deletes a prefix and all objects below it.
    DeleteTree { key: String, parent: InodeId, name: Name },
    /// Moves one object. The edge moves when the intent closes, and both names are reserved until then.
    RenameFile {
        from: String,
        to: String,
        fingerprint: Option<Fingerprint>,
        inode: InodeId,
        to_parent: InodeId,
        to_name: Name,
    },
    /// Moves all objects below a prefix. The edge has already moved, and the inode has `from` as its store key until
    /// the intent closes. `parent` and `name` are its previous location.
    MoveTree { from: String, to: String, inode: InodeId, parent: InodeId, name: Name },
    /// Creates a directory in the under store.
    MakeDirectory { key: String, inode: InodeId },
    /// A delayed second delete. Only leaders of an earlier release open it.
    DeleteAgain { key: String, parent: InodeId, name: Name },
    /// A rename or delete of recorded object versions.
    Tree(Box<TreeOperation>),
    /// Changes attributes in a store that keeps them. The inodes are updated after the store.
    SetAttributes { key: String, inode: InodeId, change: SetAttribute },
    /// Reserves the key of a sealed draft. Its upload may complete until the first attempt begins.
    Publish { path: GfsPath, key: String, container: ContainerId },
    /// Replaces `SetAttributes` from [`crate::LEVEL_TEAMS`] on. The caller decides which set-id bits are cleared.
    ChangeAccess { key: String, inode: InodeId, caller: Caller, change: Box<AccessChange> },
}

impl Intent {
    pub fn tree(&self) -> Option<&TreeOperation> {
        if let IntentKind::Tree(tree) = &self.kind { Some(tree) } else { None }
    }

    /// Returns the inode that stays visible while its objects are changed. Lookups below it must wait for the intent to
    /// close.
    pub fn unsettled_inode(&self) -> Option<InodeId> {
        match &self.kind {
            IntentKind::Tree(tree) => Some(tree.inode),
            IntentKind::MoveTree { inode, .. }
            | IntentKind::SetAttributes { inode, .. }
            | IntentKind::ChangeAccess { inode, .. } => Some(*inode),
            IntentKind::DeleteFile { .. }
            | IntentKind::DeleteTree { .. }
            | IntentKind::RenameFile { .. }
            | IntentKind::MakeDirectory { .. }
            | IntentKind::Publish { .. }
            | IntentKind::DeleteAgain { .. } => None,
        }
    }
}

/// A directory that has been unlinked, and whose children await garbage collection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Detached {
    pub since: AgeMs,
}

/// An open load session of a directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Load {
    pub id: LoadId,
    /// The mount and key prefix being listed. A page is rejected if the directory no longer has them.
    pub mount: MountId,
    pub key: String,
    /// The applied index before the first request was sent to the under store.
    pub seen: LogIndex,
    pub since: AgeMs,
    /// The number of names removed since the session was opened, at most [`MAX_TOMBSTONES`]. Each has its own tombstone
    /// record.
    pub removed: u32,
    /// The directory dropped a name that the under store may still have, so the last page must not mark it as loaded.
    pub holes: bool,
    /// The progress of the listing. `None` before the first page, and below [`crate::LEVEL_BATCHES`].
    pub reached: Option<LoadCursor>,
}

/// The position of a load session. All under-store entries up to this one, in key order, have been loaded.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LoadCursor {
    /// The last entry of the last non-empty page.
    pub name: Name,
    /// The entry is a directory, so its key ends in a slash and sorts accordingly.
    pub directory: bool,
    /// The age at which that page was applied.
    pub at: AgeMs,
}

/// A record whose later versions only append values, each of which is one zero byte while it is unset. The record is
/// written in the oldest version that holds all its values, which earlier releases can read.
trait ExtendedRecord: Serialize + DeserializeOwned {
    /// The value of [`Record::WHAT`].
    const WHAT: &'static str;
    /// The number of values that each version after the first appended.
    const ADDED: &'static [usize];
    fn oldest_version(&self) -> u8;

    /// Returns the number of values that an older version lacks.
    fn added_after(version: u8) -> usize {
        Self::ADDED.iter().skip(usize::from(version - 1)).sum()
    }
}

impl<R: ExtendedRecord> Record for R {
    #[allow(clippy::cast_possible_truncation, reason = "a record has few versions")]
    const VERSION: u8 = 1 + R::ADDED.len() as u8;
    const WHAT: &'static str = <R as ExtendedRecord>::WHAT;

    fn write_to(&self, out: &mut Vec<u8>) {
        let version = self.oldest_version();
        write_as(version, self, out);
        let length = out.len() - R::added_after(version);
        assert!(out[length..].iter().all(|byte| *byte == 0), "an unset value is one zero byte");
        out.truncate(length);
    }

    fn decode(bytes: &[u8]) -> Result<R, StoreError> {
        let kind_name = <R as ExtendedRecord>::WHAT;
        match bytes.first() {
            Some(&version) if (1..Self::VERSION).contains(&version) => {
                decode_as(version, kind_name, &[bytes, &vec![0; R::added_after(version)]].concat())
            }
            _ => decode_as(Self::VERSION, kind_name, bytes),
        }
    }
}

/// Version 2 is written from [`crate::LEVEL_BATCHES`] on.
impl ExtendedRecord for Load {
    const WHAT: &'static str = "load";
    const ADDED: &'static [usize] = &[1];
    fn oldest_version(&self) -> u8 {
        1 + u8::from(self.reached.is_some())
    }
}

/// Version 2 is written from [`crate::LEVEL_CACHE_RULES`] on, version 3 from [`crate::LEVEL_FRESHNESS`] on, and
/// version 4 from [`crate::LEVEL_STORES`] on.
impl ExtendedRecord for Mount {
    const WHAT: &'static str = "mount";
    const ADDED: &'static [usize] = &[2, 1, 1];
    fn oldest_version(&self) -> u8 {
        if self.capabilities.is_some() {
            return 4;
        }
        if self.freshness != FreshnessPolicy::Unset {
            return 3;
        }
        1 + u8::from(!self.cached.is_empty() || self.share.is_some())
    }
}

/// Version 2 is written from [`crate::LEVEL_UFS_SAFETY`] on.
impl ExtendedRecord for OperationRecord {
    const WHAT: &'static str = "operation";
    const ADDED: &'static [usize] = &[1];
    fn oldest_version(&self) -> u8 {
        1 + u8::from(self.failure.is_some())
    }
}

/// Version 2 is written from [`crate::LEVEL_FRESHNESS`] on.
impl ExtendedRecord for Counters {
    const WHAT: &'static str = "counters";
    const ADDED: &'static [usize] = &[1];
    fn oldest_version(&self) -> u8 {
        1 + u8::from(self.inode_offset != 0)
    }
}

/// Version 2 has the layout of version 1 and marks a flat directory. Version 3 appends that flag and the optional
/// fields.
impl Record for Inode {
    const VERSION: u8 = 3;
    const WHAT: &'static str = "inode";

    fn write_to(&self, out: &mut Vec<u8>) {
        let is_flat = self.directory().is_some_and(|directory| directory.flat);
        match self.extension.clone() {
            Some(extension) => write_as(Self::VERSION, &(self, is_flat, extension.into_fields()), out),
            None => write_as(if is_flat { 2 } else { 1 }, self, out),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Inode, StoreError> {
        let (mut inode, is_flat, fields): (Inode, bool, Vec<Field>) = match bytes.first() {
            Some(&version @ (1 | 2)) => (decode_as(version, Self::WHAT, bytes)?, version == 2, Vec::new()),
            _ => decode_as(Self::VERSION, Self::WHAT, bytes)?,
        };
        for field in fields {
            inode.extension.get_or_insert_default().set(field);
        }
        if let Node::Directory(directory) = &mut inode.node {
            directory.flat = is_flat;
        }
        Ok(inode)
    }
}

/// The maximum number of removals that one load session tracks. One more removal ends the session.
pub const MAX_TOMBSTONES: u32 = 4096;

/// The state of a file's pending upload to the under store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Persist {
    pub inode: InodeId,
    /// The destination of the current attempt: the file's mount and key when the attempt began. Empty before the first
    /// attempt.
    pub mount: MountId,
    pub key: String,
    pub attempt: Attempt,
    /// The earliest age at which the next attempt may start.
    pub due: AgeMs,
    /// The current attempt may complete its upload. At most one upload is granted per attempt.
    pub granted: bool,
    /// An earlier attempt was granted and then failed, so the under store may still have an object at `key`.
    pub uncertain: bool,
    /// The number of failed attempts. `last_error` is the message of the most recent failure.
    pub failures: u32,
    pub last_error: String,
}

/// A registered worker.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WorkerRecord {
    pub id: WorkerId,
    pub host: String,
    pub rpc_port: u16,
    pub web_port: u16,
    /// The epoch of the current registration. Messages with another epoch are rejected.
    pub epoch: types::SessionEpoch,
    /// The identity of the worker's disks. A registration with the same id and a different identity is rejected.
    pub identity: u128,
}

/// Counters and versions of the whole namespace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Counters {
    /// `None` before [`crate::Format`].
    pub cluster: Option<ClusterId>,
    pub incarnation: Incarnation,
    /// The current feature level.
    pub rules: u32,
    /// The last entry that was applied.
    pub applied: LogIndex,
    pub wall: UnixMs,
    pub age: AgeMs,
    /// The lowest unallocated ids.
    pub next_inode: InodeId,
    pub next_container: ContainerId,
    /// Added to an inode id to give its number for clients. Each incarnation raises it beyond all earlier numbers.
    pub inode_offset: u64,
}

/// Containers that this history of the namespace never allocated, but that a diverged history may have: one that was
/// lost with a quorum, or that followed the restored backup. Their blocks must not be freed as garbage.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SkippedContainers {
    /// Half-open ranges, in ascending order.
    pub ranges: Vec<(ContainerId, ContainerId)>,
}

impl SkippedContainers {
    /// Returns whether another history allocated `container`, given the `next` one that this history will allocate.
    /// Each restore of one backup skips a different range, so the ids of an earlier restore may lie far ahead.
    pub fn is_foreign(&self, container: ContainerId, next: ContainerId) -> bool {
        self.foreign_ranges(next).any(|range| range.contains(&container))
    }

    /// Returns the ranges of [`SkippedContainers::is_foreign`]. They include the containers that workers set aside.
    pub fn foreign_ranges(&self, next: ContainerId) -> impl Iterator<Item = std::ops::Range<ContainerId>> {
        // No master lags its leader by this many new files.
        const LAG_MAX: u64 = 1 << 24;
        let mut far_ahead = ContainerId(next.0.saturating_add(LAG_MAX + 1));
        if self.ranges.is_empty() {
            far_ahead = far_ahead.max(types::history::SET_ASIDE.start);
        }
        self.ranges.iter().map(|(from, to)| *from..*to).chain([far_ahead..ContainerId(u64::MAX)])
    }

    pub fn contains(&self, container: ContainerId) -> bool {
        self.ranges.iter().any(|(from, to)| (*from..*to).contains(&container))
    }
}

/// The pinned files and directories. Workers do not evict their blocks, or those of their descendants.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Pins {
    /// May include inodes that have since been removed.
    pub inodes: BTreeSet<InodeId>,
}

/// The access-tracking periods, oldest first, at most [`TrackingPeriods::MAX_PERIODS`]. Empty if accesses are not
/// tracked.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct TrackingPeriods {
    pub times: Vec<TrackingPeriod>,
}

/// One access-tracking period, which lasts until the next period begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TrackingPeriod {
    pub number: u64,
    pub began: AgeMs,
    /// The journal entry that started the period. An inode with a later `changed` index changed during or after the
    /// period.
    pub at: LogIndex,
}

impl TrackingPeriods {
    /// The number of periods that are kept. A period lasts a quarter of the expiry time, so this many cover the whole
    /// expiry time.
    pub const MAX_PERIODS: usize = 6;

    /// Returns the last period that had begun by `before`, or `None` if tracking does not reach back that far.
    pub fn since(&self, before: AgeMs) -> Option<TrackingPeriod> {
        self.times.iter().rev().find(|period| period.began <= before).copied()
    }
}

/// The accesses to a chunk of 2048 containers in one period. Each container has one bit, starting with the lowest bit
/// of the first word.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AccessBitmap {
    pub words: Vec<u64>,
}

impl File {
    /// Returns an empty file that is open for writing.
    pub(crate) fn incomplete(block_bytes: u64, write_type: WriteType, opened: AgeMs) -> File {
        File {
            complete: false,
            length: 0,
            block_bytes,
            write_type,
            persistence: PersistenceState::NotPersisted,
            fingerprint: None,
            closed: None,
            checksum: None,
            locations: Vec::new(),
            opened,
        }
    }

    /// Records that the object version `source` has been copied to `copy`. A file with a different version is not
    /// changed.
    pub(crate) fn replace_fingerprint(&mut self, source: &Fingerprint, copy: &Fingerprint) {
        let closed = self.closed.as_mut().map(|(fingerprint, _)| fingerprint);
        let stored = [Some(&mut self.fingerprint), closed].into_iter().flatten().flatten();
        stored.filter(|stored| *stored == source).for_each(|stored| stored.clone_from(copy));
    }
}

impl Directory {
    /// Adds `entries` to the entry count. Clears `flat` if the new entries may include directories.
    pub(crate) fn add_entries(&mut self, entries: u64, may_include_directories: bool) {
        self.children = self.children.saturating_add(entries);
        self.flat &= !may_include_directories;
    }
}

macro_rules! records {
    ($($kind:ident $version:literal $what:literal;)*) => {$(
        impl Record for $kind { const VERSION: u8 = $version; const WHAT: &'static str = $what; }
    )*};
}
records! {
    Parent 1 "parent";
    ManifestPage 1 "manifest page";
    Leftovers 1 "leftovers";
    Intent 1 "intent";
    Detached 1 "detached directory";
    Persist 1 "persist";
    WorkerRecord 1 "worker";
    WorkerOrders 1 "worker orders";
    SkippedContainers 1 "skipped containers";
    Pins 1 "pins";
    Job 1 "job";
    JobPaths 1 "job paths";
    JobTable 1 "job table";
    ReplicationRules 1 "replication bounds";
    TrackingPeriods 1 "tracking periods";
    AccessBitmap 1 "used containers";
    Entry 1 "log entry";
}

impl Inode {
    pub fn file(&self) -> Option<&File> {
        match &self.node {
            Node::File(file) => Some(file),
            Node::Directory(_) => None,
        }
    }
    pub fn directory(&self) -> Option<&Directory> {
        match &self.node {
            Node::File(_) => None,
            Node::Directory(directory) => Some(directory),
        }
    }
    /// Returns whether the under store is known to have this file's object, or this directory.
    pub fn is_in_store(&self) -> bool {
        match &self.node {
            Node::File(_) if self.extension().placement().is_some() => false,
            Node::File(file) => file.persistence == PersistenceState::Persisted || file.closed.is_some(),
            Node::Directory(directory) => directory.persisted,
        }
    }
    pub fn is_directory(&self) -> bool {
        self.directory().is_some()
    }
}
