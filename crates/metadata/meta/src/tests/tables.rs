//! Attached databases, and the pins of followed tables.

use super::world::{World, mkdir, outcome_name, path, root_user, user};
use crate::*;

const DIRECTORIES: [&str; 3] = ["/a", "/b", "/c"];

fn run(world: &mut World, caller: Caller, op: TableOp) -> String {
    outcome_name(&world.run_as(caller, None, Op::Table(Box::new(op))).outcome)
}

fn name(table: &str) -> TableName {
    TableName { database: Some("db".to_owned()), table: table.to_owned() }
}

fn follow(table: &str) -> TableOp {
    let query = TableQuery { name: name(table), ..TableQuery::default() };
    TableOp::Follow(FollowSpec { query, pin: true, ..FollowSpec::default() })
}

fn attached() -> World {
    let mut world = World::native("");
    world.run(Op::RaiseRules(RaiseRules { version: MAX_FEATURE_LEVEL })).outcome.unwrap();
    for directory in DIRECTORIES {
        world.run_as(root_user(), None, mkdir(directory, false)).outcome.unwrap();
    }
    let attach = TableOp::Attach { name: "db".to_owned(), attachment: Attachment::default() };
    assert_eq!(run(&mut world, user("ann"), attach.clone()), "NotSuperuser");
    assert_eq!(run(&mut world, root_user(), attach), "ok");
    world
}

fn set_pins(world: &mut World, caller: Caller, rule: u64, paths: &[&str]) -> String {
    let inodes = paths.iter().map(|text| world.inode(text)).collect();
    run(world, caller, TableOp::SetPins { rule: FollowId(rule), inodes })
}

fn pinned(world: &World) -> Vec<&'static str> {
    let inodes = pins(&world.store).unwrap().inodes;
    DIRECTORIES.into_iter().filter(|text| inodes.contains(&world.inode(text))).collect()
}

#[test]
fn a_pin_ends_with_its_last_rule() {
    let world = &mut attached();
    run(world, root_user(), follow("t"));
    run(world, root_user(), follow("u"));
    set_pins(world, root_user(), 1, &["/a", "/b"]);
    set_pins(world, root_user(), 2, &["/b"]);
    set_pins(world, root_user(), 1, &["/c"]);
    assert_eq!(pinned(world), ["/b", "/c"]);
    run(world, root_user(), TableOp::Unfollow(name("t")));
    assert_eq!(set_pins(world, root_user(), 1, &["/a"]), "Stale");
    assert_eq!(pinned(world), ["/b"]);
}

#[test]
fn a_rule_never_removes_the_pin_of_a_user() {
    let world = &mut attached();
    let pin = |text| Op::Pin(Pin { path: path(text), pinned: true });
    run(world, root_user(), follow("t"));
    world.run_as(root_user(), None, pin("/a")).outcome.unwrap();
    assert_eq!(set_pins(world, root_user(), 1, &DIRECTORIES), "ok");
    world.run_as(root_user(), None, pin("/b")).outcome.unwrap();
    run(world, root_user(), TableOp::Detach("db".to_owned()));
    assert_eq!(pinned(world), ["/a", "/b"]);
}

#[test]
fn a_rule_has_only_the_rights_of_its_owner() {
    let world = &mut attached();
    run(world, user("ann"), follow("t"));
    assert_eq!(set_pins(world, user("ann"), 1, &["/a"]), "Denied");
    assert_eq!(run(world, user("bob"), TableOp::Unfollow(name("t"))), "Refused");
    assert_eq!(run(world, root_user(), TableOp::Unfollow(name("t"))), "ok");
}
