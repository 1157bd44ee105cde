//! Counts the finished parts of the copies that renames are waiting for.

use crate::key::Key;
use crate::object::ObjectStore;
use parking_lot::Mutex;
use std::collections::HashMap;

/// The number of finished parts, by the key of each running copy's target.
#[derive(Default)]
pub(in crate::object) struct CopyProgress(Mutex<HashMap<String, u64>>);

/// Keeps the count of one copy until it is dropped.
pub(super) struct RunningCopy<'a> {
    progress: &'a CopyProgress,
    to: &'a Key,
}

impl CopyProgress {
    pub(super) fn begin<'a>(&'a self, to: &'a Key) -> RunningCopy<'a> {
        self.0.lock().insert(to.as_str().to_owned(), 0);
        RunningCopy { progress: self, to }
    }

    /// Does nothing unless a copy to this key has begun.
    pub fn record_part(&self, to: &Key) {
        if let Some(count) = self.0.lock().get_mut(to.as_str()) {
            *count += 1;
        }
    }
}

impl Drop for RunningCopy<'_> {
    fn drop(&mut self) {
        self.progress.0.lock().remove(self.to.as_str());
    }
}

impl ObjectStore {
    /// Returns the number of finished parts of the running copies to the file or directory `target`.
    pub fn copied_parts(&self, target: &str) -> u64 {
        let name = target.trim_end_matches('/');
        let is_covered =
            |key: &str| key.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        self.bucket.copy_progress.0.lock().iter().filter(|(key, _)| is_covered(key)).map(|(_, count)| count).sum()
    }
}
