//! Looks up file metadata and permissions at the master, by container.
//!
//! Results stay in bounded caches for the lifetime that the master specifies. Values supplied by clients are not
//! trusted, unless the leader has signed them as a read grant.

mod history;

use super::MasterLink;
use super::resolve_batch::ResolveBatcher;
use crate::block_store::{BlockStore, Lease, Origin};
use crate::error::WorkerError;
use crate::metrics::Metrics;
use crate::recent::Recent;
use crate::sharded::{SHARDS, Sharded};
use bytes::Bytes;
use history::{HistoryCheck, Trust};
use parking_lot::Mutex;
use proto::internal::{
    Access, AssertedGroups, ResolveRequest, ResolveResponse, ResolveUploadRequest, ResolveUploadResponse,
};
use std::collections::BTreeMap;
use std::future::Future;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use types::history::Issuer;
use types::{
    BlockId, Clock, ContainerId, ErrorKind, Fingerprint, GfsPath, Mode, Monotonic, MountId, Principal, Proof, Reason,
    WriteType,
};
use ufs::Condition;

/// Number of files to cache. The cache holds at most twice as many.
const CACHED_FILES: usize = 50_000;
/// Number of read permissions to cache. The cache holds at most twice as many.
const CACHED_PERMISSIONS: usize = 100_000;
/// Number of appends to remember. The master knows the older ones.
const CACHED_SUCCESSORS: usize = 4_000;
/// Number of previews that wait for their fetch. The table holds at most twice as many.
const HELD_PREVIEWS: usize = 64;
/// Number of blocks whose holders are remembered, and for how long.
const CACHED_HOLDERS: usize = 4_000;
const HOLDERS_LIFETIME: Duration = Duration::from_secs(2);

/// How long a write waits for a master. It cannot start without one, and a master restarts quickly.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read without a cached permission waits for a master. This is longer than an election, but shorter than
/// for a write, because another worker may have the permission cached.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a read waits for the renewal of an expired permission. An election takes about as long.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an expired permission is extended if no master responds.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The master's metadata for one generation of a file.
#[derive(Clone, Debug)]
pub struct ResolvedFile {
    pub container: ContainerId,
    pub issuer: Option<Issuer>,
    pub mount: MountId,
    /// The key under which the mount's store has or will have the content. `None` if the file exists only in the cache.
    pub key: Option<String>,
    /// The directory under which reads are counted. It is the root if the master is of an earlier release.
    pub directory: GfsPath,
    pub is_persisted: bool,
    /// The generation was replaced or removed, and only its cached blocks remain.
    pub is_cached_remnant: bool,
    pub fingerprint: Option<Fingerprint>,
    pub length: u64,
    pub block_bytes: u64,
    pub complete: bool,
    pub write_type: WriteType,
    pub cacheable: bool,
    /// Blocks that are read are promoted to the fastest tier.
    pub promotes: bool,
    /// This is the only live worker, so clients read every block from it.
    pub sole_worker: bool,
    /// Some worker held blocks of the file when it was resolved.
    pub has_cached_blocks: bool,
    /// A limit on unevictable bytes applies to the new block.
    pub has_quota: bool,
    pub owner: String,
    pub group: String,
    pub mode: Mode,
    /// Set for an uncommitted generation.
    pub draft: Option<Box<DraftUpload>>,
    /// Set for a retired generation that appends have extended; see [`Resolver::successor_of`].
    pub successor: Option<Arc<ResolvedFile>>,
    /// Ends if the masters continue from a state in which the container does not exist yet.
    pub trust: Trust,
}

/// How a draft is written to the under store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DraftUpload {
    pub condition: Condition,
    pub headers: BTreeMap<String, String>,
    /// The draft changes a part of the file, so its object keeps the encryption and storage class.
    pub is_edit: bool,
    /// Set for an append to a persisted generation, whose version is in `condition`.
    pub base: Option<AppendBase>,
    /// The version and the length of the object, once its upload has been reported.
    pub uploaded: Option<(Option<Fingerprint>, u64)>,
}

/// The generation that an append extends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendBase {
    pub container: ContainerId,
    pub length: u64,
}

