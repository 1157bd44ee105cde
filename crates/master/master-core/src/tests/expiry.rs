//! Metadata expiry: access tracking, rate limits and leader changes.

use super::loads::{root, serve};
use super::*;
use master_shared::expiry_guards::ExpiryGuard;
use meta::ROOT;

const FILES: usize = 50;
const UNUSED: Duration = Duration::from_secs(4);

/// Returns a world with expiry enabled and with files loaded from the under store.
fn world_with_loaded_files(seed: u64, per_second: u64) -> World {
    let mut world = World::new(seed);
    world.enable_expiry(ExpiryConfig { unused: UNUSED, per_second });
    world.request_load(root(false));
    serve(&mut world, FILES, 1_000, |_| {});
    assert_eq!(remaining(&world).len(), FILES);
    world
}

fn remaining(world: &World) -> Vec<String> {
    let names = meta::children(&world.shared.state.latest(), ROOT, None, 1_000).expect("readable");
    names.into_iter().map(|(name, _)| name.as_str().to_owned()).collect()
}

/// Advances the clock by `ms` milliseconds, and syncs the log after each tick.
fn run_for(world: &mut World, ms: u64) {
    for _ in 0..ms / 50 {
        world.clock.0.fetch_add(50, Ordering::Relaxed);
        world.step(Event::Tick);
        world.sync();
    }
}

fn container(world: &World, name: &str) -> ContainerId {
    let status = meta::status(&world.shared.state.latest(), &Caller::system(), &in_root(name)).expect("readable");
    status.expect("the file exists").spot.inode.container
}

/// Records an access, as the file-system service does.
fn record_access(world: &World, name: &str) {
    world.shared.access_tracker.record(container(world, name));
}

fn expired(world: &World) -> u64 {
    world.shared.metrics.metadata_expired.load(Ordering::Relaxed)
}

#[test]
fn unused_metadata_expires_and_used_metadata_stays() {
    let mut world = world_with_loaded_files(41, 1_000);
    run_for(&mut world, 3_000);
    assert_eq!(remaining(&world).len(), FILES, "the files were loaded recently");
    for _ in 0..20 {
        record_access(&world, "f000007");
        run_for(&mut world, 500);
    }
    assert_eq!((remaining(&world), expired(&world)), (vec!["f000007".to_owned()], 49));
    run_for(&mut world, 10_000);
    assert_eq!((remaining(&world).len(), expired(&world)), (0, 50));
    assert!(!world.core.is_loaded(ROOT), "the directory must be listed again");
    world.look_up(in_root("f000003"));
    world.complete_task(TaskOutput::Chain(vec![found("f000003", false)]));
    assert_eq!(remaining(&world), ["f000003"], "a lookup reloads the file");
}

#[test]
fn recorded_accesses_survive_a_leader_change() {
    let mut world = world_with_loaded_files(42, 1_000);
    run_for(&mut world, 3_000);
    record_access(&world, "f000007");
    run_for(&mut world, 1_500);
    world.crash();
    world.settle();
    run_for(&mut world, 2_500);
    assert_eq!(remaining(&world), ["f000007"]);
    run_for(&mut world, 10_000);
    assert_eq!(remaining(&world).len(), 0);
}

#[test]
fn guarded_inode_does_not_expire() {
    let mut world = world_with_loaded_files(44, 1_000);
    let container = container(&world, "f000007");
    let guards =
        [(); 2].map(|()| ExpiryGuard::try_acquire(&world.shared, container).expect("the file is not expiring"));
    run_for(&mut world, 10_000);
    assert_eq!(remaining(&world), ["f000007"]);
    let [first, second] = guards;
    drop(first);
    run_for(&mut world, 5_000);
    assert_eq!(remaining(&world), ["f000007"], "the second guard is still held");
    drop(second);
    run_for(&mut world, 5_000);
    assert_eq!(remaining(&world).len(), 0);
}

#[test]
fn expiring_inode_cannot_be_guarded_until_its_entry_is_applied() {
    let mut world = world_with_loaded_files(45, 1_000);
    let container = container(&world, "f000007");
    // Run until the expiry entry is proposed but not yet durable.
    while ExpiryGuard::try_acquire(&world.shared, container).is_some() {
        world.sync();
        world.clock.0.fetch_add(50, Ordering::Relaxed);
        world.step(Event::Tick);
        assert!(world.clock.0.load(Ordering::Relaxed) < 60_000, "the file expires in time");
    }
    assert!(remaining(&world).contains(&"f000007".to_owned()), "readers still see the file");
    world.sync();
    assert!(!remaining(&world).contains(&"f000007".to_owned()));
    assert!(ExpiryGuard::try_acquire(&world.shared, container).is_some(), "the expiry has finished");
}

#[test]
fn expiry_respects_the_rate_limit() {
    const PER_SECOND: usize = 5;
    let mut world = world_with_loaded_files(43, 5);
    let (mut seconds, mut max_per_second) = (0, 0);
    while !remaining(&world).is_empty() {
        let before = remaining(&world).len();
        run_for(&mut world, 1_000);
        (seconds, max_per_second) = (seconds + 1, max_per_second.max(before - remaining(&world).len()));
        assert!(seconds < 60, "{:?} are left", remaining(&world));
    }
    // The unused allowance of the previous second carries over, but no more than that.
    assert!((1..=2 * PER_SECOND).contains(&max_per_second), "{max_per_second} in one second");
}
