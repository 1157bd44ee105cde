//! Retires the generations that are replaced or removed while any session is open, because a session may be reading
//! them. Only the leader knows which generations are open, and it discards the others.
//!
//! A retired generation records the permissions of its former ancestors, which may not outlive it.

use crate::access::Access;
use crate::effect::Effect;
use crate::extension::Retired;
use crate::key::{StateKey, edge_key, inode_key};
use crate::native::Placement;
use crate::permission::Caller;
use crate::read::{Status, by_inode};
use crate::record::{File, Inode, Node, Parent, Record, decode_as, write_as};
use crate::step::{Step, container_owner};
use crate::store::{Family, Read, StoreError};
use crate::system::SystemDirectory;
use crate::txn::fetch;
use crate::walk::{MAX_LEVELS, ResolvedInode, find_mount, inode_at, split_rejection};
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::collections::BTreeMap;
use std::sync::Arc;
use types::{Acl, AgeMs, ContainerId, GfsPath, InodeId, Mode, Name, PersistenceState, Right};

/// The maximum number of generations that are retired with a grace period for readers that have no session.
pub(crate) const RETIRED_MAX: u64 = 2_000;
/// The maximum number of retired generations while sessions are open. Beyond this, generations are freed immediately.
const RETAINED_MAX: u64 = 1_000_000;
/// The inode id of a retained generation is its container plus this value, because deletes reserve no ids.
const RETAINED_ID_BASE: u64 = 1 << 62;

/// Marks a generation that was retired while sessions were open.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Retention {
    /// The former ancestors that not every user could traverse.
    pub ancestors: Vec<AncestorAccess>,
    /// A commit replaced the generation in the store, so it is also kept briefly for readers that have no session.
    pub has_grace: bool,
}

/// The permissions of a directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AncestorAccess {
    pub owner: SmolStr,
    pub group: SmolStr,
    pub mode: Mode,
    /// Stored beside the list of ancestors, and only if one of them has an ACL.
    #[serde(skip)]
    pub acl: Acl,
}

/// Returns the ACL of each ancestor, or `None` if all are empty.
pub(crate) fn ancestor_acls(ancestors: &[AncestorAccess]) -> Option<Vec<Acl>> {
    let acls = || ancestors.iter().map(|ancestor| &ancestor.acl);
    acls().any(|acl| !acl.is_empty()).then(|| acls().cloned().collect())
}

pub(crate) fn set_ancestor_acls(ancestors: &mut [AncestorAccess], acls: Vec<Acl>) {
    for (ancestor, acl) in ancestors.iter_mut().zip(acls) {
        ancestor.acl = acl;
    }
}

impl Retention {
    /// Returns whether the caller could reach the generation when it was retired.
    pub fn was_reachable_by(&self, caller: &Caller) -> bool {
        self.ancestors.iter().all(|ancestor| {
            let AncestorAccess { owner, group, mode, acl } = ancestor.clone();
            Access { owner, group, mode, acl }.allows(caller, Right::EXECUTE)
        })
    }
}

/// The location that an inode had before it, or one of its ancestors, was removed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct FormerPlace {
    pub placement: Placement,
    /// For a directory, this includes the directory itself.
    pub ancestors: Vec<AncestorAccess>,
}

impl Record for FormerPlace {
    const VERSION: u8 = 2;
    const WHAT: &'static str = "former place";

    fn write_to(&self, out: &mut Vec<u8>) {
        match ancestor_acls(&self.ancestors) {
            Some(acls) => write_as(Self::VERSION, &(self, acls), out),
            None => write_as(1, self, out),
        }
    }

    fn decode(bytes: &[u8]) -> Result<FormerPlace, StoreError> {
        if bytes.first() == Some(&1) {
            return decode_as(1, Self::WHAT, bytes);
        }
        let (mut place, acls): (FormerPlace, Vec<Acl>) = decode_as(Self::VERSION, Self::WHAT, bytes)?;
        set_ancestor_acls(&mut place.ancestors, acls);
        Ok(place)
    }
}

impl FormerPlace {
    /// Returns the place of an entry of this directory.
    pub fn child(&self, name: &Name, inode: &Inode) -> FormerPlace {
        let Placement { path, mount, key } = &self.placement;
        let key = format!("{key}{name}{}", if inode.is_directory() { "/" } else { "" });
        let placement = Placement { path: path.child(name), mount: *mount, key };
        let mut place = FormerPlace { placement, ancestors: self.ancestors.clone() };
        place.add_if_restrictive(inode);
        place
    }

    fn add_if_restrictive(&mut self, inode: &Inode) {
        if inode.is_directory() && !inode.access().is_public(Right::EXECUTE) {
            let Access { owner, group, mode, acl } = inode.access();
            let access = AncestorAccess { owner, group, mode, acl };
            if !self.ancestors.contains(&access) {
                self.ancestors.push(access);
            }
        }
    }

    /// Returns false if renames have made the path exceed its limits. A record with such a path could not be decoded.
    fn is_storable(&self) -> bool {
        GfsPath::parse(self.placement.path.as_str()).is_ok()
    }

