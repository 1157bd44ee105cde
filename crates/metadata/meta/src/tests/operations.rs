//! Retried operations are applied only once.

use super::world::*;
use crate::*;
use types::{AgeMs, OperationId};

/// One feature level for each outcome format, which changes at level 5.
const OUTCOME_FORMAT_LEVELS: [u32; 2] = [FIRST_FEATURE_LEVEL, MAX_FEATURE_LEVEL];

fn world(level: u32, script: &str) -> World {
    let mut world = World::with(script);
    raise_level(&mut world, level);
    world
}

fn raise_level(world: &mut World, version: u32) {
    if version > world.namespace.counters().rules {
        world.run(Op::RaiseRules(RaiseRules { version })).outcome.expect("the feature level is supported");
    }
}

#[test]
fn retry_returns_the_first_outcome() {
    OUTCOME_FORMAT_LEVELS.into_iter().for_each(|level| check_retry(world(level, "")));
}

fn check_retry(mut world: World) {
    let first = world.run_with(1, create("/f", false, None));
    let tree = world.store.clone();
    let retried = world.run_with(1, create("/f", false, None));
    assert_eq!(first.outcome, retried.outcome);
    assert_eq!(retried.effects, []);
    assert_eq!(tree.count(Family::Edges), world.store.count(Family::Edges));
    world.run_ok("mv /f /g");
    assert_eq!(world.run_with(1, create("/f", false, None)).outcome, first.outcome);
    assert_eq!(world.tree(), "/g?");
}

#[test]
fn rejection_is_not_recorded() {
    let mut world = World::with("/f");
    assert_eq!(outcome_name(&world.run_with(1, create("/f", false, None)).outcome), "AlreadyExists");
    world.run_ok("rm /f");
    assert_eq!(outcome_name(&world.run_with(1, create("/f", false, None)).outcome), "ok");
}

#[test]
fn retry_is_pending_until_the_intent_closes() {
    OUTCOME_FORMAT_LEVELS.into_iter().for_each(|level| check_retry_while_pending(|| world(level, "/f!")));
}

fn check_retry_while_pending(new_world: impl Fn() -> World) {
    let mut world = new_world();
    let op = || Op::Rename(Rename { path: path("/f"), to: path("/g") });
    let first = world.run_with(1, op()).outcome;
    assert_eq!(world.run_with(1, op()).outcome, first);
    assert_eq!(world.intent().operation, Some(OperationId(1)));
    let inode = world.inode("/f");
    world.finish_oldest();
    assert_eq!(world.run_with(1, op()).outcome, Ok(Done::Inode(inode)));
    let record = world
        .namespace
        .operation(&world.store, OperationId(1))
        .expect("the in-memory store does not fail")
        .expect("the outcome is recorded");
    assert_eq!((record.pending, record.inode), (None, Some(inode)));

    let mut world = new_world();
    world.run_with(1, op()).outcome.expect("the rename is accepted");
    world.run_ok("refused");
    assert_eq!(
        world.namespace.operation(&world.store, OperationId(1)).expect("the in-memory store does not fail"),
        None
    );
    assert_eq!(outcome_name(&world.run_with(1, op()).outcome), "pending", "the operation may run again");
}

#[test]
fn outcomes_expire_by_age_unless_pending() {
    OUTCOME_FORMAT_LEVELS.into_iter().for_each(|level| check_expiry_by_age(world(level, "/f!"), level));
    // Outcomes recorded before the level was raised are found and expired like those recorded afterwards.
    check_expiry_by_age(world(FIRST_FEATURE_LEVEL, "/f!"), MAX_FEATURE_LEVEL);
}

/// Raises the feature level to `later_level` halfway through the operations.
fn check_expiry_by_age(mut world: World, later_level: u32) {
    world.run_with(1, Op::Remove(Remove { path: path("/f"), recursive: false, goosefs_only: false }));
    for id in 2..6 {
        if id == 4 {
            raise_level(&mut world, later_level);
        }
        world.run_with(id, mkdir(&format!("/{id}"), false)).outcome.expect("the path is unused");
    }
    let oldest = world
        .namespace
        .oldest_operation(&world.store)
        .expect("the in-memory store does not fail")
        .expect("five outcomes are recorded");
    let forget = |before, limit| Op::ForgetOperations(ForgetOperations { before, limit });
    world.run(forget(AgeMs(oldest.0 + 3), 100));
    let recorded: Vec<u128> = (1..6)
        .filter(|id| {
            world
                .namespace
                .operation(&world.store, OperationId(*id))
                .expect("the in-memory store does not fail")
                .is_some()
        })
        .collect();
    assert_eq!(recorded, [1, 4, 5], "2 and 3 have expired, and 1 is pending");
    world.finish_oldest();
    let oldest_after = world.namespace.oldest_operation(&world.store).expect("the in-memory store does not fail");
    assert!(oldest_after > Some(oldest), "deciding an outcome resets its age");
    world.run(forget(AgeMs(u64::MAX), 2));
    world.run(forget(AgeMs(u64::MAX), 2));
    assert_eq!(world.store.count(Family::Operations), 0);
}

