//! Runs a measurement in a fresh child process, which prints one named value per line.

use crate::fixture::{Database, MasterHome, file, root, runtime, scramble};
use crate::process;
use bytes::Bytes;
use meta::{Family, Read, Store};
use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use store::{CacheConfig, Eviction, RocksConfig};
use types::ClusterId;

pub const NAME: &str = "child";
/// The caches for the measurement of cold inodes are small, so that a tree of any size fills them.
const BLOCK_CACHE_BYTES: usize = 32 << 20;
const METADATA_CACHE_BYTES: usize = 4 << 20;
/// The number of lookups that fill both caches.
const LOOKUPS: u64 = 50_000;
/// The number of inodes in the measurement of cached inodes.
const CACHED_INODES: u64 = 400_000;

/// The values that a child process printed, by name.
pub struct Report(BTreeMap<String, u64>);

impl Report {
    pub fn number(&self, name: &str) -> u64 {
        *self.0.get(name).unwrap_or_else(|| panic!("the child process did not report {name}"))
    }
    /// Returns a value that was printed in nanoseconds.
    pub fn time(&self, name: &str) -> Duration {
        Duration::from_nanos(self.number(name))
    }
}

/// Runs `task` in a child process, on the master's directories below `dir`.
pub fn run_child(task: &str, dir: &Path, cluster: ClusterId, files: u64, env: &[(&str, &str)]) -> Report {
    let program = std::env::current_exe().expect("this program");
    let output = Command::new(program)
        .args([NAME, task])
        .arg(dir)
        .args([format!("{:x}", cluster.0), files.to_string()])
        .envs(env.iter().copied())
        .stderr(Stdio::inherit())
        .output()
        .expect("run this program again");
    assert!(output.status.success(), "{task} ended with {}", output.status);
    let text = String::from_utf8(output.stdout).expect("text");
    let pair = |line: &str| {
        let (name, value) = line.split_once(' ')?;
        Some((name.to_owned(), value.parse().ok()?))
    };
    Report(text.lines().filter_map(pair).collect())
}

fn report(name: &str, value: u64) {
    println!("{name} {value}");
}

fn report_time(name: &str, time: Duration) {
    report(name, u64::try_from(time.as_nanos()).expect("the time fits 64 bits"));
}

pub fn run() {
    let arguments: Vec<String> = std::env::args().skip(2).collect();
    let [task, dir, cluster, files] = &arguments[..] else { panic!("a child has four arguments") };
    let config = crate::fixture::config(Path::new(dir));
    let cluster = ClusterId(u128::from_str_radix(cluster, 16).expect("hexadecimal"));
    let home = MasterHome { config, cluster };
    let files = files.parse().expect("a whole number");
    match task.as_str() {
        "cold" => cold(&home, files),
        "cached" => cached(&home, files),
        "start" => start(&home),
        "replay" => crate::replay::run(&home),
        _ => panic!("unknown child task {task:?}"),
    }
}

/// Reports the master's start-up time.
fn start(home: &MasterHome) {
    runtime().block_on(async {
        let began = Instant::now();
        let master = home.start().await;
        report_time("took", began.elapsed());
        master.stop(Duration::from_secs(10)).await.expect("the master stops");
    });
}

/// Fills both caches with random lookups, and reports the memory that is used outside them.
fn cold(home: &MasterHome, files: u64) {
    let cache = CacheConfig { entries: usize::MAX, bytes: METADATA_CACHE_BYTES, eviction: Eviction::LRU };
    let rocks = RocksConfig { block_cache_bytes: BLOCK_CACHE_BYTES, ..RocksConfig::default() };
    let began = Instant::now();
    let database = Database::open(home, &rocks, &cache);
    report_time("opened", began.elapsed());
    for round in 0..LOOKUPS {
        let n = scramble(round) % files;
        let found =
            database.state.read(|view| meta::status(view, &root(), &file(n))).expect("the database is readable");
        let container = found.expect("the file exists").spot.inode.container;
        if round % 8 == 0 {
            let by_id =
                database.state.read(|view| meta::by_container(view, container)).expect("the database is readable");
            assert!(by_id.is_some(), "the container id resolves to the file");
        }
    }
    process::trim();
    let (usage, cache_stats) = (database.state.store().usage(), database.state.statistics().cache);
    assert!(cache_stats.total().evictions > 0, "{files} files do not fill the cache");
    let fixed =
        usage.block_cache_bytes + u64::try_from(cache_stats.bytes).expect("usize has 64 bits") + usage.memtable_bytes();
    let live = u64::try_from(database.state.live_bytes()).expect("usize has 64 bits");
    report("allocated", process::allocated_bytes());
    report("resident", process::resident_bytes());
    report("overhead", process::allocated_bytes().saturating_sub(fixed + live));
    report("fixed", fixed);
    report("live", live);
    report("readers", usage.table_reader_bytes);
    report("block_cache", usage.block_cache_bytes);
}

/// Reports the heap memory of inodes that lookups by path have brought into the cache.
fn cached(home: &MasterHome, files: u64) {
    let cache = CacheConfig { entries: usize::MAX, bytes: 2 << 30, eviction: Eviction::LRU };
    let rocks = RocksConfig { block_cache_bytes: BLOCK_CACHE_BYTES, ..RocksConfig::default() };
    let database = Database::open(home, &rocks, &cache);
    let look_up = |n: u64| {
        let found =
            database.state.read(|view| meta::status(view, &root(), &file(n))).expect("the database is readable");
        assert!(found.is_ok(), "the file exists");
    };
    let heap_bytes = || process::allocated_bytes().saturating_sub(database.state.store().usage().block_cache_bytes);
    let cached_entries = || database.state.statistics().cache.edges.entries;
    // Warm up the database's own memory first, with other files than the measured ones.
    let half = files / 2;
    (0..20_000).for_each(|n| look_up(half + scramble(n) % half));
    let (before, entries_before) = (heap_bytes(), cached_entries());
    (0..CACHED_INODES.min(half)).for_each(look_up);
    report("bytes", heap_bytes().saturating_sub(before));
    report("inodes", cached_entries() - entries_before);
    // Repeat the lookups, to check that a hit allocates nothing.
    (0..CACHED_INODES.min(half)).for_each(look_up);
    report("bytes_hit", heap_bytes().saturating_sub(before));
    let counted = database.state.statistics().cache;
    report("counted", u64::try_from(counted.bytes).expect("usize has 64 bits") / counted.total().entries.max(1));
    let key = Bytes::from_static(&[0; 8]);
    assert!(database.state.latest().get(Family::Inodes, &key).expect("the database is readable").is_none());
}
