//! Model-based tests of the segment log against an in-memory list, with crashes at any point.
//!
//! Recovery must return every synced entry and no entry that was not written. Only a suffix of the unsynced batch may
//! be missing.

use bytes::Bytes;
use journal::disk::SimDisk;
use journal::{
    AppendBatch, BatchSeq, EntryKind, Error, HardState, JournalLog, LogEntry, MemberId, Recovered, SegmentLog,
    SegmentOptions,
};
use proptest::collection::vec;
use proptest::prelude::*;
use std::path::Path;
use types::{ClusterId, LogIndex, Term};

const OPTIONS: SegmentOptions = SegmentOptions { segment_bytes: 8192 };

#[derive(Clone, Debug)]
enum Op {
    /// Truncates up to `truncate` uncommitted entries, then appends entries with the payload `sizes`.
    Append {
        sizes: Vec<usize>,
        truncate: u64,
        new_term: bool,
    },
    Vote,
    /// Commits this percentage of the uncommitted entries.
    Commit(u64),
    /// Purges this percentage of the committed entries.
    Purge(u64),
    Prepare,
    Restart,
    Crash(u64),
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        8 => (vec(1usize..1200, 1..6), 0u64..4, any::<bool>())
            .prop_map(|(sizes, truncate, new_term)| Op::Append { sizes, truncate: truncate.saturating_sub(1), new_term }),
        1 => vec(2000usize..4000, 3..8).prop_map(|sizes| Op::Append { sizes, truncate: 0, new_term: false }),
        1 => Just(Op::Vote),
        2 => (0u64..=100).prop_map(Op::Commit),
        2 => (0u64..=100).prop_map(Op::Purge),
        1 => Just(Op::Prepare),
        1 => Just(Op::Restart),
        2 => any::<u64>().prop_map(Op::Crash),
    ]
}

/// The expected content of the log, from index 1. Purged entries stay in the model.
#[derive(Clone, Default, PartialEq, Debug)]
struct Model {
    entries: Vec<LogEntry>,
    hard_state: HardState,
    purged_below: u64,
}

impl Model {
    fn last(&self) -> u64 {
        u64::try_from(self.entries.len()).unwrap()
    }

    fn apply(&mut self, batch: &AppendBatch) {
        if let Some(first) = batch.entries.first() {
            self.entries.truncate(usize::try_from(first.index.0 - 1).unwrap());
        }
        self.entries.extend_from_slice(&batch.entries);
        self.hard_state = batch.hard_state;
    }

    /// Returns all states that a crash while writing `batch` can leave. The batch may be split, so any prefix can
    /// survive.
    fn states_during(&self, batch: &AppendBatch) -> Vec<Model> {
        let part = |count: usize| {
            let mut state = self.clone();
            let mut prefix = batch.clone();
            prefix.entries.truncate(count);
            state.apply(&prefix);
            state.hard_state.commit = state.hard_state.commit.min(LogIndex(state.last()));
            state
        };
        let parts = (1..=batch.entries.len()).map(part);
        let mut states = vec![self.clone()];
        if batch.entries.is_empty() {
            states.push(part(0));
        }
        states.extend(parts);
        states
    }
}

struct Harness {
    disk: SimDisk,
    log: Option<SegmentLog<SimDisk>>,
    synced: Model,
    term: u64,
    seq: u64,
    /// If set, the machine stops again at this mutating call of the next recovery.
    stop_in_open: Option<u64>,
}

fn dir() -> &'static Path {
    Path::new("/journal")
}

fn open(disk: &SimDisk) -> Result<(SegmentLog<SimDisk>, Recovered), Error> {
    SegmentLog::open(disk.clone(), dir(), Some(ClusterId(1)), OPTIONS)
}

