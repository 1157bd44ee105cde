//! The table of nodes that the kernel has looked up and not yet forgotten.
//!
//! A node's id is normally the file's inode number. If the kernel still holds that id for an older generation, the
//! new node gets an alias. Lock order: the table before any node's state.

use crate::error::Result;
use crate::node::{Link, Node};
use client::files::Entry;
use fuser::{Errno, INodeNo};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Notify;
use types::{GfsPath, InodeId};

const FIRST_ALIAS: u64 = 1 << 62;
/// Each daemon of a mount has its own range of aliases.
const ALIASES_PER_DAEMON: u64 = 1 << 40;
/// Maximum number of nodes that one hold of the table's lock visits.
const NODES_PER_HOLD: usize = 256;

pub(crate) struct Nodes {
    table: Mutex<Table>,
    /// Keeps the pass of one rename from overtaking that of an earlier one.
    rename_lock: Mutex<()>,
    limit_bytes: usize,
    /// Signalled while the table is above seven eighths of its limit.
    pub nearly_full: Notify,
}

#[derive(Default)]
struct Table {
    slots: BTreeMap<INodeNo, Slot>,
    /// The newest node of each inode whose id is an alias.
    aliases: HashMap<InodeId, INodeNo>,
    alias_count: u64,
    /// The kernel may hold nodes that this daemon does not know, with the pages of any generation.
    is_restarted: bool,
    bytes: usize,
}

struct Slot {
    node: Arc<Node>,
    /// Lookups by earlier daemons are not counted.
    lookups: u64,
    used: Instant,
    bytes: usize,
}

/// Returns the usual `st_ino`, which is the same on every mount. FUSE reserves 0 and 1.
pub(crate) fn inode_number(inode: InodeId) -> INodeNo {
    INodeNo(inode.0 + 2)
}

/// Returns the inode of a node id that is neither the root nor an alias.
pub(crate) fn inode_of(id: INodeNo) -> Option<InodeId> {
    (2..FIRST_ALIAS).contains(&id.0).then(|| InodeId(id.0 - 2))
}

impl Nodes {
    /// `epoch` is the number of earlier daemons.
    pub fn new(root: Entry, limit_bytes: usize, epoch: u64) -> Nodes {
        let mut table = Table { alias_count: epoch * ALIASES_PER_DAEMON, is_restarted: epoch > 0, ..Table::default() };
        let root = Node::new(INodeNo::ROOT, INodeNo::ROOT, Arc::new(root), Instant::now());
        if table.is_restarted {
            root.invalidate();
        }
        table.insert(root, 1);
        Nodes { table: Mutex::new(table), rename_lock: Mutex::new(()), limit_bytes, nearly_full: Notify::new() }
    }

    pub fn get(&self, id: INodeNo) -> Result<Arc<Node>> {
        let mut table = self.table.lock();
        let slot = table.slots.get_mut(&id).ok_or(Errno::ESTALE)?;
        slot.used = Instant::now();
        Ok(slot.node.clone())
    }

    pub fn newest(&self, inode: InodeId) -> Option<Arc<Node>> {
        self.table.lock().newest(inode).map(|slot| slot.node.clone())
    }

    /// Returns the node for metadata that was requested at `requested`, and counts one kernel reference to it.
    pub fn remember(&self, parent: INodeNo, entry: Arc<Entry>, requested: Instant) -> Arc<Node> {
        let mut table = self.table.lock();
        if let Some(slot) = table.newest(entry.inode).filter(|slot| slot.node.update(&entry, requested)) {
            slot.lookups += 1;
            slot.used = Instant::now();
            slot.node.state.lock().parent = parent;
            return slot.node.clone();
        }
        let number = table.number_of_successor(entry.inode);
        let node = Node::new(table.allocate_id(entry.inode), parent, entry, requested);
        node.state.lock().number = number;
        table.insert(node.clone(), 1);
        if table.bytes > self.limit_bytes / 8 * 7 {
            self.nearly_full.notify_one();
        }
        node
    }

