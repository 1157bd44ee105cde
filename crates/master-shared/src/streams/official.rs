//! Follows the streams of the files that official clients are writing. Those clients leave the name of a failed write.
//!
//! This is soft state of the leader. A file that is not tracked keeps its name until it expires.

use std::collections::BTreeMap;
use std::time::Duration;
use types::{ContainerId, Monotonic, WorkerId};

const FILES_MAX: usize = 100_000;
/// A stream has ended once this many heartbeats have omitted it. The first ones may predate the stream.
const OMISSIONS: u64 = 3;
/// How long a broken write keeps its name, so that its client can still complete or delete the file.
const GRACE_PERIOD: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum StreamKind {
    Block,
    Upload,
}

#[derive(Default)]
pub struct OfficialWrites {
    files: BTreeMap<ContainerId, Write>,
    heartbeat_counts: BTreeMap<WorkerId, u64>,
    /// The last time at which some worker could have failed a write without the leader's knowledge.
    last_outage: Option<Monotonic>,
}

#[derive(Default)]
struct Write {
    last_active: Monotonic,
    /// The workers that may have a stream, each with its heartbeat count when it last had one.
    workers: BTreeMap<WorkerId, u64>,
    /// A client opens only one upload, so it cannot continue once all streams have ended.
    has_upload: bool,
    /// A worker with a stream was lost or restarted, and the client has opened no stream since.
    has_lost_worker: bool,
}

pub struct WriteActivity {
    /// The last time at which the file had a stream, or else its creation.
    pub last_active: Monotonic,
    /// Whether a lack of streams suggests a failure, and not just an idle writer.
    pub is_suspect: bool,
}

impl OfficialWrites {
    pub fn record_creation(&mut self, container: ContainerId, now: Monotonic) {
        if self.files.len() < FILES_MAX {
            self.files.entry(container).or_default().last_active = now;
        }
    }

    pub fn forget(&mut self, container: ContainerId) {
        self.files.remove(&container);
    }

    pub fn record_stream(&mut self, container: ContainerId, worker: WorkerId, kind: StreamKind, now: Monotonic) {
        let Some(write) = self.files.get_mut(&container) else { return };
        write.workers.insert(worker, *self.heartbeat_counts.entry(worker).or_default());
        write.last_active = now;
        write.has_upload |= kind == StreamKind::Upload;
        write.has_lost_worker = false;
    }

    pub fn record_heartbeat(&mut self, worker: WorkerId, open_containers: &[u64], now: Monotonic) {
        let count = self.heartbeat_counts.entry(worker).or_default();
        *count += 1;
        for container in open_containers {
            if let Some(write) = self.files.get_mut(&ContainerId(*container)) {
                write.workers.insert(worker, *count);
                write.last_active = now;
            }
        }
    }

    pub fn record_outage(&mut self, now: Monotonic) {
        self.last_outage = Some(now);
    }

    /// Records that a worker has registered again. Its next heartbeats show whether its streams have survived.
    pub fn record_return(&mut self, worker: WorkerId, now: Monotonic) {
        self.record_outage(now);
        for write in self.files.values_mut() {
            write.has_lost_worker |= write.workers.contains_key(&worker);
        }
    }

    pub fn activity(&self, container: ContainerId) -> Option<WriteActivity> {
        let write = self.files.get(&container)?;
        let is_suspect = write.has_upload || write.has_lost_worker || self.last_outage >= Some(write.last_active);
        Some(WriteActivity { last_active: write.last_active, is_suspect })
    }

    /// Drops the streams that have ended, and returns the files whose writes are known to be broken.
    pub fn find_broken(&mut self, now: Monotonic, is_running: impl Fn(WorkerId) -> bool) -> Vec<ContainerId> {
        let counts = &self.heartbeat_counts;
        let mut broken = Vec::new();
        for (container, write) in &mut self.files {
            write.workers.retain(|worker, seen| counts[worker] < *seen + OMISSIONS);
            write.has_lost_worker |= write.workers.keys().any(|worker| !is_running(*worker));
            let has_stream = write.workers.keys().any(|worker| is_running(*worker));
            if !has_stream && (write.has_upload || write.has_lost_worker) && now - write.last_active >= GRACE_PERIOD {
                broken.push(*container);
            }
        }
        broken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: ContainerId = ContainerId(1);
    const WORKER: WorkerId = WorkerId(2);
    const START: Monotonic = Monotonic(Duration::ZERO);
    const LATER: Monotonic = Monotonic(GRACE_PERIOD);

    fn writing(kind: StreamKind) -> OfficialWrites {
        let mut writes = OfficialWrites::default();
        writes.record_creation(FILE, START);
        writes.record_stream(FILE, WORKER, kind, START);
        writes
    }

    fn is_broken_after_heartbeats(writes: &mut OfficialWrites, open_containers: &[u64]) -> bool {
        (0..OMISSIONS).for_each(|_| writes.record_heartbeat(WORKER, open_containers, START));
        writes.find_broken(LATER, |_| true) == [FILE]
    }

    #[test]
    fn an_upload_is_broken_once_its_worker_omits_it_or_is_lost() {
        let mut writes = writing(StreamKind::Upload);
        assert!(writes.find_broken(LATER, |_| true).is_empty(), "silence proves nothing");
        assert!(!is_broken_after_heartbeats(&mut writes, &[FILE.0]));
        assert!(is_broken_after_heartbeats(&mut writes, &[]));
        assert!(writes.find_broken(START, |_| true).is_empty(), "the client may be completing the file");
        assert_eq!(writing(StreamKind::Upload).find_broken(LATER, |_| false), [FILE]);
    }

    #[test]
    fn a_writer_may_pause_between_blocks_unless_its_stream_died_with_a_worker() {
        let mut paused = writing(StreamKind::Block);
        assert!(!is_broken_after_heartbeats(&mut paused, &[]));
        assert!(!paused.activity(FILE).expect("tracked").is_suspect);
        paused.record_return(WORKER, START);
        assert!(!is_broken_after_heartbeats(&mut paused, &[]));

        let mut interrupted = writing(StreamKind::Block);
        interrupted.record_return(WORKER, START);
        assert!(is_broken_after_heartbeats(&mut interrupted, &[]));
    }
}
