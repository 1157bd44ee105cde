//! ACLs and set-id bits: checks, inheritance, and the operations that must keep them.

use super::world::*;
use crate::*;
use types::{AclAction, AclChange, AclEntry, Mode, Right, WriteType};

fn with_acls(setup: &str) -> World {
    let mut world = World::with(setup);
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_TEAMS })).outcome.unwrap();
    world
}

fn modify(world: &mut World, spec: &str, text: &str) {
    let change = AclChange::new(AclAction::Modify, AclEntry::parse_list(spec).unwrap());
    world.run(Op::Native(NativeOp::SetAcl(SetAcl { path: path(text), change, recursive: false }))).outcome.unwrap();
}

fn access(world: &World, text: &str) -> Access {
    world.status(text).spot.inode.access()
}

fn group_and_mode(world: &World, text: &str) -> String {
    let access = access(world, text);
    format!("{} {:o}", access.group, access.mode.bits())
}

/// Commits a generation as bob, with the mode 0600.
fn write(world: &mut World, text: &str, creation: Creation) {
    let write_type = Some(WriteType::MustCache);
    let file = CreateFile { path: path(text), block_bytes: 4, recursive: true, mode: Mode::new(0o600), write_type };
    let begin = NativeOp::BeginWith(BeginGeneration { file, condition: Condition::Any, headers: None }, creation);
    let outcome = world.run_as(user("bob"), None, Op::Native(begin)).outcome;
    let Ok(Done::Inode(draft)) = outcome else { panic!("{outcome:?}") };
    let container = by_inode(&world.store, draft).unwrap().unwrap().spot.inode.container;
    world.run_as(user("bob"), None, Op::Native(NativeOp::Commit(container, Completion::default()))).outcome.unwrap();
}

#[test]
fn the_first_matching_class_decides() {
    let bob = Caller { groups: vec!["staff".into(), "hr".into()], ..user("bob") };
    let both = Right::READ.and(Right::WRITE);
    for (spec, right, is_allowed) in [
        ("u:bob:rw", both, true),
        ("u:bob:rw,m::r", Right::WRITE, false),
        ("u:bob:-,g:hr:r", Right::READ, false),
        ("g:staff:-", Right::READ, false),
        ("g:hr:r,g:staff:w", Right::WRITE, true),
        ("g:hr:r,g:staff:w", both, false),
        ("u:ann:-", Right::READ, true),
        // With an empty mask, Linux checks only the mode.
        ("u:bob:-,m::-", Right::READ, true),
    ] {
        let mut world = with_acls("/f");
        modify(&mut world, spec, "/f");
        assert_eq!(access(&world, "/f").allows(&bob, right), is_allowed, "{spec} for {right}");
        assert!(is_allowed || !access(&world, "/f").is_public(right), "{spec}");
    }
}

#[test]
fn a_default_acl_replaces_the_umask() {
    let mut world = with_acls("/d/");
    modify(&mut world, "g:staff:rwx,d:g:staff:rwx,d:o::-", "/d");
    world.run_ok("bob: create -p /d/a/official");
    world.run_ok("bob: ln target /d/link");
    write(&mut world, "/d/b/native", Creation { unmasked_mode: Some(Mode::new(0o666)), takes_directory_group: true });
    write(&mut world, "/d/private", Creation::default());
    let created = ["/d/a", "/d/a/official", "/d/link", "/d/b", "/d/b/native", "/d/private"];
    let expected = ["staff 770", "staff 660", "staff 777", "wheel 770", "wheel 660", "staff 600"];
    assert_eq!(created.map(|text| group_and_mode(&world, text)), expected);
    assert_eq!(access(&world, "/d/b").acl, access(&world, "/d").acl);
    assert!(access(&world, "/d/b/native").allows(&user("ann"), Right::WRITE));
    assert!(access(&world, "/d/link").acl.is_empty());
}

#[test]
fn setgid_is_inherited_only_from_its_feature_level() {
    for (mut world, expected) in
        [(World::native("/d/"), ["staff 755", "staff 644"]), (with_acls("/d/"), ["wheel 2755", "wheel 644"])]
    {
        world.run_ok("chmod 2777 /d");
        world.run_ok("bob: create -p /d/e/f");
        assert_eq!(["/d/e", "/d/e/f"].map(|text| group_and_mode(&world, text)), expected);
    }
}

#[test]
fn set_id_bits_are_cleared_as_on_linux() {
    let mut world = with_acls("/f");
    for (command, expected) in [
        ("chmod 6755 /f", "wheel 6755"),
        ("bob: chown root /f", "wheel 6755"),
        ("chown bob /f", "wheel 755"),
        ("bob: chmod 6755 /f", "wheel 4755"),
        ("bob: chgrp staff /f", "staff 755"),
        ("bob: chmod 2644 /f", "staff 2644"),
        ("chown ann /f", "staff 2644"),
    ] {
        world.run_ok(command);
        assert_eq!(group_and_mode(&world, "/f"), expected, "{command}");
    }
}

#[test]
fn an_acl_survives_an_overwrite_and_a_rename() {
    let mut world = with_acls("/f /d/");
    modify(&mut world, "u:bob:rw", "/f");
    modify(&mut world, "d:u:ann:rw", "/d");
    let before = access(&world, "/f");
    write(&mut world, "/f", Creation::default());
    world.run_ok("mv /f /d/f");
    assert_eq!(access(&world, "/d/f"), before);
}

#[test]
fn a_removed_file_keeps_its_acl_and_those_of_its_ancestors() {
    let mut world = with_acls("/d/f");
    let open = SessionOp::Open { description: "host:/mnt".into(), timeout_ms: 2_000 };
    world.run(Op::Session(SessionId(1), open)).outcome.unwrap();
    modify(&mut world, "u:bob:-", "/d");
    modify(&mut world, "u:ann:-", "/d/f");
    let container = world.container("/d/f");
    let before = access(&world, "/d/f");
    for command in ["rm -r /d", "collect"] {
        world.run_ok(command);
        let inode = placed_generation(&world.store, container).unwrap().unwrap().spot.inode;
        let retention = inode.extension().retention.as_ref().unwrap();
        assert_eq!(["ann", "bob"].map(|name| retention.was_reachable_by(&user(name))), [true, false], "{command}");
        assert_eq!(inode.access(), before, "{command}");
    }
}
