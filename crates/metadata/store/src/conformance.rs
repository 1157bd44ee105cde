//! Conformance tests for [`Store`] implementations.
//!
//! After a crash, a store must contain a prefix of the commits that includes the last completed flush. [`run`] checks
//! [`histories`] against a model, and [`race_flushes_with_commits`] tests flushes that overlap commits.

use bytes::Bytes;
use meta::{Change, Changes, Family, MemoryStore, Read, Store, StoreError};
use proptest::prelude::*;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use types::{Clock, LogIndex, Monotonic, UnixMs};

#[doc(hidden)]
pub use crate::compat::conformance_names::*;

/// A clock that never advances.
pub struct FrozenClock;

impl Clock for FrozenClock {
    fn unix(&self) -> UnixMs {
        UnixMs(0)
    }
    fn monotonic(&self) -> Monotonic {
        Monotonic::default()
    }
}

/// Opens stores of one implementation, and provides directories for them.
pub trait Harness {
    /// Returns the path of a formatted, empty store.
    fn home(&self) -> PathBuf;
    /// Returns a path that does not exist yet.
    fn fresh(&self) -> PathBuf;
    /// Opens the store at `path`.
    fn open(&self, path: &Path) -> Result<Box<dyn Store>, StoreError>;
    /// Drops `store` as a crash would, without any further writes.
    fn crash(&self, store: Box<dyn Store>) {
        drop(store);
    }
}

/// One operation of a test history.
#[derive(Clone, Debug)]
pub enum Step {
    /// Commits these changes. If several have the same key, the last one wins.
    Commit(Vec<(Family, Bytes, Option<Bytes>)>),
    Flush,
    /// Drops the store without a flush and reopens it.
    Crash,
    /// Creates a checkpoint, opens it, compares it with the model and writes to it.
    Checkpoint,
}

/// Inode ids whose successors are boundary cases for prefix scans, and one ordinary id.
const PREFIXES: [u64; 5] = [0, 7, 255, 256, u64::MAX];
/// A scan limit above the number of records in any model.
const NO_LIMIT: usize = 1_000_000;
/// Sorts after every key that these tests generate.
const END: [u8; 24] = [0xff; 24];

/// Generates histories of up to `length` steps. Values reach 4 KiB, so that a small store sometimes flushes
/// automatically.
pub fn histories(length: usize) -> impl Strategy<Value = Vec<Step>> {
    let family = proptest::sample::select(Family::ALL.to_vec());
    let key = (proptest::sample::select(PREFIXES.to_vec()), "[ab\u{ff}]{0,2}").prop_map(|(prefix, name)| {
        let mut key = prefix.to_be_bytes().to_vec();
        key.extend_from_slice(name.as_bytes());
        Bytes::from(key)
    });
    let value = prop_oneof![
        3 => (0usize..40, any::<u8>()).prop_map(|(length, byte)| Some(Bytes::from(vec![byte; length]))),
        1 => (0usize..4096, any::<u8>()).prop_map(|(length, byte)| Some(Bytes::from(vec![byte; length]))),
        2 => Just(None),
    ];
    let commit = proptest::collection::vec((family, key, value), 0..12);
    let step = prop_oneof![
        12 => commit.prop_map(Step::Commit),
        2 => Just(Step::Flush),
        2 => Just(Step::Crash),
        1 => Just(Step::Checkpoint),
    ];
    proptest::collection::vec(step, 1..length)
}

/// The state after one commit.
#[derive(Clone)]
struct State {
    applied: LogIndex,
    records: MemoryStore,
}

/// Runs `history` on an empty store from `harness`, and compares every result with the model.
///
/// Panics at the first difference.
pub fn run(harness: &dyn Harness, history: &[Step]) {
    let mut store = harness.open(&harness.home()).expect("open an empty store");
    // The states that a crash may revert to, oldest first. The last one is the current state.
    let mut states = vec![State { applied: LogIndex(0), records: initial() }];
    for step in history {
        let current = states.last().expect("never empty").clone();
        match step {
            Step::Commit(changes) => {
                let changes = batch(LogIndex(current.applied.0 + 1), changes);
                store.commit(&changes).expect("commit");
                states.push(state_after(&current, &changes));
            }
            Step::Flush => {
                assert_eq!(store.flush().expect("flush"), current.applied, "no commit ran during the flush");
                assert_eq!(store.flushed(), current.applied);
                states = vec![current];
            }
            Step::Crash => {
                let flushed = store.flushed();
                harness.crash(store);
                store = harness.open(&harness.home()).expect("open after a crash");
                let applied = store.applied();
                assert!(applied >= flushed, "{flushed} was flushed, but {applied} was recovered");
                assert!(
                    (flushed..=applied).contains(&store.flushed()),
                    "the flushed index lies between its value before the crash and the recovered index"
                );
                states.retain(|state| state.applied <= applied);
                assert_eq!(
                    states.last().map(|state| state.applied),
                    Some(applied),
                    "the store recovers to a commit boundary"
                );
            }
            Step::Checkpoint => {
                let path = harness.fresh();
                let snapshot = store.checkpoint(&path).expect("checkpoint");
                assert!(snapshot >= store.flushed(), "{snapshot} is older than what was flushed");
                let snapshot =
                    states.iter().find(|state| state.applied == snapshot).expect("a checkpoint matches one commit");
                let copy = harness.open(&path).expect("open a checkpoint");
                compare(&*copy, snapshot);
                let extra_commit =
                    batch(LogIndex(snapshot.applied.0 + 1), &[(Family::Edges, Bytes::from("only here"), None)]);
                copy.commit(&extra_commit).expect("commit to a checkpoint");
                assert!(store.checkpoint(&path).is_err(), "a checkpoint does not overwrite an existing directory");
            }
        }
        let state = states.last().expect("never empty");
        assert!(store.flushed() <= store.applied());
        compare(&*store, state);
    }
}

