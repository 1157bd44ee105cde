//! Loads a directory, a path or a known inode from an under store. Concurrent requests for the same item share one
//! load.
//!
//! This serves only upgrades: it runs while some master is older than [`meta::LEVEL_FRESHNESS`]. From that level on,
//! `master_fs::freshness` does all loads and rechecks.

use super::{Core, ListFrom, Now, Origin, TaskError, TaskId, TaskOutput, Ticket, UfsTask};
use crate::neighbours::Neighbours;
use hashbrown::HashSet;
use master_shared::error::Error;
use meta::{
    Caller, Done, Family, Inode, Load, LoadPage, LoadPath, Node, Op, OpenLoad, Read, Record, Reject, Resolved, Sync,
    UfsEntry,
};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;
use types::{GfsPath, InodeId, IntentId, LoadId, LogIndex, Monotonic, MountId, Name, PersistenceState, Reason};

/// Number of entries in one listing request, and in the log entry that inserts them.
const PAGE_ENTRIES: usize = 1_000;
/// Maximum number of attempts at a lookup whose result keeps going stale before it is inserted.
const MAX_LOOKUP_ATTEMPTS: u32 = 4;
/// Maximum number of names and directories that are loaded concurrently.
const MAX_LOADS: usize = 10_000;
/// Number of children that one step checks for deletion from the under store.
const PRUNE_BATCH: usize = 1_000;
/// An interrupted load resumes if the directory is requested within this time of its last page. Afterwards, the listed
/// entries are too old to count as the directory's content.
const RESUME_WINDOW: Duration = Duration::from_secs(120);
/// Time since a load's last page after which its under store counts as unresponsive.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// A request to load metadata from an under store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LoadRequest {
    /// A path that the namespace lacks, with the key that it would have. `directory` is its parent, if the parent is in
    /// the namespace but its entries are not loaded.
    Path { path: GfsPath, mount: MountId, key: String, directory: Option<InodeId> },
    /// All entries of a directory. With `compare`, entries that are already in the namespace are also checked against
    /// the store.
    Directory { inode: InodeId, mount: MountId, key: String, compare: bool },
    /// A check that a known inode still matches its object in the store.
    Inode { inode: InodeId, mount: MountId, key: String },
}

impl LoadRequest {
    /// Returns the request that loads a path which the namespace lacks, or None if the path cannot be in any store.
    /// `resolved` is the part of the path that exists.
    pub fn path(path: &GfsPath, resolved: &Resolved) -> Option<LoadRequest> {
        let last = resolved.spots.last()?;
        if resolved.missing.is_empty() || !last.inode.is_directory() || resolved.is_hidden() {
            return None;
        }
        let missing: Vec<&str> = resolved.missing.iter().map(Name::as_str).collect();
        let key = format!("{}{}", last.key, missing.join("/"));
        let in_store = |directory: &&meta::Directory| directory.persisted || directory.mount.is_some();
        let is_unloaded_parent =
            |directory: &&meta::Directory| missing.len() == 1 && in_store(directory) && !directory.loaded;
        let directory = last.inode.directory().filter(is_unloaded_parent).map(|_| last.inode.id);
        Some(LoadRequest::Path { path: path.clone(), mount: last.mount, key, directory })
    }
}

/// A waiting caller and its deadline.
type Waiter = (Ticket, Monotonic);

enum Stage {
    Opening,
    Listing(TaskId),
    /// The entries of a page are proposed but not all applied yet.
    Inserting {
        pending_entries: usize,
        next: Option<ufs::PageToken>,
    },
    /// The load is removing the children that the store no longer has.
    Pruning {
        pending_entries: usize,
        after: Option<Name>,
    },
}

