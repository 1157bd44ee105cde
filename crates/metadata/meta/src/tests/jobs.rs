//! The life cycle of jobs, the delete of a move, and replication bounds.

use super::world::{World, outcome_name, path, root_user, user};
use crate::*;
use types::OperationId;

const FIRST: JobId = JobId(1);

fn run(world: &mut World, caller: Caller, op: JobOp) -> String {
    outcome_name(&world.run_as(caller, None, Op::Job(Box::new(op))).outcome)
}

fn submit(world: &mut World, token: u64) -> String {
    let (token, spec) = (OperationId(token.into()), JobSpec::new(JobWork::Persist));
    run(world, user("ann"), JobOp::Submit { token, spec, paths: vec![path("/")] })
}

fn checkpoint(world: &mut World, version: u64, end: Option<JobEnd>) -> String {
    let progress = JobProgress { failed: Tally { files: 60, bytes: 0 }, ..JobProgress::default() };
    let failures = vec![JobFailure { path: path("/f"), reason: "r".into() }; 60];
    run(world, Caller::system(), JobOp::Checkpoint { job: FIRST, version, progress, failures, end })
}

fn first(world: &World) -> Option<(JobState, usize)> {
    job(&world.store, FIRST).expect("the store is readable").map(|job| (job.state, job.failures.len()))
}

#[test]
fn a_checkpoint_applies_once_and_never_after_a_cancel() {
    let world = &mut World::native("");
    assert_eq!([submit(world, 7), submit(world, 7)], ["ok"; 2]);
    assert_eq!(job_table(&world.store).expect("the store is readable").last_id, FIRST);
    assert_eq!([checkpoint(world, 1, None), checkpoint(world, 1, None)], ["ok", "Stale"]);
    assert_eq!(run(world, user("ann"), JobOp::Retry(FIRST)), "Refused");
    checkpoint(world, 2, Some(JobEnd::Finished));
    assert_eq!(first(world), Some((JobState::Failed, JOB_FAILURES_MAX)));

    assert_eq!(run(world, user("ann"), JobOp::Retry(FIRST)), "ok");
    assert_eq!(run(world, user("bob"), JobOp::Cancel(FIRST)), "NotSuperuser");
    assert_eq!(run(world, user("ann"), JobOp::Cancel(FIRST)), "ok");
    assert_eq!([checkpoint(world, 4, None), checkpoint(world, 5, None)], ["Stale"; 2]);
    assert_eq!(first(world), Some((JobState::Canceled, 0)));
}

#[test]
fn queued_and_finished_jobs_are_bounded() {
    let (world, limit) = (&mut World::native(""), ACTIVE_JOBS_MAX as u64);
    (0..limit).for_each(|token| assert_eq!(submit(world, token), "ok"));
    assert_eq!(submit(world, limit), "Refused");
    (1..=limit).for_each(|id| assert_eq!(run(world, root_user(), JobOp::Cancel(JobId(id))), "ok"));
    assert!(first(world).is_some());
    assert_eq!([submit(world, limit), run(world, root_user(), JobOp::Cancel(JobId(limit + 1)))], ["ok"; 2]);
    assert_eq!(first(world), None);
    assert!(job_paths(&world.store, FIRST).expect("the store is readable").is_empty());
}

#[test]
fn users_share_the_queue_and_leave_places_for_superusers() {
    let world = &mut World::native("");
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_TEAMS }));
    world
        .run(Op::SetLimits(SetLimits { scope: LimitScope::User("b".into()), changes: vec![(Limit::Jobs, Some(150))] }));
    let mut token = 0;
    for (caller, accepted, refusal) in [
        (user("a"), 64, "QuotaExceeded"),
        (user("b"), 150, "QuotaExceeded"),
        (user("c"), 10, "QuotaExceeded"),
        (root_user(), 32, "Refused"),
    ] {
        for expected in std::iter::repeat_n("ok", accepted).chain([refusal]) {
            token += 1;
            let spec = JobSpec::new(JobWork::Persist);
            let op = JobOp::Submit { token: OperationId(token), spec, paths: vec![path("/")] };
            assert_eq!(run(world, caller.clone(), op), expected, "submission {token}");
        }
    }
    assert_eq!(run(world, user("a"), JobOp::Cancel(FIRST)), "ok");
    assert_eq!(run(world, user("a"), JobOp::Retry(FIRST)), "QuotaExceeded");
}

#[test]
fn a_move_never_removes_the_last_copy() {
    let mut world = World::native("/a! /b! /cached");
    let mut remove = |text: &str, source: &str, copy: &str| {
        let op = JobOp::RemoveMoved { path: path(text), source: world.container(source), copy: world.container(copy) };
        run(&mut world, root_user(), op)
    };
    assert_eq!(remove("/a", "/a", "/cached"), "Stale", "the copy is in no store");
    assert_eq!(remove("/a", "/cached", "/b"), "Stale", "another generation was copied");
    assert_eq!(remove("/a", "/a", "/b"), "pending");
    assert_eq!(remove("/b", "/b", "/a"), "Covered", "the copy is being deleted");
}

#[test]
fn replication_bounds_are_inherited_and_replaced_from_above() {
    let mut world = World::native("/d/f");
    let mut set = |caller, text: &str, min, max| {
        let outcome = run(&mut world, caller, JobOp::SetReplication { path: path(text), min, max });
        let rules = replication_rules(&world.store).expect("the store is readable");
        let file = resolve(&world.store, &root_user(), &path("/d/f"))
            .expect("the store is readable")
            .expect("the path resolves");
        let bounds = rules.along(&file.spots);
        format!("{outcome} {}..{:?} in {}", bounds.min, bounds.max, rules.0.len())
    };
    assert_eq!(set(user("bob"), "/d", Some(2), None), "NotOwner 0..None in 0");
    assert_eq!(set(root_user(), "/d", Some(2), None), "ok 2..None in 1");
    assert_eq!(set(root_user(), "/d/f", None, Some(Some(1))), "Invalid 2..None in 1");
    assert_eq!(set(root_user(), "/d/f", None, Some(Some(3))), "ok 2..Some(3) in 2");
    assert_eq!(set(root_user(), "/d", Some(0), None), "ok 0..None in 0");
}
