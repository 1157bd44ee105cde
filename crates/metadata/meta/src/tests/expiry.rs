//! Expiry of unused metadata.

use super::loads::load;
use super::world::*;
use crate::*;
use types::{AgeMs, InodeId, UnixMs};

const UNUSED_MS: u64 = 4_000;

/// Returns a world at the highest feature level, in which a tracking period has begun.
fn world_with_tracking(setup: &str) -> World {
    let mut world = World::with(setup);
    world
        .run(Op::RaiseRules(RaiseRules { version: MAX_FEATURE_LEVEL }))
        .outcome
        .expect("the feature level is supported");
    begin_period(&mut world);
    world
}

fn begin_period(world: &mut World) {
    world.run(Op::NoteUse(NoteUse { begins: true, containers: Vec::new() })).outcome.expect("the entry is accepted");
}

/// Advances the age by `ms`, and starts a tracking period every quarter of the expiry time.
fn advance_time(world: &mut World, ms: u64) {
    for _ in 0..ms / (UNUSED_MS / 4) {
        world.age = AgeMs(world.age.0 + UNUSED_MS / 4);
        begin_period(world);
    }
}

fn record_access(world: &mut World, text: &str) {
    let containers = vec![world.container(text)];
    world.run(Op::NoteUse(NoteUse { begins: false, containers })).outcome.expect("the entry is accepted");
}

/// Tries to expire every inode. Returns the number of expired inodes.
fn expire(world: &mut World) -> Result<u32, Reject> {
    let InodeId(end) = world.namespace.counters().next_inode;
    let inodes: Vec<InodeId> = (1..end).map(InodeId).collect();
    let mut expired = 0;
    for chunk in inodes.chunks(1_000) {
        match world.run(Op::Expire(Expire { unused_ms: UNUSED_MS, inodes: chunk.to_vec() })).outcome? {
            Done::Collected { freed, more: false } => expired += freed,
            other => panic!("{other:?}"),
        }
    }
    Ok(expired)
}

#[test]
fn only_reloadable_inodes_expire_and_a_load_restores_them() {
    let mut world = world_with_tracking("/cached /written! /waits~ /open? /own/ /own/cached");
    load(&mut world, "/", &["a", "b", "d/"]);
    load(&mut world, "/d", &["x", "y"]);
    for (command, text) in [("chmod 600", "/b"), ("xattr /d/y", "k=v")] {
        world.run_ok(&format!("{command} {text}"));
    }
    let all = world.tree();
    advance_time(&mut world, 2 * UNUSED_MS);
    assert_eq!(expire(&mut world), Ok(2));
    assert_eq!(world.tree(), "/b! /cached /d/ /d/y! /open? /own/ /own/cached /waits~ /written!");
    assert!(!world.directory("/d").loaded && !world.directory("/").loaded, "the directories must be listed again");
    assert!(world.effects.iter().any(|effect| matches!(effect, Effect::FreeContainer(_))));
    load(&mut world, "/", &["a", "b", "d/"]);
    load(&mut world, "/d", &["x", "y"]);
    assert_eq!(world.tree(), all);
}

#[test]
fn access_or_load_delays_expiry() {
    let mut world = world_with_tracking("");
    load(&mut world, "/", &["a", "b"]);
    assert!(matches!(expire(&mut world), Err(Reject::Stale(_))), "accesses have not been tracked for long enough");
    advance_time(&mut world, UNUSED_MS / 2);
    record_access(&mut world, "/a");
    load(&mut world, "/", &["c"]);
    advance_time(&mut world, UNUSED_MS * 3 / 4);
    assert_eq!(expire(&mut world), Ok(1), "only b is old enough");
    assert_eq!(world.tree(), "/a! /c!");
    advance_time(&mut world, UNUSED_MS);
    assert_eq!(expire(&mut world), Ok(2));
    // The bitmaps of old periods are dropped with the periods.
    advance_time(&mut world, 4 * UNUSED_MS);
    let bitmaps = world.store.scan(Family::State, b"use/", b"use0", 100).expect("the in-memory store does not fail");
    assert_eq!(bitmaps, []);
    assert_eq!(
        tracking_periods(&world.store).expect("the in-memory store does not fail").times.len(),
        TrackingPeriods::MAX_PERIODS
    );
}

