//! Background work for handles that stay open.

use super::Vfs;
use super::followers::lock_between_appends;
use crate::edit::Editor;
use crate::handle::Handle;
use client::resumable::policy::commit_delay;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_millis(500);
/// Idle time after which a handle gives up its buffers, connections and leases.
const IDLE_FOR: Duration = Duration::from_secs(5);
const AUTHORIZATIONS_MAX: usize = 8;
const EARLY_COMMITS_MAX: usize = 8;

impl Vfs {
    /// Runs until it is dropped.
    pub async fn maintain(self: Arc<Vfs>) {
        tokio::join!(
            self.trim_idle_state(),
            self.authorize_open_files(),
            self.keep_session(),
            self.commit_logs(),
            self.follow_identity(),
            self.report_kernel_reads()
        );
    }

    /// Commits new files and appends that stay open, so that other hosts see them.
    async fn commit_logs(self: &Arc<Vfs>) {
        let Some(interval) = self.config.commit_interval else { return };
        let mut commits = JoinSet::new();
        loop {
            sleep(INTERVAL).await;
            while commits.try_join_next().is_some() {}
            // A commit blocks the file's writers, so none starts while it could only wait.
            for handle in self.open_nodes(|handle| handle.open.is_writable && handle.check().is_ok()) {
                if commits.len() < EARLY_COMMITS_MAX && self.is_master_responding() && is_due(&handle, interval) {
                    commits.spawn(self.clone().commit_early(handle));
                }
            }
        }
    }

    async fn commit_early(self: Arc<Vfs>, handle: Arc<Handle>) {
        let due_at = Instant::now();
        let mut content = lock_between_appends(&handle.node).await;
        // A slow commit may have taken the due changes meanwhile. Committing the next write at once would give every
        // later write a commit of its own.
        let Some(dirty) = handle.node.dirty().filter(|dirty| dirty.since <= due_at) else { return };
        if content.edit().is_some_and(|edit| edit.may_commit_early(dirty.length))
            && Editor::of(&self, &handle, &mut content).commit_early().await.is_err()
        {
            tracing::warn!(path = %handle.node.path(), "cannot commit an open file; its changes stay in the spool");
            handle.node.state.lock().dirty.iter_mut().for_each(|dirty| dirty.since = Instant::now());
        }
    }

    async fn trim_idle_state(&self) {
        loop {
            sleep(INTERVAL).await;
            self.expire_reopens();
            self.refusals.expire();
            for handle in self.handles.matching(|handle| handle.used.lock().elapsed() > IDLE_FOR) {
                if let (Ok(mut reading), Ok(mut listing)) = (handle.reading.try_lock(), handle.listing.try_lock()) {
                    (*reading, listing.page) = (None, None);
                }
            }
        }
    }

    /// Keeps open files readable during a master outage. Files that are closed within [`INTERVAL`] cost nothing.
    async fn authorize_open_files(&self) {
        let (mut since, mut calls) = (Instant::now(), JoinSet::new());
        loop {
            let until = Instant::now();
            sleep(INTERVAL).await;
            for handle in self.handles.matching(|handle| (since..until).contains(&handle.opened)) {
                if calls.len() >= AUTHORIZATIONS_MAX {
                    calls.join_next().await;
                }
                let (fs, entry) = (handle.fs.clone(), handle.node.entry());
                if !entry.status.folder && handle.node.dirty().is_none() {
                    calls.spawn(async move { fs.authorize_reads(entry.status.clone()).await });
                }
            }
            since = until;
        }
    }
}

/// Returns whether a file's changes are old enough for an early commit, and if so starts their next interval.
fn is_due(handle: &Handle, interval: Duration) -> bool {
    let mut state = handle.node.state.lock();
    let Some(dirty) = &mut state.dirty else { return false };
    let is_due = dirty.since.elapsed() >= commit_delay(interval, dirty.length);
    if is_due {
        dirty.since = Instant::now();
    }
    is_due
}
