//! Controls on the worker's cache content, against a real cluster: `ns cacheRestrict`, admission rules, namespace
//! shares and pins.

use super::{goosefs, run_err, run_ok};
use crate::support::Local;
use std::path::Path;
use std::time::Duration;
use testkit::eventually;

const TIMEOUT: Duration = Duration::from_secs(60);
const FILE_BYTES: usize = 100_000;

/// Starts a cluster with the namespace `/lake` over a directory that contains `files`.
fn start(home: &Path, files: &[&str], settings: &[&str]) -> Local {
    // With this lifetime, workers refetch a file's caching policy almost immediately.
    let settings = [settings, &["goosefs.master.right.lifetime=1ms"]].concat();
    let local = Local::start_with(&home.join("goosefs"), &settings);
    create_namespace(&local, home, "lake", files);
    local
}

fn create_namespace(local: &Local, home: &Path, name: &str, files: &[&str]) {
    let store = home.join(name);
    for file in files {
        let local_path = store.join(file);
        std::fs::create_dir_all(local_path.parent().expect("the path has a parent")).expect("created");
        std::fs::write(local_path, vec![7; FILE_BYTES]).expect("written");
    }
    run_ok(local, home, &["ns", "create", name, store.to_str().expect("valid UTF-8")]);
}

#[track_caller]
fn read(local: &Local, home: &Path, file: &str) {
    let read = goosefs(local, home, &["fs", "cat", file]).output().expect("the program starts");
    assert!(read.stdout == vec![7; FILE_BYTES], "{file}: {}", String::from_utf8_lossy(&read.stderr));
}

/// Returns the cached bytes of `/lake` as a number of files. Returns `None` if the worker has not seen the namespace or
/// does not know its name yet.
fn cached_files(local: &Local, home: &Path) -> Option<u64> {
    cached_files_of(local, home, "/lake")
}

fn cached_files_of(local: &Local, home: &Path, namespace: &str) -> Option<u64> {
    let report = run_ok(local, home, &["fsadmin", "report", "capacity", "--json"]);
    let report: serde_json::Value = serde_json::from_str(&report).expect("one JSON document");
    let entry = report["namespaces"].as_array()?.iter().find(|entry| entry["path"] == namespace)?;
    Some(entry["heldBytes"].as_u64()? / u64::try_from(FILE_BYTES).expect("the number fits"))
}

#[test]
fn a_cache_restriction_survives_a_crash_and_can_be_lifted() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let mut local = start(home, &["hot/a", "cold/a", "cold/b"], &[]);
    let list = |text: &str| std::fs::write(home.join("list"), text).expect("written");
    list("# what is read often\n/lake/hot\n");
    run_ok(&local, home, &["ns", "cacheRestrict", "-apply", "list"]);
    for _ in 0..2 {
        for file in ["/lake/hot/a", "/lake/cold/a", "/lake/cold/b"] {
            read(&local, home, file);
        }
    }
    eventually(TIMEOUT, || cached_files(&local, home) == Some(1));
    // A write-through file always reaches the store, but is cached only under a listed path.
    for file in ["/lake/hot/new", "/lake/cold/new"] {
        run_ok(&local, home, &["fs", "copyFromLocal", "lake/hot/a", file]);
        assert_eq!(std::fs::read(home.join(&file[1..])).expect("the file exists").len(), FILE_BYTES);
        read(&local, home, file);
    }
    assert_eq!(cached_files(&local, home), Some(2));

    local.kill9();
    local.restart();
    let listed = run_ok(&local, home, &["ns", "cacheRestrictList"]);
    assert_eq!(listed, "namespace  cached\nlake       /lake/hot\n");
    read(&local, home, "/lake/cold/a");
    eventually(TIMEOUT, || cached_files(&local, home) == Some(2));

    list("/lake\n");
    run_ok(&local, home, &["ns", "cacheRestrict", "-apply", "list"]);
    read(&local, home, "/lake/cold/a");
    eventually(TIMEOUT, || cached_files(&local, home) == Some(3));
    assert_eq!(run_ok(&local, home, &["ns", "cacheRestrictList"]), "namespace  cached\n");
    let all = run_ok(&local, home, &["ns", "cacheRestrictList", "-all"]);
    assert!(all.contains("\nlake       all\n"), "{all}");

    list("/lake/a\n/see/b\n");
    let message = run_err(&local, home, &["ns", "cacheRestrict", "-apply", "list"]);
    assert!(message.contains("see"), "{message}");
    assert_eq!(
        run_ok(&local, home, &["ns", "cacheRestrictList"]),
        "namespace  cached\n",
        "a rejected list must change nothing"
    );
}

#[test]
fn admission_caches_on_second_use_or_load_and_never_caches_large_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let read_cache = "goosefs.worker.read.cache";
    let settings = [format!("{read_cache}.second.use=true"), format!("{read_cache}.file.size.max=150KB")];
    let local = start(home, &["a", "b", "c"], &settings.each_ref().map(String::as_str));
    let long = home.join("lake/long");
    std::fs::write(&long, vec![7; 2 * FILE_BYTES]).expect("written");
    for file in ["/lake/a", "/lake/b"] {
        read(&local, home, file);
    }
    eventually(TIMEOUT, || cached_files(&local, home) == Some(0));
    read(&local, home, "/lake/a");
    eventually(TIMEOUT, || cached_files(&local, home) == Some(1));
    run_ok(&local, home, &["fs", "load", "/lake/c"]);
    assert_eq!(cached_files(&local, home), Some(2));
    for _ in 0..3 {
        let read = goosefs(&local, home, &["fs", "cat", "/lake/long"]).output().expect("the program starts");
        assert_eq!(read.stdout.len(), 2 * FILE_BYTES);
    }
    assert_eq!(cached_files(&local, home), Some(2));
}

