//! Permission checks.

use super::world::*;
use crate::*;

/// `/` belongs to root with mode 0755, `/home` belongs to bob, and `/tmp` is sticky and world-writable.
const HOMES: &str = "/home/ /tmp/ /root/f";

fn world() -> World {
    let mut world = World::with(HOMES);
    for command in ["chown bob /home", "chmod 1777 /tmp", "bob: create /tmp/bobs", "bob: create /home/f"] {
        world.run_ok(command);
    }
    world
}

#[track_caller]
fn check_outcome(command: &str, outcome: &str) {
    assert_eq!(outcome_name(&world().command(command)), outcome, "{command}");
}

#[test]
fn create_and_remove_need_write_permission_on_the_directory() {
    check_outcome("bob: mkdir /x", "Denied");
    check_outcome("bob: create /home/g", "ok");
    check_outcome("eve: create /home/g", "Denied");
    check_outcome("eve: rm /home/f", "Denied");
    check_outcome("bob: rm /home/f", "ok");
    check_outcome("bob: mv /home/f /tmp/f", "ok");
    check_outcome("bob: mv /home/f /root/f2", "Denied");
    check_outcome("bob: mv /root/f /tmp/f", "Denied");
}

#[test]
fn sticky_directory_protects_entries_from_other_users() {
    check_outcome("eve: rm /tmp/bobs", "Sticky");
    check_outcome("eve: mv /tmp/bobs /tmp/mine", "Sticky");
    check_outcome("bob: rm /tmp/bobs", "ok");
    check_outcome("rm /tmp/bobs", "ok");
}

#[test]
fn chmod_needs_the_owner_and_chown_needs_a_superuser() {
    check_outcome("bob: chmod 600 /home/f", "ok");
    check_outcome("eve: chmod 600 /home/f", "NotOwner");
    check_outcome("bob: chown eve /home/f", "NotSuperuser");
    check_outcome("bob: chgrp staff /home", "ok");
    check_outcome("bob: chgrp audio /home", "NotMember");
    check_outcome("chgrp audio /home", "ok");
    check_outcome("eve: chgrp staff /home", "NotOwner");
}

#[test]
fn traversal_needs_execute_and_listing_needs_read() {
    let mut world = world();
    world.run_ok("chmod 700 /home");
    let stat = |world: &World, name: &str, text: &str| {
        let outcome = status(&world.store, &user(name), &path(text)).expect("the in-memory store does not fail");
        outcome_name(&outcome.map(|_| Done::Nothing))
    };
    assert_eq!(stat(&world, "bob", "/home/f"), "ok");
    assert_eq!(stat(&world, "eve", "/home/f"), "Denied");
    assert_eq!(stat(&world, "eve", "/home/none"), "Denied", "the error does not reveal whether the path exists");
    assert_eq!(stat(&world, "eve", "/home"), "ok");
    world.run_ok("chmod 711 /home");
    assert_eq!(stat(&world, "eve", "/home/f"), "ok");
    let listed = list(&world.store, &user("eve"), &path("/home"), None, 10).expect("the in-memory store does not fail");
    assert_eq!(outcome_name(&listed.map(|_| Done::Nothing)), "Denied");
}

#[test]
fn recursive_remove_needs_write_permission_on_the_emptied_directory() {
    let mut world = world();
    world.run_ok("bob: mkdir /home/d");
    world.run_ok("chown eve /home/d");
    world.run_ok("eve: create /home/d/f");
    assert_eq!(outcome_name(&world.command("bob: rm -r /home/d")), "Denied");
    world.run_ok("eve: rm /home/d/f");
    world.run_ok("bob: rm -r /home/d");
}

#[test]
fn owner_can_complete_a_file_regardless_of_its_mode() {
    let mut world = world();
    world.run_ok("chmod 400 /home/f");
    assert_eq!(outcome_name(&world.command("eve: complete /home/f 3")), "Denied");
    world.run_ok("bob: complete /home/f 3");
}

#[test]
fn new_inodes_belong_to_their_creator() {
    let world = world();
    let inode = world.status("/home/f").spot.inode;
    assert_eq!((inode.owner.as_str(), inode.group.as_str()), ("bob", "staff"));
    let mut world = world;
    let caller = Caller { user: "ann".into(), groups: Vec::new(), superuser: true };
    world.run_as(caller, None, create("/tmp/g", false, None)).outcome.expect("a superuser is allowed");
    assert_eq!(
        world.status("/tmp/g").spot.inode.group,
        "wheel",
        "a caller without groups gets the group of the directory"
    );
}

#[test]
fn recursive_change_is_atomic() {
    let mut world = World::with("/a/b/f /a/g");
    world.run_ok("chmod -R 700 /a");
    for text in ["/a", "/a/b", "/a/b/f", "/a/g"] {
        assert_eq!(world.status(text).spot.inode.mode.bits(), 0o700, "{text}");
    }
    world.run_ok("chmod 777 /a");
    world.run_ok("chown bob /a");
    assert_eq!(outcome_name(&world.command("bob: chmod -R 755 /a")), "NotOwner", "bob does not own the descendants");
    assert_eq!(world.status("/a").spot.inode.mode.bits(), 0o777);
}
