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

fn with_appends(setup: &str) -> World {
    let mut world = World::native(setup);
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_SESSIONS })).outcome.unwrap();
    world
}

/// Begins and seals an append to `/f` that ends at `length`.
fn seal_append(world: &mut World, length: u64) -> (ContainerId, String) {
    let file = CreateFile { path: path("/f"), block_bytes: 1, recursive: false, mode: Mode::new(0), write_type: None };
    let op = BeginGeneration { file, condition: Condition::Generation(world.container("/f")), headers: None };
    let Ok(Done::Inode(draft)) = world.run(Op::Native(NativeOp::BeginAppend(op))).outcome else { panic!("refused") };
    let draft = by_inode(&world.store, draft).unwrap().unwrap().spot.inode.container;
    (draft, run(world, NativeOp::Seal(draft, Completion { length, ..Completion::default() })))
}

fn is_remembered(world: &World, draft: ContainerId) -> bool {
    world.namespace.operation(&world.store, commit_operation(draft)).unwrap().is_some()
}

#[test]
fn only_current_generations_are_unretired() {
    let mut world = with_appends("/f!");
    let base = world.container("/f");
    assert!(is_unretired(&world.store, base).unwrap());
    let length = world.file("/f").length + 1;
    let (container, _) = seal_append(&mut world, length);
    world.run(Op::CloseStream(CloseStream { container, fingerprint: etag("longer"), length })).outcome.unwrap();
    assert_eq!(run(&mut world, NativeOp::Commit(container, Completion::default())), "ok");
    assert!(by_container(&world.store, base).unwrap().is_some(), "the base is kept for its readers");
    let containers = [base, container, world.container("/"), ContainerId(container.0 + 1_000)];
    assert_eq!(containers.map(|it| is_unretired(&world.store, it).unwrap()), [false, true, true, false]);
}

#[test]
fn a_retired_base_leads_to_the_last_generation_of_its_chain() {
    let mut world = with_appends("/f!");
    let (base, File { length, block_bytes, .. }) = (world.container("/f"), world.file("/f"));
    assert_eq!(seal_append(&mut world, length - 1).1, "Invalid");
    let successor_of_base = |world: &World| {
        let retired = by_container(&world.store, base).unwrap().unwrap().spot.inode;
        successor(&world.store, &retired).unwrap().map(|status| status.spot.inode.container)
    };
    for length in [length + 1, length + 2] {
        let (container, _) = seal_append(&mut world, length);
        world.run(Op::CloseStream(CloseStream { container, fingerprint: etag("longer"), length })).outcome.unwrap();
        assert_eq!(run(&mut world, NativeOp::Commit(container, Completion::default())), "ok");
        assert_eq!((world.status("/f").spot.inode.origin(), world.file("/f").block_bytes), (base, block_bytes));
        assert_eq!(successor_of_base(&world), Some(container));
    }
    let (last, rewrite) = (world.container("/f"), begin(&mut world, "/f", Condition::Any));
    run(&mut world, NativeOp::Seal(rewrite, seven_bytes()));
    upload(&mut world, rewrite);
    run(&mut world, NativeOp::Commit(rewrite, seven_bytes()));
    assert_eq!((world.status("/f").spot.inode.origin(), successor_of_base(&world)), (rewrite, Some(last)));
}

#[test]
fn commits_are_remembered_from_the_level_of_sessions_and_cannot_be_forged() {
    for (mut world, has_appends) in [(World::native(""), false), (with_appends(""), true)] {
        let (committed, aborted) = (begin(&mut world, "/f", Condition::Any), begin(&mut world, "/g", Condition::Any));
        run(&mut world, NativeOp::Commit(committed, seven_bytes()));
        run(&mut world, NativeOp::Abort(aborted));
        assert_eq!((is_remembered(&world, committed), is_remembered(&world, aborted)), (has_appends, false));
        let forged = world.run_as(user("bob"), Some(commit_operation(aborted)), Op::Native(NativeOp::Abort(aborted)));
        assert_eq!(forged.outcome.is_err(), has_appends);
    }
}

#[test]
fn an_unreported_upload_counts_as_committed_only_if_a_new_object_has_its_length() {
    for (is_new, length, expected) in [(true, 100, true), (true, 101, false), (false, 100, false)] {
        let mut world = with_appends("/f!");
        let fingerprint = if is_new { etag("new") } else { world.file("/f").fingerprint };
        let (draft, _) = seal_append(&mut world, 100);
        let (name, modified, owner, group, mode) = (types::Name::new("f").unwrap(), None, None, None, None);
        let found = UfsEntry { name, directory: false, length, modified, fingerprint, owner, group, mode };
        let settle = NativeOp::SettleInDoubt(world.intent().id, found);
        assert_eq!(run(&mut world, settle), "ok");
        assert_eq!(is_remembered(&world, draft), expected);
        assert_ne!(world.container("/f"), draft, "the draft's blocks are never served for that object");
    }
}

#[test]
fn an_unreported_append_that_counts_as_committed_replaces_its_cache_only_base() {
    let mut world = with_appends("");
    for command in ["create /f MUST_CACHE", "complete /f 10"] {
        world.run_ok(command);
    }
    let (draft, _) = seal_append(&mut world, 100);
    let (name, modified, owner, group, mode) = (types::Name::new("f").unwrap(), None, None, None, None);
    let found =
        UfsEntry { name, directory: false, length: 100, modified, fingerprint: etag("new"), owner, group, mode };
    let settle = NativeOp::SettleInDoubt(world.intent().id, found);
    assert_eq!(run(&mut world, settle), "ok");
    assert!(is_remembered(&world, draft));
    assert_eq!((world.file("/f").length, world.file("/f").fingerprint), (100, etag("new")));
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

/// Commits a generation of `/f` that is conditional on the current one. Returns the origin of its chain of patches.
fn commit_next(world: &mut World, kind: fn(BeginGeneration) -> NativeOp, length: u64) -> Option<ContainerId> {
    let file =
        CreateFile { path: path("/f"), block_bytes: 1 << 20, recursive: false, mode: Mode::new(0), write_type: None };
    let op = BeginGeneration { file, condition: Condition::Generation(world.container("/f")), headers: None };
    let Ok(Done::Inode(draft)) = world.run(Op::Native(kind(op))).outcome else { panic!("refused") };
    let container = by_inode(&world.store, draft).unwrap().unwrap().spot.inode.container;
    assert_eq!(run(world, NativeOp::Seal(container, Completion { length, ..Completion::default() })), "ok");
    world.run(Op::CloseStream(CloseStream { container, fingerprint: etag("next"), length })).outcome.unwrap();
    assert_eq!(run(world, NativeOp::Commit(container, Completion::default())), "ok");
    world.status("/f").spot.inode.extension().patch_origin
}

#[test]
fn a_chain_of_patches_ends_with_a_rewrite_or_another_length() {
    let mut world = with_appends("/f!");
    let mut length = world.file("/f").length;
    assert_eq!(commit_next(&mut world, NativeOp::BeginAppend, length), None);
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_OPEN_FILES })).outcome.unwrap();
    let ends = [NativeOp::Begin, NativeOp::BeginPatch, NativeOp::BeginAppend];
    for (growth_bytes, end) in (0..).zip(ends) {
        let first = world.container("/f");
        for kind in [NativeOp::BeginPatch, NativeOp::BeginAppend, NativeOp::BeginPatch] {
            assert_eq!(commit_next(&mut world, kind, length), Some(first));
        }
        length += growth_bytes;
        assert_eq!(commit_next(&mut world, end, length), None);
    }
}
