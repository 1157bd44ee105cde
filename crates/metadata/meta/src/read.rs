//! Read-only namespace queries over one consistent view.

use crate::key::{
    ROOT, StateKey, container_key, edge_key, edge_range, incomplete_key, inode_key, parse_edge_key,
    parse_incomplete_key, parse_u64,
};
use crate::permission::Caller;
use crate::record::{
    Inode, Intent, IntentKind, Mount, Node, Parent, Persist, Pins, Record, SkippedContainers, WorkerRecord,
};
use crate::reject::Reject;
use crate::step::container_owner;
use crate::store::{Family, Read, StoreError};
use crate::txn::{fetch, for_each};
use crate::walk::{
    INNER_WRITE_TYPE, OpError, Resolved, ResolvedInode, find_mount, inode_at, locate, mount_of, own_write_type,
    split_rejection, walk,
};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use types::{AgeMs, BlockId, ContainerId, GfsPath, InodeId, MountId, Name, Right, WorkerId, WriteType};

/// Extended attributes computed from a file's checksum: the type in one byte, and the value in four big-endian bytes.
pub const CRC_TYPE: &str = "CrcType";
pub const CRC_VALUE: &str = "CrcValue";

/// All the data needed to build a `FileInfo`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The inode, with its path and store key.
    pub spot: ResolvedInode,
    pub mount: Arc<Mount>,
    /// The default write type of new files here: the attribute of the nearest directory that has one, or else the
    /// mount's policy.
    pub write_type: Option<WriteType>,
}

/// One block of a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Block<'a> {
    pub id: BlockId,
    pub offset: u64,
    pub length: u64,
    /// The journaled locations. Only unpersisted blocks have any.
    pub workers: &'a [WorkerId],
}

impl Status {
    /// Returns the status of the deepest inode that exists.
    pub fn of(resolved: Resolved) -> Status {
        let write_type = resolved.effective_write_type();
        let target = resolved.spots.into_iter().next_back().expect("a resolved path starts at the root");
        Status { spot: target, mount: resolved.mount, write_type }
    }

    /// Returns the status of an entry of this directory.
    pub fn child(&self, read: &dyn Read, name: Name, inode: Inode) -> Result<Status, StoreError> {
        let target = self.spot.child(name, inode);
        let explicit = own_write_type(&target.inode);
        if target.mount == self.spot.mount {
            return Ok(Status { write_type: explicit.or(self.write_type), mount: self.mount.clone(), spot: target });
        }
        let mount = mount_of(read, &target)?;
        Ok(Status { write_type: explicit.or(mount.effective_write_policy()), mount, spot: target })
    }

    /// Shows a draft or a retired generation at the path and key of its file. Returns `None` if that namespace is gone.
    pub fn placed(mut self, read: &dyn Read) -> Result<Option<Status>, StoreError> {
        let Some(placement) = self.spot.inode.extension().placement().cloned() else { return Ok(Some(self)) };
        self.spot.path = placement.path;
        self.spot.mount = placement.mount;
        self.spot.key = placement.key.as_str().into();
        Ok(find_mount(read, placement.mount)?.map(|mount| Status { mount, ..self }))
    }

    /// Returns the under-store URI of the content, whether or not it is persisted: the mount's URI plus the store key.
    pub fn ufs_path(&self) -> String {
        let key = self.spot.key.strip_suffix('/').unwrap_or(&self.spot.key);
        match key {
            "" => self.mount.uri.clone(),
            key => format!("{}/{key}", self.mount.uri.trim_end_matches('/')),
        }
    }

    /// Returns the extended attributes as clients see them, including the computed ones.
    pub fn xattrs(&self) -> BTreeMap<String, Vec<u8>> {
        let mut xattrs = self.spot.inode.xattrs.clone();
        match &self.spot.inode.node {
            Node::File(file) => {
                if let Some(checksum) = file.checksum {
                    xattrs.insert(CRC_TYPE.to_owned(), vec![checksum.kind]);
                    xattrs.insert(CRC_VALUE.to_owned(), checksum.value.to_be_bytes().to_vec());
                }
            }
            Node::Directory(_) => {
                if let Some(kind) = self.write_type {
                    xattrs.insert(INNER_WRITE_TYPE.to_owned(), kind.name().as_bytes().to_vec());
                }
            }
        }
        xattrs
    }