    /// Returns the retired form of an inode at this place, or `None` if it has no readable content.
    fn retired(&self, old: &Inode, since: AgeMs, has_grace: bool) -> Option<Inode> {
        let file = old.file().filter(|file| file.complete && file.length > 0)?;
        // A generation counts as persisted even if it never was. Its blocks are then evictable and are never reported
        // as lost. Without a fingerprint, it is never read from the store.
        let file = File { persistence: PersistenceState::Persisted, locations: Vec::new(), ..file.clone() };
        let id = InodeId(RETAINED_ID_BASE + old.container.0);
        let mut inode = Inode { id, xattrs: BTreeMap::new(), node: Node::File(file), extension: None, ..old.clone() };
        inode.extend(|extension| {
            extension.acl = old.acl().clone();
            extension.origin = old.extension().origin;
            extension.retired = Some(Retired { placement: self.placement.clone(), since });
            extension.retention = Some(Retention { ancestors: self.ancestors.clone(), has_grace });
        });
        Some(inode)
    }
}

/// The readers that a retired generation is kept for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readers {
    Sessions,
    /// Sessions, and for a grace period all other clients, if the generation was in the store.
    All,
}

impl Step<'_, '_> {
    /// Returns the place of an inode that is being removed or replaced, or `None` if no session can have it open.
    pub fn former_place(&self, entry: &ResolvedInode) -> Result<Option<FormerPlace>, StoreError> {
        if self.index.sessions.open.is_empty() || entry.is_mount_root() || SystemDirectory::contains(&entry.path) {
            return Ok(None);
        }
        let Some(parent) = self.locate(entry.parent)? else { return Ok(None) };
        let placement = Placement { path: entry.path.clone(), mount: entry.mount, key: entry.key.to_string() };
        let mut place = FormerPlace { placement, ancestors: Vec::new() };
        parent.spots.iter().chain([entry]).for_each(|ancestor| place.add_if_restrictive(&ancestor.inode));
        Ok(Some(place))
    }

    /// Retires the generation of `old` if a session may have it open. Returns false if the caller must free it.
    pub fn retain(&mut self, old: &Inode, place: Option<&FormerPlace>, readers: Readers) -> Result<bool, StoreError> {
        let Some(place) = place.filter(|place| !self.index.sessions.open.is_empty() && place.is_storable()) else {
            return Ok(false);
        };
        let resolved = split_rejection(self.walk_unchecked(&SystemDirectory::Retired.path()))?;
        let Some(resolved) = resolved.ok().filter(|it| it.missing.is_empty() && it.is_hidden()) else {
            return Ok(false);
        };
        let directory = resolved.last();
        let count = directory.inode.directory().map_or(u64::MAX, |directory| directory.children);
        let has_grace = readers == Readers::All && old.is_in_store() && count < RETIRED_MAX;
        let Some(inode) = place.retired(old, self.age, has_grace).filter(|_| count < RETAINED_MAX) else {
            return Ok(false);
        };
        self.cancel_persist(old.container)?;
        self.link(directory, &crate::system::hidden_name(old.container), inode);
        self.edit_directory(directory, |directory| directory.add_entries(1, false))?;
        self.effects.push(Effect::Evictable(old.container));
        // A stored append has the blocks of the generations that it extends. The sweep knows if those are open.
        let has_earlier_blocks = old.extension().origin.is_some() && old.is_in_store();
        if !has_grace && !has_earlier_blocks {
            self.effects.push(Effect::Retained(old.container));
        }
        Ok(true)
    }

    /// Records the place of a directory that is being detached, so that its files can be retired when they are
    /// collected.
    pub fn put_former_place(&mut self, directory: InodeId, place: Option<&FormerPlace>) {
        if let Some(place) = place.filter(|place| place.is_storable()) {
            self.txn.put(Family::State, former_place_key(directory), place);
        }
    }
}

/// Returns a generation at the path and key at which workers know it. This includes drafts, retired generations, and
/// files below a removed directory that will be retired when they are collected.
pub fn placed_generation(read: &dyn Read, container: ContainerId) -> Result<Option<Status>, StoreError> {
    let Some(inode) = container_owner(read, container)? else { return Ok(None) };
    match by_inode(read, inode)? {
        Some(status) => status.placed(read),
        None => detached_generation(read, inode),
    }
}

/// Returns a file below a detached directory as if it were already retired.
fn detached_generation(read: &dyn Read, file: InodeId) -> Result<Option<Status>, StoreError> {
    let mut edges = Vec::new();
    let mut top = file;
    while edges.len() < MAX_LEVELS
        && let Some(edge) = fetch::<Parent>(read, Family::Inodes, inode_key(top))?
    {
        top = edge.parent;
        edges.push(edge);
    }
    let Some(mut place) = former_place(read, top)? else { return Ok(None) };
    let mut last = None;
    for Parent { parent, name } in edges.into_iter().rev() {
        let Some(inode) = inode_at(read, &edge_key(parent, &name))? else { return Ok(None) };
        place = place.child(&name, &inode);
        last = Some((parent, name, inode));
    }
    let Some((parent, name, inode)) = last else { return Ok(None) };
    let Some(inode) = place.retired(&inode, AgeMs(0), false).map(Arc::new) else { return Ok(None) };
    let Placement { path, mount, key } = place.placement;
    let spot =
        ResolvedInode { inode, parent, name: Some(name), path, mount, key: key.as_str().into(), renamed_above: None };
    Ok(find_mount(read, mount)?.map(|mount| Status { spot, mount, write_type: None }))
}

/// Returns the place of a detached directory, if sessions were open when it was removed.
pub(crate) fn former_place(read: &dyn Read, directory: InodeId) -> Result<Option<FormerPlace>, StoreError> {
    fetch(read, Family::State, former_place_key(directory))
}

pub(crate) fn former_place_key(directory: InodeId) -> Vec<u8> {
    [StateKey::FormerPlace.bytes(), &inode_key(directory)].concat()
}
