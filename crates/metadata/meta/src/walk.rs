//! Resolves a path to its inodes and under-store key.

use crate::decode_cache::DecodeCache;
use crate::key::{ABOVE_ROOT, EdgeKey, ROOT, ROOT_MOUNT, edge_key, inode_key, mount_key, place_key};
use crate::permission::Caller;
use crate::record::{Inode, Mount, Parent};
use crate::reject::Reject;
use crate::store::{Family, Read, StoreError};
use crate::txn::{Txn, fetch, missing};
use std::sync::Arc;
use types::{GfsPath, InodeId, LogIndex, MountId, Name, PathError, Right, Text, UnixMs, WriteType};

/// The extended attribute of a directory that sets the default write type of new files below it.
pub const INNER_WRITE_TYPE: &str = "innerWriteType";

/// The maximum depth of an upward traversal from an inode. Only repeatedly moving trees into each other creates deeper
/// paths. Such inodes can be listed and removed from above, but not found by id.
pub(crate) const MAX_LEVELS: usize = 4096;

/// The reason why an operation stopped: a rejection, which is a normal result, or a metastore failure.
#[derive(Debug)]
pub(crate) enum OpError {
    Reject(Reject),
    Store(StoreError),
}
impl From<Reject> for OpError {
    fn from(reject: Reject) -> OpError {
        OpError::Reject(reject)
    }
}
impl From<StoreError> for OpError {
    fn from(err: StoreError) -> OpError {
        OpError::Store(err)
    }
}
impl From<PathError> for OpError {
    fn from(err: PathError) -> OpError {
        OpError::Reject(Reject::Path(err))
    }
}

/// Separates rejections from metastore failures, in the nested form that public functions return.
pub(crate) fn split_rejection<T>(result: Result<T, OpError>) -> Result<Result<T, Reject>, StoreError> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(OpError::Reject(reject)) => Ok(Err(reject)),
        Err(OpError::Store(err)) => Err(err),
    }
}

/// An inode together with its path and store key, which are derived from its ancestors.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResolvedInode {
    pub inode: Arc<Inode>,
    /// The location of the inode's edge. `/` has the parent 0 and no name.
    pub parent: InodeId,
    pub name: Option<Name>,
    pub path: GfsPath,
    /// The mount that contains the inode, and its key in that mount, without a leading slash. A directory's key ends in
    /// `/`, except that the key of a mount's root is empty.
    pub mount: MountId,
    pub key: Text,
    /// The time of the latest rename of a directory above the inode.
    pub renamed_above: Option<UnixMs>,
}

impl ResolvedInode {
    /// Resolves `inode` as the entry `name` of this directory.
    pub(crate) fn child(&self, name: Name, inode: impl Into<Arc<Inode>>) -> ResolvedInode {
        let path = self.path.child(&name);
        self.child_with_path(name, path, inode.into())
    }

    /// Like [`ResolvedInode::child`], for a child whose `path` is already known.
    fn child_with_path(&self, name: Name, path: GfsPath, inode: Arc<Inode>) -> ResolvedInode {
        let (mount, key) = match (inode.directory().and_then(|directory| directory.mount), &inode.store_key) {
            (Some(mount), _) => (mount, empty_key(&path)),
            (None, Some(key)) => (self.mount, Text::from(key.as_str())),
            (None, None) => (self.mount, self.child_key(&name, inode.is_directory())),
        };
        let renamed_above = self.renamed_above.max(self.inode.extension().renamed);
        ResolvedInode { parent: self.inode.id, path, name: Some(name), mount, key, inode, renamed_above }
    }

    /// Returns the store key of the entry `name` of this directory, assuming that the entry does not override it.
    pub(crate) fn child_key(&self, name: &Name, directory: bool) -> Text {
        self.key.joined("", name.text(), if directory { "/" } else { "" })
    }

    pub(crate) fn edge_key(&self) -> EdgeKey {
        place_key(self.parent, self.name.as_ref())
    }

    /// Returns whether this is `/` or the root of a namespace.
    pub(crate) fn is_mount_root(&self) -> bool {
        self.inode.directory().is_some_and(|directory| directory.mount.is_some())
    }
}

/// The result of resolving a path: the inodes that exist, and the remaining components.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Resolved {
    /// The inodes from `/` down to the deepest component that exists. Never empty in a formatted store.
    pub spots: Vec<ResolvedInode>,
    /// The missing components, in order. Empty if the path exists.
    pub missing: Vec<Name>,
    pub mount: Arc<Mount>,
}

