//! Runs concurrent opens against a model, beside outside writes, outages, and evictions by the kernel and the worker.
//!
//! `mount` checks the limits on requests as they are sent. The model has no permissions, renames or changes of its own.

mod mount;
mod world;

use super::CONFIRMATION_INTERVAL;
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use mount::{Cost, Mount, OpenFile, pause};
use std::cell::Cell;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};
use testkit::TestRng;
use world::{Failure, PAGE_BYTES, Purpose, World, version_of};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
/// `strict`, two durations, and `never`.
const FRESHNESS: [Option<Duration>; 4] = [Some(Duration::ZERO), Some(Duration::from_secs(3)), Some(MINUTE), None];
const PROGRAMS: u32 = 3;
const OPENS_PER_PROGRAM: usize = 12;
const SMALL_PAGES: u64 = 2;
const LARGE_PAGES: u64 = 4;

#[test]
fn a_reader_gets_one_whole_version() {
    let stale_reads = Cell::new(0);
    for seed in 0..testkit::rounds(400) {
        let mut rng = TestRng::new(seed);
        let freshness = *rng.pick(&FRESHNESS);
        let trust = *rng.pick(&[Duration::ZERO, Duration::from_secs(5)]);
        let pages = *rng.pick(&[SMALL_PAGES, LARGE_PAGES]);
        let entry_timeout = *rng.pick(&[Duration::ZERO, SECOND, MINUTE]);
        let mount = Mount::new(World::new(rng, freshness, pages), trust, entry_timeout);
        let mut programs: Vec<LocalBoxFuture<()>> =
            (0..PROGRAMS).map(|thread| run_program(&mount, thread, seed, &stale_reads).boxed_local()).collect();
        while !programs.is_empty() {
            disturb(&mount);
            let index = mount.world.borrow_mut().rng.below(programs.len());
            if programs[index].poll_unpin(&mut Context::from_waker(Waker::noop())).is_ready() {
                drop(programs.swap_remove(index));
            }
        }
    }
    assert!(stale_reads.get() > 0, "no run has evicted a replaced version under its reader");
}

/// Lets one random event happen, or none.
fn disturb(mount: &Mount) {
    let mut world = mount.world.borrow_mut();
    let pages = world.any_length();
    match world.rng.below(40) {
        0..2 => world.write_outside(pages),
        2..5 => world.evict_any_page(),
        5..11 => world.heartbeat(),
        11..15 => world.advance(Duration::from_millis(100)),
        15..18 => world.advance(Duration::from_millis(1100)),
        18..21 => mount.evict_kernel_page(pages - 1),
        21 => mount.expire_name(),
        22 => mount.forget_node(),
        23 => mount.has_memory.set(!world.rng.one_in(3)),
        24 => {
            let is_down = world.rng.one_in(4);
            world.set_store_down(is_down);
        }
        25..28 => mount.expects_open.set(!world.rng.one_in(3)),
        _ => {}
    }
}

async fn run_program(mount: &Mount, thread: u32, seed: u64, stale_reads: &Cell<u64>) {
    for _ in 0..OPENS_PER_PROGRAM {
        let is_writable = mount.world.borrow_mut().rng.one_in(8);
        let stats_first = mount.world.borrow_mut().rng.one_in(3);
        if stats_first {
            mount.find(thread).await.unwrap();
            pause().await;
        }
        let began = mount.now();
        let known = mount.world.borrow().known;
        let file = mount.open(thread, is_writable).await.unwrap_or_else(|errno| panic!("seed {seed}: {errno:?}"));
        if mount.trust.is_zero() {
            assert!(version_of(&file.entry) >= known, "seed {seed}: the master knew a later version before the open");
        }
        check_version(mount, &file, began, is_writable, seed);
        let pages = mount.world.borrow_mut().any_length().min(file.entry.status.length / PAGE_BYTES);
        for page in 0..pages {
            pause().await;
            match mount.read(&file, page) {
                Ok(version) => assert_eq!(version, version_of(&file.entry), "seed {seed}: mixed versions"),
                Err(Failure::Replaced) => stale_reads.set(stale_reads.get() + 1),
                Err(Failure::StoreDown) => {}
            }
        }
    }
}