impl ResolvedFile {
    fn from_wire(response: ResolveResponse, trust: &Trust) -> Result<ResolvedFile, WorkerError> {
        let invalid = |field: String| WorkerError::Bug(format!("the master's response for a file has {field}"));
        let parse = |text: &str| match text {
            "" => Ok(None),
            text => Fingerprint::parse(text).map(Some).ok_or_else(|| invalid(format!("the fingerprint {text:?}"))),
        };
        let fingerprint = parse(&response.fingerprint)?;
        let draft = response.upload.map(|upload| {
            let otherwise = if upload.if_absent { Condition::Absent } else { Condition::Any };
            let condition = parse(&upload.if_fingerprint)?.map_or(otherwise, Condition::Is);
            let base =
                upload.base.map(|base| AppendBase { container: ContainerId(base.container), length: base.length });
            let uploaded = upload.uploaded.map(|object| parse(&object.fingerprint).map(|it| (it, object.length)));
            let headers = upload.headers.into_iter().collect();
            let uploaded = uploaded.transpose()?;
            Ok::<_, WorkerError>(Box::new(DraftUpload { condition, headers, is_edit: upload.is_edit, base, uploaded }))
        });
        let write_type = WriteType::from_number(response.write_type)
            .ok_or_else(|| invalid(format!("write type {}", response.write_type)))?;
        if response.block_bytes == 0 {
            return Err(invalid("blocks of 0 bytes".into()));
        }
        Ok(ResolvedFile {
            container: ContainerId(response.container),
            issuer: Issuer::from_wire(response.issuer),
            mount: MountId(response.mount),
            directory: GfsPath::parse(&response.directory).unwrap_or_else(|_| GfsPath::root()),
            is_persisted: response.persisted,
            is_cached_remnant: response.persisted && response.key.is_empty(),
            key: (!response.key.is_empty()).then_some(response.key),
            fingerprint,
            length: response.length,
            block_bytes: response.block_bytes,
            complete: response.complete,
            write_type,
            cacheable: response.cacheable,
            promotes: response.promotes,
            sole_worker: response.sole_worker,
            has_cached_blocks: response.has_cached_blocks,
            has_quota: response.has_quota,
            draft: draft.transpose()?,
            successor: response
                .successor
                .map(|next| ResolvedFile::from_wire(*next, trust).map(Arc::new))
                .transpose()?,
            trust: trust.clone(),
            owner: response.owner,
            group: response.group,
            mode: Mode::new(u16::try_from(response.mode & 0o7777).expect("twelve bits fit")),
        })
    }

    /// Returns a block's byte range within the file. The range is empty if the block lies beyond the end.
    pub fn range_of(&self, block: BlockId) -> Range<u64> {
        let start = block.index().saturating_mul(self.block_bytes).min(self.length);
        start..start.saturating_add(self.block_bytes).min(self.length)
    }

    /// Returns the object from which the file's blocks can be fetched, if the under store has one.
    pub fn origin(&self) -> Option<Origin> {
        // A read that outlives its history must not fill the blocks of the next file with this container.
        let key = self.key.clone().filter(|_| self.trust.covers(self.container))?;
        Some(Origin { mount: self.mount, key, fingerprint: self.fingerprint.clone() })
    }

    /// Returns whether a cached block with an id of this file has its content.
    pub fn owns(&self, lease: &Lease) -> bool {
        // A read that outlives its history must not find the blocks of the next file with this container.
        let has_same_origin = || self.origin().is_some_and(|origin| lease.is_compatible_with(&origin));
        self.trust.covers(self.container) && (self.key.is_none() || lease.is_whole_and_issued() || has_same_origin())
    }
}

/// A container, and a user that may read it.
#[derive(Clone, PartialEq, Eq, Hash)]
struct ReadPermission {
    container: ContainerId,
    user: Arc<str>,
    /// A keyed hash of the user's asserted groups, whose list may be long.
    groups: Option<u64>,
    /// A change to the user table ends the permission.
    users_version: u64,
}

#[derive(Clone)]
struct CachedFile {
    file: Arc<ResolvedFile>,
    /// The next read asks the master, and uses `file` only if none responds.
    is_expired: bool,
}

