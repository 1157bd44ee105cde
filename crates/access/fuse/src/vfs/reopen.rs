//! Recognizes the kernel's retry of a call that failed with `ESTALE`.
//!
//! The kernel looks the path up again and retries, but only once. That lookup is recent enough for close-to-open
//! consistency, so the retry must succeed even if the file has changed again. It may also reach the next daemon, so each
//! expected retry is recorded, together with the node that its lookup has found.

use super::Vfs;
use crate::node::Node;
use crate::process::Caller;
use crate::recovery::record::{NodeRecord, ReopenRecord};
use crate::recovery::{Change, Kind};
use fuser::INodeNo;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::time::{Duration, Instant};
use types::GfsPath;

/// How long after an `ESTALE` a call from the same thread counts as the kernel's retry.
pub(super) const REOPEN_WITHIN: Duration = Duration::from_secs(5);

/// The expected retries, by thread id. Lock order: this table before any node's state.
#[derive(Default)]
pub(super) struct Reopens(Mutex<HashMap<u32, Reopen>>);

struct Reopen {
    /// `None` stands for the next file that the thread looks up.
    path: Option<GfsPath>,
    /// The retry needs metadata that was requested at this time or later.
    since: Instant,
    /// The previous daemon sent the `ESTALE`.
    is_inherited: bool,
}

impl Vfs {
    /// Notes that the caller gets `ESTALE` because of metadata that was requested at `since`.
    pub(super) fn expect_reopen(&self, caller: Caller, path: Option<GfsPath>, since: Instant) {
        let record = ReopenRecord {
            path: path.as_ref().map(GfsPath::to_string),
            request: caller.request,
            ..ReopenRecord::default()
        };
        let mut expected = self.reopens.0.lock();
        expected.insert(caller.pid, Reopen { path, since, is_inherited: false });
        self.records.write([Change::put(Kind::Reopen, caller.pid.into(), &record)]);
    }

    pub(super) fn expects_reopen(&self, caller: Caller) -> bool {
        self.reopens.0.lock().contains_key(&caller.pid)
    }

    /// Records the file that a lookup has found, if the caller's retry is about to open it.
    pub(super) fn prepare_reopen(&self, caller: Caller, path: &GfsPath, node: &Node) {
        let mut expected = self.reopens.0.lock();
        if let Some(reopen) = expected.get_mut(&caller.pid)
            && *reopen.path.get_or_insert_with(|| path.clone()) == *path
        {
            let found = NodeRecord::of(&node.state.lock());
            let record =
                ReopenRecord { path: Some(path.to_string()), node_id: node.id.0, node: Some(found), request: 0 };
            self.records.write([Change::put(Kind::Reopen, caller.pid.into(), &record)]);
        }
    }

    /// Returns whether this call is the expected retry, with a node that has been refreshed since the failure.
    pub(super) fn is_reopen(&self, caller: Caller, node: &Node) -> bool {
        self.reopens.0.lock().get(&caller.pid).is_some_and(|Reopen { path, since, .. }| {
            since.elapsed() < REOPEN_WITHIN && *path == Some(node.path()) && node.state.lock().fetched >= *since
        })
    }

    /// Returns whether the previous daemon has refused the caller, who has looked nothing up since.
    pub(super) fn is_inherited_refusal(&self, caller: Caller) -> bool {
        let is_inherited = self.reopens.0.lock().get(&caller.pid).is_some_and(|reopen| reopen.is_inherited);
        let record = || self.records.value::<ReopenRecord>(Kind::Reopen, caller.pid.into());
        is_inherited
            && caller.pid != 0
            && record().is_some_and(|record| record.node.is_none() && record.request != caller.request)
    }

    /// Stops expecting a retry by the caller.
    pub(super) fn end_reopen(&self, caller: Caller) {
        let mut expected = self.reopens.0.lock();
        if expected.remove(&caller.pid).is_some() {
            self.records.write([Change::delete(Kind::Reopen, caller.pid.into())]);
        }
    }

    /// Forgets the retries that never came, for example because the caller was killed.
    pub(super) fn expire_reopens(&self) {
        let mut expected = self.reopens.0.lock();
        let expired = expected.extract_if(|_, reopen| reopen.since.elapsed() >= REOPEN_WITHIN);
        self.records.write(expired.map(|(thread, _)| Change::delete(Kind::Reopen, thread.into())));
    }

    /// Restores the retries that the previous daemon expected. The nodes of open files must be restored first.
    pub(super) fn restore_reopens(&self) -> io::Result<()> {
        for (thread, record) in self.records.values::<ReopenRecord>(Kind::Reopen)? {
            let id = INodeNo(record.node_id);
            let node = record.node.map(|found| self.nodes.get(id).or_else(|_| self.restore_node(id, &found)));
            let since = node.transpose()?.map_or_else(Instant::now, |node| node.state.lock().fetched);
            let path = record.path.map(|path| GfsPath::parse(&path)).transpose().map_err(io::Error::other)?;
            let reopen = Reopen { path, since, is_inherited: true };
            self.reopens.0.lock().insert(u32::try_from(thread).map_err(io::Error::other)?, reopen);
        }
        Ok(())
    }
}