/// Checks that an `open` that has begun at `began` has returned a version that is recent enough.
fn check_version(mount: &Mount, file: &OpenFile, began: Instant, is_writable: bool, seed: u64) {
    let world = mount.world.borrow();
    let version = &world.versions[version_of(&file.entry)];
    let Some(replaced) = version.replaced else { return };
    if let Some(freshness) = world.freshness.filter(|_| world.last_outage < Some(replaced)) {
        assert!(began <= replaced + freshness + mount.trust, "seed {seed}: older than the freshness allows");
    }
    if file.is_stranded {
        return;
    }
    if is_writable {
        assert!(began <= replaced || world.last_outage >= Some(began), "seed {seed}: a change has an outdated base");
    } else if file.entry.status.cached_percent < 100 {
        assert!(began <= version.last_plausible + CONFIRMATION_INTERVAL, "seed {seed}: an unconfirmed version");
    }
}

fn quiet_mount(pages: u64, trust: Duration) -> Mount {
    Mount::new(World::new(TestRng::new(0), Some(MINUTE), pages), trust, MINUTE)
}

/// Opens the file in several threads at once. Each reads its first `pages`. Returns the store's requests.
fn read_together(mount: &Mount, pages: u64) -> Vec<Purpose> {
    let read = async |thread| {
        let file = mount.open(thread, false).await.unwrap();
        for page in 0..pages {
            assert_eq!(mount.read(&file, page), Ok(mount.world.borrow().current()));
        }
    };
    let mut readers = join_all((0..PROGRAMS).map(read));
    while readers.poll_unpin(&mut Context::from_waker(Waker::noop())).is_pending() {}
    std::mem::take(&mut mount.world.borrow_mut().requests)
}

fn wait_an_interval(mount: &Mount) {
    let mut world = mount.world.borrow_mut();
    world.heartbeat();
    world.advance(CONFIRMATION_INTERVAL);
}

/// Opens a file five times in one thread, with an entry timeout of a second. Returns the cost of each `open`.
fn costs_of_opens_every(interval: Duration) -> [Cost; 5] {
    let mount = Mount::new(World::new(TestRng::new(0), Some(MINUTE), SMALL_PAGES), Duration::ZERO, SECOND);
    std::array::from_fn(|_| {
        let mut open = mount.open(0, false).boxed_local();
        while open.poll_unpin(&mut Context::from_waker(Waker::noop())).map(Result::unwrap).is_pending() {}
        mount.world.borrow_mut().advance(interval);
        mount.cost.take()
    })
}

/// The cost of an `open` that relies on its own lookup.
const SAME_CALL: Cost = Cost { kernel_lookups: 1, master_calls: 1 };

#[test]
fn a_file_that_is_opened_again_soon_needs_no_lookup_and_is_checked_each_time() {
    let caching = Cost { kernel_lookups: 1, master_calls: 2 };
    let cached = Cost { kernel_lookups: 0, master_calls: 1 };
    assert_eq!(costs_of_opens_every(SECOND / 10), [SAME_CALL, caching, cached, cached, cached]);
}

#[test]
fn opens_that_are_a_second_apart_cost_one_call_each() {
    assert_eq!(costs_of_opens_every(SECOND), [SAME_CALL; 5]);
}

#[test]
fn a_small_file_is_confirmed_by_its_only_fetch() {
    for trust in [Duration::ZERO, MINUTE] {
        let mount = quiet_mount(SMALL_PAGES, trust);
        assert_eq!(read_together(&mount, SMALL_PAGES), [Purpose::Fetch]);
        wait_an_interval(&mount);
        assert_eq!(read_together(&mount, SMALL_PAGES), []);
    }
}

#[test]
fn a_large_file_is_confirmed_once_a_second_until_it_is_cached() {
    for trust in [Duration::ZERO, MINUTE] {
        let mount = quiet_mount(LARGE_PAGES, trust);
        assert_eq!(read_together(&mount, 1), [Purpose::Confirmation, Purpose::Fetch]);
        mount.forget_node();
        assert_eq!(read_together(&mount, 1), []);
        wait_an_interval(&mount);
        mount.world.borrow_mut().write_outside(LARGE_PAGES);
        assert_eq!(read_together(&mount, 0), [Purpose::Confirmation]);
        assert_eq!(read_together(&mount, LARGE_PAGES), [Purpose::Fetch; LARGE_PAGES as usize]);
        wait_an_interval(&mount);
        assert_eq!(read_together(&mount, LARGE_PAGES), []);
    }
}