struct DirectoryLoad {
    waiters: Vec<Waiter>,
    /// Lookups that wait for the next page.
    name_waiters: Vec<(LoadRequest, Waiter)>,
    /// Callers that need known entries to be compared, which this load does not do. They wait for the next load.
    compare_waiters: Vec<Waiter>,
    stage: Stage,
    /// Number of pages that are applied.
    pages: u64,
    /// When the last page was applied.
    last_page_at: Monotonic,
    /// Whether a caller has requested the whole directory.
    is_listing_requested: bool,
    load: LoadId,
    mount: MountId,
    key: String,
    /// The applied index at the time of the latest request to the store.
    seen: LogIndex,
    compare: bool,
    /// Hashes of the listed names. They are kept only to find the children that the store no longer has.
    listed_hashes: HashSet<u64>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum LookupKey {
    Path(GfsPath),
    Inode(InodeId),
}

/// The load of a single path or inode.
struct Lookup {
    request: LoadRequest,
    waiters: Vec<Waiter>,
    /// The applied index at the time of the latest request to the store.
    seen: LogIndex,
    attempts: u32,
    task: Option<TaskId>,
}

#[derive(Default)]
pub struct Loads {
    directories: BTreeMap<InodeId, DirectoryLoad>,
    lookups: BTreeMap<u64, Lookup>,
    by_key: BTreeMap<LookupKey, u64>,
    tasks: BTreeMap<TaskId, TaskOwner>,
    neighbours: Neighbours,
    /// Lookups below a directory that is being moved in its store. The directory's content is unknown until the move
    /// ends.
    moving: BTreeMap<IntentId, Vec<(GfsPath, Waiter)>>,
    last_lookup_number: u64,
    /// Sessions of failed loads that are still open in the state. Their abort is proposed later, because a proposal
    /// needs the current time and not every failure path has it.
    sessions_to_abort: Vec<(InodeId, LoadId)>,
    /// Sessions whose abort is proposed but not applied yet.
    aborting: BTreeSet<LoadId>,
}

enum TaskOwner {
    Directory(InodeId),
    Lookup(u64),
}

impl DirectoryLoad {
    fn has_first_page(&self) -> bool {
        matches!(self.stage, Stage::Inserting { .. } | Stage::Pruning { .. }) || self.pages > 0
    }
}

impl Core {
    pub(super) fn request_load(&mut self, now: Now, ticket: Ticket, request: LoadRequest, deadline: Monotonic) {
        if !self.is_leading {
            return self.reply(ticket, Err(Error::NotLeader));
        }
        let moving: usize = self.loads.moving.values().map(Vec::len).sum();
        if self.loads.directories.len() + self.loads.lookups.len() + moving >= MAX_LOADS {
            return self.reply(ticket, Err(Error::Overloaded(MAX_LOADS)));
        }
        self.abort_queued_sessions(now);
        let waiter = (ticket, deadline);
        if let Some((intent, path)) = self.ancestor_move(&request) {
            return self.loads.moving.entry(intent).or_default().push((path, waiter));
        }
        match request {
            LoadRequest::Directory { inode, mount, key, compare } => {
                if let Some(directory_load) = self.loads.directories.get_mut(&inode) {
                    directory_load.is_listing_requested = true;
                    let waiters = if directory_load.compare || !compare {
                        &mut directory_load.waiters
                    } else {
                        &mut directory_load.compare_waiters
                    };
                    waiters.push(waiter);
                } else if !compare && self.is_loaded(inode) {
                    // A caller that asked just before the last page arrived needs no second listing.
                    self.reply(ticket, Ok(Done::Nothing));
                } else {
                    let directory_load = self.new_directory_load(mount, key, compare);
                    self.start_directory_load(
                        now,
                        inode,
                        DirectoryLoad { waiters: vec![waiter], is_listing_requested: true, ..directory_load },
                    );
                }
            }
            // A page loaded the name while this request was queued.
            LoadRequest::Path { directory: Some(directory), ref path, .. } if self.has_entry(directory, path) => {
                self.reply(ticket, Ok(Done::Nothing));
            }
            LoadRequest::Path { directory: Some(directory), mount, ref key, .. }
                if self.joins_listing(now, directory) =>
            {
                let prefix = key[..key.rfind('/').map_or(0, |slash| slash + 1)].to_owned();
                if let Some(directory_load) = self.loads.directories.get_mut(&directory) {
                    directory_load.name_waiters.push((request, waiter));
                } else {
                    let directory_load = self.new_directory_load(mount, prefix, false);
                    self.start_directory_load(
                        now,
                        directory,
                        DirectoryLoad { name_waiters: vec![(request, waiter)], ..directory_load },
                    );
                }
            }
            LoadRequest::Path { ref path, .. } => {
                self.start_lookup(LookupKey::Path(path.clone()), request.clone(), waiter)
            }
            LoadRequest::Inode { inode, .. } => self.start_lookup(LookupKey::Inode(inode), request, waiter),
        }
    }

