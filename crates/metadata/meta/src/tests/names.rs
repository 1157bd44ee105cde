//! Creating, renaming and removing unpersisted entries.

use super::world::*;
use crate::*;
use types::ContainerId;

#[test]
fn mkdir_creates_parents_only_if_recursive() {
    check("", "mkdir /a", "ok");
    check("", "mkdir /a/b", "NotFound");
    check("", "mkdir -p /a/b/c", "ok");
    check("/a/", "mkdir /a", "ok");
    check("/a", "mkdir /a", "AlreadyExists");
    check("/a", "mkdir -p /a/b", "ParentIsFile");
    check_tree("", &["mkdir -p /a/b/c"], "/a/ /a/b/ /a/b/c/");
}

#[test]
fn mkdir_rejects_an_existing_directory_unless_allowed() {
    let mut world = World::with("/a/");
    let op = CreateDirectory { path: path("/a"), recursive: false, allow_exists: false, mode: types::Mode::new(0o755) };
    assert_eq!(outcome_name(&world.run(Op::CreateDirectory(op)).outcome), "AlreadyExists");
}

#[test]
fn create_never_replaces_and_a_rejection_creates_nothing() {
    check("/f", "create /f", "AlreadyExists");
    check("/a/", "create /a", "AlreadyExists");
    check("/f?", "create /f", "AlreadyExists");
    check("", "create /a/b/f", "NotFound");
    check("/f", "create -p /f/g", "ParentIsFile");
    let mut world = World::with("");
    assert_eq!(world.command("create /a/b/f"), Err(Reject::NotFound(path("/a/b"))));
    assert_eq!(world.tree(), "");
    check_tree("", &["create -p /a/b/f"], "/a/ /a/b/ /a/b/f?");
}

#[test]
fn a_block_size_of_zero_is_invalid() {
    let mut world = World::with("");
    let op = CreateFile {
        path: path("/f"),
        block_bytes: 0,
        recursive: false,
        mode: types::Mode::new(0o644),
        write_type: None,
    };
    assert_eq!(world.run(Op::CreateFile(op)).outcome, Err(Reject::BlockSize(0)));
}

#[test]
fn new_entry_updates_the_mtime_and_count_of_its_parent() {
    let mut world = World::with("/a/");
    let before = world.status("/a").spot.inode;
    world.run_ok("create /a/f");
    let after = world.status("/a").spot.inode;
    assert_eq!(after.directory().map(|directory| directory.children), Some(1));
    assert!(after.modified > before.modified && after.id == before.id);
    assert_eq!(world.status("/a/f").spot.inode.modified, after.modified);
}

#[test]
fn rename_moves_one_edge_and_keeps_the_ids() {
    check_tree("/a/ /a/f /b/", &["mv /a/f /b/g"], "/a/ /b/ /b/g");
    check_tree("/a/b/c/ /a/b/f /d/", &["mv /a/b /d/e"], "/a/ /d/ /d/e/ /d/e/c/ /d/e/f");
    let mut world = World::with("/a/f");
    let (inode, container) = (world.inode("/a/f"), world.container("/a/f"));
    world.run_ok("mv /a /b");
    assert_eq!((world.inode("/b/f"), world.container("/b/f")), (inode, container));
    assert_eq!(
        by_container(&world.store, container).expect("the in-memory store does not fail").map(|s| s.spot.path),
        Some(path("/b/f"))
    );
}

#[test]
fn rename_never_replaces() {
    check("/a /b", "mv /a /b", "AlreadyExists");
    check("/a /b/", "mv /a /b", "AlreadyExists");
    check("/a/ /b/", "mv /a /b", "AlreadyExists");
    check("/a", "mv /a /a", "AlreadyExists");
    check("", "mv /a /b", "NotFound");
    check("/a", "mv /a /c/b", "NotFound");
    check("/a /c", "mv /a /c/b", "ParentIsFile");
}

#[test]
fn a_directory_does_not_move_into_itself() {
    check("/a/b/", "mv /a /a/b/c", "IntoItself");
    check("/a/", "mv /a /a/b", "IntoItself");
    check("/a/ /ab/", "mv /a /ab/a", "ok");
    check("", "mv / /a", "MountRoot");
}

#[test]
fn remove_deletes_files_and_empty_directories() {
    check_tree("/a/ /f", &["rm /a", "rm /f"], "");
    check("/a/f", "rm /a", "NotEmpty");
    check("", "rm /a", "NotFound");
    check("", "rm -r /", "MountRoot");
    check_tree("/f?", &["rm /f"], "");
    check_tree("/f??", &["rm /f"], "");
}

