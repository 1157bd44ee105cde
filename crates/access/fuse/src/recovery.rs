//! Records what a restarted daemon needs: open files, their uncommitted changes, and locks.
//!
//! A record is written before the change that it describes becomes visible. Nodes without handles are not recorded,
//! because the master can describe them again.

mod log;
pub(crate) mod record;
pub(crate) mod unsaved;

pub(crate) use log::{Change, Kind};

use crate::channel::Channel;
use crate::node::{Link, Node, State};
use client::files::{Entry, SessionId};
use log::Log;
use prost::Message;
use record::{AliasRecord, EditRecord, LostWritesRecord, MountRecord, NodeRecord, NumberRecord};
use std::collections::HashMap;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use types::OperationId;
use unsaved::UnsavedWrites;

/// The distance between the request ids that are recorded.
pub(crate) const REQUEST_ID_STEP: u64 = 4096;

pub(crate) struct Records {
    /// The number of daemons that this mount had before this one.
    pub epoch: u64,
    mount_id: u128,
    last_request: AtomicU64,
    log: Log,
    pub unsaved: UnsavedWrites,
}

impl Records {
    /// Continues the records of the previous daemon, or starts new ones for `root`. Returns the root's entry too.
    pub fn open(
        channel: Arc<Channel>,
        kept: &mut HashMap<String, OwnedFd>,
        root: Option<Entry>,
        mount_kind: Kind,
    ) -> io::Result<(Records, Entry)> {
        let log = Log::open(channel, kept)?;
        let mount = match (log.values::<MountRecord>(mount_kind)?.pop(), root) {
            (Some((_, mount)), _) => MountRecord { epoch: mount.epoch + 1, ..mount },
            (None, Some(root)) => MountRecord { id: Some(random_id().into()), epoch: 0, root: root.to_bytes() },
            (None, None) => return Err(io::Error::other("the supervisor has no records of this mount")),
        };
        log.write([Change::put(mount_kind, 0, &mount)]);
        let last_request = log.values::<NumberRecord>(Kind::LastRequest)?.pop().map_or(0, |(_, it)| it.low).into();
        let mount_id = mount.id.unwrap_or_default().into();
        let records = Records { epoch: mount.epoch, mount_id, last_request, log, unsaved: UnsavedWrites::default() };
        Ok((records, Entry::from_bytes(&mount.root).map_err(io::Error::other)?))
    }

    /// Counts the previous daemon's unsaved writes. Must follow the restoring of nodes, which are clean at first.
    pub fn restore_unsaved(&self) -> io::Result<()> {
        if let Some(lost) = self.value(Kind::LostWrites, 0) {
            self.unsaved.set_lost(&lost);
        }
        for (id, edit) in self.values::<EditRecord>(Kind::Edit)? {
            let Some(node) = self.value::<NodeRecord>(Kind::Node, id) else { continue };
            let entry = Entry::from_bytes(&node.entry).map_err(io::Error::other)?;
            let is_changed = edit.dirty_length.is_some() && node.link() != Link::Unlinked;
            self.unsaved.set_changed(id, &entry.status.path, is_changed);
        }
        Ok(())
    }

    pub fn save_lost_writes(&self, lost: &LostWritesRecord) {
        self.write([Change::put(Kind::LostWrites, 0, lost)]);
        self.unsaved.set_lost(lost);
    }

    /// Returns an operation id that every daemon derives for this request, and that leaves room for derived ids.
    pub fn operation(&self, request: u64) -> OperationId {
        OperationId(self.mount_id ^ (u128::from(request) << 64))
    }

    /// Applies all changes, or none if the daemon is killed.
    pub fn write(&self, changes: impl IntoIterator<Item = Change>) {
        self.log.write(changes);
    }

    /// Returns the records of one kind with their ids.
    pub fn values<T: Message + Default>(&self, kind: Kind) -> io::Result<Vec<(u64, T)>> {
        self.log.values(kind)
    }

    pub fn value<T: Message + Default>(&self, kind: Kind, id: u64) -> Option<T> {
        self.log.value(kind, id)
    }

    /// Records the file that a node stands for, until the kernel forgets the node.
    pub fn save_alias(&self, node: &Node) {
        let record = AliasRecord { inode: node.inode.0, path: node.path().to_string() };
        self.write([Change::put(Kind::Alias, node.id.0, &record)]);
    }

    /// Brings the records of a node up to date, atomically with `other`. The caller holds the node's state.
    pub fn save_node(&self, node: &Node, state: &mut State, other: impl IntoIterator<Item = Change>) {
        let (id, mut changes) = (node.id.0, Vec::from_iter(other));
        let version = (state.handles > 0).then_some((state.entry.status.file, state.link, state.backing_id));
        if std::mem::replace(&mut state.recorded, version) != version {
            changes.push(match version {
                Some(_) => Change::put(Kind::Node, id, &NodeRecord::of(state)),
                None => Change::delete(Kind::Node, id),
            });
        }
        if version.is_none() {
            changes.push(Change::delete(Kind::Edit, id));
        }
        if !changes.is_empty() {
            let is_changed = state.handles > 0 && state.dirty.is_some() && state.link != Link::Unlinked;
            self.unsaved.set_changed(id, &state.entry.status.path, is_changed);
            self.log.write(changes);
        }
    }

    /// Records a change of an open node's attributes, because the next daemon does not refresh a file that has changes.
    pub fn save_attributes(&self, node: &Node) {
        let state = node.state.lock();
        if state.recorded == Some((state.entry.status.file, state.link, state.backing_id)) {
            self.log.write([Change::put(Kind::Node, node.id.0, &NodeRecord::of(&state))]);
        }
    }

    pub fn session(&self) -> Option<SessionId> {
        let (_, id) = self.values::<NumberRecord>(Kind::Session).ok()?.pop()?;
        Some(SessionId(id.into()))
    }

    pub fn save_session(&self, session: SessionId) {
        self.write([Change::put(Kind::Session, 0, &NumberRecord::from(session.0))]);
    }

    /// Returns a request id that is at most about [`REQUEST_ID_STEP`] below the highest one received.
    pub fn last_request(&self) -> u64 {
        self.last_request.load(Relaxed)
    }

    pub fn note_request(&self, request: u64) {
        if request >= self.last_request() + REQUEST_ID_STEP {
            self.last_request.store(request, Relaxed);
            self.write([Change::put(Kind::LastRequest, 0, &NumberRecord::from(u128::from(request)))]);
        }
    }
}

pub(crate) fn random_id() -> u128 {
    SessionId::random().0
}

#[cfg(test)]
mod tests;
