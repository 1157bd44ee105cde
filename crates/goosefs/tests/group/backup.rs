//! Restores a cluster from a backup after it has lost all its masters.

use crate::group::members::{create_directories, try_read, write_cached};
use crate::group::support::{Group, MASTERS, TIMEOUT};
use crate::group::{content, path};
use client::{FileSystem, Remove};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use testkit::eventually_async;

/// Takes a backup, and returns its location.
fn backup(group: &Group, args: &[&str]) -> String {
    let output = group.run(&[&["fsadmin", "backup", "--json"], args].concat());
    let document =
        output.lines().find(|line| line.starts_with('{')).unwrap_or_else(|| panic!("no JSON document in: {output}"));
    let report: serde_json::Value = serde_json::from_str(document).expect("JSON");
    assert!(report["records"].as_u64().is_some_and(|records| records > 50), "{report}");
    report["place"].as_str().expect("the report has a location").to_owned()
}

/// Destroys every master, restores the first from the backup, and adds two blank masters to it.
fn restore(group: &mut Group, from: &str, running: bool) {
    for n in 0..MASTERS {
        if running {
            group.kill9(n);
        }
        group.lose_disk(n);
    }
    group.format_master(0, &["--from-backup", from]);
    group.start_master(0);
    assert_eq!(group.leader(), 0);
    for n in 1..MASTERS {
        group.format_master(n, &["--join"]);
        group.start_master(n);
        let added = group.run(&["fsadmin", "journal", "quorum", "add", "-address", &group.journal_address(n)]);
        assert!(added.contains("has caught up and is now a voter"), "{added}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_restored_from_a_backup_taken_under_load() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut group = Group::start(dir.path(), &[]);
    let fs = FileSystem::connect(group.client_config()).await.expect("a leader is elected");
    create_directories(&fs, "a", 50).await;
    write_cached(&fs, "/kept", &content(1)).await;

    let (stop, created) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let load = tokio::spawn({
        let (fs, stop, created) = (fs.clone(), stop.clone(), created.clone());
        async move {
            while !stop.load(Ordering::Relaxed) {
                let n = created.load(Ordering::Relaxed);
                create_directories(&fs, &format!("b{n}-"), 1).await;
                created.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    eventually_async(TIMEOUT, || async { created.load(Ordering::Relaxed) > 100 }).await;
    let before = created.load(Ordering::Relaxed);
    let location = tokio::task::block_in_place(|| backup(&group, &[]));
    assert!(location.starts_with("file://") && location.contains("/goosefs_backups/goosefs-backup-"), "{location}");
    let after = created.load(Ordering::Relaxed);
    assert!(after > before, "writes must continue during the backup");
    stop.store(true, Ordering::Relaxed);
    load.await.expect("no call fails");

    // These changes are not in the backup.
    write_cached(&fs, "/lost", &content(2)).await;
    fs.remove(&path("/a0"), Remove::default()).await.expect("removed");
    tokio::task::block_in_place(|| restore(&mut group, &location, true));

    let names: Vec<String> = fs
        .list_all(&path("/"))
        .await
        .expect("listed")
        .iter()
        .map(|status| status.path.file_name().to_owned())
        .collect();
    for name in (0..50).map(|n| format!("a{n}")).chain((0..before).map(|n| format!("b{n}-0"))) {
        assert!(names.contains(&name), "{name} was acknowledged before the backup");
    }
    eventually_async(TIMEOUT, || async { try_read(&fs, "/kept").await.is_some_and(|data| data == content(1)) }).await;
    // The blocks of the file that the backup lacks are quarantined: they are retained, listed, and never assigned to a
    // new file.
    testkit::eventually(TIMEOUT, || {
        let result = group.try_run(&["fsadmin", "doctor", "quarantine"]);
        result.is_err_and(|listed| listed.contains(": 1 blocks of 1 files, "))
    });
    write_cached(&fs, "/later", &content(3)).await;
    assert!(try_read(&fs, "/later").await.is_some_and(|data| data == content(3)));
    // The group has a quorum without the restored master.
    group.kill9(0);
    group.leader();
    create_directories(&fs, "c", 10).await;

    // Repeat with a backup on the master's local disk.
    let local = dir.path().join("backups");
    let local = local.to_str().expect("valid UTF-8");
    group.start_master(0);
    group.wait_for_catch_up(0);
    let location = backup(&group, &[local, "--local"]);
    assert!(Path::new(&location).is_file(), "{location}");
    restore(&mut group, &location, true);
    assert!(fs.list_all(&path("/")).await.expect("listed").iter().any(|status| status.path.file_name() == "c9"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_to_an_unusable_directory_fails_with_the_cause() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = Group::start(dir.path(), &[]);
    let no_dir = dir.path().join("file");
    std::fs::write(&no_dir, b"x").expect("written");
    let message =
        group.try_run(&["fsadmin", "backup", no_dir.to_str().expect("valid UTF-8"), "--local"]).expect_err("refused");
    assert!(message.contains("cannot create") && message.contains("file"), "{message}");
    let message = group.try_run(&["fsadmin", "backup", "relative", "--local"]).expect_err("refused");
    assert!(message.contains("not a valid directory on the master's host"), "{message}");
}