/// Commits on one thread while another flushes, then simulates a crash. Every commit writes its index to several
/// families.
///
/// Panics if the recovered state is not that of a single commit, or is older than the last completed flush.
pub fn race_flushes_with_commits(harness: &dyn Harness, commits: u64) {
    let families = [Family::Edges, Family::Inodes, Family::Workers];
    let store = harness.open(&harness.home()).expect("open an empty store");
    let done = AtomicBool::new(false);
    let flushed = std::thread::scope(|scope| {
        let flusher = scope.spawn(|| {
            let mut flushed = LogIndex(0);
            while !done.load(Ordering::Acquire) {
                let covered = store.flush().expect("flush");
                assert!(covered >= flushed && store.flushed() >= covered);
                flushed = covered;
            }
            flushed
        });
        let stop_guard = SetWhenDropped(&done);
        for index in 1..=commits {
            let value = Some(Bytes::copy_from_slice(&index.to_be_bytes()));
            let changes = families.map(|family| (family, Bytes::from("counter"), value.clone()));
            store.commit(&batch(LogIndex(index), &changes)).expect("commit");
        }
        drop(stop_guard);
        flusher.join().expect("the flusher thread does not panic")
    });
    harness.crash(store);
    let store = harness.open(&harness.home()).expect("open after a crash");
    let applied = store.applied();
    assert!((flushed..=LogIndex(commits)).contains(&applied), "{flushed} was flushed, but {applied} was recovered");
    for family in families {
        let expected = (applied.0 > 0).then(|| Bytes::copy_from_slice(&applied.0.to_be_bytes()));
        assert_eq!(store.get(family, b"counter").expect("get"), expected, "{family:?} at {applied}");
    }
}

/// Sets a flag when dropped, so that threads polling the flag stop even if an assertion fails.
pub struct SetWhenDropped<'a>(pub &'a AtomicBool);

impl Drop for SetWhenDropped<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Builds a batch from `changes`, keeping only the last change for each key.
pub fn batch(applied: LogIndex, changes: &[(Family, Bytes, Option<Bytes>)]) -> Changes {
    let mut last = std::collections::BTreeMap::new();
    for (family, key, value) in changes {
        last.insert((*family, key.clone().into()), value.clone());
    }
    let changes = last.into_iter().map(|((family, key), value)| Change { family, key, value }).collect();
    Changes { applied, changes }
}

/// Returns the contents of an empty store, which holds only the applied index.
fn initial() -> MemoryStore {
    let mut records = MemoryStore::default();
    records.apply(&with_applied(&Changes::default()));
    records
}

fn state_after(current: &State, changes: &Changes) -> State {
    let mut records = current.records.clone();
    records.apply(&with_applied(changes));
    State { applied: changes.applied, records }
}

fn with_applied(changes: &Changes) -> Changes {
    let mut changes = changes.clone();
    changes.changes.push(Change {
        family: Family::State,
        key: crate::key::APPLIED_KEY.into(),
        value: Some(crate::key::encode_applied(changes.applied)),
    });
    changes
}

/// Asserts that `store` and the model return the same results for a set of reads.
fn compare(store: &dyn Store, state: &State) {
    assert_eq!(store.applied(), state.applied);
    for family in Family::ALL {
        let assert_same_scan = |start: &[u8], end: &[u8], limit| {
            let (found, expected) =
                (store.scan(family, start, end, limit), state.records.scan(family, start, end, limit));
            assert_eq!(found.expect("scan"), expected.expect("scan"), "{family:?} {start:?} {end:?} {limit}");
        };
        assert_same_scan(b"", &END, NO_LIMIT);
        for (index, prefix) in PREFIXES.into_iter().enumerate() {
            let start = prefix.to_be_bytes();
            // Scan one directory, part of it, and several directories.
            match prefix.checked_add(1) {
                Some(next) => assert_same_scan(&start, &next.to_be_bytes(), NO_LIMIT),
                None => assert_same_scan(&start, &END, NO_LIMIT),
            }
            assert_same_scan(&[&start[..], b"a"].concat(), &[&start[..], b"b"].concat(), NO_LIMIT);
            assert_same_scan(&start, &END, 1 + index);
            assert_eq!(store.scan(family, &END, &start, NO_LIMIT).expect("scan"), [], "an empty range");
            for name in ["", "a", "b", "ab", "\u{ff}"] {
                let key = [&start[..], name.as_bytes()].concat();
                let (found, expected) = (store.get(family, &key), state.records.get(family, &key));
                assert_eq!(found.expect("get"), expected.expect("get"), "{family:?} {key:?}");
            }
        }
    }
}
