use super::*;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::ops::Range;

const FILES: u64 = 1_500;
const WORKER: WorkerId = WorkerId(1);
const READ_INTERVAL: Duration = Duration::from_millis(10);

/// A cache that keeps the first third of the files that it sees, and replaces them as `passes` suggests.
#[derive(Default)]
struct Cache {
    passes: Passes,
    files: BTreeSet<ContainerId>,
    now: Monotonic,
    counts: Counts,
}

#[derive(Default, Debug)]
struct Counts {
    reads: u64,
    waits: u64,
    fetches: u64,
}

impl Counts {
    fn percent(&self, count: u64) -> u64 {
        100 * count / self.reads
    }
}

impl Cache {
    fn read(&mut self, file: ContainerId, rolls: bool) {
        self.now = self.now + READ_INTERVAL;
        self.counts.reads += 1;
        if self.files.contains(&file) {
            self.passes.record_hit(file, self.now);
        } else {
            self.counts.waits += 1;
            self.counts.fetches += 1;
            self.passes.record_miss(file, 1, self.now);
            self.files.extend((self.files.len() < FILES as usize / 3).then_some(file));
        }
        while rolls
            && self.passes.may_roll()
            && let Some(spent) = self.passes.take_spent()
            && let Some(due) =
                take_due(&mut self.passes, WORKER, |file| (!self.files.contains(&file)).then_some(WORKER))
        {
            if self.files.remove(&spent) {
                self.files.insert(due);
                self.passes.charge(due, 1);
                self.counts.fetches += 1;
            } else {
                self.passes.put_back(WORKER, due);
            }
        }
    }
}

fn take_due(
    passes: &mut Passes,
    worker: WorkerId,
    place: impl Fn(ContainerId) -> Option<WorkerId>,
) -> Option<ContainerId> {
    loop {
        if let Poll::Ready(file) = passes.take_due(worker, &place) {
            return file;
        }
    }
}

type Epoch = fn(&mut SmallRng) -> Vec<u64>;

/// Returns the counts from the fourth epoch on.
fn train(epoch: Epoch, rolls: bool) -> Counts {
    let mut cache = Cache::default();
    let mut random = SmallRng::seed_from_u64(1);
    for number in 0..9 {
        if number == 3 {
            cache.counts = Counts::default();
        }
        epoch(&mut random).into_iter().for_each(|file| cache.read(ContainerId(file), rolls));
    }
    cache.counts
}

fn shuffled(random: &mut SmallRng, files: Range<u64>) -> Vec<u64> {
    let mut files: Vec<u64> = files.collect();
    files.shuffle(random);
    files
}

fn with_validation(random: &mut SmallRng, files: u64, times: usize) -> Vec<u64> {
    let training = shuffled(random, files..FILES);
    let parts = training.chunks(training.len().div_ceil(times));
    parts.flat_map(|part| part.iter().copied().chain(0..files)).collect()
}

const EPOCHS: [(&str, Epoch); 6] = [
    ("shuffled", |random| shuffled(random, 0..FILES)),
    ("a dropped batch", |random| shuffled(random, 0..FILES).split_off(32)),
    ("a split", |random| shuffled(random, 0..FILES * 6 / 10)),
    ("a small validation set", |random| with_validation(random, 50, 1)),
    ("a large validation set", |random| with_validation(random, FILES / 5, 1)),
    ("each file twice", |random| shuffled(random, 0..FILES).into_iter().flat_map(|file| [file, file]).collect()),
];

const OTHERS: [(&str, Epoch); 6] = [
    ("in order", |_| (0..FILES).collect()),
    ("frequent validation", |random| with_validation(random, 50, 4)),
    ("with replacement", |random| (0..FILES).map(|_| random.random_range(0..FILES)).collect()),
    ("one rank of two", |random| shuffled(random, 0..FILES).split_off(FILES as usize / 2)),
    ("one rank of eight", |random| shuffled(random, 0..FILES).into_iter().step_by(8).collect()),
    ("two trainings", |random| {
        let first = shuffled(random, 0..FILES);
        first.into_iter().zip(shuffled(random, 0..FILES)).flat_map(<[u64; 2]>::from).collect()
    }),
];