impl Harness {
    fn new() -> Harness {
        let disk = SimDisk::new();
        SegmentLog::format(&disk, dir(), ClusterId(1), OPTIONS, false).expect("formatting succeeds");
        let log = Some(open(&disk).expect("formatted").0);
        Harness { disk, log, synced: Model::default(), term: 1, seq: 0, stop_in_open: None }
    }

    /// Reopens the log, checks that it is in one of the `allowed` states, and adopts that state as the model.
    fn reopen(&mut self, allowed: Vec<Model>) {
        if let Some(after) = self.stop_in_open.take() {
            self.disk.stop_at(self.disk.changes() + after);
            drop(open(&self.disk));
            self.disk.crash(after);
        }
        let (log, recovered) =
            open(&self.disk).unwrap_or_else(|error| panic!("a crash made the log unreadable: {error}"));
        recovered.terms.check_invariants();
        let (first, last) = (recovered.first(), recovered.last());
        let entries =
            log.reader().read(first, LogIndex(last.0 + 1), usize::MAX).expect("recovered entries are readable");
        let skip = usize::try_from(first.0 - 1).unwrap();
        let matches_log = |state: &Model| {
            state.last() == last.0
                && state.entries[skip.min(state.entries.len())..] == entries[..]
                && (recovered.hard_state.term, recovered.hard_state.vote)
                    == (state.hard_state.term, state.hard_state.vote)
                && recovered.hard_state.commit == state.hard_state.commit.max(LogIndex(first.0 - 1))
        };
        let state = allowed.iter().find(|state| matches_log(state)).unwrap_or_else(|| {
            let lasts: Vec<_> = allowed.iter().map(Model::last).collect();
            panic!("recovered [{first}, {last}] {:?}, allowed ends {lasts:?}", recovered.hard_state)
        });
        assert!(first.0 <= state.purged_below.max(1), "{first} but only below {} was purged", state.purged_below);
        for entry in &entries {
            assert_eq!(recovered.terms.term(entry.index), Some(entry.term));
        }
        self.term = self.term.max(recovered.hard_state.term.0);
        self.synced = Model { hard_state: recovered.hard_state, ..state.clone() };
        self.log = Some(log);
    }

    fn batch(&mut self, entries: Vec<LogEntry>) -> AppendBatch {
        self.seq += 1;
        let first = entries.first().map(|entry| entry.index);
        AppendBatch {
            seq: BatchSeq(self.seq),
            truncate_from: first.filter(|first| first.0 <= self.synced.last()),
            entries,
            hard_state: HardState { term: Term(self.term), ..self.synced.hard_state },
        }
    }

    fn next_batch(&mut self, op: &Op) -> Option<AppendBatch> {
        match op {
            Op::Append { sizes, truncate, new_term } => {
                self.term += u64::from(*new_term || *truncate > 0);
                let commit = self.synced.hard_state.commit.0.max(self.synced.purged_below.saturating_sub(1));
                let first = (self.synced.last() + 1 - (*truncate).min(self.synced.last() - commit)).max(commit + 1);
                let byte = u8::try_from(self.seq % 256).unwrap();
                let entries = sizes.iter().zip(first..).map(|(&size, index)| LogEntry {
                    kind: EntryKind::Normal,
                    index: LogIndex(index),
                    term: Term(self.term),
                    payload: Bytes::from(vec![byte; size]),
                });
                let entries = entries.collect();
                Some(self.batch(entries))
            }
            Op::Vote => {
                self.term += 1;
                let mut batch = self.batch(Vec::new());
                batch.hard_state.vote = Some(MemberId(self.term % 3 + 1));
                Some(batch)
            }
            Op::Commit(percent) => {
                let mut batch = self.batch(Vec::new());
                let uncommitted = self.synced.last() - self.synced.hard_state.commit.0;
                batch.hard_state.commit.0 += uncommitted * percent / 100;
                Some(batch)
            }
            Op::Purge(_) | Op::Prepare | Op::Restart | Op::Crash(_) => None,
        }
    }

