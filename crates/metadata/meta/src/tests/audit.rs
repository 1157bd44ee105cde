//! Audit findings and repairs.

use super::world::World;
use crate::*;
use bytes::Bytes;
use std::collections::BTreeSet;
use types::{InodeId, LogIndex};

/// Returns the tree that faults are injected into.
fn fault_test_tree() -> World {
    let mut world = World::with("");
    for op in inject::tree("mem://n") {
        world.run(op).outcome.expect("the entry is accepted");
    }
    let changes = inject::mark_persisted(&world.store);
    apply_raw_changes(&mut world, changes);
    world
        .run(Op::RaiseRules(RaiseRules { version: MAX_FEATURE_LEVEL }))
        .outcome
        .expect("the feature level is supported");
    assert_eq!(
        world.namespace.check_invariants(&world.store).expect("the in-memory store does not fail"),
        Vec::<String>::new()
    );
    world
}

fn apply_raw_changes(world: &mut World, changes: Vec<Change>) {
    let applied = world.namespace.applied();
    world.store.apply(&Changes { applied, changes });
    // The in-memory state is derived from the records, including corrupt ones.
    world.namespace = Namespace::open(&world.store).expect("the records decode");
}

/// Runs a full audit in steps of `limit` records, and returns the faults.
fn run_audit(read: &dyn Read, limit: usize) -> Vec<Fault> {
    let (mut audit, mut faults) = (Audit::default(), Vec::new());
    while !audit.is_done() {
        faults.extend(audit.step(read, limit).expect("the in-memory store does not fail"));
    }
    faults
}

/// Repairs the reported faults with journal entries, in several rounds.
fn repair_all(world: &mut World) {
    for _ in 0..5 {
        for fault in run_audit(&world.store, 100).into_iter().filter(Fault::is_repairable) {
            let (log_index, entry) = world.entry(super::world::root_user(), None, Op::Repair(Repair { fault }));
            let (changes, _) =
                world.namespace.apply(&world.store, &[(log_index, entry)]).expect("the in-memory store does not fail");
            world.store.apply(&changes);
        }
    }
}

#[test]
fn every_fault_is_reported_and_repairable_faults_are_repaired() {
    let world = fault_test_tree();
    let mut kinds = BTreeSet::new();
    for injected in inject::all(&world.store) {
        let mut world = world.clone();
        apply_raw_changes(&mut world, injected.changes);
        for limit in [1, 3, 1_000] {
            let reported = run_audit(&world.store, limit);
            assert!(reported.iter().any(|fault| fault.kind() == injected.kind), "{}: {reported:?}", injected.kind);
        }
        repair_all(&mut world);
        let remaining = run_audit(&world.store, 7);
        match injected.is_repairable {
            true => {
                assert_eq!(remaining, [], "{}", injected.kind);
                let violations =
                    world.namespace.check_invariants(&world.store).expect("the in-memory store does not fail");
                assert!(violations.is_empty(), "{}: {violations:?}", injected.kind);
            }
            false => {
                assert!(remaining.iter().any(|fault| fault.kind() == injected.kind), "{}: {remaining:?}", injected.kind)
            }
        }
        kinds.insert(injected.kind);
    }
    assert!(kinds.len() >= 30, "{kinds:?}");
}

/// A stopped master is repaired without journal entries, using ids above all allocated ones.
#[test]
fn offline_repair_restores_the_invariants() {
    let world = fault_test_tree();
    for injected in inject::all(&world.store).into_iter().filter(|injected| injected.is_repairable) {
        let mut world = world.clone();
        apply_raw_changes(&mut world, injected.changes);
        let highest_allocated = (InodeId(5_000), types::ContainerId(6_000));
        for _ in 0..5 {
            let faults = run_audit(&world.store, 100);
            let (changes, _) = world
                .namespace
                .repair(&world.store, &faults, highest_allocated)
                .expect("the in-memory store does not fail");
            world.store.apply(&changes);
        }
        let violations = world.namespace.check_invariants(&world.store).expect("the in-memory store does not fail");
        assert!(violations.is_empty(), "{}: {violations:?}", injected.kind);
    }
}

#[test]
fn orphans_are_moved_to_lost_and_found() {
    let mut world = fault_test_tree();
    let lost = world.inode("/d/e");
    let injected = inject::all(&world.store)
        .into_iter()
        .find(|injected| injected.kind == "orphans")
        .expect("every kind of fault can be injected");
    apply_raw_changes(&mut world, injected.changes);
    assert!(world.find("/d/e/x").is_err());
    repair_all(&mut world);
    assert_eq!(world.file(&format!("/lost+found-{lost}/x")).length, 10);
    world.run_ok(&format!("mv /lost+found-{lost} /d/e"));
    world.finish_oldest();
    assert_eq!(world.file("/d/e/x").length, 10);
}

