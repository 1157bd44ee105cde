//! Open files and directories.
//!
//! A handle's id is the id of the request that opened it, so no two daemons of a mount can use one id for two files.

use crate::error::Result;
use crate::node::Node;
use crate::recovery::record::HandleRecord;
use crate::recovery::{Change, Kind, Records};
use crate::vfs::{Actor, Listing, Preread, Reading, RecentReads};
use client::{FileSystem, Integrity};
use fuser::{Errno, FileHandle};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

pub(crate) struct Handle {
    pub id: FileHandle,
    pub node: Arc<Node>,
    /// The client of the user who opened the handle.
    pub fs: FileSystem,
    /// Who opened the handle, and how. Its `failure` is the one that the previous daemon recorded.
    pub open: HandleRecord,
    /// The error of a failed commit, which every later write and `close` repeats.
    failure: Mutex<Option<Errno>>,
    /// After a checksum mismatch, every read and `close` fails.
    pub integrity: Integrity,
    /// The kernel drops the node's pages before it uses this handle.
    pub drops_pages: AtomicBool,
    /// Whether data has been requested through this handle, or the kernel has got a backing file for it.
    pub has_read: AtomicBool,
    pub opened: Instant,
    pub used: Mutex<Instant>,
    pub preread: Mutex<Option<Preread>>,
    pub reading: tokio::sync::Mutex<Option<Reading>>,
    pub recent_reads: Mutex<RecentReads>,
    pub listing: Arc<tokio::sync::Mutex<Listing>>,
    /// The names that this mount has added to the directory during its listing. `None` before it, and from its last page on.
    pub new_names: Mutex<Option<BTreeSet<String>>>,
}

impl Handle {
    pub fn actor(&self) -> Actor {
        Actor { handle: Some(self.id), process_group: self.open.process_group }
    }

    /// Repeats the error of a failed commit.
    pub fn check(&self) -> Result<()> {
        self.failure.lock().map_or(Ok(()), Err)
    }

    pub fn fail(&self, errno: Errno, records: &Records) {
        self.failure.lock().get_or_insert(errno);
        let record = HandleRecord { failure: Some(errno.code()), ..self.open.clone() };
        records.write([Change::put(Kind::Handle, self.id.0, &record)]);
    }
}

#[derive(Default)]
pub(crate) struct Handles {
    open: Mutex<HashMap<FileHandle, Arc<Handle>>>,
}

impl Handles {
    pub fn open(
        &self,
        id: FileHandle,
        node: Arc<Node>,
        fs: FileSystem,
        open: HandleRecord,
        records: &Records,
    ) -> Arc<Handle> {
        let mut state = node.state.lock();
        let integrity = state.integrity_for_open();
        state.handles += 1;
        state.writers += u32::from(open.is_writable);
        state.overwriters += u32::from(open.overwrites);
        records.save_node(&node, &mut state, [Change::put(Kind::Handle, id.0, &open)]);
        drop(state);
        let opened = Instant::now();
        let handle = Handle {
            id,
            node,
            fs,
            failure: Mutex::new(open.failure.map(Errno::from_i32)),
            open,
            integrity,
            drops_pages: AtomicBool::new(false),
            has_read: AtomicBool::new(false),
            opened,
            used: Mutex::new(opened),
            preread: Mutex::default(),
            reading: tokio::sync::Mutex::default(),
            recent_reads: Mutex::default(),
            listing: Arc::default(),
            new_names: Mutex::default(),
        };
        self.open.lock().entry(id).insert_entry(Arc::new(handle)).get().clone()
    }

    pub fn get(&self, id: FileHandle) -> Result<Arc<Handle>> {
        let handle = self.open.lock().get(&id).cloned().ok_or(Errno::EBADF)?;
        *handle.used.lock() = Instant::now();
        Ok(handle)
    }

    pub fn close(&self, handle: &Handle, records: &Records) {
        self.open.lock().remove(&handle.id);
        let mut state = handle.node.state.lock();
        state.handles -= 1;
        state.writers -= u32::from(handle.open.is_writable);
        state.overwriters -= u32::from(handle.open.overwrites);
        let deletions = [Kind::Handle, Kind::Listing].map(|kind| Change::delete(kind, handle.id.0));
        records.save_node(&handle.node, &mut state, deletions);
    }

    pub fn matching(&self, is_wanted: impl Fn(&Handle) -> bool) -> Vec<Arc<Handle>> {
        self.open.lock().values().filter(|handle| is_wanted(handle)).cloned().collect()
    }

    /// Returns the handles that can write to a node.
    pub fn writers(&self, node: &Node) -> Vec<Arc<Handle>> {
        self.matching(|handle| handle.node.id == node.id && handle.open.is_writable && handle.check().is_ok())
    }

    pub fn count(&self) -> usize {
        self.open.lock().len()
    }
}
