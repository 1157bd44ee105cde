//! Rebuilds the state of the previous daemon: open files from its records, and other nodes from the master.

use super::{Actor, Backing, Listing, Vfs};
use crate::edit::{Editor, OpenEdit};
use crate::error::{Result, inode_errno};
use crate::node::{Dirty, Link, Node};
use crate::nodes::inode_of;
use crate::process::Caller;
use crate::recovery::record::{CreationRecord, EditRecord, HandleRecord, NodeRecord};
use crate::recovery::{Change, Kind};
use client::files::Entry;
use fuser::{Errno, FileHandle, INodeNo};
use std::collections::HashMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use types::{InodeId, UnixMs};

impl Vfs {
    /// Restores the recorded handles, changes and locks. Takes the spool files that they need from `kept`.
    pub fn restore(self: &Arc<Vfs>, kept: &mut HashMap<String, OwnedFd>) -> io::Result<()> {
        if let Some((_, identity)) = self.records.values(Kind::Identity)?.pop() {
            self.set_identity(identity);
        }
        if let Some((_, lost)) = self.records.values(Kind::LostWrites)?.pop() {
            *self.lost_writes.lock() = lost;
        }
        for (id, record) in self.records.values::<NodeRecord>(Kind::Node)? {
            let node = self.restore_node(INodeNo(id), &record)?;
            let mut state = node.state.lock();
            state.has_stale_pages = false;
            state.backing_id = record.backing_id;
            drop(state);
            let backing = record.backing_id.map(|id| Arc::new(Backing::restore(&self.kernel, id)));
            node.content.try_write().map_err(io::Error::other)?.passthrough.backing = backing;
        }
        let mut listings: HashMap<_, _> = self.records.values(Kind::Listing)?.into_iter().collect();
        for (id, open) in self.records.values::<HandleRecord>(Kind::Handle)? {
            let node = self.nodes.get(INodeNo(open.node)).map_err(|_| io::Error::other("a handle has no node"))?;
            let fs = self.client_of(open.uid, &open.gids);
            let handle = self.handles.open(FileHandle(id), node, fs, open, &self.records);
            if let Some(position) = listings.remove(&id) {
                *handle.listing.try_lock().map_err(io::Error::other)? = Listing::at(position);
            }
        }
        for (id, record) in self.records.values::<EditRecord>(Kind::Edit)? {
            let node = self.nodes.get(INodeNo(id)).map_err(|_| io::Error::other("a change has no node"))?;
            self.restore_edit(node, &record, kept)?;
        }
        for (inode, record) in self.records.values(Kind::Locks)? {
            self.locks.restore(InodeId(inode), record);
        }
        let creations = self.records.values::<CreationRecord>(Kind::Creation)?;
        self.created_inodes.lock().extend(creations.into_iter().map(|(inode, _)| inode));
        self.restore_reopens()
    }

    pub(super) fn restore_node(&self, id: INodeNo, record: &NodeRecord) -> io::Result<Arc<Node>> {
        let entry = Arc::new(Entry::from_bytes(&record.entry).map_err(io::Error::other)?);
        let node = self.nodes.restore(id, INodeNo(record.parent), entry, record.link());
        let mut state = node.state.lock();
        (state.invalidated, state.is_path_unverified) = (Some(state.fetched), id != INodeNo::ROOT);
        state.number = INodeNo(record.number);
        drop(state);
        Ok(node)
    }

    fn restore_edit(
        self: &Arc<Vfs>,
        node: Arc<Node>,
        record: &EditRecord,
        kept: &mut HashMap<String, OwnedFd>,
    ) -> io::Result<()> {
        let mut take_copy = |name: Option<&String>, start: u64| {
            let file = name.and_then(|name| kept.remove_entry(name));
            file.map(|(name, file)| self.spool.restore(name, file.into(), start)).transpose()
        };
        let copy = take_copy(record.spool_file.as_ref(), record.start)?;
        let base_copy = take_copy(record.base_file.as_ref(), 0)?;
        let mut content = node.content.try_write().map_err(io::Error::other)?;
        if let Some(changes) = OpenEdit::restore((&*node.entry()).into(), record, copy, base_copy) {
            let dirty = changes.restored_length(record).map(Dirty::new);
            node.state.lock().dirty =
                dirty.map(|dirty| record.modified.map_or(dirty, |time| dirty.with_time(UnixMs(time))));
            content.changes = Some(Box::new(changes));
        } else if record.dirty_length.is_none() {
            self.records.write([Change::delete(Kind::Edit, node.id.0)]);
        } else {
            self.report_lost_write(&node, Errno::EIO, "they were not in the spool when the daemon ended");
            let writer = self.handles.writers(&node).pop().filter(|_| record.is_placeholder);
            self.fail_writers(&node, Errno::EIO);
            Editor::new(self, &self.fs, Actor { handle: None, process_group: 0 }, &node, &mut content).save();
            if let Some(writer) = writer {
                let vfs = self.clone();
                tokio::spawn(async move { vfs.remove_placeholder(&writer.fs, &writer.node).await });
            }
        }
        Ok(())
    }

    /// Makes the kernel forget pages of changes that the previous daemon discarded just before it ended.
    pub fn discard_written_pages(&self) {
        for handle in self.handles.matching(|handle| handle.open.is_writable) {
            self.discard_pages(&handle.node);
        }
    }

    /// Returns a node that the kernel names. If only the previous daemon knew it, the master describes it again.
    pub(super) async fn node(&self, caller: Caller, id: INodeNo) -> Result<Arc<Node>> {
        let known = self.nodes.get(id);
        let Some(inode) = inode_of(id).filter(|_| known.is_err() && self.records.epoch > 0) else { return known };
        let entry = Box::pin(self.client(caller).files().entry_by_inode(inode)).await;
        // The kernel then looks the path up again, which needs fewer permissions.
        let entry = entry.map_err(inode_errno).map_err(|it| if it == Errno::EACCES { Errno::ESTALE } else { it })?;
        if !entry.status.path.is_within(&self.config.root) {
            return Err(Errno::ESTALE);
        }
        Ok(self.nodes.restore(id, INodeNo::ROOT, Arc::new(entry), Link::Current))
    }
}