    /// Returns the intent that is moving an ancestor of the requested path, if there is one.
    fn ancestor_move(&self, request: &LoadRequest) -> Option<(IntentId, GfsPath)> {
        let LoadRequest::Path { path, mount, key, .. } = request else { return None };
        let intent = self.namespace.covering(*mount, key)?;
        let inode = &self.namespace.intent(intent)?.unsettled_inode()?;
        let moved = meta::by_inode(&self.shared.state.latest(), *inode).ok()??;
        path.is_within(&moved.spot.path).then(|| (intent, path.clone()))
    }

    /// Resumes the lookups below a directory after its move finished or was rolled back. Each path is resolved again.
    pub(super) fn resume_lookups_after_move(&mut self, now: Now, intent: IntentId) {
        for (path, (ticket, deadline)) in self.loads.moving.remove(&intent).unwrap_or_default() {
            let resolved = meta::resolve(&self.shared.state.latest(), &Caller::system(), &path);
            match resolved.ok().and_then(Result::ok).and_then(|resolved| LoadRequest::path(&path, &resolved)) {
                Some(request) => self.request_load(now, ticket, request, deadline),
                None => self.reply(ticket, Ok(Done::Nothing)),
            }
        }
    }

    pub(super) fn is_loaded(&self, inode: InodeId) -> bool {
        let status = meta::by_inode(&self.shared.state.latest(), inode).ok().flatten();
        status.is_some_and(|status| status.spot.inode.directory().is_some_and(|directory| directory.loaded))
    }

    /// Aborts the sessions that no load uses and that cannot be resumed. They were opened by earlier leaders, or for
    /// callers that have gone.
    pub(super) fn abort_stale_loads(&mut self, now: Now) {
        let namespace = &self.namespace;
        let is_open = |id: &LoadId| namespace.loads().any(|(_, load)| load.id == *id);
        self.loads.aborting.retain(is_open);
        let stale = self.namespace.loads().filter(|(inode, load)| {
            !self.loads.directories.contains_key(inode)
                && !self.loads.aborting.contains(&load.id)
                && !self.has_recent_page(now, load)
        });
        let stale: Vec<(InodeId, LoadId)> = stale.map(|(inode, load)| (inode, load.id)).collect();
        self.loads.sessions_to_abort.extend(stale);
        self.abort_queued_sessions(now);
    }

    /// Returns whether the session has applied a page within [`RESUME_WINDOW`].
    fn has_recent_page(&self, now: Now, load: &Load) -> bool {
        let window_ms = u64::try_from(RESUME_WINDOW.as_millis()).expect("the window fits in u64");
        load.reached.as_ref().is_some_and(|reached| self.stamper.age(now).0.saturating_sub(reached.at.0) <= window_ms)
    }

    /// Returns the position at which a load can resume an interrupted session, or None if it must start over.
    fn resume_position(&self, now: Now, load: &Load, directory_load: &DirectoryLoad) -> Option<ListFrom> {
        let is_same_prefix = load.mount == directory_load.mount && load.key == directory_load.key;
        // If the load must compare entries, or the session already has holes, the earlier pages have to be listed again
        // anyway.
        let is_resumable = !directory_load.compare && !load.holes && !self.loads.aborting.contains(&load.id);
        let reached =
            load.reached.as_ref().filter(|_| is_same_prefix && is_resumable && self.has_recent_page(now, load))?;
        Some(ListFrom::Entry { name: reached.name.clone(), directory: reached.directory })
    }

    fn abort_queued_sessions(&mut self, now: Now) {
        for (directory, load) in std::mem::take(&mut self.loads.sessions_to_abort) {
            self.loads.aborting.insert(load);
            self.queue_internal(now, Origin::Housekeeping, Op::AbortLoad(meta::AbortLoad { directory, load }));
        }
    }

    fn new_directory_load(&self, mount: MountId, key: String, compare: bool) -> DirectoryLoad {
        DirectoryLoad {
            waiters: Vec::new(),
            name_waiters: Vec::new(),
            compare_waiters: Vec::new(),
            stage: Stage::Opening,
            pages: 0,
            last_page_at: Monotonic::default(),
            is_listing_requested: false,
            load: LoadId(0),
            mount,
            key,
            seen: self.shared.applied(),
            compare,
            listed_hashes: HashSet::new(),
        }
    }

