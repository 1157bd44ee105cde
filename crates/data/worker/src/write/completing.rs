//! Tracks the write streams whose objects may appear in a store at any moment, so that a new leader waits only for those.

use parking_lot::Mutex;
use proto::internal::CompletingUpload;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use types::{Clock, ContainerId, Monotonic, MountId};

/// How long a store may still execute a request whose sender has given up or died. The masters assume the same.
const COMPLETION_WINDOW: Duration = Duration::from_secs(5);

pub struct CompletingStreams {
    clock: Arc<dyn Clock>,
    /// Until this time, requests of this worker's previous process may still be executed.
    unknown_until: Monotonic,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_id: u64,
    /// Each upload, with the time at which it failed or was abandoned.
    uploads: BTreeMap<u64, (CompletingUpload, Option<Monotonic>)>,
}

impl CompletingStreams {
    pub fn new(clock: Arc<dyn Clock>) -> CompletingStreams {
        CompletingStreams { unknown_until: clock.monotonic() + COMPLETION_WINDOW, clock, state: Mutex::default() }
    }

    /// Adds a stream. It must be called before the master is asked for permission to complete the upload.
    pub fn begin(self: &Arc<Self>, container: ContainerId, mount: MountId, key: &str) -> Completion {
        let upload = CompletingUpload { container: container.0, mount: mount.0, key: key.to_owned() };
        let mut state = self.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        state.uploads.insert(id, (upload, None));
        Completion { streams: Arc::clone(self), id }
    }

    /// Returns every upload that may still complete, or `None` if this process started too recently to know.
    pub fn list(&self) -> Option<Vec<CompletingUpload>> {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        state.expire(now);
        (now >= self.unknown_until).then(|| state.uploads.values().map(|(upload, _)| upload.clone()).collect())
    }
}

impl State {
    fn expire(&mut self, now: Monotonic) {
        self.uploads.retain(|_, (_, ended)| ended.is_none_or(|ended| now < ended + COMPLETION_WINDOW));
    }
}

/// A stream that is being completed. If it is dropped, its upload stays in doubt for [`COMPLETION_WINDOW`].
pub struct Completion {
    streams: Arc<CompletingStreams>,
    id: u64,
}

impl Completion {
    /// Removes the stream, because no request that could create its object is outstanding.
    pub fn settle(self) {
        self.streams.state.lock().uploads.remove(&self.id);
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        let now = self.streams.clock.monotonic();
        let mut state = self.streams.state.lock();
        if let Some((_, ended)) = state.uploads.get_mut(&self.id) {
            *ended = Some(now);
            state.expire(now);
        }
    }
}
