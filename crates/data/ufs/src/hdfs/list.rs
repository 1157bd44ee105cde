//! Lists an HDFS directory in key order, with bounded memory.
//!
//! The NameNode sorts names differently, and the client library always starts at the first one. Each scan therefore
//! reads the whole directory and keeps the smallest keys after the start key. For a large directory, that window
//! serves the following pages for as long as the directory's modification time is unchanged.

use super::{Hdfs, info};
use crate::error::Failure;
use crate::hierarchy::Batch;
use crate::key::Key;
use crate::store::ObjectInfo;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// Maximum number of entries that one scan retains (about 20 MiB).
const WINDOW_ENTRIES: usize = 64 * 1024;
const WINDOWS_MAX: usize = 4;
/// Appending to a file does not change its directory's time, so a window must also expire.
const WINDOW_AGE_MAX: Duration = Duration::from_secs(30);

/// Consecutive entries of a directory.
struct Window {
    dir: ObjectInfo,
    /// The key that the entries follow.
    start: String,
    scanned: Batch,
    created: Instant,
}

/// The windows of unfinished listings.
#[derive(Default)]
pub(super) struct Windows(Mutex<VecDeque<Window>>);

impl Windows {
    fn take(&self, dir: &Key) -> Option<Window> {
        let mut windows = self.0.lock();
        windows.retain(|window| window.created.elapsed() < WINDOW_AGE_MAX);
        let index = windows.iter().position(|window| window.dir.key == *dir)?;
        windows.remove(index)
    }

    fn insert(&self, window: Window) {
        let mut windows = self.0.lock();
        windows.retain(|other| other.dir.key != window.dir.key);
        windows.push_front(window);
        windows.truncate(WINDOWS_MAX);
    }
}

impl Window {
    fn covers(&self, after: &str) -> bool {
        self.start.as_str() <= after && (!self.scanned.more || !self.rest(after).is_empty())
    }

    fn rest(&self, after: &str) -> &[ObjectInfo] {
        let entries = &self.scanned.entries;
        &entries[entries.partition_point(|entry| entry.key.as_str() <= after)..]
    }
}

pub(super) async fn children(hdfs: &Hdfs, dir: &Key, after: Option<&str>, limit: usize) -> Result<Batch, Failure> {
    let cached = hdfs.windows.take(dir);
    let Some(after) = after else { return scan(hdfs, dir, "", limit).await };
    let Some(current) = hdfs.find(dir).await? else { return Ok(Batch::default()) };
    let window = match cached.filter(|window| window.dir == current && window.covers(after)) {
        Some(window) => window,
        None => {
            let scanned = scan(hdfs, dir, after, WINDOW_ENTRIES).await?;
            Window { dir: current, start: after.to_owned(), scanned, created: Instant::now() }
        }
    };
    let rest = window.rest(after);
    let has_more = rest.len() > limit;
    let batch = Batch { entries: rest.iter().take(limit).cloned().collect(), more: has_more || window.scanned.more };
    if has_more {
        hdfs.windows.insert(window);
    }
    Ok(batch)
}

/// Returns the `limit` smallest keys after `after`.
async fn scan(hdfs: &Hdfs, dir: &Key, after: &str, limit: usize) -> Result<Batch, Failure> {
    let Ok(path) = hdfs.path(dir) else { return Ok(Batch::default()) };
    let listing = hdfs.namenode.list(&path);
    let mut smallest = BTreeMap::new();
    let mut more = false;
    loop {
        let status = match listing.next().await {
            Ok(Some(status)) if status.path != path => status,
            Ok(None) => return Ok(Batch { entries: smallest.into_values().collect(), more }),
            Ok(Some(_)) | Err(Failure::NotFound | Failure::NotDirectory) => {
                return hdfs.base_status().await.map(|_| Batch::default());
            }
            Err(failure) => return Err(failure),
        };
        let key = Key::unchecked(&format!("{dir}{}", status.path.rsplit('/').next().unwrap_or_default()));
        let entry = info(&key, status);
        if entry.key.as_str() > after {
            smallest.insert(entry.key.clone(), entry);
            if smallest.len() > limit {
                smallest.pop_last();
                more = true;
            }
        }
    }
}