    /// Returns the node with an id that an earlier daemon gave to the kernel.
    pub fn restore(&self, id: INodeNo, parent: INodeNo, entry: Arc<Entry>, link: Link) -> Arc<Node> {
        let mut table = self.table.lock();
        if let Some(slot) = table.slots.get(&id) {
            return slot.node.clone();
        }
        let node = Node::new(id, parent, entry, Instant::now());
        node.state.lock().link = link;
        if id.0 >= FIRST_ALIAS && link == Link::Current {
            let newest = table.aliases.entry(node.inode).or_insert(id);
            *newest = INodeNo(newest.0.max(id.0));
        }
        table.insert(node.clone(), 0);
        node
    }

    /// Makes a node id stand for the inode of `entry`, unless another one is open under it. Returns the id's node.
    pub fn rebind(&self, id: INodeNo, entry: &Arc<Entry>, requested: Instant) -> Arc<Node> {
        let mut table = self.table.lock();
        if let Some(slot) = table.slots.get(&id)
            && (slot.node.is_inode_of(entry) || !slot.node.is_closed_file())
        {
            return slot.node.clone();
        }
        let old = table.remove(id);
        let parent = old.as_ref().map_or(INodeNo::ROOT, |old| old.node.state.lock().parent);
        let node = Node::new(id, parent, entry.clone(), requested);
        table.insert(node.clone(), old.map_or(0, |old| old.lookups));
        mark_pages_unknown(&node);
        node
    }

    pub fn forget(&self, id: INodeNo, lookups: u64) {
        let mut table = self.table.lock();
        let is_restarted = table.is_restarted;
        let Some(slot) = table.slots.get_mut(&id).filter(|_| id != INodeNo::ROOT) else { return };
        slot.lookups = slot.lookups.saturating_sub(lookups);
        if slot.lookups == 0 && !(is_restarted && slot.node.state.lock().handles > 0) {
            table.remove(id);
        }
    }

    /// Updates the paths below a renamed directory. Cost: one pass over the table.
    pub fn move_children(&self, from: &GfsPath, to: &GfsPath) {
        let _guard = self.rename_lock.lock();
        self.for_each_slot(|_, slot| {
            let mut state = slot.node.state.lock();
            let moved = state.entry.status.path.below(from).map(|rest| GfsPath::parse(&format!("{to}/{rest}")));
            if let Some(Ok(path)) = moved {
                state.move_to(path);
            }
        });
    }

    /// Returns the nodes whose last known path is `path`, or lies above or below it. Cost: one pass over the table.
    pub fn related_to(&self, path: &GfsPath) -> Vec<Arc<Node>> {
        let mut related = Vec::new();
        self.for_each_slot(|_, slot| {
            let state = slot.node.state.lock();
            let known = &state.entry.status.path;
            if known.is_within(path) || path.is_within(known) {
                related.push(slot.node.clone());
            }
        });
        related
    }

    /// Visits all nodes, and lets other requests use the table between batches.
    fn for_each_slot(&self, mut visit: impl FnMut(INodeNo, &Slot)) {
        let mut next = Some(INodeNo(0));
        while let Some(first) = next {
            let table = self.table.lock();
            let mut slots = table.slots.range(first..);
            slots.by_ref().take(NODES_PER_HOLD).for_each(|(id, slot)| visit(*id, slot));
            next = slots.next().map(|(id, _)| *id);
            MutexGuard::unlock_fair(table);
        }
    }

    pub fn bytes(&self) -> usize {
        self.table.lock().bytes
    }

    pub fn is_full(&self) -> bool {
        self.bytes() > self.limit_bytes
    }