/// Resolves files at the master and caches the results.
pub struct Resolver {
    link: Arc<MasterLink>,
    history: HistoryCheck,
    batcher: Arc<ResolveBatcher>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    files: Sharded<Recent<ContainerId, CachedFile>>,
    /// The time at which each granted permission expires.
    permissions: Sharded<Recent<ReadPermission, Monotonic>>,
    /// The appends that have taken over blocks on this worker, by their base.
    successors: Mutex<Recent<ContainerId, Arc<ResolvedFile>>>,
    /// The other holders of blocks, and when that knowledge expires.
    holders: Mutex<Recent<BlockId, (Monotonic, Vec<String>)>>,
    previews: Mutex<Recent<ContainerId, HeldPreview>>,
    group_hasher: RandomState,
    groups: Arc<rpc::Groups>,
}

/// The start of a file, which the master has fetched.
#[derive(Clone)]
pub struct HeldPreview {
    pub content: Bytes,
    pub file_length: u64,
}

impl Resolver {
    pub fn new(link: Arc<MasterLink>, store: BlockStore, clock: Arc<dyn Clock>, metrics: Arc<Metrics>) -> Resolver {
        let files = Sharded::new(|| Recent::new(CACHED_FILES / SHARDS));
        let permissions = Sharded::new(|| Recent::new(CACHED_PERMISSIONS / SHARDS));
        let batcher = ResolveBatcher::new(Arc::clone(&link));
        let successors = Mutex::new(Recent::new(CACHED_SUCCESSORS));
        let holders = Mutex::new(Recent::new(CACHED_HOLDERS));
        let group_hasher = RandomState::new();
        let groups = rpc::Groups::system(Arc::clone(&clock));
        let previews = Mutex::new(Recent::new(HELD_PREVIEWS));
        Resolver {
            history: HistoryCheck::new(store),
            batcher,
            link,
            clock,
            metrics,
            files,
            permissions,
            successors,
            holders,
            previews,
            group_hasher,
            groups,
        }
    }

    /// Resolves a file and checks that `caller` may read it. Uses the cache while the permission is valid.
    ///
    /// While no master responds, an expired permission stays valid, and delays a read by at most [`RENEWAL_TIMEOUT`]
    /// once per [`GRACE_PERIOD`]. Without a cached permission, the read waits up to [`READ_TIMEOUT`] for a master.
    pub async fn for_read(&self, caller: &Principal, container: ContainerId) -> Result<Arc<ResolvedFile>, WorkerError> {
        let permission = self.permission(caller, container)?;
        let expiry = self.permissions.lock(container.0).get(&permission);
        // All users share the metadata, so it counts only for a caller who has been granted access before.
        let cached = self.files.lock(container.0).get(&container).filter(|_| expiry.is_some());
        if let (Some(expiry), Some(CachedFile { file, is_expired: false })) = (expiry, &cached)
            && self.clock.monotonic() < expiry
        {
            return Ok(Arc::clone(file));
        }
        let request = || self.resolve(container, caller, Access::Read);
        let Some(cached) = cached else { return wait_for_master(READ_TIMEOUT, request).await };
        match timeout(RENEWAL_TIMEOUT, request()).await {
            Ok(Ok(file)) => Ok(file),
            // The master has refused, so a later outage must not extend the old permission.
            Ok(Err(error)) if !is_unreachable(&error) => {
                self.permissions.lock(container.0).remove(&permission);
                Err(error)
            }
            Ok(Err(_)) | Err(_) if !cached.file.trust.covers(container) => wait_for_master(READ_TIMEOUT, request).await,
            Ok(Err(_)) | Err(_) => {
                self.permissions.lock(container.0).insert(permission, self.clock.monotonic() + GRACE_PERIOD);
                self.set_expired(container, false);
                Ok(cached.file)
            }
        }
    }

