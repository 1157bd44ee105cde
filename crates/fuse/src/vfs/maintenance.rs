//! Background work for handles that stay open.

use super::Vfs;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_millis(500);
/// Idle time after which a handle gives up its buffers, connections and leases.
const IDLE_FOR: Duration = Duration::from_secs(5);
const AUTHORIZATIONS_MAX: usize = 8;

impl Vfs {
    /// Runs until it is dropped.
    pub async fn maintain(&self) {
        tokio::join!(self.trim_idle_handles(), self.authorize_open_files());
    }

    async fn trim_idle_handles(&self) {
        loop {
            sleep(INTERVAL).await;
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