    /// Chooses closed nodes without children whose eviction leaves the table three quarters full. Files go before
    /// directories, least recently used first.
    pub fn victims(&self) -> Vec<INodeNo> {
        let mut excess_bytes = self.bytes().saturating_sub(self.limit_bytes / 4 * 3);
        let (mut closed, mut parents) = (Vec::new(), HashSet::new());
        self.for_each_slot(|id, slot| {
            let state = slot.node.state.lock();
            parents.insert(state.parent);
            if state.handles == 0 {
                closed.push(((state.entry.status.folder, slot.used), id, slot.bytes));
            }
        });
        closed.sort_unstable_by_key(|(rank, ..)| *rank);
        let leaves = closed.into_iter().filter(|(_, id, _)| !parents.contains(id));
        leaves
            .map_while(|(_, id, bytes)| {
                excess_bytes = excess_bytes.checked_sub(bytes)?;
                Some(id)
            })
            .collect()
    }
}

impl Table {
    fn newest(&mut self, inode: InodeId) -> Option<&mut Slot> {
        let id = self.aliases.get(&inode).copied().unwrap_or(inode_number(inode));
        self.slots.get_mut(&id).filter(|slot| slot.node.inode == inode)
    }

    fn remove(&mut self, id: INodeNo) -> Option<Slot> {
        let slot = self.slots.remove(&id)?;
        self.bytes -= slot.bytes;
        if self.aliases.get(&slot.node.inode) == Some(&id) {
            self.aliases.remove(&slot.node.inode);
        }
        Some(slot)
    }

    fn allocate_id(&mut self, inode: InodeId) -> INodeNo {
        if !self.slots.contains_key(&inode_number(inode)) {
            self.aliases.remove(&inode);
            return inode_number(inode);
        }
        let alias = self.next_alias();
        self.aliases.insert(inode, alias);
        alias
    }

    fn next_alias(&mut self) -> INodeNo {
        self.alias_count += 1;
        INodeNo(FIRST_ALIAS + self.alias_count)
    }

    /// Returns `st_ino` for a new generation. Readers such as `tail -F` keep the old one, and reopen the file only if
    /// the number changes. Writers such as SQLite move to the new one when they lock it, and fail if the number changes.
    fn number_of_successor(&mut self, inode: InodeId) -> INodeNo {
        let Some(old) = self.newest(inode).map(|slot| slot.node.clone()) else { return inode_number(inode) };
        let state = old.state.lock();
        if state.handles > 0 && state.writers == 0 { self.next_alias() } else { state.number }
    }

    fn insert(&mut self, node: Arc<Node>, lookups: u64) {
        if self.is_restarted {
            mark_pages_unknown(&node);
        }
        let bytes = estimate_bytes(&node.entry());
        self.bytes += bytes;
        self.slots.insert(node.id, Slot { node, lookups, used: Instant::now(), bytes });
    }
}

/// Notes that the kernel may have any pages under the id of a new node.
fn mark_pages_unknown(node: &Node) {
    let mut state = node.state.lock();
    state.has_stale_pages = true;
    state.cached_end = u64::MAX;
}

/// Estimates the memory of a node, with its share of the table.
pub(crate) fn estimate_bytes(entry: &Entry) -> usize {
    const BLOCK_BYTES: usize = 256;
    const ACL_ENTRY_BYTES: usize = 64;
    const ATTRIBUTE_BYTES: usize = 256;
    let status = &entry.status;
    let link = status.symlink.as_deref().unwrap_or_default();
    let text = [status.path.as_str(), &status.ufs_path, &status.fingerprint, &status.owner, &status.group, link];
    let xattrs = status.xattr.iter().map(|(name, value)| name.len() + value.len());
    let headers = entry.headers.iter().flatten().map(|(name, value)| name.len() + value.len());
    size_of::<(Node, Entry, [Slot; 3])>()
        + text.map(str::len).iter().sum::<usize>()
        + xattrs.chain(headers).map(|bytes| bytes + ATTRIBUTE_BYTES).sum::<usize>()
        + entry.acl.extended().len() * ACL_ENTRY_BYTES
        + status.blocks.len() * BLOCK_BYTES
}
