//! Measures allocator arena growth under alternating reads and writes, with the product's settings, glibc's defaults
//! and any preloaded allocator.

use crate::child::ask;
use crate::process;
use crate::world::{Ground, World, child_of_large, complete, create_only, file, mixed, root};
use crate::{Plan, float};
use meta::{Op, Remove, Store};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use store::{CacheConfig, RocksConfig};
use types::GfsPath;

/// For the child: how many rounds.
const ROUNDS: &str = "SCALE_ROUNDS";
/// Rounds that are shown.
const SHOWN: u64 = 12;
const ROUND: Duration = Duration::from_secs(10);
const READERS: u64 = 16;
const LIBRARIES: [&str; 2] =
    ["/usr/lib/x86_64-linux-gnu/libjemalloc.so.2", "/usr/lib/x86_64-linux-gnu/libmimalloc.so.2"];

pub fn measure(plan: &Plan, dir: &Path) {
    let ground = Ground::make(dir);
    let mut world = World::open(&ground, &RocksConfig::default(), &CacheConfig::of_bytes(256 << 20));
    world.grow(0, plan.few());
    world.load_large(plan.few());
    world.settle();
    drop(world);
    let as_product = process::AS_PRODUCT.to_str().expect("plain letters");
    let mut ways: Vec<(String, Vec<(&str, &str)>)> = vec![
        ("production settings".to_owned(), vec![(as_product, "1"), ("MALLOC_MMAP_THRESHOLD_", "131072")]),
        ("glibc defaults".to_owned(), Vec::new()),
        ("glibc, two arenas".to_owned(), vec![("MALLOC_ARENA_MAX", "2")]),
        (
            "glibc, trim and map thresholds of 128 KiB".to_owned(),
            vec![("MALLOC_TRIM_THRESHOLD_", "131072"), ("MALLOC_MMAP_THRESHOLD_", "131072")],
        ),
    ];
    ways.extend(
        LIBRARIES
            .iter()
            .filter(|library| Path::new(library).exists())
            .map(|library| ((*library).to_owned(), vec![("LD_PRELOAD", *library)])),
    );
    let rounds = plan.rounds.to_string();
    for (name, env) in &mut ways {
        env.push((ROUNDS, &rounds));
        let said = ask("churn", dir, ground.cluster, plan.few(), env);
        let resident = |round: u64| (said.number(&format!("resident{round}")) >> 20).to_string();
        let every = plan.rounds.div_ceil(SHOWN).max(1);
        let shown: Vec<String> =
            (0..plan.rounds).rev().step_by(usize::try_from(every).expect("few")).map(resident).collect();
        let text = format!(
            "{} MiB every {every} rounds, latest first; {:.0} thousand reads per CPU-second, {:.0} million in total",
            shown.join(", "),
            float(said.number("reads")) / said.time("cpu").as_secs_f64() / 1e3,
            float(said.number("reads")) / 1e6,
        );
        plan.figure("tuning", name, &text, None);
    }
}

/// The child: readers all over the tree, a writer that makes and removes files, and the database's own threads.
pub fn run(ground: &Ground, files: u64) {
    let rocks = RocksConfig { block_cache_bytes: 64 << 20, memtable_bytes: 32 << 20, ..RocksConfig::default() };
    let mut world = World::open(ground, &rocks, &CacheConfig::of_bytes(64 << 20));
    let rounds = std::env::var(ROUNDS).ok().and_then(|rounds| rounds.parse().ok()).expect("the parent says how many");
    let (mut reads, cpu) = (0, process::cpu());
    for round in 0..rounds {
        let over = AtomicBool::new(false);
        let state = &world.state;
        reads += std::thread::scope(|scope| {
            let readers: Vec<_> = (0..READERS)
                .map(|reader| {
                    let over = &over;
                    scope.spawn(move || {
                        let mut count = 0;
                        while !over.load(Ordering::Relaxed) {
                            let n = mixed(count * READERS + reader + round * 1_000_003) % files;
                            let path = if n.is_multiple_of(2) { file(n) } else { child_of_large(n) };
                            let found = state.read(|view| meta::status(view, &root(), &path));
                            assert!(found.expect("the database answers").is_ok(), "it was made");
                            if count % 500 == reader {
                                let page = state
                                    .read(|view| meta::list(view, &root(), &path.parent().expect("one"), None, 1_000));
                                drop(page.expect("the database answers"));
                            }
                            count += 1;
                        }
                        count
                    })
                })
                .collect();
            std::thread::sleep(ROUND / 2);
            over.store(true, Ordering::Relaxed);
            readers.into_iter().map(|reader| reader.join().expect("it reads")).sum::<u64>()
        });
        let began = Instant::now();
        for batch in 0.. {
            if began.elapsed() > ROUND / 2 {
                break;
            }
            let path = |n: u64| GfsPath::parse(&format!("/bench/churn/{}/file-{n}", n % 10)).expect("a path");
            let new = batch * 64..(batch + 1) * 64;
            world.apply(new.clone().flat_map(|n| [create_only(path(n)), complete(path(n), n)]));
            let remove = |n| Op::Remove(Remove { path: path(n), recursive: false, goosefs_only: false });
            world.apply(new.map(remove));
            if batch % 200 == 0 {
                world.state.store().flush().expect("flush");
            }
        }
        println!("resident{round} {}", process::resident_bytes());
    }
    println!("reads {reads}\ncpu {}", (process::cpu() - cpu).as_nanos());
}
