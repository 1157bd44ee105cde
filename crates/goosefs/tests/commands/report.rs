//! `fsadmin report` against a real cluster:
//! - `metadata`: namespace statistics and their age.
//! - `cache`: the worker's actual hit ratio, and estimates for other policies and sizes.
//! - `capacity`: cache usage by namespace.

use super::{goosefs, run_err, run_ok};
use crate::support::Local;
use std::time::Duration;
use testkit::eventually;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn the_metadata_report_shows_current_statistics_and_their_time() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let local = Local::start_with(&dir.path().join("goosefs"), &["goosefs.master.metadata.walk.interval=100ms"]);
    for number in 0..30 {
        run_ok(&local, home, &["fs", "mkdir", &format!("/many/d{number}")]);
    }
    for name in ["/a", "/b", "/many/d7/c"] {
        run_ok(&local, home, &["fs", "touch", name]);
    }
    let report = || -> serde_json::Value {
        let text = run_ok(&local, home, &["fsadmin", "report", "metadata", "--json"]);
        serde_json::from_str(&text).expect("one JSON document")
    };
    eventually(TIMEOUT, || report()["census"]["files"] == 3);
    let report = report();
    let stats = &report["census"];
    // The directories are `/`, `/many` and its 30 children.
    assert_eq!((&stats["directories"], &report["inodes"]), (&32.into(), &35.into()));
    assert_eq!(stats["largest"][0], serde_json::json!({ "path": "/many", "entries": 30 }));
    let youngest = &stats["ages"][0];
    assert_eq!((&youngest["belowDays"], &youngest["files"]), (&1.into(), &3.into()));
    assert!(stats["endedMs"].as_i64() >= stats["beganMs"].as_i64());
    let edges = report["families"].as_array().expect("a list").iter().find(|family| family["name"] == "edges");
    assert!(edges.is_some_and(|edges| edges["keys"].as_u64() >= Some(35)), "{report}");
    assert!(
        report["caches"].as_array().is_some_and(|caches| caches.iter().any(|kind| kind["hits"].as_u64() > Some(0)))
    );

    let output = run_ok(&local, home, &["fsadmin", "report", "metadata"]);
    for words in ["    Files: 3\n", "    File Statistics: as of ", "    30  /many\n", "    Stalls: none\n"] {
        assert!(output.contains(words), "{words:?} is missing from: {output}");
    }
    let message =
        run_err(&local, home, &["-Dgoosefs.security.login.username=stranger", "fsadmin", "report", "metadata"]);
    assert!(message.contains("read the metadata report"), "{message}");
}

#[test]
fn the_cache_report_names_a_policy_with_a_higher_hit_ratio() {
    let dir = tempfile::tempdir().expect("a directory");
    let (home, files) = (dir.path(), dir.path().join("files"));
    std::fs::create_dir(&files).expect("created");
    for number in 0..40 {
        std::fs::write(files.join(format!("f{number}")), vec![7; 64 << 10]).expect("written");
    }
    // Half of the files fit.
    let settings = ["dirs.quota=1280KB", "watermark.high.ratio=1", "watermark.low.ratio=0.99"];
    let settings = settings.map(|setting| format!("goosefs.worker.tieredstore.level0.{setting}"));
    let settings = settings.iter().map(String::as_str).chain(["goosefs.worker.block.annotator.class=LRUAnnotator"]);
    let local = Local::start_with(&home.join("goosefs"), &settings.collect::<Vec<_>>());
    let idle = run_ok(&local, home, &["fsadmin", "report", "cache"]);
    assert!(idle.contains("    Reads: 0\n") && idle.contains("    Advice: none"), "{idle}");

    run_ok(&local, home, &["fs", "copyFromLocal", files.to_str().expect("valid UTF-8"), "/files"]);
    let paths = (0..40).map(|number| format!("/files/f{number}")).collect::<Vec<_>>();
    let read_all = |rounds: usize| {
        let cyclic = paths.iter().cycle().take(rounds * 40).map(String::as_str);
        let read = goosefs(&local, home, &["fs", "cat"].into_iter().chain(cyclic).collect::<Vec<_>>()).output();
        assert_eq!(read.expect("the program starts").stdout.len(), rounds * 40 * (64 << 10));
    };
    read_all(29);

    let report = || -> serde_json::Value {
        let text = run_ok(&local, home, &["fsadmin", "report", "cache", "--json"]);
        serde_json::from_str(&text).expect("one JSON document")
    };
    // A read that finds no block to evict bypasses the cache and is not counted, so more rounds may be needed.
    eventually(TIMEOUT, || {
        read_all(1);
        report()["reads"].as_u64() >= Some(30 * 40 - 2)
    });
    let report = report();
    let percent =
        |hits: &serde_json::Value| 100 * hits.as_u64().expect("a number") / report["reads"].as_u64().expect("a number");
    assert!(percent(&report["hits"]) < 5, "each file is evicted just before it is read again: {report}");
    assert!(percent(&report["hitsByPolicy"]["EpochAnnotator"]) > 40, "{report}");
    assert!(percent(&report["hitsByCapacityPercent"]["200"]) > 95, "{report}");
    assert_eq!(report["workers"][0]["reads"], report["reads"]);
    let output = run_ok(&local, home, &["fsadmin", "report", "cache"]);
    for words in
        ["    Advice: with EpochAnnotator 4", "annotator.class to it; with ", "watermark.high.ratio", "\nall  "]
    {
        assert!(output.contains(words), "{words:?} is missing from: {output}");
    }
}

