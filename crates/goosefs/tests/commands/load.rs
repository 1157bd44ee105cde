//! `fs load` reads a tree into the cache, and skips the files that are already cached.

use super::{json_number, run_err, run_ok};
use crate::support::Local;
use std::time::Duration;
use testkit::eventually;

const BYTES: usize = 300_000;
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_tree_is_loaded_once_and_not_at_all_if_it_does_not_fit() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    // These settings apply only to the worker; the command does not see them.
    let settings = ["dirs.quota=2MB", "watermark.high.ratio=0.9"]
        .map(|suffix| format!("goosefs.worker.tieredstore.level0.{suffix}"));
    let local = Local::start_with(&home.join("goosefs"), &settings.each_ref().map(String::as_str));
    let put = |name: &str| {
        let file = local.store().join(name);
        std::fs::create_dir_all(file.parent().expect("the path has a parent")).expect("created");
        std::fs::write(file, vec![7; BYTES]).expect("written");
    };
    ["in/a", "in/b", "in/deep/c", "in/deep/d"].into_iter().for_each(put);
    let cached_per_master =
        |path: &str| json_number(&run_ok(&local, home, &["fs", "du", "-s", "--json", path]), "cachedBytes");
    let cached_per_worker =
        |path: &str| json_number(&run_ok(&local, home, &["fs", "du", "-s", "-m", "--json", path]), "cachedBytes");

    let plan = run_ok(&local, home, &["fs", "load", "-dryrun", "/in"]);
    assert!(plan.starts_with("/in would be loaded: 4 files, 1.14MB\n") && plan.contains("it fits"), "{plan}");
    assert_eq!(cached_per_worker("/in"), 0);
    assert_eq!(run_ok(&local, home, &["fs", "load", "/in"]), "/in loaded: 4 files, 1.14MB\n");
    assert_eq!(cached_per_worker("/in"), 4 * 300_000);
    // The master learns the block locations a moment later.
    eventually(TIMEOUT, || cached_per_master("/in") == 4 * 300_000);
    let again = run_ok(&local, home, &["fs", "load", "--json", "/in"]);
    assert_eq!(["files", "cached_files"].map(|name| json_number(&again, name)), [0, 4], "{again}");

    let worker = local.worker_addr().to_string();
    let message = run_err(&local, home, &["-Dgoosefs.security.login.username=bob", "fs", "freeWorker", &worker]);
    assert!(message.contains("bob is neither"), "{message}");
    assert_eq!(
        run_ok(&local, home, &["fs", "freeWorker", &worker]),
        format!("Worker {worker} was successfully freed.\n")
    );
    assert_eq!(
        (cached_per_worker("/in"), cached_per_master("/in")),
        (0, 0),
        "the master is up to date when the worker responds"
    );
    assert_eq!(run_ok(&local, home, &["fs", "load", "/in"]), "/in loaded: 4 files, 1.14MB\n");
    assert!(
        run_err(&local, home, &["fs", "freeWorker", "nobody"]).contains(&worker),
        "the error must list the workers"
    );

    // The file takes 97% of the quota. That exceeds the high watermark, so part of it would be evicted.
    std::fs::create_dir(local.store().join("tight")).expect("created");
    std::fs::write(local.store().join("tight/one"), vec![7; (2 << 20) / 100 * 97]).expect("written");
    let message = run_err(&local, home, &["fs", "load", "/tight"]);
    let shortage = format!("1.94MB would be placed on {worker}, which can hold 1.80MB");
    assert!(message.contains(&shortage), "{message}");
    let plan = run_ok(&local, home, &["fs", "load", "-dryrun", "/tight"]);
    assert!(plan.contains(&shortage), "{plan}");

    (0..8).for_each(|n| put(&format!("more/{n}")));
    let message = run_err(&local, home, &["fs", "load", "/more"]);
    assert!(message.contains("-ignoreCap") && message.contains("in 8 files"), "{message}");
    assert_eq!(
        (cached_per_worker("/more"), cached_per_worker("/in")),
        (0, 4 * 300_000),
        "nothing was loaded or evicted"
    );
}

#[test]
fn a_load_is_refused_if_it_exceeds_the_namespace_share_or_a_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let directories = [home.join("one"), home.join("two")].map(|directory| directory.display().to_string()).join(",");
    let level = "goosefs.worker.tieredstore.level0.dirs";
    let settings = [format!("{level}.path={directories}"), format!("{level}.quota=4MB,4MB")];
    let local = Local::start_with(&home.join("goosefs"), &settings.each_ref().map(String::as_str));
    let worker = local.worker_addr();
    std::fs::create_dir(home.join("lake")).expect("created");
    for file in 0..5 {
        std::fs::write(home.join(format!("lake/{file}")), vec![7; BYTES]).expect("written");
    }
    run_ok(&local, home, &["ns", "create", "lake", home.join("lake").to_str().expect("valid UTF-8")]);
    assert!(run_ok(&local, home, &["fs", "load", "-dryrun", "/lake"]).ends_with("it fits\n"));
    run_ok(&local, home, &["ns", "setCacheShare", "--max", "10", "lake"]);
    let shortage = format!("1.43MB would be placed on {worker}, where /lake is limited to 819.20KB");
    let plan = run_ok(&local, home, &["fs", "load", "-dryrun", "/lake"]);
    assert!(plan.contains(&shortage), "{plan}");
    let message = run_err(&local, home, &["fs", "load", "/lake"]);
    assert!(message.contains(&shortage), "{message}");

    std::fs::write(local.store().join("long"), vec![7; 6 << 20]).expect("written");
    let message = run_err(&local, home, &["fs", "load", "/long"]);
    assert!(
        message.contains(&format!("a block of 6.00MB would be placed on {worker}, whose largest directory has 4.00MB")),
        "{message}"
    );
}