    /// Like [`Resolver::for_read`], for a caller that knows the issuer of its file's id. Fails as stale if the container
    /// now belongs to another file.
    pub async fn for_issued_read(
        &self,
        caller: &Principal,
        container: ContainerId,
        issuer: Option<Issuer>,
    ) -> Result<Arc<ResolvedFile>, WorkerError> {
        let file = self.for_read(caller, container).await?;
        // Either the caller or this worker's cache is from a history that the masters have left.
        if Issuer::differs(file.issuer, issuer) {
            Box::pin(self.refresh(caller, container, issuer)).await
        } else {
            Ok(file)
        }
    }

    /// Caches the result of the client's own lookup, so that [`Resolver::for_read`] need not repeat it. Returns `None` and
    /// changes nothing if the grant is not valid for this caller and container.
    pub fn accept_grant(&self, caller: &Principal, container: ContainerId, signed: &[u8]) -> Option<()> {
        let now = self.clock.monotonic();
        let users = self.groups.table();
        let permission = ReadPermission { users_version: users.version, ..self.permission(caller, container).ok()? };
        let grant = self.link.grant_verifier.read().as_ref()?.verify(signed, caller, &users)?;
        // The read then resolves the file itself, which has the worker's blocks judged.
        if grant.file.leadership.is_some() && !self.history.is_current(grant.file.leadership) {
            return None;
        }
        let file = self.history.file_from_wire(grant.file).ok().filter(|file| file.container == container)?;
        self.files.lock(container.0).insert(container, CachedFile { file: Arc::new(file), is_expired: false });
        self.permissions.lock(container.0).insert(permission, now + grant.remaining);
        Some(())
    }

    /// Resolves a file for reading and replaces its cached metadata, which the caller has found to be stale. Fails
    /// as stale if the container has another issuer than the given one.
    pub async fn refresh(
        &self,
        caller: &Principal,
        container: ContainerId,
        issuer: Option<Issuer>,
    ) -> Result<Arc<ResolvedFile>, WorkerError> {
        self.forget(container);
        let file = wait_for_master(READ_TIMEOUT, || self.resolve(container, caller, Access::Read)).await?;
        if !Issuer::differs(file.issuer, issuer) {
            return Ok(file);
        }
        Err(WorkerError::Master {
            verb: "look the file up",
            kind: ErrorKind::Unavailable,
            reason: Reason::Stale,
            words: "the masters continue from a state in which its id belongs to another file; open it again".into(),
        })
    }

    /// Resolves a file on behalf of the worker itself, without a user's permission.
    pub async fn for_worker(&self, container: ContainerId) -> Result<Arc<ResolvedFile>, WorkerError> {
        self.resolve(container, &Principal::system(), Access::Read).await
    }

    /// Resolves a file and checks that `caller` may write it. Waits up to [`WRITE_TIMEOUT`] for a master.
    pub async fn for_write(
        &self,
        caller: &Principal,
        container: ContainerId,
    ) -> Result<Arc<ResolvedFile>, WorkerError> {
        wait_for_master(WRITE_TIMEOUT, || self.resolve(container, caller, Access::Write)).await
    }

    /// Like [`Resolver::for_write`], for a new block. The master refuses an only copy on a worker that has been drained.
    pub async fn for_new_block(&self, caller: &Principal, block: BlockId) -> Result<Arc<ResolvedFile>, WorkerError> {
        let request = ResolveRequest {
            container: block.container().0,
            block_writer: self.worker_id(),
            stream_worker: self.worker_id(),
            ..store_write_request(caller, MountId(0), "")?
        };
        self.resolve_for_writer(&request).await
    }

    /// Tells the master that a write stream is still alive. Does not wait for a master to come up.
    pub async fn renew_write(&self, caller: &Principal, container: ContainerId) -> Result<(), WorkerError> {
        self.resolve(container, caller, Access::Write).await.map(drop)
    }

    /// Resolves the file that is being written at a key of an under store. Waits up to [`WRITE_TIMEOUT`] for a master.
    pub async fn for_store_write(
        &self,
        caller: &Principal,
        mount: MountId,
        key: &str,
    ) -> Result<Arc<ResolvedFile>, WorkerError> {
        let request = ResolveRequest { stream_worker: self.worker_id(), ..store_write_request(caller, mount, key)? };
        self.resolve_for_writer(&request).await
    }