#[test]
fn namespace_cache_statistics_are_reported_and_blocks_survive_a_restart() {
    const FILE_BYTES: u64 = 100_000;
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let mut local = Local::start(&home.join("goosefs"));
    let files = |name: &str, count: usize| (0..count).map(|n| format!("/{name}/f{n}")).collect::<Vec<_>>();
    for (name, count) in [("lake", 4), ("sea", 2)] {
        let store = home.join(name);
        std::fs::create_dir(&store).expect("created");
        for file in files(name, count) {
            std::fs::write(home.join(file.trim_start_matches('/')), vec![7; 100_000]).expect("written");
        }
        run_ok(&local, home, &["ns", "create", name, store.to_str().expect("valid UTF-8")]);
    }
    let read = |local: &Local, files: &[String]| {
        let args = ["fs", "cat"].into_iter().chain(files.iter().map(String::as_str)).collect::<Vec<_>>();
        let read = goosefs(local, home, &args).output().expect("the program starts");
        assert_eq!(read.stdout.len(), files.len() * 100_000, "{}", String::from_utf8_lossy(&read.stderr));
    };
    for _ in 0..3 {
        read(&local, &files("lake", 4));
    }
    read(&local, &files("sea", 2));

    let report = |local: &Local| -> serde_json::Value {
        serde_json::from_str(&run_ok(local, home, &["fsadmin", "report", "capacity", "--json"]))
            .expect("one JSON document")
    };
    let namespace_in = |report: &serde_json::Value, path: &str| {
        let all = report["namespaces"].as_array().expect("a list").clone();
        all.into_iter().find(|namespace| namespace["path"] == path).unwrap_or_default()
    };
    // The worker gets the namespace names from the master a moment later, and the last read may not be counted yet.
    eventually(TIMEOUT, || {
        namespace_in(&report(&local), "/lake")["reads"] == 12 && namespace_in(&report(&local), "/sea")["reads"] == 2
    });
    let (all, lake) = (report(&local), namespace_in(&report(&local), "/lake"));
    let byte_counts =
        ["heldBytes", "readBytes", "foundBytes", "storeBytes", "sparedBytes"].map(|name| lake[name].clone());
    assert_eq!(byte_counts, [4, 12, 8, 4, 8].map(|files| serde_json::json!(files * FILE_BYTES)), "{lake}");
    let requests = ["foundReads", "storeRequests", "sparedRequests"].map(|name| lake[name].clone());
    assert_eq!(requests, [8, 4, 8].map(|count| serde_json::json!(count)), "{lake}");
    assert_eq!(namespace_in(&all, "/sea")["sparedBytes"], 0, "a single read saves nothing: {all}");
    // The use of a leased block is counted when the lease ends.
    eventually(TIMEOUT, || {
        let directory = report(&local)["directories"][0].clone();
        directory["usedLastHourBytes"] == 6 * FILE_BYTES && directory["usedBytes"] == 6 * FILE_BYTES
    });

    let output = run_ok(&local, home, &["fsadmin", "report", "capacity"]);
    let line = output.lines().find(|line| line.starts_with("/lake ")).expect("the namespace is listed");
    assert!(line.contains("66%") && line.contains("in 8 requests"), "{output}");
    let page = |path: &str| testkit::process::http_get(local.addrs()[4], path).expect("the worker serves the page").1;
    let metrics = page("/metrics/prometheus");
    assert!(metrics.contains("goosefs_worker_namespace_found_bytes_total{namespace=\"/lake\","), "{metrics}");
    assert!(page("/").contains("/lake"), "the status page must show the namespace");

    run_ok(&local, home, &["fs", "free", "/sea"]);
    eventually(TIMEOUT, || namespace_in(&report(&local), "/sea")["leftBlocks"]["freed"] == 2);
    local.stop();
    local.restart();
    eventually(TIMEOUT, || namespace_in(&report(&local), "/lake")["heldBytes"] == 4 * FILE_BYTES);
    assert_eq!(namespace_in(&report(&local), "/lake")["reads"], 0, "the counters restart from zero");
}
