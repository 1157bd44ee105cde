//! `fsadmin doctor` prints one line per check for a healthy cluster, and lists the problems of an unhealthy one.

use super::{block_on, json_number, run_err, run_ok, run_with_code};
use crate::support::{BUCKET, Bucket, Local};
use meta::{Change, Changes, Family, Key, ROOT, Read as _, Store as _, edge_key};
use std::path::Path;
use store::{RocksConfig, RocksStore};

/// Deletes the record of a name in the root directory from the metastore of a stopped master.
fn lose_name(metastore: &Path, name: &str) {
    let cluster = RocksStore::cluster_of(metastore).expect("the metastore is formatted");
    let store = RocksStore::open(metastore, &RocksConfig::default(), cluster).expect("the master has stopped");
    let key = edge_key(ROOT, &types::Name::new(name).expect("a valid name"));
    assert!(store.get(Family::Edges, &key).expect("readable").is_some());
    let changes =
        vec![Change { family: Family::Edges, key: Key::new(&key), value: None }, store::invalidate_live_bitmap()];
    store.commit(&Changes { changes, applied: store.applied() }).expect("committed");
    store.flush().expect("flushed");
}

#[test]
fn the_advised_repair_brings_back_the_files_of_a_lost_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let mut local = Local::start(&home.join("goosefs"));
    std::fs::write(home.join("report"), "figures").expect("written");
    run_ok(&local, home, &["fs", "mkdir", "/lost"]);
    let source = home.join("report").display().to_string();
    let cache_only = "-Dgoosefs.user.file.writetype.default=MUST_CACHE";
    run_ok(&local, home, &[cache_only, "fs", "copyFromLocal", &source, "/lost/report"]);
    local.stop();
    lose_name(&home.join("goosefs/state/metastore"), "lost");
    local.restart();

    let (code, output) = run_with_code(&local, home, &["fsadmin", "doctor", "metadata"]);
    assert!(code == 1 && output.contains("orphans: ") && output.contains("Run with --repair"), "{output}");
    let (code, output) = run_with_code(&local, home, &["fsadmin", "doctor", "metadata", "--repair"]);
    assert!(code == 0 && output.starts_with("Repaired: "), "{output}");
    let output = run_ok(&local, home, &["fsadmin", "doctor", "metadata"]);
    assert_eq!(output, "Nothing is wrong: the metadata records are consistent.\n");
    assert_eq!(run_ok(&local, home, &["fs", "cat", "/lost+found-*/report"]), "figures");
}

#[test]
fn doctor_reports_a_healthy_cluster_and_lists_lost_storage_by_worker() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let healthy = Local::start(&dir.path().join("healthy"));
    let output = run_ok(&healthy, home, &["fsadmin", "doctor"]);
    assert!(output.starts_with("Nothing is wrong:\n  servers ") && output.contains("\n  storage "), "{output}");
    assert_eq!(
        run_ok(&healthy, home, &["fsadmin", "doctor", "storage", "--json"]),
        "{\"healthy\":true,\"storage\":[]}\n"
    );

    run_ok(&healthy, home, &["fs", "mkdir", "/made"]);
    for audit in [&["fsadmin", "doctor", "metadata"][..], &["fsadmin", "doctor", "metadata", "--repair"]] {
        assert_eq!(run_ok(&healthy, home, audit), "Nothing is wrong: the metadata records are consistent.\n");
    }
    let output = run_ok(&healthy, home, &["fsadmin", "doctor", "metadata", "--json"]);
    assert!(json_number(&output, "records") >= 6 && json_number(&output, "wrongCount") == 0, "{output}");
    let message = run_err(&healthy, home, &["fsadmin", "doctor", "--repair"]);
    assert!(message.contains("--repair applies only to the category metadata"), "{message}");
    let stranger = ["-Dgoosefs.security.login.username=stranger", "fsadmin", "doctor", "metadata"];
    let message = run_err(&healthy, home, &stranger);
    assert!(message.contains("audit the metadata"), "{message}");

    // The directory of the second tier cannot be created, because its parent is a file.
    std::fs::write(dir.path().join("disk"), b"no directory").expect("written");
    let lost = dir.path().join("disk/cache");
    let (lost, level) = (lost.to_str().expect("valid UTF-8"), "goosefs.worker.tieredstore.level1.dirs.path");
    let tiers = ["goosefs.worker.tieredstore.levels=2".to_owned(), format!("{level}={lost}")];
    let unhealthy = Local::start_with(&dir.path().join("ill"), &tiers.each_ref().map(String::as_str));
    for category in [&["fsadmin", "doctor"][..], &["fsadmin", "doctor", "storage"]] {
        let (code, output) = run_with_code(&unhealthy, home, category);
        assert_eq!(code, 1, "{output}");
        assert!(output.contains(&format!("    {}\n        {lost} (", unhealthy.worker_addr())), "{output}");
    }
    let (code, output) = run_with_code(&unhealthy, home, &["fsadmin", "doctor", "storage", "--json"]);
    assert!(code == 1 && output.starts_with("{\"healthy\":false") && output.contains(lost), "{output}");
    assert_eq!(
        run_with_code(&unhealthy, home, &["fsadmin", "doctor", "keys"]).0,
        0,
        "the keys category has no problem"
    );
}

#[test]
fn invalid_store_keys_are_listed_until_their_objects_are_gone() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let bucket = Bucket::start(&dir.path().join("s3"));
    let keys = ["good", "tree/below", "tree/./dot", "tree/sub//x", "a//b"];
    for key in keys {
        bucket.store.put(BUCKET, key, b"x").expect("put");
    }
    let local = Local::start(&dir.path().join("goosefs"));
    block_on(async { local.client().await.create_namespace(bucket.namespace("lake")).await }).expect("created");
    for directory in ["/lake", "/lake/tree", "/lake/tree/sub", "/lake/a"] {
        run_ok(&local, home, &["fs", "ls", directory]);
    }
    let (code, output) = run_with_code(&local, home, &["fsadmin", "doctor"]);
    assert_eq!(code, 1, "{output}");
    for words in ["/lake (s3://bucket", "in /lake/tree: 1\n", "in /lake/tree/sub: 1\n", "tree/./", "is not allowed"] {
        assert!(output.contains(words), "{words:?} is missing from: {output}");
    }
    let (_, output) = run_with_code(&local, home, &["fsadmin", "doctor", "keys", "--json"]);
    assert_eq!(json_number(&output, "forgotten"), 0);
    assert!(output.contains("\"mount\":\"/lake\"") && output.contains("tree/sub//"), "{output}");

    let stranger = ["-Dgoosefs.security.login.username=stranger", "fsadmin", "doctor", "keys"];
    let message = run_err(&local, home, &stranger);
    assert!(message.contains("skipped store keys"), "{message}");

    for key in ["tree/./dot", "tree/sub//x", "a//b"] {
        bucket.store.delete(BUCKET, key).expect("deleted");
    }
    for directory in ["/lake", "/lake/tree"] {
        run_ok(&local, home, &["fs", "ls", "-f", directory]);
    }
    assert_eq!(run_with_code(&local, home, &["fsadmin", "doctor", "keys"]).0, 0);
}
