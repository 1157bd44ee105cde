//! Unused metadata expires, and is loaded again on the next access.

use super::{block_on, json_number, run_ok};
use crate::support::{BUCKET, Bucket, Local};
use std::time::Duration;
use testkit::eventually;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn unused_store_metadata_expires_and_cache_only_files_stay() {
    let dir = tempfile::tempdir().expect("a directory");
    let home = dir.path();
    let bucket = Bucket::start(&dir.path().join("s3"));
    for key in ["a", "sub/b", "changed"] {
        bucket.store.put(BUCKET, key, b"of the store").expect("put");
    }
    let settings = ["goosefs.master.metadata.walk.interval=50ms", "goosefs.master.metadata.expiry.unused.time=1s"];
    let local = Local::start_with(&dir.path().join("goosefs"), &settings);
    block_on(async { local.client().await.create_namespace(bucket.namespace("lake")).await }).expect("created");
    // The mode changes first, because a listed file could expire before that and be counted.
    run_ok(&local, home, &["fs", "chmod", "600", "/lake/changed"]);
    run_ok(&local, home, &["fs", "ls", "-R", "/lake"]);
    run_ok(&local, home, &["fs", "touch", "/cached"]);

    let report = || run_ok(&local, home, &["fsadmin", "report", "metadata", "--json"]);
    // Four inodes remain: `/`, `/lake`, `/cached`, and the changed file, whose mode cannot be reloaded from the store.
    eventually(TIMEOUT, || json_number(&report(), "inodes") == 4);
    assert!(run_ok(&local, home, &["fsadmin", "report", "metrics"]).contains("Master.MetadataExpired  3\n"));
    assert_eq!(run_ok(&local, home, &["fs", "cat", "/lake/sub/b"]), "of the store");
    let listed = run_ok(&local, home, &["fs", "ls", "-R", "/lake"]);
    for name in ["/lake/a\n", "/lake/changed\n", "/lake/sub\n", "/lake/sub/b\n"] {
        assert!(listed.contains(name), "{name:?} is missing from: {listed}");
    }
    assert_eq!(bucket.keys(), ["a", "changed", "sub/b"], "expiry must not change the store");
}
