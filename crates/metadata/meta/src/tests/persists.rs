//! Persist attempts, grants and stale reports.

use super::world::*;
use crate::*;
use types::{Attempt, ContainerId, PersistenceState};

pub fn begin(container: ContainerId, attempt: u32) -> Op {
    Op::BeginPersist(BeginPersist { container, attempt: Attempt(attempt) })
}
pub fn grant(container: ContainerId, attempt: u32) -> Op {
    Op::GrantPersist(GrantPersist { container, attempt: Attempt(attempt) })
}
pub fn finish(container: ContainerId, attempt: u32) -> Op {
    let fingerprint = etag("persisted");
    Op::FinishPersist(FinishPersist { container, attempt: Attempt(attempt), fingerprint, length: 10 })
}
fn fail(container: ContainerId, attempt: u32) -> Op {
    let error = "no room".to_owned();
    Op::FailPersist(FailPersist { container, attempt: Attempt(attempt), retry_after_ms: 500, error })
}

#[track_caller]
fn run(world: &mut World, op: Op, outcome: &str) {
    let applied = world.run(op);
    assert_eq!(outcome_name(&applied.outcome), outcome, "{:?}", world.log.last());
}

#[test]
fn a_conflict_parks_an_upload_only_at_its_current_key() {
    let mut world = World::with("/a/f~");
    run(&mut world, Op::RaiseRules(RaiseRules { version: LEVEL_RENAMED_UPLOADS }), "ok");
    let container = world.container("/a/f");
    let is_parked_by_conflict = |world: &mut World, attempt| {
        let error = "conflict".to_owned();
        let op = FailPersist { container, attempt: Attempt(attempt), retry_after_ms: FailPersist::PARK, error };
        run(world, Op::FailPersist(op), "ok");
        persist(&world.store, container).expect("read").expect("a record").is_parked()
    };
    run(&mut world, begin(container, 1), "ok");
    run(&mut world, Op::Rename(Rename { path: path("/a/f"), to: path("/a/g") }), "ok");
    assert!(!is_parked_by_conflict(&mut world, 1));
    run(&mut world, begin(container, 2), "ok");
    assert!(is_parked_by_conflict(&mut world, 2));
}

#[test]
fn persist_runs_to_completion() {
    let mut world = World::with("/a/f~");
    let container = world.container("/a/f");
    run(&mut world, begin(container, 1), "ok");
    assert!(!world.directory("/a").persisted);
    run(&mut world, grant(container, 1), "ok");
    run(&mut world, grant(container, 1), "ok");
    assert!(world.directory("/a").persisted, "the object may appear now");
    run(&mut world, finish(container, 1), "ok");
    let file = world.file("/a/f");
    assert_eq!((file.persistence, file.fingerprint), (PersistenceState::Persisted, etag("persisted")));
    assert_eq!(world.effects, [Effect::Evictable(container)]);
    run(&mut world, finish(container, 1), "Stale");
}

#[test]
fn attempts_are_fenced() {
    let mut world = World::with("/f~");
    let container = world.container("/f");
    run(&mut world, grant(container, 1), "Stale");
    run(&mut world, begin(container, 2), "Stale");
    run(&mut world, begin(container, 1), "ok");
    run(&mut world, finish(container, 1), "Stale"); // never granted
    run(&mut world, begin(container, 2), "ok");
    run(&mut world, grant(container, 1), "Stale");
    run(&mut world, grant(container, 2), "ok");
    run(&mut world, fail(container, 1), "Stale");
    run(&mut world, fail(container, 2), "ok");
    let record = persist(&world.store, container)
        .expect("the in-memory store does not fail")
        .expect("the persist record exists");
    assert_eq!((record.failures, record.uncertain, record.granted), (1, true, false));
    assert_eq!((record.due, record.last_error.as_str()), (types::AgeMs(world.age.0 + 500), "no room"));
}

#[test]
fn scheduling_a_persist_is_idempotent() {
    let mut world = World::with("/f /g! /a/");
    world.run_ok("persist /f");
    let scheduled = [Effect::Persist(world.container("/f"))];
    assert_eq!(world.effects, scheduled);
    world.run_ok("persist /f");
    world.run_ok("persist /g");
    assert_eq!(world.effects, scheduled);
    check("/f?", "persist /f", "Incomplete");
    check("/a/", "persist /a", "IsDirectory");
}