#[test]
fn stale_repair_is_rejected() {
    let world = fault_test_tree();
    for injected in inject::all(&world.store) {
        let mut corrupt = world.clone();
        apply_raw_changes(&mut corrupt, injected.changes);
        for fault in run_audit(&corrupt.store, 100) {
            let mut healthy = world.clone();
            let outcome = healthy.run(Op::Repair(Repair { fault: fault.clone() })).outcome;
            let reject = outcome.expect_err(injected.kind);
            assert!(matches!(reject, Reject::Stale(_) | Reject::Refused(_)), "{fault:?}: {reject}");
        }
    }
}

#[test]
fn repair_requires_its_feature_level() {
    let mut world = World::with("/a");
    let fault = Fault::DetachedEmpty { directory: InodeId(99) };
    let refused = world.run(Op::Repair(Repair { fault })).outcome.expect_err("the feature level is too low");
    assert!(refused.to_string().contains("is at feature level 1,"), "{refused}");
}

/// The state changes between the steps of an audit. Entries added or removed meanwhile are not faults.
#[test]
fn concurrent_changes_are_not_reported_as_faults() {
    let mut world = World::with("/a/ /b/");
    for name in 0..20 {
        world.run_ok(&format!("create /a/f{name:02}"));
    }
    let mut audit = Audit::default();
    let mut round = 0_u32;
    while !audit.is_done() {
        let faults = audit.step(&world.store, 2).expect("the in-memory store does not fail");
        assert_eq!(faults, [], "after {round} changes");
        round += 1;
        if round > 200 {
            continue;
        }
        match round % 4 {
            0 => world.run_ok(&format!("create /a/g{round}")),
            1 => drop(world.command(&format!("mv /a/f{:02} /b/f{:02}x{round}", round % 20, round % 20))),
            2 => drop(world.command("rm /a/g4")),
            _ => drop(world.command(&format!("rm -r /a/f{:02}", round % 20))),
        }
    }
    assert!(audit.records_checked() > 40);
}

/// A wrong count is corruption on one member, so the effect of an entry must not depend on it.
#[test]
fn undercounted_directory_still_allows_removals_and_is_reported() {
    let mut world = fault_test_tree();
    let mut resolved = world.status("/d").spot;
    let key = resolved.edge_key()[..].into();
    if let Node::Directory(directory) = &mut std::sync::Arc::make_mut(&mut resolved.inode).node {
        directory.children = 1;
    }
    apply_raw_changes(&mut world, vec![Change { family: Family::Edges, key, value: Some(resolved.inode.encode()) }]);
    for command in ["rm /d/c", "mv /d/e /e"] {
        let op = world.parse(command);
        let (log_index, entry) = world.entry(super::world::root_user(), None, op);
        let (changes, applied) =
            world.namespace.apply(&world.store, &[(log_index, entry)]).expect("the in-memory store does not fail");
        assert!(applied[0].outcome.is_ok(), "{command}: {applied:?}");
        world.store.apply(&changes);
    }
    assert!(world.find("/d/c").is_err() && world.find("/e/x").is_ok() && world.find("/d/s").is_ok());
    let reported = run_audit(&world.store, 100);
    assert!(matches!(reported[..], [Fault::Miscounted { says: 0, counted: 1, .. }]), "{reported:?}");
    repair_all(&mut world);
    assert_eq!((world.directory("/d").children, run_audit(&world.store, 100)), (1, Vec::new()));
}

#[test]
fn unreadable_access_tracking_records_are_reported() {
    let mut world = fault_test_tree();
    let containers = vec![world.container("/d/c")];
    world.run(Op::NoteUse(NoteUse { begins: true, containers })).outcome.expect("the entry is accepted");
    let records = world.store.scan(Family::State, b"use", b"usf", 10).expect("the in-memory store does not fail");
    assert_eq!(records.len(), 2);
    for (key, _) in records {
        let mut corrupt = world.clone();
        apply_raw_changes(
            &mut corrupt,
            vec![Change { family: Family::State, key: key.into(), value: Some(Bytes::from_static(&[9])) }],
        );
        let reported = run_audit(&corrupt.store, 3);
        assert!(matches!(reported[..], [Fault::Unreadable { family: Family::State, .. }]), "{reported:?}");
    }
}

#[test]
fn repair_recounts_instead_of_trusting_a_stale_count() {
    let mut world = fault_test_tree();
    let directory = world.inode("/d");
    let all_injected = inject::all(&world.store);
    let injected = all_injected
        .into_iter()
        .find(|injected| injected.kind == "miscounted")
        .expect("every kind of fault can be injected");
    apply_raw_changes(&mut world, injected.changes);
    // If the directory is small enough to recount, the repair ignores the leader's count.
    let fault = Fault::Miscounted { directory, says: 6, counted: 77, removed_at: LogIndex(0) };
    let (log_index, entry) = world.entry(super::world::root_user(), None, Op::Repair(Repair { fault }));
    let (changes, _) =
        world.namespace.apply(&world.store, &[(log_index, entry)]).expect("the in-memory store does not fail");
    world.store.apply(&changes);
    assert_eq!(world.directory("/d").children, 3);
}