impl Resolved {
    /// Returns the missing names without the last one.
    pub fn missing_parents(&self) -> &[Name] {
        self.missing.split_last().map_or(&[], |(_, parents)| parents)
    }

    /// Returns the deepest inode that exists.
    pub fn last(&self) -> &ResolvedInode {
        self.spots.last().expect("a resolved path starts at the root")
    }

    /// Returns the inode of `path`, which must be the path that was resolved. Fails if it does not exist.
    pub fn found(&self, path: &GfsPath) -> Result<&ResolvedInode, Reject> {
        if self.missing.is_empty() { Ok(self.last()) } else { Err(Reject::NotFound(path.clone())) }
    }

    /// Returns the store key that the missing path would have, without a trailing slash. For an existing path, returns
    /// its key.
    pub(crate) fn missing_key(&self) -> Text {
        let Some((last, above)) = self.missing.split_last() else { return self.last().key.clone() };
        let above = above.iter().fold(self.last().key.clone(), |key, name| key.joined("", name.text(), "/"));
        above.joined("", last.text(), "")
    }

    /// Returns whether the last inode or one of its ancestors was created, moved or replaced after `seen`.
    pub(crate) fn changed_since(&self, seen: LogIndex) -> bool {
        self.spots.iter().any(|resolved| resolved.inode.changed > seen)
    }

    /// Returns the parent of [`Resolved::last`]. The parent of `/` is `/`.
    pub fn parent(&self) -> &ResolvedInode {
        &self.spots[self.spots.len().saturating_sub(2)]
    }

    /// Returns the root of the mount that contains [`Resolved::last`].
    pub(crate) fn mount_root(&self) -> &ResolvedInode {
        self.spots.iter().find(|ancestor| ancestor.mount == self.mount.id).expect("the mount root is on the path")
    }

    /// Returns the write type for new files in the deepest directory, if the client specifies none.
    pub(crate) fn write_type(&self) -> Option<WriteType> {
        if self.is_hidden() { Some(WriteType::MustCache) } else { inherited_write_type(&self.spots, &self.mount) }
    }

    /// Like [`Resolved::write_type`], but falls back to the default of a namespace that has no policy.
    pub fn effective_write_type(&self) -> Option<WriteType> {
        self.write_type().or_else(|| self.mount.effective_write_policy())
    }

    pub(crate) fn check_writable(&self) -> Result<(), Reject> {
        if self.mount.read_only && !self.is_hidden() { Err(Reject::ReadOnly(self.mount.path.clone())) } else { Ok(()) }
    }
}

/// Returns the write type of the nearest directory in the same mount that sets one, or else the mount's policy.
fn inherited_write_type(inodes: &[ResolvedInode], mount: &Mount) -> Option<WriteType> {
    let nearest = inodes
        .iter()
        .rev()
        .take_while(|ancestor| ancestor.mount == mount.id)
        .find_map(|ancestor| own_write_type(&ancestor.inode));
    nearest.or(mount.write_policy)
}

/// Returns the write type that was set directly on this directory.
pub(crate) fn own_write_type(inode: &Inode) -> Option<WriteType> {
    let value = inode.xattrs.get(INNER_WRITE_TYPE).filter(|_| inode.is_directory())?;
    WriteType::from_name(std::str::from_utf8(value).ok()?)
}

/// Resolves `path`. The caller needs execute permission on every directory traversed. Returns `Reject::ParentIsFile` if
/// an intermediate component is a file. Cost: one point lookup per level, and one for the mount.
pub fn resolve(read: &dyn Read, caller: &Caller, path: &GfsPath) -> Result<Result<Resolved, Reject>, StoreError> {
    split_rejection(walk(read, caller, path))
}

pub(crate) fn walk(read: &dyn Read, caller: &Caller, path: &GfsPath) -> Result<Resolved, OpError> {
    let mut inodes = Vec::with_capacity(path.depth() + 1);
    inodes.push(root(read, path.top())?);
    let mut levels = path.levels();
    let mut missing = Vec::new();
    for (name, child_path) in levels.by_ref() {
        let parent = inodes.last().expect("a resolved path starts at the root");
        if !parent.inode.is_directory() {
            return Err(Reject::ParentIsFile(parent.path.clone()).into());
        }
        caller.check(Right::EXECUTE, &parent.inode, &parent.path)?;
        match inode_at(read, &edge_key(parent.inode.id, &name))? {
            Some(inode) => {
                let next = parent.child_with_path(name, child_path, inode);
                inodes.push(next);
            }
            None => {
                missing.push(name);
                break;
            }
        }
    }
    missing.extend(levels.map(|(name, _)| name));
    let mount = mount_of(read, inodes.last().expect("a resolved path starts at the root"))?;
    Ok(Resolved { spots: inodes, missing, mount })
}