    /// Returns the blocks of a complete file in order, and no blocks for any other inode. Does not allocate per block.
    pub fn blocks(&self) -> impl Iterator<Item = Block<'_>> {
        (0..).map_while(move |index| self.block(index))
    }

    /// Returns one of [`Status::blocks`], without visiting the others.
    pub fn block(&self, index: u64) -> Option<Block<'_>> {
        let file = self.spot.inode.file().filter(|file| file.complete && file.block_bytes > 0)?;
        let offset = index.checked_mul(file.block_bytes).filter(|offset| *offset < file.length)?;
        let position = file.locations.binary_search_by_key(&index, |(i, _)| u64::from(*i)).ok();
        let workers = position.map_or(&[][..], |i| &file.locations[i].1);
        let length = file.block_bytes.min(file.length - offset);
        Some(Block { id: self.spot.inode.container.block(index)?, offset, length, workers })
    }
}

/// One page of a directory listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    /// The listed directory. If the path is a file, the file is both the parent and the only entry.
    pub parent: Status,
    pub entries: Vec<Status>,
    /// The name after which the next page starts, or `None` on the last page.
    pub next: Option<Name>,
}

/// Returns the status of `path`. The caller needs execute permission on its ancestors.
pub fn status(read: &dyn Read, caller: &Caller, path: &GfsPath) -> Result<Result<Status, Reject>, StoreError> {
    split_rejection(resolve_existing(read, caller, path).map(Status::of))
}

fn resolve_existing(read: &dyn Read, caller: &Caller, path: &GfsPath) -> Result<Resolved, OpError> {
    let resolved = walk(read, caller, path)?;
    resolved.found(path)?;
    Ok(resolved)
}

/// Returns up to `limit` entries of a directory in name order, starting after `after`. The caller needs read permission
/// on the directory. Cost: one scan of `limit` edges.
pub fn list(
    read: &dyn Read,
    caller: &Caller,
    path: &GfsPath,
    after: Option<&Name>,
    limit: usize,
) -> Result<Result<Page, Reject>, StoreError> {
    split_rejection(list_page(read, caller, path, after, limit))
}

fn list_page(
    read: &dyn Read,
    caller: &Caller,
    path: &GfsPath,
    after: Option<&Name>,
    limit: usize,
) -> Result<Page, OpError> {
    let parent = Status::of(resolve_existing(read, caller, path)?);
    if !parent.spot.inode.is_directory() {
        let entries = if after.is_none() { vec![parent.clone()] } else { Vec::new() };
        return Ok(Page { entries, parent, next: None });
    }
    caller.check(Right::READ, &parent.spot.inode, path)?;
    let mut edges = children(read, parent.spot.inode.id, after, limit.saturating_add(1))?;
    let more = edges.len() > limit;
    edges.truncate(limit);
    let next = edges.last().filter(|_| more).map(|(name, _)| name.clone());
    edges.retain(|(_, inode)| !inode.extension().hidden);
    let entries: Result<Vec<Status>, StoreError> =
        edges.into_iter().map(|(name, inode)| parent.child(read, name, inode)).collect();
    Ok(Page { entries: entries?, parent, next })
}

/// Returns up to `limit` edges of a directory in name order, starting after `after`.
pub fn children(
    read: &dyn Read,
    directory: InodeId,
    after: Option<&Name>,
    limit: usize,
) -> Result<Vec<(Name, Inode)>, StoreError> {
    let (start, end) = edge_range(directory, after);
    let edges = read.scan(Family::Edges, &start, &end, limit)?;
    edges
        .iter()
        .map(|(key, value)| {
            let (_, name) = parse_edge_key(key)?;
            Ok((name.expect("every edge key in the range has a name"), Inode::decode(value)?))
        })
        .collect()
}

/// Returns the status of an inode at its current path, or `None` if it or an ancestor was removed. Cost: two lookups
/// per level.
pub fn by_inode(read: &dyn Read, inode: InodeId) -> Result<Option<Status>, StoreError> {
    Ok(locate(read, inode)?.map(Status::of))
}

/// Like [`by_inode`], for the inode that owns a container.
pub fn by_container(read: &dyn Read, container: ContainerId) -> Result<Option<Status>, StoreError> {
    match container_owner(read, container)? {
        Some(inode) => by_inode(read, inode),
        None => Ok(None),
    }
}

