//! Inherited and remembered rights.

use super::loads::{load, ufs_entry};
use super::world::*;
use crate::*;
use proptest::prelude::*;
use std::collections::BTreeMap;
use types::{AgeMs, InodeId, Mode, UnixMs};

fn raise(world: &mut World, version: u32) {
    world.run(Op::RaiseRules(RaiseRules { version })).outcome.expect("the feature level is supported");
}

/// Returns a world that has loaded these paths. A directory ends in `/`.
fn loaded(paths: &[&str]) -> World {
    let mut world = World::with("");
    raise(&mut world, LEVEL_TEAMS);
    for text in paths {
        reload(&mut world, text);
    }
    world
}

/// Loads a path with its ancestors, and returns its rights.
fn reload(world: &mut World, text: &str) -> Access {
    let key = text[1..].to_owned();
    let chain = key.split_inclusive('/').map(ufs_entry).collect();
    let target = text.trim_end_matches('/');
    let op = LoadPath { path: path(target), mount: ROOT_MOUNT, key, chain, seen: world.namespace.applied() };
    world.run(Op::LoadPath(op)).outcome.expect("nothing changed during the lookup");
    world.status(target).spot.inode.access()
}

fn shown(world: &mut World, text: &str) -> String {
    let access = reload(world, text);
    format!("{} {:o}", access.owner, access.mode.bits())
}

/// Rechecks a path and finds that the store lacks it.
fn vanish(world: &mut World, text: &str) {
    let entry = world.status(text).spot;
    let op = Sync { inode: entry.inode.id, key: entry.key.to_string(), found: None, seen: world.namespace.applied() };
    world.run(Op::Sync(op)).outcome.expect("nothing changed during the lookup");
    assert!(world.find(text).is_err());
}

fn run_all(world: &mut World, commands: &[&str]) {
    for command in commands {
        world.run_ok(command);
        while world.namespace.intents().next().is_some() {
            world.finish_oldest();
        }
    }
}

fn submit(world: &mut World, op: RightsOp) {
    world.run(op.into()).outcome.expect("the entry is accepted");
}

fn usage(world: &World) -> RightsUsage {
    rights_usage(&world.store).unwrap()
}

/// Lets every inode become idle, and proposes one for expiry.
fn expire(world: &mut World, inode: InodeId) {
    for _ in 0..2 {
        world.run(Op::NoteUse(NoteUse { begins: true, containers: Vec::new() })).outcome.unwrap();
        world.age = AgeMs(world.age.0 + 100);
    }
    world.run(Op::Expire(Expire { unused_ms: 50, inodes: vec![inode] })).outcome.unwrap();
}

#[test]
fn entries_of_an_earlier_level_keep_their_owner_and_new_ones_inherit() {
    let mut world = World::with("");
    raise(&mut world, LEVEL_TEAMS - 1);
    reload(&mut world, "/d/");
    world.run_ok("chown alice /d");
    assert_eq!(shown(&mut world, "/d/old"), "root 644");
    raise(&mut world, LEVEL_TEAMS);
    assert_eq!(shown(&mut world, "/d/new"), "alice 644");
    for text in ["/d/old", "/d/new"] {
        let inode = world.inode(text);
        expire(&mut world, inode);
    }
    assert_eq!(world.tree(), "/d/");
    assert_eq!(usage(&world).entries, 1, "inherited rights need no record");
    load(&mut world, "/d", &["new", "old"]);
    assert_eq!(shown(&mut world, "/d/old"), "root 644");
}

#[test]
fn a_private_entry_stays_private_when_it_returns_as_another_kind() {
    let mut world = loaded(&["/f", "/public", "/d/secret"]);
    run_all(&mut world, &["chmod 640 /f", "chown bob /public", "chmod 600 /d/secret"]);
    run_all(&mut world, &["rm -g /f", "rm -g /public", "rm -r -g /d"]);
    assert_eq!(shown(&mut world, "/f/"), "root 750");
    assert_eq!(shown(&mut world, "/public/"), "root 755");
    assert_eq!(shown(&mut world, "/d"), "root 644");
    vanish(&mut world, "/f");
    vanish(&mut world, "/d");
    assert_eq!(shown(&mut world, "/f"), "root 640");
    assert_eq!(shown(&mut world, "/d/secret"), "root 600");
}

#[test]
fn a_recreated_parent_gets_its_rights_back() {
    let mut world = loaded(&["/d/secret"]);
    run_all(&mut world, &["chmod 750 /d", "chmod 600 /d/secret"]);
    vanish(&mut world, "/d");
    world.run_ok("create -p /d/new");
    assert_eq!(shown(&mut world, "/d/"), "root 750");
    assert_eq!(shown(&mut world, "/d/secret"), "root 600");
}