    fn start_directory_load(&mut self, now: Now, inode: InodeId, mut directory_load: DirectoryLoad) {
        let seen = directory_load.seen;
        if let Some(load) = self.namespace.load(inode).cloned() {
            if let Some(from) = self.resume_position(now, &load, &directory_load) {
                tracing::info!(directory = %inode, load = %load.id, ?from, "resuming an interrupted directory load");
                (directory_load.load, directory_load.pages, directory_load.last_page_at) = (load.id, 1, now.mono);
                self.loads.directories.insert(inode, directory_load);
                return self.list_page(inode, from);
            }
            self.loads.sessions_to_abort.push((inode, load.id));
            self.abort_queued_sessions(now);
        }
        self.loads.directories.insert(inode, directory_load);
        self.queue_internal(now, Origin::OpenLoad(inode), Op::OpenLoad(OpenLoad { directory: inode, seen }));
    }

    /// Records a lookup of an unknown name, and returns whether it should wait for a page of the directory's listing.
    fn joins_listing(&mut self, now: Now, directory: InodeId) -> bool {
        let is_partly_listed = self.namespace.load(directory).is_some();
        let wants_page = self.loads.neighbours.record_miss(directory, now.mono, is_partly_listed);
        match self.loads.directories.get(&directory) {
            Some(directory_load) => !directory_load.is_listing_requested || !directory_load.has_first_page(),
            None => wants_page && !self.is_loaded(directory),
        }
    }

    fn has_entry(&self, directory: InodeId, path: &GfsPath) -> bool {
        let Ok(name) = Name::new(path.file_name()) else { return false };
        matches!(self.shared.state.latest().get(Family::Edges, &meta::edge_key(directory, &name)), Ok(Some(_)))
    }

    fn start_lookup(&mut self, key: LookupKey, request: LoadRequest, waiter: Waiter) {
        // For a name under an open intent, the namespace is authoritative. The store may still show the old state.
        let (LoadRequest::Path { mount, key: store_key, .. }
        | LoadRequest::Inode { mount, key: store_key, .. }
        | LoadRequest::Directory { mount, key: store_key, .. }) = &request;
        if self.namespace.covering(*mount, store_key).is_some() {
            return self.reply(waiter.0, Ok(Done::Nothing));
        }
        if let Some(lookup) = self.loads.by_key.get(&key).and_then(|number| self.loads.lookups.get_mut(number)) {
            lookup.waiters.push(waiter);
            return;
        }
        self.loads.last_lookup_number += 1;
        let number = self.loads.last_lookup_number;
        self.loads.by_key.insert(key, number);
        self.loads
            .lookups
            .insert(number, Lookup { request, waiters: vec![waiter], seen: LogIndex(0), attempts: 0, task: None });
        self.send_lookup(number);
    }

    fn send_lookup(&mut self, number: u64) {
        let seen = self.shared.applied();
        let Some(lookup) = self.loads.lookups.get_mut(&number) else { return };
        lookup.seen = seen;
        lookup.attempts += 1;
        let task = match &lookup.request {
            LoadRequest::Path { mount, key, .. } => UfsTask::Chain { mount: *mount, key: key.clone() },
            LoadRequest::Inode { mount, key, .. } | LoadRequest::Directory { mount, key, .. } => {
                UfsTask::Stat { mount: *mount, key: key.clone() }
            }
        };
        let id = self.start_ufs_task(task);
        self.loads.tasks.insert(id, TaskOwner::Lookup(number));
        if let Some(lookup) = self.loads.lookups.get_mut(&number) {
            lookup.task = Some(id);
        }
    }

    pub(super) fn load_task_done(&mut self, now: Now, task_id: TaskId, result: Result<TaskOutput, TaskError>) {
        match self.loads.tasks.remove(&task_id) {
            Some(TaskOwner::Directory(inode)) => self.page_arrived(now, inode, result),
            Some(TaskOwner::Lookup(number)) => self.lookup_task_done(now, number, result),
            None => {}
        }
    }