#[test]
fn retried_mount_creates_one_namespace() {
    let mut world = World::with("");
    let op = || Op::CreateMount(CreateMount { name: name("n"), spec: spec("s3://bucket") });
    let first = world.run_with(1, op()).outcome;
    assert!(matches!(first, Ok(Done::Mount(_))));
    assert_eq!(world.run_with(1, op()).outcome, first);
}

/// A running member resumes from its cursors, and a restarted member scans from the start. Both must make the same
/// changes.
#[test]
fn cleanup_gives_the_same_results_after_a_restart() {
    for level in OUTCOME_FORMAT_LEVELS {
        check_cursors_match_restart(world(level, "/d/ /d/a /d/b /d/c /d/e/ /d/e/x /d/f /d/g /keep"));
    }
}

fn check_cursors_match_restart(mut world: World) {
    for id in 1..12 {
        if id == 6 {
            raise_level(&mut world, MAX_FEATURE_LEVEL);
        }
        world.run_with(id, mkdir(&format!("/made-{id}"), false)).outcome.expect("the path is unused");
    }
    world.run_ok("rm -r /d");
    for step in 0..20 {
        let mut fresh = Namespace::open(&world.store).expect("the store is readable");
        let forget = ForgetOperations { before: world.age, limit: 2 };
        let op = if step % 2 == 0 { world.parse("collect") } else { Op::ForgetOperations(forget) };
        let (log_index, entry) = world.entry(root_user(), None, op);
        let (changes, _) =
            fresh.apply(&world.store, &[(log_index, entry.clone())]).expect("the in-memory store does not fail");
        let mut expected = world.store.clone();
        expected.apply(&changes);
        world.apply(log_index, entry);
        assert_eq!(world.store, expected, "step {step}");
    }
    assert_eq!((world.store.count(Family::Detached), world.store.count(Family::Operations)), (0, 0));
    assert!(world.tree().starts_with("/keep /made-1/"), "{}", world.tree());
}

/// A repair adds an entry to the legacy age index that is older than outcomes that have already expired.
#[test]
fn repaired_outcome_expires_the_same_way_after_a_restart() {
    let mut world = world(crate::entry::LEVEL_ORDERED_OUTCOMES - 1, "");
    for id in 1..6 {
        world.run_with(id, mkdir(&format!("/{id}"), false)).outcome.expect("the path is unused");
    }
    let recorded = |world: &World, id| {
        world.namespace.operation(&world.store, OperationId(id)).expect("the in-memory store does not fail")
    };
    let age = recorded(&world, 1).expect("the outcome is recorded").age;
    let key = crate::key::operation_age_key(age, OperationId(1)).into();
    let applied = world.namespace.applied();
    let lost = Change { family: Family::Operations, key, value: None };
    world.store.apply(&Changes { applied, changes: vec![lost] });
    let before = world.age;
    let forget = |limit| Op::ForgetOperations(ForgetOperations { before, limit });
    let repair = Op::Repair(Repair { fault: Fault::OutcomeUnindexed { operation: OperationId(1) } });
    for op in [forget(2), repair, forget(1)] {
        let mut fresh = Namespace::open(&world.store).expect("the store is readable");
        let (log_index, entry) = world.entry(root_user(), None, op);
        let (expected, _) =
            fresh.apply(&world.store, &[(log_index, entry.clone())]).expect("the in-memory store does not fail");
        let (changes, applied) =
            world.namespace.apply(&world.store, &[(log_index, entry)]).expect("the in-memory store does not fail");
        assert!(applied[0].outcome.is_ok(), "{applied:?}");
        assert_eq!(changes.changes, expected.changes);
        world.store.apply(&changes);
    }
    let remaining: Vec<u128> = (1..6).filter(|id| recorded(&world, *id).is_some()).collect();
    assert_eq!(remaining, [4, 5], "the repaired outcome is the oldest, so it expires first");
}
