//! Counts the open write streams of each file. Heartbeats list them, so that the leader notices a broken write.

use crate::master_client::resolve::ResolvedFile;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use types::ContainerId;

#[derive(Default)]
pub struct OpenStreams(Mutex<BTreeMap<ContainerId, usize>>);

/// Keeps a file in the list until it is dropped.
pub struct OpenStream {
    streams: Arc<OpenStreams>,
    container: ContainerId,
}

impl OpenStreams {
    /// Returns `None` for a draft, which occupies no name.
    pub fn add(self: &Arc<Self>, file: &ResolvedFile) -> Option<OpenStream> {
        if file.draft.is_some() {
            return None;
        }
        *self.0.lock().entry(file.container).or_default() += 1;
        Some(OpenStream { streams: Arc::clone(self), container: file.container })
    }

    pub fn containers(&self) -> Vec<u64> {
        self.0.lock().keys().map(|container| container.0).collect()
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        let mut counts = self.streams.0.lock();
        if let Entry::Occupied(mut count) = counts.entry(self.container) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}