    fn lookup_task_done(&mut self, now: Now, number: u64, result: Result<TaskOutput, TaskError>) {
        let Some(lookup) = self.loads.lookups.get(&number) else { return };
        let seen = lookup.seen;
        let op = match (&lookup.request, result) {
            (_, Err(err)) => return self.fail_lookup(number, err.into()),
            (LoadRequest::Path { path, mount, key, directory }, Ok(TaskOutput::Chain(chain))) => {
                if chain.is_empty() {
                    return self.finish_lookup(number, Ok(Done::Nothing));
                }
                if let Some(directory) = directory {
                    self.loads.neighbours.record_hit(*directory);
                }
                Op::LoadPath(LoadPath { path: path.clone(), mount: *mount, key: key.clone(), chain, seen })
            }
            (LoadRequest::Inode { inode, key, .. }, Ok(TaskOutput::Found(found))) => {
                let current = meta::by_inode(&self.shared.state.latest(), *inode);
                let is_unchanged = matches!((&current, &found), (Ok(Some(status)), Some(found)) if is_same_version(&status.spot.inode, found));
                if is_unchanged {
                    return self.finish_lookup(number, Ok(Done::Nothing));
                }
                Op::Sync(Sync { inode: *inode, key: key.clone(), found, seen })
            }
            (request, Ok(other)) => {
                let message = format!("unexpected under-store response {other:?} to {request:?}");
                return self.fail_lookup(number, Error::Refused(message));
            }
        };
        self.queue_internal(now, Origin::Lookup(number), op);
    }

    pub(super) fn lookup_applied(&mut self, number: u64, outcome: Result<Done, Reject>) {
        let attempts = self.loads.lookups.get(&number).map_or(0, |lookup| lookup.attempts);
        match outcome {
            Err(Reject::Stale(_)) if attempts < MAX_LOOKUP_ATTEMPTS => self.send_lookup(number),
            Err(Reject::Stale(_) | Reject::Covered { .. }) | Ok(_) => self.finish_lookup(number, Ok(Done::Nothing)),
            Err(reject) => self.finish_lookup(number, Err(reject.into())),
        }
    }

    pub(super) fn fail_lookup(&mut self, number: u64, err: Error) {
        self.finish_lookup(number, Err(err));
    }

    fn finish_lookup(&mut self, number: u64, result: Result<Done, Error>) {
        let Some(lookup) = self.loads.lookups.remove(&number) else { return };
        if let Some(task_id) = lookup.task {
            self.loads.tasks.remove(&task_id);
        }
        let key = match lookup.request {
            LoadRequest::Path { path, .. } => LookupKey::Path(path),
            LoadRequest::Inode { inode, .. } | LoadRequest::Directory { inode, .. } => LookupKey::Inode(inode),
        };
        self.loads.by_key.remove(&key);
        for (ticket, _) in lookup.waiters {
            self.reply(ticket, result.clone());
        }
    }

    pub(super) fn load_opened(&mut self, now: Now, inode: InodeId, outcome: Result<Done, Reject>) {
        match outcome {
            Ok(Done::Load(load)) => {
                if let Some(directory_load) = self.loads.directories.get_mut(&inode) {
                    directory_load.load = load;
                }
                self.list_page(inode, ListFrom::Start);
            }
            Ok(_) => self.end_load(now, inode, Ok(Done::Nothing)),
            Err(reject) => self.end_load(now, inode, Err(reject.into())),
        }
    }

    fn list_page(&mut self, inode: InodeId, from: ListFrom) {
        let seen = self.shared.applied();
        let Some(directory_load) = self.loads.directories.get_mut(&inode) else { return };
        if from == ListFrom::Start {
            self.shared.skipped_keys.lock().begin(inode);
        }
        directory_load.seen = seen;
        let task =
            UfsTask::List { mount: directory_load.mount, key: directory_load.key.clone(), from, limit: PAGE_ENTRIES };
        let id = self.start_ufs_task(task);
        self.loads.tasks.insert(id, TaskOwner::Directory(inode));
        if let Some(directory_load) = self.loads.directories.get_mut(&inode) {
            directory_load.stage = Stage::Listing(id);
        }
    }