    /// Resolves an uploaded file just before its object becomes visible. The master checks that the upload may still
    /// complete, and records that it is completing.
    pub async fn for_completion(
        &self,
        caller: &Principal,
        file: &ResolvedFile,
        key: &str,
    ) -> Result<Arc<ResolvedFile>, WorkerError> {
        let container = if file.draft.is_some() { file.container.0 } else { 0 };
        let request = ResolveRequest { completing: true, container, ..store_write_request(caller, file.mount, key)? };
        self.resolve_for_writer(&request).await
    }

    /// Resolves the multipart upload of the caller's staging directory. Waits up to [`WRITE_TIMEOUT`] for a master.
    pub async fn for_upload(&self, caller: &Principal, directory: &str) -> Result<ResolveUploadResponse, WorkerError> {
        let directory = directory.to_owned();
        let user = user_of(caller)?.to_owned();
        let request = ResolveUploadRequest { directory, user, groups: groups_of(caller) };
        wait_for_master(WRITE_TIMEOUT, || self.link.resolve_upload(&request)).await
    }

    /// Returns 0 until a master has assigned an id.
    fn worker_id(&self) -> u64 {
        self.link.identity().worker.map_or(0, |worker| worker.0)
    }

    async fn resolve_for_writer(&self, request: &ResolveRequest) -> Result<Arc<ResolvedFile>, WorkerError> {
        wait_for_master(WRITE_TIMEOUT, || async {
            self.metrics.resolves.inc();
            let response = self.link.resolve(request.clone()).await?;
            self.accept_leadership(response.leadership).await?;
            self.history.file_from_wire(response).map(Arc::new)
        })
        .await
    }

    /// Records that `successor` extends `base`. The master reports this only after the commit.
    pub fn record_successor(&self, base: ContainerId, successor: Arc<ResolvedFile>) {
        assert!(successor.container > base, "an append is newer than its base");
        self.successors.lock().insert(base, successor);
    }

    /// Returns the latest known generation that starts with the content of `file`, if appends have extended it.
    pub fn successor_of(&self, file: &ResolvedFile) -> Option<Arc<ResolvedFile>> {
        let successors = self.successors.lock();
        let first = file.successor.as_ref().or_else(|| successors.peek(&file.container));
        std::iter::successors(first, |next| successors.peek(&next.container)).last().cloned()
    }

    /// Returns the other workers that cache a persisted block, or none if the master does not respond within `limit`.
    /// Either result is reused for [`HOLDERS_LIFETIME`].
    pub async fn cached_holders(&self, block: BlockId, limit: Duration) -> Vec<String> {
        let known = self.holders.lock().get(&block);
        if let Some((_, holders)) = known.filter(|(expiry, _)| self.clock.monotonic() < *expiry) {
            return holders;
        }
        let copies = timeout(limit, self.link.find_copies(block)).await;
        let holders = copies.ok().and_then(Result::ok).map(|copies| copies.addresses).unwrap_or_default();
        self.holders.lock().insert(block, (self.clock.monotonic() + HOLDERS_LIFETIME, holders.clone()));
        holders
    }

    /// Removes the content that the master sent with a file's metadata, if it includes the byte at `offset`.
    pub fn take_preview(&self, container: ContainerId, offset: u64) -> Option<HeldPreview> {
        let mut previews = self.previews.lock();
        previews.get(&container).filter(|preview| offset < preview.content.len() as u64)?;
        previews.remove(&container)
    }

    /// Makes the next read renew a container's metadata. Its cached blocks stay readable without a master.
    pub fn expire(&self, container: ContainerId) {
        self.set_expired(container, true);
    }

    fn set_expired(&self, container: ContainerId, is_expired: bool) {
        let mut files = self.files.lock(container.0);
        if let Some(cached) = files.get(&container) {
            files.insert(container, CachedFile { is_expired, ..cached });
        }
    }

    /// Removes a container's metadata from the cache.
    pub fn forget(&self, container: ContainerId) {
        self.files.lock(container.0).remove(&container);
    }