#[test]
fn recursive_remove_detaches_immediately_and_collects_in_steps() {
    let mut world = World::with("/a/1 /a/2 /a/3 /a/d/4 /a/e/");
    let containers: Vec<_> = ["/a/1", "/a/2", "/a/3", "/a/d/4"].iter().map(|text| world.container(text)).collect();
    let top = world.inode("/a");
    world.run_ok("rm -r /a");
    assert_eq!(world.tree(), "");
    assert_eq!(world.effects, [Effect::Collect(top)]);
    assert_eq!(
        by_container(&world.store, containers[3]).expect("the in-memory store does not fail"),
        None,
        "the file is detached with its ancestor"
    );
    world.run_ok("mkdir /a");
    let mut freed = 0;
    while !detached(&world.store, None, 10).expect("the in-memory store does not fail").is_empty() {
        match world.command("collect") {
            Ok(Done::Collected { freed: count, .. }) => freed += count,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(freed, 6);
    let freed_containers: Vec<_> =
        world.effects.iter().filter_map(|e| if let Effect::FreeContainer(c) = e { Some(*c) } else { None }).collect();
    assert_eq!(freed_containers, containers);
    assert_eq!(world.store.count(Family::Edges), 2);
    assert_eq!(
        outcome_name(&world.command("collect")),
        "Collected { freed: 0, more: false }",
        "a repeated collect does nothing"
    );
}

#[test]
fn containers_are_never_reused() {
    let mut world = World::with("/f");
    let first = world.container("/f");
    world.run_ok("rm /f");
    assert_eq!(world.effects, [Effect::FreeContainer(first)]);
    world.run_ok("create /f");
    assert!(world.container("/f") > first);
}

#[test]
fn rejected_entry_consumes_its_ids() {
    let mut world = World::with("/f");
    let before = world.namespace.counters().clone();
    assert_eq!(outcome_name(&world.command("create /f")), "AlreadyExists");
    let after = world.namespace.counters();
    assert!(after.next_inode > before.next_inode && after.next_container > before.next_container);
    assert!(after.applied > before.applied && after.wall > before.wall && after.age > before.age);
}

#[test]
fn times_never_run_backwards() {
    let mut world = World::with("/f");
    let newest = world.namespace.counters().wall;
    let (log_index, mut entry) = world.log.last().cloned().expect("the log is not empty");
    entry.wall = types::UnixMs(5);
    entry.age = types::AgeMs(0);
    entry.op = mkdir("/late", false);
    entry.ids.inode = world.namespace.counters().next_inode;
    entry.ids.container = world.namespace.counters().next_container;
    world.apply(types::LogIndex(log_index.0 + 1), entry).outcome.expect("the entry is accepted");
    assert_eq!(world.status("/late").spot.inode.created, newest);
}

#[test]
fn format_is_required_first_and_runs_once() {
    let mut world = World::unformatted();
    assert_eq!(outcome_name(&world.command("mkdir /a")), "Refused");
    assert_eq!(outcome_name(&world.run(format()).outcome), "ok");
    assert_eq!(outcome_name(&world.run(format()).outcome), "Refused");
    assert_eq!(world.namespace.cluster(), Some(types::ClusterId(7)));
}

#[test]
fn feature_level_cannot_be_lowered_or_exceed_the_maximum() {
    let mut world = World::with("");
    assert_eq!(
        world.namespace.counters().rules,
        FIRST_FEATURE_LEVEL,
        "every release starts a journal at the first level"
    );
    let raise = |version| Op::RaiseRules(RaiseRules { version });
    assert_eq!(outcome_name(&world.run(raise(MAX_FEATURE_LEVEL)).outcome), "ok");
    assert_eq!(outcome_name(&world.run(raise(FIRST_FEATURE_LEVEL)).outcome), "Stale");
    let newer = world.entry(root_user(), None, raise(MAX_FEATURE_LEVEL + 1));
    let error = world.namespace.apply(&world.store, &[newer]).expect_err("an unsupported level is a fatal error");
    assert!(error.what.contains(&format!("feature level {}", MAX_FEATURE_LEVEL + 1)), "{error}");
}

#[test]
fn new_incarnation_skips_containers_and_begins_once() {
    let mut world = World::with("");
    let before = world.namespace.counters().clone();
    let begin = Op::BeginIncarnation(BeginIncarnation { after: before.incarnation });
    assert_eq!(outcome_name(&world.run(begin.clone()).outcome), "ok");
    let after = world.namespace.counters();
    assert_eq!(after.incarnation.0, before.incarnation.0 + 1);
    assert!(after.next_container.0 >= before.next_container.0 + (1 << 32));
    let (next, skipped) =
        (after.next_container.0, skipped_containers(&world.store).expect("the in-memory store does not fail"));
    let is_skipped = |container| skipped.contains(ContainerId(container));
    assert!(is_skipped(next - (1 << 32)) && is_skipped(next - 1));
    assert!(!is_skipped(next) && !is_skipped(before.next_container.0 - 1));
    assert_eq!(outcome_name(&world.run(begin).outcome), "Stale");
}

#[test]
fn directory_is_flat_until_it_first_has_a_subdirectory() {
    let mut world = World::with("/before/");
    world
        .run(Op::RaiseRules(RaiseRules { version: MAX_FEATURE_LEVEL }))
        .outcome
        .expect("the feature level is supported");
    world.run_ok("mkdir -p /a/b");
    world.run_ok("create /a/b/f");
    let is_flat = |world: &World| ["/before", "/a", "/a/b"].map(|at| world.directory(at).flat);
    assert_eq!(is_flat(&world), [false, false, true]);
    world.run_ok("mkdir /c");
    world.run_ok("mv /c /a/b/c");
    assert_eq!(is_flat(&world), [false; 3]);
    world.run_ok("rm /a/b/c");
    assert_eq!(is_flat(&world), [false; 3], "the directory once had a subdirectory");
}

#[test]
fn each_leadership_records_the_first_container_that_it_issues() {
    let mut world = World::with("/a/");
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_LEADERSHIPS })).outcome.unwrap();
    let mut expected = vec![types::history::Leadership::INITIAL];
    // The ids are random, so their order says nothing.
    for id in [9, 3] {
        world.run(Op::BeginLeadership(BeginLeadership { id })).outcome.unwrap();
        // The test world reserves ids for every entry, and this one issues none of them.
        expected.push(types::history::Leadership { id, first: world.namespace.counters().next_container });
        assert_eq!(world.namespace.leaderships().last().map(|newest| newest.id), Some(id));
    }
    assert_eq!(leaderships(&world.store).unwrap(), expected);
    assert_eq!(Namespace::open(&world.store).unwrap().leaderships(), world.namespace.leaderships());
}
