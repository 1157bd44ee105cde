//! Cuts power at every flush boundary. The recovered state must match the log.

use super::*;
use meta::{Entry, Family, Read, Store};

const STAGES: [FlushStage; 4] =
    [FlushStage::Requested, FlushStage::Written, FlushStage::Reported, FlushStage::Finished];
/// Number of entries between flushes. It is small so that a run has many flushes.
const FLUSH_INTERVAL_ENTRIES: u64 = 7;

/// Returns all records except those that are local to a metastore or a member.
fn records(read: &dyn Read) -> BTreeMap<(Family, Bytes), Bytes> {
    let families = Family::ALL.into_iter().filter(|family| *family != Family::State);
    let scan = |family| read.scan(family, &[], meta::KEYS_END, usize::MAX).expect("readable");
    families.flat_map(|family| scan(family).into_iter().map(move |(key, value)| ((family, key), value))).collect()
}

/// Replays the log up to an index into an empty metastore.
fn replayed(written: &BTreeMap<LogIndex, LogEntry>, upto: LogIndex) -> HeapStore {
    let disk = Arc::new(MemoryDisk::new("/twin"));
    HeapStore::format(&*disk, CLUSTER).expect("an empty disk");
    let store = HeapStore::open(disk, CLUSTER).expect("formatted");
    let mut namespace = Namespace::open(&store).expect("readable");
    for (index, entry) in written.range(..=upto).filter(|(_, entry)| !entry.payload.is_empty()) {
        let entry = Entry::decode(&entry.payload).expect("the entry is valid");
        let (changes, _) = namespace.apply(&store, &[(*index, entry)]).expect("readable");
        store.commit(&changes).expect("in memory");
    }
    store
}

/// Runs a seed with a power cut at this flush and stage, and checks the recovery. Returns false if the run never gets
/// there.
fn run_with_power_cut(seed: u64, cut_point: (usize, FlushStage)) -> bool {
    let mut world = World::new(seed);
    world.checkpoint_entries = FLUSH_INTERVAL_ENTRIES;
    world.core.config.checkpoint_entries = FLUSH_INTERVAL_ENTRIES;
    world.power = Power { fails_at: Some(cut_point), ..Power::default() };
    for _ in 0..STEPS {
        world.random_step();
        if world.power.is_off {
            break;
        }
    }
    if !world.power.is_off {
        return false;
    }
    world.power.fails_at = None;
    world.crash();
    world.settle();
    let (store, core) = (world.shared.state.store(), &world.core);
    let applied = store.applied();
    assert!(world.written.contains_key(&applied), "seed {seed}, {cut_point:?}: {applied} is not in the log");
    let twin = replayed(&world.written, applied);
    assert!(
        records(&**store) == records(&twin),
        "seed {seed}, {cut_point:?}: the state differs from the log up to {applied}"
    );
    let violations = core.namespace().check_invariants(&world.shared.state.latest()).expect("readable");
    assert_eq!(violations, Vec::<String>::new(), "seed {seed}, {cut_point:?}");
    assert_eq!(world.shared.state.live_drift().expect("readable"), Vec::<String>::new(), "seed {seed}, {cut_point:?}");
    true
}

#[test]
fn state_matches_the_log_after_a_power_cut_at_any_flush_stage() {
    let (seeds, mut total_cuts) = (testkit::rounds(3), 0);
    for seed in 1..=seeds {
        let (mut cuts, mut flush) = (0, 1);
        loop {
            let reached = STAGES.iter().filter(|stage| run_with_power_cut(seed, (flush, **stage))).count();
            if reached == 0 {
                break;
            }
            (cuts, flush) = (cuts + reached, flush + 1);
        }
        assert!(cuts >= 2 * STAGES.len(), "seed {seed}: only {cuts} cut points");
        total_cuts += cuts;
    }
    assert!(u64::try_from(total_cuts).expect("few") > 20 * seeds, "only {total_cuts} cut points in {seeds} seeds");
}