/// Returns whether a container belongs to an inode that has not been retired. A file below a detached directory
/// counts, because garbage collection has yet to retire it. Cost: three lookups, at any depth.
pub fn is_unretired(read: &dyn Read, container: ContainerId) -> Result<bool, StoreError> {
    let Some(owner) = container_owner(read, container)? else { return Ok(false) };
    let Some(place) = fetch::<Parent>(read, Family::Inodes, inode_key(owner))? else { return Ok(owner == ROOT) };
    let inode = inode_at(read, &edge_key(place.parent, &place.name))?;
    Ok(inode.is_some_and(|inode| inode.container == container && inode.extension().retired.is_none()))
}

/// Returns whether a container belongs to an uncommitted generation.
pub fn is_draft(read: &dyn Read, container: ContainerId) -> Result<bool, StoreError> {
    Ok(by_container(read, container)?.is_some_and(|status| status.spot.inode.extension().draft.is_some()))
}

/// Returns the inode that has a given store key, which may differ from its path. Ignores a trailing slash. Cost: one
/// lookup per level, and on a miss a scan of the open intents.
pub fn by_key(read: &dyn Read, mount: MountId, key: &str) -> Result<Option<Status>, StoreError> {
    if let Some(status) = settled_at(read, mount, key)? {
        return Ok(Some(status));
    }
    let key = key.trim_end_matches('/');
    // A directory whose rename is in progress still has its old keys.
    for intent in intents(read)?.into_iter().filter(|intent| intent.mount == mount) {
        if let IntentKind::MoveTree { from, inode, .. } = &intent.kind {
            let rest = if key == crate::index::trim_slash(from) { Some("") } else { key.strip_prefix(from.as_str()) };
            if let (Some(rest), Some(top)) = (rest, by_inode(read, *inode)?) {
                return Ok(status_below(read, &top.spot.path, rest)?.filter(|status| has_key(status, mount, key)));
            }
        }
    }
    Ok(None)
}

/// Like [`by_key`], but ignores directories whose rename is in progress, because they will not keep their keys. Cost:
/// one lookup per level.
pub fn settled_at(read: &dyn Read, mount: MountId, key: &str) -> Result<Option<Status>, StoreError> {
    let key = key.trim_end_matches('/');
    let Some(record) = find_mount(read, mount)? else { return Ok(None) };
    Ok(status_below(read, &record.path, key)?.filter(|status| has_key(status, mount, key)))
}

fn has_key(status: &Status, mount: MountId, key: &str) -> bool {
    status.spot.mount == mount && crate::index::trim_slash(&status.spot.key) == key
}

fn status_below(read: &dyn Read, top: &GfsPath, rest: &str) -> Result<Option<Status>, StoreError> {
    match GfsPath::parse(&format!("{top}/{rest}")) {
        Ok(path) => Ok(status(read, &Caller::system(), &path)?.ok()),
        Err(_) => Ok(None),
    }
}

/// Returns the containers that this history of the namespace never allocated, but that a diverged history may have.
pub fn skipped_containers(read: &dyn Read) -> Result<SkippedContainers, StoreError> {
    Ok(fetch(read, Family::State, StateKey::SkippedContainers)?.unwrap_or_default())
}

/// Returns the lowest container that has not been issued.
pub fn next_container(read: &dyn Read) -> Result<ContainerId, StoreError> {
    let counters: Option<crate::Counters> = fetch(read, Family::State, StateKey::Counters)?;
    Ok(counters.map(|counters| counters.next_container).unwrap_or_default())
}

/// Returns the set of pinned inodes.
pub fn pins(read: &dyn Read) -> Result<Pins, StoreError> {
    Ok(fetch(read, Family::State, StateKey::Pins)?.unwrap_or_default())
}

impl Pins {
    /// Returns whether an inode or one of its ancestors is pinned. Cost: one lookup per level, and none if there are no
    /// pins.
    pub fn covers(&self, read: &dyn Read, inode: InodeId) -> Result<bool, StoreError> {
        let mut current = (!self.inodes.is_empty()).then_some(inode);
        while let Some(inode) = current {
            if self.inodes.contains(&inode) {
                return Ok(true);
            }
            current = fetch::<Parent>(read, Family::Inodes, inode_key(inode))?.map(|place| place.parent);
        }
        Ok(false)
    }
}