    /// Runs one operation. Returns false if the machine stopped during it, in which case it has been restarted.
    fn run(&mut self, op: &Op) -> bool {
        if let Some(batch) = self.next_batch(op) {
            let log = self.log.as_mut().expect("the log is open");
            let result = log.append(&batch).and_then(|()| log.sync());
            let Err(error) = result else {
                self.synced.apply(&batch);
                return true;
            };
            assert!(matches!(error, Error::Io { .. }), "{error}");
            let allowed = self.synced.states_during(&batch);
            self.crash(self.seq, allowed);
            return false;
        }
        let log = self.log.as_mut().expect("the log is open");
        let result = match op {
            Op::Purge(percent) => {
                let below = (self.synced.hard_state.commit.0 * percent / 100).max(1);
                self.synced.purged_below = self.synced.purged_below.max(below);
                log.purge_below(LogIndex(below))
            }
            Op::Prepare => log.prepare().map(drop),
            Op::Restart => {
                self.log = None;
                self.disk.kill_process();
                self.reopen(vec![self.synced.clone()]);
                Ok(())
            }
            Op::Crash(seed) => {
                self.crash(*seed, vec![self.synced.clone()]);
                Ok(())
            }
            Op::Append { .. } | Op::Vote | Op::Commit(_) => unreachable!("batch operations are handled above"),
        };
        if result.is_err() {
            self.crash(self.seq, vec![self.synced.clone()]);
        }
        result.is_ok()
    }

    fn crash(&mut self, seed: u64, allowed: Vec<Model>) {
        self.log = None;
        self.disk.crash(seed);
        self.reopen(allowed);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn log_matches_the_model_for_any_history(ops in vec(op(), 1..60)) {
        let mut harness = Harness::new();
        for op in &ops {
            harness.run(op);
        }
        let allowed = vec![harness.synced.clone()];
        harness.crash(7, allowed);
    }

    #[test]
    fn log_recovers_from_a_stop_at_any_call(ops in vec(op(), 1..30), stops in vec(1u64..40, 1..8)) {
        let mut harness = Harness::new();
        let mut stops = stops.into_iter();
        let mut stop_next = |disk: &SimDisk| if let Some(after) = stops.next() {
            disk.stop_at(disk.changes() + after);
        };
        stop_next(&harness.disk);
        for op in &ops {
            if !harness.run(op) || matches!(op, Op::Crash(_) | Op::Restart) {
                stop_next(&harness.disk);
            }
        }
    }
}

/// Runs one history that rolls, splits, truncates and purges. Stops it before each disk call in turn, with several
/// crash seeds.
#[test]
fn crash_at_any_point_loses_no_synced_entry() {
    let append = |sizes: &[usize], truncate| Op::Append { sizes: sizes.to_vec(), truncate, new_term: truncate > 0 };
    let history = [
        append(&[100, 200], 0),
        append(&[3000], 0),
        Op::Vote,
        append(&[500; 5], 2),
        append(&[3500; 4], 0),
        Op::Commit(80),
        append(&[400; 3], 2),
        Op::Purge(100),
        append(&[2500; 3], 0),
        Op::Commit(100),
        Op::Purge(90),
        append(&[1000; 6], 0),
    ];
    let calls = {
        let mut harness = Harness::new();
        let before = harness.disk.changes();
        assert!(history.iter().all(|op| harness.run(op)));
        harness.disk.changes() - before
    };
    assert!(calls > 40, "the history is too short: {calls} calls");
    for stop in 1..=calls {
        for seed in 0..6 {
            let mut harness = Harness::new();
            harness.seq = seed * 1000;
            harness.stop_in_open = seed.checked_sub(2).filter(|&call| call > 0);
            harness.disk.stop_at(harness.disk.changes() + stop);
            history.iter().for_each(|op| {
                harness.run(op);
            });
            let allowed = vec![harness.synced.clone()];
            harness.crash(seed, allowed);
        }
    }
}
