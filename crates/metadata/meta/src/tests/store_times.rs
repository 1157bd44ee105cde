//! Modification times that follow the store.

use super::loads::{load, ufs_entry};
use super::world::*;
use crate::extension::Field;
use crate::*;
use types::UnixMs;

const NOW_MS: i64 = 2_000_000_000_000;
const HOUR_MS: i64 = 3_600_000;

fn world_at(level: u32) -> World {
    let mut world = World::with("");
    world.wall = Some(UnixMs(NOW_MS));
    raise(&mut world, level);
    world
}

fn raise(world: &mut World, version: u32) {
    world.run(Op::RaiseRules(RaiseRules { version })).outcome.expect("the level is supported");
}

/// Writes `/f` and sets its time to 5 ms.
fn extract(world: &mut World) {
    world.run_ok("create /f CACHE_THROUGH");
    world.close_stream("/f", 10).expect("the file is being written");
    world.run_ok("complete /f 10");
    let op = NativeOp::SetTimes { path: path("/f"), modified: Some(NewTime::At(UnixMs(5))), accessed: None };
    world.run(Op::Native(op)).outcome.expect("a superuser is allowed");
}

/// Reports the known content of `/f` with the given time. Returns whether that needs a journal entry.
fn observe(world: &mut World, time_ms: i64) -> bool {
    let fingerprint = world.file("/f").fingerprint;
    let found = Some(UfsEntry { modified: Some(UnixMs(time_ms)), fingerprint, ..ufs_entry("f") });
    let observations = vec![Observation { path: path("/f"), found, seen: world.namespace.applied() }];
    let differs = !differences(&world.store, ROOT_MOUNT, &observations).expect("the store is in memory").is_empty();
    world.run(Op::ActiveSync(ActiveSyncOp::Apply { mount: ROOT_MOUNT, observations })).outcome.expect("accepted");
    differs
}

fn modified_ms(world: &World) -> i64 {
    world.status("/f").spot.inode.modified.0
}

#[test]
fn a_rewritten_object_keeps_its_generation_and_can_expire() {
    let mut world = world_at(LEVEL_STORE_TIMES - 1);
    load(&mut world, "/", &["f"]);
    let before = world.status("/f").spot.inode;
    assert!(!observe(&mut world, 3_000));
    assert_eq!(world.status("/f").spot.inode, before);
    raise(&mut world, LEVEL_STORE_TIMES);
    assert!(observe(&mut world, 3_000));
    assert!(!observe(&mut world, 3_999), "a listing adds milliseconds");
    assert!(!observe(&mut world, 77), "a listing can lag");
    let after = world.status("/f").spot.inode;
    assert_eq!(after.modified, UnixMs(3_000));
    assert_eq!((after.container, after.created), (before.container, before.created));
    assert!(is_unchanged_since_load(&after));
}

#[test]
fn a_set_time_survives_clock_skew_but_not_a_rewrite() {
    for skew_ms in [-HOUR_MS, 60_000] {
        let mut world = world_at(LEVEL_STORE_TIMES);
        extract(&mut world);
        assert!(!observe(&mut world, NOW_MS - 1));
        assert!(world.status("/f").spot.inode.is_store_time_estimated());
        assert!(observe(&mut world, NOW_MS + skew_ms));
        assert!(!world.status("/f").spot.inode.is_store_time_estimated());
        assert_eq!(modified_ms(&world), 5);
        assert_eq!(world.status("/f").spot.inode.modified_in_store(), Some(UnixMs(NOW_MS + skew_ms)));
        assert!(observe(&mut world, NOW_MS + skew_ms + 1_000));
        assert_eq!(modified_ms(&world), NOW_MS + skew_ms + 1_000);
    }
}

#[test]
fn a_time_that_was_set_before_the_upgrade_survives_the_first_recheck() {
    for (level, expected_ms) in [(LEVEL_STORE_TIMES - 1, 5), (LEVEL_STORE_TIMES, NOW_MS + HOUR_MS)] {
        let mut world = world_at(level);
        extract(&mut world);
        if level < LEVEL_STORE_TIMES {
            raise(&mut world, LEVEL_STORE_TIMES);
        }
        assert!(observe(&mut world, NOW_MS + HOUR_MS));
        assert_eq!(modified_ms(&world), expected_ms);
    }
}

#[test]
fn a_key_time_is_recorded_only_from_its_level() {
    for level in [LEVEL_KEY_TIMES - 1, LEVEL_KEY_TIMES] {
        let mut world = world_at(level);
        extract(&mut world);
        let file = world.status("/f").spot;
        assert_eq!(file.key_time().0 / 1_000, NOW_MS / 1_000);
        assert_eq!(file.inode.extension().key_time.is_some(), level == LEVEL_KEY_TIMES);
        assert!(observe(&mut world, NOW_MS + HOUR_MS));
        assert_eq!(world.status("/f").spot.key_time(), UnixMs(NOW_MS + HOUR_MS));
    }
}

#[test]
fn the_fields_of_store_times_are_pinned() {
    let fields = [
        Field::StoreTime(StoreTime::Reported(1)),
        Field::StoreTime(StoreTime::Estimated(2)),
        Field::FollowsTime,
        Field::KeyTime(UnixMs(3)),
    ];
    assert_eq!(
        postcard::to_extend(&fields, Vec::<u8>::new()).expect("fields can be encoded"),
        [15, 0, 2, 15, 1, 4, 16, 25, 6]
    );
}
