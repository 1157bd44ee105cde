//! The namespace's wall time after the leader's clock was wrong.

use super::world::{World, mkdir};
use crate::{LEVEL_CORRECTED_CLOCK, Op, RaiseRules};
use types::UnixMs;

const NOW_MS: i64 = 1_700_000_000_000;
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
