//! Measures each policy's hit ratio by workload, and the accuracy of the advisor. The workloads are seeded, so the
//! results are deterministic. `cargo test -p tier --test hit_ratios -- --nocapture` prints them.

mod adaptive;
mod advisor;
mod ageing;
mod cache;
mod workloads;

use cache::{Cache, block};
use testkit::TestRng;
use tier::{Eviction, Watermarks};
use workloads::{Score, epochs, epochs_of_two, scans, scans_by_pieces};

const BLOCK_BYTES: u64 = 64 << 20;
const CAPACITY_BLOCKS: u64 = 400;

const POLICIES: [(&str, Eviction); 4] = [
    ("LRU", Eviction::Lru),
    ("LRFU", Eviction::Lrfu { step: 0.25, attenuation: 2.0 }),
    ("S3FIFO", Eviction::S3Fifo),
    ("EPOCH", Eviction::Epoch),
];

fn percent(part: u64, total: u64) -> f64 {
    100.0 * part as f64 / total as f64
}

/// Runs a workload with each policy, and prints and returns the hit ratios in percent.
fn hit_ratios(label: &str, workload: impl Fn(&mut TestRng, &mut dyn FnMut(u64) -> bool) -> Score) -> [f64; 4] {
    let measured = POLICIES.map(|(_, eviction)| {
        let mut cache = Cache::new(eviction, CAPACITY_BLOCKS * BLOCK_BYTES, Watermarks::FULL);
        let (hits, reads) = workload(&mut TestRng::new(7), &mut |number| cache.read(block(number), BLOCK_BYTES));
        percent(hits, reads)
    });
    let shown: Vec<_> = POLICIES.iter().zip(measured).map(|((name, _), hits)| format!("{name} {hits:.1}")).collect();
    println!("{label}: {} %", shown.join(", "));
    measured
}

#[test]
fn s3fifo_resists_scans() {
    let [lru, _, s3fifo, _] = hit_ratios("reads of what is used again, beside as many that are not", |rng, read| {
        scans(CAPACITY_BLOCKS, rng, (150, 25), read)
    });
    assert!(s3fifo >= lru + 12.0, "{s3fifo:.1} against {lru:.1}");
}

#[test]
fn s3fifo_resists_piecewise_scans() {
    let [lru, _, s3fifo, _] = hit_ratios("the same, each block in 16 reads, by 16 readers in turns", |rng, read| {
        scans_by_pieces(CAPACITY_BLOCKS, rng, read)
    });
    assert!(s3fifo >= lru + 12.0, "{s3fifo:.1} against {lru:.1}");
}

#[test]
fn epoch_policy_hits_half_when_half_the_data_fits() {
    let [.., epoch] = hit_ratios("epochs over twice what fits, each in another order", |rng, read| {
        epochs(CAPACITY_BLOCKS, rng, (0, 20, 10), read)
    });
    assert!(epoch >= 48.0, "{epoch:.1}");
}

#[test]
fn epoch_policy_adapts_to_a_new_data_set() {
    let [.., epoch] =
        hit_ratios("the same after another such data set", |rng, read| epochs_of_two(CAPACITY_BLOCKS, rng, read));
    assert!(epoch >= 45.0, "{epoch:.1}");
}

#[test]
fn epoch_policy_hits_a_quarter_when_a_quarter_of_the_data_fits() {
    let [.., epoch] = hit_ratios("epochs over four times what fits, each in another order", |rng, read| {
        epochs(2 * CAPACITY_BLOCKS, rng, (0, 20, 10), read)
    });
    assert!(epoch >= 24.0, "{epoch:.1}");
}