    fn page_arrived(&mut self, now: Now, inode: InodeId, result: Result<TaskOutput, TaskError>) {
        let Some(directory_load) = self.loads.directories.get_mut(&inode) else { return };
        let (items, next) = match result {
            Ok(TaskOutput::Page { items, next, skipped }) => {
                if skipped.count > 0 {
                    let (mount, prefix, count) = (directory_load.mount, &directory_load.key, skipped.count);
                    let such_as: Vec<&str> = skipped.samples.iter().map(|sample| sample.key.as_str()).collect();
                    tracing::warn!(
                        %mount, prefix, count, such_as = such_as.join(" "),
                        "skipped keys that are shadowed or are not valid paths; rename their objects to make them \
                         visible"
                    );
                    self.shared.skipped_keys.lock().add(inode, &skipped);
                    self.shared.metrics.skipped_keys.fetch_add(count, std::sync::atomic::Ordering::Relaxed);
                }
                (items, next)
            }
            Ok(other) => {
                return self.abort_load(
                    now,
                    inode,
                    Error::Refused(format!("unexpected under-store response {other:?} to a listing")),
                );
            }
            Err(err) => return self.abort_load(now, inode, err.into()),
        };
        let (load, seen, key) = (directory_load.load, directory_load.seen, directory_load.key.clone());
        let mut ops = Vec::new();
        let compare = directory_load.compare;
        if compare {
            directory_load.listed_hashes.extend(items.iter().map(|found| hash(found.name.as_str())));
        }
        // Every load compares directories: a file loaded earlier under the same name would hide their contents.
        for found in items.iter().filter(|found| compare || found.directory) {
            ops.extend(self.sync_if_changed(inode, found, &key, seen));
        }
        ops.push(Op::LoadPage(LoadPage { directory: inode, load, items, last: next.is_none() }));
        if let Some(directory_load) = self.loads.directories.get_mut(&inode) {
            directory_load.stage = Stage::Inserting { pending_entries: ops.len(), next };
        }
        for op in ops {
            self.queue_internal(now, Origin::LoadStep(inode), op);
        }
    }

    /// Returns the operation that syncs a known child, if the store has a different version of it.
    fn sync_if_changed(&self, directory: InodeId, found: &UfsEntry, prefix: &str, seen: LogIndex) -> Option<Op> {
        let key = meta::edge_key(directory, &found.name);
        let bytes = self.shared.state.latest().get(Family::Edges, &key).ok()??;
        let child = Inode::decode(&bytes).ok()?;
        if is_same_version(&child, found) {
            return None;
        }
        let slash = if child.is_directory() { "/" } else { "" };
        let key = child.store_key.clone().unwrap_or_else(|| format!("{prefix}{}{slash}", found.name));
        Some(Op::Sync(Sync { inode: child.id, key, found: Some(found.clone()), seen }))
    }

    pub(super) fn load_step_applied(&mut self, now: Now, inode: InodeId, op: Op, outcome: Result<Done, Reject>) {
        if let (Op::LoadPage(_), Err(reject)) = (&op, outcome) {
            // The directory was removed, or the session was replaced.
            return self.end_load(now, inode, Err(reject.into()));
        }
        let Some(directory_load) = self.loads.directories.get_mut(&inode) else { return };
        match &mut directory_load.stage {
            Stage::Inserting { pending_entries, next } => {
                *pending_entries -= 1;
                if *pending_entries > 0 {
                    return;
                }
                let next = next.take();
                directory_load.pages += 1;
                directory_load.last_page_at = now.mono;
                let (names, compare) = (std::mem::take(&mut directory_load.name_waiters), directory_load.compare);
                let needs_all_pages =
                    compare || !directory_load.waiters.is_empty() || !directory_load.compare_waiters.is_empty();
                let was_useful = self.reply_to_name_waiters(inode, names);
                if next.is_some() && !needs_all_pages {
                    self.loads.neighbours.record_page(inode, was_useful);
                }
                match next {
                    Some(after) if needs_all_pages => self.list_page(inode, ListFrom::Page(after)),
                    // The session stays open, so that a later request can resume it.
                    Some(_) if self.is_session_resumable(inode) => self.end_load(now, inode, Ok(Done::Nothing)),
                    Some(_) => {
                        self.close_session(now, inode);
                        self.end_load(now, inode, Ok(Done::Nothing));
                    }
                    None if compare => self.prune_unlisted(now, inode, None),
                    None => self.end_load(now, inode, Ok(Done::Nothing)),
                }
            }
            Stage::Pruning { pending_entries, after } => {
                *pending_entries -= 1;
                if *pending_entries == 0 {
                    let after = after.take();
                    match after {
                        Some(after) => self.prune_unlisted(now, inode, Some(after)),
                        None => self.end_load(now, inode, Ok(Done::Nothing)),
                    }
                }
            }
            Stage::Opening | Stage::Listing(_) => {}
        }
    }