    /// Returns the worker's group mapping, whose user table the heartbeats keep current.
    pub fn groups(&self) -> &Arc<rpc::Groups> {
        &self.groups
    }

    pub fn link(&self) -> &Arc<MasterLink> {
        &self.link
    }

    fn permission(&self, caller: &Principal, container: ContainerId) -> Result<ReadPermission, WorkerError> {
        let groups = rpc::forwarded_groups(caller).map(|groups| self.group_hasher.hash_one(groups));
        Ok(ReadPermission {
            container,
            user: user_of(caller)?.into(),
            groups,
            users_version: self.groups.table_version(),
        })
    }

    async fn resolve(
        &self,
        container: ContainerId,
        caller: &Principal,
        access: Access,
    ) -> Result<Arc<ResolvedFile>, WorkerError> {
        self.metrics.resolves.inc();
        let requested_at = self.clock.monotonic();
        let permission = self.permission(caller, container)?;
        let request = ResolveRequest {
            container: container.0,
            user: user_of(caller)?.to_owned(),
            groups: groups_of(caller),
            access: access.into(),
            ..ResolveRequest::default()
        };
        // These calls are rare. Boxing them keeps their large futures out of the future of every read.
        let response = match access {
            Access::Read => Box::pin(self.batcher.resolve(request)).await?,
            Access::Write => Box::pin(self.link.resolve(request)).await?,
        };
        self.accept_leadership(response.leadership).await?;
        if !response.preview.is_empty() {
            // A slice would keep the response of a whole batch in memory.
            let content = Bytes::copy_from_slice(&response.preview);
            self.previews
                .lock()
                .insert(ContainerId(response.container), HeldPreview { content, file_length: response.length });
        }
        let lifetime = Duration::from_millis(u64::from(response.right_valid_ms));
        let file = Arc::new(self.history.file_from_wire(response)?);
        if file.container != container {
            return Err(WorkerError::Bug(format!("requested {container}, but the master returned {}", file.container)));
        }
        // An incomplete file is not cached, because its metadata changes when it is closed. A permission's lifetime
        // counts from the request.
        if file.complete {
            self.files.lock(container.0).insert(container, CachedFile { file: Arc::clone(&file), is_expired: false });
            if access == Access::Read {
                self.permissions.lock(container.0).insert(permission, requested_at + lifetime);
            }
        }
        Ok(file)
    }
}

/// Builds the request that looks up the file being written at `key`.
fn store_write_request(caller: &Principal, mount: MountId, key: &str) -> Result<ResolveRequest, WorkerError> {
    Ok(ResolveRequest {
        mount: mount.0,
        key: key.to_owned(),
        user: user_of(caller)?.to_owned(),
        groups: groups_of(caller),
        access: Access::Write.into(),
        ..ResolveRequest::default()
    })
}

/// Repeats `request` until a master responds, even with an error, or until `timeout` has passed.
async fn wait_for_master<T, F>(timeout: Duration, request: impl Fn() -> F) -> Result<T, WorkerError>
where
    F: Future<Output = Result<T, WorkerError>>,
{
    let deadline = Instant::now() + timeout;
    loop {
        match request().await {
            Err(WorkerError::NoMaster { .. }) if Instant::now() < deadline => sleep(RETRY_DELAY).await,
            response => return response,
        }
    }
}

/// Returns whether an error means that no master made a decision, as opposed to a denial.
fn is_unreachable(error: &WorkerError) -> bool {
    matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Timeout | ErrorKind::Busy)
}

/// Returns the caller's user name. Rejects an empty name from a client, because the master takes it for the worker.
fn user_of(caller: &Principal) -> Result<&str, WorkerError> {
    if caller.user.is_empty() && caller.proof != Proof::System {
        return Err(WorkerError::Master {
            verb: "read the caller's name",
            kind: ErrorKind::Unauthenticated,
            reason: Reason::Other,
            words: "it is empty; connect with a user name".into(),
        });
    }
    Ok(&caller.user)
}

fn groups_of(caller: &Principal) -> Option<AssertedGroups> {
    rpc::forwarded_groups(caller).map(|groups| AssertedGroups { names: groups.to_vec() })
}