#[test]
fn emptied_store_directories_expire_and_local_ones_stay() {
    let mut world = world_with_tracking("/own/");
    load(&mut world, "/", &["d/"]);
    load(&mut world, "/d", &["e/"]);
    load(&mut world, "/d/e", &["x"]);
    advance_time(&mut world, 2 * UNUSED_MS);
    assert_eq!(expire(&mut world), Ok(1), "each pass drops only directories that are already empty");
    assert_eq!(expire(&mut world), Ok(1));
    assert_eq!(expire(&mut world), Ok(1));
    assert_eq!(world.tree(), "/own/");
}

/// An object store has a directory only while it contains objects, so a locally modified directory may no longer exist
/// there.
#[test]
fn modified_directory_stays_and_expiry_does_not_change_mtime() {
    let mut world = world_with_tracking("");
    load(&mut world, "/", &["d/", "e/"]);
    load(&mut world, "/d", &["x"]);
    load(&mut world, "/e", &["y"]);
    world.run_ok("create /d/mine MUST_CACHE");
    world.run_ok("rm /d/mine");
    let modified = |world: &World| ["/", "/d", "/e"].map(|text| world.status(text).spot.inode.modified);
    let before = modified(&world);
    advance_time(&mut world, 2 * UNUSED_MS);
    assert_eq!(expire(&mut world), Ok(2), "both files expire");
    assert_eq!(modified(&world), before, "expiry does not change modification times");
    assert_eq!(expire(&mut world), Ok(1));
    assert_eq!((expire(&mut world), world.tree().as_str()), (Ok(0), "/d/"));
}

/// After the system clock is set back, the masters' wall time stalls until the clock has caught up.
#[test]
fn directory_modified_while_the_clock_stalls_does_not_expire() {
    let mut world = world_with_tracking("");
    world.run(mkdir("/d", false)).outcome.expect("the path is unused");
    let created = world.status("/d").spot.inode.created;
    world.wall = Some(created);
    world.run_ok("create /d/mine MUST_CACHE");
    world.run_ok("rm /d/mine");
    let inode = world.status("/d").spot.inode;
    assert_eq!((inode.created, inode.modified), (created, UnixMs(created.0 + 1)));
    assert!(!is_unchanged_since_load(&inode), "the modification time marks the directory as changed");
}

#[test]
fn inodes_under_an_intent_do_not_expire() {
    let mut world = world_with_tracking("");
    load(&mut world, "/", &["d/"]);
    load(&mut world, "/d", &["x"]);
    advance_time(&mut world, 2 * UNUSED_MS);
    world.run_ok("mv /d /e");
    assert_eq!(expire(&mut world), Ok(0));
    world.finish_oldest();
    assert_eq!(world.tree(), "/e/ /e/x!");
}

#[test]
fn expiry_requires_its_feature_level() {
    let mut world = World::with("/a!");
    for op in [
        Op::NoteUse(NoteUse { begins: true, containers: Vec::new() }),
        Op::Expire(Expire { unused_ms: 1, inodes: vec![InodeId(2)] }),
    ] {
        let refused = world.run(op).outcome.expect_err("the feature level is too low");
        assert!(refused.to_string().contains("is at feature level 1,"), "{refused}");
    }
}

/// The same entries produce the same records on every member, regardless of how they are batched.
#[test]
fn expiry_is_deterministic_across_members() {
    let mut world = world_with_tracking("");
    load(&mut world, "/", &["a", "b", "c", "d/"]);
    advance_time(&mut world, UNUSED_MS);
    record_access(&mut world, "/b");
    advance_time(&mut world, UNUSED_MS);
    expire(&mut world).expect("accesses have been tracked for long enough");
    let mut other = World::unformatted();
    for batch in world.log.chunks(7) {
        let (changes, _) = other.namespace.apply(&other.store, batch).expect("the in-memory store does not fail");
        other.store.apply(&changes);
    }
    assert_eq!(other.store, world.store);
    assert_eq!(world.tree(), "/b!");
}

#[test]
fn a_locked_inode_does_not_expire() {
    let mut world = world_with_tracking("");
    load(&mut world, "/", &["a", "b"]);
    let (session, inode) = (SessionId(1), world.inode("/a"));
    let owner = LockOwner { kind: LockKind::Flock, id: 1 };
    let lock = Lock { owner, is_exclusive: false, range: LockRange { first: 0, last: 0 }, pid: 1 };
    for op in [SessionOp::Open { description: String::new(), timeout_ms: 2_000 }, SessionOp::Lock { inode, lock }] {
        world.run(Op::Session(session, op)).outcome.expect("the entry is accepted");
    }
    advance_time(&mut world, 2 * UNUSED_MS);
    assert_eq!((expire(&mut world), world.tree()), (Ok(1), "/a!".to_owned()));
}
