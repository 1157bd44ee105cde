//! Times one small synced write in each storage directory, so that the leader can compare the workers' disks.

use super::BlockStore;
use super::io::BlockIo;
use futures::future::join_all;
use proto::internal::ProbeResult;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use types::DirIndex;

/// The gap between the two limits keeps equally slow disks from dividing the workers by chance.
const QUICK: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(1);
const FILE_NAME: &str = "probe";

impl BlockStore {
    /// Returns whether a call to a writable directory has been slow since its last probe.
    pub fn needs_probe(&self) -> bool {
        let had_slow_call = |dir: DirIndex| self.inner.dir(dir).disk.had_slow_call.load(Ordering::Relaxed);
        self.writable_directories().into_iter().any(had_slow_call)
    }

    /// Returns the worst result among the writable directories. A hung one counts only if none is writable.
    pub async fn probe(&self) -> ProbeResult {
        let mut probes = Vec::new();
        for dir in self.writable_directories() {
            probes.push(self.probe_directory(dir));
        }
        if probes.is_empty()
            && self.inner.working_directories().into_iter().any(|dir| self.inner.dir(dir).disk.is_hung())
        {
            return ProbeResult::Failed;
        }
        let results = join_all(probes).await;
        let worst_first = [ProbeResult::Failed, ProbeResult::Slow, ProbeResult::Quick];
        worst_first.into_iter().find(|result| results.contains(result)).unwrap_or(ProbeResult::Slow)
    }

    async fn probe_directory(&self, index: DirIndex) -> ProbeResult {
        let dir = self.inner.dir(index);
        dir.disk.had_slow_call.store(false, Ordering::Relaxed);
        let Ok(guard) = Arc::clone(&dir.disk.probe_lock).try_lock_owned() else { return ProbeResult::Failed };
        let io = Arc::clone(&self.inner.io);
        let path = dir.root.join(FILE_NAME);
        let write = move || {
            let _guard = guard;
            write_and_remove(io.as_ref(), &path)
        };
        let started = Instant::now();
        match timeout(TIMEOUT, self.inner.blocking(write)).await {
            Ok(Ok(Ok(()))) if started.elapsed() <= QUICK => ProbeResult::Quick,
            // An error says nothing about speed.
            Ok(_) => ProbeResult::Slow,
            Err(_) => {
                tracing::warn!(dir = %dir.root.display(), "a small write to a storage directory takes over a second");
                ProbeResult::Failed
            }
        }
    }

    fn writable_directories(&self) -> Vec<DirIndex> {
        let state = self.inner.state.lock();
        state.tiers.directories().filter(|dir| dir.is_writable()).map(|dir| dir.spec.index).collect()
    }
}

fn write_and_remove(io: &dyn BlockIo, path: &Path) -> io::Result<()> {
    io.remove(path)?;
    let file = io.create(path)?;
    let written = file.write_at(&[0], 0).and_then(|()| file.sync());
    io.remove(path).and(written)
}