#[test]
fn mkdir_restores_a_private_directory_from_its_level_on() {
    for (level, private) in [(LEVEL_PRIVATE_DIRECTORIES - 1, "root 755"), (LEVEL_PRIVATE_DIRECTORIES, "alice 700")] {
        let mut world = loaded(&["/private/", "/public/"]);
        raise(&mut world, level);
        run_all(&mut world, &["chown alice /private", "chmod 700 /private", "chown alice /public"]);
        run_all(&mut world, &["rm -r -g /private", "rm -r -g /public", "mkdir /private", "mkdir /public"]);
        assert_eq!(shown(&mut world, "/private/"), private);
        assert_eq!(shown(&mut world, "/public/"), "root 755");
    }
}

#[test]
fn a_dropped_private_name_is_created_only_after_a_lookup() {
    let mut world = loaded(&["/f"]);
    run_all(&mut world, &["chmod 777 /", "chmod 600 /f", "bob: mkdir /own", "bob: rm -g /f"]);
    let resolved = resolve(&world.store, &root_user(), &path("/f")).unwrap().unwrap();
    let lookup = pending_lookup(&world.store, &resolved).unwrap().expect("the object may exist");
    let earlier = PendingLookup { since: UnixMs(lookup.since.0 - 1), ..lookup.clone() };
    submit(&mut world, RightsOp::ConfirmAbsent(earlier));
    for command in ["bob: mkdir /f", "bob: create /f", "bob: create -p /f/below", "bob: mv /own /f"] {
        assert_eq!(outcome_name(&world.command(command)), "Busy", "{command}");
    }
    submit(&mut world, RightsOp::ConfirmAbsent(lookup));
    assert_eq!(usage(&world).entries, 1, "the object may still return");
    world.run_ok("bob: mkdir /f");
}

#[test]
fn a_recursive_change_skips_the_records_of_other_users() {
    let mut world = loaded(&["/d/f"]);
    run_all(&mut world, &["chown bob /d", "chmod 600 /d/f", "rm -g /d/f", "bob: chmod -R 777 /d"]);
    assert_eq!(shown(&mut world, "/d/f"), "root 600");
}

#[test]
fn forgotten_entries_decide_deletes() {
    let mut world = loaded(&["/sticky/f", "/closed/f"]);
    run_all(&mut world, &["chmod 777 /", "chmod 1777 /sticky", "chown alice /sticky/f"]);
    run_all(&mut world, &["rm -r -g /sticky", "rm -g /closed/f"]);
    assert_eq!(outcome_name(&world.command("bob: rm -r /closed")), "Denied");
    let resolved = resolve(&world.store, &root_user(), &path("/sticky/f")).unwrap().unwrap();
    assert!(resolved.may_remove_object(&world.store, &user("alice"), false).unwrap());
    assert!(!resolved.may_remove_object(&world.store, &user("bob"), false).unwrap());
    let deleted = ObjectChange::Deleted { path: path("/sticky/f"), generation: None };
    world.run(Op::Native(NativeOp::ChangeObjects(vec![deleted]))).outcome.unwrap();
    assert_eq!(shown(&mut world, "/sticky/f"), "root 644");
}

#[test]
fn the_source_that_a_rename_leaves_behind_stays_private() {
    let mut world = loaded(&["/f"]);
    for command in ["chmod 600 /f", "mv /f /g", "done", "done", "refused"] {
        world.run_ok(command);
    }
    assert_eq!(world.tree(), "/g!");
    assert_eq!(shown(&mut world, "/f"), "root 600");
}

#[test]
fn only_private_entries_at_the_limit_make_their_directory_owner_only() {
    for is_enforced in [true, false] {
        let mut world = loaded(&[]);
        submit(&mut world, RightsOp::SetLimit(RightsLimit { entries: 4, is_enforced }));
        let forget = |world: &mut World, change: &str, text: &str| {
            reload(world, text);
            run_all(world, &[&format!("{change} {text}"), &format!("rm -g {text}")]);
        };
        (0..10).for_each(|number| forget(&mut world, "chown bob", &format!("/d/ordinary{number}")));
        (0..2).for_each(|number| forget(&mut world, "chmod 640", &format!("/d/private{number}")));
        assert_eq!(usage(&world).entries, 4);
        assert_eq!(usage(&world).owner_only_tables, 0);

        forget(&mut world, "chmod 640", "/d/lost");
        world.run_ok("rm -r -g /d");
        assert_eq!(shown(&mut world, "/d/lost"), if is_enforced { "root 600" } else { "root 644" });
        assert_eq!(shown(&mut world, "/d/private1"), "root 640");
        assert_eq!(shown(&mut world, "/elsewhere"), "root 644");
        world.run_ok("chmod -R 750 /d");
        assert_eq!(shown(&mut world, "/d/new"), "root 644");
    }
}

