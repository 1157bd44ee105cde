//! Drafts: visibility, conditions, reservation of the key, and recovery.

use super::world::*;
use crate::*;
use types::{ContainerId, Mode, WriteType};

fn begin(world: &mut World, text: &str, condition: Condition) -> ContainerId {
    let write_type = Some(WriteType::MustCache);
    let file = CreateFile { path: path(text), block_bytes: 4, recursive: true, mode: Mode::new(0o644), write_type };
    let outcome = world.run(Op::Native(NativeOp::Begin(BeginGeneration { file, condition, headers: None }))).outcome;
    let Ok(Done::Inode(draft)) = outcome else { panic!("{outcome:?}") };
    by_inode(&world.store, draft).unwrap().unwrap().spot.inode.container
}

fn run(world: &mut World, op: NativeOp) -> String {
    outcome_name(&world.run(Op::Native(op)).outcome)
}

fn seven_bytes() -> Completion {
    Completion { length: 7, ..Completion::default() }
}

fn upload(world: &mut World, container: ContainerId) -> String {
    outcome_name(&world.run(Op::CloseStream(CloseStream { container, fingerprint: etag("new"), length: 7 })).outcome)
}

#[test]
fn a_draft_and_its_parents_are_invisible_until_the_commit() {
    let mut world = World::native("");
    let draft = begin(&mut world, "/d/f", Condition::Absent);
    assert_eq!(world.tree(), "");
    let commit = NativeOp::Commit(draft, seven_bytes());
    assert_eq!(outcome_name(&world.run_as(user("bob"), None, Op::Native(commit.clone())).outcome), "NotOwner");
    assert_eq!(run(&mut world, commit), "ok");
    assert_eq!(run(&mut world, NativeOp::Abort(draft)), "ok");
    assert_eq!((world.tree().as_str(), world.container("/d/f")), ("/d/ /d/f", draft));
    assert!(world.status("/d").spot.inode.extension().implicit);
}

#[test]
fn one_of_two_conditional_writers_wins() {
    let mut world = World::native("/old");
    let old = Condition::Generation(world.container("/old"));
    for (text, condition, refusal) in [("/new", Condition::Absent, "AlreadyExists"), ("/old", old, "ConditionFailed")] {
        let (first, second) = (begin(&mut world, text, condition), begin(&mut world, text, condition));
        assert_eq!(run(&mut world, NativeOp::Commit(second, seven_bytes())), "ok");
        assert_eq!(run(&mut world, NativeOp::Commit(first, seven_bytes())), refusal);
        assert_eq!(world.container(text), second);
    }
}

#[test]
fn a_stored_file_is_replaced_in_the_store_and_keeps_its_inode() {
    let mut world = World::native("/d/f!");
    world.run_ok("chmod 600 /d/f");
    let old = world.status("/d/f").spot.inode;
    let draft = begin(&mut world, "/d/f", Condition::Any);
    assert_eq!(upload(&mut world, draft), "Stale");
    assert_eq!(run(&mut world, NativeOp::Seal(draft, seven_bytes())), "ok");
    for command in ["rm /d/f", "mv /d /e", "rm -r -g /d"] {
        assert_eq!(outcome_name(&world.command(command)), "Covered");
    }
    assert_eq!(run(&mut world, NativeOp::Commit(draft, seven_bytes())), "WriteExpired");
    assert_eq!(upload(&mut world, draft), "ok");
    assert_eq!(run(&mut world, NativeOp::Commit(draft, seven_bytes())), "ok");

    let new = world.status("/d/f").spot.inode;
    assert_eq!((new.id, new.mode, new.container), (old.id, old.mode, draft));
    assert_eq!((world.file("/d/f").fingerprint, world.namespace.intents().count()), (etag("new"), 0));
    assert!(!world.effects.contains(&Effect::FreeContainer(old.container)));
    run(&mut world, NativeOp::Discard(vec![old.container, draft]));
    assert!(world.effects.contains(&Effect::FreeContainer(old.container)));
    assert_eq!(world.tree(), "/d/ /d/f!");
}

#[test]
fn recovery_commits_a_reported_upload_and_discards_any_other() {
    for is_reported in [true, false] {
        let mut world = World::native("/f!");
        let (old, draft) = (world.container("/f"), begin(&mut world, "/f", Condition::Any));
        run(&mut world, NativeOp::Seal(draft, seven_bytes()));
        assert_eq!(run(&mut world, NativeOp::Abort(draft)), "pending");
        if is_reported {
            upload(&mut world, draft);
        }
        let settle = NativeOp::Settle(world.intent().id, None);
        assert_eq!(run(&mut world, settle), "ok");
        assert_eq!(world.container("/f"), if is_reported { draft } else { old });
        assert_eq!(run(&mut world, NativeOp::Commit(draft, seven_bytes())) == "ok", is_reported);
    }
}

#[test]
fn a_cache_only_draft_does_not_hide_an_object_that_appeared_meanwhile() {
    let mut world = World::native("");
    let draft = begin(&mut world, "/f", Condition::Any);
    world.run_ok("create /f CACHE_THROUGH");
    world.close_stream("/f", 10).unwrap();
    world.run_ok("complete /f 10");
    assert_eq!(run(&mut world, NativeOp::Commit(draft, seven_bytes())), "ConditionFailed");
}
