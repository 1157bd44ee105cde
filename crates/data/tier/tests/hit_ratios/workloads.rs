//! Synthetic workloads. Blocks are identified by number. The `read` callback reads one and returns whether it was a
//! hit.

use std::collections::BTreeSet;
use testkit::TestRng;

/// Block numbers from this one up are read only once.
const SCANNED: u64 = 1 << 32;

/// Hits and reads.
pub type Score = (u64, u64);

/// A Zipf distribution: the n-th number is drawn 1 / n^0.9 times as often as the first.
struct Zipf(Vec<f64>);

impl Zipf {
    fn new(count: u64) -> Zipf {
        let mut sum = 0.0;
        let count = u32::try_from(count).expect("the count fits in u32");
        Zipf(
            (1..=count)
                .map(|n| {
                    sum += f64::from(n).powf(-0.9);
                    sum
                })
                .collect(),
        )
    }
    fn draw(&self, rng: &mut TestRng) -> u64 {
        let share = f64::from(u32::try_from(rng.next_u64() >> 32).expect("half of the bits")) / f64::from(u32::MAX);
        let sum = share * self.0.last().expect("not empty");
        u64::try_from(self.0.partition_point(|cumulative| *cumulative < sum)).expect("small")
    }
}

/// Interleaves a scan with Zipf-distributed reads over ten times the capacity, for `rounds` times the capacity of each.
/// Scores only the Zipf reads after the first `warmup` rounds.
pub fn scans(
    capacity: u64,
    rng: &mut TestRng,
    (rounds, warmup): (u64, u64),
    mut read: impl FnMut(u64) -> bool,
) -> Score {
    let zipf = Zipf::new(10 * capacity);
    let (mut hits, mut reads) = (0, 0);
    for n in 0..rounds * capacity {
        read(SCANNED + n);
        let hit = read(zipf.draw(rng));
        if n >= warmup * capacity {
            (hits, reads) = (hits + u64::from(hit), reads + 1);
        }
    }
    (hits, reads)
}

/// Like [`scans`], but 16 interleaved readers read each block in 16 pieces.
pub fn scans_by_pieces(capacity: u64, rng: &mut TestRng, mut read: impl FnMut(u64) -> bool) -> Score {
    const READERS: u64 = 16;
    let zipf = Zipf::new(10 * capacity);
    let (mut hits, mut reads) = (0, 0);
    for n in 0..10 * capacity {
        let scanned: Vec<u64> = (0..READERS / 2).map(|reader| SCANNED + n * READERS + reader).collect();
        let reused: BTreeSet<u64> = (0..READERS / 2).map(|_| zipf.draw(rng)).collect();
        for piece in 0..16 {
            for number in scanned.iter().chain(&reused) {
                let hit = read(*number);
                if piece == 0 && reused.contains(number) && 2 * n >= 5 * capacity {
                    (hits, reads) = (hits + u64::from(hit), reads + 1);
                }
            }
        }
    }
    (hits, reads)
}

/// Reads a data set of twice the capacity, numbered from `first`, `count` times in shuffled order. Scores the epochs
/// after the first `warmup`.
pub fn epochs(
    capacity: u64,
    rng: &mut TestRng,
    (first, count, warmup): (u64, u64, u64),
    mut read: impl FnMut(u64) -> bool,
) -> Score {
    let mut numbers: Vec<u64> = (first..first + 2 * capacity).collect();
    let (mut hits, mut reads) = (0, 0);
    for epoch in 0..count {
        shuffle(&mut numbers, rng);
        for number in &numbers {
            let hit = read(*number);
            if epoch >= warmup {
                (hits, reads) = (hits + u64::from(hit), reads + 1);
            }
        }
    }
    (hits, reads)
}

/// Runs epochs over one data set and then over another, and scores the second.
pub fn epochs_of_two(capacity: u64, rng: &mut TestRng, mut read: impl FnMut(u64) -> bool) -> Score {
    epochs(capacity, rng, (0, 10, 10), &mut read);
    epochs(capacity, rng, (1 << 32, 20, 15), &mut read)
}

pub fn shuffle(numbers: &mut [u64], rng: &mut TestRng) {
    for index in (1..numbers.len()).rev() {
        numbers.swap(index, rng.below(index + 1));
    }
}