#[test]
fn an_outdated_review_ends_no_rights() {
    let mut world = loaded(&["/d/f"]);
    run_all(&mut world, &["chmod 600 /d/f", "rm -g /d/f"]);
    let table = world.status("/d").spot.inode.rights_table();
    let review = |world: &World, is_absent| {
        let (name, rights) = remembered(&world.store, table, None, 1).unwrap().remove(0);
        let key = table_place(&world.store, table).unwrap().unwrap().key;
        RightsOp::Review { table, key, reviews: vec![Review { name, since: rights.since, is_absent }] }
    };
    let before_rename = review(&world, true);
    run_all(&mut world, &["mv /d /e"]);
    for op in [before_rename, review(&world, false), review(&world, true)] {
        submit(&mut world, op);
        assert_eq!(usage(&world).entries, 1);
    }
    let current = review(&world, true);
    submit(&mut world, current);
    assert_eq!(usage(&world).entries, 0);
}

#[test]
fn an_audit_reports_rights_without_a_table() {
    let mut world = loaded(&["/f"]);
    run_all(&mut world, &["chmod 600 /f", "rm -g /f"]);
    let key = crate::rights::table::header_key(TableId(ROOT.0));
    let changes = vec![Change { family: Family::State, key: Key::new(&key), value: None }];
    world.store.apply(&Changes { applied: world.namespace.applied(), changes });
    let violations = world.namespace.check_invariants(&world.store).unwrap();
    assert!(violations.concat().contains("whose table is missing"), "{violations:?}");
}

/// The objects of the model's bucket, below its top directory.
const TREE: &[&str] = &["/", "/f", "/d/", "/d/f", "/d/g", "/d/e/", "/d/e/f"];

#[derive(Clone, Copy, Debug)]
enum Action {
    Chmod(u16),
    Chown(&'static str),
    Forget,
    Vanish,
    Expire,
    DeleteAndPut,
    RenameTop,
    Collect,
}

const ACTIONS: &[Action] = &[
    Action::Chmod(0o600),
    Action::Chmod(0o755),
    Action::Chown("alice"),
    Action::Chown("root"),
    Action::Forget,
    Action::Vanish,
    Action::Expire,
    Action::DeleteAndPut,
    Action::RenameTop,
    Action::Collect,
];

proptest! {
    /// The model never forgets anything.
    #[test]
    fn forgetting_changes_no_rights(
        steps in prop::collection::vec((prop::sample::select(ACTIONS), prop::sample::select(TREE)), 1..30),
    ) {
        let mut world = loaded(&[]);
        let mut top = "/t".to_owned();
        let mut model: BTreeMap<&str, Access> =
            TREE.iter().map(|entry| (*entry, reload(&mut world, &format!("{top}{entry}")))).collect();
        for (action, entry) in steps {
            let text = format!("{top}{entry}");
            prop_assert_eq!(&reload(&mut world, &text), &model[entry], "{}", entry);
            let target = text.trim_end_matches('/');
            let subtree = TREE.iter().copied().filter(|below| below.starts_with(entry));
            match action {
                Action::Chmod(bits) => {
                    world.run_ok(&format!("chmod {bits:o} {target}"));
                    model.get_mut(entry).unwrap().mode = Mode::new(bits);
                }
                Action::Chown(owner) => {
                    let op = SetAttribute { owner: Some(owner.to_owned()), recursive: true, ..attributes(target) };
                    world.run(Op::SetAttribute(op)).outcome.unwrap();
                    subtree.for_each(|below| model.get_mut(below).unwrap().owner = owner.into());
                }
                Action::Forget => world.run_ok(&format!("rm -r -g {target}")),
                Action::Vanish => vanish(&mut world, target),
                Action::Expire => {
                    let inode = world.inode(target);
                    expire(&mut world, inode);
                }
                Action::DeleteAndPut => {
                    let parent = world.status(path(target).parent().unwrap().as_str()).spot.inode.access();
                    run_all(&mut world, &[&format!("rm -r {target}")]);
                    model.extend(subtree.map(|below| (below, parent.of_loaded_child(below.ends_with('/')))));
                }
                Action::RenameTop => {
                    run_all(&mut world, &[&format!("mv {top} {top}t")]);
                    top.push('t');
                }
                Action::Collect => world.run_ok("collect"),
            }
        }
        for (entry, expected) in &model {
            prop_assert_eq!(&reload(&mut world, &format!("{top}{entry}")), expected, "{}", entry);
        }
        for (table, _) in rights_tables(&world.store, None, 1_000).unwrap() {
            prop_assert!(is_abandoned_table(&world.store, table).unwrap());
            submit(&mut world, RightsOp::Clear(table));
        }
        prop_assert_eq!(usage(&world), RightsUsage::default());
    }
}
