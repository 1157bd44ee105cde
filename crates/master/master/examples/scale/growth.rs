//! The marginal cost of an inode: cold and cached memory, disk space and startup time.

use crate::child::{Report, run_child};
use crate::fixture::{Database, MasterHome, PER_DIRECTORY, rocks};
use crate::process;
use crate::{Options, figure, float, growth_each, ms, us_each};
use std::time::Duration;
use store::CacheConfig;

/// The target for the start-up time, at any size of the tree.
const START_TARGET: Duration = Duration::from_secs(3);

/// Grows the tree in two steps, and leaves its compacted database for the later measurements.
pub fn measure(options: &Options, home: &MasterHome) {
    let (small_tree, total) = (options.small_tree(), options.files);
    let small = grow(home, 0, small_tree);
    let full = grow(home, small_tree, total);
    let workload = format!("heap bytes per cold inode, excluding caches and bitmap, {small_tree} to {total} files");
    let overhead = growth_each(small.cold.number("overhead"), full.cold.number("overhead"), total - small_tree);
    figure(&workload, &format!("{overhead:.2}"), Some(("≤ 8", overhead <= 8.0)));
    let live = growth_each(small.cold.number("live"), full.cold.number("live"), total - small_tree);
    let resident = growth_each(small.cold.number("resident"), full.cold.number("resident"), total - small_tree) - live;
    figure("the same in anonymous pages", &format!("{resident:.2}"), Some(("≤ 8", resident <= 8.0)));
    let per_id = format!("{live:.2} (three container ids are given out for a path of three names)");
    figure("bytes of the live-container bitmap for an inode", &per_id, None);

    let cached = run_child("cached", home.dir(), home.cluster, total, &[]);
    let each = float(cached.number("bytes_hit")) / float(cached.number("inodes").max(1));
    let text = format!("{each:.0} (counted against the cache's bound as {})", cached.number("counted"));
    figure("heap bytes per cached inode", &text, Some(("≤ 250", each <= 250.0)));

    let inodes = total + total / PER_DIRECTORY;
    let disk = float(full.disk_bytes) / float(inodes);
    let workload = "disk bytes of an inode after compaction, names of 30 bytes";
    figure(workload, &format!("{disk:.1}"), Some(("≤ 90", disk <= 90.0)));

    for (files, report) in [(small_tree, &small.start), (total, &full.start)] {
        let took = report.time("took");
        let workload = format!("start of a master with {files} files and an empty log tail");
        figure(&workload, &format!("{:.0} ms", ms(took)), Some(("≤ 3 s", took <= START_TARGET)));
    }
}

struct TreeCost {
    cold: Report,
    start: Report,
    disk_bytes: u64,
}

fn grow(home: &MasterHome, from: u64, to: u64) -> TreeCost {
    let mut database = Database::open(home, &rocks(&home.config), &CacheConfig::of_bytes(256 << 20));
    let before = process::cpu();
    database.grow(from, to);
    database.settle();
    let each = us_each(process::cpu() - before, to - from);
    let workload =
        format!("creating and completing files {from} to {to}, applied and published: CPU each, including RocksDB");
    figure(&workload, &format!("{each:.1} µs"), None);
    let disk_bytes = database.compacted_bytes();
    home.install(database);
    let cold = run_child("cold", home.dir(), home.cluster, to, &[]);
    let start = run_child("start", home.dir(), home.cluster, to, &[]);
    TreeCost { cold, start, disk_bytes }
}
