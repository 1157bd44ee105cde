//! The namespace's wall time after the leader's clock was wrong.

use super::world::{World, mkdir, outcome_name, path};
use crate::{LEVEL_CORRECTED_CLOCK, Op, RaiseRules, Ttl, TtlAction, TtlOp};
use types::UnixMs;

const NOW_MS: i64 = 1_700_000_000_000;
const HOUR_MS: i64 = 3_600_000;
const LAST_YEAR_MS: i64 = NOW_MS - 365 * 86_400_000;
const NEXT_YEAR_MS: i64 = NOW_MS + 365 * 86_400_000;

fn create_at(world: &mut World, path: &str, clock_ms: i64) -> i64 {
    world.wall = Some(UnixMs(clock_ms));
    world.run(mkdir(path, false)).outcome.unwrap();
    world.status(path).spot.inode.created.0
}

#[test]
fn frozen_times_recover_and_then_follow_a_corrected_clock() {
    let mut world = World::with("");
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_CORRECTED_CLOCK - 1 })).outcome.unwrap();
    create_at(&mut world, "/wrong", NEXT_YEAR_MS);
    assert_eq!(create_at(&mut world, "/frozen", NOW_MS), NEXT_YEAR_MS, "earlier releases apply the same entries");
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_CORRECTED_CLOCK })).outcome.unwrap();
    assert_eq!(create_at(&mut world, "/recovered", NOW_MS), NOW_MS);
    assert_eq!(create_at(&mut world, "/skewed", NOW_MS - 2_000), NOW_MS);
    assert_eq!(create_at(&mut world, "/wrong-again", NEXT_YEAR_MS), NEXT_YEAR_MS);
    assert_eq!(create_at(&mut world, "/corrected", NOW_MS + 1), NOW_MS + 1);
}

/// Writes `/file` at `clock_ms`, with a rule that deletes it after two hours.
fn expiring_file(clock_ms: i64) -> World {
    let mut world = World::with("");
    world.wall = Some(UnixMs(NOW_MS));
    world.run(Op::RaiseRules(RaiseRules { version: LEVEL_CORRECTED_CLOCK })).outcome.unwrap();
    world.wall = Some(UnixMs(clock_ms));
    world.run_ok("create -p /file MUST_CACHE");
    world.run_ok("complete /file 10");
    let ttl = Ttl { lifetime_ms: 2 * HOUR_MS.unsigned_abs(), action: TtlAction::Delete };
    world.run(Op::Ttl(TtlOp::Set { path: path("/file"), ttl: Some(ttl) })).outcome.unwrap();
    world
}

fn expire_after(world: &mut World, elapsed_ms: i64) -> String {
    world.age.0 += elapsed_ms.unsigned_abs();
    world.wall = world.wall.map(|wall| UnixMs(wall.0 + elapsed_ms));
    let container = world.container("/file");
    outcome_name(&world.run(Op::Ttl(TtlOp::Remove { container })).outcome)
}

#[test]
fn a_wrong_clock_does_not_shorten_a_ttl() {
    for (written_ms, checked_ms) in [(NOW_MS, NEXT_YEAR_MS), (LAST_YEAR_MS, NOW_MS)] {
        let mut world = expiring_file(written_ms);
        create_at(&mut world, "/jump", checked_ms);
        assert_eq!(expire_after(&mut world, HOUR_MS), "Stale");
        assert_eq!(expire_after(&mut world, HOUR_MS), "ok");
    }
}

#[test]
fn more_jumps_than_the_record_holds_do_not_shorten_a_ttl() {
    let mut world = expiring_file(NOW_MS);
    for number in 1..100 {
        create_at(&mut world, &format!("/{number}"), NOW_MS + number * HOUR_MS);
    }
    assert_eq!(expire_after(&mut world, HOUR_MS), "Stale");
    assert_eq!(expire_after(&mut world, HOUR_MS), "ok");
}