/// Returns the mount with this id.
pub fn mount(read: &dyn Read, id: MountId) -> Result<Option<Arc<Mount>>, StoreError> {
    find_mount(read, id)
}

/// Returns all mounts in creation order, starting with `/`. Cost: a scan of a small family.
pub fn mounts(read: &dyn Read) -> Result<Vec<Mount>, StoreError> {
    all_records(read, Family::Mounts)
}

/// Returns all workers that have ever registered, ordered by id. Cost: a scan of a small family.
pub fn workers(read: &dyn Read) -> Result<Vec<WorkerRecord>, StoreError> {
    all_records(read, Family::Workers)
}

/// Returns all open intents, oldest first. Cost: a scan of a small family.
pub fn intents(read: &dyn Read) -> Result<Vec<Intent>, StoreError> {
    all_records(read, Family::Intents)
}

/// Returns the open intents whose id is at least `first`.
pub fn intents_from(read: &dyn Read, first: types::IntentId) -> Result<Vec<Intent>, StoreError> {
    const STEP: usize = 256;
    let mut intents: Vec<Intent> = Vec::new();
    loop {
        let after = intents.last().map_or(first.0.checked_sub(1), |last| Some(last.id.0));
        let records = read.scan(Family::Intents, &start_after(after), &IDS_END, STEP)?;
        for (_, value) in &records {
            intents.push(Intent::decode(value)?);
        }
        if records.len() < STEP {
            return Ok(intents);
        }
    }
}

fn all_records<R: Record>(read: &dyn Read, family: Family) -> Result<Vec<R>, StoreError> {
    let mut records = Vec::new();
    for_each(read, family, |_, value| {
        records.push(R::decode(value)?);
        Ok(())
    })?;
    Ok(records)
}

/// Returns the persist record of a file that is to be persisted.
pub fn persist(read: &dyn Read, container: ContainerId) -> Result<Option<Persist>, StoreError> {
    fetch(read, Family::Persists, container_key(container))
}

/// Returns up to `limit` persist records in container order, starting after `after`.
pub fn persists(
    read: &dyn Read,
    after: Option<ContainerId>,
    limit: usize,
) -> Result<Vec<(ContainerId, Persist)>, StoreError> {
    let records = read.scan(Family::Persists, &start_after(after.map(|id| id.0)), &IDS_END, limit)?;
    records.iter().map(|(key, value)| Ok((ContainerId(parse_u64("persists", key)?), Persist::decode(value)?))).collect()
}

/// Returns up to `limit` directories that await garbage collection, starting after `after`.
pub fn detached(read: &dyn Read, after: Option<InodeId>, limit: usize) -> Result<Vec<InodeId>, StoreError> {
    let records = read.scan(Family::Detached, &start_after(after.map(|id| id.0)), &IDS_END, limit)?;
    records.iter().map(|(key, _)| Ok(InodeId(parse_u64("detached", key)?))).collect()
}

const IDS_END: [u8; 9] = [0xFF; 9];

fn start_after(after: Option<u64>) -> Bytes {
    after.map_or_else(Bytes::new, |id| crate::txn::after(&id.to_be_bytes()))
}

/// Returns whether an incomplete file was created by [`crate::Op::CreateOfficialFile`].
pub fn is_official_write(read: &dyn Read, opened: AgeMs, container: ContainerId) -> Result<bool, StoreError> {
    Ok(read.get(Family::Incomplete, &incomplete_key(opened, container))?.is_some_and(|mark| !mark.is_empty()))
}

/// Returns up to `limit` incomplete files that were opened before `before`, oldest first, starting after `after`.
pub fn incomplete_before(
    read: &dyn Read,
    before: AgeMs,
    after: Option<(AgeMs, ContainerId)>,
    limit: usize,
) -> Result<Vec<(AgeMs, ContainerId)>, StoreError> {
    let start = after.map_or_else(Bytes::new, |(age, id)| crate::txn::after(&incomplete_key(age, id)));
    let end = incomplete_key(before, ContainerId(0));
    let records = read.scan(Family::Incomplete, &start, &end, limit)?;
    records.iter().map(|(key, _)| parse_incomplete_key(key)).collect()
}