#[test]
fn with_a_third_cached_under_45_percent_of_an_epochs_reads_wait() {
    for (name, epoch) in EPOCHS.into_iter().take(5) {
        let counts = train(epoch, true);
        assert!(counts.percent(counts.waits) < 45, "{name}: {counts:?}");
    }
}

#[test]
fn a_file_keeps_its_place_for_a_second_reader_who_follows_closely() {
    let (_, epoch) = EPOCHS[5];
    assert!(3 * train(epoch, true).waits < 2 * train(epoch, false).waits);
}

#[test]
fn no_workload_fetches_over_three_points_more() {
    for (name, epoch) in EPOCHS.into_iter().chain(OTHERS) {
        let fixed = train(epoch, false);
        let rolling = train(epoch, true);
        assert!(rolling.percent(rolling.fetches) <= fixed.percent(fixed.fetches) + 3, "{name}: {rolling:?} {fixed:?}");
    }
}

#[test]
fn files_that_have_left_the_data_set_make_way_in_the_next_epoch() {
    let mut cache = Cache::default();
    let mut random = SmallRng::seed_from_u64(1);
    let first_kept = FILES / 5;
    for first in [0, 0, 0, 0, first_kept, first_kept] {
        shuffled(&mut random, first..FILES).into_iter().for_each(|file| cache.read(ContainerId(file), true));
    }
    // The others were cached before the change, and are left to the eviction policy.
    let dropped = cache.files.range(..ContainerId(first_kept)).count() as u64;
    assert!(dropped < first_kept / 2, "{dropped} of {first_kept} are cached");
}

/// Returns the state after a reader has missed `files` twice in order, and has begun a third pass.
fn in_third_pass(files: u64) -> Passes {
    let mut passes = Passes::default();
    let mut now = Monotonic::default();
    for file in (0..files).chain(0..files).chain(0..files / 8) {
        now = now + READ_INTERVAL;
        passes.record_miss(ContainerId(file), 1, now);
    }
    passes
}

#[test]
fn each_worker_gets_all_of_its_own_unread_files() {
    let mut passes = in_third_pass(FILES);
    for worker in 0..3 {
        let place = |file: ContainerId| Some(WorkerId(file.0 % 3));
        let due: Vec<_> = std::iter::from_fn(|| take_due(&mut passes, WorkerId(worker), place)).collect();
        let expected: Vec<_> = (FILES / 8..FILES).filter(|file| file % 3 == worker).map(ContainerId).collect();
        assert_eq!(due, expected);
    }
    assert!(!passes.may_roll());
}

#[test]
fn a_pass_fetches_at_most_what_the_last_one_missed() {
    let mut passes = in_third_pass(FILES);
    passes.charge(ContainerId(FILES - 1), FILES / 2);
    assert!(passes.may_roll());
    passes.charge(ContainerId(FILES - 1), FILES / 2);
    assert!(!passes.may_roll());
}

#[test]
fn a_pass_gives_up_only_if_no_spent_file_can_be_replaced() {
    let mut passes = in_third_pass(FILES);
    (1..=2 * REFUSALS_MAX).for_each(|offer| passes.record_offer(offer % 100 != 0));
    assert!(passes.may_roll());
    (0..REFUSALS_MAX).for_each(|_| passes.record_offer(true));
    assert!(!passes.may_roll());
}

#[test]
fn a_pass_without_misses_shows_that_the_tree_fits() {
    let mut passes = in_third_pass(FILES);
    let mut now = Monotonic(Duration::from_secs(3_600));
    assert!(!passes.fits());
    for file in (0..3).flat_map(|_| 0..FILES) {
        now = now + READ_INTERVAL;
        passes.record_hit(ContainerId(file), now);
    }
    assert!(passes.fits() && !passes.may_roll());
}

#[test]
fn the_estimate_of_memory_covers_dense_and_scattered_ids() {
    let memory_bytes = |step: u64| {
        let previous = (0..20_000).map(|file| file * step).collect();
        Passes { previous, ..Passes::default() }.memory_bytes()
    };
    assert!((20_000 / 8..20_000).contains(&memory_bytes(1)));
    assert!(memory_bytes(100) >= 2 * 20_000);
    assert!(memory_bytes(1 << 32) >= 100 * 20_000);
}
