//! Follows the streams of the files that official clients are writing. Those clients leave the name of a failed write.
//!
//! This is soft state of the leader. A file that is not tracked keeps its name until it expires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use types::{ContainerId, Monotonic, WorkerId, WriteType};

const FILES_MAX: usize = 100_000;
/// A stream has ended once this many heartbeats have omitted it. The first ones may predate the stream.
const OMISSIONS: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum StreamKind {
    Block,
    Upload,
}

#[derive(Default)]
pub struct OfficialWrites {
    files: BTreeMap<ContainerId, Write>,
    /// The times of each worker's latest heartbeats, oldest first.
    heartbeats: BTreeMap<WorkerId, [Monotonic; OMISSIONS]>,
    /// The last time at which some worker could have failed a write without the leader's knowledge.
    last_outage: Option<Monotonic>,
}

#[derive(Default)]
struct Write {
    watched_since: Monotonic,
    last_active: Monotonic,
    /// The workers that may have a stream, each with the time at which it last had one.
    workers: BTreeMap<WorkerId, Monotonic>,
    /// The workers that were lost or restarted while they had a stream, unless the client has opened one since.
    failed_workers: BTreeSet<WorkerId>,
    /// The client of a write-through opens its upload as soon as it has created the file.
    expects_upload: bool,
    /// A client opens only one upload, so it cannot continue once all streams have ended.
    has_upload: bool,
    /// The verdict of the last check.
    is_broken: bool,
}

impl OfficialWrites {
    pub fn watch(&mut self, container: ContainerId, write_type: WriteType, now: Monotonic) {
        if self.files.len() < FILES_MAX {
            let write = self.files.entry(container).or_default();
            write.watched_since = now;
            write.last_active = now;
            write.expects_upload = write_type.is_through();
        }
    }

    pub fn forget(&mut self, container: ContainerId) {
        self.files.remove(&container);
    }

    pub fn record_stream(&mut self, container: ContainerId, worker: WorkerId, kind: StreamKind, now: Monotonic) {
        let Some(write) = self.files.get_mut(&container) else { return };
        write.record_activity(worker, now);
        write.has_upload |= kind == StreamKind::Upload;
        write.failed_workers.clear();
    }

    pub fn record_heartbeat(&mut self, worker: WorkerId, open_containers: &[u64], now: Monotonic) {
        let times = self.heartbeats.entry(worker).or_default();
        times[0] = now;
        times.rotate_left(1);
        for container in open_containers {
            if let Some(write) = self.files.get_mut(&ContainerId(*container)) {
                write.record_activity(worker, now);
            }
        }
    }

    pub fn record_outage(&mut self, now: Monotonic) {
        self.last_outage = Some(now);
    }

    /// Records that a worker has registered again. Its next heartbeats show whether its streams have survived.
    pub fn record_return(&mut self, worker: WorkerId, now: Monotonic) {
        self.record_outage(now);
        for write in self.files.values_mut().filter(|write| write.workers.contains_key(&worker)) {
            write.failed_workers.insert(worker);
        }
    }

    /// Returns whether a write may turn out to be broken, and has shown no stream after `since`.
    pub fn is_suspect(&self, container: ContainerId, since: Monotonic) -> bool {
        self.files.get(&container).is_some_and(|write| {
            write.last_active <= since && (write.expects_upload || write.has_upload || !write.failed_workers.is_empty())
        })
    }

    /// Returns for how long a write that is known to be broken has had no stream.
    pub fn broken_for(&self, container: ContainerId, now: Monotonic) -> Option<Duration> {
        self.files.get(&container).filter(|write| write.is_broken).map(|write| now - write.last_active)
    }