    /// Proposes the removal of the children that the store did not list. Applying such an entry skips a child that
    /// changed after the listing was requested.
    fn prune_unlisted(&mut self, now: Now, inode: InodeId, mut after: Option<Name>) {
        loop {
            let page = match meta::children(&self.shared.state.latest(), inode, after.as_ref(), PRUNE_BATCH) {
                Ok(page) => page,
                Err(err) => return self.end_load(now, inode, Err(err.into())),
            };
            let Some(directory_load) = self.loads.directories.get_mut(&inode) else { return };
            let next_cursor = (page.len() == PRUNE_BATCH).then(|| page.last().map(|(name, _)| name.clone())).flatten();
            let ops: Vec<Op> = page
                .iter()
                .filter(|(name, child)| {
                    !directory_load.listed_hashes.contains(&hash(name.as_str())) && is_expected_in_store(child)
                })
                .map(|(name, child)| {
                    let slash = if child.is_directory() { "/" } else { "" };
                    let key = child.store_key.clone().unwrap_or_else(|| format!("{}{name}{slash}", directory_load.key));
                    Op::Sync(Sync { inode: child.id, key, found: None, seen: directory_load.seen })
                })
                .collect();
            if ops.is_empty() {
                match next_cursor {
                    Some(_) => {
                        after = next_cursor;
                        continue;
                    }
                    None => return self.end_load(now, inode, Ok(Done::Nothing)),
                }
            }
            directory_load.stage = Stage::Pruning { pending_entries: ops.len(), after: next_cursor };
            for op in ops {
                self.queue_internal(now, Origin::LoadStep(inode), op);
            }
            return;
        }
    }

    fn abort_load(&mut self, now: Now, inode: InodeId, err: Error) {
        self.fail_load(inode, err);
        self.abort_queued_sessions(now);
    }

    fn close_session(&mut self, now: Now, inode: InodeId) {
        if let Some(directory_load) = self.loads.directories.get(&inode) {
            self.loads.sessions_to_abort.push((inode, directory_load.load));
            self.abort_queued_sessions(now);
        }
    }

    /// Returns whether a later load can resume the session of the load that is ending.
    fn is_session_resumable(&self, inode: InodeId) -> bool {
        let session = self.namespace.load(inode);
        let directory_load = self.loads.directories.get(&inode).filter(|directory_load| !directory_load.compare);
        matches!((directory_load, session), (Some(directory_load), Some(load)) if load.id == directory_load.load && load.reached.is_some())
    }

    pub(super) fn fail_load(&mut self, inode: InodeId, err: Error) {
        let next_load = self.finish_directory_load(inode, &Err(err.clone()));
        for (ticket, _) in next_load.into_iter().flat_map(|directory_load| directory_load.waiters) {
            self.reply(ticket, Err(err.clone()));
        }
    }

    fn end_load(&mut self, now: Now, inode: InodeId, result: Result<Done, Error>) {
        if let Some(next) = self.finish_directory_load(inode, &result) {
            self.start_directory_load(now, inode, next);
        }
    }

    /// Replies to all callers of a directory load. Returns a follow-up load if callers that arrived later need a
    /// comparison.
    fn finish_directory_load(&mut self, inode: InodeId, result: &Result<Done, Error>) -> Option<DirectoryLoad> {
        // A rejected entry ends the session. After a failure of the store, the session can be resumed.
        let keeps_session = !matches!(result, Err(Error::Rejected(_))) && self.is_session_resumable(inode);
        let directory_load = self.loads.directories.remove(&inode)?;
        if result.is_err() && !keeps_session && directory_load.load != LoadId(0) {
            self.loads.sessions_to_abort.push((inode, directory_load.load));
        }
        if let Stage::Listing(task_id) = directory_load.stage {
            self.loads.tasks.remove(&task_id);
        }
        for (ticket, _) in directory_load.waiters {
            self.reply(ticket, result.clone());
        }
        self.reply_to_name_waiters(inode, directory_load.name_waiters);
        let next = self.new_directory_load(directory_load.mount, directory_load.key, true);
        (!directory_load.compare_waiters.is_empty()).then_some(DirectoryLoad {
            waiters: directory_load.compare_waiters,
            is_listing_requested: true,
            ..next
        })
    }

