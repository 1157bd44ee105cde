//! Active sync and TTL entries that race with clients.

use super::world::*;
use crate::*;
use types::{LogIndex, UnixMs};

/// Applies one observation per word of `paths`. Paths that end in `/` are directories, and those that begin with `-`
/// are absent.
pub fn observe(world: &mut World, seen: LogIndex, paths: &str) {
    let observation = |text: &str| {
        let path = path(text.trim_start_matches('-'));
        let (name, directory, fingerprint) = (name(path.file_name()), text.ends_with('/'), etag("outside"));
        let found =
            UfsEntry { name, directory, length: 7, modified: None, fingerprint, owner: None, group: None, mode: None };
        Observation { path, found: (!text.starts_with('-')).then_some(found), seen }
    };
    let op = ActiveSyncOp::Apply { mount: ROOT_MOUNT, observations: paths.split(' ').map(observation).collect() };
    world.run(Op::ActiveSync(op)).outcome.expect("observations are skipped, not rejected");
}

fn set_ttl(world: &mut World, text: &str, lifetime_ms: u64, action: TtlAction) {
    let op = TtlOp::Set { path: path(text), ttl: Some(Ttl { lifetime_ms, action }) };
    world.run(Op::Ttl(op)).outcome.expect("a superuser is allowed");
}

fn expire(world: &mut World, text: &str) -> String {
    let container = world.container(text);
    outcome_name(&world.run(Op::Ttl(TtlOp::Remove { container })).outcome)
}

#[test]
fn one_entry_adds_replaces_and_removes_files() {
    let mut world = World::with("/d/changed! /d/gone!");
    let (seen, old) = (world.namespace.applied(), world.container("/d/changed"));
    observe(&mut world, seen, "/d/changed /d/new/ /d/new/a /d/new/b -/d/gone");
    assert_ne!(world.container("/d/changed"), old);
    assert_eq!(world.directory("/d/new").children, 2);
    assert!(world.find("/d/gone").is_err());
}

#[test]
fn sync_skips_unpersisted_files_and_their_directories() {
    let mut world = World::with("/d/stored! /d/cached /d/open?? /d/queued~");
    let (seen, before) = (world.namespace.applied(), world.tree());
    observe(&mut world, seen, "/d/cached /d/open /d/queued -/d/cached -/d/open -/d/queued -/d");
    assert_eq!(world.tree(), before);
}

#[test]
fn an_emptied_directory_keeps_its_pin_ttl_or_restrictive_mode() {
    let mut world = World::with("/plain/f! /pinned/f! /ttl/f! /private/f!");
    world.run(Op::Pin(Pin { path: path("/pinned"), pinned: true }));
    set_ttl(&mut world, "/ttl", 10, TtlAction::Free);
    world.run_ok("chmod 700 /private");
    for directory in ["/plain", "/pinned", "/ttl", "/private"] {
        for absent in [format!("-{directory}/f"), format!("-{directory}")] {
            let seen = world.namespace.applied();
            observe(&mut world, seen, &absent);
        }
        assert_eq!(world.find(directory).is_ok(), directory != "/plain", "{directory}");
    }
}

#[test]
fn old_listing_does_not_restore_a_deleted_file() {
    for commands in [&["rm /d/e/f"][..], &["rm /d/e/f", "done"], &["rm -r /d", "done", "mkdir -p /d/e"]] {
        let mut world = World::with("/d/e/f!");
        let seen = world.namespace.applied();
        commands.iter().for_each(|command| world.run_ok(command));
        observe(&mut world, seen, "/d/ /d/e/ /d/e/f");
        assert!(world.find("/d/e/f").is_err(), "{commands:?}");
    }
}

#[test]
fn an_old_listing_does_not_remove_a_file_completed_since() {
    let mut world = World::with("/f??");
    let seen = world.namespace.applied();
    world.close_stream("/f", 10).expect("the file is being written");
    world.run_ok("complete /f 10");
    observe(&mut world, seen, "-/f");
    assert!(world.find("/f").is_ok());
}

#[test]
fn expiry_follows_the_nearest_rule_at_the_time_of_the_entry() {
    let mut world = World::with("/d/stored! /d/cached /d/open? /d/young! /d/freed! /d/pinned! /d/private!");
    world.run_ok("chmod 600 /d/private");
    assert_eq!(expire(&mut world, "/d/stored"), "Stale");
    set_ttl(&mut world, "/d", 10, TtlAction::DeleteOnlyGoosefs);
    set_ttl(&mut world, "/d/young", u64::MAX, TtlAction::Delete);
    set_ttl(&mut world, "/d/freed", 10, TtlAction::Free);
    world.run(Op::Pin(Pin { path: path("/d/pinned"), pinned: true }));
    world.wall = Some(UnixMs(1_000_000));
    for kept in ["/d", "/d/cached", "/d/open", "/d/young", "/d/freed", "/d/pinned", "/d/private"] {
        assert_eq!(expire(&mut world, kept), "Stale", "{kept}");
    }
    assert_eq!(expire(&mut world, "/d/stored"), "ok");
    assert_eq!(world.namespace.intents().count(), 0, "the store is not touched");
}

#[test]
fn only_the_rules_of_removed_inodes_are_dropped() {
    let mut world = World::with("/a /b");
    let inodes = vec![world.inode("/a"), world.inode("/b")];
    set_ttl(&mut world, "/a", 1, TtlAction::Free);
    set_ttl(&mut world, "/b", 1, TtlAction::Free);
    world.run_ok("rm /a");
    world.run_ok("mv /b /c");
    world.run(Op::Ttl(TtlOp::Forget { inodes }));
    let rules = ttl_rules(&world.store, ROOT, 10).expect("the store is readable");
    assert_eq!(Vec::from_iter(rules.iter().map(|(inode, _)| *inode)), [world.inode("/c")]);
}
