//! Tests of the segment log and a member on a real file system.

use bytes::Bytes;
use journal::conformance::{Reopen, log};
use journal::disk::RealDisk;
use journal::{
    BatchSeq, Boot, Error, LogWriter, MemberId, Node, NodeConfig, Recovered, SegmentLog, SegmentOptions, SnapshotMark,
};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};
use types::{Clock, ClusterId, ErrorKind, LogIndex, Monotonic, UnixMs};

const OPTIONS: SegmentOptions = SegmentOptions { segment_bytes: 64 << 10 };
const TIMEOUT: Duration = Duration::from_secs(20);

struct FileHarness<'a>(&'a Path);

impl Reopen for FileHarness<'_> {
    type Log = SegmentLog<RealDisk>;
    fn open(&mut self) -> (SegmentLog<RealDisk>, Recovered) {
        SegmentLog::open(RealDisk, self.0, Some(ClusterId(3)), OPTIONS).expect("the log opens")
    }
}

fn formatted() -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    SegmentLog::format(&RealDisk, dir.path(), ClusterId(3), OPTIONS, false).expect("formatting succeeds");
    dir
}

#[test]
fn segment_log_conforms_on_real_files() {
    let dir = formatted();
    log(&mut FileHarness(dir.path()));
}

/// A clock that measures the time since its creation.
struct ElapsedClock(Instant);
impl Clock for ElapsedClock {
    fn unix(&self) -> UnixMs {
        UnixMs(0)
    }
    fn monotonic(&self) -> Monotonic {
        Monotonic(self.0.elapsed())
    }
}

/// A single-member group, driven as in the master: a node, the writer thread and a state machine.
struct Master {
    node: Node,
    writer: LogWriter,
    done: Receiver<(BatchSeq, Result<(), Error>)>,
    applied: Vec<Bytes>,
    committed_proposals: usize,
}

impl Master {
    fn start(dir: &Path, applied: u64) -> Master {
        let (log, recovered) = SegmentLog::open(RealDisk, dir, Some(ClusterId(3)), OPTIONS).expect("the log opens");
        let (sender, done) = channel();
        let on_done = move |seq, result| drop(sender.send((seq, result)));
        let writer = LogWriter::start(log, Arc::new(ElapsedClock(Instant::now())), on_done).expect("the thread starts");
        let config = NodeConfig::new(MemberId(1), vec![MemberId(1)]);
        let boot = Boot { applied: LogIndex(applied), now: Monotonic::default(), seed: 1 };
        let node = Node::new(config, recovered, writer.reader(), boot).expect("the applied index is within the log");
        let mut master = Master { node, writer, done, applied: Vec::new(), committed_proposals: 0 };
        master.drain();
        master
    }

    fn drain(&mut self) {
        loop {
            let output = self.node.drain().expect("the log is intact");
            if let Some(batch) = output.append {
                self.writer.append(batch).expect("one batch at a time");
            }
            for entry in output.committed {
                self.committed_proposals += usize::from(entry.ticket.is_some());
                self.node.advance_applied(entry.index);
                self.applied.push(entry.payload);
            }
            if !output.more {
                return;
            }
        }
    }

    /// Runs until `count` proposals are committed and the leader is established.
    fn run_until_committed(&mut self, count: usize) {
        while self.committed_proposals < count || self.node.established().is_none() {
            let (seq, result) = self.done.recv_timeout(TIMEOUT).expect("the write completes");
            result.expect("the disk is healthy");
            self.node.persisted(seq);
            self.drain();
        }
    }
}

#[test]
fn master_commits_restarts_replays_and_purges() {
    let dir = formatted();
    let mut master = Master::start(dir.path(), 0);
    for ticket in 0..500 {
        master.node.propose(ticket, &Bytes::from(vec![7; 500])).expect("the leader has capacity");
        master.drain();
    }
    master.run_until_committed(500);
    assert_eq!(master.applied.len(), 501, "500 proposals and the term's first entry");
    let syncs = master.writer.stats().syncs.load(std::sync::atomic::Ordering::Relaxed);
    assert!(syncs < 400, "{syncs} syncs for 500 concurrent proposals: waiting proposals must be batched");
    drop(master);

    let mut master = Master::start(dir.path(), 100);
    master.run_until_committed(0);
    assert_eq!(master.applied.len(), 402, "401 entries and a new term");
    master.node.set_snapshot(SnapshotMark { index: LogIndex(450), term: master.node.term() });
    let below = master.node.compact(LogIndex(480), LogIndex(u64::MAX)).expect("the log can be compacted");
    assert_eq!(below, LogIndex(451));
    master.writer.purge_below(below).expect("the command queue is not full");
    drop(master);

    let (_, recovered) = FileHarness(dir.path()).open();
    assert!(recovered.first() > LogIndex(300) && recovered.first() <= below, "whole segments: {}", recovered.first());
    assert_eq!(recovered.last(), LogIndex(502));
}

#[test]
fn locked_directory_and_wrong_path_give_clear_errors() {
    let dir = formatted();
    let _running = FileHarness(dir.path()).open();
    let open = |path: &Path| SegmentLog::open(RealDisk, path, None, OPTIONS).err().expect("refused");
    let second = open(dir.path());
    assert!(second.to_string().contains("in use by another process"), "{second}");
    assert_eq!(second.kind(), ErrorKind::Busy);
    let nowhere = open(&dir.path().join("nowhere"));
    assert!(nowhere.to_string().contains("run `goosefs format` once"), "{nowhere}");
    let file = dir.path().join("segment-0000000000000001.log");
    let not_a_dir = SegmentLog::format(&RealDisk, &file, ClusterId(3), OPTIONS, false).expect_err("the path is a file");
    assert!(not_a_dir.to_string().starts_with("cannot create "), "{not_a_dir}");
}