    /// Updates the verdicts, and returns the broken writes. `running` includes the workers that are only silent.
    pub fn check(&mut self, running: &BTreeSet<WorkerId>) -> Vec<ContainerId> {
        let heartbeats = &self.heartbeats;
        let reported_until = |worker: &WorkerId| heartbeats.get(worker).map(|times| times[0]).unwrap_or_default();
        let all_reported_until = running.iter().map(reported_until).min();
        let mut broken = Vec::new();
        for (container, write) in &mut self.files {
            write.workers.retain(|worker, seen| reported_until(worker) <= *seen);
            write.failed_workers.extend(write.workers.keys().filter(|worker| !running.contains(*worker)).copied());
            write.workers.retain(|worker, _| running.contains(worker));
            let cannot_continue = if write.expects_upload && !write.has_upload {
                // Any worker may have an upload that this leader has not seen.
                self.last_outage >= Some(write.watched_since)
                    && all_reported_until.is_none_or(|until| until > write.last_active)
            } else {
                write.has_upload || !write.failed_workers.is_empty()
            };
            write.is_broken = write.workers.is_empty() && cannot_continue;
            if write.is_broken {
                broken.push(*container);
            }
        }
        broken
    }
}

impl Write {
    fn record_activity(&mut self, worker: WorkerId, now: Monotonic) {
        self.workers.insert(worker, now);
        self.failed_workers.remove(&worker);
        self.last_active = now;
        self.is_broken = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: ContainerId = ContainerId(1);
    const WORKER: WorkerId = WorkerId(2);
    const START: Monotonic = Monotonic(Duration::ZERO);
    const LATER: Monotonic = Monotonic(Duration::from_secs(1));

    fn created(write_type: WriteType) -> OfficialWrites {
        let mut writes = OfficialWrites::default();
        writes.watch(FILE, write_type, START);
        writes
    }

    fn writing(kind: StreamKind) -> OfficialWrites {
        let mut writes = created(if kind == StreamKind::Upload { WriteType::Through } else { WriteType::MustCache });
        writes.record_stream(FILE, WORKER, kind, START);
        writes
    }

    fn is_broken(writes: &mut OfficialWrites) -> bool {
        writes.check(&BTreeSet::from([WORKER])) == [FILE]
    }

    fn is_broken_once_omitted(writes: &mut OfficialWrites) -> bool {
        (0..OMISSIONS).for_each(|_| writes.record_heartbeat(WORKER, &[], LATER));
        is_broken(writes)
    }

    #[test]
    fn an_upload_is_broken_once_its_worker_omits_it_or_is_lost() {
        let mut writes = writing(StreamKind::Upload);
        assert!(!is_broken(&mut writes), "silence proves nothing");
        assert!(is_broken_once_omitted(&mut writes));
        assert_eq!(writes.broken_for(FILE, LATER), Some(LATER - START));
        writes.record_heartbeat(WORKER, &[FILE.0], LATER);
        assert_eq!(writes.broken_for(FILE, LATER), None);
        assert!(!is_broken(&mut writes));
        assert_eq!(writing(StreamKind::Upload).check(&BTreeSet::new()), [FILE]);
    }

    #[test]
    fn an_unseen_upload_is_broken_once_every_worker_omits_it_after_an_outage() {
        let mut writes = created(WriteType::Through);
        assert!(!is_broken_once_omitted(&mut writes));
        writes.record_outage(LATER);
        assert!(writes.check(&BTreeSet::from([WORKER, WorkerId(3)])).is_empty());
        assert!(is_broken(&mut writes));
    }

    #[test]
    fn a_writer_may_pause_between_blocks_unless_its_stream_died_with_a_worker() {
        for mut paused in [created(WriteType::MustCache), writing(StreamKind::Block)] {
            assert!(!is_broken_once_omitted(&mut paused));
            paused.record_return(WORKER, LATER);
            assert!(!is_broken_once_omitted(&mut paused));
            assert!(!paused.is_suspect(FILE, LATER));
        }

        let mut reconnected = writing(StreamKind::Block);
        reconnected.record_return(WORKER, START);
        reconnected.record_heartbeat(WORKER, &[FILE.0], START);
        assert!(!is_broken_once_omitted(&mut reconnected));

        let mut interrupted = writing(StreamKind::Block);
        interrupted.record_return(WORKER, START);
        assert!(is_broken_once_omitted(&mut interrupted));
    }
}