#[test]
fn a_namespace_keeps_its_minimum_share_and_stays_below_its_maximum() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let names: Vec<String> = (0..20).map(|number| format!("f{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    // Ten files fit.
    let settings = ["dirs.quota=1MB", "watermark.high.ratio=1", "watermark.low.ratio=0.99"];
    let settings = settings.map(|setting| format!("goosefs.worker.tieredstore.level0.{setting}"));
    let local = start(home, &names, &settings.each_ref().map(String::as_str));
    create_namespace(&local, home, "sea", &names);
    create_namespace(&local, home, "pond", &names);
    run_ok(&local, home, &["ns", "setCacheShare", "--min", "40", "--policy", "EpochAnnotator", "lake"]);
    run_ok(&local, home, &["ns", "setCacheShare", "--max", "20", "sea"]);
    let message = run_err(&local, home, &["ns", "setCacheShare", "--min", "61", "pond"]);
    assert!(message.contains("other namespaces are guaranteed 40 %"), "{message}");
    let read_some = |namespace: &str, count: usize| {
        names[..count].iter().for_each(|name| read(&local, home, &format!("/{namespace}/{name}")));
    };
    // The worker learns a namespace's share on the first read of that namespace.
    read_some("lake", 4);
    read_some("sea", 1);
    eventually(TIMEOUT, || cached_files(&local, home) == Some(4) && cached_files_of(&local, home, "/sea") == Some(1));
    read_some("sea", 5);
    eventually(TIMEOUT, || cached_files_of(&local, home, "/sea") == Some(2));
    read_some("pond", 20);
    eventually(TIMEOUT, || cached_files_of(&local, home, "/pond") > Some(2));
    assert_eq!(cached_files(&local, home), Some(4));
    let output = run_ok(&local, home, &["ns", "stat", "lake", "--json"]);
    assert!(output.contains(r#""minPercent":40"#) && output.contains("EpochAnnotator"), "{output}");
}

#[test]
fn pinned_files_survive_eviction_and_a_crash_until_unpinned() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let (hot, cold) = (["hot/a", "hot/b", "tmp/c"], (0..30).map(|number| format!("cold/f{number}")));
    let cold: Vec<String> = cold.collect();
    let all: Vec<&str> = hot.into_iter().chain(cold.iter().map(String::as_str)).collect();
    // Ten files fit.
    let mut local = start(home, &all, &["goosefs.worker.tieredstore.level0.dirs.quota=1MB"]);
    let read_cold = |local: &Local| cold.iter().for_each(|file| read(local, home, &format!("/lake/{file}")));
    let is_cached = |local: &Local, file: &str| {
        let locations = run_ok(local, home, &["fs", "location", "--json", file]);
        let locations: serde_json::Value = serde_json::from_str(&locations).expect("one JSON document");
        locations["blocks"][0]["workers"].as_array().is_some_and(|workers| !workers.is_empty())
    };
    let non_evictable_files = |local: &Local| {
        let report = run_ok(local, home, &["fsadmin", "report", "capacity", "--json"]);
        let report: serde_json::Value = serde_json::from_str(&report).expect("one JSON document");
        Some(report["workers"][0]["persistUsedBytes"].as_u64()? / u64::try_from(FILE_BYTES).expect("the number fits"))
    };
    read(&local, home, "/lake/hot/a");
    read(&local, home, "/lake/tmp/c");
    let pinned = run_ok(&local, home, &["fs", "pin", "/lake/hot", "/lake/cold/f7"]);
    assert_eq!(pinned, "File '/lake/hot' was successfully pinned.\nFile '/lake/cold/f7' was successfully pinned.\n");
    assert_eq!(run_ok(&local, home, &["fs", "pin"]), "/lake/cold/f7\n/lake/hot\n");
    assert!(run_err(&local, home, &["fs", "free", "/lake/hot"]).contains("/lake/hot is pinned"));
    // The pin also covers files that are read, or moved into the directory, later.
    read(&local, home, "/lake/hot/b");
    run_ok(&local, home, &["fs", "mv", "/lake/tmp/c", "/lake/hot/c"]);
    let pinned_files = ["/lake/hot/a", "/lake/hot/b", "/lake/hot/c"];
    eventually(TIMEOUT, || non_evictable_files(&local) == Some(3));
    read_cold(&local);
    eventually(TIMEOUT, || non_evictable_files(&local) == Some(4));
    for restarts in [false, true] {
        if restarts {
            local.kill9();
            local.restart();
        }
        read_cold(&local);
        read_cold(&local);
        assert!(
            pinned_files.iter().chain(&["/lake/cold/f7"]).all(|file| is_cached(&local, file)),
            "restarted: {restarts}"
        );
    }
    run_ok(&local, home, &["fs", "unpin", "/lake/hot"]);
    eventually(TIMEOUT, || non_evictable_files(&local) == Some(1));
    read_cold(&local);
    eventually(TIMEOUT, || {
        read_cold(&local);
        !pinned_files.iter().any(|file| is_cached(&local, file))
    });
}