    /// Answers the lookups whose names are loaded now, and returns whether there were any. The others go to the store
    /// one by one: a listing that began before a lookup does not prove that the name is absent.
    fn reply_to_name_waiters(&mut self, directory: InodeId, names: Vec<(LoadRequest, Waiter)>) -> bool {
        let mut any_found = false;
        for (request, waiter) in names {
            let LoadRequest::Path { path, .. } = &request else { continue };
            if self.has_entry(directory, path) {
                any_found = true;
                self.reply(waiter.0, Ok(Done::Nothing));
            } else {
                self.start_lookup(LookupKey::Path(path.clone()), request, waiter);
            }
        }
        any_found
    }

    /// Replies to the callers whose deadline has passed. The load continues for the others.
    pub(super) fn tick_loads(&mut self, now: Now) {
        self.abort_queued_sessions(now);
        let mut timed_out = Vec::new();
        let mut is_in_time = |(ticket, deadline): &Waiter| {
            let keep = now.mono < *deadline;
            if !keep {
                timed_out.push(*ticket);
            }
            keep
        };
        let mut still_loading = Vec::new();
        for directory_load in self.loads.directories.values_mut() {
            if directory_load.pages > 0 && now.mono - directory_load.last_page_at < STALL_TIMEOUT {
                let load = directory_load.load;
                still_loading.extend(
                    directory_load
                        .waiters
                        .extract_if(.., |(_, deadline)| now.mono >= *deadline)
                        .map(|timed_out| (timed_out.0, load)),
                );
            }
            directory_load.waiters.retain(&mut is_in_time);
            directory_load.name_waiters.retain(|(_, waiter)| is_in_time(waiter));
            directory_load.compare_waiters.retain(&mut is_in_time);
        }
        for lookup in self.loads.lookups.values_mut() {
            lookup.waiters.retain(&mut is_in_time);
        }
        for waiting in self.loads.moving.values_mut() {
            waiting.retain(|(_, waiter)| is_in_time(waiter));
        }
        for (ticket, load) in still_loading {
            self.reply(ticket, Ok(Done::Load(load)));
        }
        for ticket in timed_out {
            let message = "the under store did not respond in time; try again".to_owned();
            self.reply(
                ticket,
                Err(Error::UnderStore { kind: types::ErrorKind::Unavailable, reason: Reason::Other, message }),
            );
        }
    }

    pub(super) fn drop_loads(&mut self) {
        let loads = std::mem::take(&mut self.loads);
        let directories = loads.directories.into_values().flat_map(|directory_load| {
            let names = directory_load.name_waiters.into_iter().map(|(_, waiter)| waiter);
            directory_load.waiters.into_iter().chain(names).chain(directory_load.compare_waiters)
        });
        let lookups = loads.lookups.into_values().flat_map(|lookup| lookup.waiters);
        let moving = loads.moving.into_values().flatten().map(|(_, waiter)| waiter);
        for (ticket, _) in directories.chain(lookups).chain(moving) {
            self.reply(ticket, Err(Error::NotLeader));
        }
    }
}

/// Returns whether the object in the store is the version that the inode describes.
fn is_same_version(inode: &Inode, found: &UfsEntry) -> bool {
    !meta::has_new_attributes(inode, found)
        && match &inode.node {
            Node::Directory(_) => found.directory,
            Node::File(file) if found.directory => !file.complete,
            Node::File(file) => match (&file.fingerprint, &found.fingerprint) {
                (Some(ours), Some(theirs)) => ours == theirs,
                (None, _) | (_, None) => file.length == found.length,
            },
        }
}

/// Returns whether the store is supposed to hold the inode. Only then does its absence mean that it was deleted.
fn is_expected_in_store(inode: &Inode) -> bool {
    match &inode.node {
        Node::Directory(directory) => directory.persisted && directory.mount.is_none(),
        Node::File(file) => file.complete && file.persistence == PersistenceState::Persisted,
    }
}

fn hash(name: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(name)
}