/// Resolves `/`, which `path` must denote. Fails if the cluster is not formatted.
fn root(read: &dyn Read, path: GfsPath) -> Result<ResolvedInode, OpError> {
    let inode = inode_at(read, &place_key(ABOVE_ROOT, None))?;
    let inode = inode.ok_or_else(|| Reject::Refused("this cluster is not formatted yet".to_owned()))?;
    let key = empty_key(&path);
    Ok(ResolvedInode { inode, parent: ABOVE_ROOT, name: None, key, path, mount: ROOT_MOUNT, renamed_above: None })
}

/// Returns the empty key of the mount root at `path`. The key is a slice of the path's text, so that the keys of
/// descendants can extend it without copying.
fn empty_key(path: &GfsPath) -> Text {
    path.text().beginning()
}

thread_local!(static DIRECTORIES: DecodeCache<Inode> = const { DecodeCache::new() });

/// Returns the inode stored under an edge key.
pub(crate) fn inode_at(read: &dyn Read, edge: &[u8]) -> Result<Option<Arc<Inode>>, StoreError> {
    let bytes = read.get(Family::Edges, edge)?;
    bytes.map(|bytes| DIRECTORIES.with(|cache| cache.decode(bytes, Inode::is_directory))).transpose()
}

/// Writes an inode under an edge key.
pub(crate) fn put_inode(txn: &mut Txn<'_>, edge: &[u8], inode: Arc<Inode>) {
    let bytes = txn.put(Family::Edges, edge, &*inode);
    if inode.is_directory() {
        // Creating the next entry in this directory will read the record again.
        DIRECTORIES.with(|cache| cache.insert(bytes, inode));
    }
}

/// Resolves the entry `name` of a directory.
pub(crate) fn child(
    read: &dyn Read,
    directory: &ResolvedInode,
    name: &Name,
) -> Result<Option<ResolvedInode>, StoreError> {
    Ok(inode_at(read, &edge_key(directory.inode.id, name))?.map(|inode| directory.child(name.clone(), inode)))
}

/// Returns the mount that contains `resolved`.
pub(crate) fn mount_of(read: &dyn Read, resolved: &ResolvedInode) -> Result<Arc<Mount>, StoreError> {
    find_mount(read, resolved.mount)?.ok_or_else(|| missing::<Mount>(Family::Mounts, &mount_key(resolved.mount)))
}

/// Returns the mount with this id.
pub(crate) fn find_mount(read: &dyn Read, mount: MountId) -> Result<Option<Arc<Mount>>, StoreError> {
    thread_local!(static MOUNTS: DecodeCache<Mount> = const { DecodeCache::new() });
    let bytes = read.get(Family::Mounts, &mount_key(mount))?;
    bytes.map(|bytes| MOUNTS.with(|cache| cache.decode(bytes, |_| true))).transpose()
}

/// Resolves an inode by its id. Returns `None` if it was removed, or is below a detached directory. Cost: two point
/// lookups per level.
pub(crate) fn locate(read: &dyn Read, inode: InodeId) -> Result<Option<Resolved>, StoreError> {
    let mut names = Vec::new();
    let mut current = inode;
    while current != ROOT {
        let parent: Option<Parent> = fetch(read, Family::Inodes, inode_key(current))?;
        match parent {
            Some(parent) if names.len() < MAX_LEVELS => {
                names.push(parent.name);
                current = parent.parent;
            }
            Some(_) | None => return Ok(None),
        }
    }
    let mut inodes = match root(read, GfsPath::root()) {
        Ok(root) => vec![root],
        Err(OpError::Reject(_)) => return Ok(None),
        Err(OpError::Store(err)) => return Err(err),
    };
    for name in names.into_iter().rev() {
        let parent = inodes.last().expect("a resolved path starts at the root");
        let edge = edge_key(parent.inode.id, &name);
        let inode = inode_at(read, &edge)?.ok_or_else(|| missing::<Inode>(Family::Edges, &edge))?;
        inodes.push(parent.child(name, inode));
    }
    let mount = mount_of(read, inodes.last().expect("a resolved path starts at the root"))?;
    Ok(Some(Resolved { spots: inodes, missing: Vec::new(), mount }))
}