#[test]
fn persist_request_cancels_the_retry_delay_from_level_2() {
    let mut world = World::with("/f~");
    let container = world.container("/f");
    run(&mut world, begin(container, 1), "ok");
    run(&mut world, fail(container, 1), "ok");
    let due = |world: &World| {
        persist(&world.store, container)
            .expect("the in-memory store does not fail")
            .expect("the persist record exists")
            .due
    };
    let retry_due = due(&world);
    world.effects.clear();
    world.run_ok("persist /f");
    assert_eq!((due(&world), world.effects.len()), (retry_due, 0), "level 1 keeps the retry delay");
    run(&mut world, Op::RaiseRules(RaiseRules { version: 2 }), "ok");
    world.run_ok("persist /f");
    assert_eq!((due(&world), &world.effects[..]), (world.age, &[Effect::Persist(container)][..]));
    run(&mut world, begin(container, 2), "ok");
    world.effects.clear();
    world.run_ok("persist /f");
    assert_eq!(world.effects, [], "an attempt is already running");
}

#[test]
fn metadata_only_removal_cancels_the_persist() {
    let mut world = World::with("/f~");
    let container = world.container("/f");
    run(&mut world, begin(container, 1), "ok");
    world.run_ok("rm -g /f");
    assert_eq!(world.effects, [Effect::CancelPersist(container), Effect::FreeContainer(container)]);
    run(&mut world, grant(container, 1), "Stale");
    assert_eq!(world.namespace.intents().count(), 0);
}

#[test]
fn granted_upload_blocks_renames_and_removals() {
    let mut world = World::with("/a/f~ /b/");
    let container = world.container("/a/f");
    run(&mut world, begin(container, 1), "ok");
    run(&mut world, grant(container, 1), "ok");
    for command in ["mv /a/f /g", "mv /a /c", "rm /a/f", "rm -g /a/f", "rm -r /a", "rm -r -g /a"] {
        assert_eq!(outcome_name(&world.command(command)), "Uploading", "{command}");
    }
    world.run_ok("mv /b /d");
    run(&mut world, finish(container, 1), "ok");
    assert_eq!(outcome_name(&world.command("mv /a/f /g")), "pending");
}

#[test]
fn a_rename_makes_the_running_attempt_stale() {
    let mut world = World::with("/a/f~");
    let container = world.container("/a/f");
    run(&mut world, begin(container, 1), "ok");
    world.run_ok("mv /a /b");
    run(&mut world, grant(container, 1), "Stale");
    run(&mut world, begin(container, 2), "ok");
    run(&mut world, grant(container, 2), "ok");
    let record = persist(&world.store, container)
        .expect("the in-memory store does not fail")
        .expect("the persist record exists");
    assert_eq!(record.key, "b/f");
}

#[test]
fn an_attempt_that_may_have_left_an_object_is_cleaned_up() {
    for (command, outcome) in [("mv /a/f /a/g", "ok"), ("rm /a/f", "pending")] {
        let mut world = World::with("/a/f~");
        let container = world.container("/a/f");
        run(&mut world, begin(container, 1), "ok");
        run(&mut world, grant(container, 1), "ok");
        run(&mut world, fail(container, 1), "ok");
        assert_eq!(outcome_name(&world.command(command)), outcome, "{command}");
        let kind = world.intent().kind.clone();
        assert!(matches!(&kind, IntentKind::DeleteFile { key, .. } if key == "a/f"), "{kind:?}");
        assert_eq!(outcome_name(&world.command("create /a/f")), "Covered");
        world.run_ok("done");
        world.run_ok("create /a/f");
    }
}

#[test]
fn persist_is_blocked_during_a_rename() {
    let mut world = World::with("/a/f~ /a/g!");
    let container = world.container("/a/f");
    world.run_ok("mv /a /b");
    run(&mut world, begin(container, 1), "Covered");
    world.run_ok("done");
    run(&mut world, begin(container, 1), "ok");
}
